"""Top-k sketches: k, width, depth, decay, buckets of a fingerprint and a count, k places for the items on top, the items.

A place is a structure in C: fingerprint, length, a pointer, count. Nobody reads the pointer, so the first place has the dice
there. Old sketches: the same numbers, dice, fingerprints, counts, then the items on top with their counts.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from struct import Struct

from hashslot.node.persistence.encodings.modules import ModuleType, Part, PartReader, sliced
from hashslot.node.persistence.errors import RdbError
from hashslot.node.types.count_min import array_of, bytes_of
from hashslot.node.types.top_k import CELLS_MAX, COUNT_MAX, FIRST_DICE, K_MAX, TopK

_PLACE = Struct("<IIQI4x")


def _parts(value: TopK) -> Iterator[Part]:
    yield from (value.k, value.width, value.depth, value.decay)
    buckets = array("I", bytes(len(value.marks) * 8))
    buckets[::2], buckets[1::2] = value.marks, value.counts
    yield bytes_of(buckets)
    top = sorted((count, item) for item, count in value.top.items())  # The least comes first: so it is a heap.
    unused = value.k - len(top)
    places = bytearray(unused * _PLACE.size)
    for count, item in top:
        places += _PLACE.pack(value.mark_of(item), len(item), 0, count)
    places[8:16] = value.dice.to_bytes(8, "little")
    yield places
    for _ in range(unused):
        yield b"\0"
    for _, item in top:
        yield item + b"\0"


def _build(parts: list[Part]) -> TopK:
    reader = PartReader(parts)
    value = _dimensions(reader)
    buckets = array_of("I", reader.whole(value.width * value.depth * 8))
    value.marks, value.counts = buckets[::2], buckets[1::2]
    places = list(_PLACE.iter_unpack(reader.whole(value.k * _PLACE.size)))
    value.old, value.dice = False, places[0][2] or FIRST_DICE
    top: dict[bytes, int] = {}
    for _, _, _, count in places:
        item = reader.text()
        if item[-1:] != b"\0" or item[:-1] in top:
            raise RdbError("an item of a top-k sketch is not as it should be")
        if count:
            top[item[:-1]] = count
    reader.end()
    value.set_top(top)
    return value


def _dimensions(reader: PartReader) -> TopK:
    """A sketch of which only these are known."""
    value = TopK.__new__(TopK)
    value.k = reader.integer(1, K_MAX)
    value.width, value.depth = reader.integer(1, CELLS_MAX), reader.integer(1, CELLS_MAX)
    value.decay = reader.double()
    if value.width * value.depth > CELLS_MAX or not 0 < value.decay <= 1:
        raise RdbError("a top-k sketch with impossible dimensions")
    return value


def _old_parts(value: TopK) -> Iterator[Part]:
    yield from (value.k, value.width, value.depth, value.decay, value.dice)
    yield from sliced(bytes_of(value.marks))
    yield from sliced(bytes_of(value.counts))
    yield len(value.top)
    for item, count in value.top.items():
        yield item
        yield count


def _build_old(parts: list[Part]) -> TopK:
    reader = PartReader(parts)
    value = _dimensions(reader)
    value.old = True
    value.dice = reader.integer(1, (1 << 64) - 1)
    size = value.width * value.depth * 4
    value.marks = array_of("I", reader.buffer(size))
    value.counts = array_of("I", reader.buffer(size))
    top: dict[bytes, int] = {}
    count = reader.integer(0, value.k)
    for _ in range(count):
        item = reader.text()
        top[item] = reader.integer(1, COUNT_MAX)
    if len(top) != count:
        raise RdbError("a top-k sketch has the same item twice")
    value.set_top(top)
    reader.end()
    return value


MODULES = (
    ModuleType("TopK-TYPE", 0, TopK, _parts, _build),
    ModuleType("TopK-TYPE", 512, TopK, _old_parts, _build_old, old=True),
)
