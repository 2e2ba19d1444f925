"""Sorted set commands that work on individual members (https://redis.io/docs/data-types/sorted-sets/).

Range commands are in `ranges.py`; unions, intersections and differences are in `set_operations.py`.
"""

from typing import Any

from hashslot.node.base.version import only_in_valkey
from hashslot.node.commands.arguments import (
    OptionReader,
    parse_integer_between,
    parse_non_negative_integer,
    parse_scan_cursor,
)
from hashslot.node.commands.collection_scan import CollectionScan
from hashslot.node.commands.sorted_sets.common import (
    lookup_for_read,
    lookup_for_write,
    parse_score,
    parse_zmpop_arguments,
    pop_for_zmpop,
    pop_members,
    report_removal,
)
from hashslot.node.kernels.buffers import LIST, create_buffer
from hashslot.node.kernels.scalars import format_double, to_upper
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.changes import NewArity, NewOptions
from hashslot.node.protocol.errors import SYNTAX, CommandError, arity_error
from hashslot.node.protocol.registry import (
    KEY_ACCESS_DELETE,
    KEY_ACCESS_UPDATE,
    KEY_DELETE,
    KEY_METADATA,
    KEY_READ,
    KEY_UPDATE,
    Args,
    CommandGroup,
    Flag,
    KeySpec,
)
from hashslot.node.protocol.resp import NULL_ARRAY, Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LONG_MAX, format_double_17g
from hashslot.node.types.zset import ZSet, ZSetLimits

group = CommandGroup("sorted-set")

_READ = Flag.READONLY
_FAST_READ = Flag.READONLY | Flag.FAST
_FAST_WRITE = Flag.WRITE | Flag.DENYOOM | Flag.FAST
_RANDOM = ("nondeterministic_output",)
_MULTIPLE_MEMBERS_HISTORY = (("2.4.0", "Accepts more than one member."),)

_NOT_A_SCORE = "ERR resulting score is not a number (NaN)"
_RANDOM_MEMBERS_MAX = 1 << 23
"""The most members in a ZRANDMEMBER reply. A negative count repeats members, and could otherwise exhaust memory."""


# Adding ---------------------------------------------------------------------------------------------------------------


class _ZaddOptions:
    """The parsed NX, XX, GT, LT, CH and INCR options of ZADD."""

    __slots__ = ("count_changed", "existing_only", "greater_only", "increment", "less_only", "new_only")

    def __init__(self) -> None:
        """Start with no option set."""
        self.new_only = self.existing_only = self.greater_only = self.less_only = False
        self.count_changed = self.increment = False

    def parse(self, args: Args) -> int:
        """Record the ZADD options (NX, XX, GT, LT, CH, INCR) from `args[2]` on. Return the index of the first score."""
        options = OptionReader(args, 2)
        option: bytes
        for option in options:
            if option == b"NX":
                self.new_only = True
            elif option == b"XX":
                self.existing_only = True
            elif option == b"GT":
                self.greater_only = True
            elif option == b"LT":
                self.less_only = True
            elif option == b"CH":
                self.count_changed = True
            elif option == b"INCR":
                self.increment = True
            else:
                return options.index - 1
        return options.index

    def check_compatible(self, pair_count: int) -> None:
        """Raise CommandError if the options conflict, or if INCR is given with more than one score-member pair."""
        if self.new_only and self.existing_only:
            raise CommandError("ERR XX and NX options at the same time are not compatible")
        if self.greater_only + self.less_only + self.new_only > 1:
            raise CommandError("ERR GT, LT, and/or NX options at the same time are not compatible")
        if self.increment and pair_count > 1:
            raise CommandError("ERR INCR option supports a single increment-element pair")

    def compute_new_score(self, current: float | None, score: float) -> float | None:
        """Return the score that ZADD should store for a member, or None if NX, XX, GT or LT forbids the change.

        `current` is the member's score, or None if it is new. `score` is from the request; with INCR it is added to
        `current`.

        Raises: CommandError if an increment produces NaN.
        """
        if current is None:
            return None if self.existing_only else score
        if self.new_only:
            return None
        if self.increment:
            score += current
            if score != score:
                raise CommandError(_NOT_A_SCORE)
        if (self.less_only and score >= current) or (self.greater_only and score <= current):
            return None
        return score


