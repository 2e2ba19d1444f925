"""Set commands (https://redis.io/docs/data-types/sets/)."""

from __future__ import annotations

from hashslot.node.commands.arguments import OptionReader, parse_integer, parse_integer_between, parse_non_negative_integer
from hashslot.node.commands.collection_scan import scan_page, start_scan
from hashslot.node.commands.lists.commands import parse_numkeys
from hashslot.node.native.boundary import shared_constant
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import (
    KEY_ACCESS_DELETE,
    KEY_DELETE,
    KEY_INSERT,
    KEY_METADATA,
    KEY_READ,
    Args,
    CommandGroup,
    Flag,
    KeySpec,
)
from hashslot.node.protocol.resp import OrderedSet, Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LONG_MAX, parse_int
from hashslot.node.types.set import Set, difference, intersection, union

group = CommandGroup("set")

_READ = Flag.READONLY
_FAST_READ = Flag.READONLY | Flag.FAST
_WRITE = Flag.WRITE | Flag.DENYOOM
_FAST_WRITE = Flag.WRITE | Flag.DENYOOM | Flag.FAST
_ANY_ORDER = ("nondeterministic_output_order",)
_RANDOM = ("nondeterministic_output",)

_KEYS_READ = (KeySpec("RO access", last=-1),)
_KEYS_STORE = (KeySpec("OW update"), KeySpec("RO access", begin=2, last=-1))
_KEYS_COUNTED = (KeySpec("RO access", begin=1, count_at=0),)
_KEYS_MOVE = (KeySpec("RW access delete"), KeySpec("RW insert", begin=2))

_ALL_SETS_COMPLEXITY = "O(N) for N members in all the sets together."
_INTERSECTION_COMPLEXITY = "O(N*M) at worst, for M sets, the smallest of N members."
_MULTIPLE_MEMBERS_HISTORY = "Accepts more than one `member`."

_RANDOM_MEMBERS_MAX = 1 << 23
"""The most members in an SRANDMEMBER reply. A negative count repeats members, and could otherwise exhaust memory."""
_SREM_BATCH_SIZE = shared_constant("SREM_BATCH_SIZE", 1024)
"""SPOP with a count is propagated as SREM commands of at most this many members each."""


def _delete_if_empty(ctx: Context, key: bytes, set_value: Set) -> None:
    """Delete `key` and send the "del" notification if its set is empty."""
    if not set_value.is_empty:
        return
    ctx.discard(key)
    ctx.notify("del", key)


# Single sets ----------------------------------------------------------------------------------------------------------


@group.command(
    "SADD key member [member ...]",
    arity=-3,
    flags=_FAST_WRITE,
    keys=KEY_INSERT,
    since="1.0.0",
    summary="Adds members to a set. Returns how many are new.",
    complexity="O(1) for one member, O(N) for N.",
    history=(("2.4.0", _MULTIPLE_MEMBERS_HISTORY),),
)
def sadd(ctx: Context, args: Args) -> Reply:
    key = args[1]
    limits = ctx.config
    set_value = ctx.write_as(key, Set)
    if set_value is None:
        set_value = Set.create_for(args[2], len(args) - 2, limits)
        ctx.set(key, set_value)
    if len(args) == 3:
        if not set_value.add(args[2], limits):
            return 0
        ctx.modified("sadd", key)
        return 1
    set_value.prepare_to_add(len(args) - 2, limits)
    added = set_value.update(args[2:], limits)
    if added:
        ctx.modified("sadd", key)
        ctx.dirty += added - 1
    return added


@group.command(
    "SREM key member [member ...]",
    arity=-3,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_DELETE,
    since="1.0.0",
    summary="Removes members from a set. Removing the last member deletes the key.",
    complexity="O(N) for N members.",
    history=(("2.4.0", _MULTIPLE_MEMBERS_HISTORY),),
)
def srem(ctx: Context, args: Args) -> Reply:
    key = args[1]
    set_value = ctx.write_as(key, Set)
    if set_value is None:
        return 0
    limits = ctx.config
    removed = sum([set_value.remove(member, limits) for member in args[2:]])
    if removed:
        ctx.modified("srem", key)
        ctx.dirty += removed - 1
        _delete_if_empty(ctx, key, set_value)
    return removed


@group.command(
    "SMOVE source destination member",
    arity=4,
    flags=Flag.WRITE | Flag.FAST,
    keys=_KEYS_MOVE,
    since="1.0.0",
    summary="Removes a member from one set and adds it to another.",
)
def smove(ctx: Context, args: Args) -> Reply:
    """Handle SMOVE: move a member from one set to another, creating the destination if needed.

    The reply is 1 if the member was in the source set, otherwise 0.
    """
    source, destination, member = args[1:]
    if ctx.write(source) is None:
        return 0
    source_set, destination_set = ctx.write_as(source, Set), ctx.write_as(destination, Set)
    assert source_set is not None
    if source_set is destination_set:
        return int(member in source_set)
    limits = ctx.config
    if not source_set.remove(member, limits):
        return 0
    ctx.modified("srem", source)
    _delete_if_empty(ctx, source, source_set)
    if destination_set is None:
        destination_set = Set.create_for(member, 1, limits)
        ctx.set(destination, destination_set)
    if destination_set.add(member, limits):
        ctx.modified("sadd", destination)
    return 1


