"""Decide whether the keys of planned moves fit below their targets' `maxmemory`."""

from collections.abc import Mapping, Sequence

from msgspec import Struct

from hashslot.formats.quantities import format_bytes
from hashslot.gossip.ids import NodeId
from hashslot.placement.moves import Move


class NodeMemory(Struct, frozen=True):
    """A node's memory use and limit. The defaults describe a node without a limit."""

    used_bytes: int = 0
    max_bytes: int = 0
    policy: str = "noeviction"

    @property
    def refuses_writes_when_full(self) -> bool:
        """Whether the node has a limit, and evicts nothing to stay below it."""
        return self.max_bytes > 0 and self.policy == "noeviction"

    def has_room(self, size_bytes: float) -> bool:
        """Return whether the node can store `size_bytes` more within its `maxmemory`. Always true for a size of 0."""
        return not self.max_bytes or size_bytes <= max(0, self.max_bytes - self.used_bytes)


class Overflow(Struct, frozen=True):
    """A plan would take `node` to `peak_bytes`, which is above the limit in its `memory`."""

    node: NodeId
    memory: NodeMemory
    peak_bytes: int

    def stops_move(self, *, allows_eviction: bool) -> bool:
        """Return whether the plan must not run: the node would refuse writes, or would evict keys without permission."""
        return self.memory.refuses_writes_when_full or not allows_eviction

    def describe(self, name: str) -> str:
        """Return a message that the keys would exceed the `maxmemory` of the node `name`, and what the node would do.

        The message starts in lower case and has no full stop.
        """
        memory = self.memory
        outcome = "refuse writes" if memory.refuses_writes_when_full else f"evict keys ({memory.policy})"
        return (
            f"the keys will not fit on {name}: it would need about {format_bytes(self.peak_bytes)}, but its maxmemory "
            f"is {format_bytes(memory.max_bytes)}, so it would {outcome}"
        )


def find_overflows(
    moves: Sequence[Move], sizes_bytes: Sequence[float], memory: Mapping[NodeId, NodeMemory]
) -> list[Overflow]:
    """Return the target nodes that would exceed their `maxmemory` at some point if the slot `moves` ran in order.

    `sizes_bytes` has the size of the keys of each move.
    """
    growth = dict.fromkeys(memory, 0.0)
    peak_growth = growth.copy()
    for move, size in zip(moves, sizes_bytes, strict=True):
        growth[move.source] -= size
        growth[move.target] += size
        peak_growth[move.target] = max(peak_growth[move.target], growth[move.target])
    return [
        Overflow(node, memory[node], memory[node].used_bytes + round(peak))
        for node, peak in peak_growth.items()
        if not memory[node].has_room(peak)
    ]
