"""Commands: BITFIELD and BITFIELD_RO, integers of any width at any bit of a string.

What happens when a number does not fit is defined by https://redis.io/commands/bitfield/: WRAP keeps the low bits, SAT
keeps the nearest that fits, FAIL changes nothing and replies nil.
"""

from __future__ import annotations

from msgspec import Struct

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.bitmaps.commands import get_or_create_bitmap, lookup_bitmap, parse_bit_offset
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import SYNTAX, CommandError
from hashslot.node.engine.registry import KEY_READ, Args, CommandGroup, Flag, KeySpec
from hashslot.node.engine.resp import Reply
from hashslot.node.text.numbers import LLONG_MAX, parse_int
from hashslot.node.types.string_snapshot import before_overwrite

group = CommandGroup("bitmap")

_BAD_TYPE = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is."
_OVERFLOW_MODES = (b"WRAP", b"SAT", b"FAIL")
_ARGUMENT_COUNTS = {b"GET": 2, b"SET": 3, b"INCRBY": 3, b"OVERFLOW": 1}


class _FieldType(Struct, frozen=True):
    """An integer of so many bits, i8 or u63."""

    signed: bool
    bits: int

    @property
    def min_value(self) -> int:
        return -(1 << self.bits - 1) if self.signed else 0

    @property
    def max_value(self) -> int:
        return (1 << self.bits - 1) - 1 if self.signed else (1 << self.bits) - 1

    def wrap(self, number: int) -> int:
        """The low bits of a number that does not fit."""
        number &= (1 << self.bits) - 1
        return number - (1 << self.bits) if self.signed and number > self.max_value else number

    def read(self, text: bytes | bytearray, offset: int) -> int:
        """The number at bit `offset`; what is behind the end of `text` is zeros."""
        first, end = offset >> 3, (offset + self.bits + 7) >> 3
        number = int.from_bytes(text[first:end].ljust(end - first, b"\0"), "big")
        return self.wrap(number >> (-(offset + self.bits) & 7))

    def write(self, buffer: bytearray, offset: int, number: int) -> None:
        """Put a number that fits at bit `offset` of a long enough buffer."""
        first, end = offset >> 3, (offset + self.bits + 7) >> 3
        shift = -(offset + self.bits) & 7
        mask = (1 << self.bits) - 1
        whole = int.from_bytes(buffer[first:end], "big")
        whole = whole & ~(mask << shift) | (number & mask) << shift
        before_overwrite(buffer, first, end)
        buffer[first:end] = whole.to_bytes(end - first, "big")

    def resolve_overflow(self, number: int, overflow: bytes, *, too_high: bool) -> int | None:
        """What a number that does not fit becomes; None for nothing at all."""
        if overflow == b"FAIL":
            return None
        if overflow == b"SAT":
            return self.max_value if too_high else self.min_value
        return self.wrap(number)


class _FieldOperation(Struct, frozen=True):
    """One of GET, SET and INCRBY, with the OVERFLOW that was said last before it. amount: 0 for GET."""

    subcommand: bytes
    type: _FieldType
    offset: int
    amount: int
    overflow: bytes


def _parse_field_type(text: bytes) -> _FieldType:
    signed = text[:1] == b"i"
    bits = parse_int(text[1:])
    if text[:1] not in (b"i", b"u") or bits is None or not 1 <= bits <= (64 if signed else 63):
        raise CommandError(_BAD_TYPE)
    return _FieldType(signed, bits)


def _parse_operations(ctx: Context, args: Args) -> list[_FieldOperation]:
    """The operations behind the key. CommandError for the first that is wrong."""
    operations: list[_FieldOperation] = []
    overflow = b"WRAP"
    at = 2
    while at < len(args):
        word = args[at].upper()
        needed = _ARGUMENT_COUNTS.get(word)
        if needed is None or len(args) - at - 1 < needed:
            raise CommandError(SYNTAX)
        if word == b"OVERFLOW":
            overflow = args[at + 1].upper()
            if overflow not in _OVERFLOW_MODES:
                raise CommandError("ERR Invalid OVERFLOW type specified")
        else:
            kind = _parse_field_type(args[at + 1])
            offset = parse_bit_offset(ctx, args[at + 2], kind.bits)
            amount = parse_integer(args[at + 3]) if needed == 3 else 0
            operations.append(_FieldOperation(word, kind, offset, amount, overflow))
        at += needed + 1
    return operations