@group.command(
    "ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]",
    arity=-4,
    flags=_FAST_WRITE,
    keys=KEY_UPDATE,
    since="1.2.0",
    summary="Adds members with scores to a sorted set. An existing member gets the new score.",
    complexity="O(log(N)) per member, in a sorted set of N members.",
    history=(
        *_MULTIPLE_MEMBERS_HISTORY,
        ("3.0.2", "Accepts `XX`, `NX`, `CH` and `INCR`."),
        ("6.2.0", "Accepts `GT` and `LT`."),
    ),
)
def zadd(ctx: Context, args: Args) -> Reply:
    """Run ZADD: add members or update their scores, and reply with the number added.

    With CH, updated members count too. With INCR, the reply is the new score.
    """
    return execute_zadd(ctx, args, increment=False)


@group.command(
    "ZINCRBY key increment member",
    arity=4,
    flags=_FAST_WRITE,
    keys=KEY_ACCESS_UPDATE,
    since="1.2.0",
    summary="Adds a number to a member's score. A missing member counts as 0.",
    complexity="O(log(N)) in a sorted set of N members.",
)
def zincrby(ctx: Context, args: Args) -> Reply:
    """Run ZINCRBY: add to a member's score (0 if the member is missing), and reply with the new score."""
    return execute_zadd(ctx, args, increment=True)


def execute_zadd(ctx: Context, args: Args, increment: bool) -> Reply:
    """Run ZADD with any options, or ZINCRBY if `increment` is set: add members or update their scores.

    Replies with the number of members added (with CH, added or updated). For an increment, replies with the new score,
    or nil if an option forbids the change.
    """
    options = _ZaddOptions()
    options.increment = increment
    first: Int64 = options.parse(args)
    pair_count: Int64 = (len(args) - first) // 2
    if not pair_count or first + 2 * pair_count != len(args):
        raise CommandError(SYNTAX)
    options.check_compatible(pair_count)
    scores = [parse_score(args[index]) for index in range(first, len(args), 2)]
    key = args[1]
    existing = lookup_for_write(ctx, key)
    if existing is None and options.existing_only:
        return None if options.increment else 0
    zset = ZSet() if existing is None else existing
    if not zset.skiplist and pair_count > ctx.config.zset_max_listpack_entries:
        zset.convert_to_skiplist()
    undo_log: list[tuple[bytes, float | None]] = []
    added: Int64 = 0
    changed: Int64 = 0
    after = None
    try:
        for index in range(pair_count):
            member = args[first + 2 * index + 1]
            before = zset.get(member)
            after = options.compute_new_score(before, scores[index])
            if after is not None and (before is None or after != before):
                if existing is not None and index + 1 < pair_count:  # Only a later member's failure can undo this one.
                    undo_log.append((member, before))
                zset.put(member, before, after, ctx.config)
                added += before is None
                changed += 1
    except MemoryError:
        _restore_scores(zset, undo_log, ctx.config)
        raise
    if existing is None:
        ctx.set(key, zset)
    if changed:
        ctx.modified("zincr" if options.increment else "zadd", key)
        ctx.dirty += changed - 1
    if options.increment:
        return after
    return changed if options.count_changed else added


def _restore_scores(zset: ZSet, changes: list[tuple[bytes, float | None]], limits: ZSetLimits) -> None:
    """Undo part of a ZADD. `changes` lists the members with their previous scores, which are None for new members."""
    for member, before in reversed(changes):
        if before is None:
            zset.remove(member)
        elif (score := zset.get(member)) != before:
            zset.put(member, score, before, limits)


# Removing -------------------------------------------------------------------------------------------------------------


@group.command(
    "ZREM key member [member ...]",
    arity=-3,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_DELETE,
    since="1.2.0",
    summary="Removes members from a sorted set. Removing the last member deletes the key.",
    complexity="O(M*log(N)) to remove M of N members.",
    history=_MULTIPLE_MEMBERS_HISTORY,
)
def zrem(ctx: Context, args: Args) -> Reply:
    key = args[1]
    zset = lookup_for_write(ctx, key)
    if zset is None:
        return 0
    removed: Int64 = 0
    for index in range(2, len(args)):
        removed += zset.remove(args[index])
    report_removal(ctx, key, zset, "zrem", removed)
    return removed


