"""Commands: sorted sets, member by member (https://redis.io/docs/data-types/sorted-sets/).

Ranges are in `sorted_sets_ranges`, operations on several sets in `sorted_sets_algebra`.
"""

from __future__ import annotations

from hashslot.node.commands.arguments import parse_integer_between, parse_non_negative_integer
from hashslot.node.commands.collection_scan import scan_page, start_scan
from hashslot.node.commands.sorted_sets.common import (
    delete_if_empty,
    interleave_scores,
    lookup_for_write,
    parse_score,
    parse_zmpop_arguments,
    pop_for_zmpop,
    pop_members,
)
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import SYNTAX, CommandError, arity_error
from hashslot.node.engine.registry import (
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
from hashslot.node.engine.resp import NULL_ARRAY, Reply
from hashslot.node.text.numbers import LONG_MAX, format_double, format_double_17g
from hashslot.node.types.zset import ZSet

group = CommandGroup("sorted-set")

_READ = Flag.READONLY
_FAST_READ = Flag.READONLY | Flag.FAST
_FAST_WRITE = Flag.WRITE | Flag.DENYOOM | Flag.FAST
_RANDOM = ("nondeterministic_output",)
_MULTIPLE_MEMBERS_HISTORY = (("2.4.0", "Takes more than one member."),)

_NOT_A_SCORE = "ERR resulting score is not a number (NaN)"
_RANDOM_MEMBERS_MAX = 1 << 23
"""ZRANDMEMBER with a negative count repeats members without end; a reply beyond this would only exhaust memory."""


# Adding ---------------------------------------------------------------------------------------------------------------


class _ZaddOptions:
    """The options of ZADD."""

    __slots__ = ("count_changed", "existing_only", "greater_only", "increment", "less_only", "new_only")

    def __init__(self, increment: bool) -> None:
        self.new_only = self.existing_only = self.greater_only = self.less_only = self.count_changed = False
        self.increment = increment

    def parse(self, args: Args) -> int:
        """Take the options from args[2] on. Returns where scores and members begin."""
        at = 2
        while at < len(args):
            word = args[at].upper()
            if word == b"NX":
                self.new_only = True
            elif word == b"XX":
                self.existing_only = True
            elif word == b"GT":
                self.greater_only = True
            elif word == b"LT":
                self.less_only = True
            elif word == b"CH":
                self.count_changed = True
            elif word == b"INCR":
                self.increment = True
            else:
                break
            at += 1
        return at

    def check_compatible(self, elements: int) -> None:
        """CommandError for options that exclude each other."""
        if self.new_only and self.existing_only:
            raise CommandError("ERR XX and NX options at the same time are not compatible")
        if self.greater_only + self.less_only + self.new_only > 1:
            raise CommandError("ERR GT, LT, and/or NX options at the same time are not compatible")
        if self.increment and elements > 1:
            raise CommandError("ERR INCR option supports a single increment-element pair")

    def compute_new_score(self, before: float | None, score: float) -> float | None:
        """The score that a member gets, its present one if nothing is to change; None when it is not to be touched."""
        if before is None:
            return None if self.existing_only else score
        if self.new_only:
            return None
        if self.increment:
            score += before
            if score != score:
                raise CommandError(_NOT_A_SCORE)
        if (self.less_only and score >= before) or (self.greater_only and score <= before):
            return None
        return score


@group.command(
    "ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]",
    arity=-4,
    flags=_FAST_WRITE,
    keys=KEY_UPDATE,
    since="1.2.0",
    summary="Puts members with their scores into a sorted set; one that is there gets the new score.",
    complexity="O(log(N)) per member, in a sorted set of N.",
    history=(
        *_MULTIPLE_MEMBERS_HISTORY,
        ("3.0.2", "Takes `XX`, `NX`, `CH` and `INCR`."),
        ("6.2.0", "Takes `GT` and `LT`."),
    ),
)
def zadd(ctx: Context, args: Args) -> Reply:
    if len(args) != 4:
        return _execute_zadd(ctx, args, increment=False)
    _, key, text, member = args
    if text.isdigit() and len(text) < _FAST_SCORE_DIGITS_MAX:
        score = float(text)
    else:
        score = parse_score(text, SYNTAX if text.upper() in _ZADD_OPTIONS else "ERR value is not a valid float")
    found = lookup_for_write(ctx, key)
    if found is None:
        found = ZSet()
        ctx.set(key, found)
    added = found.add(member, score, ctx.node.config)
    if added is None:
        return 0
    ctx.dirty += 1
    if ctx.observers:
        ctx.node.notify_observers(ctx.database, "zadd", key)
    return 1 if added else 0


_FAST_SCORE_DIGITS_MAX = 16
"""A score of fewer digits needs no closer look."""
_ZADD_OPTIONS = frozenset((b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR"))


@group.command(
    "ZINCRBY key increment member",
    arity=4,
    flags=_FAST_WRITE,
    keys=KEY_ACCESS_UPDATE,
    since="1.2.0",
    summary="Adds a number to a member's score; a missing member counts as 0.",
    complexity="O(log(N)) in a sorted set of N members.",
)
def zincrby(ctx: Context, args: Args) -> Reply:
    _, key, text, member = args
    if not text.isdigit() or len(text) >= _FAST_SCORE_DIGITS_MAX:
        return _execute_zadd(ctx, args, increment=True)
    found = lookup_for_write(ctx, key)
    if found is None:
        found = ZSet()
        ctx.set(key, found)
    score = float(text) + (found.get(member) or 0.0)
    if found.add(member, score, ctx.node.config) is not None:
        ctx.modified("zincr", key)
    return score


def _execute_zadd(ctx: Context, args: Args, increment: bool) -> Reply:
    """ZADD and ZINCRBY."""
    conditions = _ZaddOptions(increment)
    first = conditions.parse(args)
    elements, rest = divmod(len(args) - first, 2)
    if rest or not elements:
        raise CommandError(SYNTAX)
    conditions.check_compatible(elements)
    scores = [parse_score(text) for text in args[first::2]]
    key = args[1]
    limits = ctx.node.config
    found = lookup_for_write(ctx, key)
    if found is None:
        if conditions.existing_only:
            return None if conditions.increment else 0
        found = ZSet()
        ctx.set(key, found)
    if elements > limits.zset_max_listpack_entries and not found.skiplist:
        found.convert_to_skiplist()
    added = updated = 0
    after: float | None = None
    for score, member in zip(scores, args[first + 1 :: 2], strict=True):
        before = found.get(member)
        after = conditions.compute_new_score(before, score)
        if after is None or after == before:
            continue
        found.put(member, before, after, limits)
        if before is None:
            added += 1
        else:
            updated += 1
    if added or updated:
        ctx.modified("zincr" if conditions.increment else "zadd", key)
        ctx.dirty += added + updated - 1
    if conditions.increment:
        return after
    return added + updated if conditions.count_changed else added


# Removing -------------------------------------------------------------------------------------------------------------


@group.command(
    "ZREM key member [member ...]",
    arity=-3,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_DELETE,
    since="1.2.0",
    summary="Removes members from a sorted set; when the last one goes, so does the key.",
    complexity="O(M*log(N)) to remove M of N members.",
    history=_MULTIPLE_MEMBERS_HISTORY,
)
def zrem(ctx: Context, args: Args) -> Reply:
    key = args[1]
    found = lookup_for_write(ctx, key)
    if found is None:
        return 0
    removed = sum([found.remove(member) for member in args[2:]])
    if removed:
        ctx.modified("zrem", key)
        ctx.dirty += removed - 1
        delete_if_empty(ctx, key, found)
    return removed


@group.command(
    "ZPOPMIN key [count]",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_ACCESS_DELETE,
    since="5.0.0",
    summary="Takes out the members with the lowest scores.",
    complexity="O(log(N)*M) to take out M of N members.",
)
def zpopmin(ctx: Context, args: Args) -> Reply:
    return _execute_pop(ctx, args, highest=False)


@group.command(
    "ZPOPMAX key [count]",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_ACCESS_DELETE,
    since="5.0.0",
    summary="Takes out the members with the highest scores.",
    complexity="O(log(N)*M) to take out M of N members.",
)
def zpopmax(ctx: Context, args: Args) -> Reply:
    return _execute_pop(ctx, args, highest=True)


def _execute_pop(ctx: Context, args: Args, highest: bool) -> Reply:
    if len(args) > 3:
        raise CommandError(SYNTAX)
    count = parse_non_negative_integer(args[2]) if len(args) == 3 else 1
    found = lookup_for_write(ctx, args[1])
    if found is None or count == 0:
        return []
    popped = pop_members(ctx, args[1], found, highest, count)
    if len(args) == 2:
        return list(popped[0])
    return interleave_scores([member for member, _ in popped], [score for _, score in popped])


@group.command(
    "ZMPOP numkeys key [key ...] <MIN | MAX> [COUNT count]",
    arity=-4,
    flags=Flag.WRITE | Flag.MOVABLEKEYS,
    keys=(KeySpec("RW access delete", begin=1, count_at=0),),
    since="7.0.0",
    summary="Takes the lowest or highest scores out of the first sorted set that is not empty.",
    complexity="O(K) + O(M*log(N)) for K keys, to take out M of N members.",
)
def zmpop(ctx: Context, args: Args) -> Reply:
    keys, highest, count = parse_zmpop_arguments(args, 1)
    for key in keys:
        found = lookup_for_write(ctx, key)
        if found is not None:
            return pop_for_zmpop(ctx, key, found, highest, count)
    return NULL_ARRAY


# Looking --------------------------------------------------------------------------------------------------------------


@group.command(
    "ZCARD key",
    arity=2,
    flags=_FAST_READ,
    keys=KEY_METADATA,
    since="1.2.0",
    summary="Counts the members of a sorted set.",
)
def zcard(ctx: Context, args: Args) -> Reply:
    found = ctx.read_as(args[1], ZSet)
    return 0 if found is None else len(found)


@group.command(
    "ZSCORE key member",
    arity=3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="1.2.0",
    summary="Reads the score of one member.",
)
def zscore(ctx: Context, args: Args) -> Reply:
    found = ctx.read_as(args[1], ZSet)
    return None if found is None else found.get(args[2])


@group.command(
    "ZMSCORE key member [member ...]",
    arity=-3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="6.2.0",
    summary="Reads the scores of several members; a missing one gives nil.",
    complexity="O(N) for N members asked about.",
)
def zmscore(ctx: Context, args: Args) -> Reply:
    found = ctx.read_as(args[1], ZSet)
    return [None if found is None else found.get(member) for member in args[2:]]


@group.command(
    "ZRANK key member [WITHSCORE]",
    arity=-3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="2.0.0",
    summary="Counts the members before this one, from the lowest score up.",
    complexity="O(log(N))",
    history=(("7.2.0", "Takes `WITHSCORE`."),),
)
def zrank(ctx: Context, args: Args) -> Reply:
    return _execute_rank(ctx, args, "zrank", from_end=False)


@group.command(
    "ZREVRANK key member [WITHSCORE]",
    arity=-3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="2.0.0",
    summary="Counts the members before this one, from the highest score down.",
    complexity="O(log(N))",
    history=(("7.2.0", "Takes `WITHSCORE`."),),
)
def zrevrank(ctx: Context, args: Args) -> Reply:
    return _execute_rank(ctx, args, "zrevrank", from_end=True)


def _execute_rank(ctx: Context, args: Args, name: str, from_end: bool) -> Reply:
    if len(args) > 4:
        raise arity_error(name)
    with_score = len(args) == 4
    if with_score and args[3].upper() != b"WITHSCORE":
        raise CommandError(SYNTAX)
    found = ctx.read_as(args[1], ZSet)
    rank = None if found is None else found.rank(args[2])
    if found is None or rank is None:
        return NULL_ARRAY if with_score else None
    if from_end:
        rank = len(found) - 1 - rank
    return [rank, found.get(args[2])] if with_score else rank


# Drawing and scanning -------------------------------------------------------------------------------------------------


@group.command(
    "ZRANDMEMBER key [count [WITHSCORES]]",
    arity=-2,
    flags=_READ,
    keys=KEY_READ,
    hints=_RANDOM,
    since="6.2.0",
    summary="Draws random members of a sorted set; WITHSCORES adds their scores.",
    complexity="O(N) for N drawn members.",
)
def zrandmember(ctx: Context, args: Args) -> Reply:
    random = ctx.node.random
    if len(args) == 2:
        found = ctx.read_as(args[1], ZSet)
        return None if found is None else found.sample_members(1, random)[0]
    count = parse_integer_between(args[2], -LONG_MAX, LONG_MAX)
    scored = len(args) == 4 and args[3].upper() == b"WITHSCORES"
    if len(args) > 4 or (len(args) == 4 and not scored):
        raise CommandError(SYNTAX)
    if scored and abs(count) > LONG_MAX // 2:
        raise CommandError("ERR value is out of range")
    found = ctx.read_as(args[1], ZSet)
    if found is None or count == 0:
        return []
    if count < -_RANDOM_MEMBERS_MAX:
        raise CommandError("ERR value is out of range")
    drawn = found.sample_distinct_members(count, random) if count > 0 else found.sample_members(-count, random)
    if not scored:
        return drawn
    scores = found.as_mapping()
    return interleave_scores(drawn, [scores[member] for member in drawn])


@group.command(
    "ZSCAN key cursor [MATCH pattern] [COUNT count] [NOSCORES]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    hints=_RANDOM,
    since="2.8.0",
    summary="Walks through a sorted set in small steps, led by a cursor.",
    complexity="O(1) for each step, O(N) for a whole walk through N elements.",
)
def zscan(ctx: Context, args: Args) -> Reply:
    found, at = start_scan(ctx, args, ZSet)
    if found is None:
        return [b"0", []]
    big = found.encoding(ctx.node.config) == "skiplist"
    scores = found.as_mapping()
    cursor, members, bare = scan_page(ctx, args, at, scores if big else found.members(0, len(found)))
    if bare:
        return [cursor, members]
    written = format_double_17g if big else format_double
    return [cursor, [text for member in members for text in (member, written(scores[member]))]]
