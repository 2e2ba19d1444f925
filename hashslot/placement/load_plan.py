"""Plan the slot moves that even out a cluster's load, for `rebalance --by`, `plan` and `simulate what-if`.

The goal is to relieve the busiest node. The planner first finds the best placement that whole slots allow, and then
the cheapest moves that come within a tolerance of it. `packing.py` has both searches.

Every node keeps its smallest slot, because Redis turns a primary that loses its last slot into a replica.
"""

import math
from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from hashslot.formats.quantities import format_bytes
from hashslot.gossip.ids import NodeId
from hashslot.placement.moves import Move, MoveError, SlotsByNode
from hashslot.placement.packing import (
    PRECISION,
    PackingProblem,
    Placement,
    find_best_placement,
    find_cheapest_placement,
    find_placement,
)

DEFAULT_THRESHOLD = 5.0
"""By how many percent the busiest node may exceed the best possible placement before slots are moved."""
SLOT_PRICE_BYTES = 4096
"""Moving an empty slot atomically takes 0.1 to 0.2 ms of CPU time, as does moving about this many bytes of keys."""
_AIM = 0.4
"""A plan comes within this part of the threshold, so that a small change of the load does not call for another."""

type _Transfer = tuple[int, NodeId, NodeId]
"""A slot, its source and its target."""


class LoadPlan(Struct, frozen=True):
    """Slot moves, and each node's load `before` and `after` them."""

    moves: tuple[Move, ...]
    before: Mapping[NodeId, float]
    after: Mapping[NodeId, float]
    weights: Mapping[NodeId, float]
    """Each node's weight, scaled to a mean of 1."""
    best: float
    """The highest load per unit of weight in the best placement found, within any bound on memory."""
    hot_slots: tuple[int, ...]
    """The slots that overload any node on their own, hottest first."""

    @property
    def slots(self) -> list[int]:
        """All slots that move, in ascending order."""
        return sorted(slot for move in self.moves for slot in move.slots)

    def compute_excess(self, loads: Mapping[NodeId, float]) -> float:
        """Return by what percentage the highest of `loads`, per unit of weight, exceeds that of the best placement found."""
        busiest = max(load / self.weights[node] for node, load in loads.items())
        return max(0.0, 100 * (busiest / self.best - 1)) if self.best else 0.0


def select_participants(slots: SlotsByNode, weights: Mapping[NodeId, float], use_empty: bool) -> dict[NodeId, float]:
    """Return the weight, scaled to a mean of 1, of each primary that shares the load.

    The default weight is 1. A primary without slots takes part only with `use_empty`, or if it is in `weights`.

    Raises: MoveError if a weight is 0, or no primary takes part.
    """
    chosen = {node: weights.get(node, 1.0) for node in slots if slots[node] or use_empty or node in weights}
    if not chosen:
        raise MoveError("no primary owns a slot: run `fix` to assign unowned slots")
    if min(chosen.values()) <= 0:
        raise MoveError("balancing by load needs weights above 0: to empty a node, run `rebalance` without --by")
    mean = sum(chosen.values()) / len(chosen)
    return {node: weight / mean for node, weight in chosen.items()}


def plan_by_load(
    slots: SlotsByNode,
    costs: Sequence[float],
    weights: Mapping[NodeId, float] | None = None,
    *,
    threshold: float = DEFAULT_THRESHOLD,
    use_empty: bool = True,
    sizes: Sequence[float] | None = None,
    max_bytes: float | None = None,
) -> LoadPlan:
    """Return a plan that brings the busiest node close to the best possible placement, moving as little as it can.

    These always hold after a plan with moves: the busiest node is within 0.4 times `threshold`, or 0.5 % if that is
    more, of the plan's `best`; no node holds more than `max_bytes`; and each node still has its smallest slot. Between
    two moves, a node can exceed either limit.

    If the other slots with load or bytes have at most 30,000 placements, as nine slots have on three nodes, then `best`
    is within 0.5 % of the optimum, and no cheaper plan meets those conditions. Otherwise both come from a heuristic.
    It is weakest if `max_bytes` is tight and a node has only dozens of occupied slots. It can then miss a placement
    within the bound, or rarely find a better one when it plans again.

    Args:
        costs: The load of each slot, indexed by slot. If `LoadHistory` estimates it, give that the `sizes` too.
        weights: A node's share of the load is proportional to its weight. See `select_participants`.
        threshold: Nothing moves unless the busiest node exceeds the best placement by more than this percentage, or a
            node exceeds `max_bytes`.
        sizes: The bytes of each slot. The price of moving a slot grows with its bytes and its load. Without `sizes`, all
            slots have the same price.
        max_bytes: The most that any node may hold, whatever its weight. It needs `sizes`.

    Raises: MoveError if a weight is 0, no primary takes part, or no placement is found within `max_bytes`.
    """
    scaled = select_participants(slots, weights or {}, use_empty)
    nodes = list(scaled)
    before = {node: float(sum(costs[slot] for slot in slots[node])) for node in nodes}
    prices = [1.0] * len(costs) if sizes is None else _compute_prices(costs, sizes)
    owned = [slots[node] for node in nodes]
    if max_bytes is None:
        problem = PackingProblem(owned, prices, costs, list(scaled.values()))
    elif sizes is None:
        raise ValueError("max_bytes needs the sizes of the slots")
    else:
        problem = PackingProblem(owned, prices, costs, list(scaled.values()), sizes, max_bytes)
    is_overfull = any(sum(problem.sizes[slot] for slot in own) > problem.max_bytes for own in owned)
    start = _meet_bound(problem) if is_overfull else problem.homes
    best, best_placement = find_best_placement(problem, start)
    too_hot = problem.mean_load * max(scaled.values()) * (1 + threshold / 100)
    hot_slots = sorted((slot for node in nodes for slot in slots[node] if costs[slot] > too_hot), key=lambda s: -costs[s])
    plan = LoadPlan((), before, before, scaled, best, tuple(hot_slots))
    if plan.compute_excess(before) <= threshold and not is_overfull:
        return plan
    limit = best * (1 + max(PRECISION, _AIM * threshold / 100))
    targets = find_cheapest_placement(problem, limit, best_placement)
    transfers = [(slot, nodes[problem.homes[slot]], nodes[target]) for slot, target in targets.items()]
    return _with_transfers(plan, transfers, costs)


