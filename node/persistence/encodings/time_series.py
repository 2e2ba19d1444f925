"""Time series as module values, in version 8 of RedisTimeSeries' layout.

The parts are the key, the options, the last sample, the source key, the labels, the rules with their open buckets, and the
chunks. A compressed chunk has the bits that it has in memory. An uncompressed one is pairs of a timestamp and a double.
"""

import math
import sys
from array import array
from collections.abc import Iterator
from itertools import chain, pairwise
from struct import Struct

from hashslot.node.binary.errors import RdbError
from hashslot.node.persistence.encodings.modules import (
    Loading,
    ModulePart,
    ModuleParts,
    ModuleType,
    PartReader,
)
from hashslot.node.types.series.sample_buckets import COUNT, FIRST, LAST, MAX, MIN, SQUARES, SUM, Aggregator, WeightedAverage
from hashslot.node.types.series.sample_chunks import HEADER, NO_WINDOW, TIMESTAMP_MAX, Chunk, decode_chunk, summarize_chunk
from hashslot.node.types.series.time_series import (
    CHUNK_BYTES_MAX,
    CHUNK_SAMPLES_MAX,
    RAW_SAMPLE_BYTES,
    DuplicatePolicy,
    Rule,
    TimeSeries,
)

_UNCOMPRESSED, _COMPRESSED = 1, 2
_WORD_MAX = _NO_BUCKET = (1 << 64) - 1
_STORED_CHUNK_BYTES_MAX = 16 * CHUNK_BYTES_MAX
_HEADER_PARTS_MAX, _RULE_PARTS_MAX, _CHUNK_PARTS_MAX = 13, 15, 11
_RAW_SAMPLE = Struct("<qd")
_SINGLE_TOTALS = {Aggregator.SUM: SUM, Aggregator.COUNT: COUNT, Aggregator.LAST: LAST}
_EXTREMES = (Aggregator.MIN, Aggregator.MAX, Aggregator.RANGE)


def _to_parts(series: TimeSeries) -> ModuleParts:
    """Return an iterator over the numbers and byte strings that represent the time series `series` in an RDB.

    The iterator gives the contents that `series` has now, even if it changes meanwhile.
    """
    parts: list[ModulePart] = [series.key, series.retention_ms, series.chunk_bytes]
    parts += (_COMPRESSED if series.is_compressed else _UNCOMPRESSED, *(series.last or (0, 0.0)))
    parts += (series.count, int(series.duplicate_policy), *((0,) if series.source is None else (1, series.source)))
    parts += (series.ignored_interval_ms, series.ignored_difference, len(series.labels), *chain(*series.labels))
    parts.append(len(series.rules))
    for rule in series.rules:
        parts += (rule.destination, rule.duration, rule.alignment, int(rule.aggregator))
        parts += (_NO_BUCKET if rule.bucket_start is None else max(rule.bucket_start, 0), *_list_bucket_parts(rule))
    return chain(parts, _iter_chunk_parts(series.snapshot_chunks(), series.is_compressed, series.chunk_bytes))


def _list_bucket_parts(rule: Rule) -> tuple[ModulePart, ...]:
    """Return the numbers that an RDB stores for the unfinished time bucket of the compaction `rule` (TS.CREATERULE).

    They depend on the rule's aggregator: for example, AVG has a sum and a count.
    """
    aggregator, totals, largest = rule.aggregator, rule.totals, sys.float_info.max
    if aggregator in _SINGLE_TOTALS:
        return (totals[_SINGLE_TOTALS[aggregator]],)
    if aggregator in _EXTREMES:
        has_max, has_min = (totals[COUNT] and aggregator is not other for other in (Aggregator.MIN, Aggregator.MAX))
        return totals[MAX] if has_max else -largest, totals[MIN] if has_min else largest
    if aggregator is Aggregator.AVG:
        return totals[SUM], totals[COUNT], 0
    if aggregator is Aggregator.FIRST:
        return totals[FIRST], int(not totals[COUNT])
    if aggregator is not Aggregator.TWA:
        return totals[SUM], totals[SQUARES], int(totals[COUNT])
    weighted, start = rule.weighted, rule.bucket_start
    if weighted is None or start is None:
        return 0.0, 0, 0.0, 0, 0, 0, 0, 1, 0, 0
    bounds = (max(start, 0), start + rule.duration, weighted.since, weighted.last[0])
    return weighted.area, *weighted.last, *bounds, int(weighted.since > start), int(totals[COUNT]), 0


