"""Slot ownership: claims spread, the higher epoch wins, losers replicate winners, and restarts preserve the state."""

from functools import reduce
from itertools import pairwise
from operator import or_
from random import Random

import pytest

from hashslot.cluster.events import SlotsLost
from hashslot.cluster.ownership.setslot import SlotAction
from hashslot.cluster.slotmap import slots_to_bits
from hashslot.gossip.ids import Address
from hashslot.gossip.members import PRIMARY, Member
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.simulation.network import NetworkFaults
from hashslot.simulation.nodes import SimNode
from hashslot.simulation.world import BUS_PORT, PORT
from tests.support.checked_world import CheckedWorld
from tests.support.fakes.setslot import run_setslot, set_slot_importing, set_slot_migrating, set_slot_node
from tests.support.simulated.worlds import are_fully_meshed, create_cluster_by_meet, revive_nodes, start_new_nodes
from tests.system.simulation.shards import replicas_of


def meet_and_wait(world: CheckedWorld, nodes: list[SimNode]) -> None:
    world.meet(nodes)
    world.run_until(lambda: are_fully_meshed(nodes), 10_000, "everyone knows everyone")


def owner_names(world: CheckedWorld, node: SimNode, slot: int) -> str:
    owner = node.cluster.slot_owner(slot)
    return next((candidate.name for candidate in world.nodes if owner is not None and candidate.id == owner.id), "nobody")


def test_added_slots_become_known_everywhere_and_the_cluster_is_ok() -> None:
    world = CheckedWorld(1)
    nodes = start_new_nodes(world, 4)
    meet_and_wait(world, nodes)
    assert not any(node.cluster.ok for node in nodes)
    nodes[1].apply_effects(nodes[1].cluster.operations.add_slots(range(SLOT_COUNT), world.now_ms))
    world.run_until(world.has_converged, 3000)
    assert {owner_names(world, node, 4711) for node in nodes} == {"n1"}
    nodes[1].apply_effects(nodes[1].cluster.operations.del_slots([4711], world.now_ms))
    assert not nodes[1].cluster.ok and not any(nodes[1].cluster.served_slots), (
        "without full slot coverage, nothing is served"
    )
    world.run(5000)
    assert {owner_names(world, node, 4711) for node in nodes} == {"nobody", "n1"}, (
        "other nodes keep the old owner of an unclaimed slot"
    )


def test_assigned_slots_are_served_if_full_coverage_is_not_required() -> None:
    world = CheckedWorld(2)
    node = world.add_node(require_full_coverage=False)
    node.start()
    node.apply_effects(node.cluster.operations.add_slots([5, 6], world.now_ms))
    world.run(200)
    assert node.cluster.ok
    assert [slot for slot, served in enumerate(node.cluster.served_slots) if served] == [5, 6]


@pytest.mark.parametrize("seed", range(5))
def test_epoch_collisions_are_resolved_and_the_highest_id_keeps_its_epoch(seed: int) -> None:
    world = CheckedWorld(100 + seed)
    nodes = start_new_nodes(world, 5)
    for index, node in enumerate(nodes):
        slots = range(index * 3000, index * 3000 + 3000) if index < 4 else range(12000, SLOT_COUNT)
        node.apply_effects(node.cluster.operations.add_slots(slots, world.now_ms))
    meet_and_wait(world, nodes)
    world.run_until(lambda: len({node.cluster.myself.config_epoch for node in nodes}) == 5, 20_000, "all epochs differ")
    world.run_until(world.has_converged, 10_000)
    keeper = max(nodes, key=lambda node: node.id)
    assert keeper.cluster.myself.config_epoch == 0
    assert max(node.cluster.current_epoch for node in nodes) >= 4


def test_higher_epoch_wins_and_the_loser_drops_the_keys_of_lost_slots() -> None:
    world = CheckedWorld(3, checks_owners=False)
    nodes = create_cluster_by_meet(world, 3)
    world.run_until(lambda: are_fully_meshed(nodes) and world.has_converged(), 8000)
    thief, victim = nodes[2], nodes[0]
    thief.apply_effects(thief.cluster.operations.del_slots([7], world.now_ms))
    thief.apply_effects(thief.cluster.operations.add_slots([7], world.now_ms))
    world.run_until(lambda: {owner_names(world, node, 7) for node in nodes} == {"n2"}, 3000)
    assert victim.lost_slots == {7}
    assert victim.cluster.myself.is_primary and not victim.cluster.served_slots[7]
    world.run_until(world.has_converged, 3000)


