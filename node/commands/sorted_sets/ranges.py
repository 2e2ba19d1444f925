"""Sorted set commands that read, count, store or remove a range by rank, score or lexicographic order."""

from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.sorted_sets.common import (
    lookup_for_read,
    lookup_for_write,
    parse_lex_range,
    parse_score_range,
    report_removal,
    store_result,
)
from hashslot.node.kernels.buffers import SCORED, create_buffer
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import KEY_DELETE, KEY_READ, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import Reply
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


class _RangeQuery:
    """A request like ZRANGE: first its options, and after `find` the ranks that it selects, which exclude `stop`.

    `by` is BYRANK, BYSCORE or BYLEX. A negative `limit` means no limit.
    """

    __slots__ = ("by", "limit", "offset", "reverse", "start", "stop", "with_scores")

    def parse(self, args: Args, index: int, by: bytes | None, reverse: bool, stores: bool) -> _RangeQuery:
        """Record the options from `args[index]` on (BYSCORE, BYLEX, REV, LIMIT, WITHSCORES), and return this query.

        `by` and `reverse` are what the command's name implies. If `by` is None, the options decide both. `stores` is true
        for ZRANGESTORE, which rejects WITHSCORES.

        Raises: CommandError if an option is invalid.
        """
        self.by, self.reverse, self.with_scores = by, reverse, False
        self.start, self.stop, self.offset, self.limit = 0, 0, 0, -1
        options = OptionReader(args, index)
        option: bytes
        for option in options:
            if option == b"WITHSCORES" and not stores:
                self.with_scores = True
            elif option == b"LIMIT" and options.count_remaining() >= 2:
                self.offset = options.next_integer()
                self.limit = options.next_integer()
            elif option == b"REV" and by is None and not self.reverse:
                self.reverse = True
            elif option in (b"BYSCORE", b"BYLEX") and self.by is None:
                self.by = option
            else:
                raise CommandError(SYNTAX)
        if self.by is None:
            self.by = b"BYRANK"
        if self.limit != -1 and self.by == b"BYRANK":
            raise CommandError(_NO_LIMIT_BY_RANK)
        if self.with_scores and self.by == b"BYLEX":
            raise CommandError(_NO_SCORES_BY_LEX)
        return self

    def find(self, ctx: Context, key: bytes, low: bytes, high: bytes) -> ZSet | None:
        """Return the sorted set at `key`, or None if there is none, and set `start` and `stop`.

        `low` and `high` are the unparsed bounds in request order: a reversed score or lexicographic range gives its high
        end first.

        Raises: CommandError if a bound is invalid or, checked second, the key holds another type.
        """
        if self.by == b"BYRANK":
            first, last = parse_integer(low), parse_integer(high)
            zset = lookup_for_read(ctx, key)
            if zset is not None:
                self.start, self.stop = _indexes_to_ranks(first, last, len(zset))
                if self.reverse:
                    self.start, self.stop = len(zset) - self.stop, len(zset) - self.start
            return zset
        if self.reverse:
            low, high = high, low
        if self.by == b"BYSCORE":
            score_range = parse_score_range(low, high)
            zset = lookup_for_read(ctx, key)
            if zset is not None:
                self.start, self.stop = zset.find_ranks_by_score(score_range)
        else:
            lex_range = parse_lex_range(low, high)
            zset = lookup_for_read(ctx, key)
            if zset is not None:
                self.start, self.stop = zset.find_ranks_by_lex(lex_range, self.reverse)
        self._apply_limit()
        return zset

    def _apply_limit(self) -> None:
        """Narrow the ranks to the part that `LIMIT offset limit` selects. A negative offset selects nothing."""
        if not 0 <= self.offset < self.stop - self.start:
            self.stop = self.start
            return
        count: Int64 = self.stop - self.start - self.offset
        if 0 <= self.limit < count:
            count = self.limit
        self.start = self.stop - self.offset - count if self.reverse else self.start + self.offset
        self.stop = self.start + count


def _indexes_to_ranks(first: int, last: int, size: int) -> tuple[int, int]:
    """Convert the inclusive indexes `first` and `last` (negative: from the end) to a half-open range within `size`."""
    first = max(0, first + size) if first < 0 else first
    last = last + size if last < 0 else min(last, size - 1)
    if first > last:
        return 0, 0
    return first, last + 1


def _execute_range(ctx: Context, args: Args, by: bytes | None, reverse: bool) -> Reply:
    """Run ZRANGE or a variant such as ZREVRANGEBYSCORE, and reply with the members in the range.

    `by` and `reverse` are what the command's name implies. If `by` is None, the options decide both.
    """
    query = _RangeQuery().parse(args, 4, by, reverse, stores=False)
    zset = query.find(ctx, args[1], args[2], args[3])
    if zset is None:
        return []
    return zset.read_ranks(query.start, query.stop, query.with_scores, query.reverse)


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
    return _execute_range(ctx, args, None, False)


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
    return _execute_range(ctx, args, b"BYRANK", True)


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
    return _execute_range(ctx, args, b"BYSCORE", False)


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
    return _execute_range(ctx, args, b"BYSCORE", True)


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
    return _execute_range(ctx, args, b"BYLEX", False)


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
    return _execute_range(ctx, args, b"BYLEX", True)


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
    query = _RangeQuery().parse(args, 5, None, False, stores=True)
    zset = query.find(ctx, args[2], args[3], args[4])
    members = create_buffer(SCORED) if zset is None else zset.read_ranks(query.start, query.stop, True, False)
    return store_result(ctx, args[1], "zrangestore", members)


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
    zset = lookup_for_read(ctx, args[1])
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
    zset = lookup_for_read(ctx, args[1])
    if zset is None:
        return 0
    start, stop = zset.find_ranks_by_lex(lex_range)
    return stop - start


# Removing -------------------------------------------------------------------------------------------------------------


def _remove_rank_range(ctx: Context, key: bytes, zset: ZSet, ranks: tuple[int, int], event: str) -> int:
    """Remove the members of `zset` with ranks in the half-open range `ranks`, and return how many there were.

    If any were removed, sends the keyspace notification `event` for `key`, and deletes the key if `zset` is now empty.
    """
    start, stop = ranks
    old_table = zset.remove_ranks(start, stop)
    if old_table is not None:
        ctx.free_later(old_table)
    report_removal(ctx, key, zset, event, stop - start)
    return stop - start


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
