"""The Python side of the Lua `struct` library, and the number conversions of `cmsgpack`.

The `struct` formats are defined at http://www.inf.puc-rio.br/~roberto/struct/; the error messages are those of Redis's
copy. The `struct` functions that Lua calls return (True, results ...) or (False, message) and never raise.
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
    """An invalid format or argument. The message is passed to the script."""


class _FormatOption(Struct, frozen=True):
    """One option of a format string.

    `size` is the number of bytes that the format specifies for it, and `padding` the bytes before it that align it.
    """

    letter: str
    size: int
    padding: int
    little_endian: bool


class _Offset:
    """A mutable byte offset that `_parse_format` shares with its caller."""

    value = 0


def _make_argument_error(number: int, name: str, text: str) -> _FormatError:
    """Return Lua's "bad argument" error for argument `number` of the function `name`."""
    return _FormatError(f"bad argument #{number} to '{name}' ({text})")


def _parse_format(format: object, name: str, offset: _Offset) -> Iterator[_FormatOption]:
    """Parse the `format` of Lua's `struct` library, and yield each field's letter, size, padding and byte order.

    `name` is the calling function's name, for error messages. The caller must advance the byte `offset` after each
    field, because alignment depends on it.
    """
    format = _check_string(format, 1, name).decode("latin-1")
    pos, little, alignment = 0, True, 1

    def read_size(default: int) -> int:
        """Consume the digits that come next in the `struct` format string, and return their value, or `default` if none."""
        nonlocal pos
        start = pos
        while pos < len(format) and format[pos].isascii() and format[pos].isdigit():
            pos += 1
        return int(format[start:pos]) if pos > start else default

    while pos < len(format):
        letter = format[pos]
        pos += 1
        if letter in "<>":
            little = letter == "<"
        elif letter == "!":
            alignment = read_size(_MAX_ALIGNMENT)
            if alignment & (alignment - 1) or not alignment:
                raise _FormatError(f"alignment {alignment} is not a power of 2")
        elif letter in "iI":
            size = read_size(4)
            if size > _INTEGER_SIZE_MAX:
                raise _FormatError(f"integral size {size} is larger than limit of {_INTEGER_SIZE_MAX}")
            yield _FormatOption(letter, size, _compute_padding(offset.value, size, alignment), little)
        elif letter == "c":
            yield _FormatOption(letter, read_size(1), 0, little)
        elif letter == "s":
            yield _FormatOption(letter, 0, 0, little)
        elif letter in _SIZES:
            yield _FormatOption(letter, _SIZES[letter], _compute_padding(offset.value, _SIZES[letter], alignment), little)
        elif letter != " ":
            raise _make_argument_error(1, name, f"invalid format option '{letter}'")


def _compute_padding(position: int, size: int, alignment: int) -> int:
    """Return the number of bytes to skip at `position` so that a value of `size` bytes is aligned."""
    size = min(size, alignment)
    return -position % size if size else 0


def _check_string(value: object, number: int, name: str) -> bytes:
    """Return `value` as a string, like `luaL_checkstring`. It is argument `number` of the function `name`.

    Raises: _FormatError if it is neither a string nor a number.
    """
    if type(value) is bytes:
        return value
    if isinstance(value, int | float) and type(value) is not bool:
        return b"%.14g" % value
    raise _make_argument_error(number, name, f"string expected, got {_get_lua_type_name(value)}")


def _check_number(value: object, number: int, name: str, missing: str = "no value") -> int | float:
    """Return `value` as a number, like `luaL_checknumber`. It is argument `number` of the function `name`.

    Raises: _FormatError if it is neither a number nor a numeric string. The message describes None as `missing`.
    """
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
    """Return the name of the Lua type of `value`, for error messages."""
    if value is None:
        return "no value"
    return {bytes: "string", bool: "boolean", int: "number", float: "number"}.get(type(value), "table")


def _cast_to_int64(value: int | float) -> int:
    """Truncate `value` to an integer as C does on x86: NaN and values outside 64 bits become -2**63."""
    if value != value or not -(2.0**63) <= value < 2.0**64:
        return -(1 << 63)
    return int(value)


def _pack(format: object = None, *values: Any) -> bytes:
    """Implement `struct.pack`: return `values` encoded according to `format`."""
    out, offset = bytearray(), _Offset()
    remaining = iter(enumerate([*values, None], 2))
    for option in _parse_format(format, "pack", offset):
        offset.value += option.padding + option.size
        out += bytes(option.padding)
        if option.letter == "x":
            out += b"\0"
            continue
        arg_number, value = next(remaining, (len(values) + 2, None))
        order = "<" if option.little_endian else ">"
        if option.letter in "fd":
            number = _check_number(value, arg_number, "pack", "nil")
            try:
                out += struct.pack(order + option.letter, number)
            except OverflowError:
                out += struct.pack(order + "f", float("inf") if number > 0 else float("-inf"))
        elif option.letter == "s":
            text = _check_string(value, arg_number, "pack") + b"\0"
            out += text
            offset.value += len(text)
        elif option.letter == "c":
            text = _check_string(value, arg_number, "pack")
            size = option.size or len(text)
            if len(text) < size:
                raise _make_argument_error(arg_number + 1, "pack", "string too short")
            out += text[:size]
            offset.value += size - option.size
        else:
            integer = _cast_to_int64(_check_number(value, arg_number, "pack", "nil")) & ((1 << 64) - 1)
            bits = (1 << 8 * option.size) - 1
            out += (integer & bits).to_bytes(option.size, "little" if option.little_endian else "big")
    return bytes(out)


