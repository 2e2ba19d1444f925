"""Kernels on the elements of lists and sets, and on the bits of strings.

`packed` has a zero byte before, between and after its elements. An element's position is that of the zero byte before it.
Within an element, the bytes 0 and 1 are escaped, in a way that keeps the bytewise order.
A kernel relies on its caller that the positions and elements that it is asked for exist.
"""

from array import array
from bisect import bisect_left
from operator import and_, or_, xor
from struct import pack, unpack_from

AND, OR, XOR, AND_NOT = range(4)
"""The operators of `combine_bits`."""

_OPERATORS = (and_, or_, xor, lambda left, right: left & ~right)
_CHUNK_BYTES = 1 << 16
"""Bytes processed at a time, so that scanning a long string does not need a full copy of it."""


def needs_escaping(element: bytes) -> bool:
    """Return whether `element` is stored differently in the packed form."""
    return 0 in element or 1 in element


def escape_element(element: bytes) -> bytes:
    """Return `element` as it is stored in the packed form."""
    return element.replace(b"\1", b"\1\2").replace(b"\0", b"\1\1")


def unescape_element(stored: bytes) -> bytes:
    """Undo `escape_element`."""
    return stored.replace(b"\1\1", b"\0").replace(b"\1\2", b"\1")


def locate_element(packed: bytes, count: int, index: int) -> int:
    """Return the position of element `index` of the `count` elements in `packed`. That of index `count` is the last byte."""
    if index <= count // 2:
        return len(packed) - len(packed.split(b"\0", index + 1)[-1]) - 1
    return len(packed.rsplit(b"\0", count - index + 1)[0])


def split_elements(packed: bytes, position: int, count: int) -> list[bytes]:
    """Return `count` elements of `packed`, from the one at `position` on."""
    elements = packed[position + 1 :].split(b"\0", count)[:count]
    return list(map(unescape_element, elements)) if 1 in packed else elements


def read_element(packed: bytes, position: int) -> bytes:
    """Return the element of `packed` at `position`."""
    return unescape_element(packed[position + 1 : packed.index(0, position + 1)])


def join_elements(elements: list[bytes]) -> bytes:
    """Return `elements` in the packed form."""
    packed = b"\0".join((b"", *elements, b""))
    if packed.count(0) == len(elements) + 1 and 1 not in packed:
        return packed
    return b"\0".join((b"", *map(escape_element, elements), b""))


def insert_element(packed: bytes, position: int, element: bytes) -> bytes:
    """Return `packed` with `element` at `position`."""
    return b"".join((packed[: position + 1], escape_element(element), packed[position:]))


def delete_element(packed: bytes, position: int) -> bytes:
    """Return `packed` without the element at `position`."""
    return packed[:position] + packed[packed.index(0, position + 1) :]


def find_element(packed: bytes, element: bytes, start: int) -> int:
    """Return the first position of `element` in `packed` from position `start` on, or -1."""
    return packed.find(b"\0%b\0" % escape_element(element), start)


def prepend_counts(first: int, second: int, packed: bytes) -> bytes:
    """Return two unsigned 32-bit integers in native byte order, followed by `packed`."""
    return pack("=II", first, second) + packed


def read_count(data: bytes, position: int) -> int:
    """Return the unsigned 32-bit integer at `position` of `data`."""
    return int(unpack_from("=I", data, position)[0])


def find_item(items: list[bytes], element: bytes, start: int) -> int:
    """Return the first index of `element` in `items` from `start` on, or -1."""
    try:
        return items.index(element, start)
    except ValueError:
        return -1


def find_integer(numbers: array[int], number: int) -> int:
    """Return the index of `number` in the ascending `numbers`. If it is absent, return `~index` of where it belongs."""
    index = bisect_left(numbers, number)
    return index if index < len(numbers) and numbers[index] == number else ~index


def filter_integers(numbers: array[int], others: array[int], keeps_common: bool) -> array[int]:
    """Return those of `numbers` that are in `others`, or without `keeps_common` those that are not. Both are ascending."""
    return array(numbers.typecode, [number for number in numbers if (find_integer(others, number) >= 0) == keeps_common])


def read_bits(data: bytes | bytearray, offset: int, count: int) -> int:
    """Return `count` bits of `data`, at most 64, from bit `offset` on, the highest first. Bits past the end are 0."""
    start, stop = offset >> 3, (offset + count + 7) >> 3
    return int.from_bytes(data[start:stop].ljust(stop - start, b"\0")) >> (-(offset + count) & 7) & (1 << count) - 1


def write_bits(buffer: bytearray, offset: int, count: int, bits: int) -> None:
    """Replace the bits of `buffer` that `read_bits` would return with `bits`."""
    start, stop = offset >> 3, (offset + count + 7) >> 3
    changes = (read_bits(buffer, offset, count) ^ bits) << (-(offset + count) & 7)
    buffer[start:stop] = (int.from_bytes(buffer[start:stop]) ^ changes).to_bytes(stop - start)


def count_bits(data: bytes | bytearray, start: int, stop: int) -> int:
    """Return the number of 1 bits in `data[start:stop]`."""
    offsets = range(start, stop, _CHUNK_BYTES)
    return sum(int.from_bytes(data[offset : min(offset + _CHUNK_BYTES, stop)], "little").bit_count() for offset in offsets)


def skip_byte(data: bytes | bytearray, byte: int, start: int, stop: int) -> int:
    """Return the first position from `start` up to `stop` at which `data` does not have `byte`, or else `stop`."""
    if start < stop and data[start] != byte:
        return start
    for offset in range(start, stop, _CHUNK_BYTES):
        chunk = data[offset : min(offset + _CHUNK_BYTES, stop)]
        if chunk != bytes((byte,)) * len(chunk):
            return offset + len(chunk) - len(chunk.lstrip(bytes((byte,))))
    return stop


def combine_bits(target: bytearray, operator: int, source: bytes | bytearray) -> None:
    """Replace `target` with `target operator source`. `source` is not longer, and counts as padded with zero bytes."""
    for start in range(0, len(target), _CHUNK_BYTES):
        chunk = slice(start, min(start + _CHUNK_BYTES, len(target)))
        bits = _OPERATORS[operator](int.from_bytes(target[chunk], "little"), int.from_bytes(source[chunk], "little"))
        target[chunk] = bits.to_bytes(chunk.stop - start, "little")
