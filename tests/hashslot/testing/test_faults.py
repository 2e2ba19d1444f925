"""Faults of `Cluster` and `Server`: which writes survive them, how nodes are named, and faults for single requests."""

import socket
from contextlib import closing
from functools import partial

import pytest
import redis

from hashslot import Cluster, SentinelGroup, Server, factories
from hashslot.client.blocking import BlockingConnection
from hashslot.node.native.choice import NATIVE
from hashslot.testing.options import format_version
from tests.hashslot.testing.checks import ONCE, check_no_write_is_lost

pytestmark = pytest.mark.real


@pytest.mark.parametrize("fault", ["kill", "pause", "partition", "restart"])
def test_no_fault_loses_an_acknowledged_write(servers, fault):
    check_no_write_is_lost(servers, fault)


def test_stale_replica_is_not_promoted_by_heal(cluster):
    with cluster.get_client() as client:
        primary, (replica,) = cluster.node("a"), cluster.replicas_of("a")
        cluster.kill(replica)
        client.set("a", 1)
        cluster.kill(primary)
        cluster.restart(replica)
        cluster.heal()
        assert client.get("a") == b"1"


def test_lose_writes_loses_exactly_the_writes_since_the_checkpoint(servers):
    with servers.get_client() as client:
        for round_ in range(2):
            client.set("{a}kept", round_, ex=1000)
            client.rpush("{a}list", round_)
            servers.checkpoint()
            assert client.set("{a}lock", 1, nx=True)
            client.delete("{a}kept")
            client.rpush("{a}list", "lost")
            before = servers.node("a")
            servers.lose_writes("a")
            assert servers.node("a").pid != before.pid
            assert client.get("{a}lock") is None and client.get("{a}kept") == b"%d" % round_
            assert 900 < client.ttl("{a}kept") <= 1000 and client.llen("{a}list") == round_ + 1
            servers.heal()


def test_standalone_server_goes_down_and_comes_back(server):
    with server.get_client(socket_timeout=0.2, **ONCE) as client, server.get_client() as patient:
        patient.set("a", 1)
        for fault, error in (
            (server.kill, redis.ConnectionError),
            (server.pause, redis.TimeoutError),
            (server.partition, redis.TimeoutError),
        ):
            fault()
            with pytest.raises(error):
                client.get("a")
            server.heal()
            assert patient.get("a") == b"1"
        patient.set("unsaved", 1)
        server.restart(save=False)
        assert patient.get("unsaved") is None


def test_node_is_named_by_index_port_address_or_id(cluster):
    node = cluster.nodes[5]
    names = (5, node.port, node.address, f"127.0.0.1:{node.port}", f"localhost:{node.port}".encode(), node.id)
    assert {cluster.node(name) for name in names} == {node}
    for wrong in (6, ("127.0.0.1", 1)):
        with pytest.raises(ValueError, match="No node has"):
            cluster.node(wrong)
    with pytest.raises(TypeError, match="Pass a node"):
        cluster.kill()


def test_pattern_fault_is_counted_across_all_nodes(cluster):
    keys = [f"session:{number}" for number in range(12)]
    assert len({cluster.node(key) for key in keys}) == 3
    fault, failed = cluster.answer("session:*", "ERR no", times=5, command="set"), 0
    with cluster.get_client() as client:
        assert client.set("other", 1) and client.get(keys[0]) is None and fault.fired == 0
        for key in keys:
            try:
                client.set(key, 1)
            except redis.ResponseError:
                failed += 1
    assert fault.fired == failed == 5
    cluster.reset()
    assert fault.fired == 5


def test_fault_follows_its_key_through_a_failover_and_a_restart(servers):
    fault = servers.answer("a", "ERR no")
    servers.restart("a")
    with servers.get_client() as client, pytest.raises(redis.ResponseError, match="no"):
        client.get("a")
    assert fault.fired == 1


@pytest.mark.parametrize("options", [{"key": "a"}, {"command": "EXEC"}, {"key": "a*", "command": "INCRBY"}])
def test_lost_reply_in_a_transaction_is_that_of_exec(server, options):
    fault = server.answer(what="LOST", **options)
    with server.get_client(**ONCE) as client:
        with pytest.raises(redis.ConnectionError):
            client.pipeline().incr("a").incr("b").execute()
        assert client.mget("a", "b") == [b"1", b"1"] and fault.fired == 1


