"""Commands on the members of a set (https://redis.io/docs/data-types/sets/). `operations.py` has those on whole sets."""

from hashslot.node.commands.arguments import parse_integer_between, parse_non_negative_integer
from hashslot.node.kernels.buffers import ElementBuffer
from hashslot.node.native.compiled_modules import Int64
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
from hashslot.node.text.numbers import LONG_MAX
from hashslot.node.types.set import Set

group = CommandGroup("set")

_READ = Flag.READONLY
_FAST_READ = Flag.READONLY | Flag.FAST
_FAST_WRITE = Flag.WRITE | Flag.DENYOOM | Flag.FAST
_ANY_ORDER = ("nondeterministic_output_order",)
_RANDOM = ("nondeterministic_output",)

_KEYS_MOVE = (KeySpec("RW access delete"), KeySpec("RW insert", begin=2))

_MULTIPLE_MEMBERS_HISTORY = "Accepts more than one `member`."

_RANDOM_MEMBERS_MAX = 1 << 23
"""The most members in an SRANDMEMBER reply. A negative count repeats members, and could otherwise exhaust memory."""
_SREM_BATCH_SIZE = 1024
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
    set_value: Set | None = ctx.write_as(key, Set)
    if set_value is None:
        set_value = Set.create_for(args[2], len(args) - 2, limits)
        ctx.set(key, set_value)
    if len(args) > 3:
        set_value.prepare_to_add(len(args) - 2, limits)
    added: Int64 = set_value.update(args[2:], limits)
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
    set_value: Set | None = ctx.write_as(key, Set)
    if set_value is None:
        return 0
    removed: Int64 = 0
    for member in args[2:]:
        removed += set_value.remove(member, ctx.config)
    if removed:
        ctx.modified("srem", key)
        ctx.record_deletion()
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
    set_value: Set | None = ctx.read_as(args[1], Set)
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
    set_value: Set | None = ctx.read_as(args[1], Set)
    return 1 if set_value is not None and set_value.contains(args[2]) else 0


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
    set_value: Set | None = ctx.read_as(args[1], Set)
    if set_value is None:
        return [0] * (len(args) - 2)
    return [1 if set_value.contains(member) else 0 for member in args[2:]]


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
    set_value: Set | None = ctx.read_as(args[1], Set)
    return OrderedSet() if set_value is None else set_value.read_members()


# Random members -------------------------------------------------------------------------------------------------------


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
    set_value: Set | None = ctx.write_as(key, Set)
    if set_value is None:
        return None
    member = set_value.pop_random(ctx.random, ctx.config)
    ctx.modified("spop", key)
    ctx.hand_out()
    ctx.propagate(b"SREM", key, member)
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
    set_value: Set | None = ctx.write_as(key, Set)
    if set_value is None or not count:
        return OrderedSet()
    config = ctx.config
    ctx.modified("spop", key)
    ctx.hand_out()
    if count >= len(set_value):
        members = set_value.read_members()
        ctx.discard(key)
        ctx.notify("del", key)
        ctx.propagate(b"UNLINK" if config.lazyfree_lazy_server_del else b"DEL", key)
    else:
        members = set_value.pop_random_many(count, ctx.random, config)
        if ctx.is_propagating:
            _propagate_removal(ctx, key, members)
    ctx.dirty += len(members) - 1
    return members


def _propagate_removal(ctx: Context, key: bytes, members: ElementBuffer) -> None:
    """Propagate the removal of `members` from the set at `key`, as batches of SREM."""
    removed = members.to_list()
    for offset in range(0, len(removed), _SREM_BATCH_SIZE):
        ctx.propagate(b"SREM", key, *removed[offset : offset + _SREM_BATCH_SIZE])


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
        set_value: Set | None = ctx.read_as(args[1], Set)
        return None if set_value is None else set_value.sample(-1, random).get(0)
    if len(args) > 3:
        raise CommandError(SYNTAX)
    count = parse_integer_between(args[2], -LONG_MAX, LONG_MAX)
    set_value = ctx.read_as(args[1], Set)
    if set_value is None or count == 0:
        return []
    if count < -_RANDOM_MEMBERS_MAX:
        raise CommandError("ERR value is out of range")
    return set_value.sample(count, random)
