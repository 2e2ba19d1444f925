"""The admin tool's planning: slot moves, layouts, parsing CLUSTER NODES, checks and repairs."""

from __future__ import annotations

import itertools
from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from hashslot.admin.connection import AdminError
from hashslot.admin.resharding import find_source_or_target
from hashslot.cluster.slots import slots_to_ranges
from hashslot.cluster.topology import TopologyError
from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health.checks import Severity, find_blocking_problems, find_problems, format_slots, has_errors
from hashslot.health.observed import (
    NodeEntry,
    NodeLookupError,
    NodesReply,
    NodesReplyError,
    ObservedCluster,
    ObservedNode,
    parse_nodes_reply,
)
from hashslot.placement import moves
from hashslot.placement.layout import plan_layout
from hashslot.placement.repairs import PlannedMeet, find_broken_slots, plan_meetings, plan_repairs
from tests.hashslot.placement.model import apply_moves

NAMES = [NodeId(character * 40) for character in "abcdef012"]
A, B, C, D = NAMES[:4]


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


# Observed clusters ----------------------------------------------------------------------------------------------------

LINES = f"""{A} 127.0.0.1:7000@17000,alpha,shard-id=x myself,master - 0 0 3 connected 0-8191 9000 [5->-{B}] [9001-<-{B}]
{B} ::1:7001@17001 master,fail? - 1 2 4 disconnected 8192-8999 9001-16383
{C} :0@0 slave,noaddr {A} 0 0 3 disconnected
{D} 127.0.0.1:7003@17003 handshake - 0 0 0 connected
"""


def test_cluster_nodes_reply_is_parsed() -> None:
    view = parse_nodes_reply(LINES)
    assert view.myself == A and view.migrating == {5: B} and view.importing == {9001: B}
    assert view.nodes[A].hostname == "alpha" and view.nodes[A].slots == ((0, 8191), (9000, 9000))
    assert (view.nodes[B].host, view.nodes[B].port, view.nodes[B].connected) == ("::1", 7001, False)
    assert view.nodes[C].primary == A and not view.nodes[D].is_member
    assert view.slot_owners()[9000] == A and view.slot_owners()[9001] == B


@pytest.mark.parametrize("text", ["", "x", f"{A} a:b@c master - 0 0 1 connected", f"{B} h:1@2 master - 0 0 1 connected"])
def test_malformed_cluster_nodes_reply_is_rejected(text: str) -> None:
    with pytest.raises(NodesReplyError):
        parse_nodes_reply(text)


class FakeObservedCluster:
    """Builds an `ObservedCluster` whose nodes agree until a test changes them. Config epochs are 1, 2, ... in `NAMES`
    order.
    """

    def __init__(self, slots: dict[NodeId, list[int]], replicas: dict[NodeId, NodeId] | None = None) -> None:
        self.slots = slots
        self.replicas = replicas or {}
        self.views: dict[NodeId, dict[NodeId, list[int]]] = {}
        self.opened: dict[NodeId, tuple[dict[int, NodeId], dict[int, NodeId]]] = {}
        self.dead: set[NodeId] = set()
        self.mute: set[NodeId] = set()
        self.blind: set[tuple[NodeId, NodeId]] = set()
        self.link = "up"

    def observe(self) -> ObservedCluster:
        """Return the cluster as the admin tool would observe it."""
        all_nodes = [*self.slots, *self.replicas]
        members = {}
        for node in all_nodes:
            seen = self._node_entry(node, self.views.get(node, self.slots).get(node, []))
            migrating, importing = self.opened.get(node, ({}, {}))
            known = {
                other: self._node_entry(other, self.views.get(node, self.slots).get(other, []))
                for other in all_nodes
                if (node, other) not in self.blind
            }
            host = HostPort("127.0.0.1", seen.port)
            view = None if node in self.dead | self.mute else NodesReply(node, known, migrating, importing)
            link = self.link if node in self.replicas else ""
            error = "gone" if view is None else ""
            members[node] = ObservedNode(seen, host, view, error, "ok", 9, 0, link, nodename=f"n{node[0]}")
        return ObservedCluster(members)

    def _node_entry(self, node: NodeId, slots: list[int]) -> NodeEntry:
        index = NAMES.index(node)
        primary = self.replicas.get(node)
        flags = frozenset({"slave" if primary else "master", *(["fail"] if node in self.dead else [])})
        return NodeEntry(
            node, "127.0.0.1", 7000 + index, 17000 + index, flags, primary, index + 1, slots=tuple(slots_to_ranges(slots))
        )


def healthy_cluster() -> FakeObservedCluster:
    """Return three primaries that own a third of the slots each."""
    third = SLOT_COUNT // 3
    return FakeObservedCluster(
        {A: list(range(third)), B: list(range(third, 2 * third)), C: list(range(2 * third, SLOT_COUNT))}
    )


def problem_kinds(fake: FakeObservedCluster) -> set[str]:
    """Return the kinds of all problems found in the cluster."""
    return {item.kind for item in find_problems(fake.observe())}


def test_node_is_found_by_id_prefix_address_or_name() -> None:
    observed = healthy_cluster().observe()
    for name in (A, "aaaa", "127.0.0.1:7000", "localhost:7000", "na"):
        assert observed.find_node(name).id == A
    for name in ("", "aaa", "zzzz", "127.0.0.1:7009"):
        with pytest.raises(NodeLookupError, match="the nodes are"):
            observed.find_node(name)
    doubles = [
        ObservedNode(NodeEntry(NodeId("abcd" + end * 36), "h", 1, 2, frozenset({"master"})), HostPort("h", 1))
        for end in "01"
    ]
    with pytest.raises(NodeLookupError, match="matches several"):
        ObservedCluster({item.id: item for item in doubles}).find_node("abcd")


