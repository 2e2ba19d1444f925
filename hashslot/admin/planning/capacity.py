"""Decide whether the keys of planned moves fit below their targets' `maxmemory`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct

from hashslot.admin.planning.moves import Move
from hashslot.gossip.ids import NodeId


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
        """Return whether `size_bytes` more would stay within the limit. A size of 0 fits even on a node that is full."""
        return not self.max_bytes or size_bytes <= max(0, self.max_bytes - self.used_bytes)


class Overflow(Struct, frozen=True):
    """A plan would take `node` to `peak_bytes`, which is above the limit in its `memory`."""

    node: NodeId
    memory: NodeMemory
    peak_bytes: int

    def describe(self, name: str) -> str:
        """Return a sentence, without a capital or a full stop, about the overflow of the node called `name`."""
        memory = self.memory
        outcome = "refuse writes" if memory.refuses_writes_when_full else f"evict keys ({memory.policy})"
        return (
            f"the keys will not fit on {name}: it would need about {self.peak_bytes / 2**20:,.1f} MB, but its maxmemory "
            f"is {memory.max_bytes / 2**20:,.1f} MB, so it would {outcome}"
        )


def find_overflows(
    moves: Sequence[Move], sizes_bytes: Sequence[float], memory: Mapping[NodeId, NodeMemory]
) -> list[Overflow]:
    """Return the targets that exceed their limit at some point while `moves` run in order.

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
