"""Plan slot moves for resharding, rebalancing by weight and evacuating a node.

A plan moves no slot twice and no more slots than necessary. Planning is deterministic, so the plan that was displayed
is the one that runs, and an interrupted plan continues when it is computed again.
"""

from collections.abc import Iterable, Mapping, Sequence
from fractions import Fraction

from msgspec import Struct

from hashslot.cluster.slots import SlotRange, slots_to_ranges
from hashslot.gossip.ids import NodeId

SlotsByNode = Mapping[NodeId, Sequence[int]]
"""Primary -> its slots in ascending order. Includes primaries without slots."""


class MoveError(Exception):
    """The requested moves cannot be planned. The message says why and what to change."""


class Move(Struct, frozen=True):
    """A move of `slots`, in ascending order, from `source` to `target`."""

    source: NodeId
    target: NodeId
    slots: tuple[int, ...]

    @property
    def ranges(self) -> list[SlotRange]:
        """The slots to move, as a minimal list of inclusive (first, last) ranges."""
        return slots_to_ranges(self.slots)


def apply_moves(slots: SlotsByNode, moves: Iterable[Move]) -> dict[NodeId, list[int]]:
    """Return the `slots` of each node after `moves`."""
    owned = {node: set(own) for node, own in slots.items()}
    for move in moves:
        owned[move.source].difference_update(move.slots)
        owned.setdefault(move.target, set()).update(move.slots)
    return {node: sorted(own) for node, own in owned.items()}


def apportion_slots(total: int, weights: Mapping[NodeId, float], current: Mapping[NodeId, int]) -> dict[NodeId, int]:
    """Divide `total` slots among nodes in proportion to `weights`, and return each node's whole number of slots.

    Rounding minimizes the moves from the `current` counts. Nodes that already have more than their rounded-down share
    are rounded up first, then those with the largest remainder.

    Raises: MoveError if a weight is negative or all weights are 0.
    """
    exact_weights = {node: Fraction(weight) for node, weight in weights.items()}
    sum_of_weights = sum(exact_weights.values())
    if any(weight < 0 for weight in exact_weights.values()) or not sum_of_weights:
        raise MoveError("weights cannot be negative, and at least one node needs a weight above 0")
    exact = {node: total * weight / sum_of_weights for node, weight in exact_weights.items()}
    counts = {node: int(share) for node, share in exact.items()}
    fractional = [node for node in exact if exact[node] != counts[node]]
    fractional.sort(key=lambda node: (current.get(node, 0) <= counts[node], counts[node] - exact[node], node))
    for node in fractional[: total - sum(counts.values())]:
        counts[node] += 1
    return counts


def _pick_slots_to_move(slots: Sequence[int], count: int) -> list[int]:
    """Return the last `count` of `slots`. Giving away the last ones keeps a node's remaining slots in few ranges."""
    return list(slots[len(slots) - count :])


def _distribute_surplus(surplus: Mapping[NodeId, list[int]], wanted: Mapping[NodeId, int]) -> list[Move]:
    """Return moves that hand the `surplus` slots of each donor node to the nodes that need more.

    `wanted` maps each recipient to the number of slots that it needs. The two totals must be equal. The largest donors
    and recipients are matched first, which keeps the number of moves small.
    """
    moves = []
    donors = ((list(slots), node) for node, slots in surplus.items() if slots)
    sources = sorted(donors, key=lambda pair: (-len(pair[0]), pair[1]))
    targets = sorted(((count, node) for node, count in wanted.items() if count), key=lambda pair: (-pair[0], pair[1]))
    remaining = {node: count for count, node in targets}
    for slots, source in sources:
        for _, target in targets:
            count = min(remaining[target], len(slots))
            if count:
                moving, slots = slots[:count], slots[count:]
                remaining[target] -= count
                moves.append(Move(source, target, tuple(moving)))
    return moves


def plan_moves_to_counts(slots: SlotsByNode, counts: Mapping[NodeId, int]) -> list[Move]:
    """Return the fewest slot moves after which each node in `counts` owns `counts[node]` slots.

    `slots` maps each node to the slots that it owns now. Nodes that are not in `counts` are unaffected.

    Raises: MoveError if `counts` does not add up to the number of slots that those nodes own.
    """
    total = sum(len(slots[node]) for node in counts)
    if sum(counts.values()) != total:
        raise MoveError(f"the nodes own {total} slots, but the requested counts add up to {sum(counts.values())}")
    surplus = {node: _pick_slots_to_move(slots[node], max(0, len(slots[node]) - count)) for node, count in counts.items()}
    wanted = {node: max(0, count - len(slots[node])) for node, count in counts.items()}
    return _distribute_surplus(surplus, wanted)


