"""Arrays: RDB type 28 (Redis 8.8).

The layout is the element count, the last insert index if there was an insert, and then each index with its value. A
value is an integer, a double, a short string or a general string, as Redis stores it in memory.
"""

import re
from collections.abc import Iterator
from itertools import islice
from struct import Struct

from hashslot.node.binary.errors import EmptyValue, RdbError
from hashslot.node.binary.primitives import RdbCursor, encode_length, encode_string
from hashslot.node.persistence.encodings.base import RdbEncoding, ValueChunks, join_in_chunks
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.text.numbers import format_double, parse_int
from hashslot.node.types.array import INDEX_MAX, Array

TAG_ARRAY = 28

_TEXT, _INTEGER, _DOUBLE, _SHORT = range(4)
_SHORT_MAX = 7
_INTEGER_BITS = 61
_SPARE_BITS = 3
"""These bits must be clear in a double, because Redis uses them for something else."""
_DECIMAL_PATTERN = re.compile(rb"-?\d*\.\d*\Z")
_LONG, _FLOAT = Struct("<q"), Struct("<d")
_CHUNK_ELEMENTS = 512


class _PartialArray:
    """A partly loaded array. The constructor reads the header."""

    __slots__ = ("count", "cursor", "value")

    def __init__(self, cursor: RdbCursor) -> None:
        """Start loading an array: read its element count and last insert index from `cursor`.

        Raises: EmptyValue if the count is 0, or RdbError if the index is out of range.
        """
        self.count = cursor.read_length()
        if not self.count:
            raise EmptyValue("an array without values")
        self.cursor = 0
        if cursor.read_length():
            self.cursor = cursor.read_length() + 1
        if self.cursor > INDEX_MAX + 1:
            raise RdbError("an array's insert index is out of range")
        self.value = Array()


def load(cursor: RdbCursor) -> Array:
    """Read a value of Redis's array type (RDB type 28) from `cursor`.

    Raises: RdbError if it is invalid, or NeedMoreData if the input runs out; the next call then resumes.
    """
    partial = cursor.partial_value
    if not isinstance(partial, _PartialArray):
        partial = cursor.partial_value = _PartialArray(cursor)
        cursor.commit()
    value = partial.value
    while len(value) < partial.count:
        index = cursor.read_length()
        text = _read_element(cursor)
        if index > INDEX_MAX or index < value.length:
            raise RdbError("the indexes of an array are out of order")
        value.set(index, text)
        cursor.commit()
    value.cursor = partial.cursor
    return value


def _read_element(cursor: RdbCursor) -> bytes:
    """Read one array element, stored as an integer, a double, a short string or a string, and return it as bytes."""
    form = cursor.read_byte()
    if form in (_TEXT, _SHORT):
        return cursor.read_string()
    if form == _INTEGER:
        return b"%d" % int.from_bytes(cursor.read_exactly(8), "little", signed=True)
    if form == _DOUBLE:
        return _format_array_double(_FLOAT.unpack(cursor.read_exactly(8))[0])
    raise RdbError(f"an array has a value of unknown form {form}")


def _format_array_double(number: float) -> bytes:
    """Format `number` as the text of an array element, appending ".0" if it would otherwise look like an integer."""
    text = format_double(number)
    return text if text.strip(b"-0123456789") else text + b".0"


def _encode_element(text: bytes, compress: bool) -> bytes:
    """Encode one array element in the form that Redis would choose: integer, double, short string or string."""
    number = parse_int(text)
    if number is not None and -1 << _INTEGER_BITS <= number < 1 << _INTEGER_BITS:
        return b"\1" + _LONG.pack(number)
    if len(text) > 1 and _DECIMAL_PATTERN.match(text) and text.strip(b"-."):
        bits = _FLOAT.pack(float(text))
        if not bits[0] & _SPARE_BITS and _format_array_double(float(text)) == text:
            return b"\2" + bits
    return (b"\3" if len(text) <= _SHORT_MAX else b"\0") + encode_string(text, compress)


def _encode_header(value: Array) -> bytes:
    """Return the RDB header of the array `value`: its element count, a flag, and its last insert index if it has one."""
    inserted = b"\1" + encode_length(value.cursor - 1) if value.cursor else b"\0"
    return encode_length(len(value)) + inserted


def _encode_chunks(head: bytes, value: Array, compress: bool) -> Iterator[bytes]:
    """Yield the RDB bytes of an array: `head` unchanged, then the (index, value) pairs of `value`, 512 per chunk."""
    yield head
    remaining = value.items(0, INDEX_MAX)
    while elements := list(islice(remaining, _CHUNK_ELEMENTS)):
        yield from join_in_chunks(encode_length(index) + _encode_element(text, compress) for index, text in elements)


def save(value: Array, options: SaveOptions) -> tuple[bytes, bytes]:
    """Encode the array `value` for an RDB file or DUMP, and return (type byte, encoded value)."""
    return b"\x1c", b"".join(_encode_chunks(_encode_header(value), value, options.compress))


def save_chunked(value: Array, options: SaveOptions) -> ValueChunks:
    """Return an iterator over the RDB encoding of the array `value` in chunks, type byte first. It may change meanwhile."""
    if len(value) <= _CHUNK_ELEMENTS:
        return ValueChunks([b"".join(save(value, options))])
    frozen = value.freeze()
    return ValueChunks(_encode_chunks(b"\x1c" + _encode_header(value), frozen, options.compress), retained=frozen)


ENCODING = RdbEncoding(name="array", loaders={TAG_ARRAY: load}, classes=(Array,), save=save, save_chunked=save_chunked)
