"""A restarted primary writes nothing until it has compared offsets, or it could overtake a replica with more data."""

from hashslot.cluster.failover import restarts
from hashslot.gossip.members import Member
from hashslot.gossip.messages import NodeFlag
from tests.support.engines.socketless import OTHER
from tests.support.harness import Harness


def await_replica(cluster):
    replica = Member(OTHER, flags=int(NodeFlag.REPLICA))
    cluster.gossip.members.add(replica)
    cluster.gossip.members.set_primary(replica, cluster.myself)
    cluster.ok, cluster.recovery.is_pending = False, True
    cluster.is_confirmed = restarts.is_confirmed(cluster)


def test_keys_of_lost_slots_are_only_hidden_while_a_replica_may_be_ahead(tmp_path):
    primary = Harness(clustered=True, settings={"dir": str(tmp_path)})
    node = primary.node
    primary.run("SET", "k", 1)
    node.replication.open_backlog()
    await_replica(node.cluster)
    node.drop_slots([primary.run("CLUSTER", "KEYSLOT", "k")])
    assert node.replication.offset == 0 and primary.run("KEYS", "*") == []
    node.cluster.members[OTHER].acked_ping_ms = primary.io.monotonic_ms()  # The replica answers, and is not ahead.
    node.cluster.recovery.is_pending, node.cluster.is_confirmed = False, True
    while node.migrations.cleaner:
        (primary.io.pending_callbacks or primary.io.timers).pop(0)()
    assert node.replication.offset > 0


def test_nothing_is_expired_evicted_or_written_while_a_replica_may_be_ahead(tmp_path):
    """Safety rule: see `test_restarted_primary_keeps_its_slots_and_its_epoch_and_is_not_copied_until_it_is_confirmed`."""
    old, new = (Harness(clustered=True, settings={"dir": str(tmp_path)}) for _ in range(2))
    old.run("SET", "k", 1, "PX", 10)
    old.run("SAVE")
    node, cluster = new.node, new.node.cluster
    await_replica(cluster)
    new.advance(1000)
    results = []
    loader = node.create_rdb_loader(node.rdb_saver.path, results.append)
    loader.prepare()
    loader.start()
    while not results:
        new.io.timers.pop(0)()
    node.on_slots_changed()
    assert results == [None] and node.expiry.expire_keys(100_000) == 0
    for request in (["FLUSHALL"], ["FUNCTION", "FLUSH"], ["EVAL", "redis.call('flushall')", 0]):
        assert "CLUSTERDOWN" in new.error(*request)
    new.run("CONFIG", "SET", "maxmemory-policy", "allkeys-random", "maxmemory", 1)
    node.memory.evict_if_needed()
    assert new.run("DBSIZE") == 1
    cluster.recovery.is_pending, cluster.is_confirmed = False, True
    node.on_slots_changed()
    assert node.expiry.expire_keys(100_000) == 1
