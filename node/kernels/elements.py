"""Kernels on the elements of lists and sets, and on the bits of strings.

`packed` has a zero byte before, between and after its elements. An element's position is that of the zero byte before it.
A kernel relies on its caller that the positions and elements that it is asked for exist.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from operator import and_, or_, xor
from struct import pack, unpack_from
from sys import float_info

from hashslot.node.kernels.scalars import parse_double

AND, OR, XOR, AND_NOT = range(4)
"""The operators of `combine_bits`."""

_OPERATORS = (and_, or_, xor, lambda left, right: left & ~right)
_CHUNK_BYTES = 1 << 16
"""Bytes processed at a time, so that scanning a long string does not need a full copy of it."""


def locate_element(packed: bytes, count: int, index: int) -> int:
    """Return the position of element `index` of the `count` elements in `packed`. That of index `count` is the last byte."""
    if index <= count // 2:
        return len(packed) - len(packed.split(b"\0", index + 1)[-1]) - 1
    return len(packed.rsplit(b"\0", count - index + 1)[0])


def split_elements(packed: bytes, position: int, count: int) -> list[bytes]:
    """Return `count` elements of `packed`, from the one at `position` on."""
    return packed[position + 1 :].split(b"\0", count)[:count]


def join_elements(elements: list[bytes]) -> bytes | None:
    """Return `elements` in the packed form, or None if one contains a zero byte."""
    packed = b"\0".join((b"", *elements, b""))
    return packed if packed.count(0) == len(elements) + 1 else None


def insert_element(packed: bytes, position: int, element: bytes) -> bytes:
    """Return `packed` with `element`, which contains no zero byte, at `position`."""
    return b"".join((packed[: position + 1], element, packed[position:]))


def find_element(packed: bytes, element: bytes, start: int) -> int:
    """Return the first position of `element` in `packed` from position `start` on, or -1."""
    return -1 if 0 in element else packed.find(b"\0%b\0" % element, start)


def select_elements(candidates: list[bytes], packed: bytes, is_present: bool) -> list[bytes]:
    """Return those of `candidates` that are in `packed` if `is_present`, and otherwise the others."""
    present = set(packed.split(b"\0")[1:-1])
    return [candidate for candidate in candidates if (candidate in present) == is_present]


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


def parse_normal_doubles(texts: list[bytes]) -> list[float] | None:
    """Return `parse_double` of each of `texts`, or None if any is not a number, or is subnormal."""
    numbers = [number for number in map(parse_double, texts) if number is not None and not 0 < abs(number) < float_info.min]
    return numbers if len(numbers) == len(texts) else None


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
