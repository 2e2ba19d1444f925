"""Latency histograms of commands and commits. The Python and native engines update the same counters in memory.

Durations below 64 ns have one bucket each. Above that, every power of two has 32 buckets, which gives a precision of
3%.
"""

from array import array
from bisect import bisect_left
from collections.abc import Sequence
from functools import cache
from itertools import accumulate

from hashslot.node.native.boundary import shared_constant
from hashslot.node.native.choice import prefer_native

_STEP_BITS = shared_constant("HISTOGRAM_STEP_BITS", 5)
_FINE_BITS = _STEP_BITS + 1
_LONGEST_BITS = shared_constant("HISTOGRAM_LONGEST_BITS", 36)
"""Longer durations (over a minute) share the last bucket."""
_BUCKET_COUNT = (_LONGEST_BITS - _FINE_BITS + 2) << _STEP_BITS

_FIRST_LEVEL_NS = 1024
_NS_PER_USEC = 1000


def _get_bucket_index(ns: int) -> int:
    """Return the index of the bucket that counts a duration of `ns`."""
    shift = ns.bit_length() - _FINE_BITS
    return ns if shift <= 0 else (shift << _STEP_BITS) + (ns >> shift)


@cache
def _get_bucket_max_ns(index: int) -> int:
    """Return the longest duration that falls into bucket `index`."""
    shift = (index >> _STEP_BITS) - 1
    return index if shift <= 0 else ((index - (shift << _STEP_BITS) + 1) << shift) - 1


def _find_percentile_buckets(histogram: LatencyHistogram, percentiles: Sequence[float]) -> list[int]:
    """Return the index of the bucket of each of `percentiles`, or an empty list if `histogram` is empty."""
    sums = list(accumulate(histogram.counts))
    return [bisect_left(sums, max(1, int(percent / 100 * sums[-1] + 0.5))) for percent in percentiles] if sums[-1] else []


find_percentile_buckets = prefer_native("find_percentile_buckets", _find_percentile_buckets)


class LatencyHistogram:
    """The latency histogram of one command, or of commits.

    The native engine points into `counts`, so it is cleared in place, never replaced.
    """

    __slots__ = ("counts",)

    def __init__(self) -> None:
        """Create an empty histogram of durations, with logarithmic buckets."""
        self.counts = array("Q", bytes(8 * _BUCKET_COUNT))

    def add(self, ns: int, calls: int = 1) -> None:
        """Record `calls` calls that took `ns` each."""
        shift = ns.bit_length() - _FINE_BITS
        if ns >> _LONGEST_BITS:
            self.counts[-1] += calls
        else:  # `_get_bucket_index`, inlined.
            self.counts[ns if shift <= 0 else (shift << _STEP_BITS) + (ns >> shift)] += calls

    def clear(self) -> None:
        """Reset all buckets to zero."""
        self.counts[:] = array("Q", bytes(8 * _BUCKET_COUNT))

    @property
    def total(self) -> int:
        """The number of recorded calls."""
        return sum(self.counts)

    def compute_percentiles(self, wanted: Sequence[float]) -> list[int]:
        """Return the duration in ns at each percentile in `wanted`, or an empty list if no calls were recorded."""
        return list(map(_get_bucket_max_ns, find_percentile_buckets(self, wanted)))

    def compute_cumulative_counts(self) -> dict[int, int]:
        """Return `{microseconds: calls that finished within that time}` for limits that double from 1 microsecond.

        Limits that add no calls are omitted. This is the format of LATENCY HISTOGRAM.
        """
        sums = list(accumulate(self.counts))
        counts: dict[int, int] = {}
        level, before = _FIRST_LEVEL_NS, 0
        while before < sums[-1]:
            done = sums[_get_bucket_index(level) - 1] if level < 1 << _LONGEST_BITS else sums[-1]
            if done > before:
                counts[(level + (level >> 7) - 1) // _NS_PER_USEC] = before = done  # Same labels as in Redis.
            level <<= 1
        return counts
