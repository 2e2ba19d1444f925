"""Divide the slots among shards as `hashslot cluster` would, and add up each shard's load. No I/O."""

from collections.abc import Iterable, Mapping, Sequence

from hashslot.cluster.slots import expand_ranges
from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.placement.layout import plan_layout
from hashslot.placement.moves import Move, SlotsByNode, plan_rebalance


def divide_evenly(shards: int) -> dict[NodeId, list[int]]:
    """Return the slots of "shard 1", "shard 2" and so on in a new cluster of `shards` shards."""
    planned = plan_layout([HostPort(str(index), 1) for index in range(shards)], 0, allow_few=True)
    return {NodeId(f"shard {index}"): expand_ranges([shard.slots]) for index, shard in enumerate(planned, 1)}


def plan_resize(slots: SlotsByNode, names: Sequence[NodeId]) -> list[Move]:
    """Return the fewest moves after which the nodes in `names`, some of which may be new, share all `slots` evenly."""
    everyone = {**dict.fromkeys(names, ()), **slots}
    return plan_rebalance(everyone, {node: float(node in names) for node in everyone}, threshold=0)


def apply_moves(slots: SlotsByNode, moves: Iterable[Move]) -> dict[NodeId, list[int]]:
    """Return the `slots` of each node after `moves`."""
    owned = {node: set(own) for node, own in slots.items()}
    for move in moves:
        owned[move.source].difference_update(move.slots)
        owned.setdefault(move.target, set()).update(move.slots)
    return {node: sorted(own) for node, own in owned.items()}


def list_moves(before: SlotsByNode, after: SlotsByNode) -> list[Move]:
    """Return the moves that lead directly from the slots of each node `before` to those `after`."""
    owners = {slot: node for node, owned in before.items() for slot in owned}
    moved: dict[tuple[NodeId, NodeId], list[int]] = {}
    for node, owned in after.items():
        for slot in owned:
            if owners[slot] != node:
                moved.setdefault((owners[slot], node), []).append(slot)
    return [Move(source, target, tuple(slots)) for (source, target), slots in moved.items()]


def sum_costs(slots: Iterable[int], costs: Sequence[float]) -> float:
    """Return the sum of the `costs` of `slots`."""
    return sum(map(costs.__getitem__, slots))


def compute_busiest_to_mean(slots: Mapping[NodeId, Sequence[int]], costs: Sequence[float]) -> float:
    """Return the load of the busiest node as a multiple of the mean, if each node has its `slots`."""
    loads = [sum_costs(owned, costs) for owned in slots.values()]
    return round(max(loads) * len(loads) / sum(loads), 4) if any(loads) else 1.0