def test_fault_for_an_unknown_command_is_refused(server):
    with pytest.raises(ValueError, match="cannot inject a fault into 'gett'"):
        server.answer("a", "LOST", command="GETT")


# Options --------------------------------------------------------------------------------------------------------------


def test_cluster_with_password_tls_and_settings():
    with Cluster(nodes=4, replicas=1, password="se:cr@t", tls=True, settings={"maxclients": 77}) as cluster:
        with cluster.get_client() as client, redis.RedisCluster.from_url(cluster.url) as by_url:
            client.set("a", 1)
            cluster.kill("a")
            assert by_url.get("a") == b"1" and by_url.config_get("maxclients") == {"maxclients": "77"}
        assert cluster.url.startswith("rediss://")
        files = {
            name: cluster._parts.group.execute(cluster._parts.group.reachable_nodes, ["CONFIG", "GET", name])[0][0][
                1
            ].decode()
            for name in ("tls-cert-file", "tls-key-file", "tls-ca-cert-file")
        }
        with Cluster(nodes=2, settings={"tls-cluster": "yes", **files}) as own, own.get_client() as client:
            assert client.set("a", 1) and "ssl_certfile" in own.tls_options


@pytest.mark.parametrize(("kind", "version"), [(Server, 7.2), (Cluster, "6.2"), (SentinelGroup, (7, 0))])
def test_servers_behave_as_the_given_version_through_faults(kind, version):
    with kind(version=version) as servers, closing(BlockingConnection(*servers.node("a").address)) as connection:
        info, later = connection.execute_all([["INFO", "server"], ["HEXPIRE", "a", 1, "FIELDS", 1, "f"]])
        assert f"redis_version:{format_version(version)}." in info.decode() and "unknown command" in str(later)
        servers.restart("a")
        servers.reset()


@pytest.mark.parametrize("is_temporary", [True, False])
def test_server_on_a_unix_socket(tmp_path_factory, is_temporary):
    path = is_temporary or tmp_path_factory.mktemp("s") / "s"
    with Server(unixsocket=path, password="x") as server, server.get_client() as client:
        client.set("a", 1)
        server.restart()
        assert "U" in client.client_info()["flags"] and redis.Redis.from_url(server.url).get("a") == b"1"
        assert is_temporary or server.unixsocket == str(path)


@pytest.mark.parametrize(
    ("create", "message"),
    [
        (lambda: Cluster(pasword="x"), "Cluster.. got an unknown option 'pasword'. Did you mean 'password'"),
        (lambda: Cluster(settings={"maxmemroy": 1}), "Did you mean 'maxmemory'"),
        (lambda: Cluster(unixsocket="x"), "redirects need TCP"),
        (lambda: Server(verison="6.2"), "Did you mean 'version'"),
        (lambda: factories.redis_cluster_proc(node=3), "Did you mean 'nodes'"),
    ],
)
def test_unknown_option_is_a_type_error_with_a_suggestion(create, message):
    with pytest.raises(TypeError, match=message):
        create()


# Synchronous replication ----------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def shared_sync_cluster():
    with Cluster(sync=True) as running:
        yield running


@pytest.fixture
def sync_cluster(shared_sync_cluster):
    shared_sync_cluster.reset()
    states = [
        shared_sync_cluster._parts.group.fetch_info(node, "replication")["sync_state"] for node in shared_sync_cluster.nodes
    ]
    assert states == ["active"] * 3 + ["in-sync"] * 3
    return shared_sync_cluster


@pytest.mark.parametrize("fault", ["kill", "partition", "failover"])
def test_synchronous_cluster_loses_no_write(sync_cluster, fault):
    check_no_write_is_lost(sync_cluster, fault)


def test_synchronous_cluster_serves_right_after_each_fault(sync_cluster):
    cluster = sync_cluster
    faults = (
        lambda: cluster.partition(cluster.replicas_of("a")[0]),
        lambda: (cluster.kill(primary := cluster.node("a"), failover=False), cluster.restart(primary)),
        lambda: cluster.move_slot("a", "b"),
        lambda: cluster.lose_writes("a"),
    )
    for count, fault in enumerate(faults, 1):
        if count == len(faults):
            cluster.checkpoint()
        fault()
        with redis.Redis(*cluster.node("a").address, socket_timeout=10, **ONCE) as direct:
            assert direct.incr("a") == count
        cluster.heal()


