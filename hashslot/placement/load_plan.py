"""Plan the slot moves that even out a cluster's load, for `rebalance --by` and `simulate what-if`.

The goal is to relieve the busiest node, and the price is the number of slots moved. The planner first finds the best
placement that whole slots allow, and then the fewest moves that come within a tolerance of it.

Both are bin-packing problems, but only for the few *heavy* slots. A *light* slot costs no more than the average room
that the tolerance leaves on a node, so it always fits somewhere, and a node simply gives away its largest ones. Heavy
slots are placed by local search, followed by a bounded exhaustive search that makes the plan optimal if they are few.

Every node keeps at least one slot, because Redis turns a primary that loses its last slot into a replica.
"""

import math
from bisect import bisect_left
from collections.abc import Mapping, Sequence
from heapq import nsmallest
from itertools import accumulate

from msgspec import Struct

from hashslot.gossip.ids import NodeId
from hashslot.placement.moves import Move, MoveError, SlotsByNode

DEFAULT_THRESHOLD = 5.0
"""By how many percent the busiest node may exceed the best possible placement before slots are moved."""
_AIM = 0.4
"""A plan comes within this part of the threshold, so that a small change of the load does not call for another."""
_PRECISION = 0.005
"""The smallest tolerance, and the step in which the best placement is approached."""
_OVERFLOW_PENALTY = 1e9
_MAX_TARGETS = 6
_MAX_EXHAUSTIVE_SLOTS = 48
_MAX_EXHAUSTIVE_STEPS = 30_000


class LoadPlan(Struct, frozen=True):
    """Slot moves, and each node's load `before` and `after` them."""

    moves: tuple[Move, ...]
    before: Mapping[NodeId, float]
    after: Mapping[NodeId, float]
    weights: Mapping[NodeId, float]
    """Each node's weight, scaled to a mean of 1."""
    best: float
    """The highest load per unit of weight in the best placement found."""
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
) -> LoadPlan:
    """Return a plan that brings the busiest node close to the best possible placement, moving as few slots as it can.

    Args:
        costs: The load of each slot, indexed by slot.
        weights: A node's share of the load is proportional to its weight. See `select_participants`.
        threshold: Nothing moves unless the busiest node exceeds the best placement by more than this percentage.

    Raises: MoveError if a weight is 0, or no primary takes part.
    """
    scaled = select_participants(slots, weights or {}, use_empty)
    nodes = list(scaled)
    before = {node: float(sum(costs[slot] for slot in slots[node])) for node in nodes}
    if not any(before.values()):
        return LoadPlan((), before, before, scaled, 0.0, ())
    problem = _Problem([slots[node] for node in nodes], costs, list(scaled.values()))
    tolerance = max(_PRECISION, _AIM * threshold / 100)
    best, best_placement = problem.find_best_placement(tolerance)
    too_hot = problem.mean * max(problem.weights) * (1 + threshold / 100)
    hot_slots = sorted((slot for node in nodes for slot in slots[node] if costs[slot] > too_hot), key=lambda s: -costs[s])
    plan = LoadPlan((), before, before, scaled, best, tuple(hot_slots))
    if plan.compute_excess(before) <= threshold:
        return plan
    limit = best * (1 + tolerance)
    packing = _Packing(problem, limit, limit - problem.mean)
    placement = packing.improve(packing.homes) or packing.improve({slot: best_placement[slot] for slot in packing.heavy})
    targets = packing.add_light_slots(packing.search(placement) or placement or {})
    transfers = [(slot, nodes[problem.homes[slot]], nodes[target]) for slot, target in targets.items()]
    return _with_transfers(plan, transfers, costs)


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
    chosen: list[tuple[int, NodeId, NodeId]] = []
    for slot, source, target in pending:
        if len(chosen) < max_slots and (loads[target] + costs[slot]) / plan.weights[target] < ceiling:
            loads[source] -= costs[slot]
            loads[target] += costs[slot]
            chosen.append((slot, source, target))
    return _with_transfers(plan, chosen, costs)