def test_node_is_found_by_the_first_labels_of_its_hostname_if_they_are_unique() -> None:
    members = [
        ObservedNode(NodeEntry(NodeId(str(number) * 40), "h", 1, 2, frozenset({"master"}), hostname=name), HostPort("h", 1))
        for number, name in enumerate(["pod-6.nodes.default.svc", "pod-60.nodes.default.svc", "pod-6.other.svc"])
    ]
    observed = ObservedCluster({member.id: member for member in members})
    for name in ("pod-6.nodes:1", "POD-6.nodes", "pod-6.nodes.default:1"):
        assert observed.find_node(name) is members[0]
    for name in ("pod-6.nodes:2", "pod-6.no", "pod", ":1"):
        with pytest.raises(NodeLookupError, match="no node matches"):
            observed.find_node(name)
    with pytest.raises(NodeLookupError, match="matches several"):
        observed.find_node("pod-6:1")


# Checks ---------------------------------------------------------------------------------------------------------------


def test_healthy_cluster_has_no_problems() -> None:
    assert find_problems(healthy_cluster().observe()) == []
    assert not find_broken_slots(healthy_cluster().observe()) and not plan_meetings(healthy_cluster().observe())


def test_each_problem_is_found() -> None:
    fake = healthy_cluster()
    fake.slots[A].remove(7)
    assert problem_kinds(fake) == {"uncovered"}
    fake = healthy_cluster()
    fake.views[B] = {**fake.slots, A: fake.slots[A][1:], C: [0, *fake.slots[C]]}
    assert problem_kinds(fake) == {"disagreement"}
    fake = healthy_cluster()
    fake.views[B] = {**fake.slots, A: fake.slots[A][1:], B: [0, *fake.slots[B]]}
    assert problem_kinds(fake) == {"two-owners", "disagreement"}
    fake = healthy_cluster()
    fake.opened[A] = ({3: B}, {})
    fake.opened[B] = ({}, {3: A})
    found = find_problems(fake.observe())
    assert {item.kind for item in found} == {"open"} and [item.slots for item in found] == [((3, 3),), ((3, 3),)]
    fake = healthy_cluster()
    fake.dead.add(B)
    assert problem_kinds(fake) == {"unreachable"} and find_blocking_problems(fake.observe())
    fake = healthy_cluster()
    fake.blind.add((A, B))
    assert "strangers" in problem_kinds(fake) and plan_meetings(fake.observe()) == [PlannedMeet(A, B)]


def test_replica_problems_are_reported() -> None:
    fake = healthy_cluster()
    fake.replicas = {D: A}
    assert {(item.kind, item.severity) for item in find_problems(fake.observe())} == {("no-replica", Severity.WARNING)}
    fake.link = "down"
    found = find_problems(fake.observe())
    assert has_errors(found) and found[0].kind == "link" and not find_blocking_problems(fake.observe())
    fake.link = "syncing"
    assert not has_errors(find_problems(fake.observe()))
    fake.link, fake.replicas = "up", {D: NAMES[5]}
    assert "orphan" in problem_kinds(fake)


@pytest.mark.parametrize(
    ("state", "warnings", "expected"),
    [
        ("active", (), set()),
        ("active", ("one-copy",), {("one-copy", Severity.WARNING)}),
        ("active", ("foreign-voters",), {("foreign-voters", Severity.WARNING)}),
        ("fenced", ("one-copy",), {("fenced", Severity.ERROR)}),
    ],
)
def test_problems_of_a_synchronous_shard_are_reported(state: str, warnings: tuple[str, ...], expected: set) -> None:
    members = dict(healthy_cluster().observe().members)
    members[A] = replace(members[A], sync_state=state, sync_warnings=warnings)
    assert {(item.kind, item.severity) for item in find_problems(ObservedCluster(members))} == expected


@pytest.mark.parametrize(
    ("state", "remedy"), [("pending", "TAKEOVER"), ("fenced", "TAKEOVER"), ("catching-up", "TAKEOVER"), ("", "FORGET")]
)
def test_waiting_node_is_reported_with_the_nodes_that_it_waits_for(state: str, remedy: str) -> None:
    members = dict(healthy_cluster().observe().members)
    members[A] = replace(members[A], sync_state=state, sync_waiting_for=(C,))
    (problem,) = find_problems(ObservedCluster(members))
    assert members[C].name in problem.text and remedy in problem.advice and problem.severity is Severity.ERROR


def test_keys_outside_their_owner_are_found() -> None:
    found = find_problems(healthy_cluster().observe(), {A: {0: 5, 16000: 2}, C: {16000: 3}})
    assert [(item.kind, item.nodes, item.slots) for item in found] == [("stray-keys", (A,), ((16000, 16000),))]


def test_slots_are_formatted_as_ranges() -> None:
    assert format_slots([5]) == "slot 5" and format_slots(range(10)) == "slots 0-9"
    assert format_slots([*range(10), 12]) == "slots 0-9, 12 (11 in all)"
    assert format_slots(range(0, 40, 2)).endswith(", ... (20 in all)")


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