def check_shard_waits(cluster):
    with pytest.raises(ValueError, match="force=True"):
        cluster.failover("a")
    assert "waits, because no reachable node" in cluster.report()


def increment(cluster):
    with redis.Redis(*cluster.node("a").address, socket_timeout=20, **ONCE) as direct:
        return direct.incr("a")


def increment_without_replica(cluster):
    """Have a write acknowledged that the replica lacks. Closing its link saves half a node timeout."""
    cluster.lag("a")
    cluster._parts.group.execute([cluster.node("a")], ["CLIENT", "KILL", "TYPE", "replica"])
    return increment(cluster)


def test_synchronous_shard_waits_rather_than_promote_a_stale_replica(sync_cluster):
    cluster, primary = sync_cluster, sync_cluster.node("a")
    for count, fault in enumerate([cluster.kill, cluster.pause, partial(cluster.partition, clients=False)], 1):
        assert increment_without_replica(cluster) == count
        fault("a")
        check_shard_waits(cluster)
        cluster.heal()
    assert increment_without_replica(cluster) == 4
    cluster.restart("a")
    assert cluster.node("a").id == primary.id and increment(cluster) == 5
    cluster.kill("a")
    cluster.failover("a", force=True)
    assert increment(cluster) == 4


def test_lagging_replica_that_is_still_in_the_in_sync_set_is_promoted(sync_cluster):
    assert increment(sync_cluster) == 1
    sync_cluster.lag("a")
    with (
        redis.Redis(*sync_cluster.node("a").address, socket_timeout=0.1, **ONCE) as hasty,
        pytest.raises(redis.TimeoutError),
    ):
        hasty.incr("a")
    sync_cluster.kill("a")
    assert increment(sync_cluster) == 2


def test_synchronous_primary_that_keeps_its_clients_is_replaced_and_acknowledges_nothing(sync_cluster):
    old = sync_cluster.node("a")
    assert increment_without_replica(sync_cluster) == 1
    sync_cluster.heal()
    sync_cluster.partition(old, clients=False)
    with redis.Redis(*old.address, socket_timeout=0.1, **ONCE) as hasty, pytest.raises(redis.TimeoutError):
        hasty.incr("a")
    assert sync_cluster.node("a") != old and increment(sync_cluster) == 2


def test_synchronous_primary_that_has_not_saved_waits_for_a_node_with_its_writes(sync_cluster):
    cluster, primary, (replica,) = sync_cluster, sync_cluster.node("a"), sync_cluster.replicas_of("a")
    assert increment(cluster) == 1
    cluster.kill(primary, failover=False, save=False)
    cluster.kill(replica)
    for _ in range(2):  # The second restart saves the empty dataset.
        cluster.restart(primary)
        check_shard_waits(cluster)
    cluster.heal()
    assert increment_without_replica(cluster) == 2
    cluster.restart("a", save=False)
    cluster.heal()
    check_shard_waits(cluster)
    cluster.failover("a", force=True)
    assert increment(cluster) == 2


def test_only_synchronous_shard_never_has_two_primaries_that_acknowledge_writes():
    with Cluster(nodes=2, replicas=1, sync=True) as cluster:
        cluster.partition(0, clients=False)  # It is a majority by itself.
        check_shard_waits(cluster)
        assert increment(cluster) == 1
        cluster.heal()
        cluster.kill(0)
        assert increment(cluster) == 2
        cluster.kill(1)
        cluster.restart(0)
        check_shard_waits(cluster)
        cluster.heal()
        assert increment(cluster) == 3
        cluster.kill(1)
        cluster.pause(0)
        cluster.heal()  # The only node that was not paused restarts with an outdated view.
        assert increment(cluster) == 4
        cluster.partition(0)
        check_shard_waits(cluster)
        cluster.heal()
        cluster._parts.group.execute(cluster.nodes, ["CONFIG", "SET", "appendonly", "yes"])
        cluster.kill(0)
        check_shard_waits(cluster)


