"""Balancing by load without I/O: the planner, and the watch policy on simulated time."""

import itertools
from random import Random

import pytest
from msgspec.structs import replace

from hashslot.formats.host_port import HostPort
from hashslot.health.observed import ObservedCluster, ObservedNode, parse_nodes_reply
from hashslot.placement.load_history import cap_spikes
from hashslot.placement.load_plan import plan_by_load, truncate_plan
from hashslot.placement.moves import Move, MoveError
from hashslot.placement.watch_policy import WatchPolicy, WatchSettings, WatchState
from tests.hashslot.placement.model import ModelCluster, apply_moves
from tests.support.generators.skewed_loads import LOADS, compute_excess, hot_spot


def lay_out(*nodes):
    """Return the slots and costs of nodes a, b, ... with these slot costs. Each also gets one slot without load."""
    slots, costs = {}, []
    for name, own in zip("abcdefgh", nodes, strict=False):
        slots[name] = list(range(len(costs), len(costs) + len(own) + 1))
        costs += [*own, 0]
    return slots, costs


# The planner ----------------------------------------------------------------------------------------------------------


def test_one_heavy_slot_moves_instead_of_many_light_ones():
    plan = plan_by_load(*lay_out([100] + [1] * 200, [1] * 100))
    assert plan.moves == (Move("a", "b", (0,)),)
    assert (plan.before, plan.after) == ({"a": 300, "b": 100}, {"a": 200, "b": 200})
    assert (plan.compute_excess(plan.before), plan.compute_excess(plan.after)) == (50, 0)


def test_nothing_moves_within_the_threshold():
    slots, costs = lay_out([1] * 104, [1] * 96)
    assert not plan_by_load(slots, costs, threshold=5).moves
    assert len(plan_by_load(slots, costs, threshold=2).slots) == 4


def test_slots_are_swapped_if_no_single_move_helps():
    plan = plan_by_load(*lay_out([30, 30], [20, 20]))
    assert plan.after == {"a": 50, "b": 50} and len(plan.slots) == 2


def test_indivisible_load_counts_as_balanced():
    plan = plan_by_load(*lay_out([10, 10], [10], [10]))
    assert not plan.moves and plan.best == 20 and not plan.hot_slots


def test_too_hot_slot_is_named_and_gets_a_node_of_its_own():
    plan = plan_by_load(*lay_out([600] + [1] * 200, [1] * 200, []))
    assert plan.hot_slots == (0,) and plan.moves == (Move("a", "c", (0,)),)


def test_load_follows_the_weights():
    slots, costs = lay_out([1] * 300, [1] * 300)
    assert plan_by_load(slots, costs, {"a": 2}).after["b"] == 204
    with pytest.raises(MoveError, match="weights above 0"):
        plan_by_load(slots, costs, {"a": 0})


def test_empty_primary_gets_slots_only_on_request():
    slots, costs = lay_out([1] * 10, [1] * 10)
    slots["new"] = []
    assert not plan_by_load(slots, costs, use_empty=False).moves
    assert plan_by_load(slots, costs, use_empty=True).after == {"a": 7, "b": 7, "new": 6}


def test_no_load_needs_no_move():
    plan = plan_by_load(*lay_out([0, 0], []))
    assert not plan.moves and plan.compute_excess(plan.before) == 0


@pytest.mark.parametrize("seed", range(40))
def test_small_plans_are_as_good_as_brute_force(seed):
    random = Random(seed)
    nodes = [[random.randint(1, 100) for _ in range(count)] for count in random.choice([(7, 0, 0), (4, 2, 1), (3, 2, 2)])]
    homes = [node for node, own in enumerate(nodes) for _ in own]
    outcomes = []
    for placement in itertools.product(range(3), repeat=len(homes)):
        loads = [0, 0, 0]
        for node, cost in zip(placement, itertools.chain(*nodes), strict=True):
            loads[node] += cost
        outcomes.append((max(loads), sum(old != new for old, new in zip(homes, placement, strict=True))))
    plan = plan_by_load(*lay_out(*nodes), threshold=0)
    busiest = max(plan.after.values())
    assert busiest <= min(outcomes)[0] * 1.015
    assert len(plan.slots) == min(moves for load, moves in outcomes if load <= busiest)


@pytest.mark.parametrize("seed", range(60))
def test_any_plan_is_valid_reaches_its_goal_and_is_final(seed):
    random = Random(seed)
    nodes = [[random.paretovariate(1.2) for _ in range(random.choice([0, 1, 5, 60]))] for _ in range(random.randint(1, 8))]
    slots, costs = lay_out(*nodes)
    weights = {node: random.choice([1, 1, 0.1, 3]) for node in slots}
    plan = plan_by_load(slots, costs, weights)
    after = apply_moves(slots, list(plan.moves))
    assert all(after.values()), "a node without slots would become a replica"
    assert plan.after == pytest.approx({node: sum(costs[slot] for slot in owned) for node, owned in after.items()}, abs=1e-6)
    assert plan.compute_excess(plan.after) <= (2.001 if plan.moves else 5)
    assert not plan_by_load(after, costs, weights).moves


def test_truncated_plan_moves_the_heaviest_slots():
    slots, costs = lay_out([5, 40, 5, 30] + [5] * 30, [])
    plan = truncate_plan(plan_by_load(slots, costs), costs, 2)
    assert plan.slots == [1, 3] and plan.after == {"a": 160, "b": 70}