def _iter_chunk_parts(chunks: list[Chunk], is_compressed: bool, chunk_bytes: int) -> Iterator[ModulePart | list[int]]:
    """Yield the RDB items for a time series' `chunks` of samples: their number, then each one's header and data.

    The last chunk is padded to `chunk_bytes`, so that the server that loads it can append samples.
    """
    yield len(chunks) or 1
    if not chunks:
        yield [chunk_bytes, 0, 0, 0, 0, 0, 0, 0, NO_WINDOW, NO_WINDOW] if is_compressed else [0, 0, chunk_bytes]
        yield bytes(chunk_bytes)
    for number, chunk in enumerate(chunks, 1):
        first, last, interval, first_bits, last_bits, count, used, leading, trailing = HEADER.unpack_from(chunk)
        data = chunk[HEADER.size :] if is_compressed else b"".join(map(_RAW_SAMPLE.pack, *decode_chunk(chunk)))
        data = data.ljust(chunk_bytes if number == len(chunks) else 8, b"\0")
        if is_compressed:
            yield [len(data), count, used, first_bits, first, last, interval, last_bits, leading, trailing]
        else:
            yield [first, count, len(data)]
        yield data


def _from_parts(reader: PartReader) -> Loading[TimeSeries]:
    """Build a time series from the numbers and strings that an RDB stores for it.

    Raises: RdbError if they are invalid.
    """
    yield from reader.wait_for(_HEADER_PARTS_MAX)
    series = TimeSeries(reader.read_string())
    series.retention_ms = reader.read_integer(0, TIMESTAMP_MAX)
    series.chunk_bytes = reader.read_integer(RAW_SAMPLE_BYTES, CHUNK_BYTES_MAX) // 8 * 8
    series.is_compressed = not reader.read_integer(0, _UNCOMPRESSED | _COMPRESSED) & _UNCOMPRESSED
    reader.read_integer(0, _WORD_MAX), reader.read_double(), reader.read_integer(0, _WORD_MAX)  # The chunks say the same.
    series.duplicate_policy = DuplicatePolicy(reader.read_integer(0, max(DuplicatePolicy)))
    series.source = reader.read_string() if reader.read_integer(0, 1) else None
    series.ignored_interval_ms, series.ignored_difference = reader.read_integer(0, TIMESTAMP_MAX), reader.read_double()
    label_count = reader.read_integer(0, _WORD_MAX)
    yield from reader.wait_for(2 * label_count + 1)
    labels = tuple([(reader.read_string(), reader.read_string()) for _ in range(label_count)])
    rule_count = reader.read_integer(0, _WORD_MAX)
    yield from reader.wait_for(_RULE_PARTS_MAX * rule_count + 1)
    series.rules = tuple([_read_rule(reader) for _ in range(rule_count)])
    read_chunk = _read_compressed_chunk if series.is_compressed else _read_raw_chunk
    chunks: list[Chunk] = []
    for _ in range(reader.read_integer(0, _WORD_MAX)):
        yield from reader.wait_for(_CHUNK_PARTS_MAX)
        for chunk in read_chunk(reader, series):
            if chunks and summarize_chunk(chunks[-1])[1] >= summarize_chunk(chunk)[0]:
                raise RdbError("the chunks of a time series overlap")
            chunks.append(chunk)
    series.extend(chunks)
    last = series.last
    for rule in series.rules:
        if rule.bucket_start is not None and (last is None or last[0] < (rule.weighted.last[0] if rule.weighted else 0)):
            rule.reopen(series.chunks, rule.bucket_start)  # Its samples have been deleted.
    series.set_labels(labels)
    return series


