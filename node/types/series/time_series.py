"""Time series: samples in ascending order of their timestamps, with labels, a retention period and compaction rules."""

import copy
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from enum import IntEnum

from hashslot.node.types.series.labels import LABEL_INDEX, Label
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
)
from hashslot.node.types.series.sample_chunks import (
    TIMESTAMP_MAX,
    Chunk,
    Samples,
    append_sample,
    count_samples,
    create_chunk,
    create_samples,
    decode_chunk,
    encode_chunk,
    summarize_chunk,
)

DEFAULT_CHUNK_BYTES = 4096
CHUNK_BYTES_MIN, CHUNK_BYTES_MAX = 48, 1 << 20
CHUNK_SAMPLES_MAX = 16385
"""The most samples that RedisTimeSeries fits into a default chunk. None holds more, as each is decoded at once."""
RAW_SAMPLE_BYTES = 16
LARGE_CHUNK_BYTES = 1024
CHUNK_OVERHEAD_BYTES = 96
"""A large chunk leaves this much for its own header and Python's, so that it fits into an allocation of the chunk size."""
_RUN_SAMPLES = 2048
_NO_BIT_LIMIT = (1 << 31) - 1


class DuplicatePolicy(IntEnum):
    """The handling of a second value for one timestamp, numbered as in an RDB file. UNSET acts as BLOCK."""

    UNSET = 0
    BLOCK = 1
    LAST = 2
    FIRST = 3
    MIN = 4
    MAX = 5
    SUM = 6

    def resolve(self, old: float, new: float) -> float | None:
        """Return the value to store when a timestamp with the value `old` gets the value `new`, or None to refuse it."""
        return (None, None, new, old, min(old, new), max(old, new), old + new)[self]


NO_POLICY, KEEP_LAST = DuplicatePolicy.UNSET, DuplicatePolicy.LAST
"""For code that runs for each sample: looking up a member of an enum takes as long as a call."""


def _get_first_timestamp(chunk: Chunk) -> int:
    """Return the timestamp of the first sample of `chunk`."""
    return summarize_chunk(chunk)[0]


def _get_last_timestamp(chunk: Chunk) -> int:
    """Return the timestamp of the last sample of `chunk`."""
    return summarize_chunk(chunk)[1]


def _find_overlap(chunks: Sequence[Chunk], start: int, end: int) -> tuple[int, int]:
    """Return the bounds of the slice of `chunks` that can hold samples from `start` to `end`, inclusive."""
    return bisect_left(chunks, start, key=_get_last_timestamp), bisect_right(chunks, end, key=_get_first_timestamp)


def read_samples(chunks: Sequence[Chunk], start: int, end: int, is_reverse: bool = False) -> Iterator[Samples]:
    """Yield the samples of `chunks` from timestamp `start` to `end`, inclusive, in non-empty (timestamps, values) batches.

    The first batch comes from one chunk, because many callers need no more. Unless `is_reverse`, later batches grow to a
    few thousand samples.
    """
    low, high = _find_overlap(chunks, start, end)
    wanted_count = 0
    while low < high:
        timestamps, values = decode_chunk(chunks[high - 1 if is_reverse else low])
        low, high = (low, high - 1) if is_reverse else (low + 1, high)
        while not is_reverse and low < high and len(timestamps) < wanted_count:
            more = decode_chunk(chunks[low])
            timestamps += more[0]
            values += more[1]
            low += 1
        wanted_count = min(4 * len(timestamps), _RUN_SAMPLES)
        if timestamps[0] < start or timestamps[-1] > end:
            wanted = slice(bisect_left(timestamps, start), bisect_right(timestamps, end))
            timestamps, values = timestamps[wanted], values[wanted]
        if is_reverse:
            timestamps.reverse()
            values.reverse()
        if timestamps:
            yield timestamps, values


def find_sample(chunks: Sequence[Chunk], start: int, end: int, is_last: bool = False) -> Sample | None:
    """Return the first sample of `chunks` from `start` to `end`, or the last if `is_last`. Return None if there is none."""
    found = next(read_samples(chunks, start, end, is_last), None)
    return None if found is None else (found[0][0], found[1][0])


