"""The size of a value: the work of encoding it, counted in short elements of a collection.

Measuring is quick. Where it would not be, counting stops somewhere above `LARGE_ELEMENTS`.
"""

from __future__ import annotations

from hashslot.node.types.documents.json import Json, count_values_up_to
from hashslot.node.types.hash import Hash
from hashslot.node.types.probabilistic.bloom import Bloom
from hashslot.node.types.probabilistic.count_min import CountMin
from hashslot.node.types.probabilistic.cuckoo import Cuckoo
from hashslot.node.types.probabilistic.tdigest import TDigest
from hashslot.node.types.probabilistic.top_k import TopK
from hashslot.node.types.series.time_series import TimeSeries
from hashslot.node.types.streams.stream import Stream
from hashslot.node.types.vector_set import VectorSet

LARGE_ELEMENTS = 1024
"""Snapshots and slot migration handle a larger value in steps. Read it through this module, so that tests can lower it."""
BYTES_PER_ELEMENT = 512
_SAMPLES_PER_ELEMENT, _ELEMENTS_PER_CHUNK = 32, 4
_ELEMENTS_PER_VECTOR = 64


def _measure_bytes(count: int) -> int:
    """Return the size of a buffer of `count` bytes."""
    return -(-count // BYTES_PER_ELEMENT)


def measure_string(value: bytes | bytearray | int) -> int:
    """Return the size of a string."""
    return 1 if isinstance(value, int) else _measure_bytes(len(value))


def measure_hash(value: Hash) -> int:
    """Return the size of a hash. Counting the fields of a packed one would need a scan."""
    return _measure_bytes(len(value.store)) if isinstance(value.store, bytes) else len(value.store)


def measure_document(value: Json) -> int:
    """Return the size of a JSON document, without opening it."""
    return count_values_up_to(value.root, LARGE_ELEMENTS) if value.text is None else _measure_bytes(len(value.text))


def measure_stream(value: Stream) -> int:
    """Return the size of a stream, including its groups and producers."""
    return len(value) + value.count_records(LARGE_ELEMENTS)


def measure_samples(sample_count: int, chunk_count: int) -> int:
    """Return the size of some chunks of a time series."""
    return sample_count // _SAMPLES_PER_ELEMENT + chunk_count * _ELEMENTS_PER_CHUNK


def measure_series(value: TimeSeries) -> int:
    """Return the size of a time series, which is 0 if it has no samples."""
    return measure_samples(value.count, len(value.chunks))


def measure_vector_set(value: VectorSet) -> int:
    """Return the size of a vector set, including its links and its projection matrix."""
    return len(value) * _ELEMENTS_PER_VECTOR + _measure_bytes(len(value.matrix))


def measure_filter(value: Bloom | Cuckoo) -> int:
    """Return the size of a Bloom or cuckoo filter."""
    return _measure_bytes(value.memory)


def measure_count_min(value: CountMin) -> int:
    """Return the size of a count-min sketch."""
    return _measure_bytes(4 * len(value.cells))


def measure_top_k(value: TopK) -> int:
    """Return the size of a top-k sketch."""
    return value.k + _measure_bytes(8 * len(value.counts))


def measure_digest(value: TDigest) -> int:
    """Return the size of a t-digest."""
    return len(value.means) + len(value.unmerged)
