"""Isolation between tests, seed data of wider-scoped fixtures, option names and failure reports, in nested pytest runs."""

import socket

import hiredis
import pytest

from tests.support.processes.polling import until

pytestmark = pytest.mark.real
pytest_plugins = ["pytester"]

QUIET = ("-p", "no:cacheprovider")


@pytest.mark.parametrize("kind", ["node", "cluster"])
def test_nothing_leaks_into_the_next_test(run, kind):
    run.makepyfile(
        f"""
        import time, pytest, redis

        LEFT = {{}}
        connect = redis.{"Redis" if kind == "node" else "RedisCluster"}.from_url

        @pytest.fixture
        def proc(redis_{kind}_proc):
            return redis_{kind}_proc

        def test_leaves_everything(proc, redis_{kind}):
            client = LEFT["client"] = redis_{kind}
            client.set("x", 1)
            LEFT.update(url=proc.url, sha=client.script_load("return 1"), direct=redis.Redis(*proc.nodes[-1].address))
            LEFT["pubsub"] = LEFT["direct"].pubsub()
            LEFT["pubsub"].subscribe("news")
            assert LEFT["pubsub"].get_message(timeout=20)
            LEFT["direct"].config_set("maxmemory-samples", 9)
            client.hget = None
            proc.answer("x", "ERR left over")
            proc.freeze("2001-01-01")
            LEFT["direct"].client_pause(100_000)

        def test_with_only_a_url():
            with connect(LEFT["url"]) as client, LEFT["direct"] as direct:
                assert client.get("x") is None and direct.script_exists(LEFT["sha"]) == [False]
                assert direct.publish("news", "") == 0 and direct.time()[0] > time.time() - 60
                assert direct.config_get("maxmemory-samples") == {{"maxmemory-samples": "5"}}
                LEFT["pubsub"].close()

        @pytest.fixture
        def seeded(redis_{kind}):
            redis_{kind}.set("seed", 1)

        @pytest.mark.asyncio
        async def test_one_reset_for_all_fixtures(seeded, redis_{kind}_async, redis_{kind}, proc):
            assert await redis_{kind}_async.get("seed") == b"1"
            assert redis_{kind} is not LEFT["client"] and redis_{kind}.hget("a", "b") is None
            assert proc._parts.group.starts == 1, "no reset had to restart the nodes"
        """
    )
    run.runpytest_inprocess(*QUIET, "--hashslot-cluster-nodes=2", "--hashslot-cluster-replicas=1").assert_outcomes(passed=3)


def test_reset_closes_a_connection_that_selected_a_database(server):
    with server.get_client() as client:
        client.select(3)
        server.reset()
        assert client.client_info()["db"] == 0


@pytest.mark.parametrize("request_", ["BLPOP queue 0", "MULTI", "WATCH a", "MONITOR", "CLIENT TRACKING ON BCAST", "PING"])
def test_reset_closes_only_connections_that_hold_state(server, request_):
    with socket.create_connection((server.host, server.port), 20) as connection:
        connection.sendall(hiredis.pack_command(tuple(request_.split())))
        if request_.startswith("BLPOP"):
            until(lambda: server._parts.group.fetch_info(server.nodes[0], "clients")["blocked_clients"] == "1", "blocked")
        else:
            assert connection.recv(100).startswith(b"+")
        server.reset()
        assert server._parts.group.fetch_info(server.nodes[0], "clients")["blocked_clients"] == "0"
        listed = server._parts.group.execute(server.nodes, ["CLIENT", "LIST"])[0][0].decode()
        assert (f" addr=127.0.0.1:{connection.getsockname()[1]} " in listed) == (request_ == "PING")


