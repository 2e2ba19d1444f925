"""A slot that migrates on before its previous owner has released it keeps its keys."""

from __future__ import annotations

from hashslot.cluster.slots import key_slot
from tests.support.fakes.machines import ME, B, C, D
from tests.support.simulated.shards import Shards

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
