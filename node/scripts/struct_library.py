"""Numbers and texts as bytes: the work behind `struct` and a part of `cmsgpack` in scripts.

The formats of `struct` are defined at http://www.inf.puc-rio.br/~roberto/struct/, with the errors of Redis's copy. What Lua
calls answers with (True, results ...) or (False, text): nothing is raised.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from typing import Any, Final

from msgspec import Struct

_INTEGER_SIZE_MAX: Final = 32
_MAX_ALIGNMENT: Final = 8
_SIZES: Final = {"b": 1, "B": 1, "h": 2, "H": 2, "l": 8, "L": 8, "T": 8, "f": 4, "d": 8, "x": 1}
_EXACT_INTEGER_LIMIT: Final = 1 << 53
_RESULTS_MAX: Final = 7000


class _FormatError(Exception):
    """What is wrong with a format or its arguments, in the words that a script gets."""


class _FormatOption(Struct, frozen=True):
    """One letter of a format. size: how many bytes it takes, as far as the format says; skipped: before it, to align it."""

    letter: str
    size: int
    padding: int
    little_endian: bool


class _Offset:
    """How many bytes there are before the next value."""

    value = 0


def _make_argument_error(number: int, name: str, text: str) -> _FormatError:
    return _FormatError(f"bad argument #{number} to '{name}' ({text})")


def _parse_format(format: object, name: str, place: _Offset) -> Iterator[_FormatOption]:
    """The letters of a format. place: kept up to date by who asks for the next one."""
    format = _check_string(format, 1, name).decode("latin-1")
    at, little, alignment = 0, True, 1

    def number(default: int) -> int:
        nonlocal at
        start = at
        while at < len(format) and format[at].isascii() and format[at].isdigit():
            at += 1
        return int(format[start:at]) if at > start else default

    while at < len(format):
        letter = format[at]
        at += 1
        if letter in "<>":
            little = letter == "<"
        elif letter == "!":
            alignment = number(_MAX_ALIGNMENT)
            if alignment & (alignment - 1) or not alignment:
                raise _FormatError(f"alignment {alignment} is not a power of 2")
        elif letter in "iI":
            size = number(4)
            if size > _INTEGER_SIZE_MAX:
                raise _FormatError(f"integral size {size} is larger than limit of {_INTEGER_SIZE_MAX}")
            yield _FormatOption(letter, size, _compute_padding(place.value, size, alignment), little)
        elif letter == "c":
            yield _FormatOption(letter, number(1), 0, little)
        elif letter == "s":
            yield _FormatOption(letter, 0, 0, little)
        elif letter in _SIZES:
            yield _FormatOption(letter, _SIZES[letter], _compute_padding(place.value, _SIZES[letter], alignment), little)
        elif letter != " ":
            raise _make_argument_error(1, name, f"invalid format option '{letter}'")


def _compute_padding(position: int, size: int, alignment: int) -> int:
    size = min(size, alignment)
    return -position % size if size else 0


def _check_string(value: object, number: int, name: str) -> bytes:
    if type(value) is bytes:
        return value
    if isinstance(value, int | float) and type(value) is not bool:
        return b"%.14g" % value
    raise _make_argument_error(number, name, f"string expected, got {_get_lua_type_name(value)}")


def _check_number(value: object, number: int, name: str, missing: str = "no value") -> int | float:
    if isinstance(value, int | float) and type(value) is not bool:
        return value
    if type(value) is bytes:
        try:
            return float(value)
        except ValueError:
            pass
    raise _make_argument_error(
        number, name, f"number expected, got {missing if value is None else _get_lua_type_name(value)}"
    )


def _get_lua_type_name(value: object) -> str:
    if value is None:
        return "no value"
    return {bytes: "string", bool: "boolean", int: "number", float: "number"}.get(type(value), "table")


def _cast_to_int64(value: int | float) -> int:
    """As C casts a double to 64 bits."""
    if value != value or not -(2.0**63) <= value < 2.0**64:
        return -(1 << 63)
    return int(value)


def _pack(format: object = None, *values: Any) -> bytes:
    out, place = bytearray(), _Offset()
    left = iter(enumerate([*values, None], 2))
    for option in _parse_format(format, "pack", place):
        place.value += option.padding + option.size
        out += bytes(option.padding)
        if option.letter == "x":
            out += b"\0"
            continue
        at, value = next(left, (len(values) + 2, None))
        order = "<" if option.little_endian else ">"
        if option.letter in "fd":
            number = _check_number(value, at, "pack", "nil")
            try:
                out += struct.pack(order + option.letter, number)
            except OverflowError:
                out += struct.pack(order + "f", float("inf") if number > 0 else float("-inf"))
        elif option.letter == "s":
            text = _check_string(value, at, "pack") + b"\0"
            out += text
            place.value += len(text)
        elif option.letter == "c":
            text = _check_string(value, at, "pack")
            size = option.size or len(text)
            if len(text) < size:
                raise _make_argument_error(at + 1, "pack", "string too short")
            out += text[:size]
            place.value += size - option.size
        else:
            whole = _cast_to_int64(_check_number(value, at, "pack", "nil")) & ((1 << 64) - 1)
            bits = (1 << 8 * option.size) - 1
            out += (whole & bits).to_bytes(option.size, "little" if option.little_endian else "big")
    return bytes(out)


def _decode_integer(data: bytes, *, little: bool, signed: bool) -> int | float:
    value = int.from_bytes(data, "little" if little else "big") & ((1 << 64) - 1)
    bits = min(8 * len(data), 64)
    if signed and bits and value >> (bits - 1):
        value -= 1 << bits
    return value if abs(value) < _EXACT_INTEGER_LIMIT else float(value)


def _unpack(format: object = None, data: object = None, start: object = 1) -> tuple[Any, ...]:
    text = _check_string(data, 2, "unpack")
    at = _cast_to_int64(_check_number(1 if start is None else start, 3, "unpack")) - 1
    if at < 0:
        raise _make_argument_error(3, "unpack", "offset must be 1 or greater")
    results: list[Any] = []
    place = _Offset()
    place.value = at
    for option in _parse_format(format, "unpack", place):
        at = place.value + option.padding
        size = option.size
        if option.letter == "c" and not size:
            if not results or type(results[-1]) is bytes:
                raise _FormatError("format 'c0' needs a previous size")
            size = int(results.pop())
        if size < 0 or at + size > len(text):
            raise _make_argument_error(2, "unpack", "data string too short")
        piece = text[at : at + size]
        if option.letter == "s":
            end = text.find(b"\0", at)
            if end < 0:
                raise _FormatError("unfinished string in data")
            piece, size = text[at:end], end + 1 - at
        place.value = at + size
        if option.letter == "x":
            continue
        if len(results) >= _RESULTS_MAX:
            raise _FormatError("too many results")
        if option.letter in "cs":
            results.append(piece)
        elif option.letter in "fd":
            results.append(struct.unpack(("<" if option.little_endian else ">") + option.letter, piece)[0])
        else:
            results.append(_decode_integer(piece, little=option.little_endian, signed=option.letter.islower()))
    return (*results, place.value + 1)


def _size(format: object = None) -> int:
    place = _Offset()
    for option in _parse_format(format, "size", place):
        if option.letter == "s" or (option.letter == "c" and not option.size):
            raise _make_argument_error(
                1, "size", f"option '{option.letter}{'0' * (option.letter == 'c')}' has no fixed size"
            )
        place.value += option.padding + option.size
    return place.value


def _wrap_for_lua(work: Callable[..., Any]) -> Callable[..., tuple[Any, ...]]:
    """A function for Lua: whatever goes wrong is told, not raised."""

    def answer(*given: Any) -> tuple[Any, ...]:
        try:
            result = work(*given)
        except _FormatError as error:
            return False, str(error).encode("utf-8", "surrogateescape")
        except Exception as error:
            return False, f"{type(error).__name__} in {work.__name__[1:]}".encode()
        return (True, *result) if type(result) is tuple else (True, result)

    return answer


# For cmsgpack: always the greatest byte first, and nothing here can fail ------------------------------------------------


def encode_msgpack_float(value: float) -> bytes:
    """A double with its head: in four bytes where that loses nothing."""
    try:
        short = struct.pack(">f", value)
        if struct.unpack(">f", short)[0] == value:
            return b"\xca" + short
    except OverflowError:
        pass
    return b"\xcb" + struct.pack(">d", value)


def encode_int64(value: float) -> bytes:
    """A whole number in eight bytes."""
    return (int(value) & ((1 << 64) - 1)).to_bytes(8, "big")


def decode_number(data: bytes, kind: bytes) -> int | float:
    """kind: i for a signed integer, u for an unsigned one, f for a float."""
    if kind == b"f":
        return float(struct.unpack(">f" if len(data) == 4 else ">d", data)[0])
    return _decode_integer(data, little=False, signed=kind == b"i")


HOST_FUNCTIONS: Final[dict[str, Callable[..., Any]]] = {
    "pack": _wrap_for_lua(_pack),
    "unpack": _wrap_for_lua(_unpack),
    "size": _wrap_for_lua(_size),
    "float_bytes": encode_msgpack_float,
    "signed_bytes": encode_int64,
    "number_from": decode_number,
}
