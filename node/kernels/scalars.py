"""Kernels that convert between one string and a number, or examine one string."""

from hashslot.node.text import numbers
from hashslot.node.text.glob import compile_glob


def parse_int(text: bytes) -> int | None:
    """Return the signed 64-bit integer whose canonical decimal form is `text`, or None."""
    return numbers.parse_int(text)


def parse_int_or(text: bytes, default: int) -> int:
    """Return what `parse_int` does, or the signed 64-bit integer `default` in the place of None."""
    number = numbers.parse_int(text)
    return default if number is None else number


def format_int(number: int) -> bytes:
    """Return the decimal form of a signed 64-bit integer."""
    return b"%d" % number


def add_int64(left: int, right: int) -> int | None:
    """Return the sum of two signed 64-bit integers, or None if it is not one."""
    return total if numbers.LLONG_MIN <= (total := left + right) <= numbers.LLONG_MAX else None


def parse_double(text: bytes) -> float | None:
    """Return the float that `text` spells, or None. See the function of `text/numbers.py`."""
    return numbers.parse_double(text)


def format_double(value: float) -> bytes:
    """Return a float with nearly the fewest digits that give it back. See the function of `text/numbers.py`."""
    return numbers.format_double(value)


def add_decimals(left: bytes, right: bytes) -> bytes | None:
    """Return the sum of two finite long doubles, all as text. Return None if either or the sum is not one."""
    return numbers.add_decimals(left, right)


def to_upper(text: bytes) -> bytes:
    """Return `text` in upper case."""
    return text.upper()


def filter_by_glob(names: list[bytes], pattern: bytes) -> list[bytes]:
    """Return those of `names` that match the glob `pattern`."""
    return list(filter(compile_glob(pattern), names))
