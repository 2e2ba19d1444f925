"""Faults that leave a node serving: lag, latency and a partition that keeps its clients. Also faults of whole zones."""

import time

import pytest
import redis

from hashslot import Cluster, SentinelGroup
from tests.hashslot.testing.checks import ONCE

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def shared_group():
    with SentinelGroup(replicas=1, sentinels=1) as running:
        yield running


@pytest.fixture(params=["cluster", "group"])
def replicated(request):
    if request.param == "cluster":
        return request.getfixturevalue("cluster")
    group = request.getfixturevalue("shared_group")
    group.reset()
    return group


def ask(node, *command):
    with redis.Redis(*node.address, socket_timeout=20, single_connection_client=True, **ONCE) as direct:
        if direct.info("cluster")["cluster_enabled"]:
            direct.execute_command("READONLY")
        return direct.execute_command(*command)


def find_shard(servers):
    primary = servers.node("a")
    return primary, servers._parts.topology.find_replicas(primary)[0]


def test_lagging_replica_serves_stale_reads_until_heal(replicated):
    primary, replica = find_shard(replicated)
    ask(primary, "SET", "a", 1)
    replicated.lag(replica)
    ask(primary, "SET", "a", 2)
    assert ask(replica, "GET", "a") == b"1"
    assert ask(replica, "INFO", "replication")["master_link_status"] == "up"
    assert replicated._parts.group.describe_state(replica) == "lagging"
    replicated.heal()
    assert ask(replica, "GET", "a") == b"2"


@pytest.mark.parametrize(("failover", "survivor"), [(True, b"1"), (False, b"2")])
def test_promoted_replica_lacks_the_writes_since_it_began_to_lag(replicated, failover, survivor):
    primary, _ = find_shard(replicated)
    ask(primary, "SET", "a", 1)
    replicated.lag("a")
    ask(primary, "SET", "a", 2)
    replicated.kill(primary, failover=failover)
    replicated.heal()
    assert [ask(node, "GET", "a") for node in find_shard(replicated)] == [survivor, survivor]


def test_delayed_replica_gets_every_write_late(replicated):
    primary, replica = find_shard(replicated)
    replicated.lag("a", delay="200ms")
    with redis.Redis(*primary.address, socket_timeout=60, single_connection_client=True) as client:
        for _ in range(1000):  # One delay after another would take longer than WAIT does.
            before = time.monotonic()
            client.incr("a")
        assert client.wait(1, 30_000) == 1 and time.monotonic() - before >= 0.2
    assert ask(replica, "GET", "a") == b"1000"
    assert "by 0.2 s" in replicated.report()


@pytest.mark.parametrize(("ending", "survivor"), [("heal", b"2"), ("kill", b"1")])
def test_delayed_write_outlasts_other_faults_and_is_lost_with_its_primary(replicated, ending, survivor):
    primary, replica = find_shard(replicated)
    ask(primary, "SET", "a", 1)
    replicated.lag("a", delay="1h")
    ask(primary, "SET", "a", 2)
    replicated.slow(replica, "1ms")
    assert ask(replica, "GET", "a") == b"1"
    replicated.heal() if ending == "heal" else replicated.kill(primary)
    assert ask(replica, "GET", "a") == survivor


def test_writes_that_a_delayed_replica_already_has_can_be_lost(replicated):
    primary, replica = find_shard(replicated)
    ask(primary, "SET", "a", 1)
    replicated.lag("a", delay="1h")
    replicated.lose_writes("a")
    assert ask(replica, "GET", "a") is None


def test_lag_needs_a_replica_and_prevents_a_graceful_failover(server, replicated):
    with pytest.raises(ValueError, match="nothing can lag"):
        server.lag()
    replicated.lag("a")
    with pytest.raises(ValueError, match="lags"):
        replicated.failover("a")


def test_slow_node_delays_every_request_until_heal(servers):
    node = servers.node("a")
    with redis.Redis(*node.address, socket_timeout=0.2, **ONCE) as hasty, servers.get_client() as client:
        hasty.ping()
        servers.slow("a", 0.05)
        for count in (20, 40):
            pipeline, before = client.pipeline(transaction=False), time.monotonic()
            for _ in range(20):
                pipeline.incr("a")
            assert pipeline.execute()[-1] == count and time.monotonic() - before >= 0.05
        servers.slow(node, 3600)
        with pytest.raises(redis.TimeoutError):
            hasty.get("a")
        assert not isinstance(servers, Cluster) or client.set("b", 1), "the other shards are not affected"
        servers.heal()
        assert client.get("a") == b"40"