@pytest.mark.parametrize("kind", ["node", "cluster"])
def test_seed_data_lasts_as_long_as_its_fixture(run, kind):
    run.makeconftest(
        f"""
        import pytest

        @pytest.fixture(scope="session")
        def proc(request):
            return request.getfixturevalue("redis_{kind}_proc")

        @pytest.fixture
        def client(redis_{kind}):
            return redis_{kind}

        @pytest.fixture(scope="session")
        def late(proc):
            with proc.get_client() as client:
                client.hset("late", "a", 1)
        """
    )
    run.makepyfile(
        test_a="""
        import pytest, redis

        @pytest.fixture(scope="module", autouse=True)
        def seed(proc):
            with proc.get_client() as client, redis.Redis(*proc.nodes[0].address) as direct, direct.pubsub() as pubsub:
                client.set("module", 1, ex=1000)
                client.config_set("maxmemory-samples", 9)
                client.acl_setuser("ann", enabled=True, nopass=True, commands=["+get"], selectors=[("+set", "a*")])
                pubsub.subscribe("news")
                assert pubsub.get_message(timeout=20)
                yield client.script_load("return 7")

        def check(client, sha):
            assert client.incr("module") == 2 and 900 < client.ttl("module") <= 1000 and client.incr("own") == 1
            assert client.evalsha(sha, 1, "module") == 7 and "ann" in client.acl_users()
            assert client.config_get("maxmemory-samples") == {"maxmemory-samples": "9"}

        def test_first(client, seed):
            check(client, seed)

        def test_second(client, seed, proc, late):
            check(client, seed)
            assert proc._parts.group.execute(proc.nodes[:1], ["PUBLISH", "news", ""]) == [[1]]
            proc.restart(0)
            assert proc._parts.group.execute(proc.nodes[:1], ["SCRIPT", "EXISTS", seed]) == [[[1]]]

        def test_after_a_failure(client, seed):
            check(client, seed)

        @pytest.fixture(scope="class")
        def lazy(proc):
            with proc.get_client() as client:
                client.set("lazy", 1)

        class TestLazy:
            def test_requests_it_late(self, client, request):
                client.set("own", 5)
                request.getfixturevalue("lazy")

            def test_keeps_only_the_fixtures_data(self, client, seed):
                check(client, seed)
                assert client.get("lazy") == b"1"
        """,
        test_b="""
        import pytest

        def test_only_the_session_fixtures_data_is_left(client):
            assert client.keys() == [b"late"] and "ann" not in client.acl_users()

        @pytest.fixture(scope="module", params=["x", "y"])
        def variant(proc, request):
            with proc.get_client() as client:
                client.rpush("variant", request.param)
            return request.param

        def test_variants_do_not_mix(client, variant):
            assert client.lrange("variant", 0, -1) == [variant.encode()]
        """,
    )
    size = ["-o", "hashslot_cluster_nodes=1", "--hashslot-cluster-shards=1", "--hashslot-cluster-replicas=1"]
    run.runpytest_inprocess(*QUIET, *size).assert_outcomes(passed=8)


def test_script_from_load_survives_resets(server):
    with type(server)(load=lambda client: client.script_load("return 1")) as loaded, loaded.get_client() as client:
        for restore in (loaded.reset, loaded.renew):
            client.script_flush()
            restore()
            assert client.evalsha("e0e1f9fabfc9d4800c877a703b823ac0578ff8db", 0) == 1


def test_isolation_can_be_turned_off(run):
    run.makepyfile(
        """
        def test_one(redis_node_proc):
            with redis_node_proc.get_client() as client:
                assert client.incr("a") == 1

        def test_two(redis_node_proc):
            with redis_node_proc.get_client() as client:
                assert client.incr("a") == 2

        def test_three(redis_node):
            assert redis_node.incr("a") == 1
        """
    )
    run.runpytest_inprocess(*QUIET, "--hashslot-no-isolation").assert_outcomes(passed=3)


def test_flag_works_if_a_conftest_loads_the_plugin(run, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    run.makeini("[pytest]")
    run.makeconftest("pytest_plugins = ['hashslot.plugin']")
    run.makepyfile("def test_it(redis_node): assert redis_node.config_get('hz') == {'hz': '20'}")
    run.runpytest_inprocess(*QUIET, "--hashslot-node-setting=hz 20").assert_outcomes(passed=1)


def test_report_of_a_failed_test_has_faults_and_logs(run):
    run.makepyfile(
        """
        import pytest, redis

        @pytest.fixture(scope="session")
        def url(request):
            return request.getfixturevalue("redis_node_proc").url

        def test_it(redis_node_proc, url):
            redis_node_proc.answer("a*", "LOST")
            redis_node_proc.advance(5)
            redis_node_proc.kill()
            assert False

        def test_indirect(url):
            with redis.Redis.from_url(url) as client:
                assert client.get("b")

        def test_unrelated():
            assert False
        """
    )
    done = run.runpytest_inprocess(*QUIET)
    done.stdout.fnmatch_lines(
        [
            "*- hashslot: redis_node_proc -*", "Injected faults:", "  answer a* LOST (fired 0 of 1 times)",
            "  clock: advance 5.0 s", "  kill node 0 (127.0.0.1:*)", "Node 0 at 127.0.0.1:* (killed): primary",
            "*DB saved on disk*", "  node 0: GET b -> (nil)",
        ]
    )  # fmt: skip
    assert done.stdout.str().count("hashslot: redis_node_proc") == 2


def test_failure_for_a_script_that_the_reset_has_removed_names_a_remedy_that_works(run):
    tests = """
        import hashlib, pytest

        @pytest.fixture(scope="session")
        def script(redis_cluster_proc):
            with redis_cluster_proc.get_client() as client:
                return client.script_load("return 1")

        def test_other_failure(redis_cluster):
            assert redis_cluster.register_script("return 1")(keys=["a"]) == 2

        def test_removed(redis_cluster):
            redis_cluster.evalsha(hashlib.sha1(b"return 1").hexdigest(), 1, "a")

        @pytest.mark.parametrize("key", "abc")
        def test_kept(script, redis_cluster, key):
            assert redis_cluster.evalsha(script, 1, key) == 1
        """
    run.makepyfile(tests)
    result = run.runpytest_inprocess()
    result.assert_outcomes(passed=3, failed=2)
    result.stdout.fnmatch_lines(["*_ test_removed _*", "The reset before each test empties the script cache*"])
    assert result.stdout.str().count("hashslot: hint") == 1