@group.command(
    "SCARD key",
    arity=2,
    flags=_FAST_READ,
    keys=KEY_METADATA,
    since="1.0.0",
    summary="Counts the members of a set.",
)
def scard(ctx: Context, args: Args) -> Reply:
    set_value = ctx.read_as(args[1], Set)
    return 0 if set_value is None else len(set_value)


@group.command(
    "SISMEMBER key member",
    arity=3,
    flags=_FAST_READ,
    keys=KEY_METADATA,
    since="1.0.0",
    summary="Tests whether a set contains a member.",
)
def sismember(ctx: Context, args: Args) -> Reply:
    set_value = ctx.read_as(args[1], Set)
    return 0 if set_value is None else int(args[2] in set_value)


@group.command(
    "SMISMEMBER key member [member ...]",
    arity=-3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="6.2.0",
    summary="Tests whether a set contains each of several members.",
    complexity="O(N) for N requested members.",
)
def smismember(ctx: Context, args: Args) -> Reply:
    """Handle SMISMEMBER: reply for each member with 1 if it is in the set, otherwise with 0."""
    set_value = ctx.read_as(args[1], Set)
    if set_value is None:
        return [0] * (len(args) - 2)
    return [int(member in set_value) for member in args[2:]]


@group.command(
    "SMEMBERS key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    hints=_ANY_ORDER,
    since="1.0.0",
    summary="Reads all members of a set.",
    complexity="O(N) for a set of N members.",
)
def smembers(ctx: Context, args: Args) -> Reply:
    set_value = ctx.read_as(args[1], Set)
    return OrderedSet(() if set_value is None else set_value.members())


# Random members and scanning ------------------------------------------------------------------------------------------


@group.command(
    "SPOP key [count]",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_ACCESS_DELETE,
    hints=_RANDOM,
    since="1.0.0",
    summary="Pops random members from a set.",
    complexity="O(1) for a single member, O(N) for a count of N.",
    history=(("3.2.0", "Accepts `count`."),),
)
def spop(ctx: Context, args: Args) -> Reply:
    """Handle SPOP: remove one random member from a set, or up to the given count, and reply with what was removed.

    Propagated as SREM, so that replicas remove the same members.
    """
    key = args[1]
    if len(args) > 2:
        return _spop_with_count(ctx, args)
    set_value = ctx.write_as(key, Set)
    if set_value is None:
        return None
    node = ctx.node
    member = set_value.pop_random(node.random, node.config)
    ctx.dirty += 1
    if ctx.observers:
        node.observers.notify(ctx.database, "spop", key)
    if node.replication.is_feeding or node.flags.mask:  # Skip building the SREM if nothing consumes it.
        ctx.propagate(b"SREM", key, member)
    if len(set_value.store) < 2:  # A cheap test first: in every encoding, an empty set's store is this short.
        _delete_if_empty(ctx, key, set_value)
    return member


def _spop_with_count(ctx: Context, args: Args) -> Reply:
    """Run `SPOP key count`: remove up to `count` random members from the set and return them.

    Propagated as batches of SREM, or as DEL or UNLINK if the whole set is popped.
    """
    if len(args) > 3:
        raise CommandError(SYNTAX)
    key = args[1]
    count = parse_non_negative_integer(args[2])
    set_value = ctx.write_as(key, Set)
    if set_value is None or not count:
        return OrderedSet()
    config = ctx.config
    ctx.modified("spop", key)
    if count >= len(set_value):
        members = set_value.members()
        ctx.discard(key)
        ctx.notify("del", key)
        ctx.propagate(b"UNLINK" if config.lazyfree_lazy_server_del else b"DEL", key)
    else:
        members = set_value.pop_random_many(count, ctx.random, config)
        for offset in range(0, count, _SREM_BATCH_SIZE):
            ctx.propagate(b"SREM", key, *members[offset : offset + _SREM_BATCH_SIZE])
    ctx.dirty += len(members) - 1
    return OrderedSet(members)


@group.command(
    "SRANDMEMBER key [count]",
    arity=-2,
    flags=_READ,
    keys=KEY_READ,
    hints=_RANDOM,
    since="1.0.0",
    summary="Picks random members of a set without removing them.",
    complexity="O(1) for a single member, O(N) for a count of N or -N.",
    history=(("2.6.0", "Accepts `count`."),),
)
def srandmember(ctx: Context, args: Args) -> Reply:
    """Handle SRANDMEMBER: reply with one random member of a set, or with a list of them if a count is given.

    A positive count gives distinct members, and a negative count allows repeats.
    """
    random = ctx.random
    if len(args) == 2:
        set_value = ctx.read_as(args[1], Set)
        return None if set_value is None else set_value.sample_members(1, random)[0]
    if len(args) > 3:
        raise CommandError(SYNTAX)
    count = parse_integer_between(args[2], -LONG_MAX, LONG_MAX)
    set_value = ctx.read_as(args[1], Set)
    if set_value is None or count == 0:
        return []
    if count > 0:
        return set_value.sample_distinct_members(count, random)
    if count < -_RANDOM_MEMBERS_MAX:
        raise CommandError("ERR value is out of range")
    return set_value.sample_members(-count, random)


@group.command(
    "SSCAN key cursor [MATCH pattern] [COUNT count]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    hints=_RANDOM,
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


# Set operations -------------------------------------------------------------------------------------------------------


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
