"""A slot that migrates several times keeps its keys, and no stale key wins it back."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from hashslot.cluster.slots import key_slot
from hashslot.cluster.startup.nodes_conf import format_nodes_conf, parse_nodes_conf
from hashslot.node.protocol.errors import CommandError
from tests.support.fakes.machines import ME, B, C, D
from tests.support.simulated.shards import PORTS, Shards

SLOT = key_slot(b"a")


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
    hand_over(world, B)
    for node_id in crashed:
        world.nodes[node_id].loop.close()
    move_keys(world, B, C)
    hand_over(world, C, B)
    world.query(C, "SET", "a", 2)
    for node_id in crashed:
        world.nodes[node_id] = world.node(PORTS[node_id], **world.nodes[node_id].settings)
    world.advance(6000)
    assert world.query(C, "GET", "a") == b"2"


def test_key_whose_migrate_reply_was_lost_keeps_its_slot_from_being_handed_over() -> None:
    world = Shards()
    world.advance(3000)
    world.query(C, "SET", "a", 1)
    move_keys(world, C, ME)
    hand_over(world, ME)
    world.query(B, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", ME)
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", B)
    world.query(ME, "MIGRATE", "127.0.0.1", PORTS[B], "a", 0, 1000, "COPY")
    with pytest.raises(CommandError, match="has not handed it over"):
        hand_over(world, B)
    world.query(ME, "SET", "a", 2)
    world.query(ME, "MIGRATE", "127.0.0.1", PORTS[B], "a", 0, 1000, "REPLACE")
    hand_over(world, B)
    assert world.query(B, "GET", "a") == b"2"


@pytest.mark.parametrize("has_moved_on", [False, True])
def test_previous_owner_with_a_higher_epoch_does_not_win_a_slot_whose_keys_are_moving_on(has_moved_on) -> None:
    world = Shards()
    world.advance(3000)
    world.query(C, "SET", "a", 1)
    move_keys(world, C, ME)
    stale = (path := Path(world.nodes[C].settings["dir"]) / "nodes.conf").read_bytes()
    hand_over(world, ME)
    world.nodes[C].loop.close()
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", B)
    if has_moved_on:
        move_keys(world, ME, B)
        hand_over(world, B)
    state = parse_nodes_conf(stale)  # As if a replica that missed the handover had replaced it.
    nodes = tuple(replace(node, config_epoch=40) if node.id == C else node for node in state.nodes)
    path.write_bytes(format_nodes_conf(replace(state, nodes=nodes, current_epoch=40)))
    world.nodes[C] = world.node(PORTS[C], **world.nodes[C].settings)
    world.advance(5000)
    owner = B if has_moved_on else ME
    assert {member.node.cluster.slotmap.owner_of(SLOT) for member in world.nodes.values()} == {owner}
    assert world.query(owner, "KEYS", "*") == [b"a"]
    assert [world.nodes[node_id].node.cluster.slotmap.migrating for node_id in (ME, D)] == [
        {} if has_moved_on else {SLOT: B}
    ] * 2
