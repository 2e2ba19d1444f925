"""The hits, misses and evictions that the nodes of a cluster report, over the last few seconds. No I/O."""

import math
from collections import deque
from collections.abc import Collection
from typing import TYPE_CHECKING

from msgspec import Struct

from hashslot.formats.quantities import format_count

if TYPE_CHECKING:
    from hashslot.health.observed import ObservedNode

_WINDOW_S = 10.0
_Z_95 = 1.96
"""Half the width of a 95 % confidence interval, in standard errors."""


def compute_hit_rate(hits: int, misses: int) -> float | None:
    """Return the fraction of reads that were hits, or None if there was no read."""
    return round(hits / (hits + misses), 4) if hits + misses else None


class CacheMeasurement(Struct, frozen=True):
    """The hits among a load's reads, and the keys that all primaries hold. `is_full` says that all of them evict keys."""

    shards: int
    hits: int
    reads: int
    keys: int
    is_full: bool = True
    is_overloaded: bool = False

    @property
    def hit_rate(self) -> float:
        """The fraction of the reads that were hits."""
        return self.hits / self.reads

    @property
    def variance(self) -> float:
        """The sampling variance of `hit_rate`. As Agresti and Caffo propose, it adds a hit and a miss, so it is never 0."""
        rate = (self.hits + 1) / (self.reads + 2)
        return rate * (1 - rate) / (self.reads + 2)

    def __str__(self) -> str:
        """Return the hit rate and the number of shards, such as "61.5 % on 3 shards"."""
        return f"{self.hit_rate * 100:.1f} % on {format_count(self.shards, 'shard')}"


def judge_new_shard(before: CacheMeasurement, after: CacheMeasurement) -> str:
    """Return a sentence that says whether a new shard has raised the hit rate, or why the measurements cannot show that."""
    gain, margin = 100 * (after.hit_rate - before.hit_rate), 100 * _Z_95 * math.sqrt(before.variance + after.variance)
    change = f"{gain:+.1f} ± {margin:.1f} points"
    # A measurement that is overloaded or not yet full understates its hit rate, so only the second one may be either.
    if gain > margin and before.is_full and not before.is_overloaded:
        return f"Yes: {change}." if after.is_full and not after.is_overloaded else f"Yes: {change}, or more."
    if before.is_overloaded or after.is_overloaded:
        return "Unclear: the machine was overloaded."
    if not (before.is_full and after.is_full):
        return "Unclear: not every primary was full."
    return f"No: {change}." if gain < -margin else f"No measurable change: {change}."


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
        """Create a tracker of the nodes' cache hits, misses and evictions, with nothing recorded yet."""
        self._recent: deque[_CacheCounts] = deque()
        self._polled_s: dict[str, float] = {}
        self._limited: set[str] = set()
        """The nodes whose settings allow evictions."""
        self.eviction_count = 0
        """The number of keys that all nodes have evicted since they were first polled."""

    def on_node_stats(self, at_s: float, node: str, before: ObservedNode, after: ObservedNode) -> None:
        """Record the cache hits, misses and evictions of `node` between its INFO polls `before` and `after`.

        `at_s` is the time of the second poll.
        """
        (self._limited.add if after.can_evict else self._limited.discard)(node)
        counts = after.hits - before.hits, after.misses - before.misses, after.evictions - before.evictions
        if after.requests < before.requests or min(counts) < 0:  # The counters have started again.
            counts = after.hits, after.misses, after.evictions
        if at_s - self._polled_s.get(node, at_s) > _WINDOW_S:  # These reads are not recent, after missed polls.
            counts = 0, 0, counts[2]
        self._polled_s[node] = at_s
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
