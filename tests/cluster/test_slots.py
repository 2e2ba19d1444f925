"""Key hash slots against the specification and Redis, and conversions between slot arguments, ranges and bitmaps."""

from collections.abc import Callable
from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hashslot.cluster.slots import (
    SlotError,
    bitmap_to_ranges,
    bitmap_to_slots,
    expand_ranges,
    format_range,
    hash_tag,
    key_slot,
    parse_range_assignment,
    parse_slot,
    parse_slot_assignment,
    ranges_to_bitmap,
    slots_to_ranges,
)
from tests.support.fakes.machines import slots_to_bitmap

slot_sets = st.sets(st.integers(0, 16383), max_size=200)


@pytest.mark.parametrize(
    ("key", "slot"),
    [
        (b"123456789", 0x31C3),  # The specification's check value, which is below 16384.
        (b"foo", 12182),
        (b"bar", 5061),
        (b"", 0),
        (b"chan2", 14704),
        (b"b", 3300),
    ],
)
def test_key_slot_matches_redis_70(key: bytes, slot: int) -> None:
    assert key_slot(key) == slot


@pytest.mark.parametrize(
    ("key", "tag"),
    [
        (b"{user1000}.following", b"user1000"),
        (b"foo{}{bar}", b"foo{}{bar}"),
        (b"foo{{bar}}zap", b"{bar"),
        (b"foo{bar}{zap}", b"bar"),
        (b"{}", b"{}"),
        (b"{", b"{"),
        (b"}{", b"}{"),
        (b"}{a}", b"a"),
        (b"a{b", b"a{b"),
        (b"{\0}", b"\0"),
        (b"plain", b"plain"),
    ],
)
def test_hash_tags_of_the_specification(key: bytes, tag: bytes) -> None:
    assert hash_tag(key) == tag
    assert key_slot(key) == key_slot_by_hand(tag)


def key_slot_by_hand(data: bytes) -> int:
    """Compute CRC16 bit by bit, as the specification describes it."""
    crc = 0
    for byte in data:
        crc ^= byte << 8
        for _ in range(8):
            crc = ((crc << 1) ^ 0x1021 if crc & 0x8000 else crc << 1) & 0xFFFF
    return crc % 16384


@given(st.binary(max_size=40).map(lambda key: key.replace(b"{", b"")))
def test_slots_are_the_specifications_crc16(key: bytes) -> None:
    assert key_slot(key) == key_slot_by_hand(key)


# Command arguments ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("argument", "slot"), [(b"0", 0), (b"7", 7), (b"16383", 16383)])
def test_slot_arguments(argument: bytes, slot: int) -> None:
    assert parse_slot(argument) == slot


@pytest.mark.parametrize(
    "argument",
    [
        b"",
        b"x",
        b"-1",
        b"-0",
        b"+1",
        b"01",
        b" 1",
        b"1 ",
        b"1\n",
        b"1.0",
        b"1e3",
        b"16384",
        b"9" * 30,
        b"\xd9\xa1",
        b"1_0",
        b"0x10",
    ],
)
def test_slot_arguments_rejected_by_redis_70_are_rejected(argument: bytes) -> None:
    with pytest.raises(SlotError, match=r"^Invalid or out of range slot$"):
        parse_slot(argument)


Parser = Callable[..., list[int]]
SLOTS: Parser = parse_slot_assignment
RANGES: Parser = parse_range_assignment


# Every case was checked against redis-server 7.0.15 and valkey-server 9.1.2, with only slot 5 assigned.
@pytest.mark.parametrize(
    ("parser", "adding", "arguments", "error"),
    [
        (SLOTS, True, b"5 5", "Slot 5 is already busy"),
        (SLOTS, True, b"6 6", "Slot 6 specified multiple times"),
        (SLOTS, True, b"5 x", "Invalid or out of range slot"),
        (SLOTS, False, b"5 5", "Slot 5 specified multiple times"),
        (SLOTS, False, b"9", "Slot 9 is already unassigned"),
        (RANGES, True, b"5 6 9 7", "Slot 5 is already busy"),
        (RANGES, True, b"9 7 a b", "start slot number 9 is greater than end slot number 7"),
        (RANGES, True, b"7 8 8 9", "Slot 8 specified multiple times"),
        (RANGES, False, b"5 5 7 7", "Slot 7 is already unassigned"),
        (RANGES, False, b"5 6 3 2", "Slot 6 is already unassigned"),
    ],
)
def test_assignment_errors_match_redis_in_text_and_order(parser: Parser, adding: bool, arguments: bytes, error: str) -> None:
    with pytest.raises(SlotError) as caught:
        parser(arguments.split(), lambda slot: slot == 5, adding=adding)
    assert str(caught.value) == error


def test_valid_assignments_keep_their_order() -> None:
    assert parse_slot_assignment([b"9", b"2"], lambda slot: False, adding=True) == [9, 2]
    assert parse_slot_assignment([b"9", b"2"], lambda slot: True, adding=False) == [9, 2]
    assert parse_range_assignment([b"4", b"6", b"1", b"1"], lambda slot: False, adding=True) == [4, 5, 6, 1]
    assert parse_range_assignment([], lambda slot: False, adding=True) == []


# Ranges and bitmaps ---------------------------------------------------------------------------------------------------


def test_ranges_are_the_fewest_that_hold_the_slots() -> None:
    assert slots_to_ranges([]) == []
    assert slots_to_ranges([0]) == [(0, 0)]
    assert slots_to_ranges([5, 3, 4, 4, 9, 16383]) == [(3, 5), (9, 9), (16383, 16383)]
    assert slots_to_ranges(range(16384)) == [(0, 16383)]
    assert [format_range(slots) for slots in ((3, 3), (3, 5))] == ["3", "3-5"]


@settings(max_examples=150, deadline=None)
@given(slot_sets)
def test_ranges_and_bitmaps_round_trip(slots: set[int]) -> None:
    ranges = slots_to_ranges(slots)
    bitmap = slots_to_bitmap(slots)
    assert expand_ranges(ranges) == sorted(slots)
    assert len(bitmap) == 2048
    assert ranges_to_bitmap(ranges) == bitmap
    assert bitmap_to_ranges(bitmap) == ranges
    assert bitmap_to_slots(bitmap) == sorted(slots)
    assert all(first[1] + 1 < second[0] for first, second in pairwise(ranges))


@pytest.mark.parametrize("first", [0, 16384 - 11])
def test_every_pattern_at_either_end_of_a_bitmap_gives_its_ranges(first: int) -> None:
    for pattern in range(1 << 11):
        ranges = slots_to_ranges(first + bit for bit in range(11) if pattern >> bit & 1)
        assert bitmap_to_ranges(ranges_to_bitmap(ranges)) == ranges


def test_bitmap_bit_order_matches_the_bus() -> None:
    assert ranges_to_bitmap([(0, 0), (7, 7), (9, 9), (16383, 16383)])[:2] == b"\x81\x02"
    assert ranges_to_bitmap([(16383, 16383)])[2047] == 0x80
    assert bitmap_to_ranges(b"\xff" * 2048) == [(0, 16383)]
    assert len(bitmap_to_ranges(b"\x55" * 2048)) == 8192


@pytest.mark.parametrize("slot", [-1, 16384, 2**40])
def test_bitmaps_reject_out_of_range_slots(slot: int) -> None:
    with pytest.raises(IndexError):
        ranges_to_bitmap([(slot, slot)])
    with pytest.raises(IndexError):
        ranges_to_bitmap([(5, 4)])