@group.command(
    "ZPOPMIN key [count]",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_ACCESS_DELETE,
    since="5.0.0",
    summary="Pops the members with the lowest scores.",
    complexity="O(log(N)*M) to pop M of N members.",
)
def zpopmin(ctx: Context, args: Args) -> Reply:
    """Run ZPOPMIN: remove the lowest-scoring members (one by default), and reply with them and their scores."""
    return _execute_pop(ctx, args, highest=False)


@group.command(
    "ZPOPMAX key [count]",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_ACCESS_DELETE,
    since="5.0.0",
    summary="Pops the members with the highest scores.",
    complexity="O(log(N)*M) to pop M of N members.",
)
def zpopmax(ctx: Context, args: Args) -> Reply:
    """Run ZPOPMAX: remove the highest-scoring members (one by default), and reply with them and their scores."""
    return _execute_pop(ctx, args, highest=True)


def _execute_pop(ctx: Context, args: Args, highest: bool) -> Reply:
    """Run ZPOPMIN, or ZPOPMAX if `highest` is set, and reply with the removed members and their scores."""
    if len(args) > 3:
        raise CommandError(SYNTAX)
    count = parse_non_negative_integer(args[2]) if len(args) == 3 else 1
    zset = lookup_for_write(ctx, args[1])
    if zset is None or count == 0:
        return []
    popped = pop_members(ctx, args[1], zset, highest, count)
    return [popped.get(0), popped.get_score(0)] if len(args) == 2 else popped


@group.command(
    "ZMPOP numkeys key [key ...] <MIN | MAX> [COUNT count]",
    arity=-4,
    flags=Flag.WRITE | Flag.MOVABLEKEYS,
    keys=(KeySpec("RW access delete", begin=1, count_at=0),),
    since="7.0.0",
    summary="Pops the members with the lowest or highest scores from the first non-empty sorted set.",
    complexity="O(K) + O(M*log(N)) for K keys, to pop M of N members.",
)
def zmpop(ctx: Context, args: Args) -> Reply:
    """Run ZMPOP: pop the lowest- or highest-scoring members of the first non-empty sorted set.

    Replies with [key, member-score pairs], or nil if all the sorted sets are empty.
    """
    keys, highest, count = parse_zmpop_arguments(args, 1)
    for key in keys:
        zset = lookup_for_write(ctx, key)
        if zset is not None:
            return pop_for_zmpop(ctx, key, zset, highest, count)
    return NULL_ARRAY


# Reading --------------------------------------------------------------------------------------------------------------


@group.command(
    "ZCARD key",
    arity=2,
    flags=_FAST_READ,
    keys=KEY_METADATA,
    since="1.2.0",
    summary="Counts the members of a sorted set.",
)
def zcard(ctx: Context, args: Args) -> Reply:
    zset = lookup_for_read(ctx, args[1])
    return 0 if zset is None else len(zset)


@group.command(
    "ZSCORE key member",
    arity=3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="1.2.0",
    summary="Reads the score of one member.",
)
def zscore(ctx: Context, args: Args) -> Reply:
    zset = lookup_for_read(ctx, args[1])
    return None if zset is None else zset.get(args[2])


@group.command(
    "ZMSCORE key member [member ...]",
    arity=-3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="6.2.0",
    summary="Reads the scores of several members; a missing one gives nil.",
    complexity="O(N) for N requested members.",
)
def zmscore(ctx: Context, args: Args) -> Reply:
    """Run ZMSCORE: reply with the score of each given member, or nil for a missing one."""
    zset = lookup_for_read(ctx, args[1])
    return [None if zset is None else zset.get(member) for member in args[2:]]


@group.command(
    "ZRANK key member [WITHSCORE]",
    arity=-3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="2.0.0",
    summary="Reports a member's zero-based rank, counting from the lowest score.",
    complexity="O(log(N))",
    history=(("7.2.0", "Accepts `WITHSCORE`."),),
    changes=(NewArity("7.2.0", before=3), NewOptions("7.2.0", "WITHSCORE")),
)
def zrank(ctx: Context, args: Args) -> Reply:
    """Run ZRANK: reply with a member's zero-based rank from the lowest score, or nil if it is missing."""
    return _execute_rank(ctx, args, "zrank", from_end=False)


