"""A slot that migrates on before its previous owner has released it keeps its keys, and no stale key wins it back."""

from __future__ import annotations

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.protocol.errors import CommandError
from tests.support.fakes.machines import ME, B, C, D
from tests.support.simulated.shards import PORTS, Shards

SLOT = key_slot(b"a")


def test_previous_owner_with_a_higher_epoch_does_not_win_a_slot_whose_keys_have_yet_to_move_on() -> None:
    world = Shards()
    world.advance(3000)
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", C)
    world.nodes[ME].run("ASKING")
    world.nodes[ME].run("SET", "a", 1)
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "NODE", ME)
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", B)
    source = world.nodes[C].node.cluster  # As if a replica that missed the handover had replaced it.
    source.assign_slots(1 << SLOT, source.myself)
    source.raise_current_epoch(40)
    world.query(C, "CLUSTER", "BUMPEPOCH")
    world.advance(3000)
    assert {member.node.cluster.slotmap.owner_of(SLOT) for member in world.nodes.values()} == {ME}
    assert [world.query(node_id, "KEYS", "*") for node_id in (ME, D)] == [[b"a"]] * 2
    assert [world.nodes[node_id].node.cluster.slotmap.migrating for node_id in (ME, D)] == [{SLOT: B}] * 2


def move_keys(world, source, target):
    world.query(target, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", source)
    world.query(source, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", target)
    world.advance(150)
    world.query(source, "MIGRATE", "127.0.0.1", PORTS[target], "a", 0, 1000)


def hand_over(world, target, *others):
    for node_id in (target, *others):
        world.query(node_id, "CLUSTER", "SETSLOT", SLOT, "NODE", target)
    world.advance(200)


@pytest.mark.parametrize("crashed", [[ME], [ME, D]], ids=["primary", "shard"])
def test_node_that_restarts_with_keys_that_had_moved_on_does_not_take_their_slot_back(crashed) -> None:
    world = Shards()
    world.advance(3000)
    world.query(C, "SET", "a", 1)
    move_keys(world, C, ME)
    hand_over(world, ME, C)
    for node_id in crashed:
        world.query(node_id, "SAVE")
    move_keys(world, ME, B)
    for node_id in crashed:
        world.nodes[node_id].loop.close()
    hand_over(world, B)
    move_keys(world, B, C)
    hand_over(world, C, B)
    world.query(C, "SET", "a", 2)
    for node_id in crashed:
        world.nodes[node_id] = world.node(PORTS[node_id], **world.nodes[node_id].settings)
    world.advance(6000)
    assert world.query(C, "GET", "a") == b"2"


def test_key_whose_migrate_reply_was_lost_does_not_take_its_slot_back() -> None:
    world = Shards()
    world.advance(3000)
    world.query(C, "SET", "a", 1)
    move_keys(world, C, ME)
    world.query(B, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", ME)
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "NODE", ME)
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", B)
    world.start(ME, "MIGRATE", "127.0.0.1", PORTS[B], "a", 0, 1000)
    world.scheduler.run_until(lambda: bool(world.nodes[B].node.databases[0].slots[SLOT]))
    stalled = world.nodes[ME].loop
    stalled.suspend()
    world.advance(100)
    hand_over(world, B, C)
    move_keys(world, B, C)
    hand_over(world, C, B)
    world.query(C, "SET", "a", 2)
    for socket in list(stalled.sockets):
        socket.abort()
    stalled.resume()
    world.advance(5000)
    assert world.query(C, "GET", "a") == b"2"


@pytest.mark.parametrize("port", [7009, PORTS[B]], ids=["connection", "restore"])
def test_key_whose_migrate_was_refused_still_defends_its_slot(port) -> None:
    world = Shards()
    world.advance(3000)
    world.query(C, "SET", "a", 1)
    move_keys(world, C, ME)
    world.nodes[C].loop.suspend()
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "NODE", ME)
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", B)
    with pytest.raises(CommandError):
        world.query(ME, "MIGRATE", "127.0.0.1", port, "a", 0, 50)
    world.nodes[C].node.cluster.slotmap.close_slot(SLOT)  # As if a replica that missed the handover had replaced it.
    world.nodes[C].node.cluster.raise_current_epoch(40)
    world.start(C, "CLUSTER", "BUMPEPOCH")
    world.nodes[C].loop.resume()
    world.advance(3000)
    assert world.query(ME, "KEYS", "*") == [b"a"]


def test_copied_key_is_forgotten_once_its_slot_needs_no_defence() -> None:
    world = Shards()
    world.advance(3000)
    world.query(C, "SET", "a", 1)
    move_keys(world, C, ME)
    hand_over(world, ME, C)
    world.query(B, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", ME)
    world.query(ME, "MIGRATE", "127.0.0.1", PORTS[B], "a", 0, 1000, "COPY")
    assert not world.nodes[ME].node.key_transit.has_unsent_keys(SLOT)
    world.advance(8000)
    assert world.nodes[ME].node.key_transit.has_unsent_keys(SLOT)
