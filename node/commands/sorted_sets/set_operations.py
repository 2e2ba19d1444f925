"""Union, intersection and difference of sorted sets, returned or stored. Plain sets are accepted as inputs too."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from itertools import batched

from msgspec import Struct, field

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.sorted_sets.common import KEYS_COUNTED, KEYS_STORE, interleave_scores, parse_score, store_result
from hashslot.node.engine.emulation import get_client_version
from hashslot.node.kernels.scalars import format_double
from hashslot.node.protocol.changes import NewOptions
from hashslot.node.protocol.errors import SYNTAX, WRONG_TYPE, CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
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
_MEMBERS_PER_ZADD = 1024

Aggregate = Callable[[float, float], float]


def _aggregate_sum(left: float, right: float) -> float:
    """Add two scores. As in Redis, inf plus -inf is 0 rather than NaN."""
    total = left + right
    return total if total == total else 0.0


def _aggregate_min(left: float, right: float) -> float:
    """Return the lower score, or `left` if either is NaN."""
    return right if right < left else left


def _aggregate_max(left: float, right: float) -> float:
    """Return the higher score, or `left` if either is NaN."""
    return right if right > left else left


_AGGREGATES: dict[bytes, Aggregate] = {
    b"SUM": _aggregate_sum,
    b"MIN": _aggregate_min,
    b"MAX": _aggregate_max,
    b"COUNT": _aggregate_sum,
}
"""AGGREGATE COUNT treats every score as 1, so it sums the weights."""


class _SetOperation(Struct):
    """The parsed inputs, weights and options of a set operation. A missing key is None; a `limit` of 0 means no limit."""

    inputs: list[ZSet | Set | None]
    weights: list[float] = field(default_factory=list)
    aggregate: Aggregate = _aggregate_sum
    counts_members: bool = False
    with_scores: bool = False
    limit: int = 0

    def get_input_scores(self, value: ZSet | Set) -> Mapping[bytes, float]:
        """Return `{member: score}` for one input set of ZUNION or ZINTER, before WEIGHTS are applied.

        With AGGREGATE COUNT, or for a plain set, every score is 1.
        """
        return dict.fromkeys(_get_scores(value), 1.0) if self.counts_members else _get_scores(value)

    def sort_inputs_by_size(self) -> list[tuple[ZSet | Set | None, float]]:
        """Return (input, weight) pairs, smallest input first. Redis adds scores in this order, which affects rounding."""
        pairs = list(zip(self.inputs, self.weights, strict=True))
        return sorted(pairs, key=lambda pair: 0 if pair[0] is None else len(pair[0]))


def _parse_operation(ctx: Context, args: Args, index: int, allowed: frozenset[bytes]) -> _SetOperation:
    """Parse a ZUNION, ZINTER or ZDIFF-style request, and return its input sets with its options.

    `args[index]` is `numkeys`. Only the options named in `allowed` are accepted.

    Raises: CommandError if an argument is invalid or a key holds neither a set nor a sorted set.
    """
    count = parse_integer(args[index])
    if count < 1:
        raise CommandError(f"ERR at least 1 input key is needed for '{args[0].decode().lower()}' command")
    first = index + 1
    if count > len(args) - first:
        raise CommandError(SYNTAX)
    operation = _SetOperation([_lookup_input(ctx, key) for key in args[first : first + count]], [1.0] * count)
    index = first + count
    while index < len(args):
        option = args[index].upper()
        remaining = len(args) - index - 1
        if option not in allowed:
            raise CommandError(SYNTAX)
        if option == b"WITHSCORES":
            operation.with_scores = True
            index += 1
        elif option == b"WEIGHTS" and remaining >= count:
            operation.weights = [parse_score(text, _BAD_WEIGHT) for text in args[index + 1 : index + 1 + count]]
            index += 1 + count
        elif option == b"AGGREGATE" and remaining and args[index + 1].upper() in _AGGREGATES:
            operation.aggregate = _AGGREGATES[args[index + 1].upper()]
            operation.counts_members = args[index + 1].upper() == b"COUNT"
            index += 2
        elif option == b"LIMIT" and remaining:
            limit = parse_integer(args[index + 1], _BAD_LIMIT, low=0)
            operation.limit = limit
            index += 2
        else:
            raise CommandError(SYNTAX)
    return operation


_COMBINE_OPTIONS = frozenset((b"WEIGHTS", b"AGGREGATE", b"WITHSCORES"))
_COMBINE_STORE_OPTIONS = frozenset((b"WEIGHTS", b"AGGREGATE"))
_DIFF_OPTIONS = frozenset((b"WITHSCORES",))
_INTERCARD_OPTIONS = frozenset((b"LIMIT",))
_NO_OPTIONS: frozenset[bytes] = frozenset()


def _lookup_input(ctx: Context, key: bytes) -> ZSet | Set | None:
    """Return the set or sorted set at `key`, or None if the key does not exist.

    Raises: CommandError if the key holds another type.
    """
    value = ctx.read(key)
    if value is None or isinstance(value, (ZSet, Set)):
        return value
    raise CommandError(WRONG_TYPE)


def _get_scores(value: ZSet | Set) -> Mapping[bytes, float]:
    """Return the scores of `value` by member. Members of a plain set have the score 1."""
    return value.as_mapping() if isinstance(value, ZSet) else dict.fromkeys(value.members(), 1.0)


def _compute_union(operation: _SetOperation) -> dict[bytes, float]:
    """Return the members of any input, with their weighted and aggregated scores."""
    total: dict[bytes, float] = {}
    aggregate = operation.aggregate
    for value, weight in operation.sort_inputs_by_size():
        if value is None:
            continue
        for member, score in operation.get_input_scores(value).items():
            score *= weight
            if score != score:
                score = 0.0
            before = total.get(member)
            total[member] = score if before is None else aggregate(before, score)
    return total


def _compute_intersection(ctx: Context, operation: _SetOperation) -> tuple[dict[bytes, float], bool]:
    """Return the members that are in all inputs with their aggregated scores, and whether older servers may get others.

    An infinity times 0 counts as 0. Redis 8.8 and Valkey 9.1 apply that only to the smallest input, and so does a node that
    emulates a version or replays what another server has sent.
    """
    (smallest, weight), *others = operation.sort_inputs_by_size()
    if smallest is None:
        return {}, False
    keeps_nan = ctx.client.is_primary or get_client_version(ctx) is not None
    has_replaced_nan = False
    aggregate = operation.aggregate
    lookups = [(operation.get_input_scores(value), weight) for value, weight in others if value is not None]
    total: dict[bytes, float] = {}
    for member, score in operation.get_input_scores(smallest).items():
        score *= weight
        if score != score:
            score = 0.0
        for lookup, other_weight in lookups:
            other = lookup.get(member)
            if other is None:
                break
            other *= other_weight
            if other != other and not keeps_nan:
                other, has_replaced_nan = 0.0, True
            score = aggregate(score, other)
        else:
            total[member] = score
    return total, has_replaced_nan


def _compute_difference(operation: _SetOperation) -> dict[bytes, float]:
    """Return the members of the first input that are in no other input, with their scores."""
    first, *others = operation.inputs
    if first is None or any(other is first for other in others):
        return {}
    remaining = _get_scores(first)
    for other in others:
        if other is not None:
            excluded = _get_scores(other)
            remaining = {member: score for member, score in remaining.items() if member not in excluded}
    return dict(remaining.items())


def _build_sorted_reply(scores: dict[bytes, float], with_scores: bool) -> Reply:
    """Return the members in score order, each followed by its score if `with_scores` is set."""
    entries = sorted(zip(scores.values(), scores, strict=True))
    members = [member for _, member in entries]
    return interleave_scores(members, [score for score, _ in entries]) if with_scores else members


# Union ----------------------------------------------------------------------------------------------------------------


@group.command(
    "ZUNION numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | COUNT>] [WITHSCORES]",
    arity=-3,
    flags=_READ,
    keys=KEYS_COUNTED,
    since="6.2.0",
    summary="Computes the union of sorted sets. A member's scores are summed unless AGGREGATE says otherwise.",
    complexity=_UNION_COMPLEXITY,
    history=(("8.8.0", "Accepts `COUNT`."),),
    changes=(NewOptions("8.8.0", "COUNT"),),
)
def zunion(ctx: Context, args: Args) -> Reply:
    """Run ZUNION: reply with the members of any input set, ordered by their aggregated scores."""
    operation = _parse_operation(ctx, args, 1, _COMBINE_OPTIONS)
    return _build_sorted_reply(_compute_union(operation), operation.with_scores)


@group.command(
    "ZUNIONSTORE destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | COUNT>]",
    arity=-4,
    flags=_WRITE,
    keys=KEYS_STORE,
    since="2.0.0",
    summary="Computes the union of sorted sets like ZUNION and stores it.",
    complexity=_UNION_STORE_COMPLEXITY,
    history=(("8.8.0", "Accepts `COUNT`."),),
    changes=(NewOptions("8.8.0", "COUNT"),),
)
def zunionstore(ctx: Context, args: Args) -> Reply:
    """Run ZUNIONSTORE: store the union of the input sets in the destination key, and reply with its size."""
    return store_result(ctx, args[1], "zunionstore", _compute_union(_parse_operation(ctx, args, 2, _COMBINE_STORE_OPTIONS)))


# Intersection ---------------------------------------------------------------------------------------------------------


@group.command(
    "ZINTER numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | COUNT>] [WITHSCORES]",
    arity=-3,
    flags=_READ,
    keys=KEYS_COUNTED,
    since="6.2.0",
    summary="Computes the intersection of sorted sets, aggregating each member's scores.",
    complexity=_INTERSECTION_COMPLEXITY,
    history=(("8.8.0", "Accepts `COUNT`."),),
    changes=(NewOptions("8.8.0", "COUNT"),),
)
def zinter(ctx: Context, args: Args) -> Reply:
    """Run ZINTER: reply with the members that are in all input sets, ordered by their aggregated scores."""
    operation = _parse_operation(ctx, args, 1, _COMBINE_OPTIONS)
    scores, _ = _compute_intersection(ctx, operation)
    return _build_sorted_reply(scores, operation.with_scores)


@group.command(
    "ZINTERSTORE destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | COUNT>]",
    arity=-4,
    flags=_WRITE,
    keys=KEYS_STORE,
    since="2.0.0",
    summary="Computes the intersection of sorted sets like ZINTER and stores it.",
    complexity=_INTERSECTION_COMPLEXITY,
    history=(("8.8.0", "Accepts `COUNT`."),),
    changes=(NewOptions("8.8.0", "COUNT"),),
)
def zinterstore(ctx: Context, args: Args) -> Reply:
    """Run ZINTERSTORE: store the intersection of the input sets in the destination key, and reply with its size."""
    scores, differs_on_replicas = _compute_intersection(ctx, _parse_operation(ctx, args, 2, _COMBINE_STORE_OPTIONS))
    size = store_result(ctx, args[1], "zinterstore", scores)
    if differs_on_replicas and scores:
        ctx.propagate(b"DEL", args[1])
        for batch in batched(scores.items(), _MEMBERS_PER_ZADD, strict=False):
            ctx.propagate(b"ZADD", args[1], *[arg for member, score in batch for arg in (format_double(score), member)])
    return size


@group.command(
    "ZINTERCARD numkeys key [key ...] [LIMIT limit]",
    arity=-3,
    flags=_READ,
    keys=KEYS_COUNTED,
    since="7.0.0",
    summary="Counts the members in the intersection of sorted sets. LIMIT stops counting early.",
    complexity="O(N*K) at worst, for K inputs, the smallest of N members.",
)
def zintercard(ctx: Context, args: Args) -> Reply:
    """Run ZINTERCARD: reply with the number of members that are in all input sets, counting no further than LIMIT."""
    operation = _parse_operation(ctx, args, 1, _INTERCARD_OPTIONS)
    (smallest, _), *others = operation.sort_inputs_by_size()
    if smallest is None:
        return 0
    lookups = [_get_scores(value) for value, _ in others if value is not None]
    return _count_common_members(_get_scores(smallest), lookups, operation.limit)


def _count_common_members(members: Iterable[bytes], lookups: list[Mapping[bytes, float]], limit: int) -> int:
    """Count the `members` that are in all `lookups`, stopping at `limit` unless it is 0."""
    count = 0
    for member in members:
        for lookup in lookups:
            if lookup.get(member) is None:
                break
        else:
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
    summary="Finds the members of the first sorted set that are in none of the others.",
    complexity=_DIFFERENCE_COMPLEXITY,
)
def zdiff(ctx: Context, args: Args) -> Reply:
    """Run ZDIFF: reply with the members of the first sorted set that are in none of the others, in score order."""
    operation = _parse_operation(ctx, args, 1, _DIFF_OPTIONS)
    return _build_sorted_reply(_compute_difference(operation), operation.with_scores)


@group.command(
    "ZDIFFSTORE destination numkeys key [key ...]",
    arity=-4,
    flags=_WRITE,
    keys=KEYS_STORE,
    since="6.2.0",
    summary="Stores the members of the first sorted set that are in none of the others.",
    complexity=_DIFFERENCE_COMPLEXITY,
)
def zdiffstore(ctx: Context, args: Args) -> Reply:
    """Run ZDIFFSTORE: store the members of the first sorted set that are in no other, and reply with their number."""
    return store_result(ctx, args[1], "zdiffstore", _compute_difference(_parse_operation(ctx, args, 2, _NO_OPTIONS)))
