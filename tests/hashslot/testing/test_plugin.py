"""The pytest fixtures, each tested in a nested pytest run."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from hashslot import Cluster, factories
from tests.support.processes.polling import until
from tests.support.processes.up import is_alive

pytestmark = pytest.mark.real
pytest_plugins = ["pytester"]

INI = """
    [pytest]
    asyncio_default_fixture_loop_scope = function
    filterwarnings = error
"""


@pytest.fixture(scope="module")
def running() -> Iterator[Cluster]:
    """A cluster that was not started by the nested pytest run."""
    with Cluster(nodes=3, requirepass="secret") as cluster:
        yield cluster


def test_each_test_starts_with_a_reset_cluster(run: pytest.Pytester) -> None:
    run.makepyfile(
        """
        import pytest
        from redis.backoff import NoBackoff
        from redis.retry import Retry

        from hashslot import factories

        once = factories.redis_cluster(retry=Retry(NoBackoff(), 0))

        def test_one(redis_cluster, redis_cluster_proc):
            assert redis_cluster.incr("a") == 1
            assert len(redis_cluster_proc.nodes) == 6
            redis_cluster_proc.kill("a")
            assert redis_cluster.incr("a") == 2

        def test_a_client_that_tries_only_once(redis_cluster_proc, once):
            once.set("a", 1)
            redis_cluster_proc.kill("a")

        def test_its_connections_are_good_again(once):
            assert once.incr("a") == 1

        def test_what_is_broken_is_mended_without_being_asked(redis_cluster_proc):
            assert redis_cluster_proc.get_client().cluster_info()["cluster_state"] == "ok"
            assert not redis_cluster_proc._parts.history.is_disturbed

        @pytest.mark.asyncio
        async def test_asyncio(redis_cluster_async):
            assert await redis_cluster_async.incr("a") == 1

        @pytest.mark.anyio
        async def test_anyio(redis_cluster_async):
            assert await redis_cluster_async.incr("a") == 1

        @pytest.fixture
        def anyio_backend():
            return "asyncio"

        def test_last(redis_cluster):
            assert redis_cluster.incr("a") == 1
        """
    )
    run.runpytest_inprocess("-p", "no:cacheprovider").assert_outcomes(passed=7)


def test_factory_arguments_override_flags_which_override_the_ini_file(run: pytest.Pytester) -> None:
    run.makeini(
        INI
        + """
    hashslot_cluster_nodes = 5
    hashslot_cluster_replicas = 1
    hashslot_cluster_settings =
        maxclients 77
        cluster-node-timeout 7000
    hashslot_cluster_load = filling:fill
    """
    )
    run.makepyfile(filling="def fill(client): client.set('a', 1)")
    run.makepyfile(
        """
        from hashslot import factories

        big_proc = factories.redis_cluster_proc(nodes=1, settings={"hz": 20}, load=lambda client: client.set("b", 1))
        big = factories.redis_cluster("big_proc", decode_responses=True)

        def test_of_the_session(redis_cluster, redis_cluster_proc):
            assert len(redis_cluster_proc.nodes) == 3 and redis_cluster.get("a") == b"1"
            told = redis_cluster.config_get("maxclients", "cluster-node-timeout", target_nodes="random")
            assert told == {"maxclients": "77", "cluster-node-timeout": "7000"}

        def test_of_a_factory(big, big_proc):
            assert len(big_proc.nodes) == 1 and big.get("b") == "1"
            assert big.config_get("hz", target_nodes="random") == {"hz": "20"}
        """
    )
    flags = ("--hashslot-cluster-nodes", "3", "--hashslot-cluster-replicas", "0")
    run.syspathinsert()
    run.runpytest_inprocess("-p", "no:cacheprovider", *flags).assert_outcomes(passed=2)


def test_settings_are_parsed_in_redis_conf_and_ini_syntax() -> None:
    lines = ["maxclients 100", "hz\t20", "Cluster-Node-Timeout = 7000", "appendonly=yes", 'save ""', "bind 127.0.0.1 ::1"]
    expected = {
        "maxclients": "100", "hz": "20", "cluster_node_timeout": "7000", "appendonly": "yes", "save": "",
        "bind": "127.0.0.1 ::1",
    }  # fmt: skip
    assert factories._parse_option("settings", lines) == expected


@pytest.mark.parametrize(
    ("option", "value", "told"),
    [
        ("nodes", "six", "hashslot_cluster_nodes: 'six' is not a number"),
        ("load", "filling", "hashslot_cluster_load: 'filling' is not package.module:function"),
        ("setting", "maxclients", "hashslot_cluster_settings: 'maxclients' has no value"),
    ],
)
def test_invalid_option_is_named_in_the_error(run: pytest.Pytester, option: str, value: str, told: str) -> None:
    run.makepyfile("def test_it(redis_cluster): pass")
    done = run.runpytest_inprocess("-p", "no:cacheprovider", f"--hashslot-cluster-{option}", value)
    done.assert_outcomes(errors=1)
    done.stdout.fnmatch_lines([f"*{told}*"])


@pytest.mark.skipif(os.name != "posix", reason="sends signals")
@pytest.mark.parametrize("workers", [1, 2])
def test_each_worker_has_a_cluster_and_ctrl_c_leaves_nothing(tmp_path: Path, workers: int) -> None:
    """With one worker, pytest runs without pytest-xdist."""
    options = ["-n", str(workers)] if workers > 1 else []
    if options:
        pytest.importorskip("xdist", reason="pip install pytest-xdist")
    temporary, told = tmp_path / "temporary", tmp_path / "told"
    temporary.mkdir()
    told.mkdir()
    (tmp_path / "test_it.py").write_text(
        f"""