class Rule:
    """A compaction rule, which aggregates each bucket of its source into one sample of the series at `destination`.

    Attributes:
        bucket_start: The start of the open bucket, which holds the newest sample. None until a sample arrives.
        totals: Those of the open bucket.
        weighted: Its time-weighted average, if that is the aggregator.
    """

    __slots__ = ("aggregator", "alignment", "bucket_start", "destination", "duration", "totals", "weighted")

    def __init__(self, destination: bytes, aggregator: Aggregator, duration: int, alignment: int) -> None:
        """Create a compaction rule that aggregates each time bucket into one sample of the series at `destination`.

        The rule has no current bucket until a sample arrives.
        """
        self.destination, self.aggregator, self.duration, self.alignment = destination, aggregator, duration, alignment
        self.bucket_start: int | None = None
        self.totals = create_totals()
        self.weighted: WeightedAverage | None = None

    def find_bucket(self, timestamp: int) -> int:
        """Return the start of the bucket that holds `timestamp`, which can be negative."""
        return find_bucket_start(timestamp, self.duration, self.alignment)

    def add(self, sample: Sample) -> Sample | None:
        """Add the source series' newest `sample` to this compaction rule's current bucket.

        If `sample` starts a new bucket, returns the previous bucket's aggregate for the destination series, and otherwise
        None.
        """
        closed, start = None, self.find_bucket(sample[0])
        if start != self.bucket_start:
            closed = self.compute(sample)
            self.bucket_start, self.totals = start, create_totals()
            if self.aggregator is Aggregator.TWA:
                self.weighted = WeightedAverage(max(start, 0), self.weighted.last if self.weighted else None, sample)
        elif self.weighted is not None:
            self.weighted.add(sample)
        add_to_totals(self.totals, sample[1])
        return closed

    def compute(self, after: Sample | None = None) -> Sample | None:
        """Return (timestamp, aggregate) for this compaction rule's current bucket, or None if it has no current bucket.

        `after` is the source series' next sample, which only a time-weighted average uses.
        """
        start = self.bucket_start
        if start is None:
            return None
        if self.weighted is not None:
            return max(start, 0), self.weighted.compute(start + self.duration, after)
        return max(start, 0), compute_aggregate(self.aggregator, self.totals)

    def reopen(self, chunks: Sequence[Chunk], start: int) -> None:
        """Make the bucket at `start` the rule's current one, and recompute its totals from the source series' `chunks`.

        If that bucket has no samples, the rule is left without a current bucket.
        """
        self.totals, self.weighted = create_totals(), None
        for samples in read_samples(chunks, start, start + self.duration - 1):
            fold_samples(samples, Aggregator.SUM, self.duration, self.alignment, start, self.totals, create_samples())
            if self.aggregator is Aggregator.TWA:
                is_first = self.weighted is None
                if self.weighted is None:
                    first = samples[0][0], samples[1][0]
                    self.weighted = WeightedAverage(max(start, 0), find_sample(chunks, 0, start - 1, True), first)
                self.weighted.extend(samples, is_first, len(samples[0]))
        self.bucket_start = start if self.totals[COUNT] else None

    def recompute(self, chunks: Sequence[Chunk], start: int) -> Sample | None:
        """Return the aggregated sample of the past bucket at `start` in the source series' `chunks`, or None if empty."""
        rule = Rule(self.destination, self.aggregator, self.duration, self.alignment)
        rule.reopen(chunks, start)
        return rule.compute(find_sample(chunks, start + self.duration, TIMESTAMP_MAX) if rule.weighted else None)

    def copy(self) -> Rule:
        """Return an independent copy."""
        clone = copy.copy(self)
        clone.totals, clone.weighted = self.totals[:], copy.copy(self.weighted)
        return clone


