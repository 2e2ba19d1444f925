"""The hits, misses and evictions that the nodes of a cluster report, over the last few seconds. No I/O."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from typing import TYPE_CHECKING

from msgspec import Struct

if TYPE_CHECKING:
    from hashslot.lab.samples import NodeStats

_WINDOW_S = 10.0


def compute_hit_rate(hits: int, misses: int) -> float | None:
    """Return the fraction of reads that were hits, or None if there was no read."""
    return round(hits / (hits + misses), 4) if hits + misses else None


class _CacheCounts(Struct, frozen=True):
    """The changes of one node's counters between two polls, the later of which was at `at_s`."""

    at_s: float
    node: str
    hits: int
    misses: int
    evictions: int


class CacheTracker:
    """Sums up the changes of the nodes' counters, so that neither a restart nor an earlier load distorts the result."""

    def __init__(self) -> None:
        """Start without any count."""
        self._recent: deque[_CacheCounts] = deque()
        self._limited: set[str] = set()
        """The nodes whose settings allow evictions."""
        self.eviction_count = 0
        """The number of keys that all nodes have evicted since they were first polled."""

    def on_node_stats(self, at_s: float, node: str, before: NodeStats, after: NodeStats) -> None:
        """Record two consecutive polls of the node with ID `node`, the second at `at_s`."""
        (self._limited.add if after.can_evict else self._limited.discard)(node)
        counts = after.hits - before.hits, after.misses - before.misses, after.evictions - before.evictions
        if after.requests < before.requests or min(counts) < 0:  # The counters have started again.
            counts = after.hits, after.misses, after.evictions
        self._recent.append(_CacheCounts(at_s, node, *counts))
        self.eviction_count += counts[2]
        while self._recent[0].at_s <= at_s - _WINDOW_S:
            self._recent.popleft()

    @property
    def hit_rate(self) -> float | None:
        """The fraction of all clients' recent reads that were hits, or None if there was no read."""
        return compute_hit_rate(sum(each.hits for each in self._recent), sum(each.misses for each in self._recent))

    @property
    def can_evict(self) -> bool:
        """Whether the settings of any node allow evictions."""
        return bool(self._limited)

    @property
    def evicting(self) -> Collection[str]:
        """The IDs of the nodes that have evicted keys recently, and still may."""
        return {each.node for each in self._recent if each.evictions} & self._limited
