"""Aggregate the samples of a time series by time bucket, for range queries and compaction rules."""

import math
from array import array
from bisect import bisect_left
from enum import IntEnum
from itertools import compress

from hashslot.node.native.choice import prefer_native
from hashslot.node.types.series.sample_chunks import Samples

type Sample = tuple[int, float]


class Aggregator(IntEnum):
    """The functions of a bucket's samples, numbered as in an RDB file and in `native/algorithms/samples.h`."""

    MIN = 1
    MAX = 2
    SUM = 3
    AVG = 4
    COUNT = 5
    FIRST = 6
    LAST = 7
    RANGE = 8
    STD_P = 9
    STD_S = 10
    VAR_P = 11
    VAR_S = 12
    TWA = 13

    @property
    def text(self) -> str:
        """The upper-case name that commands use, such as STD.P."""
        return self.name.replace("_", ".")


COUNT, SUM, SQUARES, MIN, MAX, FIRST, LAST = range(7)
"""The positions in a bucket's totals, from which every aggregator but TWA is computed."""
_NO_TOTALS = array("d", (0, 0, 0, math.inf, -math.inf, 0, 0))
_TOTAL_BY_AGGREGATOR: dict[int, int] = {
    Aggregator.MIN: MIN,
    Aggregator.MAX: MAX,
    Aggregator.SUM: SUM,
    Aggregator.COUNT: COUNT,
    Aggregator.FIRST: FIRST,
    Aggregator.LAST: LAST,
}


def find_bucket_start(timestamp: int, duration: int, alignment: int) -> int:
    """Return the start of the bucket that holds `timestamp`. It can be negative, and is then reported as 0."""
    return timestamp - (timestamp - alignment) % duration


def create_totals() -> array[float]:
    """Return a new array of running totals (count, sum, minimum and so on) for a time bucket without samples."""
    return _NO_TOTALS[:]


def add_to_totals(totals: array[float], value: float) -> None:
    """Update a time bucket's running `totals` (count, sum, minimum and so on) with a sample's `value`, in place."""
    if not totals[COUNT]:
        totals[FIRST] = value
    totals[COUNT] += 1
    totals[SUM] += value
    totals[SQUARES] += value * value
    if value < totals[MIN]:
        totals[MIN] = value
    if value > totals[MAX]:
        totals[MAX] = value
    totals[LAST] = value


def compute_aggregate(aggregator: int, totals: array[float]) -> float:
    """Return the result of `aggregator`, which is not TWA, for a bucket with at least one sample."""
    if (position := _TOTAL_BY_AGGREGATOR.get(aggregator)) is not None:
        return totals[position]
    if aggregator == Aggregator.RANGE:
        return totals[MAX] - totals[MIN]
    count, total = totals[COUNT], totals[SUM]
    mean = total / count
    if aggregator == Aggregator.AVG:
        return mean
    variance = (totals[SQUARES] - 2 * total * total / count + mean * mean * count) / count
    if variance < 0:  # a rounding error
        variance = 0.0
    if aggregator in (Aggregator.STD_S, Aggregator.VAR_S):
        variance = variance * count / (count - 1) if count > 1 else 0.0
    return math.sqrt(variance) if aggregator in (Aggregator.STD_P, Aggregator.STD_S) else variance


def _fold_samples(
    samples: Samples, aggregator: int, duration: int, alignment: int, start: int, totals: array[float], closed: Samples
) -> int:
    """Aggregate `samples`, which may ascend or descend, into time buckets, and return the start of the unfinished bucket.

    `start` and `totals` describe the bucket that is unfinished so far; `totals` is updated in place. A sample outside that
    bucket finishes it: the bucket's start and its aggregate are appended to `closed`.
    """
    for timestamp, value in zip(*samples, strict=True):
        if totals[COUNT] and not start <= timestamp < start + duration:
            closed[0].append(start)
            closed[1].append(compute_aggregate(aggregator, totals))
            totals[:] = _NO_TOTALS
        if not totals[COUNT]:
            start = find_bucket_start(timestamp, duration, alignment)
        add_to_totals(totals, value)
    return start