def _with_transfers(plan: LoadPlan, transfers: Sequence[tuple[int, NodeId, NodeId]], costs: Sequence[float]) -> LoadPlan:
    """Return `plan` with its moves replaced by `transfers`, which are (slot, source, target). Large moves come first."""
    after = dict(plan.before)
    grouped: dict[tuple[NodeId, NodeId], list[int]] = {}
    for slot, source, target in sorted(transfers):
        if source != target:
            grouped.setdefault((source, target), []).append(slot)
            after[source] -= costs[slot]
            after[target] += costs[slot]
    moves = [Move(source, target, tuple(moved)) for (source, target), moved in grouped.items()]
    moves.sort(key=lambda move: -sum(costs[slot] for slot in move.slots))
    return LoadPlan(tuple(moves), plan.before, after, plan.weights, plan.best, plan.hot_slots)


_Placement = dict[int, int]
"""Slot -> the index of its node."""


class _Problem:
    """The slots, costs and weights to plan for. Nodes are identified by their index."""

    def __init__(self, slots: Sequence[Sequence[int]], costs: Sequence[float], weights: list[float]) -> None:
        """Create a load-balancing problem from each node's `slots` and weight, and the load of each slot (`costs`).

        Each node's least loaded slot is *pinned*: it never moves.
        """
        self.costs = costs
        self.weights = weights
        self.nodes = range(len(weights))
        ordered = [sorted(owned, key=costs.__getitem__, reverse=True) for owned in slots]
        self.pinned = [float(costs[owned[-1]]) if owned else 0.0 for owned in ordered]
        """The cost of the slot that each node keeps in any case."""
        self.movable = [[slot for slot in owned[:-1] if costs[slot]] for owned in ordered]
        """Each node's other slots that have any load, the most expensive first."""
        self.sums = [list(accumulate((costs[slot] for slot in owned), initial=0.0)) for owned in self.movable]
        """`sums[node][count]` is the cost of the first `count` slots of `movable[node]`."""
        self.homes = {slot: node for node, owned in enumerate(self.movable) for slot in owned}
        self.mean = (sum(self.pinned) + sum(sums[-1] for sums in self.sums)) / len(weights)

    def find_best_placement(self, tolerance: float) -> tuple[float, _Placement]:
        """Search for the placement of the heavy slots that minimizes the load of the busiest node.

        Returns that node's load per unit of weight, and the placement. A slot is heavy if it costs more than `tolerance`
        times the mean load. The light slots are assumed to spread evenly.
        """
        light_cost = tolerance * self.mean
        loads = list(self.pinned)
        placement: _Placement = {}
        heavy = _Packing(self, self.mean, light_cost).heavy
        for slot in heavy:
            _, _, node = min(
                ((loads[node] + self.costs[slot]) / self.weights[node], node != self.homes[slot], node)
                for node in self.nodes
            )
            placement[slot] = node
            loads[node] += self.costs[slot]
        lower_bound = max(self.mean, self.costs[heavy[0]] / max(self.weights) if heavy else 0.0)
        while True:
            loads = self.sum_loads(placement)
            best = max(self.mean, *(load / weight for load, weight in zip(loads, self.weights, strict=True)))
            if best <= lower_bound * (1 + _PRECISION):
                return best, placement
            packing = _Packing(self, best / (1 + _PRECISION), light_cost)
            better = packing.improve(placement) or packing.search(None, first=True)
            if not better:
                return best, placement
            placement = better

    def sum_loads(self, placement: _Placement) -> list[float]:
        """Return each node's load from the slots that `placement` gives it, plus its one slot that never moves."""
        loads = list(self.pinned)
        for slot, node in placement.items():
            loads[node] += self.costs[slot]
        return loads


