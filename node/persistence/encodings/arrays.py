"""Arrays: type 28 (Redis 8.8). How many values there are, the place before the cursor if something was inserted, then each
place with its value: an integer, a double, a short text or any, as Redis has it in memory."""

from __future__ import annotations

import re
from collections.abc import Iterator
from struct import Struct

from hashslot.node.persistence.encodings.base import Encoding, Pieces, Rest
from hashslot.node.persistence.errors import EmptyValue, RdbError
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.primitives import Cursor, encode_length, encode_string
from hashslot.node.text.numbers import format_double, parse_int
from hashslot.node.types.array import PLACE_MAX, Array

TAG_ARRAY = 28

_TEXT, _INTEGER, _DOUBLE, _SHORT = range(4)
_SHORT_MAX = 7
_INTEGER_BITS = 61
_SPARE_BITS = 3
"""A double has these clear: Redis uses them for something else."""
_POINT = re.compile(rb"-?\d*\.\d*\Z")
_LONG, _FLOAT = Struct("<q"), Struct("<d")
_AT_ONCE = 512


class _HalfRead:
    __slots__ = ("count", "cursor", "value")

    def __init__(self, cursor: Cursor) -> None:
        self.count = cursor.length()
        if not self.count:
            raise EmptyValue("an array without values")
        self.cursor = 0
        if cursor.length():
            self.cursor = cursor.length() + 1
        if self.cursor > PLACE_MAX + 1:
            raise RdbError("an array's cursor is beyond its end")
        self.value = Array()


def load(cursor: Cursor) -> Array:
    """See `Loader`."""
    half = cursor.progress
    if not isinstance(half, _HalfRead):
        half = cursor.progress = _HalfRead(cursor)
        cursor.commit()
    value = half.value
    while len(value) < half.count:
        place = cursor.length()
        text = _read(cursor)
        if place > PLACE_MAX or place < value.length:
            raise RdbError("the places of an array are not in order")
        value.set(place, text)
        cursor.commit()
    value.cursor = half.cursor
    return value


def _read(cursor: Cursor) -> bytes:
    form = cursor.byte()
    if form in (_TEXT, _SHORT):
        return cursor.string()
    if form == _INTEGER:
        return b"%d" % int.from_bytes(cursor.take(8), "little", signed=True)
    if form == _DOUBLE:
        return _written(_FLOAT.unpack(cursor.take(8))[0])
    raise RdbError(f"an array has a value of form {form}")


def _written(number: float) -> bytes:
    """A double in an array always has a point, or an exponent."""
    text = format_double(number)
    return text if text.strip(b"-0123456789") else text + b".0"


def _value(text: bytes, compress: bool) -> bytes:
    number = parse_int(text)
    if number is not None and -1 << _INTEGER_BITS <= number < 1 << _INTEGER_BITS:
        return b"\1" + _LONG.pack(number)
    if len(text) > 1 and _POINT.match(text) and text.strip(b"-."):
        bits = _FLOAT.pack(float(text))
        if not bits[0] & _SPARE_BITS and _written(float(text)) == text:
            return b"\2" + bits
    return (b"\3" if len(text) <= _SHORT_MAX else b"\0") + encode_string(text, compress)


def _head(value: Array) -> bytes:
    inserted = b"\1" + encode_length(value.cursor - 1) if value.cursor else b"\0"
    return encode_length(len(value)) + inserted


def _pieces(head: bytes, rest: Rest[tuple[int, bytes]], compress: bool) -> Iterator[bytes]:
    yield head
    while some := rest.take(_AT_ONCE):
        yield b"".join([encode_length(place) + _value(text, compress) for place, text in some])


def save(value: Array, options: SaveOptions) -> tuple[bytes, bytes]:
    """See `Saver`."""
    rest = Rest(value.items(0, PLACE_MAX))
    return b"\x1c", b"".join(_pieces(_head(value), rest, options.compress))


def save_piecewise(value: Array, options: SaveOptions) -> Pieces:
    """See `PiecewiseSaver`."""
    rest = Rest(value.items(0, PLACE_MAX))
    return Pieces(_pieces(b"\x1c" + _head(value), rest, options.compress), rest.hold)


ENCODING = Encoding(name="array", loaders={TAG_ARRAY: load}, classes=(Array,), save=save, save_piecewise=save_piecewise)
