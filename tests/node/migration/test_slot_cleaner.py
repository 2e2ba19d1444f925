"""A failover that interrupts the deletion of a migrated slot's keys leaves none of them behind, and deletes no others."""

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.gossip.ids import BUS_PORT_OFFSET, NodeId
from hashslot.gossip.members import Member
from hashslot.gossip.messages import MessageFlag
from hashslot.node.migration import slot_cleaner
from tests.support.fakes.machines import ME, B, D
from tests.support.simulated.shards import PORTS, Shards

SLOT = key_slot(b"b")
KEYS = 500


def count_keys(world: Shards, node_id: NodeId) -> int:
    return len(world.nodes[node_id].node.databases[0].slots[SLOT])


def take_over(world: Shards, node_id: NodeId) -> None:
    world.until(lambda: world.nodes[node_id].node.cluster.myself.is_replica)
    world.query(node_id, "CLUSTER", "FAILOVER", "TAKEOVER")


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> Shards:
    """A cluster in which ME has migrated `SLOT` to B, as its replica D knows, and has deleted none of the keys yet."""
    monkeypatch.setattr(slot_cleaner, "_KEYS_PER_SLICE", 0)
    world = Shards()
    world.advance(3000)
    world.query(ME, "MSET", *(part for number in range(KEYS) for part in (f"{{b}}{number}", 1)))
    world.query(ME, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", B)
    world.advance(500)
    assert world.nodes[D].node.cluster.slotmap.owner_of(SLOT) == B and count_keys(world, D) == KEYS
    monkeypatch.setattr(slot_cleaner, "_KEYS_PER_SLICE", 1)
    return world


@pytest.mark.parametrize("successors", [[D], [D, ME]], ids=["failover", "and back"])
def test_promoted_replica_deletes_the_rest_of_a_migrated_slot(world: Shards, successors: list[NodeId]) -> None:
    for node_id in successors:
        take_over(world, node_id)
        assert count_keys(world, node_id) and not world.query(node_id, "KEYS", "*")
    world.advance(1500)
    assert [count_keys(world, node_id) for node_id in (ME, D, B)] == [0, 0, KEYS]


def test_promoted_replica_deletes_the_rest_of_a_slot_that_had_just_arrived(monkeypatch) -> None:
    slot = key_slot(b"c")
    world = Shards()
    world.advance(3000)
    primary, replica = (world.nodes[node_id].node for node_id in (ME, D))
    primary.cluster.slotmap.news.announced_ms = primary.io.monotonic_ms()
    primary.cluster.slotmap.news.announced_epoch = primary.cluster.myself.config_epoch
    monkeypatch.setattr(slot_cleaner, "_KEYS_PER_SLICE", 0)
    world.query(B, "CLUSTER", "SETSLOT", slot, "NODE", ME)
    world.until(lambda: replica.cluster.slotmap.owner_of(slot) == ME)
    world.advance(20)
    world.query(ME, "SET", "c", 1)
    world.query(ME, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", B)
    world.advance(500)
    assert replica.cluster.slotmap.owner_of(slot) == B and replica.databases[0].slots[slot]
    monkeypatch.undo()
    take_over(world, D)
    world.advance(100)
    assert world.query(D, "DBSIZE") == 0 and world.query(B, "GET", "c") == b"1"


def test_promoted_replica_keeps_the_keys_of_a_slot_that_is_returning_key_by_key(world: Shards) -> None:
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", B)
    world.nodes[ME].run("ASKING")
    world.nodes[ME].run("SET", "{b}new", 1)
    world.advance(20)
    take_over(world, D)
    world.advance(1000)
    assert world.query(D, "KEYS", "*") == [b"{b}new"]


def test_promoted_replica_keeps_the_keys_of_a_slot_that_has_returned_atomically(world: Shards) -> None:
    world.query(B, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", ME)
    world.until(lambda: world.nodes[B].node.cluster.slotmap.owner_of(SLOT) == ME)
    take_over(world, D)
    world.advance(1000)
    assert len(world.query(D, "KEYS", "*")) == KEYS


def test_replica_that_was_down_when_an_import_began_keeps_its_keys_when_promoted(world: Shards) -> None:
    world.query(D, "SAVE")
    world.nodes[D].loop.close()
    world.until(lambda: not world.nodes[ME].info("connected_slaves"))
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", B)
    world.nodes[ME].run("ASKING")
    world.nodes[ME].run("SET", "{b}new", 1)
    world.nodes[D] = world.node(PORTS[D], **world.nodes[D].settings)
    world.settle()
    take_over(world, D)
    world.advance(1000)
    assert world.query(D, "KEYS", "*") == [b"{b}new"]


@pytest.mark.parametrize("is_paused", [False, True], ids=["running", "paused"])
def test_replica_that_was_disconnected_when_an_import_began_keeps_its_keys_when_promoted(
    world: Shards, is_paused: bool
) -> None:
    world.make_unreachable(ME)
    world.until(lambda: not world.nodes[ME].info("connected_slaves"))
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", B)
    world.nodes[ME].run("ASKING")
    world.nodes[ME].run("SET", "{b}new", 1)
    if is_paused:  # The primary must keep its offset, so it cannot repeat the SETSLOT.
        world.query(ME, "CLIENT", "PAUSE", 2500, "WRITE")
    world.network.unreachable.clear()
    world.advance(2000)
    take_over(world, D)
    world.advance(1000)
    assert world.query(D, "KEYS", "*") == [b"{b}new"]
    assert world.nodes[D].node.cluster.slotmap.importing == {SLOT: B}


def test_keys_left_on_a_restarted_replica_are_not_searched_or_revived_by_an_atomic_migration(
    world: Shards, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.query(ME, "FT.CREATE", "index", "SCHEMA", "n", "NUMERIC")
    world.query(ME, "HSET", "{f}deleted", "n", 1)
    monkeypatch.setattr(slot_cleaner, "_KEYS_PER_SLICE", 0)
    slot = key_slot(b"f")
    world.query(ME, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", B)
    world.advance(500)
    assert world.query(B, "FT.SEARCH", "index", "*", "NOCONTENT") == [1, b"{f}deleted"]
    world.query(B, "DEL", "{f}deleted")
    world.query(D, "SAVE")
    world.nodes[D].loop.close()
    world.nodes[D] = world.node(PORTS[D], **world.nodes[D].settings)
    world.advance(500)
    take_over(world, D)
    world.advance(500)
    assert world.query(D, "CLUSTER", "COUNTKEYSINSLOT", slot) == 1
    assert [world.query(node_id, "FT.SEARCH", "index", "*", "NOCONTENT") for node_id in (B, D)] == [[0], [0]]
    monkeypatch.setattr(slot_cleaner, "_KEYS_PER_SLICE", 1)  # The import waits for the deletion of the stray keys.
    world.query(B, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", D)
    world.advance(500)
    assert world.query(D, "EXISTS", "{f}deleted") == 0


@pytest.mark.parametrize("is_saved", [False, True], ids=["full sync", "partial resync"])
def test_replica_that_learns_of_an_export_during_the_slots_return_keeps_its_keys_when_promoted(is_saved: bool) -> None:
    world = Shards()
    world.advance(3000)
    world.query(ME, "SET", "{f}other", 1)
    world.advance(100)
    if is_saved:
        world.query(D, "SAVE")
    world.nodes[D].loop.close()
    world.advance(5000)
    world.query(ME, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", B)
    world.advance(500)
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", B)
    world.nodes[ME].run("ASKING")
    world.nodes[ME].run("SET", "{b}new", 1)
    world.network.unreachable.update(port + BUS_PORT_OFFSET for port in PORTS.values())
    world.nodes[D] = world.node(PORTS[D], **world.nodes[D].settings)
    world.until(lambda: count_keys(world, D))
    world.advance(100)
    slotmap = world.nodes[D].node.cluster.slotmap
    assert slotmap.owner_of(SLOT) == ME
    world.network.unreachable.clear()
    world.until(lambda: slotmap.owner_of(SLOT) == B)
    take_over(world, D)
    world.advance(1000)
    assert count_keys(world, D) == 1


def test_replica_keeps_an_import_that_was_not_announced_because_of_a_redis_sibling(
    world: Shards, monkeypatch: pytest.MonkeyPatch
) -> None:
    for replica in world.nodes[ME].node.replication.primary_side.replicas.values():
        replica.capabilities.setslot = False  # One such replica stops SETSLOT for all.
    monkeypatch.setattr(Member, "is_hashslot", False)
    world.nodes[ME].node.cluster.capabilities &= ~int(MessageFlag.NUMBERED)
    world.until(lambda: world.nodes[D].node.cluster.members[ME].lacks_numbers)
    world.start(ME, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", B)
    world.until(lambda: world.nodes[ME].node.cluster.slotmap.importing)
    world.nodes[ME].run("ASKING")
    world.nodes[ME].run("SET", "{b}new", 1)
    world.advance(20)
    take_over(world, D)
    world.advance(1000)
    assert world.query(D, "KEYS", "*") == [b"{b}new"]


def test_connected_replica_keeps_an_import_that_its_stale_view_made_it_ignore() -> None:
    world = Shards()
    world.advance(3000)
    primary, cluster = world.nodes[ME], world.nodes[D].node.cluster
    world.network.unreachable.update(port + BUS_PORT_OFFSET for port in PORTS.values())
    for member in cluster.gossip.members.others():
        cluster.gossip.drop_link(member.link)
    world.query(ME, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", B)
    world.until(lambda: primary.node.cluster.slotmap.owner_of(SLOT) == B and not primary.node.migrations.exporting_bitmap)
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", B)
    primary.run("ASKING")
    primary.run("SET", "{b}new", 1)
    world.until(lambda: count_keys(world, D))
    assert cluster.slotmap.owner_of(SLOT) == ME
    world.network.unreachable.clear()
    world.until(lambda: cluster.slotmap.owner_of(SLOT) == B)
    take_over(world, D)
    world.advance(1000)
    assert count_keys(world, D) == 1
