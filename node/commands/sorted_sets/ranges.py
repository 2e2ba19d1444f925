"""Sorted set commands that read, count, store or remove a range by rank, score or lexicographic order."""

from __future__ import annotations

from typing import NamedTuple

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.sorted_sets.common import (
    delete_if_empty,
    interleave_scores,
    lookup_for_write,
    parse_lex_range,
    parse_score_range,
    store_result,
)
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import KEY_DELETE, KEY_READ, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import BulkStrings, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.zset import ZSet

group = CommandGroup("sorted-set")


_READ = Flag.READONLY
_FAST_READ = Flag.READONLY | Flag.FAST

_READ_COMPLEXITY = "O(log(N)+M) to read M of N members."
_READ_WITH_LIMIT_COMPLEXITY = "O(log(N)+M) to read M of N members: O(log(N)) while LIMIT keeps M small."
_REMOVE_COMPLEXITY = "O(log(N)+M) to remove M of N members."
_COUNT_COMPLEXITY = "O(log(N)) in a sorted set of N members."
_NO_LIMIT_BY_RANK = "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"
_NO_SCORES_BY_LEX = "ERR syntax error, WITHSCORES not supported in combination with BYLEX"


class _RangeOptions(NamedTuple):
    """The parsed options of a range command. `by` is RANK, SCORE or LEX. A negative `limit` means no limit."""

    by: bytes
    reverse: bool
    with_scores: bool
    offset: int
    limit: int


_ORDERS = {b"BYLEX": b"LEX", b"BYSCORE": b"SCORE"}
_DEFAULT_OPTIONS = _RangeOptions(b"RANK", False, False, 0, -1)


def _parse_range_options(args: Args, index: int, by: bytes | None, reverse: bool | None, stores: bool) -> _RangeOptions:
    """Parse and return the options of a ZRANGE-like command (BYSCORE, BYLEX, REV, LIMIT, WITHSCORES).

    They start at `args[index]`. `by` (RANK, SCORE or LEX) and `reverse` are what the command's name implies, or None to
    let the options decide. `stores` is true for ZRANGESTORE, which always needs the scores and rejects WITHSCORES.

    Raises: CommandError if an option is invalid.
    """
    if by is None and not stores and len(args) == index:
        return _DEFAULT_OPTIONS
    with_scores = stores
    offset, limit = 0, -1
    while index < len(args):
        option = args[index].upper()
        index += 1
        if option == b"WITHSCORES" and not stores:
            with_scores = True
        elif option == b"LIMIT" and index + 1 < len(args):
            offset, limit = parse_integer(args[index]), parse_integer(args[index + 1])
            index += 2
        elif option == b"REV" and reverse is None:
            reverse = True
        elif option in _ORDERS and by is None:
            by = _ORDERS[option]
        else:
            raise CommandError(SYNTAX)
    by = by or b"RANK"
    if limit != -1 and by == b"RANK":
        raise CommandError(_NO_LIMIT_BY_RANK)
    if with_scores and by == b"LEX" and not stores:
        raise CommandError(_NO_SCORES_BY_LEX)
    return _RangeOptions(by, bool(reverse), with_scores, offset, limit)


def _resolve_range(
    ctx: Context, key: bytes, low: bytes, high: bytes, options: _RangeOptions
) -> tuple[ZSet | None, int, int]:
    """Find the members that a ZRANGE-like request selects, and return (sorted set at `key`, start, stop).

    The members are those with ranks in [start, stop). A missing key gives (None, 0, 0). `low` and `high` are the
    unparsed bounds in request order: a reversed score or lexicographic range gives its high end first. `options`
    supplies the kind of range, REV and LIMIT.

    Raises: CommandError if a bound is invalid or, checked second, the key holds another type.
    """
    by, reverse, _, offset, limit = options
    if by == b"RANK":
        first, last = parse_integer(low), parse_integer(high)
        zset = ctx.read_as(key, ZSet)
        if zset is None:
            return None, 0, 0
        start, stop = _indexes_to_ranks(first, last, len(zset))
        if reverse:
            start, stop = len(zset) - stop, len(zset) - start
    else:
        if reverse:
            low, high = high, low
        if by == b"SCORE":
            score_range = parse_score_range(low, high)
            zset = ctx.read_as(key, ZSet)
            if zset is None:
                return None, 0, 0
            start, stop = zset.find_ranks_by_score(score_range)
        else:
            lex_range = parse_lex_range(low, high)
            zset = ctx.read_as(key, ZSet)
            if zset is None:
                return None, 0, 0
            start, stop = zset.find_ranks_by_lex(lex_range)
        start, stop = _apply_limit(start, stop, reverse, offset, limit)
    return zset, start, stop


