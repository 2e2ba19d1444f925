"""The plans for slot moves, layouts and repairs."""

import itertools
from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hashslot.admin.moves.resharding import find_source_or_target
from hashslot.admin.remote.connection import AdminError
from hashslot.cluster.topology import TopologyError
from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health.checks import find_problems
from hashslot.placement import moves
from hashslot.placement.layout import plan_layout
from hashslot.placement.repairs import find_broken_slots, plan_repairs
from tests.hashslot.placement.model import apply_moves
from tests.support.fakes.observed_cluster import NAMES, A, B, C, D, FakeObservedCluster, healthy_cluster

# Moves ----------------------------------------------------------------------------------------------------------------


def test_resumed_reshard_takes_only_from_the_sources_that_have_not_given_their_part() -> None:
    slots = {A: list(range(30)), B: list(range(40, 80)), C: list(range(80, 120)), D: list(range(30, 40))}
    planned = moves.plan_reshard_from_largest(slots, [A, B, C], D, 20)
    assert [(move.source, len(move.slots)) for move in planned] == [(B, 10), (C, 10)]


@st.composite
def ownerships(draw: st.DrawFn, least: int = 1) -> dict[NodeId, list[int]]:
    """Draw a partition of all slots among at least `least` nodes, some of which may be empty."""
    nodes = NAMES[: draw(st.integers(least, len(NAMES)))]
    cuts = sorted(draw(st.lists(st.integers(0, SLOT_COUNT), min_size=len(nodes) - 1, max_size=len(nodes) - 1)))
    edges = [0, *cuts, SLOT_COUNT]
    return {node: list(range(edges[index], edges[index + 1])) for index, node in enumerate(nodes)}


WEIGHTS = st.one_of(st.just(1.0), st.just(0.0), st.integers(1, 5).map(float), st.floats(0.01, 10))


@settings(max_examples=60, deadline=None)
@given(ownerships(), st.dictionaries(st.sampled_from(NAMES), WEIGHTS), st.booleans())
def test_rebalance_gives_each_node_its_weighted_share(
    slots: dict[NodeId, list[int]], weights: dict[NodeId, float], use_empty: bool
) -> None:
    weights = {node: weight for node, weight in weights.items() if node in slots}
    taking_part = {node: weights.get(node, 1.0) for node in slots if slots[node] or use_empty or node in weights}
    if not sum(taking_part.values()):
        with pytest.raises(moves.MoveError):
            moves.plan_rebalance(slots, weights, threshold=0, use_empty=use_empty)
        return
    plan = moves.plan_rebalance(slots, weights, threshold=0, use_empty=use_empty)
    after = apply_moves(slots, plan)
    for node, weight in taking_part.items():
        exact = SLOT_COUNT * weight / sum(taking_part.values())
        assert abs(len(after[node]) - exact) < 1.0001, (node, len(after[node]), exact)
    assert all(not after[node] for node in slots if node not in taking_part)
    assert not moves.plan_rebalance(after, weights, threshold=0, use_empty=use_empty), (
        "a second rebalance has nothing to move"
    )


@settings(max_examples=60, deadline=None)
@given(st.lists(st.tuples(st.integers(0, 40), st.integers(1, 4)), min_size=1, max_size=5))
def test_rebalance_moves_as_few_as_possible(nodes: list[tuple[int, int]]) -> None:
    present = {NAMES[index]: count for index, (count, _) in enumerate(nodes)}
    weights = {NAMES[index]: float(weight) for index, (_, weight) in enumerate(nodes)}
    total = sum(present.values())
    counts = moves.apportion_slots(total, weights, present)
    assert sum(counts.values()) == total
    moved = sum(max(0, present[node] - counts[node]) for node in present)
    floors = {node: int(total * weight / sum(weights.values())) for node, weight in weights.items()}
    every_way = itertools.product(*[(floors[node], floors[node] + 1) for node in present])
    exact = {node: total * weight / sum(weights.values()) for node, weight in weights.items()}
    ways = [
        way
        for way in every_way
        if sum(way) == total and all(abs(part - exact[node]) < 1 for node, part in zip(present, way, strict=True))
    ]
    assert moved == min(sum(max(0, present[node] - part) for node, part in zip(present, way, strict=True)) for way in ways)