def _decode_integer(data: bytes, *, little: bool, signed: bool) -> int | float:
    """Decode `data` as an integer that is little-endian if `little` and two's complement if `signed`.

    Only the low 64 bits are kept. Return a float if a Lua number cannot hold the value exactly.
    """
    value = int.from_bytes(data, "little" if little else "big") & ((1 << 64) - 1)
    bits = min(8 * len(data), 64)
    if signed and bits and value >> (bits - 1):
        value -= 1 << bits
    return value if abs(value) < _EXACT_INTEGER_LIMIT else float(value)


def _unpack(format: object = None, data: object = None, start: object = 1) -> tuple[Any, ...]:
    """Implement `struct.unpack`: decode `data` from the 1-based offset `start`. Return the values and the next offset."""
    text = _check_string(data, 2, "unpack")
    pos = _cast_to_int64(_check_number(1 if start is None else start, 3, "unpack")) - 1
    if pos < 0:
        raise _make_argument_error(3, "unpack", "offset must be 1 or greater")
    results: list[Any] = []
    offset = _Offset()
    offset.value = pos
    for option in _parse_format(format, "unpack", offset):
        pos = offset.value + option.padding
        size = option.size
        if option.letter == "c" and not size:
            if not results or type(results[-1]) is bytes:
                raise _FormatError("format 'c0' needs a previous size")
            size = int(results.pop())
        if size < 0 or pos + size > len(text):
            raise _make_argument_error(2, "unpack", "data string too short")
        field = text[pos : pos + size]
        if option.letter == "s":
            end = text.find(b"\0", pos)
            if end < 0:
                raise _FormatError("unfinished string in data")
            field, size = text[pos:end], end + 1 - pos
        offset.value = pos + size
        if option.letter == "x":
            continue
        if len(results) >= _RESULTS_MAX:
            raise _FormatError("too many results")
        if option.letter in "cs":
            results.append(field)
        elif option.letter in "fd":
            results.append(struct.unpack(("<" if option.little_endian else ">") + option.letter, field)[0])
        else:
            results.append(_decode_integer(field, little=option.little_endian, signed=option.letter.islower()))
    return (*results, offset.value + 1)


def _size(format: object = None) -> int:
    """Implement `struct.size`: return the number of bytes that `format` encodes to."""
    offset = _Offset()
    for option in _parse_format(format, "size", offset):
        if option.letter == "s" or (option.letter == "c" and not option.size):
            raise _make_argument_error(
                1, "size", f"option '{option.letter}{'0' * (option.letter == 'c')}' has no fixed size"
            )
        offset.value += option.padding + option.size
    return offset.value


def _wrap_for_lua(function: Callable[..., Any]) -> Callable[..., tuple[Any, ...]]:
    """Wrap `function` so that it returns (True, results ...) or (False, message) instead of raising."""

    def wrapper(*args: Any) -> tuple[Any, ...]:
        """Call the wrapped `struct` function with `args`. Return (True, results ...), or (False, message) if it raises."""
        try:
            result = function(*args)
        except _FormatError as error:
            return False, str(error).encode("utf-8", "surrogateescape")
        except Exception as error:
            return False, f"{type(error).__name__} in {function.__name__[1:]}".encode()
        return (True, *result) if type(result) is tuple else (True, result)

    return wrapper


# For cmsgpack: always big-endian, and these cannot fail ---------------------------------------------------------------


def encode_msgpack_float(value: float) -> bytes:
    """Encode `value` as a MessagePack float: 32 bits if that loses no precision, otherwise 64 bits."""
    try:
        short = struct.pack(">f", value)
        if struct.unpack(">f", short)[0] == value:
            return b"\xca" + short
    except OverflowError:
        pass
    return b"\xcb" + struct.pack(">d", value)


def encode_int64(value: float) -> bytes:
    """Encode the integer `value` as eight big-endian bytes in two's complement."""
    return (int(value) & ((1 << 64) - 1)).to_bytes(8, "big")


def decode_number(data: bytes, kind: bytes) -> int | float:
    """Decode a big-endian number. `kind` is b"i" for a signed integer, b"u" for an unsigned one, or b"f" for a float."""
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
