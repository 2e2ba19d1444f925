"""Commands that go through whole sets: intersection, union and difference (`types/set_algebra.py`), and SSCAN."""

from typing import Any

from hashslot.node.commands.arguments import OptionReader, parse_integer, parse_scan_cursor
from hashslot.node.commands.collection_scan import CollectionScan
from hashslot.node.commands.lists.searches import parse_numkeys
from hashslot.node.kernels.buffers import LIST, SET, ElementBuffer
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import KEY_READ, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LONG_MAX
from hashslot.node.types.set import Set
from hashslot.node.types.set_algebra import Intersection, Operand, count_union, subtract, unite_members

group = CommandGroup("set")

_READ = Flag.READONLY
_WRITE = Flag.WRITE | Flag.DENYOOM
_ANY_ORDER = ("nondeterministic_output_order",)

_KEYS_READ = (KeySpec("RO access", last=-1),)
_KEYS_STORE = (KeySpec("OW update"), KeySpec("RO access", begin=2, last=-1))
_KEYS_COUNTED = (KeySpec("RO access", begin=1, count_at=0),)

_ALL_SETS_COMPLEXITY = "O(N) for N members in all the sets together."
_INTERSECTION_COMPLEXITY = "O(N*M) at worst, for M sets, the smallest of N members."


def _lookup_operands(ctx: Context, keys: list[bytes]) -> list[Operand]:
    """Return the sets at `keys`, including missing ones.

    Raises: CommandError if any key holds another type, even one that follows a missing key.
    """
    return [Operand(ctx.read_as(key, Set)) for key in keys]


def _compute_difference(operands: list[Operand], limit: int) -> ElementBuffer:
    """Return at most `limit` members of the first of `operands` that are in none of the others."""
    return subtract(operands[0], operands[1:], SET, limit)


def _parse_cardinality_request(args: Args, *, allows_approx: bool = False) -> tuple[list[bytes], int]:
    """Return the keys of SINTERCARD, SUNIONCARD or SDIFFCARD, and the most members to count.

    Raises: CommandError if an argument is invalid.
    """
    count = parse_numkeys(args, 1)
    if count > len(args) - 2:
        raise CommandError("ERR Number of keys can't be greater than number of args")
    limit = 0
    options = OptionReader(args, 2 + count)
    for option in options:
        if option == b"LIMIT":
            limit = parse_integer(options.next_value(), "ERR LIMIT can't be negative", low=0)
        elif option != b"APPROX" or not allows_approx:
            raise CommandError(SYNTAX)
    return args[2 : 2 + count], limit or LONG_MAX


def _store_result(ctx: Context, key: bytes, event: str, result: Set) -> int:
    """Store the set `result` at `key`, send the keyspace notification `event`, and return the set's size.

    If `result` is empty, `key` is deleted instead.
    """
    size = len(result)
    if size:
        ctx.set(key, result)
        ctx.modified(event, key)
    elif ctx.delete(key):
        ctx.modified("del", key)
    return size


@group.command(
    "SINTER key [key ...]",
    arity=-2,
    flags=_READ,
    keys=_KEYS_READ,
    hints=_ANY_ORDER,
    since="1.0.0",
    summary="Computes the intersection of sets.",
    complexity=_INTERSECTION_COMPLEXITY,
)
def sinter(ctx: Context, args: Args) -> Reply:
    return Intersection(_lookup_operands(ctx, args[1:])).compute(SET, LONG_MAX)


@group.command(
    "SINTERCARD numkeys key [key ...] [LIMIT limit]",
    arity=-3,
    flags=_READ | Flag.MOVABLEKEYS,
    keys=_KEYS_COUNTED,
    since="7.0.0",
    summary="Counts the members in the intersection of sets. LIMIT stops counting early.",
    complexity=_INTERSECTION_COMPLEXITY,
)
def sintercard(ctx: Context, args: Args) -> Reply:
    """Handle SINTERCARD: reply with the number of members that all given sets share, counting at most up to LIMIT."""
    keys, limit = _parse_cardinality_request(args)
    return len(Intersection(_lookup_operands(ctx, keys)).compute(SET, limit))


@group.command(
    "SINTERSTORE destination key [key ...]",
    arity=-3,
    flags=_WRITE,
    keys=_KEYS_STORE,
    since="1.0.0",
    summary="Computes the intersection of sets and stores it.",
    complexity=_INTERSECTION_COMPLEXITY,
)
def sinterstore(ctx: Context, args: Args) -> Reply:
    """Handle SINTERSTORE: store the intersection of sets at the destination key, and reply with its size.

    The result is built so that it gets the same encoding as in Redis.
    """
    limits = ctx.config
    intersection = Intersection(_lookup_operands(ctx, args[2:]))
    smallest = intersection.smallest.value
    result = Set.empty(integers=smallest is None or smallest.encoding(limits) == "intset")
    result.fill(intersection.compute(SET, LONG_MAX), limits)
    result.try_convert_to_intset(limits)
    return _store_result(ctx, args[1], "sinterstore", result)