def _compute_prices(costs: Sequence[float], sizes: Sequence[float]) -> list[float]:
    """Return the price of moving each slot, in bytes.

    A move pauses and redirects the slot's requests, so moving a part of the load costs as much as moving that part of the
    data. Otherwise it would be cheapest to move the hottest slots, which are often small, and make room for them.
    """
    bytes_per_load = sum(sizes) / (sum(costs) or 1)
    return [SLOT_PRICE_BYTES + size + bytes_per_load * cost for cost, size in zip(costs, sizes, strict=True)]


def _meet_bound(problem: PackingProblem) -> Placement:
    """Return a placement within the problem's `max_bytes`, whatever its load.

    Raises: MoveError if none is found.
    """
    sizes, max_bytes, count = problem.sizes, problem.max_bytes, len(problem.nodes)
    by_bytes = PackingProblem(problem.slots, problem.prices, sizes, [1.0] * count, pinned=problem.pinned)
    largest = max((slot for owned in problem.slots for slot in owned), key=sizes.__getitem__)
    is_conceivable = max(sizes[largest], by_bytes.mean_load) <= max_bytes
    if is_conceivable and (found := find_placement(problem, math.inf, problem.homes)) is not None:
        return found
    # This search does not depend on `max_bytes`, so the bound that the error suggests is certain to work.
    _, tightest = find_best_placement(by_bytes, by_bytes.homes)
    lowest = by_bytes.compute_busiest(tightest)
    if lowest <= max_bytes:
        return problem.homes | tightest
    if is_conceivable:
        cause, remedy = "the slots are too large to be divided that evenly", "add a primary"
    elif sizes[largest] > max_bytes:
        cause, remedy = f"slot {largest} alone holds {format_bytes(sizes[largest])}", "spread its keys over more hash tags"
    else:
        cause, remedy = f"the {count} primaries hold {format_bytes(by_bytes.mean_load * count)} in total", "add primaries"
    raise MoveError(
        f"cannot keep every primary within {format_bytes(max_bytes)}, because {cause}: "
        f"allow at least {math.ceil(lowest):,} bytes, or {remedy}"
    )


def truncate_plan(plan: LoadPlan, costs: Sequence[float], max_slots: int) -> LoadPlan:
    """Return `plan` cut down to at most `max_slots` slots, keeping the slots with the highest `costs`.

    If the plan must be cut, a slot is also skipped if its target would become as busy as the busiest node is now.
    """
    pending = [(slot, move.source, move.target) for move in plan.moves for slot in move.slots]
    if len(pending) <= max_slots:
        return plan
    pending.sort(key=lambda transfer: (-costs[transfer[0]], transfer[0]))
    loads = dict(plan.before)
    ceiling = max(load / plan.weights[node] for node, load in loads.items())
    chosen: list[_Transfer] = []
    for slot, source, target in pending:
        if len(chosen) < max_slots and (loads[target] + costs[slot]) / plan.weights[target] < ceiling:
            loads[source] -= costs[slot]
            loads[target] += costs[slot]
            chosen.append((slot, source, target))
    return _with_transfers(plan, chosen, costs)


def _with_transfers(plan: LoadPlan, transfers: Sequence[_Transfer], costs: Sequence[float]) -> LoadPlan:
    """Return `plan` with its moves replaced by `transfers`. Large moves come first."""
    after = dict(plan.before)
    grouped: dict[tuple[NodeId, NodeId], list[int]] = {}
    for slot, source, target in sorted(transfers):
        if source != target:
            grouped.setdefault((source, target), []).append(slot)
            after[source] -= costs[slot]
            after[target] += costs[slot]
    moves = [Move(source, target, tuple(moved)) for (source, target), moved in grouped.items()]
    moves.sort(key=lambda move: -sum(costs[slot] for slot in move.slots))
    return replace(plan, moves=tuple(moves), after=after)
