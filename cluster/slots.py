"""Compute the hash slot of a key, and convert sets of slots between command arguments, ranges and bitmaps.

Defined in Redis's cluster specification ("Key distribution model", "Hash tags") and on the CLUSTER command pages.
"""

import re
from binascii import crc_hqx
from collections.abc import Callable, Iterable, Iterator, Sequence

from hashslot.gossip.messages import SLOT_BITMAP_BYTES, SLOT_COUNT

SlotRange = tuple[int, int]
"""The first and last slot of a range, both inclusive."""

_DECIMAL = re.compile(rb"0|-?[1-9][0-9]{0,18}")
_FEW_RANGES = 4
"""This many ranges are taken from a bitmask by arithmetic, before the rest of it is scanned."""


class SlotError(ValueError):
    """A command's slot arguments are invalid. The message is Redis's reply without the `ERR ` prefix."""


# Keys -----------------------------------------------------------------------------------------------------------------


def hash_tag(key: bytes) -> bytes:
    """Return the part of `key` that is hashed to find its slot.

    That is the text between the first `{` and the next `}`, or the whole key if there is no such text.
    """
    opening = key.find(b"{")
    if opening >= 0:
        closing = key.find(b"}", opening + 1)
        if closing > opening + 1:
            return key[opening + 1 : closing]
    return key


def key_slot(key: bytes) -> int:
    """Return the hash slot of `key`: the CRC16 (XMODEM) of its hash tag, modulo 16384."""
    if 123 in key:  # 123 is "{". Searching for the integer is seven times faster than for b"{".
        key = hash_tag(key)
    return crc_hqx(key, 0) & 0x3FFF  # SLOT_COUNT - 1 as a literal, which saves a global lookup per key.


# Command arguments ----------------------------------------------------------------------------------------------------


def parse_slot(argument: bytes) -> int:
    """Parse a command argument as a slot number.

    Raises: SlotError unless it is a plain decimal number from 0 to 16383.
    """
    if _DECIMAL.fullmatch(argument):
        slot = int(argument)
        if 0 <= slot < SLOT_COUNT:
            return slot
    raise SlotError("Invalid or out of range slot")


def parse_slots(arguments: Iterable[bytes]) -> list[int]:
    """Parse command arguments as slot numbers, keeping their order and any duplicates.

    Raises: SlotError at the first argument that is not a slot.
    """
    return [parse_slot(argument) for argument in arguments]


def parse_ranges(arguments: Sequence[bytes]) -> Iterator[SlotRange]:
    """Yield a range for each `start end` pair in `arguments`. The caller must have checked that their number is even.

    Raises: SlotError on reaching an invalid pair.
    """
    for index in range(0, len(arguments), 2):
        start, end = parse_slot(arguments[index]), parse_slot(arguments[index + 1])
        if start > end:
            raise SlotError(f"start slot number {start} is greater than end slot number {end}")
        yield start, end


def parse_slot_assignment(arguments: Sequence[bytes], is_assigned: Callable[[int], bool], *, adding: bool) -> list[int]:
    """Parse and validate the arguments of ADDSLOTS (if `adding`) or DELSLOTS, and return the slots in the order given.

    `is_assigned` returns whether a slot has an owner. As in Redis, all arguments are parsed before any is checked
    against it.

    Raises: SlotError with Redis's message if a slot is invalid, repeated, or already in the requested state.
    """
    return _validate_assignment(parse_slots(arguments), is_assigned, adding)


def parse_range_assignment(arguments: Sequence[bytes], is_assigned: Callable[[int], bool], *, adding: bool) -> list[int]:
    """Parse and validate the `start end` pairs of ADDSLOTSRANGE (if `adding`) or DELSLOTSRANGE, and return the slots.

    The slots are in the order given. `is_assigned` returns whether a slot has an owner. As in Redis, each range is
    checked before the next is parsed.

    Raises: SlotError with Redis's message if a slot is invalid, repeated, or already in the requested state.
    """
    return _validate_assignment(
        (slot for start, end in parse_ranges(arguments) for slot in range(start, end + 1)), is_assigned, adding
    )