def test_claim_with_a_lower_epoch_is_corrected_by_update() -> None:
    """The claimant receives an UPDATE message and gives the slot up."""
    world = CheckedWorld(4, checks_owners=False)
    nodes = create_cluster_by_meet(world, 3)
    world.run_until(lambda: are_fully_meshed(nodes) and world.has_converged(), 8000)
    claimant, owner = nodes[0], nodes[2]
    slot = SLOT_COUNT - 1
    claimant.apply_effects(claimant.cluster.operations.del_slots([slot], world.now_ms))
    claimant.apply_effects(claimant.cluster.operations.add_slots([slot], world.now_ms))
    assert owner_names(world, claimant, slot) == "n0"
    world.run_until(lambda: {owner_names(world, node, slot) for node in nodes} == {owner.name}, 3000)
    world.run_until(world.has_converged, 3000)


def test_primary_that_loses_its_last_slot_replicates_the_winner_with_its_replicas() -> None:
    world = CheckedWorld(5, checks_owners=False)
    nodes = world.start_planned_cluster(6, 1)
    world.run_until(world.has_converged, 2000)
    world.run(2500)
    loser, winner = nodes[0], nodes[1]
    replica = next(
        node for node in nodes if node.cluster.myself.primary is not None and node.cluster.myself.primary.id == loser.id
    )
    slots = [slot for first, last in loser.cluster.slotmap.ranges_of(loser.id) for slot in range(first, last + 1)]
    winner.apply_effects(winner.cluster.operations.bump_epoch(world.now_ms))
    winner.apply_effects(winner.cluster.operations.del_slots(slots, world.now_ms))
    winner.apply_effects(winner.cluster.operations.add_slots(slots, world.now_ms))
    world.run_until(lambda: loser.cluster.myself.is_replica and replica.following[0] == winner.id, 5000)
    assert loser.following == (winner.id, winner.ip)
    world.run_until(lambda: world.has_converged() and len(winner.cluster.myself.replicas) == 3, 5000)
    assert not loser.lost_slots, "its data is replaced as a whole"
    world.run(3000)
    assert len({node.cluster.members[member.id].shard_id for node in nodes for member in (loser, replica, winner)}) == 1


def test_replica_roles_become_known_everywhere() -> None:
    world = CheckedWorld(6)
    nodes = create_cluster_by_meet(world, 3)
    extra = start_new_nodes(world, 3)
    world.meet([nodes[0], *extra])
    world.run_until(lambda: are_fully_meshed(nodes + extra) and world.has_converged(), 15_000)
    for primary, replica in zip(nodes, extra, strict=True):
        replica.apply_effects(replica.cluster.operations.replicate(primary.id, False, world.now_ms))
        assert replica.following == (primary.id, primary.ip)
    world.run_until(
        lambda: all(len(node.cluster.members[primary.id].replicas) == 1 for node in world.nodes for primary in nodes), 5000
    )
    world.run_until(world.has_converged, 3000)
    moved = extra[0]
    moved.apply_effects(moved.cluster.operations.replicate(nodes[1].id, False, world.now_ms))
    world.run_until(lambda: all(len(node.cluster.members[nodes[1].id].replicas) == 2 for node in world.nodes), 3000)
    world.run_until(
        lambda: (
            len({node.cluster.members[member.id].shard_id for node in world.nodes for member in (moved, extra[1], nodes[1])})
            == 1
        ),
        5000,
        "one shard id",
    )


