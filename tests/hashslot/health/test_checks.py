"""The problems that are found in an observed cluster."""

import pytest
from msgspec.structs import replace

from hashslot.health.checks import Severity, find_blocking_problems, find_problems, format_slots, has_errors
from hashslot.health.observed import (
    ObservedCluster,
)
from hashslot.placement.repairs import PlannedMeet, find_broken_slots, plan_meetings
from tests.support.fakes.observed_cluster import NAMES, A, B, C, D, FakeObservedCluster, healthy_cluster


def problem_kinds(fake: FakeObservedCluster) -> set[str]:
    """Return the kinds of all problems found in the cluster."""
    return {item.kind for item in find_problems(fake.observe())}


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
    members[A] = replace(members[A], sync_mode=state, sync_warnings=warnings)
    assert {(item.kind, item.severity) for item in find_problems(ObservedCluster(members))} == expected


@pytest.mark.parametrize(
    ("state", "remedy"), [("pending", "TAKEOVER"), ("fenced", "TAKEOVER"), ("catching-up", "TAKEOVER"), ("", "FORGET")]
)
def test_waiting_node_is_reported_with_the_nodes_that_it_waits_for(state: str, remedy: str) -> None:
    members = dict(healthy_cluster().observe().members)
    members[A] = replace(members[A], sync_mode=state, sync_waiting_for=(C,))
    (problem,) = find_problems(ObservedCluster(members))
    assert members[C].name in problem.text and remedy in problem.advice and problem.severity is Severity.ERROR


def test_keys_outside_their_owner_are_found() -> None:
    found = find_problems(healthy_cluster().observe(), {A: {0: 5, 16000: 2}, C: {16000: 3}})
    assert [(item.kind, item.nodes, item.slots) for item in found] == [("stray-keys", (A,), ((16000, 16000),))]


def test_slots_are_formatted_as_ranges() -> None:
    assert format_slots([5]) == "slot 5" and format_slots(range(10)) == "slots 0-9"
    assert format_slots([*range(10), 12]) == "slots 0-9, 12 (11 in all)"
    assert format_slots(range(0, 40, 2)).endswith(", ... (20 in all)")
