"""The FPHA option of JSON.SET: rounds arrays of numbers to a narrower floating-point type."""

import re
from collections.abc import Callable
from struct import pack, unpack
from typing import Any

from hashslot.node.types.documents.json import STRING_PATTERN

FloatEncoder = Callable[[float], bytes]
"""Encodes a number as the nearest value of a float type. Raises OverflowError if it is out of range."""


def _encode_bfloat16(number: float) -> bytes:
    """Encode `number` as a bfloat16: the upper half of a 32-bit float, rounded to even.

    Raises: OverflowError if it is out of range.
    """
    bits = unpack("<I", pack("<f", number))[0]
    rounded = bits + 0x7FFF + (bits >> 16 & 1) >> 16
    if rounded & 0x7F80 == 0x7F80:
        raise OverflowError
    return pack("<H", rounded)


TYPES: dict[bytes, tuple[FloatEncoder, int]] = {
    b"BF16": (_encode_bfloat16, 4),
    b"FP16": (lambda number: pack("<e", number), 5),
    b"FP32": (lambda number: pack("<f", number), 9),
    b"FP64": (lambda number: pack("<d", number), 17),
}
"""For each type name, its encoder and the number of decimal digits that identifies any of its values."""

_STRING_OR_NUMBER_ARRAY = re.compile(rb"%b|(\[[-+.\deE,\s]*+\])" % STRING_PATTERN)
_ELEMENT = re.compile(rb"([-+.\deE]++)\s*+(?:\]|,\s*+)")


def narrow_floats(value: Any, name: bytes) -> Any:
    """Return the JSON `value` with the numbers of every all-number array rounded to a float type (JSON.SET FPHA).

    `name` is the type: b"BF16", b"FP16", b"FP32" or b"FP64".

    Raises: OverflowError if a number is out of range for that type.
    """
    if type(value) is dict:
        return {key: narrow_floats(child, name) for key, child in value.items()}
    if type(value) is not list:
        return value
    if value and all(type(child) in (int, float) for child in value):
        encode, digits = TYPES[name]
        return [_find_shortest_equivalent(float(child), encode, digits) for child in value]
    return [narrow_floats(child, name) for child in value]


def describe_overflow(text: bytes, name: bytes) -> str:
    """Return RedisJSON's message for the valid JSON `text`, for which `narrow_floats` with the type `name` has failed.

    The position is that of the delimiter after the first number that is out of range.
    """
    end = _find_overflow(text, TYPES[name][0])
    line, column = text.count(b"\n", 0, end) + 1, end - text.rfind(b"\n", 0, end) - 1
    return f"value out of range for {name.decode().replace('FP', 'F')} at line {line} column {column}"


def _find_overflow(text: bytes, encode: FloatEncoder) -> int:
    """Return the offset in `text` after the first element of an all-number array that `encode` rejects, or the length."""
    for array in _STRING_OR_NUMBER_ARRAY.finditer(text):
        for element in _ELEMENT.finditer(array[1] or b""):
            try:
                encode(float(element[1]))
            except OverflowError:
                return array.start() + element.end()
    return len(text)


def _find_shortest_equivalent(number: float, encode: FloatEncoder, digits_max: int) -> float:
    """Round `number` to the fewest decimal digits that still give the same value in a narrower float type.

    `encode` converts a number to that type's bytes. `digits_max` is the number of digits that is always enough for the
    type.
    """
    encoded = encode(number)
    if digits_max == 17:
        return number
    for digits in range(1, digits_max):
        shorter = float(f"{number:.{digits}g}")
        try:
            if encode(shorter) == encoded:
                return shorter
        except OverflowError:
            continue  # It was rounded up beyond the type's maximum.
    return float(f"{number:.{digits_max}g}")
