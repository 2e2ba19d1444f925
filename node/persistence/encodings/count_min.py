"""Count-min sketches: width, depth, total, then the counters row by row, 4 bytes each: in one piece, of old ones in
several."""

from __future__ import annotations

from collections.abc import Iterator

from hashslot.node.persistence.encodings.modules import ModuleType, Part, PartReader, sliced
from hashslot.node.persistence.errors import RdbError
from hashslot.node.types.count_min import CELLS_MAX, CountMin, array_of, bytes_of


def _parts(value: CountMin) -> Iterator[Part]:
    yield value.width
    yield value.depth
    yield value.total
    yield from sliced(bytes_of(value.cells)) if value.old else (bytes_of(value.cells),)


def _build(parts: list[Part]) -> CountMin:
    return _built(PartReader(parts), old=False)


def _build_old(parts: list[Part]) -> CountMin:
    return _built(PartReader(parts), old=True)


def _built(reader: PartReader, *, old: bool) -> CountMin:
    width, depth = reader.integer(1, CELLS_MAX), reader.integer(1, CELLS_MAX)
    if width * depth > CELLS_MAX:
        raise RdbError("a count-min sketch with too many counters")
    value = CountMin.__new__(CountMin)
    value.width, value.depth = width, depth
    value.total = reader.integer(0, (1 << 63) - 1)
    value.old = old
    value.cells = array_of("I", (reader.buffer if old else reader.whole)(width * depth * 4))
    reader.end()
    return value


MODULES = (
    ModuleType("CMSk-TYPE", 0, CountMin, _parts, _build),
    ModuleType("CMSk-TYPE", 512, CountMin, _parts, _build_old, old=True),
)