def _select_samples(samples: Samples, low: float, high: float) -> Samples:
    """Return the `samples` whose values are from `low` to `high`."""
    is_kept = [low <= value <= high for value in samples[1]]
    return array("q", compress(samples[0], is_kept)), array("d", compress(samples[1], is_kept))


def _integrate_samples(samples: Samples, start: int, end: int, area: float) -> float:
    """Return `area` plus the integral, by the trapezoidal rule, of the `samples` with indexes in `range(start, end)`."""
    timestamps, values = samples
    for index in range(start + 1, end):
        area += (values[index - 1] + values[index]) * (timestamps[index] - timestamps[index - 1]) / 2
    return area


fold_samples = prefer_native("fold_samples", _fold_samples)
select_samples = prefer_native("select_samples", _select_samples)
integrate_samples = prefer_native("integrate_samples", _integrate_samples)


def interpolate(before: Sample, after: Sample, timestamp: int) -> float:
    """Return the value at `timestamp` on the straight line between two samples."""
    return before[1] + (timestamp - before[0]) * (after[1] - before[1]) / (after[0] - before[0])


class WeightedAverage:
    """The time-weighted average (TWA) of a bucket: the area under the lines between samples, divided by its duration.

    Attributes:
        since: The timestamp at which the area begins.
        last: The sample at which it ends so far.
    """

    __slots__ = ("area", "last", "since")

    def __init__(self, start: int, before: Sample | None, first: Sample) -> None:
        """Create the time-weighted average of the bucket that begins at the timestamp `start`, with its `first` sample.

        `before` is the previous sample, in an earlier bucket, or None.
        """
        self.area = 0.0
        self.since = first[0] if before is None else start
        self.last = first if before is None else (start, interpolate(before, first, start))
        if before is not None:
            self.add(first)

    def add(self, sample: Sample) -> None:
        """Add the bucket's next `sample` to the time-weighted average, by the trapezoidal rule."""
        self.area += (self.last[1] + sample[1]) * (sample[0] - self.last[0]) / 2
        self.last = sample

    def extend(self, samples: Samples, start: int, end: int) -> None:
        """Add the bucket's next `samples`, those with indexes in `range(start, end)`, to the time-weighted average."""
        if start < end:
            self.add((samples[0][start], samples[1][start]))
            self.area = integrate_samples(samples, start, end, self.area)
            self.last = samples[0][end - 1], samples[1][end - 1]

    def compute(self, end: int, after: Sample | None) -> float:
        """Return the time-weighted average of this bucket, which ends at the timestamp `end`.

        `after` is the next sample, in a later bucket. If it is None, the average ends at the bucket's last sample.
        """
        area, (until, value) = self.area, self.last
        if after is not None:
            area += (value + interpolate(self.last, after, end)) * (end - until) / 2
            until = end
        return area / (until - self.since) if until > self.since else value


def _weigh_inner_buckets(samples: Samples, index: int, duration: int, alignment: int, closed: Samples) -> int:
    """Compute the time-weighted average of each bucket of the ascending `samples` from `index` on, except the last.

    Each bucket's start and average are appended to `closed`. Returns the index of the last bucket's first sample. The
    sample at `index` must be the first of its bucket, and `index` must not be 0.
    """
    timestamps, values = samples
    while True:
        start = find_bucket_start(timestamps[index], duration, alignment)
        stop = bisect_left(timestamps, start + duration, index)
        if stop == len(timestamps):
            return index
        average = WeightedAverage(start, (timestamps[index - 1], values[index - 1]), (timestamps[index], values[index]))
        average.extend(samples, index + 1, stop)
        closed[0].append(start)
        closed[1].append(average.compute(start + duration, (timestamps[stop], values[stop])))
        index = stop


weigh_inner_buckets = prefer_native("weigh_inner_buckets", _weigh_inner_buckets)
