"""Place slots on nodes within a limit on load and one on bytes, at a low price. Nodes are identified by their index.

This is bin packing in two dimensions, so it is solved by a heuristic, an *ejection pool*. An overfull node evicts its
cheapest slots into a pool. Each slot of the pool then goes to a node that has room, or else to the node where it is
cheapest to make room by evicting smaller slots. That can be its own node, which is how a hot slot comes to stay while
its neighbours leave. A slot that finds no place gains priority, and may then evict larger ones too. If some nodes are
short of load and the others of bytes, they exchange hot slots, which have much load per byte, for cold ones.

An exhaustive search follows if the slots are few. All searches count steps instead of reading a clock, so the same input
gives the same placement.
"""

import math
from bisect import bisect_left, insort
from collections.abc import Iterable, Iterator, Sequence
from heapq import heappop, heappush
from itertools import islice

PRECISION = 0.005
"""The lowest limit on load is searched for to within this part of it."""
_ROUNDING = 1e-9
_LIGHT_SLOT = 0.02
"""A slot is light if its magnitude is below this. Light slots are placed by their numbers, which keeps ranges together."""
_MAX_TARGETS = 6
"""How many nodes are asked to make room for a slot."""
_MAX_ALTERNATIVES = 20
"""How many of such a node's slots are compared."""
_MAX_STEPS = 400_000
_MAX_STEPS_PER_SLOT = 800
_MAX_EXHAUSTIVE_SLOTS = 40
_MAX_EXHAUSTIVE_STEPS = 60_000

type Placement = dict[int, int]
"""The node of each slot that may move."""


class PackingProblem:
    """The slots to place, and the nodes' capacities."""

    def __init__(
        self,
        slots: Sequence[Sequence[int]],
        prices: Sequence[float],
        costs: Sequence[float],
        weights: Sequence[float],
        sizes: Sequence[float] | None = None,
        max_bytes: float = math.inf,
        *,
        pinned: set[int] | None = None,
    ) -> None:
        """Create a problem from each node's `slots` and weight, and each slot's price, load (`costs`) and bytes (`sizes`).

        The weights have a mean of 1. The `pinned` slots never move. By default, they are the smallest of each node.
        """
        sizes = sizes or [0.0] * len(costs)
        self.slots, self.prices, self.costs, self.sizes = slots, prices, costs, sizes
        self.weights, self.max_bytes = weights, max_bytes
        self.nodes = range(len(slots))
        self.mean_load = sum(costs[slot] for owned in slots for slot in owned) / len(slots)
        self.load_unit = self.mean_load or 1.0
        self.byte_unit = sum(sizes) / len(slots) or 1.0
        self.magnitudes = [cost / self.load_unit + size / self.byte_unit for cost, size in zip(costs, sizes, strict=True)]
        """Each slot's part of a node's mean load, plus its part of a node's mean bytes."""
        self.pinned = pinned or {min(owned, key=self.magnitudes.__getitem__) for owned in slots if owned}
        self.pinned_loads = [sum(costs[slot] for slot in self.pinned.intersection(owned)) for owned in slots]
        self.pinned_bytes = [sum(sizes[slot] for slot in self.pinned.intersection(owned)) for owned in slots]
        self.homes: Placement = {
            slot: node
            for node, owned in enumerate(slots)
            for slot in owned
            if self.magnitudes[slot] and slot not in self.pinned
        }

    def compute_busiest(self, placement: Placement) -> float:
        """Return the highest load per unit of weight under `placement`."""
        loads = list(self.pinned_loads)
        for slot, node in placement.items():
            loads[node] += self.costs[slot]
        return max(load / weight for load, weight in zip(loads, self.weights, strict=True))

    def compute_lower_bound(self) -> float:
        """Return a load per unit of weight that the busiest node has at least, under any placement."""
        largest = max((self.costs[slot] for slot in self.homes), default=0.0)
        return max(self.mean_load, largest / max(self.weights), self.compute_busiest({}))

    def compute_price(self, placement: Placement) -> float:
        """Return the total price of the slots that `placement` moves."""
        return sum(self.prices[slot] for slot, node in placement.items() if node != self.homes[slot])

    def compute_room(self, limit: float) -> tuple[list[float], list[float]]:
        """Return the load and the bytes that each node can take beside its pinned slot, at `limit` per unit of weight."""
        loads = zip(self.weights, self.pinned_loads, strict=True)
        load_room = [limit * weight * (1 + _ROUNDING) - load for weight, load in loads]
        return load_room, [self.max_bytes - held for held in self.pinned_bytes]