def test_rebalance_ignores_differences_below_the_threshold() -> None:
    slots = {A: list(range(8100)), B: list(range(8100, SLOT_COUNT))}
    assert not moves.plan_rebalance(slots, {}, threshold=2)
    assert len(moves.plan_rebalance(slots, {}, threshold=1)[0].slots) == 92
    assert moves.plan_rebalance(slots, {A: 0}, threshold=50) == [moves.Move(A, B, tuple(range(8100)))]


def test_rebalance_includes_empty_primaries_only_on_request() -> None:
    slots = {A: list(range(SLOT_COUNT)), B: []}
    assert not moves.plan_rebalance(slots, {})
    assert [len(move.slots) for move in moves.plan_rebalance(slots, {}, use_empty=True)] == [8192]
    assert [len(move.slots) for move in moves.plan_rebalance(slots, {B: 3})] == [12288]


@settings(max_examples=60, deadline=None)
@given(ownerships(2), st.integers(1, SLOT_COUNT), st.data())
def test_reshard_takes_from_each_in_proportion(slots: dict[NodeId, list[int]], count: int, data: st.DataObject) -> None:
    target = data.draw(st.sampled_from(sorted(slots)))
    sources = [node for node in slots if node != target]
    available = sum(len(slots[node]) for node in sources)
    if count > available:
        with pytest.raises(moves.MoveError):
            moves.plan_reshard(slots, sources, target, count)
        return
    plan = moves.plan_reshard(slots, sources, target, count)
    after = apply_moves(slots, plan)
    assert len(after[target]) - len(slots[target]) == count
    for node in sources:
        assert abs(len(slots[node]) - len(after[node]) - count * len(slots[node]) / available) < 1
    assert all(len(move.ranges) == 1 for move in plan), "a contiguous range moves as one range"


def test_reshard_moves_exact_slots_and_rejects_invalid_requests() -> None:
    slots = {A: [0, 1, 2], B: [5]}
    assert moves.plan_reshard_of_slots(slots, [1, 2, 5], B) == [moves.Move(A, B, (1, 2))]
    with pytest.raises(moves.MoveError, match="no node owns slot 9"):
        moves.plan_reshard_of_slots(slots, [9], B)
    with pytest.raises(moves.MoveError, match="both source and target"):
        moves.plan_reshard(slots, [A], A, 1)
    with pytest.raises(moves.MoveError, match="between 1 and 3"):
        moves.plan_reshard(slots, [A], B, 4)
    with pytest.raises(moves.MoveError, match="no slots"):
        moves.plan_reshard({A: [], B: [1]}, [A], B, 1)


@settings(max_examples=60, deadline=None)
@given(ownerships(2), st.data())
def test_evacuation_levels_the_others(slots: dict[NodeId, list[int]], data: st.DataObject) -> None:
    leaving = data.draw(st.sampled_from(sorted(slots)))
    after = apply_moves(slots, moves.plan_evacuation(slots, leaving))
    assert not after[leaving]
    took = {node: len(after[node]) for node in slots if len(after[node]) > len(slots[node])}
    if took:
        assert max(took.values()) - min(took.values()) <= 1
        takers = [node for node in slots if node != leaving and slots[node]] or [node for node in slots if node != leaving]
        assert max(took.values()) <= min(len(after[node]) for node in takers) + 1, (
            "the node with the most slots gets no more"
        )


def test_last_primary_cannot_be_evacuated() -> None:
    with pytest.raises(moves.MoveError, match="no other primary"):
        moves.plan_evacuation({A: [1]}, A)


# Layouts --------------------------------------------------------------------------------------------------------------