def _validate_assignment(slots: Iterable[int], is_assigned: Callable[[int], bool], adding: bool) -> list[int]:
    """Return `slots` as a list, checking that each occurs once and is unassigned (if `adding`) or assigned (if not).

    Raises: SlotError with Redis's message otherwise.
    """
    seen: dict[int, None] = {}
    for slot in slots:
        if is_assigned(slot) is adding:
            raise SlotError(f"Slot {slot} is already {'busy' if adding else 'unassigned'}")
        if slot in seen:
            raise SlotError(f"Slot {slot} specified multiple times")
        seen[slot] = None
    return list(seen)


# Ranges ---------------------------------------------------------------------------------------------------------------


def slots_to_ranges(slots: Iterable[int]) -> list[SlotRange]:
    """Return the minimal ascending list of ranges that holds exactly `slots`, which may be unordered and have duplicates."""
    ranges: list[SlotRange] = []
    start = last = -2
    for slot in sorted(slots):
        if slot > last + 1:
            if last >= 0:
                ranges.append((start, last))
            start = slot
        last = slot
    if last >= 0:
        ranges.append((start, last))
    return ranges


def expand_ranges(ranges: Iterable[SlotRange]) -> list[int]:
    """Return every slot in `ranges`, in the order given. Overlapping ranges produce duplicates."""
    return [slot for start, end in ranges for slot in range(start, end + 1)]


def format_range(slots: SlotRange) -> str:
    """Format a range as `5` or `5-9`, as in CLUSTER NODES and nodes.conf."""
    start, end = slots
    return str(start) if start == end else f"{start}-{end}"


# Bitmaps --------------------------------------------------------------------------------------------------------------
# A bitmap has 2048 bytes, as on the bus. Slot n is bit n % 8 of byte n // 8, so it reads as a little-endian integer.


def bitmap_to_slots(bitmap: bytes) -> list[int]:
    """Return the slots that are set in `bitmap`, in ascending order."""
    return expand_ranges(bitmap_to_ranges(bitmap))


def bitmap_to_ranges(bitmap: bytes) -> list[SlotRange]:
    """Return the slots that are set in `bitmap` as a minimal ascending list of ranges."""
    return bits_to_ranges(int.from_bytes(bitmap, "little"))


def bits_to_ranges(bits: int) -> list[SlotRange]:
    """Return the slots that are set in the integer `bits` as a minimal ascending list of ranges."""
    highest: list[SlotRange] = []
    while bits and len(highest) < _FEW_RANGES:
        end = bits.bit_length()
        start = (bits ^ ((1 << end) - 1)).bit_length()
        highest.append((start, end - 1))
        bits &= (1 << start) - 1
    return _scan_ranges(bits) + highest[::-1] if bits else highest[::-1]


def _scan_ranges(bits: int) -> list[SlotRange]:
    """Return the ranges in `bits` by examining every slot up to the highest, which is fastest if there are many."""
    digits = f"0{bits:b}"[::-1]  # One digit per slot, starting with slot 0.
    ranges = []
    start = digits.find("1")
    while start >= 0:
        end = digits.find("0", start)  # Twenty times faster than a regular expression on long runs.
        ranges.append((start, end - 1))
        start = digits.find("1", end)
    return ranges


def ranges_to_bitmap(ranges: Iterable[SlotRange]) -> bytes:
    """Return the 2048-byte bitmap in which exactly the slots in `ranges` are set.

    Raises: IndexError if a range is reversed or not within 0-16383.
    """
    bits = 0
    for start, end in ranges:
        if not 0 <= start <= end < SLOT_COUNT:
            raise IndexError(f"{start}-{end} is not a range of slots")
        bits |= ((1 << (end - start + 1)) - 1) << start
    return bits.to_bytes(SLOT_BITMAP_BYTES, "little")