def find_best_placement(problem: PackingProblem, start: Placement) -> tuple[float, Placement]:
    """Search by bisection for the lowest load per unit of weight on the busiest node. `start` must be within `max_bytes`.

    Returns that load, and a placement that comes within `PRECISION` of it.
    """
    lower_bound = too_low = problem.compute_lower_bound()
    best, busiest = start, problem.compute_busiest(start)
    limit = lower_bound * (1 + PRECISION)  # Usually this first attempt succeeds.
    while busiest > too_low * (1 + PRECISION) * (1 + 2 * _ROUNDING):
        if (found := find_placement(problem, limit, best)) is None:
            too_low = limit
        else:
            best, busiest = found, problem.compute_busiest(found)
        limit = math.sqrt(too_low * busiest)
    return (lower_bound if too_low == lower_bound else busiest), best


def find_placement(problem: PackingProblem, limit: float, start: Placement) -> Placement | None:
    """Return a placement within `limit` per unit of weight and `max_bytes`, near `start` if possible, or None."""
    packing = _Packing(problem, limit, start)
    if packing.relieve_nodes():
        return packing.placement
    heavy = [slot for slot in start if problem.magnitudes[slot] >= _LIGHT_SLOT]
    if heavy and problem.max_bytes < math.inf:
        # A large cold slot may belong beside a hot one although nothing evicts it.
        packing = _Packing(problem, limit, start)
        packing.give_up_places(heavy)
        if packing.relieve_nodes():
            return packing.placement
    return next(_search_exhaustively(problem, limit, math.inf), None)


def find_cheapest_placement(problem: PackingProblem, limit: float, known: Placement) -> Placement:
    """Return the cheapest placement found that is within `limit` and `max_bytes`, as the placement `known` is."""
    starts = [problem.homes]
    if (spread := _spread_heavy_slots(problem)) != problem.homes:
        starts.append(spread)
    packings = [packing for start in starts if (packing := _Packing(problem, limit, start)).relieve_nodes()]
    if all(problem.compute_price(known) < problem.compute_price(packing.placement) for packing in packings):
        packings.append(_Packing(problem, limit, known))
    for packing in packings:
        packing.bring_slots_home()
    cheapest = min((packing.placement for packing in packings), key=problem.compute_price)
    cheaper = list(_search_exhaustively(problem, limit, problem.compute_price(cheapest)))
    return cheaper[-1] if cheaper else cheapest


def _spread_heavy_slots(problem: PackingProblem) -> Placement:
    """Return the most even placement found that moves only heavy slots, whatever its bytes.

    As a start, it avoids gaps between heavy slots that many light ones would have to make up for.
    """
    light = {slot for slot in problem.homes if problem.costs[slot] < _LIGHT_SLOT * problem.mean_load}
    heavy_only = PackingProblem(problem.slots, problem.prices, problem.costs, problem.weights, pinned=problem.pinned | light)
    _, placement = find_best_placement(heavy_only, heavy_only.homes)
    return problem.homes | placement


