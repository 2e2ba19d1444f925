"""Listpacks, the compact lists inside small hashes, sets, sorted sets, lists and streams since RDB version 10.

Layout: total bytes (4, little-endian), number of entries (2, 65535 if unknown), entries, 0xFF. An entry is its
encoding, its data and its backlen: its own length, in a form that can be read backwards.
"""

from collections.abc import Callable, Iterable
from struct import Struct

from hashslot.node.binary.errors import RdbError
from hashslot.node.binary.primitives import parse_canonical_int
from hashslot.node.native.choice import prefer_native

_HEADER = Struct("<IH")
_UNKNOWN_COUNT = 0xFFFF
_LONGEST_INT = 20
_decode_native: Callable[[bytes], list[bytes] | None] | None = prefer_native("decode_listpack", None)


def _encode_backlen(size: int) -> bytes:
    """Encode `size`, the length of a listpack entry, as the 1 to 5 bytes that end the entry and can be read backwards.

    Each byte holds 7 bits. As in Redis, the largest size that would fit in 2, 3 or 4 bytes (such as 16383) takes one
    byte more.
    """
    if size < 128:
        return bytes((size,))
    if size < 16383:
        return bytes((size >> 7, size & 127 | 128))
    if size < 2097151:
        return bytes((size >> 14, size >> 7 & 127 | 128, size & 127 | 128))
    if size < 268435455:
        return bytes((size >> 21, size >> 14 & 127 | 128, size >> 7 & 127 | 128, size & 127 | 128))
    head = (size >> 28, size >> 21 & 127 | 128)
    return bytes((*head, size >> 14 & 127 | 128, size >> 7 & 127 | 128, size & 127 | 128))


_SHORT_BACKLENS = {16383: b"\x7f\xff", 2097151: b"\x7f\xff\xff", 268435455: b"\x7f\xff\xff\xff"}
"""The backlens that Redis 8.8 and Valkey 9.1 write for these sizes: those of `_encode_backlen` without their first byte, 0.

Only `decode_in_python` reads them. The native engine leaves such a listpack to Python.
"""
SHORT_BACKLEN_LENGTHS = frozenset(size - 5 for size in _SHORT_BACKLENS)
"""The lengths of the strings whose entries have these sizes."""

_STRING_HEADS = [bytes((0x80 | n,)) for n in range(64)]
_BACKLENS = [_encode_backlen(n) for n in range(70)]
_SMALL_INTS = [bytes((v, 1)) for v in range(128)]
_SMALL_TEXTS = [b"%d" % v for v in range(128)]


def _encode_int_entry(value: int) -> bytes:
    """Encode an integer as a listpack entry of the smallest width."""
    if 0 <= value <= 127:
        return _SMALL_INTS[value]
    if -4096 <= value <= 4095:
        unsigned = value & 0x1FFF
        return bytes((0xC0 | unsigned >> 8, unsigned & 0xFF, 2))
    if -0x8000 <= value <= 0x7FFF:
        return b"\xf1" + value.to_bytes(2, "little", signed=True) + b"\x03"
    if -0x800000 <= value <= 0x7FFFFF:
        return b"\xf2" + value.to_bytes(3, "little", signed=True) + b"\x04"
    if -0x80000000 <= value <= 0x7FFFFFFF:
        return b"\xf3" + value.to_bytes(4, "little", signed=True) + b"\x05"
    return b"\xf4" + value.to_bytes(8, "little", signed=True) + b"\x09"


SHORT_MAX = 64
SHORT_HEADS, SHORT_TAILS = _STRING_HEADS, _BACKLENS[1 : SHORT_MAX + 1]
"""The header and the backlen of a string shorter than SHORT_MAX bytes, indexed by its length."""

encode_int_entry = _encode_int_entry
"""Encodes an integer as a listpack entry: encoding, data and backlen."""


def encode_entry(item: bytes) -> bytes:
    """Encode `item` as a listpack entry, in the smallest form that Redis would use."""
    size = len(item)
    if size <= _LONGEST_INT and (item.isdigit() or item[:1] == b"-"):
        value = parse_canonical_int(item)
        if value is not None:
            return _encode_int_entry(value)
    if size < 64:
        return _STRING_HEADS[size] + item + _BACKLENS[size + 1]
    if size < 4096:
        return bytes((0xE0 | size >> 8, size & 0xFF)) + item + _encode_backlen(size + 2)
    return b"\xf0" + size.to_bytes(4, "little") + item + _encode_backlen(size + 5)


