"""Commands: union, intersection and difference of sorted sets and sets, with weights, read or stored."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from msgspec import Struct, field

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.sorted_sets.common import KEYS_COUNTED, KEYS_STORE, interleave_scores, parse_score, store_result
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import SYNTAX, WRONG_TYPE, CommandError
from hashslot.node.engine.registry import Args, CommandGroup, Flag
from hashslot.node.engine.resp import Reply
from hashslot.node.text.numbers import parse_int
from hashslot.node.types.set import Set
from hashslot.node.types.zset import ZSet

group = CommandGroup("sorted-set")

_READ = Flag.READONLY | Flag.MOVABLEKEYS
_WRITE = Flag.WRITE | Flag.DENYOOM | Flag.MOVABLEKEYS

_UNION_COMPLEXITY = "O(N)+O(M*log(M)) for N members in all inputs together and M in the result."
_UNION_STORE_COMPLEXITY = _UNION_COMPLEXITY.replace("O(M*log(M))", "O(M log(M))")
_INTERSECTION_COMPLEXITY = (
    "O(N*K)+O(M*log(M)) at worst, for K inputs, the smallest of N members, and M members in the result."
)
_DIFFERENCE_COMPLEXITY = "O(L + (N-K)log(N)) at worst, for L members in all inputs, N in the first and K in the result."
_BAD_LIMIT = "ERR LIMIT can't be negative"
_BAD_WEIGHT = "ERR weight value is not a float"

Aggregate = Callable[[float, float], float]


def _aggregate_sum(one: float, other: float) -> float:
    """inf and -inf make 0, as Redis has it."""
    total = one + other
    return total if total == total else 0.0


def _aggregate_min(one: float, other: float) -> float:
    return other if other < one else one


def _aggregate_max(one: float, other: float) -> float:
    return other if other > one else one


_AGGREGATES: dict[bytes, Aggregate] = {
    b"SUM": _aggregate_sum,
    b"MIN": _aggregate_min,
    b"MAX": _aggregate_max,
    b"COUNT": _aggregate_sum,
}
"""COUNT adds up weights: every score counts 1."""


class _SetOperation(Struct):
    """Inputs (None for a key that is not there) with their weights, and options. limit: 0 for none."""

    inputs: list[ZSet | Set | None]
    weights: list[float] = field(default_factory=list)
    aggregate: Aggregate = _aggregate_sum
    counts_members: bool = False
    with_scores: bool = False
    limit: int = 0

    def get_input_scores(self, value: ZSet | Set) -> dict[bytes, float]:
        """Scores by member, as they are combined."""
        return dict.fromkeys(_get_scores(value), 1.0) if self.counts_members else _get_scores(value)

    def sort_inputs_by_size(self) -> list[tuple[ZSet | Set | None, float]]:
        """Inputs and weights, the smallest input first: Redis adds up in this order."""
        pairs = list(zip(self.inputs, self.weights, strict=True))
        return sorted(pairs, key=lambda pair: 0 if pair[0] is None else len(pair[0]))


def _parse_operation(ctx: Context, args: Args, at: int, options: frozenset[bytes]) -> _SetOperation:
    """The number of keys at args[at], keys and options. CommandError for bad ones, or for keys of other types."""
    count = parse_integer(args[at])
    if count < 1:
        raise CommandError(f"ERR at least 1 input key is needed for '{args[0].decode().lower()}' command")
    first = at + 1
    if count > len(args) - first:
        raise CommandError(SYNTAX)
    request = _SetOperation([_lookup_input(ctx, key) for key in args[first : first + count]], [1.0] * count)
    at = first + count
    while at < len(args):
        word = args[at].upper()
        left = len(args) - at - 1
        if word not in options:
            raise CommandError(SYNTAX)
        if word == b"WITHSCORES":
            request.with_scores = True
            at += 1
        elif word == b"WEIGHTS" and left >= count:
            request.weights = [parse_score(text, _BAD_WEIGHT) for text in args[at + 1 : at + 1 + count]]
            at += 1 + count
        elif word == b"AGGREGATE" and left and args[at + 1].upper() in _AGGREGATES:
            request.aggregate = _AGGREGATES[args[at + 1].upper()]
            request.counts_members = args[at + 1].upper() == b"COUNT"
            at += 2
        elif word == b"LIMIT" and left:
            limit = parse_int(args[at + 1])
            if limit is None or limit < 0:
                raise CommandError(_BAD_LIMIT)
            request.limit = limit
            at += 2
        else:
            raise CommandError(SYNTAX)
    return request


_COMBINE_OPTIONS = frozenset((b"WEIGHTS", b"AGGREGATE", b"WITHSCORES"))
_COMBINE_STORE_OPTIONS = frozenset((b"WEIGHTS", b"AGGREGATE"))
_DIFF_OPTIONS = frozenset((b"WITHSCORES",))
_INTERCARD_OPTIONS = frozenset((b"LIMIT",))
_NO_OPTIONS: frozenset[bytes] = frozenset()


def _lookup_input(ctx: Context, key: bytes) -> ZSet | Set | None:
    value = ctx.read(key)
    if value is None or isinstance(value, (ZSet, Set)):
        return value
    raise CommandError(WRONG_TYPE)


def _get_scores(value: ZSet | Set) -> dict[bytes, float]:
    """Scores by member; members of a set count 1."""
    return value.as_mapping() if isinstance(value, ZSet) else dict.fromkeys(value.members(), 1.0)


def _compute_union(request: _SetOperation) -> dict[bytes, float]:
    total: dict[bytes, float] = {}
    aggregate = request.aggregate
    for value, weight in request.sort_inputs_by_size():
        if value is None:
            continue
        for member, score in request.get_input_scores(value).items():
            score *= weight
            if score != score:
                score = 0.0
            before = total.get(member)
            total[member] = score if before is None else aggregate(before, score)
    return total


def _compute_intersection(request: _SetOperation) -> dict[bytes, float]:
    (smallest, weight), *others = request.sort_inputs_by_size()
    if smallest is None:
        return {}
    aggregate = request.aggregate
    lookups = [(request.get_input_scores(value), weight) for value, weight in others if value is not None]
    total: dict[bytes, float] = {}
    for member, score in request.get_input_scores(smallest).items():
        score *= weight
        if score != score:
            score = 0.0
        for lookup, other_weight in lookups:
            other = lookup.get(member)
            if other is None:
                break
            score = aggregate(score, other * other_weight)
        else:
            total[member] = score
    return total


def _compute_difference(request: _SetOperation) -> dict[bytes, float]:
    first, *others = request.inputs
    if first is None or any(other is first for other in others):
        return {}
    left = _get_scores(first)
    for other in others:
        if other is not None:
            gone = _get_scores(other)
            left = {member: score for member, score in left.items() if member not in gone}
    return dict(left)


def _build_sorted_reply(scores: dict[bytes, float], scored: bool) -> Reply:
    """Members in order of score, with their scores if asked for."""
    entries = sorted(zip(scores.values(), scores, strict=True))
    members = [member for _, member in entries]
    return interleave_scores(members, [score for score, _ in entries]) if scored else members


# Union ----------------------------------------------------------------------------------------------------------------


@group.command(
    "ZUNION numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | COUNT>] [WITHSCORES]",
    arity=-3,
    flags=_READ,
    keys=KEYS_COUNTED,
    since="6.2.0",
    summary="Joins sorted sets; scores of the same member are added up unless AGGREGATE says otherwise.",
    complexity=_UNION_COMPLEXITY,
    history=(("8.8.0", "Takes `COUNT`."),),
)
def zunion(ctx: Context, args: Args) -> Reply:
    request = _parse_operation(ctx, args, 1, _COMBINE_OPTIONS)
    return _build_sorted_reply(_compute_union(request), request.with_scores)


@group.command(
    "ZUNIONSTORE destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | COUNT>]",
    arity=-4,
    flags=_WRITE,
    keys=KEYS_STORE,
    since="2.0.0",
    summary="Joins sorted sets like ZUNION and stores what comes out.",
    complexity=_UNION_STORE_COMPLEXITY,
    history=(("8.8.0", "Takes `COUNT`."),),
)
def zunionstore(ctx: Context, args: Args) -> Reply:
    return store_result(ctx, args[1], "zunionstore", _compute_union(_parse_operation(ctx, args, 2, _COMBINE_STORE_OPTIONS)))


# Intersection ---------------------------------------------------------------------------------------------------------


@group.command(
    "ZINTER numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | COUNT>] [WITHSCORES]",
    arity=-3,
    flags=_READ,
    keys=KEYS_COUNTED,
    since="6.2.0",
    summary="Finds the members that all the sorted sets share, with their scores combined.",
    complexity=_INTERSECTION_COMPLEXITY,
    history=(("8.8.0", "Takes `COUNT`."),),
)
def zinter(ctx: Context, args: Args) -> Reply:
    request = _parse_operation(ctx, args, 1, _COMBINE_OPTIONS)
    return _build_sorted_reply(_compute_intersection(request), request.with_scores)


@group.command(
    "ZINTERSTORE destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | COUNT>]",
    arity=-4,
    flags=_WRITE,
    keys=KEYS_STORE,
    since="2.0.0",
    summary="Stores the members that all the sorted sets share, with their scores combined.",
    complexity=_INTERSECTION_COMPLEXITY,
    history=(("8.8.0", "Takes `COUNT`."),),
)
def zinterstore(ctx: Context, args: Args) -> Reply:
    return store_result(
        ctx, args[1], "zinterstore", _compute_intersection(_parse_operation(ctx, args, 2, _COMBINE_STORE_OPTIONS))
    )


@group.command(
    "ZINTERCARD numkeys key [key ...] [LIMIT limit]",
    arity=-3,
    flags=_READ,
    keys=KEYS_COUNTED,
    since="7.0.0",
    summary="Counts the members that all the sorted sets share; LIMIT ends the count early.",
    complexity="O(N*K) at worst, for K inputs, the smallest of N members.",
)
def zintercard(ctx: Context, args: Args) -> Reply:
    request = _parse_operation(ctx, args, 1, _INTERCARD_OPTIONS)
    (smallest, _), *others = request.sort_inputs_by_size()
    if smallest is None:
        return 0
    lookups = [_get_scores(value) for value, _ in others if value is not None]
    return _count_common_members(_get_scores(smallest), lookups, request.limit)


def _count_common_members(members: Iterable[bytes], lookups: list[dict[bytes, float]], limit: int) -> int:
    count = 0
    for member in members:
        if all(member in lookup for lookup in lookups):
            count += 1
            if count == limit:
                break
    return count


# Difference -----------------------------------------------------------------------------------------------------------


@group.command(
    "ZDIFF numkeys key [key ...] [WITHSCORES]",
    arity=-3,
    flags=_READ,
    keys=KEYS_COUNTED,
    since="6.2.0",
    summary="Finds the members of the first sorted set that none of the others has.",
    complexity=_DIFFERENCE_COMPLEXITY,
)
def zdiff(ctx: Context, args: Args) -> Reply:
    request = _parse_operation(ctx, args, 1, _DIFF_OPTIONS)
    return _build_sorted_reply(_compute_difference(request), request.with_scores)


@group.command(
    "ZDIFFSTORE destination numkeys key [key ...]",
    arity=-4,
    flags=_WRITE,
    keys=KEYS_STORE,
    since="6.2.0",
    summary="Stores the members of the first sorted set that none of the others has.",
    complexity=_DIFFERENCE_COMPLEXITY,
)
def zdiffstore(ctx: Context, args: Args) -> Reply:
    return store_result(ctx, args[1], "zdiffstore", _compute_difference(_parse_operation(ctx, args, 2, _NO_OPTIONS)))