@settings(max_examples=80, deadline=None)
@given(st.lists(st.integers(1, 6), min_size=1, max_size=6), st.integers(0, 3))
def test_layout_keeps_shards_off_single_hosts(per_host: list[int], replicas: int) -> None:
    nodes = [HostPort(f"10.0.0.{host}", 7000 + n) for host, count in enumerate(per_host) for n in range(count)]
    count = len(nodes) // (replicas + 1)
    if count < 3:
        with pytest.raises(TopologyError):
            plan_layout(nodes, replicas)
        return
    shards = plan_layout(nodes, replicas)
    groups = [[shard.primary, *shard.replicas] for shard in shards]
    assert Counter(node for group in groups for node in group) == Counter(nodes)
    assert all(len(group) > replicas for group in groups)
    assert [slot for shard in shards for slot in range(shard.slots[0], shard.slots[1] + 1)] == list(range(SLOT_COUNT))
    met = sum(sum(n - 1 for n in Counter(node.name for node in group).values()) for group in groups)
    assert met == sum(max(0, nodes_there - count) for nodes_there in per_host), (
        "more nodes share a host than the host sizes require"
    )
    primaries = Counter(shard.primary.name for shard in shards)
    fair = -(-count // len(per_host))
    if min(per_host) >= fair and len(set(per_host)) == 1:
        assert max(primaries.values()) == fair


def test_layout_on_one_host_takes_the_first_ones_as_primaries() -> None:
    nodes = [HostPort("127.0.0.1", port) for port in range(7000, 7006)]
    assert [shard.primary.port for shard in plan_layout(nodes, 1)] == [7000, 7001, 7002]


def test_layout_rejects_duplicate_or_too_few_nodes() -> None:
    item = HostPort("h", 1)
    with pytest.raises(TopologyError, match="listed twice"):
        plan_layout([item, item, item], 0)
    with pytest.raises(TopologyError, match="at least 6 nodes"):
        plan_layout([HostPort("h", port) for port in range(5)], 1)
    assert len(plan_layout([item], 0, allow_few=True)) == 1


# Repairs --------------------------------------------------------------------------------------------------------------


def repairs_by_slot(
    fake: FakeObservedCluster, keys: dict[NodeId, dict[int, int]] | None = None, **how: bool
) -> dict[int, tuple[object, ...]]:
    """Plan repairs and return slot -> (new owner, key sources, reason)."""
    observed = fake.observe()
    plan = plan_repairs(observed, keys or {}, find_broken_slots(observed), **how)
    return {slot: (item.new_owner, item.key_sources, item.reason) for item in plan.slots for slot in item.slots}


def test_unowned_slots_go_to_key_holders_and_empty_ones_are_spread() -> None:
    fake = healthy_cluster()
    lost = fake.slots[A][-300:]
    fake.slots[A] = fake.slots[A][:-300]
    plan = repairs_by_slot(fake, {B: {lost[0]: 2, lost[1]: 1}, C: {lost[0]: 1}})
    assert plan[lost[0]] == (B, (C,), "no owner") and plan[lost[1]] == (B, (), "no owner")
    assert len(plan) == 300
    assert Counter(owner for owner, _, _ in plan.values())[A] >= 298, "slots without keys go to the emptiest node"


def test_interrupted_migration_is_completed_only_if_keys_have_arrived() -> None:
    fake = healthy_cluster()
    fake.opened = {A: ({1: B, 2: B, 3: B}, {}), B: ({}, {1: A, 2: A})}
    plan = repairs_by_slot(fake, {A: {1: 4, 2: 4, 3: 4}, B: {1: 1}})
    assert plan == {1: (B, (A,), "partly migrated"), 2: (A, (), "no keys migrated"), 3: (A, (), "open")}


def test_migration_is_completed_although_the_target_has_lost_its_mark() -> None:
    fake = healthy_cluster()
    fake.opened = {A: ({1: B}, {})}
    assert repairs_by_slot(fake, {A: {1: 4}, B: {1: 1}}) == {1: (B, (A,), "partly migrated")}


def test_slot_is_closed_on_its_owner_if_the_target_has_become_its_replica() -> None:
    fake = healthy_cluster()
    fake.replicas, fake.opened = {D: A}, {A: ({1: D}, {})}
    assert repairs_by_slot(fake, {A: {1: 4}}) == {1: (A, (), "open")}


@pytest.mark.parametrize("is_flagged", [True, False])
def test_reshard_refuses_a_failed_primary_without_slots(is_flagged: bool) -> None:
    fake = healthy_cluster()
    fake.slots[D] = []
    assert find_source_or_target(fake.observe(), D).id == D
    (fake.dead if is_flagged else fake.mute).add(D)
    with pytest.raises(AdminError, match="has failed and owns no slots"):
        find_source_or_target(fake.observe(), D)


def test_a_target_that_has_taken_over_already_keeps_the_slot() -> None:
    # The target got SETSLOT NODE and bumped its epoch, and the tool died before it informed the source.
    fake = healthy_cluster()
    fake.views[C] = {**fake.slots, A: fake.slots[A][1:], C: [0, *fake.slots[C]]}
    fake.opened = {A: ({0: C}, {})}
    assert repairs_by_slot(fake, {A: {0: 3}, C: {0: 9}})[0] == (C, (A,), "several owners")


def test_keys_on_an_importing_node_return_to_the_owner() -> None:
    fake = healthy_cluster()
    fake.opened = {B: ({}, {1: A}), C: ({}, {1: A})}
    assert repairs_by_slot(fake, {A: {1: 1}, B: {1: 2}}) == {1: (A, (B,), "open")}


def test_stray_keys_are_moved_to_the_slot_owner() -> None:
    observed = healthy_cluster().observe()
    plan = plan_repairs(observed, {A: {16000: 2, 0: 1}, B: {}, C: {}}, range(SLOT_COUNT))
    assert [(item.slots, item.new_owner, item.key_sources) for item in plan.slots] == [((16000,), C, (A,))]


def test_slots_of_unreachable_owner_are_reassigned_only_with_the_flag() -> None:
    fake = healthy_cluster()
    fake.dead.add(B)
    observed = fake.observe()
    plan = plan_repairs(observed, {}, find_broken_slots(observed))
    assert not plan and len(plan.skipped) == 1 and "--fix-with-unreachable-primaries" in plan.skipped[0]
    taken = repairs_by_slot(fake, reassign_unreachable=True)
    assert sorted(taken) == fake.slots[B]
    owner_counts = Counter(owner for owner, _, _ in taken.values())
    assert set(owner_counts) == {A, C} and abs(owner_counts[A] - owner_counts[C]) <= 2


def test_advice_for_an_unreachable_owner_is_a_failover_if_its_replica_answers() -> None:
    fake = healthy_cluster()
    fake.replicas[D] = B
    fake.dead.add(B)
    observed = fake.observe()
    (advice,) = plan_repairs(observed, {}, find_broken_slots(observed)).skipped
    assert "TAKEOVER" in advice and "--fix-with-unreachable-primaries" not in advice


def test_node_unreachable_only_for_the_tool_keeps_its_slots() -> None:
    """For example, it has a different password, or a firewall blocks the tool."""
    fake = healthy_cluster()
    fake.mute.add(B)
    observed = fake.observe()
    plan = plan_repairs(observed, {}, find_broken_slots(observed), reassign_unreachable=True)
    assert not plan and len(plan.skipped) == 1 and "(gone), but no other node reports it as failing" in plan.skipped[0]
    (found,) = find_problems(observed)
    assert found.kind == "unreachable" and "no other node reports it as failing" in found.advice


@settings(max_examples=60, deadline=None)
@given(st.data())
def test_a_repair_names_every_broken_slot_once_and_loses_no_key(data: st.DataObject) -> None:
    fake = healthy_cluster()
    some = data.draw(st.lists(st.integers(0, SLOT_COUNT - 1), min_size=1, max_size=8, unique=True))
    nodes = st.sampled_from([A, B, C])
    keys: dict[NodeId, dict[int, int]] = {A: {}, B: {}, C: {}}
    for slot in some:
        if data.draw(st.booleans()):
            for owned in fake.slots.values():
                if slot in owned:
                    owned.remove(slot)
        for node in data.draw(st.lists(nodes, unique=True)):
            keys[node][slot] = data.draw(st.integers(1, 5))
        item, other = data.draw(st.permutations([A, B, C]))[:2]
        kind = data.draw(st.sampled_from(["both", "migrating", "importing", "none"]))
        for node in (A, B, C):
            fake.opened.setdefault(node, ({}, {}))
        if kind in ("both", "migrating"):
            fake.opened[item][0][slot] = other
        if kind in ("both", "importing"):
            fake.opened[other][1][slot] = item
    observed = fake.observe()
    plan = plan_repairs(observed, keys, range(SLOT_COUNT))
    named = [slot for repair in plan.slots for slot in repair.slots]
    assert len(named) == len(set(named))
    assert set(named) >= set(find_broken_slots(observed))
    repair_by_slot = {slot: repair for repair in plan.slots for slot in repair.slots}
    for node, counts in keys.items():
        for slot in counts:
            repair = repair_by_slot.get(slot)
            final_owner = repair.new_owner if repair else observed.owners[slot]
            assert node == final_owner or (repair is not None and node in repair.key_sources), (
                "its keys would be left behind"
            )
    for repair in plan.slots:
        assert repair.new_owner not in repair.key_sources
        assert repair.current_owner not in repair.key_sources[1:], "the owner's keys are moved first"
