"""Filter, aggregate and format the samples of a time series, a chunk at a time so that a query can be suspended. No I/O."""

import heapq
import math
from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from itertools import compress, groupby
from operator import itemgetter

from hashslot.node.commands.time_series.options import RangeQuery, build_error
from hashslot.node.native.choice import prefer_native
from hashslot.node.protocol.resp import EncodedReply
from hashslot.node.protocol.steps import Steps
from hashslot.node.text.numbers import format_double
from hashslot.node.types.series.sample_buckets import (
    COUNT,
    Aggregator,
    Sample,
    WeightedAverage,
    add_to_totals,
    compute_aggregate,
    create_totals,
    find_bucket_start,
    fold_samples,
    interpolate,
    select_samples,
    weigh_inner_buckets,
)
from hashslot.node.types.series.sample_chunks import (
    TIMESTAMP_MAX,
    Samples,
    count_samples,
    create_chunk,
    create_samples,
    summarize_chunk,
)
from hashslot.node.types.series.time_series import TimeSeries, find_sample, read_samples

EMPTY_BUCKETS_MAX = 1_000_000
"""The most buckets that a query with EMPTY may span on one node. Other replies are no larger than the data."""
_RUN_SAMPLES = 256
_QUICK_CHUNKS_MAX, _QUICK_SAMPLES_MAX = 4, 512
_PLAIN_DIGITS_MAX = 16
_MIRRORED = {Aggregator.FIRST: Aggregator.LAST, Aggregator.LAST: Aggregator.FIRST}


