"""Bitmap commands, which treat strings as bit arrays (https://redis.io/docs/data-types/bitmaps/).

Bit 0 is the most significant bit of the first byte. Bits past the end of a string read as zero. BITFIELD is in
`bitfields.py`, and BITOP in `bitwise.py`.
"""

from hashslot.node.base.version import only_in_valkey
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.kernels.elements import count_bits, read_bits, skip_byte, write_bits
from hashslot.node.kernels.scalars import to_upper
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.changes import NewOptions, NewUsage
from hashslot.node.protocol.errors import SYNTAX, WRONG_TYPE, CommandError
from hashslot.node.protocol.registry import KEY_ACCESS_UPDATE, KEY_READ, Args, CommandGroup, Flag
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LLONG_MAX
from hashslot.node.types.string import StringValue, is_string, to_buffer
from hashslot.node.types.string_snapshot import before_overwrite

group = CommandGroup("bitmap")

BAD_OFFSET = "ERR bit offset is not an integer or out of range"
_BAD_BIT = "ERR bit is not an integer or out of range"


# Key lookup -----------------------------------------------------------------------------------------------------------


def lookup_bitmap(ctx: Context, key: bytes) -> bytes | bytearray | None:
    """Return the string at `key` for reading, or None if the key does not exist.

    Raises: CommandError if the key holds another type.
    """
    value: StringValue | None = ctx.read(key)
    if value is None:
        return None
    if not is_string(value):
        raise CommandError(WRONG_TYPE)
    return b"%d" % value if isinstance(value, int) else value


def get_or_create_bitmap(ctx: Context, key: bytes, size: int) -> tuple[bytearray, bool]:
    """Return the string at `key` as a mutable buffer of at least `size` bytes, and whether it had to grow.

    Creates the key if it does not exist, and pads with zero bytes.

    Raises: CommandError if the key holds another type.
    """
    value: StringValue | None = ctx.write(key)
    if value is not None and not is_string(value):
        raise CommandError(WRONG_TYPE)
    buffer = bytearray() if value is None else to_buffer(value)
    missing: Int64 = size - len(buffer)
    if missing > 0:
        buffer.extend(bytes(missing))
    if value is None:
        ctx.set(key, buffer)
    elif buffer is not value:
        ctx.put(key, buffer)
    return buffer, missing > 0