def _read_range(zset: ZSet, start: int, stop: int, options: _RangeOptions) -> tuple[list[bytes], list[float]]:
    """Return (members, scores) for the ranks [`start`, `stop`) of `zset`, reversed if `options` has REV.

    The list of scores is empty unless `options` asks for scores.
    """
    members, scores = zset.slice(start, stop) if options.with_scores else (zset.members(start, stop), [])
    if options.reverse:
        members.reverse()
        scores.reverse()
    return members, scores


def _indexes_to_ranks(first: int, last: int, size: int) -> tuple[int, int]:
    """Convert the inclusive indexes `first` and `last` (negative: from the end) to a half-open range within `size`."""
    start = max(0, first + size if first < 0 else first)
    stop = min(size, (last + size if last < 0 else last) + 1)
    return (start, stop) if start < stop else (0, 0)


def _apply_limit(start: int, stop: int, reverse: bool, offset: int, limit: int) -> tuple[int, int]:
    """Return the part of the rank range [`start`, `stop`) that `LIMIT offset limit` selects, as (start, stop).

    With `reverse`, `offset` counts from the high end. A negative `offset` selects nothing, and a negative `limit` means
    no limit.
    """
    if offset < 0 or offset >= stop - start:
        return 0, 0
    if reverse:
        stop -= offset
        return (start if limit < 0 else max(start, stop - limit)), stop
    start += offset
    return start, (stop if limit < 0 else min(stop, start + limit))


def _execute_range(ctx: Context, args: Args, by: bytes | None, reverse: bool | None) -> Reply:
    """Run ZRANGE or a variant such as ZREVRANGEBYSCORE, and reply with the members in the range.

    `by` (RANK, SCORE or LEX) and `reverse` are what the command's name implies, or None to let the options decide.
    """
    options = _parse_range_options(args, 4, by, reverse, stores=False)
    zset, start, stop = _resolve_range(ctx, args[1], args[2], args[3], options)
    if zset is None:
        return []
    members, scores = _read_range(zset, start, stop, options)
    return interleave_scores(members, scores) if options.with_scores else BulkStrings(members)


# Reading --------------------------------------------------------------------------------------------------------------


@group.command(
    "ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]",
    arity=-4,
    flags=_READ,
    keys=KEY_READ,
    since="1.2.0",
    summary="Reads a range of a sorted set by rank or, with an option, by score or lexicographic order.",
    complexity=_READ_COMPLEXITY,
    history=(("6.2.0", "Accepts `REV`, `BYSCORE`, `BYLEX` and `LIMIT`."),),
)
def zrange(ctx: Context, args: Args) -> Reply:
    """Run ZRANGE: reply with the members in a range of ranks, scores (BYSCORE) or names (BYLEX)."""
    return _execute_range(ctx, args, None, None)


@group.command(
    "ZREVRANGE key start stop [WITHSCORES]",
    arity=-4,
    flags=_READ,
    keys=KEY_READ,
    since="1.2.0",
    summary="Reads the members between two ranks, from the highest score down.",
    complexity=_READ_COMPLEXITY,
    deprecated_since="6.2.0",
    replaced_by="`ZRANGE` with the `REV` argument",
)
def zrevrange(ctx: Context, args: Args) -> Reply:
    """Run ZREVRANGE, the deprecated form of ZRANGE REV: reply with a range of ranks, highest score first."""
    return _execute_range(ctx, args, b"RANK", True)