class SeriesRange:
    """The result of a query for one series, as that was when this object was created."""

    def __init__(self, series: TimeSeries, query: RangeQuery, latest: Sample | None) -> None:
        """Create an iterable over the result of the range `query`, based on a snapshot of `series`.

        `latest` is the sample for the LATEST option: the unfinished compaction bucket of the source series. It counts as
        the last sample.
        """
        self._query, self._retained_since = query, series.retained_since
        self._start = max(query.start, self._retained_since)
        self._chunks = series.snapshot_chunks(self._start, query.end)
        if latest is not None:
            self._chunks.append(create_chunk(*latest))

    @property
    def is_quick(self) -> bool:
        """Whether the result is so small and quick to compute that the query need not be able to pause."""
        query = self._query
        if query.has_empty or query.timestamps or query.aggregator is Aggregator.TWA:
            return False
        return len(self._chunks) <= _QUICK_CHUNKS_MAX and count_samples(self._chunks) <= _QUICK_SAMPLES_MAX

    def count_spanned_buckets(self) -> int:
        """Return the most buckets that the result can have because of EMPTY; without that option, 0."""
        query, chunks = self._query, self._chunks
        if not query.has_empty or not chunks:
            return 0
        span = min(query.end, summarize_chunk(chunks[-1])[1]) - max(self._start, summarize_chunk(chunks[0])[0])
        return min(query.count, max(span, 0) // query.duration + 1)

    def __iter__(self) -> Iterator[Samples]:
        """Yield the result of the range query in (timestamps, values) batches.

        Each batch is quick to compute, and may be empty.
        """
        query = self._query
        if query.aggregator is None:
            runs = self._read(query.is_reverse)
        elif query.aggregator is Aggregator.TWA:
            runs = _reverse(self._weigh()) if query.is_reverse else self._weigh()
        else:
            runs = _fold(self._read(query.is_reverse), query.aggregator, query)
        if query.has_empty:
            runs = self._fill_gaps(runs)
        remaining = query.count
        for timestamps, values in runs:
            del timestamps[remaining:], values[remaining:]
            if timestamps and (query.bucket_offset or timestamps[0] < 0 or timestamps[-1] < 0):
                timestamps = array("q", [min(max(start, 0) + query.bucket_offset, TIMESTAMP_MAX) for start in timestamps])
            yield timestamps, values
            remaining -= len(timestamps)
            if not remaining:
                return

    def _read(self, is_reverse: bool) -> Iterator[Samples]:
        """Yield the samples within the range that pass its filters."""
        wanted, bounds = self._query.timestamps, self._query.value_bounds
        start, end = self._start, self._query.end
        if wanted:
            start, end = max(start, min(wanted)), min(end, max(wanted))
        for samples in read_samples(self._chunks, start, end, is_reverse):
            if wanted:
                samples = _select(samples, [timestamp in wanted for timestamp in samples[0]])
            if bounds:
                samples = select_samples(samples, *bounds)
            yield samples

    def _find_before(self, timestamp: int) -> Sample | None:
        """Return the last retained sample before `timestamp`, whatever the range and its filters."""
        return find_sample(self._chunks, self._retained_since, timestamp - 1, is_last=True)

    def _find_after(self, timestamp: int) -> Sample | None:
        """Return the first retained sample after `timestamp`, whatever the range and its filters."""
        return find_sample(self._chunks, max(timestamp + 1, self._retained_since), TIMESTAMP_MAX)

    def _weigh(self) -> Iterator[Samples]:
        """Yield the time-weighted average of each bucket that has samples, in ascending order."""
        query, average, start, end = self._query, None, 0, 0
        for run in self._read(is_reverse=False):
            (timestamps, values), closed, index = run, create_samples(), 0
            while index < len(timestamps):
                if average is not None and timestamps[index] < end:
                    stop = bisect_left(timestamps, end, index)
                    average.extend(run, index, stop)
                    index = stop
                    continue
                before = None if average is None else average.last
                if average is not None:
                    closed[0].append(start)
                    closed[1].append(average.compute(end, (timestamps[index], values[index])))
                if index:
                    index = weigh_inner_buckets(run, index, query.duration, query.alignment, closed)
                    before = timestamps[index - 1], values[index - 1]
                start = find_bucket_start(timestamps[index], query.duration, query.alignment)
                since, end = max(start, query.start), start + query.duration
                average = WeightedAverage(since, before or self._find_before(since), (timestamps[index], values[index]))
                index += 1
            yield closed
        if average is not None:
            value = average.compute(min(end, query.end), self._find_after(min(end - 1, query.end)))
            yield array("q", (start,)), array("d", (value,))

    def _fill_gaps(self, runs: Iterable[Samples]) -> Iterator[Samples]:
        """Yield the batches of aggregated buckets `runs`, with the empty buckets between them filled in (the EMPTY option).

        For a time-weighted average, the empty buckets at both ends of the range are added too.
        """
        query = self._query
        step = -query.duration if query.is_reverse else query.duration
        expected, stop, previous = None, None, math.nan
        if query.aggregator is Aggregator.TWA and self._chunks:
            first = self._find_after(-1)
            bounds = max(self._start, first[0] if first else 0), min(query.end, summarize_chunk(self._chunks[-1])[1])
            if first and bounds[0] <= bounds[1]:
                starts = [find_bucket_start(bound, query.duration, query.alignment) for bound in bounds]
                expected, stop = reversed(starts) if query.is_reverse else starts
        for run in _split(runs):
            if run[0] and expected in (None, run[0][0]) and run[0][-1] - run[0][0] == step * (len(run[0]) - 1):
                expected, previous = run[0][-1] + step, run[1][-1]
                yield run
                continue
            filled = create_samples()
            for start, value in zip(*run, strict=True):
                if expected is not None and expected != start:
                    yield filled
                    repeated = value if query.mirrors_forward else previous
                    yield from self._generate_empty(range(expected, start, step), repeated)
                    filled = create_samples()
                filled[0].append(start)
                filled[1].append(value)
                expected, previous = start + step, value
            yield filled
        if expected is not None and stop is not None:
            yield from self._generate_empty(range(expected, stop + step, step), previous)

    def _generate_empty(self, starts: range, previous: float) -> Iterator[Samples]:
        """Yield, in batches, the samples that the EMPTY option reports for the consecutive empty buckets at `starts`.

        `previous` is the value of the bucket before them, which the LAST aggregator repeats.
        """
        query, before, after = self._query, None, None
        if query.aggregator is Aggregator.TWA and starts:
            low, high = sorted((starts[0], starts[-1]))
            before = self._find_before(max(low, query.start))
            after = self._find_after(min(high + query.duration - 1, query.end))
        is_zero = query.aggregator in (Aggregator.SUM, Aggregator.COUNT)
        value = 0.0 if is_zero else previous if query.aggregator is Aggregator.LAST else math.nan
        while run := starts[:_RUN_SAMPLES]:
            starts = starts[_RUN_SAMPLES:]
            values = array("d", (value,)) * len(run)
            if before and after:
                for index, start in enumerate(run):
                    since, until = max(start, query.start), min(start + query.duration, query.end)
                    values[index] = (interpolate(before, after, since) + interpolate(before, after, until)) / 2
            yield array("q", run), values


def check_spanned_buckets(count: int) -> None:
    """Raise CommandError if `count` buckets are too many for a query with EMPTY."""
    if count > EMPTY_BUCKETS_MAX:
        raise build_error(f"EMPTY spans more than {EMPTY_BUCKETS_MAX} buckets. Use COUNT, or a longer bucket duration")


def _select(samples: Samples, is_kept: list[bool]) -> Samples:
    """Return the `samples` for which `is_kept` is true."""
    return array("q", compress(samples[0], is_kept)), array("d", compress(samples[1], is_kept))


def _split(runs: Iterable[Samples]) -> Iterator[Samples]:
    """Split the sample batches `runs` into batches that are small enough for a Python loop to process quickly."""
    for timestamps, values in runs:
        for start in range(0, len(timestamps) or 1, _RUN_SAMPLES):
            yield timestamps[start : start + _RUN_SAMPLES], values[start : start + _RUN_SAMPLES]


def _reverse(runs: Iterable[Samples]) -> Iterator[Samples]:
    """Yield the samples in the batches `runs` in reverse order.

    All batches must be read first. An empty batch is yielded for each one read, so that the query can be suspended.
    """
    collected = []
    for run in runs:
        collected.append(run)
        yield create_samples()
    for timestamps, values in reversed(collected):
        yield timestamps[::-1], values[::-1]


def _fold(runs: Iterable[Samples], aggregator: Aggregator, query: RangeQuery) -> Iterator[Samples]:
    """Aggregate the sample batches `runs` into the time buckets of `query`, and yield batches of (starts, aggregates).

    Buckets without samples are left out.
    """
    if query.mirrors_forward:
        aggregator = _MIRRORED.get(aggregator, aggregator)
    start, totals = 0, create_totals()
    for run in runs:
        closed = create_samples()
        start = fold_samples(run, aggregator, query.duration, query.alignment, start, totals, closed)
        yield closed
    if totals[COUNT]:
        yield array("q", (start,)), array("d", (compute_aggregate(aggregator, totals),))


def reduce_series(
    members: Iterable[tuple[Iterable[int], Iterable[float]]], reducer: Aggregator, query: RangeQuery
) -> Iterator[Samples]:
    """Combine the samples of the series `members` with `reducer` at each timestamp (REDUCE), and yield them in batches.

    NaN values are ignored.
    """
    merged = heapq.merge(*[zip(*samples, strict=True) for samples in members], key=itemgetter(0), reverse=query.is_reverse)
    run, work = create_samples(), 0
    for number, (timestamp, samples) in enumerate(groupby(merged, itemgetter(0))):
        if number == query.count:
            break
        totals = create_totals()
        for _, value in samples:
            if not math.isnan(value):
                add_to_totals(totals, value)
            work += 1
            if not work % _RUN_SAMPLES:
                yield run
                run = create_samples()
        run[0].append(timestamp)
        run[1].append(compute_aggregate(reducer, totals) if totals[COUNT] else math.nan)
    yield run


# Replies --------------------------------------------------------------------------------------------------------------


def _format_value(value: float) -> bytes:
    """Return `value` as RedisTimeSeries writes it in RESP2: with an exponent, as in 2.5E-1, below 1 and from 1E16."""
    if not math.isfinite(value):
        return b"NaN" if math.isnan(value) else b"Infinity" if value > 0 else b"-Infinity"
    text = format_double(value)
    if not value:
        return text
    mantissa, _, exponent_text = text.lstrip(b"-").partition(b"e")
    whole, _, fraction = mantissa.partition(b".")
    digits = (whole + fraction).lstrip(b"0")
    exponent = int(exponent_text or 0) + len(digits) - len(fraction) - 1
    digits = digits.rstrip(b"0")
    is_plain = 0 <= exponent < _PLAIN_DIGITS_MAX
    point = exponent + 1 if is_plain else 1
    text = digits[:point].ljust(point, b"0") + (b"." + digits[point:] if digits[point:] else b"")
    return b"%s%s%s" % (b"-" if value < 0 else b"", text, b"" if is_plain else b"E%d" % exponent)


def _format_samples(timestamps: array[int], values: array[float], resp: int) -> bytes | None:
    """Encode the samples as consecutive [timestamp, value] arrays in RESP version `resp`.

    The native version of this function may return None instead.
    """
    form, format_value = (b"*2\r\n:%d\r\n,%s\r\n", format_double) if resp == 3 else (b"*2\r\n:%d\r\n+%s\r\n", _format_value)
    return b"".join([form % sample for sample in zip(timestamps, map(format_value, values), strict=True)])


_format_samples_quickly = prefer_native("format_samples", _format_samples)


def encode_sample(sample: Sample | None, resp: int) -> EncodedReply:
    """Return the reply of TS.GET for `sample`, in the protocol version `resp`."""
    if sample is None:
        return EncodedReply(b"*0\r\n")
    return EncodedReply(_encode_run((array("q", sample[:1]), array("d", sample[1:])), resp))


def _encode_run(run: Samples, resp: int) -> bytes:
    """Encode the batch of samples `run` as consecutive [timestamp, value] arrays in RESP version `resp`."""
    return _format_samples_quickly(*run, resp) or _format_samples(*run, resp) or b""


def encode_at_once(runs: Iterable[Samples], resp: int) -> EncodedReply:
    """Return the array of the few samples in `runs`, in the protocol version `resp`."""
    text, count = b"", 0
    for run in runs:
        text += _encode_run(run, resp)
        count += len(run[0])
    return EncodedReply(b"*%d\r\n%b" % (count, text))


def encode_samples(runs: Iterable[Samples], resp: int) -> Steps[EncodedReply]:
    """Return the array of all samples in `runs`, in the protocol version `resp`."""
    parts, count = [b""], 0
    for run in runs:
        count += len(run[0])
        for part in _split((run,)) if len(run[0]) > _RUN_SAMPLES else (run,):
            parts.append(_encode_run(part, resp))
            yield None
    parts[0] = b"*%d\r\n" % count
    return EncodedReply(b"".join(parts))
