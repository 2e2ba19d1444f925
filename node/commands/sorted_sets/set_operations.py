"""Union, intersection and difference of sorted sets, returned or stored. Plain sets are accepted as inputs too."""

from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.sorted_sets.common import KEYS_COUNTED, KEYS_STORE, parse_score, store_result
from hashslot.node.engine.emulation import get_client_version
from hashslot.node.kernels.buffers import LIST, SCORED, ElementBuffer
from hashslot.node.kernels.scalars import format_double, to_upper
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.changes import NewOptions
from hashslot.node.protocol.errors import SYNTAX, WRONG_TYPE, CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LONG_MAX
from hashslot.node.types.set import Set
from hashslot.node.types.set_algebra import AGGREGATES, Intersection, Operand, subtract, unite_scores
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

_COMBINE_OPTIONS = frozenset((b"WEIGHTS", b"AGGREGATE", b"WITHSCORES"))
_COMBINE_STORE_OPTIONS = frozenset((b"WEIGHTS", b"AGGREGATE"))
_DIFF_OPTIONS = frozenset((b"WITHSCORES",))
_INTERCARD_OPTIONS = frozenset((b"LIMIT",))
_NO_OPTIONS: frozenset[bytes] = frozenset()


class _SetOperation:
    """A request like ZUNION, ZINTER or ZDIFF: its inputs with their weights, and its options."""

    __slots__ = ("aggregate", "limit", "operands", "with_scores")

    def __init__(self, ctx: Context, args: Args, index: Int64, allowed: frozenset[bytes]) -> None:
        """Parse the request `args` from `numkeys` at `args[index]` on. Only the options in `allowed` are accepted.

        Raises: CommandError if an argument is invalid or a key holds neither a set nor a sorted set.
        """
        count = parse_integer(args[index])
        if count < 1:
            raise CommandError(f"ERR at least 1 input key is needed for '{args[0].decode().lower()}' command")
        options = OptionReader(args, index + 1)
        self.operands = [_lookup_operand(ctx, key) for key in options.next_values(count)]
        self.aggregate, self.limit, self.with_scores = AGGREGATES[b"SUM"], LONG_MAX, False
        option: bytes
        for option in options:
            if option not in allowed:
                raise CommandError(SYNTAX)
            if option == b"WITHSCORES":
                self.with_scores = True
            elif option == b"WEIGHTS":
                for position, text in enumerate(options.next_values(count)):
                    self.operands[position].weight = parse_score(text, _BAD_WEIGHT)
            elif option == b"LIMIT":
                self.limit = parse_integer(options.next_value(), _BAD_LIMIT, 0) or LONG_MAX
            elif options.peek() in AGGREGATES:
                self.aggregate = AGGREGATES[to_upper(options.next_value())]
            else:
                raise CommandError(SYNTAX)

    def unite(self) -> ElementBuffer:
        """Return the members of any input, with their weighted and aggregated scores."""
        return unite_scores(self.operands, self.aggregate)

    def create_intersection(self, ctx: Context) -> Intersection:
        """Return the intersection of the inputs.

        An infinity times 0 counts as 0. Redis 8.8 and Valkey 9.1 apply that only to the smallest input, and so does a node
        that emulates a version or replays what another server has sent.
        """
        return Intersection(self.operands, self.aggregate, ctx.client.is_primary or get_client_version(ctx) is not None)

    def subtract(self) -> ElementBuffer:
        """Return the members of the first input that are in no other input, with their scores."""
        return subtract(self.operands[0], self.operands[1:], SCORED, LONG_MAX)

    def build_reply(self, members: ElementBuffer) -> Reply:
        """Return `members` in the order of their scores, and with those if the request has WITHSCORES."""
        reply = members.sort(False, len(members))
        if not self.with_scores:
            reply.layout = LIST
        return reply


def _lookup_operand(ctx: Context, key: bytes) -> Operand:
    """Return the set or sorted set at `key`, which may be missing.

    Raises: CommandError if the key holds another type.
    """
    value = ctx.read(key)
    if value is None or isinstance(value, (ZSet, Set)):
        return Operand(value)
    raise CommandError(WRONG_TYPE)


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
    operation = _SetOperation(ctx, args, 1, _COMBINE_OPTIONS)
    return operation.build_reply(operation.unite())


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
    return store_result(ctx, args[1], "zunionstore", _SetOperation(ctx, args, 2, _COMBINE_STORE_OPTIONS).unite())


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
    operation = _SetOperation(ctx, args, 1, _COMBINE_OPTIONS)
    return operation.build_reply(operation.create_intersection(ctx).compute(SCORED, LONG_MAX))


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
    intersection = _SetOperation(ctx, args, 2, _COMBINE_STORE_OPTIONS).create_intersection(ctx)
    members = intersection.compute(SCORED, LONG_MAX)
    size = store_result(ctx, args[1], "zinterstore", members)
    if intersection.has_replaced_nan and size:
        _propagate_result(ctx, args[1], members)
    return size


def _propagate_result(ctx: Context, key: bytes, members: ElementBuffer) -> None:
    """Propagate the `members` that are stored at `key` instead of the request, for which a replica may get other scores."""
    ctx.propagate(b"DEL", key)
    for start in range(0, len(members), _MEMBERS_PER_ZADD):
        batch: list[bytes] = []
        for index in range(start, min(start + _MEMBERS_PER_ZADD, len(members))):
            batch += (format_double(members.get_score(index)), members.get(index))
        ctx.propagate(b"ZADD", key, *batch)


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
    operation = _SetOperation(ctx, args, 1, _INTERCARD_OPTIONS)
    return len(Intersection(operation.operands).compute(LIST, operation.limit))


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
    operation = _SetOperation(ctx, args, 1, _DIFF_OPTIONS)
    return operation.build_reply(operation.subtract())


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
    return store_result(ctx, args[1], "zdiffstore", _SetOperation(ctx, args, 2, _NO_OPTIONS).subtract())