def test_slot_moves_with_the_setslot_sequence_of_redis_cli() -> None:
    world = CheckedWorld(7)
    nodes = create_cluster_by_meet(world, 3)
    world.run_until(lambda: are_fully_meshed(nodes) and world.has_converged(), 8000)
    source, target, _ = nodes
    for node, order, other in ((target, "importing", source), (source, "migrating", target)):
        operations = node.cluster.operations
        open_slot = set_slot_importing if order == "importing" else set_slot_migrating
        node.apply_effects(open_slot(operations, 1, other.id, world.now_ms))
    assert not source.cluster.served_slots[1] and not target.cluster.served_slots[1]
    world.run(2000)
    assert {owner_names(world, node, 1) for node in nodes} == {"n0"}
    before = target.cluster.myself.config_epoch
    for node in (target, source):
        run_setslot(node, 1, SlotAction.NODE, target)
    assert target.cluster.myself.config_epoch > before, "as in Redis"
    world.run_until(lambda: {owner_names(world, node, 1) for node in nodes} == {"n1"}, 1000)
    world.run_until(world.has_converged, 3000)
    assert target.cluster.served_slots[1] and not source.cluster.slotmap.migrating and not target.cluster.slotmap.importing


def test_importing_slot_stays_open_when_it_moves_to_a_third_node() -> None:
    world = CheckedWorld(8)
    nodes = create_cluster_by_meet(world, 3)
    world.run_until(lambda: are_fully_meshed(nodes) and world.has_converged(), 8000)
    importer, source, other = nodes
    first, _ = source.cluster.slotmap.ranges_of(source.id)[0]
    importer.apply_effects(set_slot_importing(importer.cluster.operations, first, source.id, world.now_ms))
    other.apply_effects(set_slot_importing(other.cluster.operations, first, source.id, world.now_ms))
    run_setslot(other, first, SlotAction.NODE, other)
    world.run_until(lambda: {owner_names(world, node, first) for node in nodes} == {other.name}, 3000)
    assert first in importer.cluster.slotmap.importing and not importer.lost_slots


# --- restarts -------------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", range(3))
def test_all_nodes_restart_from_their_disks(seed: int) -> None:
    world = CheckedWorld(200 + seed)
    nodes = world.start_planned_cluster(6, 1)
    world.run_until(world.has_converged, 1000)
    world.run(4000)
    before = {node.name: world.get_slot_owners(node) for node in nodes}
    epochs = {node.name: (node.cluster.current_epoch, node.cluster.myself.config_epoch) for node in nodes}
    for node in nodes:
        node.kill()
    world.run(3000)
    for node in nodes:
        node.following = (None, "")
        node.start()
    assert {node.name: world.get_slot_owners(node) for node in nodes} == before
    assert {node.name: (node.cluster.current_epoch, node.cluster.myself.config_epoch) for node in nodes} == epochs
    took_ms = world.run_until(world.has_converged, 3000)
    assert took_ms <= 2500
    for node in nodes:
        primary = node.cluster.myself.primary
        assert node.following[0] == (None if primary is None else primary.id), "replication begins again"


def test_restarted_primary_waits_before_serving_until_peers_could_have_updated_it() -> None:
    world = CheckedWorld(9)
    nodes = world.start_planned_cluster(3, 0)
    world.run(4000)
    back = nodes[0]
    for node in nodes:
        node.kill()
    back.start()
    world.run(1500)
    assert not back.cluster.ok, "no node has answered yet"
    nodes[1].start()
    nodes[2].start()
    world.run_until(lambda: back.cluster.ok, 1000)


def test_cluster_started_from_a_plan_converges_at_once() -> None:
    world = CheckedWorld(10)
    nodes = world.start_planned_cluster(6, 1)
    assert world.run_until(world.has_converged, 1000) <= 200
    assert all(node.following[0] is not None for node in nodes[3:])


def test_node_that_missed_an_ownership_change_steps_down() -> None:
    world = CheckedWorld(11, checks_owners=False)
    nodes = world.start_planned_cluster(4, 0)
    world.run(4000)
    sleeper, promoted = nodes[0], nodes[1]
    sleeper.kill()
    slots = [slot for first, last in promoted.cluster.slotmap.ranges_of(sleeper.id) for slot in range(first, last + 1)]
    promoted.apply_effects(promoted.cluster.operations.del_slots(slots, world.now_ms))
    promoted.apply_effects(promoted.cluster.operations.bump_epoch(world.now_ms))
    promoted.apply_effects(promoted.cluster.operations.add_slots(slots, world.now_ms))
    world.run(3000)
    sleeper.start()
    while not sleeper.cluster.myself.is_replica:
        assert not any(sleeper.cluster.served_slots), "it serves no slot that it has lost"
        world.run(20)
    assert sleeper.following == (promoted.id, promoted.ip)
    world.run_until(world.has_converged, 8000)


