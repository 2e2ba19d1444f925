"""Top-k sketches as module values.

RedisBloom's layout is k, width, depth, decay, the buckets (fingerprint and count), k heap entries, and the items. A
heap entry is a C struct: fingerprint, length, pointer, count. No reader uses the pointer, so the first entry stores the
random generator's state there. The legacy layout is the same four numbers, the generator's state, the fingerprints, the
counts, and the top items with their counts.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from struct import Struct

from hashslot.node.persistence.encodings.modules import ModulePart, ModuleType, PartReader, split_buffer
from hashslot.node.persistence.errors import RdbError
from hashslot.node.types.count_min import decode_array, encode_array
from hashslot.node.types.top_k import CELLS_MAX, COUNT_MAX, INITIAL_RNG_STATE, K_MAX, TopK

_HEAP_ENTRY = Struct("<IIQI4x")


def _to_parts(value: TopK) -> Iterator[ModulePart]:
    """Yield the numbers and byte strings that represent the top-k sketch `value` in an RDB, in RedisBloom's order."""
    yield from (value.k, value.width, value.depth, value.decay)
    buckets = array("I", bytes(len(value.fingerprints) * 8))
    buckets[::2], buckets[1::2] = value.fingerprints, value.counts
    yield encode_array(buckets)
    heap_entries = bytearray(value.k * _HEAP_ENTRY.size)
    for position, item in value.heap.items():
        entry = value.compute_fingerprint(item), len(item), 0, value.top[item]
        _HEAP_ENTRY.pack_into(heap_entries, position * _HEAP_ENTRY.size, *entry)
    heap_entries[8:16] = value.rng_state.to_bytes(8, "little")
    yield heap_entries
    for position in range(value.k):
        yield value.heap.get(position, b"") + b"\0"


def _from_parts(parts: list[ModulePart]) -> TopK:
    """Build a top-k sketch from `parts`, the numbers and strings that RedisBloom stores for it in an RDB.

    Raises: RdbError if they are invalid.
    """
    reader = PartReader(parts)
    value = _read_dimensions(reader)
    buckets = decode_array("I", reader.read_buffer(value.width * value.depth * 8))
    value.fingerprints, value.counts = buckets[::2], buckets[1::2]
    heap_entries = list(_HEAP_ENTRY.iter_unpack(reader.read_buffer(value.k * _HEAP_ENTRY.size)))
    value.legacy, value.rng_state = False, heap_entries[0][2] or INITIAL_RNG_STATE
    top: dict[bytes, tuple[int, bytes, int]] = {}
    for position, (_, _, _, count) in enumerate(heap_entries):
        item = reader.read_string()
        if item[-1:] != b"\0" or (count and item[:-1] in top):
            raise RdbError("a top-k sketch has an unterminated or duplicate item")
        if count:
            top[item[:-1]] = position, item[:-1], count
    reader.expect_end()
    value.set_heap(top.values())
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


def _from_legacy_parts(parts: list[ModulePart]) -> TopK:
    """Build a top-k sketch from `parts`, the numbers and strings of hashslot's old RDB format.

    Raises: RdbError if they are invalid.
    """
    reader = PartReader(parts)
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
    reader.expect_end()
    return value


MODULES = (
    ModuleType("TopK-TYPE", 0, TopK, _to_parts, _from_parts),
    ModuleType("TopK-TYPE", 512, TopK, _to_legacy_parts, _from_legacy_parts, legacy=True),
)