def backlen_size(size: int) -> int:
    """Return how many bytes (1 to 5) the trailing length field takes for a listpack entry of `size` bytes."""
    return 1 if size < 128 else len(_encode_backlen(size))


def encode_in_python(items: Iterable[bytes]) -> bytes:
    """Return the listpack of `items`, each in the smallest form that Redis would use."""
    parts: list[bytes] = []
    count = 0
    for item in items:
        count += 1
        n = len(item)
        if n <= _LONGEST_INT and (item.isdigit() or item[:1] == b"-"):
            value = parse_canonical_int(item)
            if value is not None:
                parts.append(_encode_int_entry(value))
                continue
        if n < 64:
            parts += (_STRING_HEADS[n], item, _BACKLENS[n + 1])
        elif n < 4096:
            parts += (bytes((0xE0 | n >> 8, n & 0xFF)), item, _encode_backlen(n + 2))
        else:
            parts += (b"\xf0" + n.to_bytes(4, "little"), item, _encode_backlen(n + 5))
    body = b"".join(parts)
    return _HEADER.pack(len(body) + 7, min(count, _UNKNOWN_COUNT)) + body + b"\xff"


encode = prefer_native("encode_listpack", encode_in_python)


def _decode_wide_int(data: bytes, pos: int, size: int) -> bytes:
    """Return the decimal digits of the `size`-byte signed integer at `pos`."""
    return b"%d" % int.from_bytes(data[pos : pos + size], "little", signed=True)


def decode(data: bytes) -> list[bytes]:
    """Return the items of the listpack `data`, with integers as their decimal digits.

    The native engine decodes it if possible. An empty, unusual or invalid listpack is left to `decode_in_python`.
    """
    return (_decode_native is not None and _decode_native(data)) or decode_in_python(data)


def decode_in_python(data: bytes) -> list[bytes]:
    """Return the items of a listpack, with integers as their decimal digits.

    Raises: RdbError if a length, the count or a backlen is inconsistent, or bytes follow the end.
    """
    last = len(data) - 1
    if last < 6:
        raise RdbError("listpack: too short for a header")
    total, announced = _HEADER.unpack_from(data)
    if total != last + 1 or data[last] != 0xFF:
        raise RdbError("listpack: the total length or the end mark is wrong")
    items: list[bytes] = []
    pos = 6
    while pos < last:
        head = data[pos]
        if head < 128:
            stop = pos + 1
            item = _SMALL_TEXTS[head]
        elif head < 0xC0:
            start = pos + 1
            stop = start + (head & 63)
            item = data[start:stop]
        elif head < 0xE0:
            u = (head & 31) << 8 | data[pos + 1]
            stop = pos + 2
            item = b"%d" % (u - 8192 if u > 4095 else u)
        else:
            stop, item = _decode_wide(data, pos, head)
        size = stop - pos
        if stop >= last:
            raise RdbError("listpack: an entry runs past the end")
        if size < 128:
            if data[stop] != size:
                raise RdbError("listpack: an entry's backlen does not match its length")
            pos = stop + 1
        else:
            is_short = size in _SHORT_BACKLENS and data[stop] != 0
            tail = _SHORT_BACKLENS[size] if is_short else _encode_backlen(size)
            pos = stop + len(tail)
            if pos > last or data[stop:pos] != tail:
                raise RdbError("listpack: an entry's backlen does not match its length")
        items.append(item)
    if announced not in (_UNKNOWN_COUNT, len(items)):
        raise RdbError(f"listpack: {len(items)} entries where {announced} were announced")
    return items


def _decode_wide(data: bytes, pos: int, head: int) -> tuple[int, bytes]:
    """Decode the listpack entry at `pos` whose first byte, `head`, announces a long string or a 16 to 64-bit integer.

    Returns: the index after the entry's data, which may be beyond the end of `data`, and the string or the integer's
        digits.
    """
    if head < 0xF0:
        start = pos + 2
        stop = start + ((head & 15) << 8 | data[pos + 1])
        return stop, data[start:stop]
    if head == 0xF0:
        start = pos + 5
        stop = start + int.from_bytes(data[pos + 1 : start], "little")
        return stop, data[start:stop]
    size = {0xF1: 2, 0xF2: 3, 0xF3: 4, 0xF4: 8}.get(head)
    if size is None:
        raise RdbError(f"listpack: unknown entry form 0x{head:02x}")
    return pos + 1 + size, _decode_wide_int(data, pos + 1, size)