def test_synchronous_primary_without_replicas_restarts():
    with Cluster(nodes=1, sync=True, load=lambda client: client.set("a", 1)) as cluster, cluster.get_client() as client:
        client.incr("a")
        cluster.restart()
        assert client.incr("a") == 3
        cluster.restart(save=False)
        check_shard_waits(cluster)
        cluster.failover(force=True)
        assert client.get("a") == b"2"
        cluster.reset()
        assert client.get("a") == b"1"


def test_lost_reply_waits_for_a_script_to_be_loaded(servers):
    with servers.get_client() as client:
        fault = servers.answer("n", "LOST")
        assert client.register_script("return redis.call('incr', KEYS[1])")(["n"]) == 2
        assert fault.fired == 1


def test_lost_reply_of_a_blocked_client_loses_the_element(servers):
    with servers.get_client() as client, socket.create_connection(servers.node("q").address, 30) as worker:
        fault = servers.answer("q", "LOST", command="BRPOP")
        worker.sendall(b"PING\r\nBRPOP q 0\r\n")
        assert (worker.recv(100), fault.fired) == (b"+PONG\r\n", 0)
        client.rpush("q", "job")
        assert (worker.recv(100), fault.fired, client.llen("q")) == (b"", 1, 0)


def test_synchronous_failover_outlasts_the_wait_for_a_lagging_sibling():
    with Cluster(nodes=3, replicas=2, sync=True) as cluster, socket.create_connection(cluster.node().address, 30) as writer:
        lagging, successor = cluster.replicas_of("a")
        cluster.lag(lagging)
        writer.sendall(b"SET a 1\r\n")
        cluster.failover("a")
        assert cluster.node("a") == successor


@pytest.mark.parametrize("size", [100, 2000, 40_000])
def test_checkpoint_of_a_full_cache_evicts_few_keys(server, size):
    with server.get_client() as client:
        client.config_set("maxmemory", client.info("memory")["used_memory"] + 2**21, "maxmemory-policy", "allkeys-lru")
        for first in range(0, 2**22 // size, 10):
            client.mset({f"page:{number}": b"%*d" % (size, number) for number in range(first, first + 10)})
        count = client.dbsize()
        server.checkpoint()
        assert client.set("new", b"x" * size)
        assert client.dbsize() > 0.8 * count


@pytest.mark.parametrize("copy", ["checkpoint", "keep_changes"])
@pytest.mark.parametrize(
    "write", [["RPUSH"], ["SADD"], ["ZADD", 1], ["XADD", "*", "f"], ["SET"]], ids=lambda write: write[0]
)
def test_copy_of_a_full_cache_neither_counts_nor_keeps_evicted_elements_alive(server, copy, write):
    if write[0] == "ZADD" and not NATIVE:
        pytest.skip("The Python engine's estimate of such a sorted set triples after a DUMP.")

    def read_all():
        return {(key, client.dump(key)) for key in client.keys("*")}

    def fill(prefix):
        for number in range(60):
            client.execute_command(write[0], f"{prefix}:{number}", *write[1:], b"%*d" % (40_000, number))
        return read_all()

    with server.get_client() as client:
        client.config_set("maxmemory", client.info("memory")["used_memory"] + 2**21, "maxmemory-policy", "allkeys-lru")
        saved = fill("old")
        layer = getattr(server, copy)()
        try:
            assert 0.8 * len(saved) < len(fill("new")) < 1.2 * len(saved)
            server.reset() if layer else server.lose_writes()
            assert len(saved & read_all()) > 0.8 * len(saved)
        finally:
            server.drop_changes(layer)
        server.reset()
        assert client.info("memory")["mem_not_counted_for_evict"] < 50_000


@pytest.mark.parametrize("maxmemory", [0, "100mb"])
def test_lost_writes_include_changes_to_the_ttls_of_hash_fields(server, maxmemory):
    with server.get_client() as client:
        client.config_set("maxmemory", maxmemory)
        client.hset("h", mapping={"a": 1, "b": 2})
        client.hexpire("h", 1000, "a")
        server.checkpoint()
        client.hexpire("h", 50, "a", "b")
        server.lose_writes()
        first, second = client.httl("h", "a", "b")
        assert first > 900 and second == -1
