"""The planner's results beside an exhaustive search, and beside lower bounds on large workloads."""

import itertools
import re
from collections import Counter
from random import Random

import pytest

from hashslot.gossip.messages import SLOT_COUNT
from hashslot.placement.load_history import LoadHistory
from hashslot.placement.load_plan import SLOT_PRICE_BYTES, plan_by_load
from hashslot.placement.moves import MoveError
from tests.hashslot.placement.model import apply_moves

HOT, ARCHIVE = 8294, 1000
KB = 1000


def split_evenly(count):
    return {f"n{node}": list(range(node * SLOT_COUNT // count, (node + 1) * SLOT_COUNT // count)) for node in range(count)}


def sum_by_node(slots, amounts):
    return {node: sum(amounts[slot] for slot in owned) for node, owned in slots.items()}


def find_highest(slots, amounts, plan):
    """Return the highest sum of `amounts` on any node after `plan`."""
    return max(sum_by_node(apply_moves(slots, list(plan.moves)), amounts).values())


def list_prices(costs, sizes):
    """Return each slot's price. With `sizes`, a part of the load costs as much as that part of all bytes."""
    if not sizes:
        return [1] * len(costs)
    total_cost, total_size = sum(costs) or 1, sum(sizes)
    return [SLOT_PRICE_BYTES + size + total_size * cost / total_cost for cost, size in zip(costs, sizes, strict=True)]


def compute_price(moved, prices):
    return sum(prices[slot] for slot in moved)


def create_tenants(random, hot_share=0.18):
    """Return the costs and sizes of 2,000 unequal tenants, of which one is hot and a quiet one has 25 % of the bytes."""
    costs, sizes = [0.0] * SLOT_COUNT, [0] * SLOT_COUNT
    for rank, slot in enumerate(random.sample(range(SLOT_COUNT), 2000), 2):
        costs[slot] = 1 / rank
        sizes[slot] = round(1000 * KB * rank**-0.7 * random.uniform(0.5, 1.5))
    costs[HOT], sizes[HOT] = sum(costs) * hot_share / (1 - hot_share), 1000 * KB
    costs[ARCHIVE], sizes[ARCHIVE] = 0.001, sum(sizes) // 3
    return costs, sizes


def create_opposed_slots(random):
    """Return costs and sizes of which the first slots have more load, and the last ones more bytes."""
    costs = [random.lognormvariate(0, 1) * (3 if slot < 4000 else 1) for slot in range(SLOT_COUNT)]
    sizes = [round(100 * KB * random.lognormvariate(0, 1)) * (2 if slot > 12000 else 1) for slot in range(SLOT_COUNT)]
    return costs, sizes


def bound_price(slots, costs, prices, limit):
    """Return a price that no plan can beat: that of relieving each node, if slots could be split and fitted anywhere."""
    price = 0
    for node, load in sum_by_node(slots, costs).items():
        excess = load - limit
        loaded = [slot for slot in slots[node] if costs[slot]]
        for slot in sorted(loaded, key=lambda slot: prices[slot] / costs[slot]):
            price += prices[slot] * min(1, max(0, excess) / costs[slot])
            excess -= costs[slot]
    return price


@pytest.mark.parametrize("mode", ["slots", "sizes", "bound", "memory"])
@pytest.mark.parametrize("seed", range(40))
def test_small_plans_are_as_good_as_an_exhaustive_search(seed, mode):
    random = Random(seed)
    names, count = random.choice([("ab", 10), ("abc", 7), ("abcd", 6)])
    homes = [random.choice(names[: random.randint(1, len(names))]) for _ in range(count)]
    slots = {node: [slot for slot, home in enumerate([*homes, *names]) if home == node] for node in names}
    weights = {node: random.choice([1, 1, 2]) for node in names}
    costs = [random.randint(1, 100) for _ in homes] + [0] * len(names)
    sizes = [random.randint(0, 100) * KB for _ in homes] + [0] * len(names)
    max_bytes = sum(sizes) / len(names) * random.uniform(1, 1.5) if mode == "bound" else None
    costs = sizes if mode == "memory" else costs
    sizes = None if mode == "slots" else sizes
    mean_weight = sum(weights.values()) / len(names)
    outcomes, prices = [], list_prices(costs, sizes)
    for owners in itertools.product(names, repeat=count):
        placed = {node: [slot for slot, owner in enumerate(owners) if owner == node] for node in names}
        if max_bytes is None or max(sum_by_node(placed, sizes).values()) <= max_bytes:
            busiest = max(load * mean_weight / weights[node] for node, load in sum_by_node(placed, costs).items())
            outcomes.append((busiest, compute_price([slot for slot in range(count) if owners[slot] != homes[slot]], prices)))
    options = {"threshold": 0, "sizes": sizes, "max_bytes": max_bytes}
    if not outcomes:
        with pytest.raises(MoveError, match="allow at least"):
            plan_by_load(slots, costs, weights, **options)
        return
    plan = plan_by_load(slots, costs, weights, **options)
    assert plan.best == pytest.approx(min(outcomes)[0], rel=0.00501)
    assert plan.compute_excess(plan.after) <= 0.501
    assert compute_price(plan.slots, prices) == pytest.approx(
        min(price for load, price in outcomes if load <= plan.best * 1.005001)
    )
    assert max_bytes is None or find_highest(slots, sizes, plan) <= max_bytes
    assert not plan_by_load(apply_moves(slots, list(plan.moves)), costs, weights, sizes=sizes, max_bytes=max_bytes).moves


@pytest.mark.parametrize("seed", range(60))
def test_any_bounded_plan_reaches_its_goal_and_is_final(seed):
    random = Random(seed)
    counts = [random.choice([1, 5, 60]) for _ in range(random.randint(2, 8))]
    numbers = itertools.count()
    slots = {f"n{node}": list(itertools.islice(numbers, count)) for node, count in enumerate(counts)}
    costs = [random.paretovariate(1.2) for _ in range(sum(counts))]
    sizes = [round(KB * random.paretovariate(1.5)) for _ in costs]
    for owned in slots.values():  # An empty slot is the one that stays.
        owned.append(next(numbers))
        costs.append(0)
        sizes.append(0)
    max_bytes = max(*sizes, sum(sizes) / len(slots)) * random.uniform(1, 1.3)
    try:
        plan = plan_by_load(slots, costs, sizes=sizes, max_bytes=max_bytes)
    except MoveError as error:
        max_bytes = int(re.search(r"at least ([\d,]+)", str(error))[1].replace(",", ""))
        plan = plan_by_load(slots, costs, sizes=sizes, max_bytes=max_bytes)
    after = apply_moves(slots, list(plan.moves))
    assert all(after.values()), "a node without slots would become a replica"
    assert find_highest(slots, sizes, plan) <= max_bytes
    assert plan.compute_excess(plan.after) <= (2.001 if plan.moves else 5)
    assert not plan_by_load(after, costs, sizes=sizes, max_bytes=max_bytes).moves


@pytest.mark.parametrize("requests", [300, 6000])
@pytest.mark.parametrize("seed", range(3))
def test_hot_slot_stays_and_only_its_occupied_neighbours_leave(seed, requests):
    random = Random(seed)
    costs, sizes = create_tenants(random)
    slots, history = split_evenly(6), LoadHistory(5)
    for _ in range(5):
        seen = Counter(random.choices(range(SLOT_COUNT), costs, k=requests))
        history.add(slots, [seen[slot] for slot in range(SLOT_COUNT)])
    for estimates in (costs, history.estimate_costs(sizes)):
        plan = plan_by_load(slots, estimates, sizes=sizes)
        neighbours = [slot for slot in slots["n3"] if sizes[slot] and slot != HOT]
        assert HOT not in plan.slots and ARCHIVE not in plan.slots
        assert all(sizes[slot] for slot in plan.slots)
        prices = list_prices(estimates, sizes)
        assert compute_price(plan.slots, prices) <= 1.1 * compute_price(neighbours, prices)


@pytest.mark.parametrize("node_count", [3, 6, 12])
@pytest.mark.parametrize("seed", range(3))
def test_price_for_tenants_is_near_a_lower_bound(seed, node_count):
    costs, sizes = create_tenants(Random(seed), hot_share=0.02)
    costs = [min(cost, 0.02) * (2 if slot < 4000 else 1) for slot, cost in enumerate(costs)]
    slots = split_evenly(node_count)
    for known_sizes in (None, sizes):
        plan, prices = plan_by_load(slots, costs, sizes=known_sizes), list_prices(costs, known_sizes)
        assert plan.best == pytest.approx(sum(costs) / node_count)
        assert 0 < compute_price(plan.slots, prices) <= 1.15 * bound_price(slots, costs, prices, 1.02 * plan.best)
        assert not plan_by_load(apply_moves(slots, list(plan.moves)), costs, sizes=known_sizes).moves


@pytest.mark.parametrize("node_count", [6, 100])
def test_load_and_bytes_are_both_evened_out_under_a_tight_bound(node_count):
    costs, sizes = create_opposed_slots(Random(1))
    costs[HOT] = sum(costs) / node_count
    slots, max_bytes = split_evenly(node_count), 1.05 * sum(sizes) / node_count
    plan = plan_by_load(slots, costs, sizes=sizes, max_bytes=max_bytes)
    assert max(plan.after.values()) <= 1.04 * max(costs[HOT], sum(costs) / node_count)
    assert find_highest(slots, sizes, plan) <= max_bytes
    assert not plan_by_load(apply_moves(slots, list(plan.moves)), costs, sizes=sizes, max_bytes=max_bytes).moves


def test_balancing_by_memory_moves_little_more_than_the_excess():
    _, sizes = create_opposed_slots(Random(1))
    plan = plan_by_load(split_evenly(6), sizes, sizes=sizes)
    excess = sum(max(0, held - 1.02 * plan.best) for held in plan.before.values())
    assert excess <= sum(sizes[slot] for slot in plan.slots) <= 1.01 * excess


@pytest.mark.parametrize("cost", [0, 1])
def test_node_above_the_bound_is_relieved_although_the_load_is_even(cost):
    slots, sizes = {"a": list(range(10)), "b": list(range(10, 20))}, [30 * KB] * 10 + [10 * KB] * 10
    plan = plan_by_load(slots, [cost] * 20, sizes=sizes, max_bytes=220 * KB)
    assert find_highest(slots, sizes, plan) <= 220 * KB
    assert plan.after == plan.before


@pytest.mark.parametrize(
    ("sizes", "max_bytes", "message"),
    [
        ([40, 40, 0, 40, 40, 0], 70, "the 2 primaries hold 160 B in total: allow at least 80 bytes, or add primaries"),
        ([90, 10, 0, 10, 10, 0], 70, "slot 0 alone holds 90 B: allow at least 90 bytes, or spread its keys"),
        ([40, 40, 0, 40, 0, 0], 70, "too large to be divided that evenly: allow at least 80 bytes"),
    ],
)
def test_impossible_bound_is_refused_with_its_cause_and_the_lowest_that_works(sizes, max_bytes, message):
    with pytest.raises(MoveError, match=message):
        plan_by_load({"a": [0, 1, 2], "b": [3, 4, 5]}, [1, 1, 0] * 2, sizes=sizes, max_bytes=max_bytes)
