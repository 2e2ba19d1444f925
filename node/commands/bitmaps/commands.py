"""Bitmap commands, which treat strings as bit arrays (https://redis.io/docs/data-types/bitmaps/).

Bit 0 is the most significant bit of the first byte. Bits past the end of a string read as zero. BITFIELD is in
`bitfields.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import reduce
from operator import and_, or_, xor

from hashslot.node.base.version import only_in_valkey
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.protocol.changes import NewOptions, NewUsage
from hashslot.node.protocol.errors import SYNTAX, WRONG_TYPE, CommandError
from hashslot.node.protocol.registry import KEY_ACCESS_UPDATE, KEY_READ, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.types.string import STRING_TYPES, StringValue, to_buffer
from hashslot.node.types.string_snapshot import before_overwrite

group = CommandGroup("bitmap")

BAD_OFFSET = "ERR bit offset is not an integer or out of range"
_BAD_BIT = "ERR bit is not an integer or out of range"

_CHUNK_BYTES = 1 << 16
"""Bytes processed at a time, so that scanning a long string does not need a full copy of it."""
_ZEROS = bytes(_CHUNK_BYTES)
_ONES = b"\xff" * _CHUNK_BYTES
_CHUNK_MASK = (1 << 8 * _CHUNK_BYTES) - 1


# Key lookup -----------------------------------------------------------------------------------------------------------


def lookup_bitmap(ctx: Context, key: bytes) -> bytes | bytearray | None:
    """Return the string at `key` for reading, or None if the key does not exist.

    Raises: CommandError if the key holds another type.
    """
    value: StringValue | None = ctx.read(key)
    if value is None:
        return None
    if type(value) not in STRING_TYPES:
        raise CommandError(WRONG_TYPE)
    return b"%d" % value if isinstance(value, int) else value


def get_or_create_bitmap(ctx: Context, key: bytes, size: int) -> tuple[bytearray, bool]:
    """Return the string at `key` as a mutable buffer of at least `size` bytes, and whether it had to grow.

    Creates the key if it does not exist, and pads with zero bytes.

    Raises: CommandError if the key holds another type.
    """
    value: StringValue | None = ctx.write(key)
    if value is not None and type(value) not in STRING_TYPES:
        raise CommandError(WRONG_TYPE)
    buffer = bytearray() if value is None else to_buffer(value)
    missing = size - len(buffer)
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
    is_field_number = bits > 0 and text[:1] == b"#"
    number = parse_integer(text[1:] if is_field_number else text, BAD_OFFSET, low=0)
    if is_field_number:
        number *= bits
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
    offset = parse_bit_offset(ctx, args[2])
    if args[3] not in (b"0", b"1"):
        raise CommandError(_BAD_BIT)
    byte_index, mask = offset >> 3, 128 >> (offset & 7)
    buffer, grew = get_or_create_bitmap(ctx, key, byte_index + 1)
    before = buffer[byte_index]
    after = before | mask if args[3] == b"1" else before & ~mask
    if grew or after != before:
        before_overwrite(buffer, byte_index, byte_index + 1)
        buffer[byte_index] = after
        ctx.modified("setbit", key)
    return int(before & mask != 0)


@group.command(
    "GETBIT key offset",
    arity=3,
    flags=Flag.READONLY | Flag.FAST,
    keys=KEY_READ,
    since="2.2.0",
    summary="Reads one bit of a string. Bits past the end are 0.",
)
def getbit(ctx: Context, args: Args) -> Reply:
    offset = parse_bit_offset(ctx, args[2])
    text = lookup_bitmap(ctx, args[1])
    byte_index = offset >> 3
    return text[byte_index] >> (7 - (offset & 7)) & 1 if text is not None and byte_index < len(text) else 0


# Counting and finding -------------------------------------------------------------------------------------------------


class _BitRange:
    """The bits that `start end [BYTE | BIT]` selects: from `first` (inclusive) to `end` (exclusive)."""

    __slots__ = ("end", "first")

    def __init__(self, start: int, stop: int, size: int, *, in_bits: bool) -> None:
        """Convert a BITCOUNT or BITPOS range to the bit offsets `self.first` (inclusive) and `self.end` (exclusive).

        `start` and `stop` are inclusive indexes into a string of `size` bytes. They count bits if `in_bits` is set,
        otherwise bytes. Negative indexes count from the end.
        """
        total = size * 8 if in_bits else size
        start = max(start + total, 0) if start < 0 else start
        stop = max(stop + total, 0) if stop < 0 else stop
        stop = min(stop, total - 1)
        scale = 1 if in_bits else 8
        self.first = start * scale
        self.end = (stop + 1) * scale


def _is_bit_unit(args: Args, index: int) -> bool:
    """Return whether `args[index]` is BIT rather than BYTE. The default, if the argument is absent, is BYTE.

    Raises: CommandError if it is neither.
    """
    if index >= len(args):
        return False
    unit = args[index].upper()
    if unit not in (b"BIT", b"BYTE"):
        raise CommandError(SYNTAX)
    return unit == b"BIT"


def _count_set_bits(text: bytes | bytearray, first: int, end: int) -> int:
    """Count the 1 bits of `text` from bit `first` (inclusive) to bit `end` (exclusive)."""
    low, high = first >> 3, (end + 7) >> 3
    with memoryview(text) as view:
        count = sum(
            int.from_bytes(view[offset : min(offset + _CHUNK_BYTES, high)], "little").bit_count()
            for offset in range(low, high, _CHUNK_BYTES)
        )
    count -= (text[low] >> (8 - (first & 7))).bit_count() if first & 7 else 0
    count -= (text[high - 1] & (1 << (-end & 7)) - 1).bit_count()
    return count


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
    bit_range = _BitRange(start, stop, len(text), in_bits=in_bits)
    return _count_set_bits(text, bit_range.first, bit_range.end) if bit_range.first < bit_range.end else 0


def _find_first_bit(text: bytes | bytearray, bit: int, first: int, end: int) -> int | None:
    """Return the position of the first bit equal to `bit` from bit `first` (inclusive) to `end` (exclusive), or None."""
    no_match = _ZEROS if bit else _ONES
    size = len(no_match)
    high = (end + 7) >> 3
    offset = first >> 3
    skipped_bits = first & 7
    while offset < high:
        chunk = bytes(text[offset : min(offset + size, high)])
        if skipped_bits or chunk != no_match[: len(chunk)]:
            bits = len(chunk) * 8
            number = int.from_bytes(chunk, "big")
            if not bit:
                number ^= (1 << bits) - 1
            number &= (1 << (bits - skipped_bits)) - 1
            if number:
                position = offset * 8 + bits - number.bit_length()
                return position if position < end else None
        skipped_bits = 0
        offset += size
    return None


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
    bit_range = _BitRange(start, stop, len(text), in_bits=in_bits)
    if bit_range.first >= bit_range.end:
        return -1
    position = _find_first_bit(text, bit, bit_range.first, bit_range.end)
    if position is None:
        # If no end was given, the implicit zeros after the string count too.
        return bit_range.end if not bit and len(args) < 5 else -1
    return position


# Bitwise operations ---------------------------------------------------------------------------------------------------


def _select_bits_set_once(numbers: Sequence[int]) -> int:
    """Return the bits that are set in exactly one of `numbers` (BITOP ONE)."""
    once = more = 0
    for number in numbers:
        more |= once & number
        once |= number
    return once & ~more


def _invert_chunk(numbers: Sequence[int]) -> int:
    """Return the bitwise NOT of `numbers[0]`, which is a fixed-size chunk of a string read as an integer (BITOP NOT)."""
    return numbers[0] ^ _CHUNK_MASK


_OPERATIONS: dict[bytes, Callable[[Sequence[int]], int]] = {
    b"AND": lambda numbers: reduce(and_, numbers),
    b"OR": lambda numbers: reduce(or_, numbers),
    b"XOR": lambda numbers: reduce(xor, numbers),
    b"DIFF": lambda numbers: numbers[0] & ~reduce(or_, numbers[1:]),
    b"DIFF1": lambda numbers: reduce(or_, numbers[1:]) & ~numbers[0],
    b"ANDOR": lambda numbers: numbers[0] & reduce(or_, numbers[1:]),
    b"ONE": _select_bits_set_once,
}
_NEED_TWO_SOURCES = (b"DIFF", b"DIFF1", b"ANDOR")


def _combine_bitmaps(texts: Sequence[bytes | bytearray], size: int, operation: Callable[[Sequence[int]], int]) -> bytearray:
    """Return the `size`-byte result of a bitwise `operation` on the strings `texts`, padding shorter ones with zeros.

    `operation` is called chunk by chunk, with one integer for each string. `size` is the length of the longest string.
    """
    result = bytearray()
    for offset in range(0, size, _CHUNK_BYTES):
        chunk = operation([int.from_bytes(text[offset : offset + _CHUNK_BYTES], "little") for text in texts])
        result += chunk.to_bytes(_CHUNK_BYTES, "little")[: size - offset]
    return result


@group.command(
    "BITOP <AND | OR | XOR | NOT | DIFF | DIFF1 | ANDOR | ONE> destkey key [key ...]",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=(KeySpec("OW update", begin=2), KeySpec("RO access", begin=3, last=-1)),
    since="2.6.0",
    summary="Applies a bitwise operation to strings and stores the result in a key.",
    complexity="O(N)",
    history=(("8.2.0", "Accepts `DIFF`, `DIFF1`, `ANDOR` and `ONE`."),),
    changes=(NewOptions("8.2.0", "DIFF DIFF1 ANDOR ONE"),),
)
def bitop(ctx: Context, args: Args) -> Reply:
    """Handle BITOP: store the bitwise combination of the source strings at the destination, and reply with its length.

    An empty result deletes the destination.
    """
    name, destination, keys = args[1].upper(), args[2], args[3:]
    operation = _OPERATIONS.get(name)
    if operation is None and name != b"NOT":
        raise CommandError(SYNTAX)
    if name == b"NOT" and len(keys) != 1:
        raise CommandError("ERR BITOP NOT must be called with a single source key.")
    if name in _NEED_TWO_SOURCES and len(keys) < 2:
        raise CommandError(f"ERR BITOP {name.decode()} must be called with at least two source keys.")
    texts = [lookup_bitmap(ctx, key) or b"" for key in keys]
    size = max(map(len, texts))
    if not size:
        if ctx.delete(destination):
            ctx.modified("del", destination)
        return 0
    ctx.set(destination, _combine_bitmaps(texts, size, operation or _invert_chunk))
    ctx.modified("set", destination)
    return size
