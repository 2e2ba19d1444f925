"""Commands: sorted sets, waiting for a member (https://redis.io/docs/data-types/sorted-sets/). `blocking.py` says how."""

from __future__ import annotations

from hashslot.node.commands.arguments import timeout_ms
from hashslot.node.commands.sorted_sets.common import opened, pop, popped_from, zmpop_arguments
from hashslot.node.engine.context import Context
from hashslot.node.engine.registry import Args, Flag, Group, KeySpec
from hashslot.node.engine.resp import NULL_ARRAY, Reply
from hashslot.node.types.zset import ZSet

group = Group("sorted-set")

_BLOCKS = Flag.WRITE | Flag.BLOCKING | Flag.FAST
_KEYS = (KeySpec("RW access delete", last=-2),)
_COST = "O(log(N)) in a sorted set of N members."
_DOUBLE = (("6.0.0", "`timeout` can have decimals."),)


def _pop_or_wait(ctx: Context, args: Args, highest: bool) -> Reply:
    """BZPOPMIN and BZPOPMAX: a member of the first sorted set that has one, with its key and score."""
    wait_ms = timeout_ms(args[-1], ctx.now_ms)
    keys = args[1:-1]
    for key in keys:
        found = opened(ctx, key)
        if found is not None:
            [(member, score)] = pop(ctx, key, found, highest, 1)
            ctx.propagate(b"ZPOPMAX" if highest else b"ZPOPMIN", key)
            return [key, member, score]
    return ctx.block(args, keys, ZSet, wait_ms, NULL_ARRAY)


@group.command(
    "BZPOPMIN key [key ...] timeout",
    arity=-3,
    flags=_BLOCKS,
    keys=_KEYS,
    acl=("sortedset",),
    since="5.0.0",
    summary="Takes the lowest score out of the first sorted set that has any member, and waits while none has.",
    complexity=_COST,
    history=_DOUBLE,
)
def bzpopmin(ctx: Context, args: Args) -> Reply:
    return _pop_or_wait(ctx, args, False)


@group.command(
    "BZPOPMAX key [key ...] timeout",
    arity=-3,
    flags=_BLOCKS,
    keys=_KEYS,
    acl=("sortedset",),
    since="5.0.0",
    summary="Takes the highest score out of the first sorted set that has any member, and waits while none has.",
    complexity=_COST,
    history=_DOUBLE,
)
def bzpopmax(ctx: Context, args: Args) -> Reply:
    return _pop_or_wait(ctx, args, True)


@group.command(
    "BZMPOP timeout numkeys key [key ...] <MIN | MAX> [COUNT count]",
    arity=-5,
    flags=Flag.WRITE | Flag.BLOCKING | Flag.MOVABLEKEYS,
    keys=(KeySpec("RW access delete", begin=2, count_at=0),),
    acl=("sortedset",),
    since="7.0.0",
    summary="Does what ZMPOP does, and waits while all the sorted sets are empty.",
    complexity="O(K) + O(M*log(N)) for K keys, to take out M of N members.",
)
def bzmpop(ctx: Context, args: Args) -> Reply:
    wait_ms = timeout_ms(args[1], ctx.now_ms)
    keys, highest, count = zmpop_arguments(args, 2)
    for key in keys:
        found = opened(ctx, key)
        if found is not None:
            return popped_from(ctx, key, found, highest, count)
    return ctx.block(args, keys, ZSet, wait_ms, NULL_ARRAY)
