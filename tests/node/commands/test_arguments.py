"""Parsing of numbers, options and cursors in requests."""

import pytest

from hashslot.node.commands import arguments
from hashslot.node.protocol.errors import CommandError


@pytest.mark.parametrize("text", [b"", b"x", b"1.0", b"01", b"+1", b" 1", b"-0", b"9223372036854775808"])
def test_non_canonical_integers_are_rejected(text: bytes) -> None:
    with pytest.raises(CommandError, match="not an integer or out of range"):
        arguments.parse_integer(text)


def test_integers_outside_their_range_are_rejected() -> None:
    assert arguments.parse_integer_between(b"-5", -5, 5) == -5
    with pytest.raises(CommandError, match="ERR value is out of range, value must between -5 and 5"):
        arguments.parse_integer_between(b"6", -5, 5)
    assert arguments.parse_non_negative_integer(b"0") == 0
    with pytest.raises(CommandError, match="must be positive"):
        arguments.parse_non_negative_integer(b"-1")


@pytest.mark.parametrize(
    ("text", "cursor"),
    [(b"0", 0), (b"", 0), (b"007", 7), (b"+5", 5), (b"-1", 2**64 - 1), (b"18446744073709551615", 2**64 - 1)],
)
def test_valid_cursors_are_parsed(text: bytes, cursor: int) -> None:
    assert arguments.parse_scan_cursor(text) == cursor


@pytest.mark.parametrize("text", [b" 1", b"1 ", b"x", b"1x", b"--1", b"18446744073709551616", b"9" * 5000])
def test_invalid_cursors_are_rejected(text: bytes) -> None:
    with pytest.raises(CommandError, match="ERR invalid cursor"):
        arguments.parse_scan_cursor(text)


@pytest.mark.parametrize(
    ("unit", "amount", "at_ms"),
    [(b"EX", b"2", 3000), (b"PX", b"2", 1002), (b"EXAT", b"2", 2000), (b"PXAT", b"2", 2)],
)
def test_expiry_arguments_become_absolute_times(unit: bytes, amount: bytes, at_ms: int) -> None:
    assert arguments.parse_expiry_ms(unit, amount, 1000, "set") == at_ms


@pytest.mark.parametrize(
    ("unit", "amount"),
    [(b"EX", b"0"), (b"PX", b"-1"), (b"EX", b"9223372036854775"), (b"PX", b"9223372036854774808"), (b"EXAT", b"-1")],
)
def test_invalid_expiry_arguments_are_rejected(unit: bytes, amount: bytes) -> None:
    with pytest.raises(CommandError, match="ERR invalid expire time in 'set' command"):
        arguments.parse_expiry_ms(unit, amount, 1000, "set")


def test_options_are_read_case_insensitively_with_their_values() -> None:
    options = arguments.OptionReader([b"CMD", b"key", b"count", b"5", b"Flag", b"count"], 2)
    assert next(options) == b"COUNT"
    assert options.next_integer() == 5
    assert next(options) == b"FLAG"
    assert next(options) == b"COUNT"
    with pytest.raises(CommandError, match="syntax error"):
        options.next_value()
    assert list(options) == []
