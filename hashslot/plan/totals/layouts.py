"""Divide the slots among shards as `hashslot cluster` would, and add up each shard's load. No I/O."""

from collections.abc import Sequence

from hashslot.cluster.slots import expand_ranges
from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.placement.layout import plan_layout
from hashslot.placement.moves import Move, SlotsByNode, apply_moves, plan_rebalance
from hashslot.placement.slot_loads import SlotLoads


def divide_evenly(shards: int) -> dict[NodeId, list[int]]:
    """Return the slots of "shard 1", "shard 2" and so on in a new cluster of `shards` shards."""
    planned = plan_layout([HostPort(str(index), 1) for index in range(shards)], 0, allow_few=True)
    return {NodeId(f"shard {index}"): expand_ranges([shard.slots]) for index, shard in enumerate(planned, 1)}


def name_shards(slots: SlotsByNode, count: int) -> list[NodeId]:
    """Return `count` names: the nodes that own `slots`, the other nodes there, and then unused names from "new1" on."""
    names = sorted(slots, key=lambda node: not slots[node])
    unused = (NodeId(f"new{number}") for number in range(1, count + 1))
    names += [name for name in unused if name not in names]
    return names[:count]


def plan_resize(slots: SlotsByNode, names: Sequence[NodeId]) -> list[Move]:
    """Return the fewest moves after which the nodes in `names`, some of which may be new, share all `slots` evenly."""
    everyone = {**dict.fromkeys(names, ()), **slots}
    return plan_rebalance(everyone, {node: float(node in names) for node in everyone}, threshold=0)


def plan_even_load(
    loads: SlotLoads, metric: str, slots: SlotsByNode, names: Sequence[NodeId], max_bytes: float | None
) -> list[Move]:
    """Return the moves after which the nodes in `names`, some of which may be new, share the `metric` of `slots` evenly.

    Raises: MoveError if a node would have more than `max_bytes`.
    """
    is_shrinking = any(owned and node not in names for node, owned in slots.items())
    remaining = apply_resize(slots, plan_resize(slots, names) if is_shrinking else (), names)
    return _list_moves(slots, apply_moves(remaining, loads.plan_moves(remaining, metric, max_bytes).moves))


def apply_resize(slots: SlotsByNode, moves: Sequence[Move], names: Sequence[NodeId]) -> dict[NodeId, list[int]]:
    """Return the `slots` of the nodes in `names` after `moves`."""
    after = apply_moves(slots, moves)
    return {node: after.get(node, []) for node in names}


def _list_moves(before: SlotsByNode, after: SlotsByNode) -> list[Move]:
    """Return the moves that lead directly from the slots of each node `before` to those `after`."""
    owners = {slot: node for node, owned in before.items() for slot in owned}
    moved: dict[tuple[NodeId, NodeId], list[int]] = {}
    for node, owned in after.items():
        for slot in owned:
            if owners[slot] != node:
                moved.setdefault((owners[slot], node), []).append(slot)
    return [Move(source, target, tuple(slots)) for (source, target), slots in moved.items()]


def compute_busiest_to_mean(slots: SlotsByNode, costs: Sequence[float]) -> float:
    """Return the load of the busiest node as a multiple of the mean, if each node has its `slots`."""
    loads = [sum(map(costs.__getitem__, owned)) for owned in slots.values()]
    return round(max(loads) * len(loads) / sum(loads), 4) if any(loads) else 1.0