import pathlib, pytest, time

@pytest.mark.parametrize("number", range({workers}))
def test_it(redis_cluster_proc, number):
    one = redis_cluster_proc.nodes[0]
    path = pathlib.Path({str(told)!r}, str(number))
    path.with_suffix(".new").write_text(f"{{one.pid}} {{one.port}}")
    path.with_suffix(".new").rename(path)
    time.sleep(600)
"""
    )
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--hashslot-cluster-nodes", "1", *options]

    def restore_sigint() -> None:  # What a shell has started in the background does not.
        """A shell starts background jobs with SIGINT ignored."""
        signal.signal(signal.SIGINT, signal.SIG_DFL)

    with subprocess.Popen(
        command, cwd=tmp_path, env={**os.environ, "TMPDIR": str(temporary)}, stdout=subprocess.PIPE, text=True,
        start_new_session=True, preexec_fn=restore_sigint,
    ) as session:  # fmt: skip
        names = [str(number) for number in range(workers)]
        until(lambda: sorted(path.name for path in told.iterdir()) == names, "all at work", 60)
        clusters = [[int(word) for word in (told / name).read_text().split()] for name in names]
        pids, ports = ({one[place] for one in clusters} for place in (0, 1))
        assert len(pids) == len(ports) == workers and all(map(is_alive, pids))
        os.killpg(session.pid, signal.SIGINT)
        output, _ = session.communicate(timeout=60)
    assert "KeyboardInterrupt" in output
    until(lambda: not any(map(is_alive, pids)), "rid of all nodes")
    until(lambda: not list(temporary.glob("hashslot*")), "rid of their folders")


def test_noproc_fixture_uses_an_existing_cluster(run: pytest.Pytester, running: Cluster) -> None:
    run.makepyfile(
        f"""
        from hashslot import factories

        there = factories.redis_cluster("redis_cluster_noproc")

        def test_one(there, redis_cluster_noproc):
            assert there.incr("a") == 1 and sorted(redis_cluster_noproc.ports) == {sorted(running.ports)}

        def test_another(there):
            assert there.incr("a") == 1
        """
    )
    flags = ("--hashslot-cluster-noproc-port", str(running.port), "--hashslot-cluster-noproc-password", "secret")
    running.reset()
    for _ in range(2):  # A session leaves no keys that would stop the next one.
        run.runpytest_inprocess("-p", "no:cacheprovider", *flags).assert_outcomes(passed=2)
    client = running.get_client()
    client.set("precious", 1)
    refused = run.runpytest_inprocess("-p", "no:cacheprovider", *flags)
    refused.assert_outcomes(errors=2)
    assert "has 1 key, which the tests would delete" in refused.stdout.str() and client.get("precious") == b"1"
    run.runpytest_inprocess("-p", "no:cacheprovider", *flags, "--hashslot-cluster-noproc-flush").assert_outcomes(passed=2)
    assert client.get("precious") is None


def test_standalone_server_fixtures(run: pytest.Pytester) -> None:
    run.makepyfile(
        """
        import pytest

        def test_one(redis_node):
            assert redis_node.incr("a") == 1 and redis_node.info("server")["redis_mode"] == "standalone"

        @pytest.mark.asyncio
        async def test_another(redis_node_async):
            assert await redis_node_async.incr("a") == 1
        """
    )
    run.runpytest_inprocess("-p", "no:cacheprovider").assert_outcomes(passed=2)


def test_pytest_does_not_compile_the_fixtures_modules_again(run):
    run.makepyfile(
        """
        def test_it():
            from hashslot.testing import isolation
            assert "@pytest_ar" in globals() and "@pytest_ar" not in vars(isolation)
        """
    )
    run.makeconftest("import pytest; pytest.register_assert_rewrite('hashslot')  # As for an installed wheel.")
    run.runpytest_subprocess("-p", "no:cacheprovider").assert_outcomes(passed=1)


def test_nothing_but_pytest_is_imported_until_a_fixture_is_used() -> None:
    program = (
        "import sys, pytest; before = set(sys.modules); import hashslot.plugin;"
        "print(*(name for name in set(sys.modules) - before if not name.startswith('hashslot')))"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert done.stdout.split() == []
    program = program.replace("not name.startswith('hashslot')", "name.startswith('hashslot')")
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert sorted(done.stdout.split()) == ["hashslot", "hashslot.factories", "hashslot.plugin"]


def test_valkey_version_of_the_suite_applies_unless_a_fixture_has_its_own_version(run):
    run.makepyfile(
        """
        from hashslot import factories

        old_proc = factories.redis_node_proc(version="7.0")

        def test_versions(redis_node, old_proc):
            assert redis_node.info()["valkey_version"].startswith("8.1.")
            assert old_proc.get_client().info()["redis_version"].startswith("7.0.")
        """
    )
    run.runpytest_inprocess("--hashslot-valkey-version=8.1").assert_outcomes(passed=1)
