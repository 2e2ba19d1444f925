"""Decode JSON documents as Redis 8.8 and later store them: CBOR (RFC 8949), with typed arrays (RFC 8746) for numbers.

Redis 8.10 writes a shared string once, under tag 6, and afterwards refers to it by index, under tag 7. The first byte
of a document says which string table it uses: its own, or that of the whole RDB file.
"""

import math
import struct
from collections.abc import Callable
from typing import Any

from hashslot.node.binary.errors import RdbError
from hashslot.node.binary.primitives import SharedTables
from hashslot.node.types.documents.json import DOCUMENT_DEPTH_MAX

_TAG_DEFINE, _TAG_REFERENCE = 6, 7
_PLAIN, _RDB_TABLE, _RDB_TABLE_RESET, _OWN_TABLE = range(4)
_BFLOAT16 = 0x10000
_ARRAYS = {64: "B", 69: "H", 70: "I", 71: "Q", 72: "b", 77: "h", 78: "i", 79: "q", 84: "e", 85: "f", 86: "d"}
"""Tags of little-endian typed arrays, and the `struct` format character of their items."""
_SIMPLE = {20: False, 21: True, 22: None}
_FLOATS = {25: ("e", 2), 26: ("f", 4), 27: ("d", 8)}
_ZSTD = b"\x28\xb5\x2f\xfd"


def decode(data: bytes) -> Any:
    """Decode `data`, a JSON document that RedisJSON stored as CBOR (ReJSON-RL version 4), to Python values.

    Raises: RdbError if it is invalid.
    """
    if data.startswith(_ZSTD):
        raise RdbError("a JSON document is compressed with zstd, which is not supported")
    return _decode_document(data, [])


def decode_with_string_table(data: bytes, shared: SharedTables | None) -> Any:
    """Decode `data`, a JSON document that RedisJSON stored as CBOR (ReJSON-RL version 5), to Python values.

    The document may refer to strings that earlier documents in the same RDB file defined. `shared` holds those strings;
    it is None for a DUMP payload.

    Raises: RdbError if `data` is invalid.
    """
    marker = data[0] if data else -1
    if marker == _PLAIN:
        return _decode_document(data[1:], [])
    if marker == _OWN_TABLE:
        return _decode_document(data[1:], [], allows_shared_strings=True)
    if marker not in (_RDB_TABLE, _RDB_TABLE_RESET):
        raise RdbError(f"a JSON document has an unknown string table marker: {marker}")
    if shared is None:
        raise RdbError("a JSON document refers to shared strings of the RDB file that it came from")
    if int.from_bytes(data[1:5], "little") != shared.json_strings_seen:
        raise RdbError("a JSON document refers to strings that are missing")
    if marker == _RDB_TABLE_RESET:
        shared.json_strings.clear()
    before = len(shared.json_strings)
    value = _decode_document(data[5:], shared.json_strings, allows_shared_strings=True)
    shared.json_strings_seen += len(shared.json_strings) - before
    return value


def _decode_document(data: bytes, strings: list[str], allows_shared_strings: bool = False) -> Any:
    """Decode `data`, which must be exactly one CBOR item, to a JSON value.

    With `allows_shared_strings`, the item may refer to entries of `strings` by index, and the strings that it defines
    are appended to that list.

    Raises: RdbError if `data` is invalid.
    """
    reader = _CborReader(data, strings, allows_shared_strings)
    try:
        value = reader.read_item(0)
    except (IndexError, struct.error, UnicodeDecodeError) as error:
        raise RdbError("a JSON document is damaged") from error
    if reader.position != len(data):
        raise RdbError("a JSON document has trailing bytes")
    return value