def _read_rule(reader: PartReader) -> Rule:
    """Read a compaction rule (TS.CREATERULE) from an RDB, with the totals of its unfinished time bucket.

    Raises: RdbError if the rule is invalid.
    """
    destination = reader.read_string()
    duration, alignment = reader.read_integer(1, TIMESTAMP_MAX), reader.read_integer(0, TIMESTAMP_MAX)
    aggregator = Aggregator(reader.read_integer(min(Aggregator), max(Aggregator)))
    rule, start = Rule(destination, aggregator, duration, alignment), reader.read_integer(0, _WORD_MAX)
    totals = rule.totals
    totals[COUNT] = 1
    if aggregator in _SINGLE_TOTALS:
        totals[_SINGLE_TOTALS[aggregator]] = reader.read_double()
    elif aggregator in _EXTREMES:
        totals[MAX], totals[MIN] = reader.read_double(), reader.read_double()
    elif aggregator is Aggregator.AVG:
        totals[SUM], totals[COUNT] = reader.read_double(), reader.read_double()
        if reader.read_integer(0, 1):  # The sum has overflowed, so the mean was stored.
            totals[SUM] *= totals[COUNT]
    elif aggregator is Aggregator.FIRST:
        totals[FIRST], totals[COUNT] = reader.read_double(), 1 - reader.read_integer(0, 1)
    elif aggregator is not Aggregator.TWA:
        totals[SUM], totals[SQUARES] = reader.read_double(), reader.read_double()
        totals[COUNT] = reader.read_integer(0, TIMESTAMP_MAX)
    else:
        area, last = reader.read_double(), (reader.read_integer(0, TIMESTAMP_MAX), reader.read_double())
        _, _, since, _, _, totals[COUNT], _ = reader.read_integers(7)
        rule.weighted = WeightedAverage(since, None, last)
        rule.weighted.area, rule.weighted.since = area, since
    if start > TIMESTAMP_MAX or not 1 <= totals[COUNT] < math.inf:
        return Rule(destination, aggregator, duration, alignment)
    rule.bucket_start = rule.find_bucket(start)
    return rule


def _read_compressed_chunk(reader: PartReader, series: TimeSeries) -> list[Chunk]:
    """Read one compressed chunk of samples from an RDB, and return it as a list of chunks for `series`.

    An oversized chunk is split, and an empty one gives [].

    Raises: RdbError if the chunk is invalid.
    """
    size = reader.read_integer(0, _STORED_CHUNK_BYTES_MAX)
    count, used = reader.read_integer(0, size * 4 + 1), reader.read_integer(0, size * 8)
    first_bits = reader.read_integer(0, _WORD_MAX)
    first, last, interval = (reader.read_integer(0, TIMESTAMP_MAX) for _ in range(3))
    last_bits, leading, trailing = reader.read_integer(0, _WORD_MAX), reader.read_integer(0, 64), reader.read_integer(0, 64)
    bits = int.from_bytes(reader.read_buffer(size), "little") & (1 << used) - 1
    if not count:
        return []
    chunk = HEADER.pack(first, last, interval, first_bits, last_bits, count, used, leading, trailing)
    chunk += bits.to_bytes((used + 63) // 64 * 8, "little")
    try:
        samples = decode_chunk(chunk)
    except ValueError:
        raise RdbError("a chunk of a time series is corrupt") from None
    return [chunk] if count <= CHUNK_SAMPLES_MAX else series.encode(*samples)


def _read_raw_chunk(reader: PartReader, series: TimeSeries) -> list[Chunk]:
    """Read one uncompressed chunk of samples from an RDB, and return the samples encoded as chunks for `series`.

    Raises: RdbError if the chunk is invalid.
    """
    _, count, size = reader.read_integers(3)
    data = reader.read_buffer(size)[: count * RAW_SAMPLE_BYTES]
    if len(data) != count * RAW_SAMPLE_BYTES:
        raise RdbError("a chunk of a time series is truncated")
    samples = list(_RAW_SAMPLE.iter_unpack(data))
    timestamps = array("q", [sample[0] for sample in samples])
    if any(one >= other for one, other in pairwise((-1, *timestamps))):
        raise RdbError("the samples of a time series are not in order")
    return series.encode(timestamps, array("d", [sample[1] for sample in samples]), is_whole=True)


MODULES = (ModuleType("TSDB-TYPE", 8, TimeSeries, _to_parts, _from_parts, detach=lambda series: None),)
