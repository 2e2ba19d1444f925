"""Encode a long time series as commands of limited size, for a slot migration.

TS.MADD would not do: it would apply the series' rules a second time, and no command sets the open bucket of a rule. So
RESTORE creates the series with its options, its rules and its last chunk, and TS._INSERTCHUNKS adds the earlier chunks.
"""

from __future__ import annotations

from collections.abc import Iterator

from hashslot.node.engine.resp import encode_request
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.payload import dump
from hashslot.node.types.sample_chunks import Chunk, count_samples
from hashslot.node.types.time_series import CHUNK_BYTES_MIN, TimeSeries

_SAMPLES_PER_ELEMENT, _ELEMENTS_PER_CHUNK = 32, 4
"""Sending this many samples costs about as much as one element of a collection, and so does a quarter of a chunk."""


def count_series_elements(sample_count: int, chunk_count: int) -> int:
    """Return the cost of sending samples in chunks, as a number of elements of a collection."""
    return sample_count // _SAMPLES_PER_ELEMENT + chunk_count * _ELEMENTS_PER_CHUNK


def encode_series(key: bytes, series: TimeSeries, elements_max: int, options: SaveOptions) -> Iterator[bytes]:
    """Yield the commands that recreate `series`, which has samples, at `key`. Each carries about `elements_max` elements."""
    *earlier, last = series.snapshot_chunks()
    yield encode_request([b"RESTORE", key, b"0", dump(series.copy_with_chunks([last]), options), b"REPLACE"])
    batch: list[Chunk] = []
    for number, chunk in enumerate(earlier, 1):
        batch.append(chunk)
        if number == len(earlier) or count_series_elements(count_samples(batch), len(batch)) >= elements_max:
            carrier = TimeSeries(b"")
            carrier.chunk_bytes = CHUNK_BYTES_MIN  # A payload pads the last chunk to this size.
            carrier.extend(batch)
            yield encode_request([b"TS._INSERTCHUNKS", key, dump(carrier, options)])
            batch = []