class _CborReader:
    """Reads consecutive CBOR items. `strings` is the table of shared strings defined so far."""

    def __init__(self, data: bytes, strings: list[str], allows_shared_strings: bool) -> None:
        """Create a reader at the start of the CBOR `data`.

        With `allows_shared_strings`, items may refer to entries of `strings` by index, and append new ones to it.
        """
        self.position = 0
        self._data = data
        self._strings = strings
        self._allows_shared_strings = allows_shared_strings

    def read_item(self, depth: int) -> Any:
        """Read the next CBOR item, including its children, and return it as a JSON value.

        `depth` is the item's nesting level; RdbError is raised if that is too deep.
        """
        if depth > DOCUMENT_DEPTH_MAX:
            raise RdbError("a JSON document is too deep")
        head = self._data[self.position]
        self.position += 1
        major_type, info = head >> 5, head & 31
        if major_type == 7:
            return self._read_simple_value(info)
        argument = self._read_argument(info)
        if major_type == 0:
            return argument
        if major_type == 1:
            return -1 - argument
        if major_type == 3:
            return self._read_bytes(argument).decode()
        if major_type == 4:
            return [self.read_item(depth + 1) for _ in range(argument)]
        if major_type == 5:
            return {self._read_member_name(): self.read_item(depth + 1) for _ in range(argument)}
        if major_type == 6:
            return self._read_tagged_value(argument)
        raise RdbError("a JSON document has bytes where a value should be")

    def _read_bytes(self, count: int) -> bytes:
        """Read `count` bytes. Raises IndexError if there are fewer."""
        taken = self._data[self.position : self.position + count]
        if len(taken) < count:
            raise IndexError
        self.position += count
        return taken

    def _read_argument(self, info: int) -> int:
        """Read and return the number in a CBOR item's header: its integer value, length or tag.

        `info`, the low five bits of the item's first byte, is either that number or says how many bytes hold it.
        """
        if info < 24:
            return info
        if info > 27:
            raise RdbError("a JSON document has a length that is not supported")
        return int.from_bytes(self._read_bytes(1 << (info - 24)), "big")

    def _read_simple_value(self, info: int) -> Any:
        """Read and return a CBOR boolean, null or float (major type 7). A non-finite float becomes None.

        `info`, the low five bits of the item's first byte, says which of these it is.
        """
        if info in _SIMPLE:
            return _SIMPLE[info]
        if info not in _FLOATS:
            raise RdbError(f"a JSON document has {info} where a value should be")
        letter, size = _FLOATS[info]
        number: float = struct.unpack(f">{letter}", self._read_bytes(size))[0]
        return number if math.isfinite(number) else None

    def _read_member_name(self) -> str:
        """Read the name of an object member, which must be a string."""
        name = self.read_item(DOCUMENT_DEPTH_MAX)
        if not isinstance(name, str):
            raise RdbError("a JSON document has a member name that is not a string")
        return name

    def _read_tagged_value(self, tag: int) -> Any:
        """Read and return the item that follows the CBOR `tag`: a shared string, or a typed array as a list of numbers.

        Tag 6 defines a string and appends it to the string table; tag 7 refers to one by index.

        Raises: RdbError if the tag is not supported.
        """
        if self._allows_shared_strings and tag in (_TAG_DEFINE, _TAG_REFERENCE):
            value = self.read_item(DOCUMENT_DEPTH_MAX)
            if tag == _TAG_REFERENCE:
                return self._strings[value]
            if not isinstance(value, str):
                raise RdbError("a JSON document defines a shared value that is not a string")
            self._strings.append(value)
            return value
        head = self._data[self.position]
        self.position += 1
        if head >> 5 != 2:
            raise RdbError(f"a JSON document has a tag that is not supported: {tag}")
        return _decode_typed_array(tag, self._read_bytes(self._read_argument(head & 31)))


def _decode_typed_array(tag: int, data: bytes) -> list[Any]:
    """Decode `data`, a CBOR typed array (RFC 8746) whose element type `tag` gives, to a list of numbers.

    Floats of 16 or 32 bits are rounded to the fewest digits that identify them.

    Raises: RdbError if the tag is not supported.
    """
    if tag == _BFLOAT16:
        wide = b"".join(b"\0\0" + data[start : start + 2] for start in range(0, len(data), 2))
        return [_round_to_shortest(item, _pack_bfloat16) for (item,) in struct.iter_unpack("<f", wide)]
    letter = _ARRAYS.get(tag)
    if letter is None:
        raise RdbError(f"a JSON document has a tag that is not supported: {tag}")
    items = [item for (item,) in struct.iter_unpack(f"<{letter}", data)]
    return [_round_to_shortest(item, struct.Struct(letter).pack) for item in items] if letter in "ef" else items


def _pack_bfloat16(number: float) -> bytes:
    """Encode `number` as bfloat16: the upper half of a 32-bit float, rounded to even."""
    bits = int.from_bytes(struct.pack("<f", number), "little")
    return (bits + 0x7FFF + (bits >> 16 & 1) >> 16).to_bytes(2, "little")


def _round_to_shortest(number: float, pack: Callable[[float], bytes]) -> float | None:
    """Round `number` to the fewest decimal digits for which `pack`, a narrow float encoder, gives the same bytes.

    For example, 0.10000000149 becomes 0.1 with 32-bit floats. Returns None if `number` is not finite.
    """
    if not math.isfinite(number):
        return None
    bits = pack(number)
    return next((short for digits in range(1, 10) if pack(short := float(f"{number:.{digits}g}")) == bits), number)