def parse_bit_offset(ctx: Context, text: bytes, bits: int = 0) -> int:
    """Parse `text` as a bit offset. If a BITFIELD field width `bits` is given, `#N` means the offset `N * bits`.

    Raises: CommandError if the offset is invalid or beyond `proto-max-bulk-len`. That limit does not apply to commands
        from this node's primary.
    """
    if bits and text.startswith(b"#"):
        number: Int64 = parse_integer(text[1:], BAD_OFFSET, 0, LLONG_MAX // bits) * bits
    else:
        number = parse_integer(text, BAD_OFFSET, 0)
    if number >> 3 >= ctx.config.proto_max_bulk_len and not ctx.client.is_primary:
        raise CommandError(BAD_OFFSET)
    return number


# Single bits ----------------------------------------------------------------------------------------------------------


@group.command(
    "SETBIT key offset value",
    arity=4,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=KEY_ACCESS_UPDATE,
    since="2.2.0",
    summary="Writes one bit of a string, growing the string if needed. Returns the previous bit.",
)
def setbit(ctx: Context, args: Args) -> Reply:
    key = args[1]
    offset: Int64 = parse_bit_offset(ctx, args[2])
    bit: Int64 = parse_integer(args[3], _BAD_BIT, 0, 1)
    byte_index: Int64 = offset >> 3
    buffer, grew = get_or_create_bitmap(ctx, key, byte_index + 1)
    before: Int64 = read_bits(buffer, offset, 1)
    if bit != before:
        before_overwrite(buffer, byte_index, byte_index + 1)
        write_bits(buffer, offset, 1, bit)
    if bit != before or grew:
        ctx.modified("setbit", key)
    return before


@group.command(
    "GETBIT key offset",
    arity=3,
    flags=Flag.READONLY | Flag.FAST,
    keys=KEY_READ,
    since="2.2.0",
    summary="Reads one bit of a string. Bits past the end are 0.",
)
def getbit(ctx: Context, args: Args) -> Reply:
    offset: Int64 = parse_bit_offset(ctx, args[2])
    text = lookup_bitmap(ctx, args[1])
    return read_bits(text, offset, 1) if text is not None else 0


# Counting and finding -------------------------------------------------------------------------------------------------


def _resolve_range(start: int, stop: int, size: int, in_bits: bool) -> tuple[int, int]:
    """Return the bit offsets (first, end) that `start end [BYTE | BIT]` selects. `end` is exclusive.

    `start` and `stop` are inclusive indexes into a string of `size` bytes. They count bits if `in_bits` is set, otherwise
    bytes. Negative indexes count from the end.
    """
    total: Int64 = size * 8 if in_bits else size
    start = max(start + total, 0) if start < 0 else start
    stop = max(stop + total, 0) if stop < 0 else stop
    scale: Int64 = 1 if in_bits else 8
    return min(start, total) * scale, (min(stop, total - 1) + 1) * scale


def _is_bit_unit(args: Args, index: int) -> bool:
    """Return whether `args[index]` is BIT rather than BYTE. The default, if the argument is absent, is BYTE.

    Raises: CommandError if it is neither.
    """
    if index >= len(args):
        return False
    unit = to_upper(args[index])
    if unit not in (b"BIT", b"BYTE"):
        raise CommandError(SYNTAX)
    return unit == b"BIT"


def _count_set_bits(text: bytes | bytearray, first: int, end: int) -> int:
    """Count the 1 bits of `text` from bit `first` (inclusive) to bit `end` (exclusive)."""
    count: Int64 = 0
    while first < end and first & 7:
        count += read_bits(text, first, 1)
        first += 1
    while first < end and end & 7:
        end -= 1
        count += read_bits(text, end, 1)
    return count + count_bits(text, first >> 3, end >> 3)


@group.command(
    "BITCOUNT key [start [end [BYTE | BIT]]]",
    arity=-2,
    flags=Flag.READONLY,
    keys=KEY_READ,
    since="2.6.0",
    summary="Counts the 1 bits in a string or in a range of it.",
    complexity="O(N)",
    history=(("7.0.0", "Accepts `BYTE|BIT`."),),
    changes=(
        NewOptions("7.0.0", "BYTE BIT"),
        NewUsage(only_in_valkey("8.0.0"), lambda used: "start" in used and "end" not in used),
    ),
)
def bitcount(ctx: Context, args: Args) -> Reply:
    """Run BITCOUNT: reply with the number of 1 bits in a range. As in Valkey, the range's end is optional."""
    if len(args) > 5:
        raise CommandError(SYNTAX)
    try:
        start = parse_integer(args[2]) if len(args) > 2 else 0
    except CommandError:
        if len(args) == 3:  # Not Valkey's form either, so the error is Redis's.
            raise CommandError(SYNTAX) from None
        raise
    stop = parse_integer(args[3]) if len(args) > 3 else -1
    in_bits = _is_bit_unit(args, 4)
    text = lookup_bitmap(ctx, args[1])
    if not text or (start < 0 and stop < 0 and start > stop):
        return 0
    first, end = _resolve_range(start, stop, len(text), in_bits)
    return _count_set_bits(text, first, end) if first < end else 0


def _find_first_bit(text: bytes | bytearray, bit: int, first: int, end: int) -> int:
    """Return the position of the first bit equal to `bit` from bit `first` (inclusive) to `end` (exclusive), or -1."""
    while first < end:
        if first & 7 == 0:
            first = skip_byte(text, 0 if bit else 255, first >> 3, end >> 3) * 8
        if first < end and read_bits(text, first, 1) == bit:
            return first
        first += 1
    return -1


@group.command(
    "BITPOS key bit [start [end [BYTE | BIT]]]",
    arity=-3,
    flags=Flag.READONLY,
    keys=KEY_READ,
    since="2.8.7",
    summary="Finds the position of the first 1 bit or 0 bit in a string.",
    complexity="O(N)",
    history=(("7.0.0", "Accepts `BYTE|BIT`."),),
    changes=(NewOptions("7.0.0", "BYTE BIT"),),
)
def bitpos(ctx: Context, args: Args) -> Reply:
    """Handle BITPOS: reply with the position of the first bit that has the requested value, or -1 if there is none.

    The position counts from the start of the string, even if a range is given. If the request gives no end index, the
    string is treated as padded with 0 bits.
    """
    bit = parse_integer(args[2])
    if bit not in (0, 1):
        raise CommandError("ERR The bit argument must be 1 or 0.")
    if len(args) > 6:
        raise CommandError(SYNTAX)
    start = parse_integer(args[3]) if len(args) > 3 else 0
    in_bits = _is_bit_unit(args, 5)
    stop = parse_integer(args[4]) if len(args) > 4 else -1
    text = lookup_bitmap(ctx, args[1])
    if text is None:
        return -1 if bit else 0
    first, end = _resolve_range(start, stop, len(text), in_bits)
    if first >= end:
        return -1
    position = _find_first_bit(text, bit, first, end)
    # If no end was given, the implicit zeros after the string count too.
    return end if position < 0 and not bit and len(args) < 5 else position