def _search_exhaustively(problem: PackingProblem, limit: float, price_to_beat: float) -> Iterator[Placement]:
    """Yield ever cheaper placements within `limit` and `max_bytes`, by branch and bound with a limited number of steps."""
    slots = sorted(problem.homes, key=problem.magnitudes.__getitem__, reverse=True)
    load_room, byte_room = problem.compute_room(limit)
    chosen: list[int] = []
    steps = 0

    def place_next(price: float) -> Iterator[Placement]:
        """Try each node for the first slot that has none yet. `price` is that of the slots before it."""
        nonlocal price_to_beat, steps
        if len(chosen) == len(slots):
            price_to_beat = price
            yield dict(zip(slots, chosen, strict=True))
            return
        slot = slots[len(chosen)]
        home, cost, size = problem.homes[slot], problem.costs[slot], problem.sizes[slot]
        steps += len(problem.nodes)
        for node in sorted(problem.nodes, key=lambda node: (node != home, -load_room[node])):
            new_price = price if node == home else price + problem.prices[slot]
            has_room = cost <= load_room[node] and size <= byte_room[node]
            if has_room and new_price < price_to_beat and steps <= _MAX_EXHAUSTIVE_STEPS:
                room = load_room[node], byte_room[node]
                load_room[node] -= cost
                byte_room[node] -= size
                chosen.append(node)
                yield from place_next(new_price)
                chosen.pop()
                load_room[node], byte_room[node] = room

    if len(slots) <= _MAX_EXHAUSTIVE_SLOTS and min(load_room + byte_room) >= 0:
        yield from place_next(0.0)


class _Resource:
    """Load or bytes: each node's room for it, and the order in which a node evicts slots to gain more."""

    def __init__(self, amounts: Sequence[float], prices: Sequence[float], room: list[float], start: Placement) -> None:
        """Put the slots on the nodes of `start`. Each takes its entry of `amounts` from the node's `room`."""
        self.amounts, self.room = amounts, room
        self.ranks = {slot: (prices[slot] / amounts[slot], slot) for slot in start if amounts[slot]}
        self.queues: list[list[int]] = [[] for _ in room]
        """Each node's slots that have any amount, the lowest price per amount first."""
        for _, slot in sorted(self.ranks.values()):
            self.queues[start[slot]].append(slot)
            room[start[slot]] -= amounts[slot]

    def add(self, slot: int, node: int) -> None:
        if slot in self.ranks:
            self.room[node] -= self.amounts[slot]
            insort(self.queues[node], slot, key=self.ranks.__getitem__)

    def remove(self, slot: int, node: int) -> None:
        if slot in self.ranks:
            self.room[node] += self.amounts[slot]
            del self.queues[node][bisect_left(self.queues[node], self.ranks[slot], key=self.ranks.__getitem__)]


