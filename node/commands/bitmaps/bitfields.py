"""BITFIELD and BITFIELD_RO: integers of any width at any bit offset in a string.

The overflow mode decides what happens when a value does not fit (https://redis.io/commands/bitfield/): WRAP keeps the
low bits, SAT stores the nearest value that fits, and FAIL changes nothing and replies with nil.
"""

from __future__ import annotations

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.bitmaps.commands import get_or_create_bitmap, lookup_bitmap, parse_bit_offset
from hashslot.node.commands.bitmaps.field_types import FIELD_TYPES, FieldOperation, FieldType
from hashslot.node.kernels.elements import read_bits, write_bits
from hashslot.node.kernels.scalars import to_upper
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import KEY_READ, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LLONG_MAX, ULLONG_MAX
from hashslot.node.types.string_snapshot import before_overwrite

group = CommandGroup("bitmap")

_BAD_TYPE = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is."
_OVERFLOW_MODES = (b"WRAP", b"SAT", b"FAIL")
_ARGUMENT_COUNTS = {b"GET": 2, b"SET": 3, b"INCRBY": 3, b"OVERFLOW": 1}


def _parse_operations(ctx: Context, args: Args) -> list[FieldOperation]:
    """Parse the subcommands that follow the key of a BITFIELD request.

    Raises: CommandError for the first invalid one.
    """
    operations: list[FieldOperation] = []
    overflow = b"WRAP"
    position: Int64 = 2
    while position < len(args):
        subcommand = to_upper(args[position])
        argument_count: Int64 = _ARGUMENT_COUNTS.get(subcommand, 0)
        if not argument_count or len(args) - position - 1 < argument_count:
            raise CommandError(SYNTAX)
        if subcommand == b"OVERFLOW":
            overflow = to_upper(args[position + 1])
            if overflow not in _OVERFLOW_MODES:
                raise CommandError("ERR Invalid OVERFLOW type specified")
        else:
            field_type = FIELD_TYPES.get(args[position + 1])
            if field_type is None:
                raise CommandError(_BAD_TYPE)
            offset = parse_bit_offset(ctx, args[position + 2], field_type.bits)
            amount = parse_integer(args[position + 3]) if argument_count == 3 else 0
            operations.append(FieldOperation(subcommand, field_type, offset, amount, overflow))
        position += argument_count + 1
    return operations


def _read_field(text: bytes | bytearray, field_type: FieldType, offset: int) -> int:
    """Return the integer of `field_type` at bit `offset` of `text`. Bits past the end of `text` read as zero."""
    number = read_bits(text, offset, field_type.bits)
    return number if number <= field_type.max_value else field_type.wrap(number)


def _compute_new_value(operation: FieldOperation, before: int) -> int | None:
    """Return the value that a SET or INCRBY gives a field holding `before`, or None if it overflows in FAIL mode."""
    field_type = operation.type
    if operation.subcommand == b"SET":
        number = operation.amount
        if not field_type.signed:
            # A negative number is read as the unsigned number with the same 64 bits, so it overflows rather than
            # underflows.
            number &= ULLONG_MAX
        # Redis computes `max - value` in 64 bits. For very negative values that wraps, and Redis reports an overflow.
        too_high = number > field_type.max_value or (field_type.bits < 64 and field_type.max_value - number > LLONG_MAX)
    else:
        number = before + operation.amount
        too_high = number > field_type.max_value
    if not too_high and number >= field_type.min_value:
        return number
    return field_type.resolve_overflow(number, operation.overflow, too_high=too_high)


def _apply_write(buffer: bytearray, operation: FieldOperation) -> tuple[Reply, bool]:
    """Apply one BITFIELD SET or INCRBY to `buffer`, and return (reply, whether the field changed).

    The reply is the old value for SET, the new value for INCRBY, or None if the result overflows in FAIL mode.
    """
    before = _read_field(buffer, operation.type, operation.offset)
    after = _compute_new_value(operation, before)
    if after is None:
        return None, False
    offset: Int64 = operation.offset
    bits: Int64 = operation.type.bits
    before_overwrite(buffer, offset >> 3, (offset + bits + 7) >> 3)
    write_bits(buffer, offset, bits, after & operation.type.mask)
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
            replies.append(_read_field(buffer, operation.type, operation.offset))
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
    for operation in operations:
        if operation.subcommand != b"GET":
            raise CommandError("ERR BITFIELD_RO only supports the GET subcommand")
    return _read_fields(ctx, args[1], operations)


def _read_fields(ctx: Context, key: bytes, operations: list[FieldOperation]) -> Reply:
    """Reply with the values of the fields that the GET `operations` name. A missing key reads as zeros."""
    text = lookup_bitmap(ctx, key) or b""
    return [_read_field(text, operation.type, operation.offset) for operation in operations]
