"""Commands that work on parts of strings: STRLEN, APPEND, SETRANGE, GETRANGE and LCS."""

from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.errors import STRING_TOO_LONG, SYNTAX, WRONG_TYPE, CommandError
from hashslot.node.protocol.registry import KEY_INSERT, KEY_METADATA, KEY_READ, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.types import lcs as subsequence
from hashslot.node.types.string import StringValue, compact, get_length, is_string, to_buffer, to_bytes
from hashslot.node.types.string_snapshot import before_overwrite

group = CommandGroup("string")

_WRITE = Flag.WRITE | Flag.DENYOOM

_LCS_BYTES_MAX = 4 << 20
"""Tracing the subsequence takes a step per byte, however short the other string is."""

_RANGE_COMPLEXITY = "O(N) for a substring of N bytes, effectively O(1) for a short one."


def _lookup_for_read(ctx: Context, key: bytes) -> StringValue | None:
    """Return the string at `key` for reading, or None if the key does not exist.

    Raises: CommandError if the key holds another type.
    """
    value: StringValue | None = ctx.read(key)
    if value is None or is_string(value):
        return value
    raise CommandError(WRONG_TYPE)


def _lookup_for_write(ctx: Context, key: bytes) -> StringValue | None:
    """Return the string at `key` for writing, or None if the key does not exist.

    Raises: CommandError if the key holds another type.
    """
    value: StringValue | None = ctx.write(key)
    if value is None or is_string(value):
        return value
    raise CommandError(WRONG_TYPE)


def _check_size(ctx: Context, size: int) -> None:
    """Raise CommandError if `size` exceeds `proto-max-bulk-len`, unless the command comes from this node's primary."""
    if size > ctx.config.proto_max_bulk_len and not ctx.client.is_primary:
        raise CommandError(STRING_TOO_LONG)


@group.command(
    "STRLEN key",
    arity=2,
    flags=Flag.READONLY | Flag.FAST,
    keys=KEY_METADATA,
    since="2.2.0",
    summary="Counts the bytes of a string.",
)
def strlen(ctx: Context, args: Args) -> Reply:
    value = _lookup_for_read(ctx, args[1])
    return 0 if value is None else get_length(value)


@group.command(
    "APPEND key value",
    arity=3,
    flags=_WRITE | Flag.FAST,
    keys=KEY_INSERT,
    since="2.0.0",
    summary="Appends bytes to a string; a missing key counts as an empty string.",
    complexity="Amortized O(1) for short values, because the buffer grows with spare capacity.",
)
def append(ctx: Context, args: Args) -> Reply:
    key, text = args[1], args[2]
    value = _lookup_for_write(ctx, key)
    if value is None:
        ctx.set(key, compact(text))
        size = len(text)
    else:
        size = get_length(value) + len(text)
        _check_size(ctx, size)
        buffer = to_buffer(value)
        buffer += text
        if buffer is not value:
            ctx.put(key, buffer)
    ctx.modified("append", key)
    return size


@group.command(
    "SETRANGE key offset value",
    arity=4,
    flags=_WRITE,
    keys=(KeySpec("RW update"),),
    since="2.2.0",
    summary="Overwrites a string from an offset on. A gap before the offset is filled with zero bytes.",
    complexity="O(1) for a short value, O(M) for one of M bytes.",
)
def setrange(ctx: Context, args: Args) -> Reply:
    """Run SETRANGE: overwrite a string from an offset on, padding with zero bytes, and reply with its new length."""
    key, text = args[1], args[3]
    offset: int = parse_integer(args[2])
    if offset < 0:
        raise CommandError("ERR offset is out of range")
    value = _lookup_for_write(ctx, key)
    if not text:
        return 0 if value is None else get_length(value)
    end = offset + len(text)
    _check_size(ctx, end)
    buffer = bytearray() if value is None else to_buffer(value)
    if end > len(buffer):  # In one step, so that a failed allocation changes nothing.
        buffer.extend(bytes(end - len(buffer)))
    before_overwrite(buffer, offset, end)
    buffer[offset:end] = text
    if value is None:
        ctx.set(key, buffer)
    elif buffer is not value:
        ctx.put(key, buffer)
    ctx.modified("setrange", key)
    return len(buffer)