class _Packing:
    """A placement that is being changed until it is within `limit` per unit of weight and `max_bytes`."""

    def __init__(self, problem: PackingProblem, limit: float, start: Placement) -> None:
        self.placement = dict(start)
        self._problem = problem
        load_room, byte_room = problem.compute_room(limit)
        self._spare_loads = [(limit - problem.mean_load) * weight for weight in problem.weights]
        """The room of each node when it has its share of the load."""
        # A node that is short of memory should evict cold slots, because their load has to fit somewhere else.
        price_per_load = problem.byte_unit / problem.load_unit
        prices_with_load = [price + price_per_load * cost for price, cost in zip(problem.prices, problem.costs, strict=True)]
        self._load = _Resource(problem.costs, problem.prices, load_room, start)
        self._bytes = _Resource(problem.sizes, prices_with_load, byte_room, start)
        self._priorities = list(problem.magnitudes)
        self._pool: list[tuple[float, int]] = []
        self._origins: Placement = {}
        """Where each evicted slot was before, to undo an attempt."""
        self._is_stuck = False
        """Whether a slot has found no place. Evictions are then chosen for ease of placing, and not by price."""
        self._last_target = 0
        self._max_steps = min(_MAX_STEPS, _MAX_STEPS_PER_SLOT * len(start))
        self._steps = 0

    def give_up_places(self, slots: Iterable[int]) -> None:
        """Let `relieve_nodes` place `slots` again, at any price."""
        self._evict(slots)
        self._is_stuck = True

    def relieve_nodes(self) -> bool:
        """Move slots until no node is overfull, and return whether that has succeeded."""
        for node in self._problem.nodes:
            _, evicted = self._choose_evictions(node, 0.0, 0.0, math.inf)
            if evicted is None:
                return False
            self._evict(evicted)
        while (homeless := self._empty_pool()) is not None:
            if self._steps > self._max_steps:
                return False
            self._priorities[homeless] += 1
            self._is_stuck = True
        return True

    def bring_slots_home(self) -> None:
        """Return moved slots to their nodes, the dearest first, wherever that lowers the price."""
        problem = self._problem
        self._steps = 0
        self._is_stuck = False
        self._priorities = list(problem.magnitudes)
        has_improved = True
        while has_improved:
            moved = [slot for slot, node in self.placement.items() if node != problem.homes[slot]]
            moved.sort(key=lambda slot: (-problem.prices[slot], problem.magnitudes[slot]))
            has_improved = False
            for slot in moved:
                if self._steps <= self._max_steps and self._try_to_bring_home(slot):
                    has_improved = True

    def _try_to_bring_home(self, slot: int) -> bool:
        """Return `slot` to its node if that lowers the price despite its evictions, and say whether it has."""
        problem = self._problem
        home = problem.homes[slot]
        if self.placement[slot] == home:
            return False
        price, evicted = self._choose_evictions(home, problem.costs[slot], problem.sizes[slot], math.inf)
        if evicted is None or price >= problem.prices[slot]:
            return False
        self._origins = {slot: self.placement[slot]}
        self._remove(slot)
        self._evict(evicted)
        self._add(slot, home)
        if self._empty_pool() is None:
            changed = {each: self.placement[each] for each in self._origins}
            if problem.compute_price(changed) < problem.compute_price(self._origins):
                return True
        self._pool.clear()
        for each, origin in self._origins.items():
            if each in self.placement:
                self._remove(each)
            self._add(each, origin)
        return False

    def _empty_pool(self) -> int | None:
        """Place the slots of the pool, large ones first. Return the first that finds no place, which stays in the pool."""
        while self._pool:
            _, slot = self._pool[0]
            evicted: list[int] = []
            if (target := self._find_room(slot)) is None:
                if self._steps > self._max_steps or not (offer := self._find_exchange(slot) or self._find_ejection(slot)):
                    return slot
                target, evicted = offer
            heappop(self._pool)
            self._evict(evicted)
            self._add(slot, target)
        return None

    def _find_room(self, slot: int) -> int | None:
        """Return a node that has room for `slot`, if there is one."""
        problem, load_room, byte_room = self._problem, self._load.room, self._bytes.room
        home, cost, size = problem.homes[slot], problem.costs[slot], problem.sizes[slot]
        if cost <= load_room[home] and size <= byte_room[home]:
            return home
        # Staying with one target until it has its share keeps the moves and the slot ranges few.
        last = self._last_target
        is_below_share = cost + self._spare_loads[last] <= load_room[last]
        if problem.magnitudes[slot] < _LIGHT_SLOT and is_below_share and size <= byte_room[last]:
            return last
        fitting = [node for node in problem.nodes if cost <= load_room[node] and size <= byte_room[node]]
        if not fitting:
            return None
        self._last_target = max(fitting, key=load_room.__getitem__)
        return self._last_target

    def _find_exchange(self, slot: int) -> tuple[int, list[int]] | None:
        """Return a node that lacks only load or only bytes for the light `slot`, and the slots that it gives in exchange."""
        problem = self._problem
        if self._is_stuck or problem.max_bytes == math.inf or problem.magnitudes[slot] >= _LIGHT_SLOT:
            return None
        for spare, scarce in ((self._load, self._bytes), (self._bytes, self._load)):
            nodes = [node for node, room in enumerate(spare.room) if spare.amounts[slot] <= room and scarce.queues[node]]
            self._steps += len(nodes) + _MAX_ALTERNATIVES
            for _, node in sorted((scarce.ranks[scarce.queues[node][0]], node) for node in nodes)[:_MAX_TARGETS]:
                if evicted := self._choose_exchange(slot, node, spare, scarce):
                    return node, evicted
        return None

    def _choose_exchange(self, slot: int, node: int, spare: _Resource, scarce: _Resource) -> list[int]:
        """Return light slots of `node` that free enough of `scarce` for `slot`, and use less of `spare` in proportion."""
        needed = scarce.amounts[slot] - scarce.room[node]
        evicted = []
        for other in scarce.queues[node][:_MAX_ALTERNATIVES]:
            self._steps += 1
            uses_less = spare.amounts[other] * scarce.amounts[slot] < spare.amounts[slot] * scarce.amounts[other]
            if uses_less and self._problem.magnitudes[other] < _LIGHT_SLOT:
                evicted.append(other)
                needed -= scarce.amounts[other]
                if needed <= 0:
                    return evicted
        return []

    def _find_ejection(self, slot: int) -> tuple[int, list[int]] | None:
        """Return the node where it is cheapest to make room for `slot`, and the slots of lower priority that it evicts."""
        offers = list(islice(self._list_offers(slot), _MAX_TARGETS))
        return min(offers)[1:] if offers else None

    def _list_offers(self, slot: int) -> Iterator[tuple[float, int, list[int]]]:
        """Yield (price, node, slots to evict) for the nodes that can make room for `slot`, the most promising first."""
        problem, load_room, byte_room = self._problem, self._load.room, self._bytes.room
        home, cost, size = problem.homes[slot], problem.costs[slot], problem.sizes[slot]
        shortages = [
            max((cost - load) / problem.load_unit, (size - held) / problem.byte_unit)
            for load, held in zip(load_room, byte_room, strict=True)
        ]
        shortages[home] = -math.inf
        self._steps += len(shortages)
        for node in sorted(problem.nodes, key=shortages.__getitem__):
            price, evicted = self._choose_evictions(node, cost, size, self._priorities[slot])
            if evicted is not None:
                yield (price if node == home or self._is_stuck else price + problem.prices[slot]), node, evicted

    def _choose_evictions(self, node: int, cost: float, size: float, priority: float) -> tuple[float, list[int] | None]:
        """Return the price and the slots, all below `priority`, whose eviction gives `node` room for `cost` and `size`."""
        for_load = self._cover(self._load, node, cost - self._load.room[node], priority, set())
        if for_load is None:
            return math.inf, None
        freed = sum(self._problem.sizes[slot] for slot in for_load)
        for_bytes = self._cover(self._bytes, node, size - freed - self._bytes.room[node], priority, set(for_load))
        if for_bytes is None:
            return math.inf, None
        evicted = for_load + for_bytes
        return sum(self._get_added_price(slot, node) for slot in evicted), evicted

    def _cover(self, resource: _Resource, node: int, needed: float, priority: float, gone: set[int]) -> list[int] | None:
        """Return cheap slots of `node`, below `priority` and not `gone`, that free the amount `needed` of `resource`.

        Slots are taken in the order of their price per amount. One that would free all the rest is only noted as a way
        to finish, because several smaller ones may be cheaper.
        """
        if needed <= 0:
            return []
        taken: list[int] = []
        taken_price = 0.0
        max_endings = _MAX_ALTERNATIVES if priority < math.inf else math.inf  # Ejections are too many for a full search.
        endings: list[tuple[float, float, int, int]] = []  # (total price, amount, number of taken slots, last slot)
        for slot in resource.queues[node]:
            self._steps += 1
            if self._priorities[slot] >= priority or slot in gone:
                continue
            amount = resource.amounts[slot]
            price = self._get_added_price(slot, node)
            if amount < needed:
                taken.append(slot)
                taken_price += price
                needed -= amount
            else:
                endings.append((taken_price + price, amount, len(taken), slot))
                if len(endings) == max_endings:
                    break
        if not endings:
            return None
        _, _, count, last = min(endings)
        return [*taken[:count], last]

    def _get_added_price(self, slot: int, node: int) -> float:
        """Return what it adds to the price to evict `slot` from `node`: nothing if the slot has already moved.

        While the search is stuck, the slot's priority stands in for its price.
        """
        if self._is_stuck:
            return self._priorities[slot]
        return self._problem.prices[slot] if self._problem.homes[slot] == node else 0.0

    def _evict(self, slots: Iterable[int]) -> None:
        for slot in slots:
            self._origins.setdefault(slot, self.placement[slot])
            self._remove(slot)
            heappush(self._pool, (-max(self._priorities[slot], _LIGHT_SLOT), slot))

    def _add(self, slot: int, node: int) -> None:
        self.placement[slot] = node
        self._load.add(slot, node)
        self._bytes.add(slot, node)

    def _remove(self, slot: int) -> None:
        node = self.placement.pop(slot)
        self._load.remove(slot, node)
        self._bytes.remove(slot, node)