def test_reset_soft_keeps_the_id_and_hard_does_not() -> None:
    world = CheckedWorld(12)
    nodes = create_cluster_by_meet(world, 3)
    world.run_until(lambda: are_fully_meshed(nodes) and world.has_converged(), 8000)
    node = nodes[0]
    before = node.id
    node.apply_effects(node.cluster.operations.reset(False, False, world.now_ms))
    assert node.id == before and list(node.cluster.members) == [before] and not node.cluster.slotmap.assigned_count
    assert node.cluster.current_epoch >= 3
    world.forget(node)
    node.apply_effects(node.cluster.operations.reset(True, False, world.now_ms))
    assert node.id != before and node.cluster.current_epoch == node.cluster.myself.config_epoch == 0
    world.run(3000)
    assert list(node.cluster.members) == [node.id], "no node knows its new ID, and it knows no other node"


# --- everything at once ---------------------------------------------------------------------------


@pytest.mark.parametrize("seed", range(8))
def test_cluster_converges_after_random_faults(seed: int) -> None:
    # BUMPEPOCH needs no agreement, so it may take an epoch in which an election is running.
    world = CheckedWorld(1000 + seed, timeout_ms=1000, checks_owners=False)
    nodes = world.start_planned_cluster(9, 2)
    random = world.random
    for _ in range(12):
        world.set_network_faults(NetworkFaults(loss=random.random() * 0.1, duplication=0.1, reorder=0.2, delay_ms=(0, 50)))
        victim = nodes[random.randrange(9)]
        fault = random.randrange(4)
        if fault == 0 and victim.running:
            victim.kill()
        elif fault == 1 and victim.running and victim.paused_events is None:
            victim.pause()
        elif fault == 2:
            names = [node.name for node in nodes]
            cut = 1 + random.randrange(7)
            world.network.partition(names[:cut], names[cut:])
        elif victim.running and victim.cluster.myself.is_primary:
            victim.apply_effects(victim.cluster.operations.bump_epoch(world.now_ms))
        world.run(random.randrange(3000))
        revive_nodes(world, nodes, chance=0.5)
        if random.random() < 0.4:
            world.network.partitioned_pairs.clear()
    revive_nodes(world, nodes)
    world.network.heal()
    world.run_until(lambda: world.has_converged(nodes), 15_000, "agreement after healing")
    assert len({node.cluster.myself.config_epoch for node in nodes if node.cluster.myself.is_primary}) == 3
    owned = [node.cluster.slotmap.bits(node.id) for node in nodes]
    assert sum(bits.bit_count() for bits in owned) == SLOT_COUNT
    assert slots_to_bits(range(SLOT_COUNT)) == reduce(or_, owned)


def test_forged_claim_from_a_non_member_changes_nothing() -> None:
    """As in Redis, a MEET makes the sender a member. Before that, its messages change no slot and no epoch."""
    world = CheckedWorld(13, checks_owners=False)
    nodes = world.start_planned_cluster(3, 0)
    world.run(3000)
    forger = start_new_nodes(world, 1)[0]
    forger.apply_effects(forger.cluster.operations.add_slots(range(SLOT_COUNT), world.now_ms))
    forger.apply_effects(forger.cluster.operations.set_config_epoch(999, world.now_ms))
    before = [(world.get_slot_owners(node), node.cluster.current_epoch) for node in nodes]
    target = nodes[0]
    member = Member(target.id, Address(target.ip, PORT, BUS_PORT), PRIMARY)
    forger.cluster.gossip.members.add(member)
    world.run(5000)
    assert [(world.get_slot_owners(node), node.cluster.current_epoch) for node in nodes] == before
    assert all(forger.id not in node.cluster.members for node in nodes)


