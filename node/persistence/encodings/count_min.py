"""Count-min sketches as module values: width, depth, total, then the 4-byte counters row by row.

The counters are one string in RedisBloom's layout, and several in the legacy layout.
"""

from array import array
from itertools import chain

from hashslot.node.binary.errors import RdbError
from hashslot.node.persistence.encodings.modules import (
    Loading,
    ModuleParts,
    ModuleType,
    PartReader,
    SplitString,
    load_at_end,
)
from hashslot.node.types.probabilistic.count_min import CELLS_MAX, CountMin, decode_array, encode_array

_PIECE_CELLS = 8192


def _to_parts(value: CountMin) -> ModuleParts:
    """Return what represents the count-min sketch `value` in an RDB: its width, depth, total and counters.

    The counters are one string as in RedisBloom, or several for a sketch with hashslot's old hash functions.
    """
    cells = value.cells
    pieces = (encode_array(cells[start : start + _PIECE_CELLS]) for start in range(0, len(cells), _PIECE_CELLS))
    counters: ModuleParts = pieces if value.legacy else [SplitString(4 * len(cells), pieces)]
    return chain((value.width, value.depth, value.total), counters)


def _replace_cells(value: CountMin) -> None:
    """Give the sketch `value` a copy of its counters, so that it may change while a snapshot writes the originals."""
    value.cells = value.cells[:]


def _from_parts(reader: PartReader) -> Loading[CountMin]:
    """Build a count-min sketch from RedisBloom's layout. Raises: RdbError if it is invalid."""
    yield from reader.wait_for(3)
    value = _read_header(reader, legacy=False)
    cells = value.cells = array("I")
    yield from reader.read_records(value.width * value.depth, 4, lambda data: cells.extend(decode_array("I", data)))
    return value


def _from_legacy_parts(reader: PartReader) -> CountMin:
    """Build a count-min sketch from the legacy layout. Raises: RdbError if it is invalid."""
    value = _read_header(reader, legacy=True)
    value.cells = decode_array("I", reader.read_split_buffer(value.width * value.depth * 4))
    return value


def _read_header(reader: PartReader, *, legacy: bool) -> CountMin:
    """Read the width, depth and total, and return a sketch that lacks its counters. Raises: RdbError if they are invalid."""
    width, depth = reader.read_integer(1, CELLS_MAX), reader.read_integer(1, CELLS_MAX)
    if width * depth > CELLS_MAX:
        raise RdbError("a count-min sketch with too many counters")
    value = CountMin.__new__(CountMin)
    value.width, value.depth = width, depth
    value.total = reader.read_integer(0, (1 << 63) - 1)
    value.legacy = legacy
    return value


MODULES = (
    ModuleType("CMSk-TYPE", 0, CountMin, _to_parts, _from_parts, detach=_replace_cells),
    ModuleType("CMSk-TYPE", 512, CountMin, _to_parts, load_at_end(_from_legacy_parts), legacy=True, detach=_replace_cells),
)