class _Packing:
    """The search for the fewest moves after which no node has more than `limit` per unit of weight."""

    def __init__(self, problem: _Problem, limit: float, light_cost: float) -> None:
        """Prepare to search for a slot placement in which no node's load exceeds `limit` times its weight.

        Slots that cost more than `light_cost` count as heavy, and are placed individually.
        """
        self._problem = problem
        self._capacities = [limit * weight * (1 + 1e-9) for weight in problem.weights]
        costs = problem.costs
        self._heavy_counts = [bisect_left(owned, -light_cost, key=lambda slot: -costs[slot]) for owned in problem.movable]
        self.homes: _Placement = {
            slot: node for node in problem.nodes for slot in problem.movable[node][: self._heavy_counts[node]]
        }
        """Where the heavy slots are now."""
        self.heavy = sorted(self.homes, key=lambda slot: (-costs[slot], slot))

    def _count_slots_to_give_away(self, node: int, load: float, placed: int) -> int:
        """Return how many more slots `node` must give away, most expensive first, to stay within its capacity.

        The first `placed` of its movable slots already have a node. `load` is the cost of the slots placed on `node` so
        far.
        """
        sums = self._problem.sums[node]
        needed = load + sums[-1] - self._capacities[node]
        return min(bisect_left(sums, needed, placed), len(sums) - 1) - placed

    def _score(self, node: int, load: float) -> float:
        """Return how bad it is to give `node` heavily loaded slots with the total `load`. A lower score is better.

        The score is the number of lightly loaded slots that the node must give away, plus a penalty if `load` exceeds its
        capacity.
        """
        overflow = max(0.0, load - self._capacities[node]) / self._problem.mean
        # The square makes it worthwhile to spread an overflow, which smaller slots can then resolve.
        return _OVERFLOW_PENALTY * (overflow + overflow**2) + self._count_slots_to_give_away(
            node, load, self._heavy_counts[node]
        )

    def improve(self, start: _Placement) -> _Placement | None:
        """Improve the placement `start` by moving and swapping heavy slots until no step helps, and return the result.

        Returns None if a node is still overloaded.
        """
        problem, placement = self._problem, dict(start)
        loads = problem.sum_loads(placement)
        held: list[list[int]] = [[] for _ in problem.nodes]
        for slot, node in placement.items():
            held[node].append(slot)
        swapping = False
        while True:
            overloaded = [node for node in problem.nodes if loads[node] > self._capacities[node]]
            has_changed = False
            for source in sorted(overloaded or problem.nodes, key=lambda node: self._capacities[node] - loads[node]):
                for slot, target in self._find_best_step(source, loads, held, swapping):
                    held[placement[slot]].remove(slot)
                    loads[placement[slot]] -= problem.costs[slot]
                    held[target].append(slot)
                    loads[target] += problem.costs[slot]
                    placement[slot], has_changed = target, True
            if not has_changed and (swapping or not overloaded):
                return None if overloaded else placement
            swapping = not has_changed

    def _find_best_step(self, source: int, loads: list[float], held: list[list[int]], swap: bool) -> list[tuple[int, int]]:
        """Find the move of one heavy slot off the node `source` that most improves the placement.

        With `swap`, a slot of the other node moves back in exchange. `loads` and `held` have each node's load and heavy
        slots. Returns (slot, new node) pairs, or an empty list if nothing helps.
        """
        problem, homes = self._problem, self.homes
        light = [sums[-1] - sums[count] for sums, count in zip(problem.sums, self._heavy_counts, strict=True)]
        targets = {
            *nsmallest(_MAX_TARGETS, problem.nodes, key=lambda node: loads[node] - self._capacities[node]),
            *nsmallest(_MAX_TARGETS, problem.nodes, key=lambda node: loads[node] + light[node] - self._capacities[node]),
        }
        scores = [self._score(node, loads[node]) for node in problem.nodes]
        best_rank, best_step = (0, -math.inf), []
        for slot in held[source]:
            if not scores[source] and homes[slot] == source:
                continue
            for target in sorted((targets | {homes[slot]}) - {source}):
                others: Sequence[int | None] = held[target] if swap else (None,)
                for other in others:
                    cost, moves = problem.costs[slot], (homes[slot] == source) - (homes[slot] == target)
                    if other is not None:
                        cost -= problem.costs[other]
                        moves += (homes[other] == target) - (homes[other] == source)
                    if cost <= 0:
                        continue
                    score = self._score(source, loads[source] - cost) + self._score(target, loads[target] + cost)
                    # Of equally good steps, take the one that leaves the target the most room.
                    fill = loads[target] + light[target] + cost - self._capacities[target]
                    rank = round(score + moves - scores[source] - scores[target]), fill
                    if rank < best_rank:
                        best_rank, best_step = rank, [(slot, target), *([] if other is None else [(other, source)])]
        return best_step

    def search(self, known: _Placement | None, first: bool = False) -> _Placement | None:
        """Search by branch and bound for a placement of the heavy slots that needs fewer moves than `known`.

        If `first` is true, the search stops at the first placement that overloads no node. Returns None if there are too
        many heavy slots, or if no such placement is found within the limit on steps.
        """
        problem, heavy = self._problem, self.heavy
        if len(heavy) > _MAX_EXHAUSTIVE_SLOTS:
            return None
        fewest = math.inf if known is None else self._count_moves(known)
        loads, placed = list(problem.pinned), [0] * len(problem.weights)
        current: _Placement = {}
        found: _Placement | None = None
        steps = 0

        def place(index: int, moves: int) -> None:
            """Recursively try each node for the heavy slots from `index` on, keeping the result with fewest moves.

            `moves` is the number of earlier heavy slots that this branch of the search has moved.
            """
            nonlocal fewest, found, steps
            steps += len(loads)
            bound = moves + sum(self._count_slots_to_give_away(node, loads[node], placed[node]) for node in problem.nodes)
            if bound >= fewest:
                return
            if index == len(heavy):
                fewest, found = (0 if first else bound), dict(current)
                return
            slot = heavy[index]
            home, cost = self.homes[slot], problem.costs[slot]
            placed[home] += 1
            for node in sorted(problem.nodes, key=lambda node: (node != home, loads[node] - self._capacities[node])):
                if loads[node] + cost <= self._capacities[node] and steps < _MAX_EXHAUSTIVE_STEPS:
                    current[slot] = node
                    loads[node] += cost
                    place(index + 1, moves + (node != home))
                    loads[node] -= cost
            placed[home] -= 1

        if all(load <= capacity for load, capacity in zip(loads, self._capacities, strict=True)):
            place(0, 0)
        return found

    def _count_moves(self, placement: _Placement) -> int:
        """Return how many slots must move if the heavily loaded slots go to the nodes that `placement` names.

        The count includes the lightly loaded slots that the nodes must then give away.
        """
        loads = self._problem.sum_loads(placement)
        light = sum(self._count_slots_to_give_away(node, load, self._heavy_counts[node]) for node, load in enumerate(loads))
        return light + sum(node != self.homes[slot] for slot, node in placement.items())

    def add_light_slots(self, placement: _Placement) -> _Placement:
        """Return a copy of `placement`, which places the heavy slots, with moves of light slots added.

        Each node that would be overloaded gives light slots to the nodes with the most spare capacity.
        """
        problem, result = self._problem, dict(placement)
        loads = problem.sum_loads(placement)
        leaving: list[int] = []
        for node, first in enumerate(self._heavy_counts):
            end = first + self._count_slots_to_give_away(node, loads[node], first)
            leaving += sorted(problem.movable[node][first:end])
            loads[node] += problem.sums[node][-1] - problem.sums[node][end]
        target = None
        for slot in leaving:
            # Staying with one target until it has its share keeps the moves and the slot ranges few.
            if target is None or loads[target] + problem.costs[slot] > problem.mean * problem.weights[target]:
                target = min(problem.nodes, key=lambda node: loads[node] - self._capacities[node])
            result[slot] = target
            loads[target] += problem.costs[slot]
        return result