@pytest.mark.parametrize("pause_ms", [10, 1500])
@pytest.mark.parametrize("is_marked", [False, True])
def test_source_that_is_told_to_take_a_slot_back_does_not_outbid_the_target_forever(pause_ms: int, is_marked: bool) -> None:
    world = CheckedWorld(5, checks_owners=False)
    nodes = source, target, _ = create_cluster_by_meet(world, 3)
    world.run_until(lambda: are_fully_meshed(nodes) and world.has_converged(), 8000)
    target.apply_effects(set_slot_importing(target.cluster.operations, 7, source.id, world.now_ms))
    source.apply_effects(set_slot_migrating(source.cluster.operations, 7, target.id, world.now_ms))
    target.apply_effects(set_slot_node(target.cluster.operations, 7, target.id, False, world.now_ms))
    world.run_until(lambda: owner_names(world, source, 7) == target.name, 1000)
    world.run(pause_ms)
    if is_marked:
        source.apply_effects(set_slot_importing(source.cluster.operations, 7, target.id, world.now_ms))
    source.apply_effects(set_slot_node(source.cluster.operations, 7, source.id, False, world.now_ms))
    world.run_until(lambda: {owner_names(world, node, 7) for node in nodes} == {source.name}, 1000)
    assert source.cluster.current_epoch < 100


def move_slots_quickly(seed: int, moves: list[tuple[int, int]]) -> None:
    """Make the `moves`, each a slot and its target's index, as redis-cli does. No target may lose its slot."""
    world, lost = CheckedWorld(seed, checks_owners=False), []
    nodes = world.start_planned_cluster(3, 0)
    world.run(3000)
    owners = {slot: nodes[0] for slot, _ in moves}
    world.watch = lambda node, _, effects: lost.extend(
        slot for effect in effects if isinstance(effect, SlotsLost) for slot in effect.slots if owners[slot] is node
    )
    for slot, index in moves:
        source, target = owners[slot], nodes[index]
        if source is not target:
            target.apply_effects(set_slot_importing(target.cluster.operations, slot, source.id, world.now_ms))
            source.apply_effects(set_slot_migrating(source.cluster.operations, slot, target.id, world.now_ms))
            owners[slot] = target
            for node in dict.fromkeys([target, source, *nodes]):
                run_setslot(node, slot, SlotAction.NODE, target)
                world.run(world.random.randrange(3))
                assert not lost
    world.run_until(world.has_converged, 3000)
    assert not lost
    assert all(owner_names(world, nodes[1], slot) == owner.name for slot, owner in owners.items())


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("last", [0, 2], ids=["back", "onward"])
def test_target_keeps_slots_that_move_again_before_their_first_move_is_announced(seed: int, last: int) -> None:
    """The late announcement is a new claim in a higher epoch, but takes nothing back."""
    move_slots_quickly(seed, [(slot, target) for slot in range(60) for target in (1, last)])


@pytest.mark.parametrize("seed", range(20))
def test_target_keeps_slots_that_move_at_random_within_milliseconds(seed: int) -> None:
    random = Random(seed)
    move_slots_quickly(seed, [(random.randrange(4), random.randrange(3)) for _ in range(60)])


def test_ping_in_flight_does_not_take_back_a_slot_that_has_since_moved_twice() -> None:
    world = CheckedWorld(6, checks_owners=False)
    nodes = first, second, third = create_cluster_by_meet(world, 3)
    world.run_until(lambda: are_fully_meshed(nodes) and world.has_converged(), 8000)
    first.cluster.raise_current_epoch(100)
    first.apply_effects(first.cluster.operations.bump_epoch(world.now_ms))
    first.cluster.gossip.push_state(first.cluster.members[third.id], world.now_ms)
    first.apply_effects(first.cluster.outbox.finish())
    for source, target in ((first, second), (second, third)):
        target.apply_effects(set_slot_importing(target.cluster.operations, 7, source.id, world.now_ms))
        for node in (target, *nodes):
            run_setslot(node, 7, SlotAction.NODE, target)
    world.run(5000)
    assert not third.lost_slots and {owner_names(world, node, 7) for node in nodes} == {third.name}


