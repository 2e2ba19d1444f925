"""JSON documents as Redis 8.8 and later keep them: CBOR (RFC 8949), with typed arrays (RFC 8746) for lists of numbers.

Redis 8.10 writes a string that several documents share once, behind tag 6, and from then on its number, behind tag 7. A
document begins with a byte that says which strings are meant: its own, or those of the whole RDB.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Callable
from typing import Any

from hashslot.node.persistence.errors import RdbError
from hashslot.node.persistence.primitives import SharedTables
from hashslot.node.types.json import DOCUMENT_DEPTH_MAX

_TAG_DEFINE, _TAG_REFERENCE = 6, 7
_PLAIN, _RDB_TABLE, _RDB_TABLE_RESET, _OWN_TABLE = range(4)
_BFLOAT16 = 0x10000
_ARRAYS = {64: "B", 69: "H", 70: "I", 71: "Q", 72: "b", 77: "h", 78: "i", 79: "q", 84: "e", 85: "f", 86: "d"}
"""Tags of typed arrays, little-endian, and the letters that `struct` has for their items."""
_SIMPLE = {20: False, 21: True, 22: None}
_FLOATS = {25: ("e", 2), 26: ("f", 4), 27: ("d", 8)}
_ZSTD = b"\x28\xb5\x2f\xfd"


def decode(data: bytes) -> Any:
    """The document in a value of version 4. RdbError when it is none."""
    if data.startswith(_ZSTD):
        raise RdbError("a JSON document is compressed with zstd, which is not supported")
    return _decode_document(data, [])


def decode_with_string_table(data: bytes, shared: SharedTables | None) -> Any:
    """The document in a value of version 5. shared: strings of the RDB that it stands in; None for a lone value."""
    marker = data[0] if data else -1
    if marker == _PLAIN:
        return _decode_document(data[1:], [])
    if marker == _OWN_TABLE:
        return _decode_document(data[1:], [], defines=True)
    if marker not in (_RDB_TABLE, _RDB_TABLE_RESET):
        raise RdbError(f"a JSON document begins with {marker}")
    if shared is None:
        raise RdbError("a JSON document refers to strings of the RDB file that it was taken from")
    if int.from_bytes(data[1:5], "little") != shared.json_strings_seen:
        raise RdbError("a JSON document refers to strings that are missing")
    if marker == _RDB_TABLE_RESET:
        shared.json_strings.clear()
    before = len(shared.json_strings)
    value = _decode_document(data[5:], shared.json_strings, defines=True)
    shared.json_strings_seen += len(shared.json_strings) - before
    return value


def _decode_document(data: bytes, texts: list[str], defines: bool = False) -> Any:
    reader = _CborReader(data, texts, defines)
    try:
        value = reader.read_item(0)
    except (IndexError, struct.error, UnicodeDecodeError) as error:
        raise RdbError("a JSON document is damaged") from error
    if reader.position != len(data):
        raise RdbError("something follows a JSON document")
    return value


class _CborReader:
    """Reads items, one after the other. texts: strings that were defined so far."""

    def __init__(self, data: bytes, texts: list[str], defines: bool) -> None:
        self.position = 0
        self._data = data
        self._strings = texts
        self._allows_shared_strings = defines

    def read_item(self, depth: int) -> Any:
        """The next item and all that is in it."""
        if depth > DOCUMENT_DEPTH_MAX:
            raise RdbError("a JSON document is too deep")
        head = self._data[self.position]
        self.position += 1
        kind, info = head >> 5, head & 31
        if kind == 7:
            return self._read_simple_value(info)
        number = self._read_argument(info)
        if kind == 0:
            return number
        if kind == 1:
            return -1 - number
        if kind == 3:
            return self._read_bytes(number).decode()
        if kind == 4:
            return [self.read_item(depth + 1) for _ in range(number)]
        if kind == 5:
            return {self._read_member_name(): self.read_item(depth + 1) for _ in range(number)}
        if kind == 6:
            return self._read_tagged_value(number)
        raise RdbError("a JSON document has bytes where a value should be")

    def _read_bytes(self, count: int) -> bytes:
        taken = self._data[self.position : self.position + count]
        if len(taken) < count:
            raise IndexError
        self.position += count
        return taken

    def _read_argument(self, info: int) -> int:
        if info < 24:
            return info
        if info > 27:
            raise RdbError("a JSON document has a length that is not supported")
        return int.from_bytes(self._read_bytes(1 << (info - 24)), "big")

    def _read_simple_value(self, info: int) -> Any:
        if info in _SIMPLE:
            return _SIMPLE[info]
        if info not in _FLOATS:
            raise RdbError(f"a JSON document has {info} where a value should be")
        letter, size = _FLOATS[info]
        number: float = struct.unpack(f">{letter}", self._read_bytes(size))[0]
        return number if math.isfinite(number) else None

    def _read_member_name(self) -> str:
        name = self.read_item(DOCUMENT_DEPTH_MAX)
        if not isinstance(name, str):
            raise RdbError("a JSON document has a name that is no string")
        return name

    def _read_tagged_value(self, tag: int) -> Any:
        if self._allows_shared_strings and tag in (_TAG_DEFINE, _TAG_REFERENCE):
            value = self.read_item(DOCUMENT_DEPTH_MAX)
            if tag == _TAG_REFERENCE:
                return self._strings[value]
            if not isinstance(value, str):
                raise RdbError("a JSON document defines what is no string")
            self._strings.append(value)
            return value
        head = self._data[self.position]
        self.position += 1
        if head >> 5 != 2:
            raise RdbError(f"a JSON document has a tag that is not supported: {tag}")
        return _decode_typed_array(tag, self._read_bytes(self._read_argument(head & 31)))


def _decode_typed_array(tag: int, data: bytes) -> list[Any]:
    """A typed array as a list. Numbers of few bits are given the fewest digits that say them."""
    if tag == _BFLOAT16:
        wide = b"".join(b"\0\0" + data[at : at + 2] for at in range(0, len(data), 2))
        return [_round_to_shortest(item, _pack_bfloat16) for (item,) in struct.iter_unpack("<f", wide)]
    letter = _ARRAYS.get(tag)
    if letter is None:
        raise RdbError(f"a JSON document has a tag that is not supported: {tag}")
    items = [item for (item,) in struct.iter_unpack(f"<{letter}", data)]
    return [_round_to_shortest(item, struct.Struct(letter).pack) for item in items] if letter in "ef" else items


def _pack_bfloat16(number: float) -> bytes:
    """The upper half of a single float, rounded to the even one."""
    bits = int.from_bytes(struct.pack("<f", number), "little")
    return (bits + 0x7FFF + (bits >> 16 & 1) >> 16).to_bytes(2, "little")


def _round_to_shortest(number: float, packed: Callable[[float], bytes]) -> float | None:
    """The number with the fewest digits that takes the same few bits."""
    if not math.isfinite(number):
        return None
    bits = packed(number)
    return next((short for digits in range(1, 10) if packed(short := float(f"{number:.{digits}g}")) == bits), number)
