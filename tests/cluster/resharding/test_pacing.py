"""A key-by-key reshard shares its announcements, and the saves of the shards that it does not involve."""

import pytest

from hashslot.cluster.events import Persist, SendMessage
from hashslot.cluster.resharding.pacing import PERIOD_MS
from hashslot.gossip.members import Member
from tests.support.checked_world import CheckedWorld
from tests.support.fakes.setslot import set_slot_importing, set_slot_migrating, set_slot_node

SLOTS = range(20)


def reshard(seed):
    """Move slots as redis-cli does. Return the world, the three primaries, and the effects of SETSLOT NODE on each."""
    world = CheckedWorld(seed)
    world.start_planned_cluster(6, 1)
    world.run_until(world.has_converged, 10_000)
    world.run(10_000)
    source, target, other = (next(n for n in world.nodes if n.cluster.served_slots[slot]) for slot in (0, 8000, 16_000))
    effects = {target: [], source: [], other: []}
    for slot in SLOTS:
        target.apply_effects(set_slot_importing(target.cluster.operations, slot, source.id, world.now_ms))
        source.apply_effects(set_slot_migrating(source.cluster.operations, slot, target.id, world.now_ms))
        for node, seen in effects.items():
            seen += (new := set_slot_node(node.cluster.operations, slot, target.id, False, world.now_ms))
            node.apply_effects(new)
        world.run(5)
    return world, (source, target, other), effects


def has_saved_move(node, target):
    saved = next(each for each in node.synced.nodes if each.id == target.id)
    return all(int.from_bytes(saved.slots, "little") >> slot & 1 for slot in SLOTS)


def test_only_the_source_and_the_target_save_each_slot_and_all_others_follow_soon():
    world, (source, target, other), effects = reshard(1)
    assert sum(isinstance(effect, SendMessage) for effect in effects[target]) == len(world.nodes) - 1
    assert [effects[node].count(Persist(True)) for node in (source, target, other)] == [len(SLOTS), len(SLOTS), 0]
    world.run(2 * PERIOD_MS)
    assert all(has_saved_move(node, target) for node in world.nodes)


@pytest.mark.parametrize("victims", [[0], [1], [2], [0, 1, 2]], ids=str)
def test_crash_before_the_announcement_and_the_save_undoes_no_move(victims):
    world, primaries, _ = reshard(2)
    for index in victims:
        primaries[index].kill()
        primaries[index].start(primaries[index].synced)
    world.run(1000)
    world.run_until(world.has_converged, 60_000)
    owners = {node.cluster.get_shard_name(node.cluster.slot_owner(slot)) for node in world.nodes for slot in SLOTS}
    assert owners == {primaries[1].cluster.shard_name}


def test_each_import_is_announced_if_a_replica_of_the_target_may_not_receive_setslot(monkeypatch):
    monkeypatch.setattr(Member, "is_hashslot", False)
    world, (_, target, _), effects = reshard(1)
    assert sum(isinstance(effect, SendMessage) for effect in effects[target]) == len(SLOTS) * (len(world.nodes) - 1)