def plan_rebalance(
    slots: SlotsByNode, weights: Mapping[NodeId, float], *, threshold: float = 2.0, use_empty: bool = False
) -> list[Move]:
    """Return the moves that give each primary a share of the slots proportional to its weight.

    Args:
        weights: The default weight is 1, and 0 empties a node.
        threshold: Nothing moves unless some node is more than this percentage off its share.
        use_empty: Include primaries without slots. Those listed in `weights` are always included.

    Raises: MoveError if no node would be left with slots.
    """
    participants = {node for node in slots if slots[node] or use_empty or node in weights}
    effective_weights = {node: weights.get(node, 1.0) for node in slots if node in participants}
    if not effective_weights:
        raise MoveError("no primary owns a slot: run `fix` to assign unowned slots")
    current = {node: len(slots[node]) for node in effective_weights}
    counts = apportion_slots(sum(current.values()), effective_weights, current)
    if not any(_exceeds_threshold(current[node], counts[node], threshold) for node in effective_weights):
        return []
    return plan_moves_to_counts(slots, counts)


def _exceeds_threshold(current: int, wanted: int, threshold: float) -> bool:
    """Return whether a `current` slot count differs from `wanted` by more than `threshold` percent, or only one of them
    is 0.
    """
    if not wanted or not current:
        return current != wanted
    return abs(current - wanted) * 100 > threshold * wanted


def plan_reshard(slots: SlotsByNode, sources: Sequence[NodeId], target: NodeId, count: int) -> list[Move]:
    """Return the moves that bring `count` slots to `target`, taken from the `sources` in proportion to their size.

    Raises: MoveError if the sources have fewer slots, or include the target.
    """
    if target in sources:
        raise MoveError("a node cannot be both source and target: remove it from --from")
    source_sizes = {node: len(slots[node]) for node in dict.fromkeys(sources) if slots[node]}
    total = sum(source_sizes.values())
    if count < 1 or count > total:
        raise MoveError(
            f"the source nodes own {total} slots: --slots must be between 1 and {total}"
            if total
            else "the source nodes own no slots"
        )
    # Pass no current counts: they would favour the largest nodes, which should give the most here.
    parts = apportion_slots(count, {node: float(number) for node, number in source_sizes.items()}, {})
    return [Move(node, target, tuple(_pick_slots_to_move(slots[node], part))) for node, part in parts.items() if part]


def plan_reshard_from_largest(slots: SlotsByNode, sources: Sequence[NodeId], target: NodeId, count: int) -> list[Move]:
    """Return the moves that bring `count` slots to `target`, and leave the `sources` as even as possible."""
    # Filling the emptiest of the negated sizes takes from the largest.
    negated_sizes = level_slot_counts({node: -len(slots[node]) for node in sources}, count)
    parts = {node: len(slots[node]) + negated_sizes[node] for node in sources}
    return [Move(node, target, tuple(_pick_slots_to_move(slots[node], part))) for node, part in parts.items() if part]


def plan_reshard_of_slots(slots: SlotsByNode, wanted: Iterable[int], target: NodeId) -> list[Move]:
    """Return the moves that bring the `wanted` slots to `target`, skipping those that `target` already owns.

    `slots` maps each node to the slots that it owns now.

    Raises: MoveError if a wanted slot has no owner.
    """
    remaining = set(wanted)
    moves = []
    for node, owned in slots.items():
        moving = tuple(slot for slot in owned if slot in remaining)
        remaining.difference_update(moving)
        if moving and node != target:
            moves.append(Move(node, target, moving))
    if remaining:
        raise MoveError(f"no node owns slot {min(remaining)}: run `fix` to assign unowned slots")
    return moves


def plan_evacuation(slots: SlotsByNode, *leaving: NodeId) -> list[Move]:
    """Return the moves that give away all slots of the nodes `leaving`, leaving the recipients as even as possible.

    The recipients are the other primaries that own slots or, if there are none, all other primaries.

    Raises: MoveError if there is no other primary.
    """
    staying = [node for node in slots if node not in leaving]
    others = [node for node in staying if slots[node]] or staying
    if not others:
        raise MoveError("there is no other primary to take its slots: add one first with `add-node`")
    surplus = {node: list(slots[node]) for node in leaving}
    counts = level_slot_counts({node: len(slots[node]) for node in others}, sum(map(len, surplus.values())))
    wanted = {node: counts[node] - len(slots[node]) for node in others}
    return _distribute_surplus(surplus, wanted)


def level_slot_counts(current: Mapping[NodeId, int], extra: int) -> dict[NodeId, int]:
    """Return each node's slot count after adding `extra` slots to the `current` counts, filling the emptiest nodes first."""
    order = sorted(current, key=lambda node: (current[node], node))
    counts = dict(current)
    for filled in range(1, len(order) + 1):
        below = order[:filled]
        top = current[order[filled]] if filled < len(order) else None
        capacity = None if top is None else sum(top - counts[node] for node in below)
        if capacity is None or capacity >= extra:
            total = sum(counts[node] for node in below) + extra
            for index, node in enumerate(below):
                counts[node] = total // filled + (index < total % filled)
            return counts
    return counts
