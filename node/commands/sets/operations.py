"""Commands that go through whole sets: intersection, union and difference, and SSCAN.

They are not compiled, because their time is spent in the loops of `types/set.py`.
"""

from __future__ import annotations

from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.collection_scan import scan_page, start_scan
from hashslot.node.commands.lists.searches import parse_numkeys
from hashslot.node.kernels.scalars import parse_int
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import KEY_READ, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import OrderedSet, Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LONG_MAX
from hashslot.node.types.set import Set, difference, intersection, union

group = CommandGroup("set")

_READ = Flag.READONLY
_WRITE = Flag.WRITE | Flag.DENYOOM
_ANY_ORDER = ("nondeterministic_output_order",)

_KEYS_READ = (KeySpec("RO access", last=-1),)
_KEYS_STORE = (KeySpec("OW update"), KeySpec("RO access", begin=2, last=-1))
_KEYS_COUNTED = (KeySpec("RO access", begin=1, count_at=0),)

_ALL_SETS_COMPLEXITY = "O(N) for N members in all the sets together."
_INTERSECTION_COMPLEXITY = "O(N*M) at worst, for M sets, the smallest of N members."


def _lookup_sets(ctx: Context, keys: list[bytes]) -> list[Set | None]:
    """Return the sets at `keys`, with None for missing keys.

    Raises: CommandError if any key holds another type, even one that follows a missing key.
    """
    return [ctx.read_as(key, Set) for key in keys]


def _compute_intersection(ctx: Context, keys: list[bytes], limit: int = 0) -> list[bytes]:
    """Return the members that all sets at `keys` share. A non-zero `limit` caps how many are returned."""
    sets = _lookup_sets(ctx, keys)
    present = [set_value for set_value in sets if set_value is not None]
    return intersection(present, limit) if len(present) == len(sets) else []


def _compute_union(ctx: Context, keys: list[bytes]) -> list[bytes]:
    """Return the distinct members of the sets at `keys`."""
    return union([set_value for set_value in _lookup_sets(ctx, keys) if set_value is not None])


def _parse_cardinality_request(args: Args, *, allows_approx: bool = False) -> tuple[list[bytes], int]:
    """Return the keys of SINTERCARD, SUNIONCARD or SDIFFCARD, and its LIMIT, which is 0 if there is none.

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
    return args[2 : 2 + count], limit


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
    return OrderedSet(_compute_intersection(ctx, args[1:]))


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
    return len(_compute_intersection(ctx, *_parse_cardinality_request(args)))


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
    sets = [set_value for set_value in _lookup_sets(ctx, args[2:]) if set_value is not None]
    if len(sets) < len(args) - 2:
        return _store_result(ctx, args[1], "sinterstore", Set.empty(integers=True))
    members = intersection(sets)
    result = Set.empty(integers=min(sets, key=len).encoding(limits) == "intset")
    result.update(members, limits)
    if all(parse_int(member) is not None for member in members):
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
    return OrderedSet(_compute_union(ctx, args[1:]))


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
    sets = sorted((set_value for set_value in _lookup_sets(ctx, keys) if set_value is not None), key=len, reverse=True)
    count = len(sets[0]) if sets else 0
    others: set[bytes] = set()
    for set_value in sets[1:]:
        if 0 < limit <= count + len(others):
            break
        others.update(difference(set_value, sets[:1]))
    return min(count + len(others), limit or LONG_MAX)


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
    result.update(_compute_union(ctx, args[2:]), ctx.config)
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
    first, *others = _lookup_sets(ctx, args[1:])
    return OrderedSet(
        () if first is None else difference(first, [set_value for set_value in others if set_value is not None])
    )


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
    first, *others = _lookup_sets(ctx, keys)
    members = [] if first is None else difference(first, [set_value for set_value in others if set_value is not None])
    return min(len(members), limit or LONG_MAX)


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
    first, *other_inputs = _lookup_sets(ctx, args[2:])
    result = Set.empty(integers=True)
    if first is not None:
        others = [set_value for set_value in other_inputs if set_value is not None]
        if _should_copy_and_subtract(first, others):
            result.update(first.members(), limits)
            for other in others:
                for member in other.members():
                    result.remove(member, limits)
        else:
            result.update(difference(first, others), limits)
    return _store_result(ctx, args[1], "sdiffstore", result)


def _should_copy_and_subtract(first: Set, others: list[Set]) -> bool:
    """Return whether Redis's SDIFF would copy `first` and subtract `others`, instead of testing each member of `first`.

    The choice affects the encoding of the stored result.
    """
    if any(other is first for other in others):
        return False
    size = len(first)
    return size * (len(others) + 1) // 2 > size + sum(map(len, others))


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
    set_value, start_cursor = start_scan(ctx, args, Set)
    if set_value is None:
        return [b"0", []]
    is_hashtable = set_value.encoding(ctx.config) == "hashtable"
    cursor, members, _ = scan_page(ctx, args, start_cursor, set_value.as_mapping() if is_hashtable else set_value.members())
    return [cursor, members]