def take_slot(world: CheckedWorld, target: SimNode, *others: SimNode) -> None:
    """Assign slot 7 to `target` with SETSLOT NODE, on that node and on `others`."""
    for node in (target, *others):
        run_setslot(node, 7, SlotAction.NODE, target)
    world.run(300)


def test_override_is_applied_from_updates_if_the_claimant_is_unreachable() -> None:
    world = CheckedWorld(1, checks_owners=False)
    nodes = first, second, third = world.start_planned_cluster(3, 0)
    world.run(3000)
    world.network.partition([second.name], [third.name])
    take_slot(world, second, first, third)
    world.run(700)
    take_slot(world, third, first)
    world.run(5000)
    assert {owner_names(world, node, 7) for node in nodes} == {third.name}


def test_ping_in_flight_from_the_source_does_not_take_back_a_slot_that_is_migrating_onward() -> None:
    world = CheckedWorld(6, checks_owners=False)
    nodes = first, second, third = world.start_planned_cluster(3, 0)
    world.run(3000)
    first.cluster.raise_current_epoch(100)
    first.apply_effects(first.cluster.operations.bump_epoch(world.now_ms))
    first.cluster.gossip.push_state(first.cluster.members[second.id], world.now_ms)
    first.apply_effects(first.cluster.outbox.finish())
    second.apply_effects(set_slot_importing(second.cluster.operations, 7, first.id, world.now_ms))
    for node in (second, *nodes):
        run_setslot(node, 7, SlotAction.NODE, second)
    second.apply_effects(set_slot_migrating(second.cluster.operations, 7, third.id, world.now_ms))
    world.run(5000)
    assert not second.lost_slots and {owner_names(world, node, 7) for node in nodes} == {second.name}


@pytest.mark.parametrize("route", [(0, 1), (0, 2, 1)], ids=["from the target", "through a third node"])
def test_ping_in_flight_from_the_target_does_not_take_a_slot_that_is_migrating_back(route: tuple[int, ...]) -> None:
    world = CheckedWorld(6, checks_owners=False)
    nodes = first, second, *_ = world.start_planned_cluster(6, 1)
    world.run(3000)
    shard = [*replicas_of(nodes, second), second]

    first.cluster.raise_current_epoch(100)
    first.apply_effects(first.cluster.operations.bump_epoch(world.now_ms))
    for node in shard:
        first.cluster.gossip.push_state(first.cluster.members[node.id], world.now_ms)
    first.apply_effects(first.cluster.outbox.finish())
    for source, target in pairwise(nodes[index] for index in route):
        run_setslot(target, 7, SlotAction.IMPORTING, source)
        for node in (target, *nodes[:3]):
            run_setslot(node, 7, SlotAction.NODE, target)
    run_setslot(first, 7, SlotAction.IMPORTING, second)
    run_setslot(second, 7, SlotAction.MIGRATING, first)
    world.run(1000)
    assert not second.lost_slots and all(node.cluster.slotmap.migrating == {7: first.id} for node in shard)
    take_slot(world, first)
    assert {owner_names(world, node, 7) for node in nodes} == {first.name}


@pytest.mark.parametrize("seed", [0, 1, 2, 9, 39, 194])
def test_promoted_replica_keeps_a_slot_that_left_its_shard_and_returned_within_milliseconds(seed: int) -> None:
    world, random = CheckedWorld(seed, checks_owners=False), Random(seed)
    nodes = world.start_planned_cluster(6, 1)
    world.run(3000)
    primaries, owners = nodes[:3], dict.fromkeys(range(4), nodes[0])

    for _ in range(40):
        slot, target = random.randrange(4), random.choice(primaries)
        source, owners[slot] = owners[slot], target
        if source is not target:
            run_setslot(target, slot, SlotAction.IMPORTING, source)
            run_setslot(source, slot, SlotAction.MIGRATING, target)
            world.run(0)
            for node in dict.fromkeys([target, source, *primaries]):
                run_setslot(node, slot, SlotAction.NODE, target)
                world.run(world.random.randrange(3))
    (successor,) = replicas_of(nodes, target)
    target.kill()
    world.run(10_000)
    for slot, owner in owners.items():
        expected = successor if owner is target else owner
        assert {owner_names(world, node, slot) for node in world.list_running_nodes()} == {expected.name}
