"""The string type: `bytes`, `int` for a canonical 64-bit decimal, or `bytearray` once it has been modified in place.

These correspond to Redis's encodings: embstr or raw, int, and raw.
"""

from hashslot.node.kernels.scalars import format_int, parse_int

StringValue = bytes | int | bytearray

STRING_TYPES = frozenset((bytes, int, bytearray))
"""`type(value) in STRING_TYPES` tests whether a key's value is a string."""

_EMBEDDED_MAX = 44
_INTEGER_DIGITS_MAX = 20


def compact(text: bytes) -> bytes | int:
    """Return the stored form of `text`: an `int` if it is a canonical 64-bit integer, otherwise the bytes."""
    number = parse_int(text) if len(text) <= _INTEGER_DIGITS_MAX else None
    return text if number is None else number


def is_string(value: object) -> bool:
    """Return whether a key's value is a string."""
    return type(value) is bytes or type(value) is int or type(value) is bytearray


def to_bytes(value: StringValue) -> bytes:
    """Return the string as immutable bytes, which later in-place changes do not affect."""
    if type(value) is bytes:
        return value
    return format_int(value) if type(value) is int else bytes(value)


def to_buffer(value: StringValue) -> bytearray:
    """Return the string as a `bytearray` to modify in place. It is `value` itself if that already is one."""
    if type(value) is bytearray:
        return value
    return bytearray(to_bytes(value))


def get_length(value: StringValue) -> int:
    """Return the string's length in bytes."""
    return len(format_int(value)) if type(value) is int else len(value)  # type: ignore[arg-type]


def to_integer(value: StringValue) -> int | None:
    """Return the string as a signed 64-bit integer, or None if it is not the canonical form of one."""
    if type(value) is int:
        return value
    return parse_int(to_bytes(value)) if len(value) <= _INTEGER_DIGITS_MAX else None  # type: ignore[arg-type]


def encoding(value: StringValue) -> str:
    """Return the name that OBJECT ENCODING reports."""
    if type(value) is int:
        return "int"
    return "embstr" if type(value) is bytes and len(value) <= _EMBEDDED_MAX else "raw"


def copy(value: StringValue) -> StringValue:
    """Return an independent copy. Immutable values are returned as they are."""
    return bytearray(value) if type(value) is bytearray else value
