"""The size of a value: the work of encoding it, counted in short elements of a collection.

Measuring is quick. Where it would not be, counting stops somewhere above `LARGE_ELEMENTS`.
"""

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
    """Estimate the work of serializing a buffer of `count` bytes, in units of one short collection element."""
    return -(-count // BYTES_PER_ELEMENT)


def measure_string(value: bytes | bytearray | int) -> int:
    """Estimate the work of serializing a string, in units of one short collection element."""
    return 1 if isinstance(value, int) else _measure_bytes(len(value))


def measure_hash(value: Hash) -> int:
    """Estimate the work of serializing a hash, in units of one short collection element.

    A hash that is packed into bytes is measured by its length, because counting its fields would need a scan.
    """
    return _measure_bytes(len(value.store)) if isinstance(value.store, bytes) else len(value.store)


def measure_document(value: Json) -> int:
    """Estimate the work of serializing a JSON document, in units of one short collection element, without parsing it."""
    return count_values_up_to(value.root, LARGE_ELEMENTS) if value.text is None else _measure_bytes(len(value.text))


def measure_stream(value: Stream) -> int:
    """Estimate the work of serializing a stream with its groups and producers, in units of one short collection element."""
    return len(value) + value.count_records(LARGE_ELEMENTS)


def measure_samples(sample_count: int, chunk_count: int) -> int:
    """Estimate the work of serializing some chunks of a time series, in units of one short collection element."""
    return sample_count // _SAMPLES_PER_ELEMENT + chunk_count * _ELEMENTS_PER_CHUNK


def measure_series(value: TimeSeries) -> int:
    """Estimate the work of serializing a time series, in units of one short collection element. An empty series gives 0."""
    return measure_samples(value.count, len(value.chunks))


def measure_vector_set(value: VectorSet) -> int:
    """Estimate the work of serializing a vector set, in units of one short collection element.

    This includes its graph links and its projection matrix.
    """
    return len(value) * _ELEMENTS_PER_VECTOR + _measure_bytes(len(value.matrix))


def measure_filter(value: Bloom | Cuckoo) -> int:
    """Estimate the work of serializing a Bloom or cuckoo filter, in units of one short collection element."""
    return _measure_bytes(value.memory)


def measure_count_min(value: CountMin) -> int:
    """Estimate the work of serializing a count-min sketch, in units of one short collection element."""
    return _measure_bytes(4 * len(value.cells))


def measure_top_k(value: TopK) -> int:
    """Estimate the work of serializing a top-k sketch, in units of one short collection element."""
    return value.k + _measure_bytes(8 * len(value.counts))


def measure_digest(value: TDigest) -> int:
    """Estimate the work of serializing a t-digest, in units of one short collection element."""
    return len(value.means) + len(value.unmerged)
