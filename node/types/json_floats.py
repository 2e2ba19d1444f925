"""Arrays of floats of a narrower type (FPHA of JSON.SET): what their numbers are when they have been kept in it."""

from __future__ import annotations

from collections.abc import Callable
from struct import pack, unpack
from typing import Any

FloatEncoder = Callable[[float], bytes]
"""The nearest number of a type as its bytes. OverflowError when it is beyond the type's greatest."""


def _encode_bfloat16(number: float) -> bytes:
    """The upper half of a float of 32 bits, rounded to even."""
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
"""By name: the type, and with how many digits any of its numbers can be told from the others."""


def narrow_floats(value: Any, name: bytes) -> Any:
    """The value with all arrays of numbers alone in it as floats of this type. OverflowError when one does not fit."""
    if type(value) is dict:
        return {key: narrow_floats(part, name) for key, part in value.items()}
    if type(value) is not list:
        return value
    if value and all(type(part) in (int, float) for part in value):
        packed, digits = TYPES[name]
        return [_find_shortest_equivalent(float(part), packed, digits) for part in value]
    return [narrow_floats(part, name) for part in value]


def _find_shortest_equivalent(number: float, packed: FloatEncoder, digits_max: int) -> float:
    """The number with the fewest digits that is the same one in the type."""
    kept = packed(number)
    if digits_max == 17:
        return number
    for digits in range(1, digits_max):
        shorter = float(f"{number:.{digits}g}")
        try:
            if packed(shorter) == kept:
                return shorter
        except OverflowError:
            continue  # It was rounded up, beyond the greatest.
    return float(f"{number:.{digits_max}g}")
