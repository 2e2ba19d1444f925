"""How long calls took, as counts of times that are nearly alike. Both engines count here, the native one in the same memory.

Times below 64 ns have a count each; above it every doubling has 32 steps, so that a time is known to within 3 %.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate

_STEP_BITS = 5
_FINE_BITS = _STEP_BITS + 1
_LONGEST_BITS = 36
"""What takes longer than a minute counts as a minute. These three numbers are in `count_span` of native/requests.c too."""
_BUCKET_COUNT = (_LONGEST_BITS - _FINE_BITS + 2) << _STEP_BITS

_FIRST_LEVEL_NS = 1024
_NS_PER_USEC = 1000


def _get_bucket_index(ns: int) -> int:
    """Which count is that of this time."""
    shift = ns.bit_length() - _FINE_BITS
    return ns if shift <= 0 else (shift << _STEP_BITS) + (ns >> shift)


def _get_bucket_max_ns(place: int) -> int:
    """The longest time that is counted there."""
    shift = (place >> _STEP_BITS) - 1
    return place if shift <= 0 else ((place - (shift << _STEP_BITS) + 1) << shift) - 1


class LatencyHistogram:
    """The times of one command. `counts` keeps its place in memory: it is emptied, never replaced."""

    __slots__ = ("counts",)

    def __init__(self) -> None:
        self.counts = array("Q", bytes(8 * _BUCKET_COUNT))

    def add(self, ns: int, calls: int = 1) -> None:
        """So many calls took so long, each."""
        shift = ns.bit_length() - _FINE_BITS
        if ns >> _LONGEST_BITS:
            self.counts[-1] += calls
        else:  # As `_place` says it, without a call.
            self.counts[ns if shift <= 0 else (shift << _STEP_BITS) + (ns >> shift)] += calls

    def clear(self) -> None:
        """Forget all of it."""
        self.counts[:] = array("Q", bytes(8 * _BUCKET_COUNT))

    @property
    def total(self) -> int:
        return sum(self.counts)

    def compute_percentiles(self, wanted: Sequence[float]) -> list[int]:
        """For each percentage, in ns, the time within which so many of the calls were done. Empty when there were none."""
        sums = list(accumulate(self.counts))
        ranks = [max(1, int(percent / 100 * sums[-1] + 0.5)) for percent in wanted]
        return [_get_bucket_max_ns(bisect_left(sums, rank)) for rank in ranks] if sums[-1] else []

    def compute_cumulative_counts(self) -> dict[int, int]:
        """How many calls were done within 1, 2, 4 ... microseconds: those levels at which there are more than before."""
        sums = list(accumulate(self.counts))
        found: dict[int, int] = {}
        level, before = _FIRST_LEVEL_NS, 0
        while before < sums[-1]:
            done = sums[_get_bucket_index(level) - 1] if level < 1 << _LONGEST_BITS else sums[-1]
            if done > before:
                found[(level + (level >> 7) - 1) // _NS_PER_USEC] = before = done  # Named as real servers name them.
            level <<= 1
        return found
