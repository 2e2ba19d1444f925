"""Top-k sketches as module values.

RedisBloom's layout is k, width, depth, decay, the buckets (fingerprint and count), k heap entries, and the items. A
heap entry is a C struct: fingerprint, length, pointer, count. No reader uses the pointer, so the first entry stores the
random generator's state there. The legacy layout is the same four numbers, the generator's state, the fingerprints, the
counts, and the top items with their counts.
"""

from array import array
from collections.abc import Iterator
from copy import copy
from struct import Struct

from hashslot.node.binary.errors import RdbError
from hashslot.node.persistence.encodings.modules import (
    Loading,
    ModulePart,
    ModuleParts,
    ModuleType,
    PartReader,
    SplitString,
    load_at_end,
    split_buffer,
)
from hashslot.node.types.probabilistic.count_min import decode_array, encode_array
from hashslot.node.types.probabilistic.top_k import CELLS_MAX, COUNT_MAX, INITIAL_RNG_STATE, K_MAX, TopK

_HEAP_ENTRY = Struct("<IIQI4x")
_PIECE_BUCKETS, _PIECE_HEAP_ENTRIES = 4096, 256


def _to_parts(value: TopK) -> ModuleParts:
    """Yield the numbers and byte strings that represent the top-k sketch `value` in an RDB, in RedisBloom's order."""
    yield from (value.k, value.width, value.depth, value.decay)
    yield SplitString(len(value.counts) * 8, _encode_buckets(value))
    yield SplitString(value.k * _HEAP_ENTRY.size, _encode_heap(value))
    for position in range(value.k):
        yield value.heap.get(position, b"") + b"\0"


def _encode_buckets(value: TopK) -> Iterator[bytes]:
    """Yield the RDB bytes of the top-k sketch's buckets, a batch at a time. Each has a fingerprint and a count."""
    for start in range(0, len(value.counts), _PIECE_BUCKETS):
        counts = value.counts[start : start + _PIECE_BUCKETS]
        buckets = counts * 2
        buckets[::2], buckets[1::2] = value.fingerprints[start : start + _PIECE_BUCKETS], counts
        yield encode_array(buckets)


def _encode_heap(value: TopK) -> Iterator[bytes]:
    """Yield the RDB bytes of the top-k sketch's heap of its `k` most frequent items, a batch of entries at a time."""
    for start in range(0, value.k, _PIECE_HEAP_ENTRIES):
        entries = []
        for position in range(start, min(start + _PIECE_HEAP_ENTRIES, value.k)):
            item, pointer = value.heap.get(position), 0 if position else value.rng_state
            if item is None:
                entries.append(_HEAP_ENTRY.pack(0, 0, pointer, 0))
            else:
                entries.append(_HEAP_ENTRY.pack(value.compute_fingerprint(item), len(item), pointer, value.top[item]))
        yield b"".join(entries)


def _replace_tables(value: TopK) -> None:
    """Give the sketch `value` copies of its tables, so that it may change while a snapshot writes the originals."""
    value.fingerprints, value.counts = value.fingerprints[:], value.counts[:]
    value.top, value.heap = dict(value.top), dict(value.heap)


def _from_parts(reader: PartReader) -> Loading[TopK]:
    """Build a top-k sketch from the numbers and strings that RedisBloom stores for it in an RDB.

    Raises: RdbError if they are invalid.
    """
    yield from reader.wait_for(4)
    value = _read_dimensions(reader)
    value.fingerprints, value.counts = array("I"), array("I")

    def add_buckets(data: bytearray) -> None:
        buckets = decode_array("I", data)
        value.fingerprints += buckets[::2]
        value.counts += buckets[1::2]

    yield from reader.read_records(value.width * value.depth, 8, add_buckets)
    yield from reader.wait_for(1)
    heap_entries = reader.read_buffer(value.k * _HEAP_ENTRY.size)
    value.legacy, value.rng_state = False, _HEAP_ENTRY.unpack_from(heap_entries)[2] or INITIAL_RNG_STATE
    value.set_heap(())
    for position, (_, _, _, count) in enumerate(_HEAP_ENTRY.iter_unpack(heap_entries)):
        yield from reader.wait_for(1)
        item = reader.read_string()
        if item[-1:] != b"\0" or (count and item[:-1] in value.top):
            raise RdbError("a top-k sketch has an unterminated or duplicate item")
        if count:
            value.add_heap_entry(position, item[:-1], count)
    return value


def _read_dimensions(reader: PartReader) -> TopK:
    """Read k, width, depth and decay from `reader`, and return a top-k sketch that has only those four attributes so far."""
    value = TopK.__new__(TopK)
    value.k = reader.read_integer(1, K_MAX)
    value.width, value.depth = reader.read_integer(1, CELLS_MAX), reader.read_integer(1, CELLS_MAX)
    value.decay = reader.read_double()
    if value.width * value.depth > CELLS_MAX or not 0 < value.decay <= 1:
        raise RdbError("a top-k sketch with impossible dimensions")
    return value


def _to_legacy_parts(value: TopK) -> Iterator[ModulePart]:
    """Yield the numbers and byte strings that represent the top-k sketch `value` in hashslot's old RDB format."""
    yield from (value.k, value.width, value.depth, value.decay, value.rng_state)
    yield from split_buffer(encode_array(value.fingerprints))
    yield from split_buffer(encode_array(value.counts))
    yield len(value.top)
    for item, count in value.ranking():
        yield item
        yield count


def _from_legacy_parts(reader: PartReader) -> TopK:
    """Build a top-k sketch from the numbers and strings of hashslot's old RDB format.

    Raises: RdbError if they are invalid.
    """
    value = _read_dimensions(reader)
    value.legacy = True
    value.rng_state = reader.read_integer(1, (1 << 64) - 1)
    size = value.width * value.depth * 4
    value.fingerprints = decode_array("I", reader.read_split_buffer(size))
    value.counts = decode_array("I", reader.read_split_buffer(size))
    top: dict[bytes, int] = {}
    count = reader.read_integer(0, value.k)
    for _ in range(count):
        item = reader.read_string()
        top[item] = reader.read_integer(1, COUNT_MAX)
    if len(top) != count:
        raise RdbError("a top-k sketch has the same item twice")
    value.set_top(top)
    return value


MODULES = (
    ModuleType("TopK-TYPE", 0, TopK, lambda value: _to_parts(copy(value)), _from_parts, detach=_replace_tables),
    ModuleType("TopK-TYPE", 512, TopK, _to_legacy_parts, load_at_end(_from_legacy_parts), legacy=True),
)
