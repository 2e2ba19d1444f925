"""Count-min sketches as module values: width, depth, total, then the 4-byte counters row by row.

The counters are one string in RedisBloom's layout, and several in the legacy layout.
"""

from __future__ import annotations

from collections.abc import Iterator

from hashslot.node.persistence.encodings.modules import ModulePart, ModuleType, PartReader, split_buffer
from hashslot.node.persistence.errors import RdbError
from hashslot.node.types.count_min import CELLS_MAX, CountMin, decode_array, encode_array


def _to_parts(value: CountMin) -> Iterator[ModulePart]:
    """Yield what represents the count-min sketch `value` in an RDB: its width, depth, total and counters.

    The counters are one string as in RedisBloom, or several for a sketch with hashslot's old hash functions.
    """
    yield value.width
    yield value.depth
    yield value.total
    yield from split_buffer(encode_array(value.cells)) if value.legacy else (encode_array(value.cells),)


def _from_parts(parts: list[ModulePart]) -> CountMin:
    """Build a count-min sketch from `parts`, which RedisBloom stores in an RDB: width, depth, total and counters.

    Raises: RdbError if they are invalid.
    """
    return _read_sketch(PartReader(parts), legacy=False)


def _from_legacy_parts(parts: list[ModulePart]) -> CountMin:
    """Build a count-min sketch from `parts` in hashslot's old RDB format: width, depth, total and chunks of counters.

    Raises: RdbError if they are invalid.
    """
    return _read_sketch(PartReader(parts), legacy=True)


def _read_sketch(reader: PartReader, *, legacy: bool) -> CountMin:
    """Read a count-min sketch from `reader`: its width, depth, total and counters.

    `legacy` selects hashslot's old format, which has other hash functions and splits the counters into several strings.

    Raises: RdbError if the data is invalid.
    """
    width, depth = reader.read_integer(1, CELLS_MAX), reader.read_integer(1, CELLS_MAX)
    if width * depth > CELLS_MAX:
        raise RdbError("a count-min sketch with too many counters")
    value = CountMin.__new__(CountMin)
    value.width, value.depth = width, depth
    value.total = reader.read_integer(0, (1 << 63) - 1)
    value.legacy = legacy
    value.cells = decode_array("I", (reader.read_split_buffer if legacy else reader.read_buffer)(width * depth * 4))
    reader.expect_end()
    return value


MODULES = (
    ModuleType("CMSk-TYPE", 0, CountMin, _to_parts, _from_parts),
    ModuleType("CMSk-TYPE", 512, CountMin, _to_parts, _from_legacy_parts, legacy=True),
)
