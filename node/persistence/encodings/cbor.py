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
from hashslot.node.persistence.primitives import Shared
from hashslot.node.types.json import DOCUMENT_DEPTH_MAX

_DEFINED, _REFERRED = 6, 7
_PLAIN, _OF_THE_RDB, _OF_THE_RDB_ANEW, _OWN = range(4)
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
    return _whole(data, [])


def decode_marked(data: bytes, shared: Shared | None) -> Any:
    """The document in a value of version 5. shared: strings of the RDB that it stands in; None for a lone value."""
    marker = data[0] if data else -1
    if marker == _PLAIN:
        return _whole(data[1:], [])
    if marker == _OWN:
        return _whole(data[1:], [], defines=True)
    if marker not in (_OF_THE_RDB, _OF_THE_RDB_ANEW):
        raise RdbError(f"a JSON document begins with {marker}")
    if shared is None:
        raise RdbError("a JSON document refers to strings of the RDB file that it was taken from")
    if int.from_bytes(data[1:5], "little") != shared.texts_count:
        raise RdbError("a JSON document refers to strings that are missing")
    if marker == _OF_THE_RDB_ANEW:
        shared.texts.clear()
    before = len(shared.texts)
    value = _whole(data[5:], shared.texts, defines=True)
    shared.texts_count += len(shared.texts) - before
    return value


def _whole(data: bytes, texts: list[str], defines: bool = False) -> Any:
    reader = _Reader(data, texts, defines)
    try:
        value = reader.item(0)
    except (IndexError, struct.error, UnicodeDecodeError) as error:
        raise RdbError("a JSON document is damaged") from error
    if reader.at != len(data):
        raise RdbError("something follows a JSON document")
    return value


class _Reader:
    """Reads items, one after the other. texts: strings that were defined so far."""

    def __init__(self, data: bytes, texts: list[str], defines: bool) -> None:
        self.at = 0
        self._data = data
        self._texts = texts
        self._defines = defines

    def item(self, depth: int) -> Any:
        """The next item and all that is in it."""
        if depth > DOCUMENT_DEPTH_MAX:
            raise RdbError("a JSON document is too deep")
        head = self._data[self.at]
        self.at += 1
        kind, info = head >> 5, head & 31
        if kind == 7:
            return self._simple(info)
        number = self._number(info)
        if kind == 0:
            return number
        if kind == 1:
            return -1 - number
        if kind == 3:
            return self._take(number).decode()
        if kind == 4:
            return [self.item(depth + 1) for _ in range(number)]
        if kind == 5:
            return {self._name(): self.item(depth + 1) for _ in range(number)}
        if kind == 6:
            return self._tagged(number)
        raise RdbError("a JSON document has bytes where a value should be")

    def _take(self, count: int) -> bytes:
        taken = self._data[self.at : self.at + count]
        if len(taken) < count:
            raise IndexError
        self.at += count
        return taken

    def _number(self, info: int) -> int:
        if info < 24:
            return info
        if info > 27:
            raise RdbError("a JSON document has a length that is not supported")
        return int.from_bytes(self._take(1 << (info - 24)), "big")

    def _simple(self, info: int) -> Any:
        if info in _SIMPLE:
            return _SIMPLE[info]
        if info not in _FLOATS:
            raise RdbError(f"a JSON document has {info} where a value should be")
        letter, size = _FLOATS[info]
        number: float = struct.unpack(f">{letter}", self._take(size))[0]
        return number if math.isfinite(number) else None

    def _name(self) -> str:
        name = self.item(DOCUMENT_DEPTH_MAX)
        if not isinstance(name, str):
            raise RdbError("a JSON document has a name that is no string")
        return name

    def _tagged(self, tag: int) -> Any:
        if self._defines and tag in (_DEFINED, _REFERRED):
            value = self.item(DOCUMENT_DEPTH_MAX)
            if tag == _REFERRED:
                return self._texts[value]
            if not isinstance(value, str):
                raise RdbError("a JSON document defines what is no string")
            self._texts.append(value)
            return value
        head = self._data[self.at]
        self.at += 1
        if head >> 5 != 2:
            raise RdbError(f"a JSON document has a tag that is not supported: {tag}")
        return _array(tag, self._take(self._number(head & 31)))


def _array(tag: int, data: bytes) -> list[Any]:
    """A typed array as a list. Numbers of few bits are given the fewest digits that say them."""
    if tag == _BFLOAT16:
        wide = b"".join(b"\0\0" + data[at : at + 2] for at in range(0, len(data), 2))
        return [_shortest(item, _bfloat16) for (item,) in struct.iter_unpack("<f", wide)]
    letter = _ARRAYS.get(tag)
    if letter is None:
        raise RdbError(f"a JSON document has a tag that is not supported: {tag}")
    items = [item for (item,) in struct.iter_unpack(f"<{letter}", data)]
    return [_shortest(item, struct.Struct(letter).pack) for item in items] if letter in "ef" else items


def _bfloat16(number: float) -> bytes:
    """The upper half of a single float, rounded to the even one."""
    bits = int.from_bytes(struct.pack("<f", number), "little")
    return (bits + 0x7FFF + (bits >> 16 & 1) >> 16).to_bytes(2, "little")


def _shortest(number: float, packed: Callable[[float], bytes]) -> float | None:
    """The number with the fewest digits that takes the same few bits."""
    if not math.isfinite(number):
        return None
    bits = packed(number)
    return next((short for digits in range(1, 10) if packed(short := float(f"{number:.{digits}g}")) == bits), number)