@group.command(
    "ZREVRANK key member [WITHSCORE]",
    arity=-3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="2.0.0",
    summary="Reports a member's zero-based rank, counting from the highest score.",
    complexity="O(log(N))",
    history=(("7.2.0", "Accepts `WITHSCORE`."),),
    changes=(NewArity("7.2.0", before=3), NewOptions("7.2.0", "WITHSCORE")),
)
def zrevrank(ctx: Context, args: Args) -> Reply:
    """Run ZREVRANK: reply with a member's zero-based rank from the highest score, or nil if it is missing."""
    return _execute_rank(ctx, args, "zrevrank", from_end=True)


def _execute_rank(ctx: Context, args: Args, name: str, from_end: bool) -> Reply:
    """Run ZRANK, or ZREVRANK if `from_end` is set: reply with the member's rank, or nil if it is missing.

    WITHSCORE adds the member's score. `name` is the command's name for the arity error.
    """
    if len(args) > 4:
        raise arity_error(name)
    with_score = len(args) == 4
    if with_score and to_upper(args[3]) != b"WITHSCORE":
        raise CommandError(SYNTAX)
    zset = lookup_for_read(ctx, args[1])
    rank = None if zset is None else zset.rank(args[2])
    if zset is None or rank is None:
        return NULL_ARRAY if with_score else None
    if from_end:
        rank = len(zset) - 1 - rank
    return [rank, zset.get(args[2])] if with_score else rank


# Random members and scanning ------------------------------------------------------------------------------------------


@group.command(
    "ZRANDMEMBER key [count [WITHSCORES]]",
    arity=-2,
    flags=_READ,
    keys=KEY_READ,
    hints=_RANDOM,
    since="6.2.0",
    summary="Picks random members of a sorted set. WITHSCORES includes their scores.",
    complexity="O(N) for N returned members.",
)
def zrandmember(ctx: Context, args: Args) -> Reply:
    """Run ZRANDMEMBER: reply with one random member of a sorted set, or with a list if a count is given.

    A positive count gives distinct members, and a negative count allows repeats. WITHSCORES adds their scores.
    """
    random = ctx.random
    if len(args) == 2:
        zset = lookup_for_read(ctx, args[1])
        return None if zset is None else zset.sample(-1, False, random).get(0)
    count: int = parse_integer_between(args[2], -LONG_MAX, LONG_MAX)
    with_scores = len(args) == 4 and to_upper(args[3]) == b"WITHSCORES"
    if len(args) > 4 or (len(args) == 4 and not with_scores):
        raise CommandError(SYNTAX)
    if with_scores and abs(count) > LONG_MAX // 2:
        raise CommandError("ERR value is out of range")
    zset = lookup_for_read(ctx, args[1])
    if zset is None or count == 0:
        return []
    if count < -_RANDOM_MEMBERS_MAX:
        raise CommandError("ERR value is out of range")
    return zset.sample(count, with_scores, random)


@group.command(
    "ZSCAN key cursor [MATCH pattern] [COUNT count] [NOSCORES]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    hints=_RANDOM,
    since="2.8.0",
    changes=(NewOptions(only_in_valkey("8.0.0"), "NOSCORES"),),
    summary="Reads a sorted set one page at a time, using a cursor.",
    complexity="O(1) per call, O(N) for a full scan of N elements.",
)
def zscan(ctx: Context, args: Args) -> Reply:
    """Run ZSCAN: reply with the next cursor and a page of members, each followed by its score unless NOSCORES.

    As in Redis, the scores of a skiplist-encoded sorted set are formatted with 17 digits.
    """
    cursor = parse_scan_cursor(args[2])
    zset = lookup_for_read(ctx, args[1])
    if zset is None:
        return [b"0", []]
    scan = CollectionScan(args)
    is_skiplist = zset.encoding(ctx.config) == "skiplist"
    if is_skiplist:
        members = scan.read_page(ctx, zset.as_mapping(), cursor, False)
    else:
        members = scan.select(zset.read_ranks(0, len(zset), not scan.names_only, False), False)
    if scan.names_only:
        return [scan.next_cursor, members]
    page = create_buffer(LIST)
    for index in range(len(members)):
        score: Any = zset.get(members.get(index)) if is_skiplist else members.get_score(index)
        page.copy_from(members, index, 1.0)
        page.append(_format_all_digits(score) if is_skiplist else format_double(score), 1.0)
    return [scan.next_cursor, page]


def _format_all_digits(score: float) -> bytes:
    """Format `score` with 17 digits. For a whole number of fewer digits, the usual and faster format is the same."""
    return format_double(score) if abs(score) < 1e17 and score % 1 == 0 else format_double_17g(score)
