"""BITFIELD and BITFIELD_RO: integers of any width at any bit offset in a string.

The overflow mode decides what happens when a value does not fit (https://redis.io/commands/bitfield/): WRAP keeps the
low bits, SAT stores the nearest value that fits, and FAIL changes nothing and replies with nil.
"""

from hashslot.node.commands.arguments import OptionReader
from hashslot.node.commands.bitmaps.commands import get_or_create_bitmap, lookup_bitmap, parse_bit_offset
from hashslot.node.commands.bitmaps.field_types import FIELD_TYPES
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


class FieldOperation:
    """One GET, SET or INCRBY subcommand, with the OVERFLOW mode in effect for it. `amount` is 0 for GET."""

    def __init__(self, ctx: Context, subcommand: bytes, options: OptionReader, overflow: bytes) -> None:
        """Parse the arguments of the `subcommand` that `options` has just returned.

        Raises: CommandError if one is missing or invalid.
        """
        self.writes, self.increments, self.overflow = subcommand != b"GET", subcommand == b"INCRBY", overflow
        if options.count_remaining() < (3 if self.writes else 2):
            raise CommandError(SYNTAX)
        field_type = FIELD_TYPES.get(options.next_value())
        if field_type is None:
            raise CommandError(_BAD_TYPE)
        self.type, self.bits = field_type, field_type.bits
        self.offset = parse_bit_offset(ctx, options.next_value(), self.bits)
        self.amount = options.next_integer() if self.writes else 0


def _parse_operations(ctx: Context, args: Args) -> list[FieldOperation]:
    """Parse the subcommands that follow the key of a BITFIELD request.

    Raises: CommandError for the first invalid one.
    """
    operations: list[FieldOperation] = []
    overflow = b"WRAP"
    options: OptionReader = OptionReader(args, 2)
    for option in options:
        if option in (b"GET", b"SET", b"INCRBY"):
            operations.append(FieldOperation(ctx, option, options, overflow))
        elif option == b"OVERFLOW":
            overflow = to_upper(options.next_value())
            if overflow not in (b"WRAP", b"SAT", b"FAIL"):
                raise CommandError("ERR Invalid OVERFLOW type specified")
        else:
            raise CommandError(SYNTAX)
    return operations


def _read_field(text: bytes | bytearray, operation: FieldOperation) -> int:
    """Return the integer in the field of `text` that `operation` names. Bits past the end of `text` read as zero."""
    number = read_bits(text, operation.offset, operation.bits)
    return number if number <= operation.type.max_value else operation.type.wrap(number)


def _compute_new_value(operation: FieldOperation, before: int) -> int | None:
    """Return the value that a SET or INCRBY gives a field holding `before`, or None if it overflows in FAIL mode."""
    field_type = operation.type
    if not operation.increments:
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
    before = _read_field(buffer, operation)
    after = _compute_new_value(operation, before)
    if after is None:
        return None, False
    before_overwrite(buffer, operation.offset >> 3, (operation.offset + operation.bits + 7) >> 3)
    write_bits(buffer, operation.offset, operation.bits, after & operation.type.mask)
    return after if operation.increments else before, after != before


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
    end: Int64 = 0
    operation: FieldOperation
    for operation in operations:
        if operation.writes:
            end = max(end, operation.offset + operation.bits)
    if not end:
        return _read_fields(ctx, args[1], operations)
    key = args[1]
    buffer, grew = get_or_create_bitmap(ctx, key, (end + 7) >> 3)
    replies: list[Reply] = []
    changes = 0
    for operation in operations:
        if not operation.writes:
            replies.append(_read_field(buffer, operation))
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
    operation: FieldOperation
    for operation in operations:
        if operation.writes:
            raise CommandError("ERR BITFIELD_RO only supports the GET subcommand")
    return _read_fields(ctx, args[1], operations)


def _read_fields(ctx: Context, key: bytes, operations: list[FieldOperation]) -> Reply:
    """Reply with the values of the fields that the GET `operations` name. A missing key reads as zeros."""
    text = lookup_bitmap(ctx, key) or b""
    return [_read_field(text, operation) for operation in operations]