def _compute_new_value(operation: _FieldOperation, before: int) -> int | None:
    """What the field becomes; None when it stays because its new number does not fit."""
    kind = operation.type
    if operation.subcommand == b"SET":
        number = operation.amount
        if not kind.signed:
            # A negative number is taken for the unsigned one with the same 64 bits: too high, never too low.
            number &= (1 << 64) - 1
        # Redis computes the room above the number in 64 bits: below this there seems to be none.
        too_high = number > kind.max_value or (kind.bits < 64 and kind.max_value - number > LLONG_MAX)
    else:
        number = before + operation.amount
        too_high = number > kind.max_value
    if not too_high and number >= kind.min_value:
        return number
    return kind.resolve_overflow(number, operation.overflow, too_high=too_high)


def _apply_write(buffer: bytearray, operation: _FieldOperation) -> tuple[Reply, bool]:
    """The reply to one SET or INCRBY, and whether it changed the buffer."""
    before = operation.type.read(buffer, operation.offset)
    after = _compute_new_value(operation, before)
    if after is None:
        return None, False
    operation.type.write(buffer, operation.offset, after)
    return before if operation.subcommand == b"SET" else after, after != before


@group.command(
    "BITFIELD key [GET encoding offset | [OVERFLOW <WRAP | SAT | FAIL>] <SET encoding offset value | "
    "INCRBY encoding offset increment> [GET encoding offset | [OVERFLOW <WRAP | SAT | FAIL>] "
    "<SET encoding offset value | INCRBY encoding offset increment> ...]]",
    arity=-2,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=(KeySpec("RW access update variable_flags", notes="It may read the key and change it"),),
    since="3.2.0",
    summary="Reads, writes and adds to integers of any width up to 64 bits, anywhere in a string.",
    complexity="O(1) per operation.",
)
def bitfield(ctx: Context, args: Args) -> Reply:
    operations = _parse_operations(ctx, args)
    ends = [one.offset + one.type.bits for one in operations if one.subcommand != b"GET"]
    if not ends:
        return _read_fields(ctx, args[1], operations)
    key = args[1]
    buffer, grew = get_or_create_bitmap(ctx, key, (max(ends) + 7) >> 3)
    replies: list[Reply] = []
    changes = 0
    for operation in operations:
        if operation.subcommand == b"GET":
            replies.append(operation.type.read(buffer, operation.offset))
            continue
        reply, changed = _apply_write(buffer, operation)
        replies.append(reply)
        changes += changed or (grew and reply is not None)
    if changes:
        ctx.modified("setbit", key)
        ctx.dirty += changes - 1
    return replies


@group.command(
    "BITFIELD_RO key [GET encoding offset [GET encoding offset ...]]",
    arity=-2,
    flags=Flag.READONLY | Flag.FAST,
    keys=KEY_READ,
    since="6.0.0",
    summary="Reads integers of any width up to 64 bits, anywhere in a string.",
    complexity="O(1) per operation.",
)
def bitfield_ro(ctx: Context, args: Args) -> Reply:
    operations = _parse_operations(ctx, args)
    if any(operation.subcommand != b"GET" for operation in operations):
        raise CommandError("ERR BITFIELD_RO only supports the GET subcommand")
    return _read_fields(ctx, args[1], operations)


def _read_fields(ctx: Context, key: bytes, operations: list[_FieldOperation]) -> Reply:
    text = lookup_bitmap(ctx, key) or b""
    return [operation.type.read(text, operation.offset) for operation in operations]
