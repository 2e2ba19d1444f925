"""A replica follows its primary's migrations with a node that it does not know, because the stream is ahead of the bus."""

import logging

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.protocol.errors import CommandError
from hashslot.node.settings.process import ALL_PACKET_TYPES
from tests.support.fakes.machines import ME, B, C, D
from tests.support.simulated.shards import PORTS, Shards

OWN, FOREIGN = key_slot(b"b"), key_slot(b"a")


@pytest.fixture
def world(caplog: pytest.LogCaptureFixture):
    """A cluster in which the replica D does not know C, and receives no gossip. No node may log an error."""
    world = Shards()
    world.advance(3000)
    replica = world.nodes[D].node
    replica.debug.drop_packet_filter = ALL_PACKET_TYPES
    replica.cluster.gossip.remove_member(replica.cluster.members[C])
    yield world
    assert not [record.message for record in caplog.get_records("call") if record.levelno >= logging.ERROR]


def introduce(world: Shards) -> None:
    """Let D receive gossip again, and wait until it knows C."""
    world.nodes[D].node.debug.drop_packet_filter = -1
    world.until(lambda: C in world.nodes[D].node.cluster.members, 20_000)
    world.advance(500)


def list_marks(world: Shards) -> tuple[dict[int, str], dict[int, str]]:
    slotmap = world.nodes[D].node.cluster.slotmap
    return slotmap.migrating, slotmap.importing


def test_replica_sets_the_marks_once_it_knows_their_peer_unless_they_have_ended(world: Shards) -> None:
    for slot, action in ((OWN, "MIGRATING"), (OWN + 1, "MIGRATING"), (FOREIGN, "IMPORTING")):
        assert world.query(ME, "CLUSTER", "SETSLOT", slot, action, C) == b"OK"
    world.query(ME, "CLUSTER", "SETSLOT", OWN + 1, "STABLE")
    assert list_marks(world) == ({}, {})
    introduce(world)
    assert list_marks(world) == ({OWN: C}, {FOREIGN: C})


def test_postponed_mark_replaces_the_earlier_one(world: Shards) -> None:
    for target in (B, C):
        world.query(ME, "CLUSTER", "SETSLOT", OWN, "MIGRATING", target)
    assert list_marks(world) == ({}, {})


def test_replica_that_is_promoted_before_it_knows_the_target_continues_the_migration(world: Shards) -> None:
    """Liveness rule: A replica postpones a mark that names an unknown node (`setslot.py`). Otherwise after a promotion,
    it cannot continue the migration.
    """
    world.query(ME, "CLUSTER", "SETSLOT", OWN, "MIGRATING", C)
    world.query(D, "CLUSTER", "FAILOVER", "TAKEOVER")
    introduce(world)
    world.advance(3000)
    with pytest.raises(CommandError, match=f"ASK {OWN} 127.0.0.1:{PORTS[C]}"):
        world.query(D, "GET", "b")


def test_replica_keeps_keys_from_an_unknown_source_when_it_is_promoted(world: Shards) -> None:
    world.query(ME, "CLUSTER", "SETSLOT", FOREIGN, "IMPORTING", C)
    assert world.pipeline(ME, "ASKING", "SET a 1", "WAIT 1 0") == [b"OK", b"OK", 1]
    cluster = world.nodes[D].node.cluster
    cluster.assign_slots(1 << FOREIGN, cluster.members[B])  # Its owner before the unknown node.
    world.query(D, "CLUSTER", "FAILOVER", "TAKEOVER")
    world.advance(100)
    assert world.query(D, "KEYS", "*") == [b"a"]


def test_replica_ignores_a_new_owner_that_it_does_not_know(world: Shards) -> None:
    replica = world.nodes[D]
    client = replica.node.replication.replica_side.client
    replica.run("CLUSTER", "SETSLOT", OWN, "NODE", C, client=client)
    assert replica.node.cluster.slotmap.owner_of(OWN) == ME


def test_replica_saves_an_atomic_import_from_an_unknown_source(world: Shards) -> None:
    world.nodes[ME].node.migrations._durability._have_candidates_reached = lambda _: False  # Keeps the import running.
    world.query(C, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", FOREIGN, FOREIGN, "NODE", ME)
    world.advance(200)
    world.nodes[D] = world.node(PORTS[D], **world.nodes[D].settings)
    assert [each.peer for each in world.nodes[D].node.cluster.slotmap.imports.values()] == [C]


def test_keys_under_a_postponed_mark_are_not_taken_for_those_that_the_shard_has_handed_over() -> None:
    world = Shards(appendonly="yes", appendfsync="always", repl_diskless_sync_delay="0")
    world.advance(5000)
    world.query(ME, "CLUSTER", "SETSLOT", OWN, "NODE", B)
    world.advance(1000)
    replica = world.nodes[D].node
    replica.debug.drop_packet_filter = ALL_PACKET_TYPES
    replica.cluster.gossip.remove_member(replica.cluster.members[C])
    world.query(B, "CLUSTER", "SETSLOT", OWN, "NODE", C)
    world.advance(500)
    world.query(ME, "CLUSTER", "SETSLOT", OWN, "IMPORTING", C)
    assert world.pipeline(ME, "ASKING", "SET b 1", "WAITAOF 1 1 0") == [b"OK", b"OK", [1, 1]]
    world.nodes[ME].loop.close()
    world.query(D, "CLUSTER", "FAILOVER", "TAKEOVER")
    world.nodes[D] = world.node(PORTS[D], **world.nodes[D].settings)
    world.advance(10_000)
    assert world.query(D, "DBSIZE") or world.query(D, "DISCARDED", "LIST")