def test_slow_checks_its_arguments(server):
    server.slow(0.01)
    assert server._parts.group.describe_state(server.node()) == "slow"
    server.slow(seconds=0)
    assert server._parts.group.describe_state(server.node()) == "up"
    for error, arguments in ((TypeError, ("a",)), (ValueError, ("a", -1)), (ValueError, ("a", float("nan")))):
        with pytest.raises(error):
            server.slow(*arguments)


def test_partitioned_primary_that_keeps_its_clients_loses_their_writes(replicated):
    old, replica = find_shard(replicated)
    ask(old, "SET", "a", "before")
    replicated.partition(old, clients=False)
    assert replicated.node("a") == replica and ask(replica, "SET", "a", "new")
    assert ask(old, "GET", "a") == b"before" and ask(old, "SET", "a", "split") and ask(replica, "GET", "a") == b"new"
    replicated.heal()
    assert ask(old, "GET", "a") == ask(replica, "GET", "a") == b"new"


@pytest.mark.parametrize("is_killed", [False, True])
def test_writes_to_a_partitioned_primary_survive_without_a_failover(replicated, is_killed):
    primary, replica = find_shard(replicated)
    replicated.partition(primary, clients=False, failover=False)
    ask(primary, "SET", "a", 1)
    assert ask(replica, "DBSIZE") == 0
    if is_killed:
        replicated.kill(primary, failover=False)
    replicated.heal()
    assert ask(primary, "GET", "a") == ask(replica, "GET", "a") == b"1"


def test_cluster_survives_the_loss_of_each_zone():
    with Cluster(zones=3) as cluster, cluster.get_client() as client:
        keys = {key: cluster.node(key) for key in "abc"}
        assert len(set(keys.values())) == 3
        assert all(cluster.replicas_of(key)[0].zone != primary.zone for key, primary in keys.items())
        assert ask(cluster.nodes[1], "INFO", "server")["availability_zone"] == cluster.nodes[1].zone == "zone-2"
        for method in (cluster.lag, cluster.failover, cluster.lose_writes):
            with pytest.raises(ValueError, match=f"zone-2 is an availability zone.* ports .{cluster.ports[1]},"):
                method("zone-2")
        for count, (fault, zone) in enumerate([("kill", "zone-1"), ("partition", "zone-2"), ("pause", "zone-3")], 1):
            getattr(cluster, fault)(zone)
            assert [cluster._parts.group.describe_state(node) != "up" for node in cluster.nodes] == [
                n.zone == zone for n in cluster.nodes
            ]
            assert [ask(cluster.node(key), "INCR", key) for key in keys] == [count] * 3
            cluster.heal()
        assert client.mget_nonatomic(list(keys)) == [b"3"] * 3


def test_lag_and_latency_apply_again_to_nodes_that_a_reset_did_not_restart(cluster):
    pids = [node.pid for node in cluster.nodes]
    for _ in range(2):
        primary, replica = find_shard(cluster)
        cluster.lag(replica)
        cluster.slow(0, 0.05)
        with redis.Redis(*primary.address, single_connection_client=True) as client:
            assert client.set("a", 1) and client.wait(1, 50) == 0
        with (
            redis.Redis(*cluster.nodes[0].address, socket_timeout=0.02, **ONCE) as client,
            pytest.raises(redis.TimeoutError),
        ):
            client.ping()
        cluster.reset()
    assert [node.pid for node in cluster.nodes] == pids


def test_heal_keeps_the_writes_of_replicas_that_replaced_a_synchronous_majority():
    with Cluster(sync=True) as cluster:
        replaced = [cluster.node(key) for key in "abc"]
        epochs = [cluster._parts.group.fetch_info(node, "replication")["sync_epoch"] for node in replaced]
        cluster.partition("a", "b", "c")
        assert [cluster._parts.group.fetch_info(node, "replication")["sync_epoch"] for node in replaced] == epochs
        promoted = cluster.node("a")
        assert ask(promoted, "INCR", "a") == 1
        cluster.heal()
        assert cluster.node("a") == promoted and ask(promoted, "GET", "a") == b"1"