class TimeSeries:
    """A time series.

    Attributes:
        key: The key that it is stored at. The label index and the other end of a rule know it by that name.
        chunks: In ascending order. The last is a bytearray, and the others are bytes, so a copy can share them.
        count: The number of samples in them. Some may be older than the retention period, and are then never returned.
        retention_ms: How far before the last sample others are kept. 0 keeps all.
        is_compressed: The ENCODING option. It decides the size of chunks and their form in an RDB file, not in memory.
        source: The key whose rule writes to this series. A rule holds only while both of its ends name each other.
    """

    __slots__ = (
        "__weakref__",
        "chunk_bytes",
        "chunks",
        "count",
        "duplicate_policy",
        "ignored_difference",
        "ignored_interval_ms",
        "is_compressed",
        "key",
        "labels",
        "retention_ms",
        "rules",
        "source",
    )

    def __init__(self, key: bytes) -> None:
        """Create an empty series with the default options."""
        self.key = key
        self.chunks: list[Chunk] = []
        self.count = self.retention_ms = self.ignored_interval_ms = 0
        self.ignored_difference = 0.0
        self.chunk_bytes = DEFAULT_CHUNK_BYTES
        self.is_compressed = True
        self.duplicate_policy = DuplicatePolicy.UNSET
        self.labels: tuple[Label, ...] = ()
        self.rules: tuple[Rule, ...] = ()
        self.source: bytes | None = None

    def set_labels(self, labels: tuple[Label, ...]) -> None:
        """Replace all labels."""
        LABEL_INDEX.replace(self, self.labels, labels)
        self.labels = labels

    def adopt_key(self, key: bytes) -> None:
        """Record that this series is stored at `key`.

        If it had another key before, as after COPY, it loses its compaction rules and the link to its source series.
        """
        if key != self.key:
            self.key, self.rules, self.source = key, (), None

    def find_rule(self, destination: bytes) -> Rule | None:
        """Return the rule that writes to the key `destination`, if any."""
        return next((rule for rule in self.rules if rule.destination == destination), None)

    @property
    def last(self) -> Sample | None:
        """The newest sample, if any."""
        return summarize_chunk(self.chunks[-1])[1:3] if self.chunks else None

    @property
    def retained_since(self) -> int:
        """The earliest timestamp within the retention period."""
        return max(0, _get_last_timestamp(self.chunks[-1]) - self.retention_ms) if self.retention_ms and self.chunks else 0

    @property
    def _chunk_limits(self) -> tuple[int, int]:
        """The most bits and the most samples in a chunk."""
        if self.is_compressed:
            overhead = CHUNK_OVERHEAD_BYTES if self.chunk_bytes >= LARGE_CHUNK_BYTES else 0
            return (self.chunk_bytes - overhead) * 8, CHUNK_SAMPLES_MAX
        return _NO_BIT_LIMIT, min(self.chunk_bytes // RAW_SAMPLE_BYTES, CHUNK_SAMPLES_MAX)

    def count_retained(self) -> int:
        """Return the number of samples within the retention period."""
        since = self.retained_since
        whole = bisect_left(self.chunks, since, key=_get_last_timestamp)
        partly_expired = read_samples(self.chunks[whole : whole + 1], 0, since - 1)
        return self.count - count_samples(self.chunks[:whole]) - sum([len(run[0]) for run in partly_expired])

    def snapshot_chunks(self, start: int = 0, end: int = TIMESTAMP_MAX) -> list[Chunk]:
        """Return the chunks from `start` to `end` and one more on each side, in a form that later changes do not affect."""
        low, high = _find_overlap(self.chunks, start, end)
        chunks = self.chunks[max(low - 1, 0) : high + 1]
        if chunks:
            chunks[-1] = bytes(chunks[-1])
        return chunks

    def append(self, timestamp: int, value: float) -> None:
        """Append a sample whose `timestamp` is later than that of the series' last sample.

        If the sample starts a new chunk, the chunks that are older than the retention period are freed.
        """
        chunks = self.chunks
        self.count += 1
        if chunks:
            assert isinstance(chunks[-1], bytearray)
            if append_sample(chunks[-1], timestamp, value, *self._chunk_limits):
                return
            chunks[-1] = bytes(chunks[-1])
        chunks.append(create_chunk(timestamp, value))
        if self.retention_ms:
            self._replace_chunks(0, bisect_left(chunks, self.retained_since, key=_get_last_timestamp), [])

    def put(self, timestamp: int, value: float, policy: DuplicatePolicy) -> bool:
        """Add a sample at any time. Return False if the timestamp has a value already, and `policy` refuses another."""
        if not self.chunks or timestamp > _get_last_timestamp(self.chunks[-1]):
            self.append(timestamp, value)
            return True
        at = max(bisect_right(self.chunks, timestamp, key=_get_first_timestamp) - 1, 0)
        timestamps, values = decode_chunk(self.chunks[at])
        index = bisect_left(timestamps, timestamp)
        if index == len(timestamps) or timestamps[index] != timestamp:
            timestamps.insert(index, timestamp)
            values.insert(index, value)
        elif (kept := policy.resolve(values[index], value)) is None:
            return False
        else:
            values[index] = kept
        chunks = self.encode(timestamps, values)
        if len(chunks) > 1:  # Leave space in both halves, or each further insertion would split off a tiny chunk.
            half = len(timestamps) // 2
            chunks = self.encode(timestamps[:half], values[:half]) + self.encode(timestamps[half:], values[half:])
        self._replace_chunks(at, at + 1, chunks)
        return True

    def delete(self, start: int, end: int) -> int:
        """Delete the samples from `start` to `end`, inclusive, and return how many were within the retention period.

        Older samples are freed too, so that they do not reappear when the last sample is deleted.
        """
        self._delete_stored(0, self.retained_since - 1)
        return self._delete_stored(start, end)

    def _delete_stored(self, start: int, end: int) -> int:
        """Delete the samples from `start` to `end`, inclusive, and return their number."""
        low, high = _find_overlap(self.chunks, start, end)
        if start > end or low >= high:
            return 0
        timestamps, values = create_samples()
        before, after = self.chunks[low : low + 1], self.chunks[high - 1 : high]
        for kept in (*read_samples(before, 0, start - 1), *read_samples(after, end + 1, TIMESTAMP_MAX)):
            timestamps += kept[0]
            values += kept[1]
        count = self.count
        self._replace_chunks(low, high, self.encode(timestamps, values))
        return count - self.count

    def encode(self, timestamps: array[int], values: array[float], *, is_whole: bool = False) -> list[Chunk]:
        """Encode samples with ascending `timestamps` as chunks of this series' chunk size, and return the chunks.

        With `is_whole`, the chunk size is ignored, and as few chunks as possible are used.
        """
        chunks: list[Chunk] = []
        start, limits = 0, (_NO_BIT_LIMIT, CHUNK_SAMPLES_MAX) if is_whole else self._chunk_limits
        while start < len(timestamps):
            chunks.append(encode_chunk(timestamps, values, start, *limits))
            start += summarize_chunk(chunks[-1])[3]
        return chunks

    def extend(self, chunks: list[Chunk]) -> None:
        """Fill this series, which must be empty, with the encoded `chunks` of samples."""
        self._replace_chunks(0, 0, chunks)

    def insert_chunks(self, chunks: list[Chunk]) -> bool:
        """Insert `chunks` of samples at their place in time, and return True.

        Returns False, and changes nothing, if they overlap an existing chunk or do not come before the last one.
        """
        low, high = _find_overlap(self.chunks, _get_first_timestamp(chunks[0]), _get_last_timestamp(chunks[-1]))
        if not low == high < len(self.chunks):
            return False
        self._replace_chunks(low, high, chunks)
        return True

    def _replace_chunks(self, low: int, high: int, new: list[Chunk]) -> None:
        """Replace a slice of the chunks with the `new` ones, which are bytes."""
        chunks = self.chunks
        self.count += count_samples(new) - count_samples(chunks[low:high])
        chunks[low:high] = new
        if chunks and isinstance(chunks[-1], bytes):
            chunks[-1] = bytearray(chunks[-1])

    def copy_with_chunks(self, chunks: list[Chunk]) -> TimeSeries:
        """Return an independent copy that has `chunks`, which are bytes, instead of this series' own."""
        clone = self.copy()
        clone.chunks, clone.count = [], 0
        clone.extend(chunks)
        return clone

    def copy(self) -> TimeSeries:
        """Return an independent copy."""
        clone = copy.copy(self)
        clone.chunks = [*self.chunks[:-1], *map(bytearray, self.chunks[-1:])]
        clone.rules = tuple([rule.copy() for rule in self.rules])
        clone.set_labels(self.labels)
        return clone