@group.command(
    "ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]",
    arity=-4,
    flags=_READ,
    keys=KEY_READ,
    since="1.0.5",
    summary="Reads the members between two scores, lowest first.",
    complexity=_READ_WITH_LIMIT_COMPLEXITY,
    history=(("2.0.0", "Accepts `WITHSCORES`."),),
    deprecated_since="6.2.0",
    replaced_by="`ZRANGE` with the `BYSCORE` argument",
)
def zrangebyscore(ctx: Context, args: Args) -> Reply:
    """Run ZRANGEBYSCORE, the deprecated form of ZRANGE BYSCORE: reply with the members in a score range."""
    return _execute_range(ctx, args, b"SCORE", False)


@group.command(
    "ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]",
    arity=-4,
    flags=_READ,
    keys=KEY_READ,
    since="2.2.0",
    summary="Reads the members between two scores, highest first.",
    complexity=_READ_WITH_LIMIT_COMPLEXITY,
    history=(("2.1.6", "The bounds `min` and `max` can be exclusive."),),
    deprecated_since="6.2.0",
    replaced_by="`ZRANGE` with the `REV` and `BYSCORE` arguments",
)
def zrevrangebyscore(ctx: Context, args: Args) -> Reply:
    """Run ZREVRANGEBYSCORE (deprecated): reply with the members in a score range, highest score first."""
    return _execute_range(ctx, args, b"SCORE", True)


@group.command(
    "ZRANGEBYLEX key min max [LIMIT offset count]",
    arity=-4,
    flags=_READ,
    keys=KEY_READ,
    since="2.8.9",
    summary="Reads the members in a lexicographic range. All scores should be equal.",
    complexity=_READ_WITH_LIMIT_COMPLEXITY,
    deprecated_since="6.2.0",
    replaced_by="`ZRANGE` with the `BYLEX` argument",
)
def zrangebylex(ctx: Context, args: Args) -> Reply:
    """Run ZRANGEBYLEX, the deprecated form of ZRANGE BYLEX: reply with the members in a lexicographic range."""
    return _execute_range(ctx, args, b"LEX", False)


@group.command(
    "ZREVRANGEBYLEX key max min [LIMIT offset count]",
    arity=-4,
    flags=_READ,
    keys=KEY_READ,
    since="2.8.9",
    summary="Reads the members in a lexicographic range, in descending order. All scores should be equal.",
    complexity=_READ_WITH_LIMIT_COMPLEXITY,
    deprecated_since="6.2.0",
    replaced_by="`ZRANGE` with the `REV` and `BYLEX` arguments",
)
def zrevrangebylex(ctx: Context, args: Args) -> Reply:
    """Run ZREVRANGEBYLEX (deprecated): reply with the members in a lexicographic range, in descending order."""
    return _execute_range(ctx, args, b"LEX", True)


@group.command(
    "ZRANGESTORE dst src min max [BYSCORE | BYLEX] [REV] [LIMIT offset count]",
    arity=-5,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=(KeySpec("OW update"), KeySpec("RO access", begin=2)),
    since="6.2.0",
    summary="Stores the range that ZRANGE would return in another key.",
    complexity="O(log(N)+M) to store M of N members.",
)
def zrangestore(ctx: Context, args: Args) -> Reply:
    """Run ZRANGESTORE: store the range that ZRANGE would return in the destination key, and reply with its size."""
    options = _parse_range_options(args, 5, None, None, stores=True)
    zset, start, stop = _resolve_range(ctx, args[2], args[3], args[4], options)
    members, scores = ([], []) if zset is None else _read_range(zset, start, stop, options)
    return store_result(ctx, args[1], "zrangestore", dict(zip(members, scores, strict=True)))


# Counting -------------------------------------------------------------------------------------------------------------