def test_cpu_spike_is_capped_and_a_lasting_increase_is_not():
    usual, spike = [1.0] * 100, [5000.0] + [1.0] * 99
    assert sum(cap_spikes(spike, usual, 3)) < 105
    assert cap_spikes(spike, spike, 3) == spike and cap_spikes(usual, spike, 3) == usual


# The watch policy -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("names", [("zipf", "hot-range"), ("hot-spot", "hot-key"), ("few-keys", "mild")])
def test_shifting_load_is_balanced_within_a_minute_and_then_left_alone(names):
    random = Random(1)
    cluster = ModelCluster(random)
    for name in names:
        load = LOADS[name](random)
        assert compute_excess(load, cluster.owners) > 10
        cluster.run(load, 56)
        assert compute_excess(load, cluster.owners) < 10, name
    moves = list(cluster.moves)
    cluster.run(load, 90)
    assert cluster.moves == moves
    assert sum(len(decision.hot_slots) for decision in cluster.decisions) == names.count("hot-key")


def test_noise_of_an_even_load_moves_nothing():
    random = Random(1)
    cluster = ModelCluster(random, rate=60)
    cluster.run(hot_spot(1, 0.0)(random), 120)
    assert not cluster.moves


SLOTS, EVEN = lay_out([10] * 50, [10] * 50)
SKEWED = lay_out([30] * 50, [10] * 50)[1]


def feed(policy, costs, times):
    """Return the policy's state after a sample of `costs` at each of `times`."""
    return [policy.on_sample(SLOTS, costs, time_s).state.value for time_s in times]


def test_first_move_needs_three_samples_of_a_rate_and_one_of_an_amount():
    assert feed(WatchPolicy(WatchSettings()), SKEWED, range(3)) == ["waiting", "waiting", "moving"]
    assert feed(WatchPolicy(WatchSettings(), "keys"), SKEWED, [0]) == ["moving"]


def test_short_burst_moves_nothing():
    policy = WatchPolicy(WatchSettings())
    states = feed(policy, EVEN, range(10)) + feed(policy, SKEWED, (10, 11)) + feed(policy, EVEN, range(12, 20))
    assert "moving" not in states and states[-1] == "balanced"


def test_threshold_is_respected():
    assert feed(WatchPolicy(WatchSettings(threshold=60)), SKEWED, range(5))[-1] == "balanced"


def test_idle_cluster_is_left_alone():
    assert feed(WatchPolicy(WatchSettings()), [cost / 1000 for cost in SKEWED], range(5)) == ["idle"] * 5


def test_nothing_moves_during_the_cool_down():
    policy = WatchPolicy(WatchSettings(cooldown_s=10))
    policy.on_moved(1, 0)
    assert feed(policy, SKEWED, range(1, 11)) == ["waiting"] * 9 + ["moving"]


def test_cpu_is_sampled_again_after_a_move():
    for by, expected in (("requests", ["moving"] * 3), ("cpu", ["waiting", "waiting", "moving"])):
        policy = WatchPolicy(WatchSettings(cooldown_s=0), by)
        feed(policy, SKEWED, range(3))
        policy.on_moved(1, 3)
        assert feed(policy, SKEWED, range(3, 6)) == expected


def test_no_minute_has_more_moves_than_the_limit():
    policy = WatchPolicy(WatchSettings(cooldown_s=0, max_slots_per_minute=5), "keys")
    policy.on_moved(3, 0)
    assert len(policy.on_sample(SLOTS, SKEWED, 30).plan.slots) == 2
    policy.on_moved(2, 30)
    assert policy.on_sample(SLOTS, SKEWED, 59).state is WatchState.LIMITED
    assert len(policy.on_sample(SLOTS, SKEWED, 60).plan.slots) == 3


def observe(replica_flags="slave", **replica_fields):
    """Return a primary with all slots and its replica, which the primary sees with `replica_flags`."""
    primary, replica = "a" * 40, "b" * 40
    lines = f"{primary} h:1@2 %s - 0 0 1 connected 0-16383\n{replica} h:3@4 %s {primary} 0 0 1 connected"
    members = {}
    for port, flags in ((1, ("myself,master", replica_flags)), (3, ("master", "myself,slave"))):
        view = parse_nodes_reply(lines % flags)
        members[view.myself] = ObservedNode(view.nodes[view.myself], HostPort("h", port), view, state="ok", link_status="up")
    members[replica] = replace(members[replica], **replica_fields)
    return ObservedCluster(members)


@pytest.mark.parametrize(
    ("trouble", "reason"),
    [
        ({"replica_flags": "slave,fail?"}, "h:3 is flagged as failing"),
        ({"replica_flags": "slave,fail"}, "h:3 is flagged as failing"),
        ({"view": None}, "h:3 does not answer"),
        ({"link_status": "down"}, "h:3 is not in sync with its primary"),
        ({"state": "fail"}, "cluster_state:fail at h:3"),
    ],
)
def test_failing_node_pauses_balancing_until_a_cool_down_after_it(trouble, reason):
    policy = WatchPolicy(WatchSettings(cooldown_s=10))
    assert policy.check_health(observe(), 0) == ""
    assert policy.check_health(observe(**trouble), 5) == reason
    assert feed(policy, SKEWED, range(6, 16)) == ["waiting"] * 9 + ["moving"]


def test_weight_passes_to_the_new_primary_after_a_failover():
    former_primary = "b" * 40
    policy = WatchPolicy(WatchSettings(weights={former_primary: 3}), "keys")
    policy.check_health(observe(), 0)
    assert policy.on_sample({"a" * 40: SLOTS["a"], "other": SLOTS["b"]}, SKEWED, 0).state is WatchState.BALANCED
