"""The values of expressions and aggregations: conversion, comparison and formatting. No I/O."""

from typing import Any

from hashslot.node.protocol.errors import CommandError
from hashslot.node.text.numbers import parse_double

Value = float | bytes | list[Any] | None
"""None is NULL. Truth values are the numbers 0 and 1."""

_INTEGER_LIMIT = 2.0**63


def is_true(value: Value) -> bool:
    """Return whether FILTER accepts `value`. It rejects NULL, 0, the empty string and the empty list."""
    return bool(value)


def to_number(value: Value) -> float | None:
    """Return `value` as a number, or None if it is neither a number nor the text of one."""
    if isinstance(value, bytes):
        return parse_double(value.lstrip()) if value else 0.0
    return None if value is None or isinstance(value, list) else value


def format_number(number: float) -> bytes:
    """Format a 64-bit integer in full, and any other number with 12 significant digits."""
    return b"%d" % number if -_INTEGER_LIMIT <= number < _INTEGER_LIMIT and number % 1 == 0 else b"%.12g" % number


def to_text(value: Value) -> bytes:
    """Return a string unchanged, a number formatted, and b"" for NULL or a list."""
    if isinstance(value, bytes):
        return value
    return b"" if value is None or isinstance(value, list) else format_number(value)


def compare_values(left: Value, right: Value, *, is_strict: bool) -> int:
    """Return -1, 0 or 1 as `left` is less than, equal to or greater than `right`. NULL is less than any other value.

    A string that is compared with a number is converted to one. If that fails, their texts are compared.

    Raises: CommandError instead if `is_strict`.
    """
    first: Any = left
    second: Any = right
    if left is None or right is None:
        first, second = left is not None, right is not None
    elif isinstance(left, list) and isinstance(right, list):
        orders = (compare_values(*pair, is_strict=False) for pair in zip(left, right, strict=False))
        first, second = (next(filter(None, orders), 0), len(left)), (0, len(right))
    elif isinstance(left, list) or isinstance(right, list):
        first, second = isinstance(left, list), isinstance(right, list)
    elif isinstance(left, bytes) != isinstance(right, bytes):
        first, second = to_number(left), to_number(right)
        if first is None or second is None:
            if is_strict:
                raise CommandError(f"Error converting string '{describe(left if first is None else right)}' to number")
            first, second = to_text(left), to_text(right)
    return 0 if first == second else -1 if first < second else 1


def describe(value: Value) -> str:
    """Return the start of `value` as text for an error message."""
    return to_text(value)[:128].decode("utf-8", "backslashreplace")