@group.command(
    "ZCOUNT key min max",
    arity=4,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="2.0.0",
    summary="Counts the members between two scores.",
    complexity=_COUNT_COMPLEXITY,
)
def zcount(ctx: Context, args: Args) -> Reply:
    """Run ZCOUNT: reply with the number of members in a score range."""
    score_range = parse_score_range(args[2], args[3])
    zset = ctx.read_as(args[1], ZSet)
    if zset is None:
        return 0
    start, stop = zset.find_ranks_by_score(score_range)
    return stop - start


@group.command(
    "ZLEXCOUNT key min max",
    arity=4,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="2.8.9",
    summary="Counts the members in a lexicographic range. All scores should be equal.",
    complexity=_COUNT_COMPLEXITY,
)
def zlexcount(ctx: Context, args: Args) -> Reply:
    """Run ZLEXCOUNT: reply with the number of members in a lexicographic range."""
    lex_range = parse_lex_range(args[2], args[3])
    zset = ctx.read_as(args[1], ZSet)
    if zset is None:
        return 0
    start, stop = zset.find_ranks_by_lex(lex_range)
    return stop - start


# Removing -------------------------------------------------------------------------------------------------------------


def _remove_rank_range(ctx: Context, key: bytes, zset: ZSet, ranks: tuple[int, int], event: str) -> int:
    """Remove the members of `zset` with ranks in the half-open range `ranks`, and return how many there were.

    If any were removed, sends the keyspace notification `event` for `key`, and deletes the key if `zset` is now empty.
    """
    if (old_table := zset.remove_ranks(*ranks)) is not None:
        ctx.node.io.free_later([old_table])
    removed = ranks[1] - ranks[0]
    if removed:
        ctx.modified(event, key)
        ctx.dirty += removed - 1
        delete_if_empty(ctx, key, zset)
    return removed


@group.command(
    "ZREMRANGEBYRANK key start stop",
    arity=4,
    flags=Flag.WRITE,
    keys=KEY_DELETE,
    since="2.0.0",
    summary="Removes the members between two ranks.",
    complexity=_REMOVE_COMPLEXITY,
)
def zremrangebyrank(ctx: Context, args: Args) -> Reply:
    """Run ZREMRANGEBYRANK: remove the members between two inclusive ranks, and reply with their number."""
    first, last = parse_integer(args[2]), parse_integer(args[3])
    zset = lookup_for_write(ctx, args[1])
    if zset is None:
        return 0
    return _remove_rank_range(ctx, args[1], zset, _indexes_to_ranks(first, last, len(zset)), "zremrangebyrank")


@group.command(
    "ZREMRANGEBYSCORE key min max",
    arity=4,
    flags=Flag.WRITE,
    keys=KEY_DELETE,
    since="1.2.0",
    summary="Removes the members between two scores.",
    complexity=_REMOVE_COMPLEXITY,
)
def zremrangebyscore(ctx: Context, args: Args) -> Reply:
    """Run ZREMRANGEBYSCORE: remove the members in a score range, and reply with their number."""
    score_range = parse_score_range(args[2], args[3])
    zset = lookup_for_write(ctx, args[1])
    if zset is None:
        return 0
    return _remove_rank_range(ctx, args[1], zset, zset.find_ranks_by_score(score_range), "zremrangebyscore")


@group.command(
    "ZREMRANGEBYLEX key min max",
    arity=4,
    flags=Flag.WRITE,
    keys=KEY_DELETE,
    since="2.8.9",
    summary="Removes the members in a lexicographic range. All scores should be equal.",
    complexity=_REMOVE_COMPLEXITY,
)
def zremrangebylex(ctx: Context, args: Args) -> Reply:
    """Run ZREMRANGEBYLEX: remove the members in a lexicographic range, and reply with their number."""
    lex_range = parse_lex_range(args[2], args[3])
    zset = lookup_for_write(ctx, args[1])
    if zset is None:
        return 0
    return _remove_rank_range(ctx, args[1], zset, zset.find_ranks_by_lex(lex_range), "zremrangebylex")
