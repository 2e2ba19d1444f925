"""Read-only list commands (https://redis.io/docs/data-types/lists/)."""

from __future__ import annotations

from hashslot.node.commands.arguments import OptionReader, parse_integer, parse_integer_between
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import SYNTAX, CommandError
from hashslot.node.engine.registry import KEY_METADATA, KEY_READ, Args, CommandGroup, Flag
from hashslot.node.engine.reply_cache import ReplyCache
from hashslot.node.engine.resp import BulkStrings, Reply
from hashslot.node.text.numbers import LONG_MAX, parse_int
from hashslot.node.types.list import List

group = CommandGroup("list")

_READ = Flag.READONLY
_RANK_ZERO = (
    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from"
    " the end of the list"
)

_reply_cache = ReplyCache()
_CACHED_ELEMENTS_MIN, _CACHED_ELEMENTS_MAX, _CACHED_BYTES_MAX = 8, 1000, 8192
"""An LRANGE reply within these limits, in elements and total bytes, is cached until the list changes."""


@group.command(
    "LLEN key",
    arity=2,
    flags=Flag.READONLY | Flag.FAST,
    keys=KEY_METADATA,
    since="1.0.0",
    summary="Counts the elements of a list.",
)
def llen(ctx: Context, args: Args) -> Reply:
    list_value = ctx.read_as(args[1], List)
    return 0 if list_value is None else list_value.count


@group.command(
    "LINDEX key index",
    arity=3,
    flags=_READ,
    keys=KEY_READ,
    since="1.0.0",
    summary="Reads the element at an index; -1 is the last one.",
    complexity="O(N) for N elements on the way to it, so O(1) at both ends.",
)
def lindex(ctx: Context, args: Args) -> Reply:
    list_value = ctx.read_as(args[1], List)
    if list_value is None:
        return None
    index = parse_integer(args[2])
    if index < 0:
        index += list_value.count
    return list_value.get_element(index) if 0 <= index < list_value.count else None


@group.command(
    "LRANGE key start stop",
    arity=4,
    flags=_READ,
    keys=KEY_READ,
    since="1.0.0",
    summary="Reads the part of a list between two positions.",
    complexity="O(S+N) for N elements that begin S from the head, or in a long list from the nearer end.",
)
def lrange(ctx: Context, args: Args) -> Reply:
    start, stop = parse_integer(args[2]), parse_integer(args[3])
    list_value = ctx.read_as(args[1], List)
    if list_value is None:
        return []
    size = list_value.count
    if start < 0:
        start = max(start + size, 0)
    stop = min(stop + size if stop < 0 else stop, size - 1)
    if not _CACHED_ELEMENTS_MIN <= stop + 1 - start <= _CACHED_ELEMENTS_MAX:
        return BulkStrings(list_value.range(start, stop))
    stamp, cache_key = list_value.get_version_token(), (start, stop)
    cached = _reply_cache.find(stamp, cache_key)
    if cached is None:
        values = BulkStrings(list_value.range(start, stop))
        if sum(map(len, values)) > _CACHED_BYTES_MAX:
            return values
        cached = _reply_cache.store(stamp, cache_key, values)
    return cached


@group.command(
    "LPOS key element [RANK rank] [COUNT num-matches] [MAXLEN len]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    since="6.0.6",
    summary="Finds at which index, or indexes, an element stands.",
    complexity="O(N) for a list of N elements; a match near the start, or MAXLEN, ends the search early.",
)
def lpos(ctx: Context, args: Args) -> Reply:
    rank = 1
    count: int | None = None
    max_comparisons = 0
    options = OptionReader(args, 3)
    for option in options:
        if option == b"RANK":
            rank = parse_integer_between(options.next_value(), -LONG_MAX, LONG_MAX)
            if rank == 0:
                raise CommandError(_RANK_ZERO)
        elif option == b"COUNT":
            count = _parse_non_negative(options.next_value(), "COUNT")
        elif option == b"MAXLEN":
            max_comparisons = _parse_non_negative(options.next_value(), "MAXLEN")
        else:
            raise CommandError(SYNTAX)
    list_value = ctx.read_as(args[1], List)
    if list_value is None:
        return None if count is None else []
    indexes = list_value.find_positions(args[2], rank, 1 if count is None else count, max_comparisons)
    if count is None:
        return indexes[0] if indexes else None
    return indexes


def _parse_non_negative(text: bytes, option: str) -> int:
    """Parse the value of `option`, which must be an integer of at least 0."""
    number = parse_int(text)
    if number is None or number < 0:
        raise CommandError(f"ERR {option} can't be negative")
    return number