def _execute_getrange(ctx: Context, args: Args) -> Reply:
    """Run GETRANGE or SUBSTR: reply with the substring between two offsets, which is empty for a missing key.

    Both offsets are inclusive, and negative ones count from the end.
    """
    start: Int64 = parse_integer(args[2])
    end: Int64 = parse_integer(args[3])
    value = _lookup_for_read(ctx, args[1])
    if value is None or (start < 0 and end < 0 and start > end):
        return b""
    text = b"%d" % value if type(value) is int else value
    assert not isinstance(text, int)
    size: Int64 = len(text)
    start = max(start + size, 0) if start < 0 else start
    end = max(end + size, 0) if end < 0 else end
    return bytes(text[start : min(end, size) + 1])


@group.command(
    "GETRANGE key start end",
    arity=4,
    flags=Flag.READONLY,
    keys=KEY_READ,
    since="2.4.0",
    summary="Reads the substring between two inclusive offsets.",
    complexity=_RANGE_COMPLEXITY,
)
def getrange(ctx: Context, args: Args) -> Reply:
    return _execute_getrange(ctx, args)


@group.command(
    "SUBSTR key start end",
    arity=4,
    flags=Flag.READONLY,
    keys=KEY_READ,
    since="1.0.0",
    summary="The old name of GETRANGE.",
    complexity=_RANGE_COMPLEXITY,
    deprecated_since="2.0.0",
    replaced_by="`GETRANGE`",
)
def substr(ctx: Context, args: Args) -> Reply:
    """Run SUBSTR, the old name of GETRANGE: reply with the substring between two inclusive offsets."""
    return _execute_getrange(ctx, args)


# Longest common subsequence -------------------------------------------------------------------------------------------


class _LcsOptions:
    """The parsed options of LCS."""

    __slots__ = ("idx", "len", "min_match_len", "with_match_len")

    def __init__(self, args: Args) -> None:
        """Parse the options of an LCS request (LEN, IDX, MINMATCHLEN, WITHMATCHLEN) into attributes.

        Raises: CommandError if an option is unknown, or if both LEN and IDX are given.
        """
        self.idx = self.len = self.with_match_len = False
        self.min_match_len = 0
        options = OptionReader(args, 3)
        for option in options:
            if option == b"IDX":
                self.idx = True
            elif option == b"LEN":
                self.len = True
            elif option == b"WITHMATCHLEN":
                self.with_match_len = True
            elif option == b"MINMATCHLEN":
                self.min_match_len = max(options.next_integer(), 0)
            else:
                raise CommandError(SYNTAX)
        if self.idx and self.len:
            raise CommandError("ERR If you want both the length and indexes, please just use IDX.")


@group.command(
    "LCS key1 key2 [LEN] [IDX] [MINMATCHLEN min-match-len] [WITHMATCHLEN]",
    arity=-3,
    flags=Flag.READONLY,
    keys=(KeySpec("RO access", last=1),),
    since="7.0.0",
    summary="Computes the longest common subsequence of two strings.",
    complexity="O(N*M) for strings of N and M bytes.",
)
def lcs(ctx: Context, args: Args) -> Reply:
    """Run LCS: reply with the longest common subsequence of two strings, its length (LEN), or its ranges (IDX)."""
    values = [ctx.read(key) for key in args[1:3]]
    if any(value is not None and not is_string(value) for value in values):
        raise CommandError("ERR The specified keys must contain string values")
    options = _LcsOptions(args)
    first, second = (b"" if value is None else to_bytes(value) for value in values)
    if 4 * (len(first) + 1) * (len(second) + 1) > ctx.config.proto_max_bulk_len:
        raise CommandError("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")
    if options.len:
        return subsequence.compute_length(first, second)
    if len(first) + len(second) > _LCS_BYTES_MAX:
        raise CommandError("ERR the strings are longer than 4 MB together. Use LEN, or compare shorter strings")
    common, matches = subsequence.find_subsequence(first, second)
    if not options.idx:
        return common
    return {
        b"matches": [
            _build_match_reply(match, options.with_match_len) for match in matches if match.length >= options.min_match_len
        ],
        b"len": len(common),
    }


def _build_match_reply(match: subsequence.LcsMatch, with_length: bool) -> list[Reply]:
    """Return one match of LCS IDX: its range in each string, and its length if `with_length` is set."""
    ranges: list[Reply] = [[match.first_start, match.first_end], [match.second_start, match.second_end]]
    return [*ranges, match.length] if with_length else ranges
