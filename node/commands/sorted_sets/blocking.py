"""Blocking sorted set commands (https://redis.io/docs/data-types/sorted-sets/).

A handler that finds no member returns `ctx.block(...)` and is run again when a key changes: see
`node/clients/blocking.py`. Each command is propagated as ZPOPMIN or ZPOPMAX.
"""

from hashslot.node.commands.arguments import parse_timeout_ms
from hashslot.node.commands.sorted_sets.common import lookup_for_write, parse_zmpop_arguments, pop_for_zmpop, pop_members
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import NULL_ARRAY, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.zset import ZSet

group = CommandGroup("sorted-set")

_BLOCKING_WRITE = Flag.WRITE | Flag.BLOCKING | Flag.FAST
_KEYS = (KeySpec("RW access delete", last=-2),)
_POP_COMPLEXITY = "O(log(N)) in a sorted set of N members."
_TIMEOUT_HISTORY = (("6.0.0", "`timeout` can be fractional."),)


def _pop_or_block(ctx: Context, args: Args, highest: bool) -> Reply:
    """Run BZPOPMIN, or BZPOPMAX if `highest` is set: pop one member from the first non-empty sorted set.

    Replies with [key, member, score]. Blocks while all the sets are empty, and replies nil on a timeout.
    """
    wait_ms = parse_timeout_ms(args[-1], ctx.now_ms)
    keys = args[1:-1]
    for key in keys:
        zset = lookup_for_write(ctx, key)
        if zset is not None:
            popped = pop_members(ctx, key, zset, highest, 1)
            ctx.propagate(b"ZPOPMAX" if highest else b"ZPOPMIN", key)
            return [key, popped.get(0), popped.get_score(0)]
    return ctx.block(args, keys, ZSet, wait_ms, NULL_ARRAY)


@group.command(
    "BZPOPMIN key [key ...] timeout",
    arity=-3,
    flags=_BLOCKING_WRITE,
    keys=_KEYS,
    acl=("sortedset",),
    since="5.0.0",
    summary="Pops the lowest-scoring member of the first non-empty sorted set, blocking while all are empty.",
    complexity=_POP_COMPLEXITY,
    history=_TIMEOUT_HISTORY,
)
def bzpopmin(ctx: Context, args: Args) -> Reply:
    """Run BZPOPMIN: pop the lowest-scoring member of the first non-empty sorted set, blocking while all are empty."""
    return _pop_or_block(ctx, args, False)


@group.command(
    "BZPOPMAX key [key ...] timeout",
    arity=-3,
    flags=_BLOCKING_WRITE,
    keys=_KEYS,
    acl=("sortedset",),
    since="5.0.0",
    summary="Pops the highest-scoring member of the first non-empty sorted set, blocking while all are empty.",
    complexity=_POP_COMPLEXITY,
    history=_TIMEOUT_HISTORY,
)
def bzpopmax(ctx: Context, args: Args) -> Reply:
    """Run BZPOPMAX: pop the highest-scoring member of the first non-empty sorted set, blocking while all are empty."""
    return _pop_or_block(ctx, args, True)


@group.command(
    "BZMPOP timeout numkeys key [key ...] <MIN | MAX> [COUNT count]",
    arity=-5,
    flags=Flag.WRITE | Flag.BLOCKING | Flag.MOVABLEKEYS,
    keys=(KeySpec("RW access delete", begin=2, count_at=0),),
    acl=("sortedset",),
    since="7.0.0",
    summary="Works like ZMPOP, but blocks while all the sorted sets are empty.",
    complexity="O(K) + O(M*log(N)) for K keys, to pop M of N members.",
)
def bzmpop(ctx: Context, args: Args) -> Reply:
    """Run BZMPOP: pop members like ZMPOP, but block while all the sorted sets are empty. A timeout replies nil."""
    wait_ms = parse_timeout_ms(args[1], ctx.now_ms)
    keys, highest, count = parse_zmpop_arguments(args, 2)
    for key in keys:
        zset = lookup_for_write(ctx, key)
        if zset is not None:
            return pop_for_zmpop(ctx, key, zset, highest, count)
    return ctx.block(args, keys, ZSet, wait_ms, NULL_ARRAY)