@group.command(
    "SUNION key [key ...]",
    arity=-2,
    flags=_READ,
    keys=_KEYS_READ,
    hints=_ANY_ORDER,
    since="1.0.0",
    summary="Computes the union of sets.",
    complexity=_ALL_SETS_COMPLEXITY,
)
def sunion(ctx: Context, args: Args) -> Reply:
    return unite_members(_lookup_operands(ctx, args[1:]))


@group.command(
    "SUNIONCARD numkeys key [key ...] [APPROX] [LIMIT limit]",
    arity=-3,
    flags=_READ,
    keys=_KEYS_COUNTED,
    since="8.10.0",
    summary="Counts the members in the union of sets. LIMIT stops counting early.",
    complexity=_ALL_SETS_COMPLEXITY,
)
def sunioncard(ctx: Context, args: Args) -> Reply:
    """Handle SUNIONCARD: reply with the number of distinct members, at most LIMIT. It is exact even with APPROX."""
    keys, limit = _parse_cardinality_request(args, allows_approx=True)
    return count_union(_lookup_operands(ctx, keys), limit)


@group.command(
    "SUNIONSTORE destination key [key ...]",
    arity=-3,
    flags=_WRITE,
    keys=_KEYS_STORE,
    since="1.0.0",
    summary="Computes the union of sets and stores it.",
    complexity=_ALL_SETS_COMPLEXITY,
)
def sunionstore(ctx: Context, args: Args) -> Reply:
    result = Set.empty(integers=True)
    result.fill(unite_members(_lookup_operands(ctx, args[2:])), ctx.config)
    return _store_result(ctx, args[1], "sunionstore", result)


@group.command(
    "SDIFF key [key ...]",
    arity=-2,
    flags=_READ,
    keys=_KEYS_READ,
    hints=_ANY_ORDER,
    since="1.0.0",
    summary="Finds the members of the first set that are in none of the others.",
    complexity=_ALL_SETS_COMPLEXITY,
)
def sdiff(ctx: Context, args: Args) -> Reply:
    return _compute_difference(_lookup_operands(ctx, args[1:]), LONG_MAX)


@group.command(
    "SDIFFCARD numkeys key [key ...] [LIMIT limit]",
    arity=-3,
    flags=_READ,
    keys=_KEYS_COUNTED,
    since="8.10.0",
    summary="Counts the members of the first set that are in none of the others, at most up to LIMIT.",
    complexity=_ALL_SETS_COMPLEXITY,
)
def sdiffcard(ctx: Context, args: Args) -> Reply:
    keys, limit = _parse_cardinality_request(args)
    return len(_compute_difference(_lookup_operands(ctx, keys), limit))


@group.command(
    "SDIFFSTORE destination key [key ...]",
    arity=-3,
    flags=_WRITE,
    keys=_KEYS_STORE,
    since="1.0.0",
    summary="Stores the members of the first set that are in none of the others.",
    complexity=_ALL_SETS_COMPLEXITY,
)
def sdiffstore(ctx: Context, args: Args) -> Reply:
    """Handle SDIFFSTORE: store the members of the first set that are in none of the others, and reply with their number.

    It uses the algorithm that Redis would choose, so that the encoding of the result is the same.
    """
    limits = ctx.config
    operands = _lookup_operands(ctx, args[2:])
    result = Set.empty(integers=True)
    sets: list[Any] = [operand.value for operand in operands if operand.value is not None]
    if operands[0].value is not None and _should_copy_and_subtract(sets[0], sets[1:]):
        result.fill(sets[0].read_members(), limits)
        for other in sets[1:]:
            members: ElementBuffer = other.read_members()
            for index in range(len(members)):
                result.remove(members.get(index), limits)
    else:
        result.fill(_compute_difference(operands, LONG_MAX), limits)
    return _store_result(ctx, args[1], "sdiffstore", result)


def _should_copy_and_subtract(first: Set, others: list[Set]) -> bool:
    """Return whether Redis's SDIFF would copy `first` and subtract `others`, instead of testing each member of `first`.

    The choice affects the encoding of the stored result.
    """
    size = len(first)
    return first not in others and size * (len(others) + 1) // 2 > size + sum(map(len, others))


@group.command(
    "SSCAN key cursor [MATCH pattern] [COUNT count]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    hints=("nondeterministic_output",),
    since="2.8.0",
    summary="Reads a set one page at a time, using a cursor.",
    complexity="O(1) per call, O(N) for a full scan of N elements.",
)
def sscan(ctx: Context, args: Args) -> Reply:
    cursor = parse_scan_cursor(args[2])
    set_value: Set | None = ctx.read_as(args[1], Set)
    if set_value is None:
        return [b"0", []]
    scan = CollectionScan(args)
    if set_value.encoding(ctx.config) == "hashtable":
        members = scan.read_page(ctx, set_value.store, cursor, False)
    else:
        members = scan.select(set_value.read_members(), False)
        members.layout = LIST
    return [scan.next_cursor, members]
