"""BITFIELD and BITFIELD_RO: integers of any width at any bit offset in a string.

The overflow mode decides what happens when a value does not fit (https://redis.io/commands/bitfield/): WRAP keeps the
low bits, SAT stores the nearest value that fits, and FAIL changes nothing and replies with nil.
"""

from __future__ import annotations

from msgspec import Struct

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.bitmaps.commands import get_or_create_bitmap, lookup_bitmap, parse_bit_offset
from hashslot.node.kernels.elements import read_bits, write_bits
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import KEY_READ, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LLONG_MAX
from hashslot.node.types.string_snapshot import before_overwrite

group = CommandGroup("bitmap")

_BAD_TYPE = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is."
_OVERFLOW_MODES = (b"WRAP", b"SAT", b"FAIL")
_ARGUMENT_COUNTS = {b"GET": 2, b"SET": 3, b"INCRBY": 3, b"OVERFLOW": 1}


class _FieldType(Struct, frozen=True):
    """The signedness and width of a bit field, such as i8 or u63, and the lowest and highest integer that it can hold."""

    signed: bool
    bits: int
    min_value: int
    max_value: int

    def wrap(self, number: int) -> int:
        """Wrap `number` around into the range of this signed or unsigned field type, by keeping only its low bits."""
        number &= (1 << self.bits) - 1
        return number - (1 << self.bits) if self.signed and number > self.max_value else number

    def read(self, text: bytes | bytearray, offset: int) -> int:
        """Return the integer of this width and signedness that is stored at bit `offset` of `text` (BITFIELD GET).

        Bits past the end of `text` read as zero.
        """
        number = read_bits(text, offset, self.bits)
        return number if number <= self.max_value else self.wrap(number)

    def write(self, buffer: bytearray, offset: int, number: int) -> None:
        """Store `number` in the field at bit `offset`. The number must fit, and `buffer` must be long enough."""
        before_overwrite(buffer, offset >> 3, (offset + self.bits + 7) >> 3)
        write_bits(buffer, offset, self.bits, number if number >= 0 else number + (1 << self.bits))

    def resolve_overflow(self, number: int, overflow: bytes, *, too_high: bool) -> int | None:
        """Return the value to store for an out-of-range `number`: wrapped (WRAP), clamped (SAT), or None (FAIL).

        `overflow` is one of those three modes. `too_high` says whether the number is above the maximum, as opposed to
        below the minimum.
        """
        if overflow == b"FAIL":
            return None
        if overflow == b"SAT":
            return self.max_value if too_high else self.min_value
        return self.wrap(number)


class _FieldOperation(Struct, frozen=True):
    """One GET, SET or INCRBY subcommand, with the OVERFLOW mode in effect for it. `amount` is 0 for GET."""

    subcommand: bytes
    type: _FieldType
    offset: int
    amount: int
    overflow: bytes


_FIELD_TYPES = {
    **{b"i%d" % bits: _FieldType(True, bits, -(1 << bits - 1), (1 << bits - 1) - 1) for bits in range(1, 65)},
    **{b"u%d" % bits: _FieldType(False, bits, 0, (1 << bits) - 1) for bits in range(1, 64)},
}


def _parse_operations(ctx: Context, args: Args) -> list[_FieldOperation]:
    """Parse the subcommands that follow the key of a BITFIELD request.

    Raises: CommandError for the first invalid one.
    """
    operations: list[_FieldOperation] = []
    overflow = b"WRAP"
    position = 2
    while position < len(args):
        subcommand = args[position].upper()
        argument_count = _ARGUMENT_COUNTS.get(subcommand)
        if argument_count is None or len(args) - position - 1 < argument_count:
            raise CommandError(SYNTAX)
        if subcommand == b"OVERFLOW":
            overflow = args[position + 1].upper()
            if overflow not in _OVERFLOW_MODES:
                raise CommandError("ERR Invalid OVERFLOW type specified")
        else:
            field_type = _FIELD_TYPES.get(args[position + 1])
            if field_type is None:
                raise CommandError(_BAD_TYPE)
            offset = parse_bit_offset(ctx, args[position + 2], field_type.bits)
            amount = parse_integer(args[position + 3]) if argument_count == 3 else 0
            operations.append(_FieldOperation(subcommand, field_type, offset, amount, overflow))
        position += argument_count + 1
    return operations


def _compute_new_value(operation: _FieldOperation, before: int) -> int | None:
    """Return the value that a SET or INCRBY gives a field holding `before`, or None if it overflows in FAIL mode."""
    field_type = operation.type
    if operation.subcommand == b"SET":
        number = operation.amount
        if not field_type.signed:
            # A negative number is read as the unsigned number with the same 64 bits, so it overflows rather than
            # underflows.
            number &= (1 << 64) - 1
        # Redis computes `max - value` in 64 bits. For very negative values that wraps, and Redis reports an overflow.
        too_high = number > field_type.max_value or (field_type.bits < 64 and field_type.max_value - number > LLONG_MAX)
    else:
        number = before + operation.amount
        too_high = number > field_type.max_value
    if not too_high and number >= field_type.min_value:
        return number
    return field_type.resolve_overflow(number, operation.overflow, too_high=too_high)


def _apply_write(buffer: bytearray, operation: _FieldOperation) -> tuple[Reply, bool]:
    """Apply one BITFIELD SET or INCRBY to `buffer`, and return (reply, whether the field changed).

    The reply is the old value for SET, the new value for INCRBY, or None if the result overflows in FAIL mode.
    """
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
    keys=(KeySpec("RW access update variable_flags", notes="The key may be both read and modified"),),
    since="3.2.0",
    summary="Reads, writes and increments integers of up to 64 bits at any bit offset in a string.",
    complexity="O(1) per operation.",
)
def bitfield(ctx: Context, args: Args) -> Reply:
    """Handle BITFIELD: run the GET, SET and INCRBY subcommands in order, and reply with one result for each.

    The string is first grown to cover every field that is written.
    """
    operations = _parse_operations(ctx, args)
    ends = [operation.offset + operation.type.bits for operation in operations if operation.subcommand != b"GET"]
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
    if changes or grew:  # Replicas must grow the string too, even if every write has failed.
        ctx.modified("setbit", key)
        ctx.dirty += max(changes - 1, 0)
    return replies


@group.command(
    "BITFIELD_RO key [GET encoding offset [GET encoding offset ...]]",
    arity=-2,
    flags=Flag.READONLY | Flag.FAST,
    keys=KEY_READ,
    since="6.0.0",
    summary="Reads integers of up to 64 bits at any bit offset in a string.",
    complexity="O(1) per operation.",
)
def bitfield_ro(ctx: Context, args: Args) -> Reply:
    """Handle BITFIELD_RO: reply with the value of each requested field. Subcommands other than GET are an error."""
    operations = _parse_operations(ctx, args)
    if any(operation.subcommand != b"GET" for operation in operations):
        raise CommandError("ERR BITFIELD_RO only supports the GET subcommand")
    return _read_fields(ctx, args[1], operations)


def _read_fields(ctx: Context, key: bytes, operations: list[_FieldOperation]) -> Reply:
    """Reply with the values of the fields that the GET `operations` name. A missing key reads as zeros."""
    text = lookup_bitmap(ctx, key) or b""
    return [operation.type.read(text, operation.offset) for operation in operations]
