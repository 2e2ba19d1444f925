"""Blocking list commands (https://redis.io/docs/data-types/lists/).

A handler that finds no element returns `ctx.block(...)` and is run again when a key changes: see
`node/clients/blocking.py`. Each command is propagated as its non-blocking equivalent.
"""

from __future__ import annotations

from hashslot.node.commands.arguments import parse_timeout_ms
from hashslot.node.commands.lists.commands import (
    KEYS_MOVE,
    move_element,
    parse_direction,
    parse_lmpop_arguments,
    pop_for_lmpop,
    record_pop,
)
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import NULL_ARRAY, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.list import List

group = CommandGroup("list")

_BLOCKING_WRITE = Flag.WRITE | Flag.BLOCKING
_KEYS = (KeySpec("RW access delete", last=-2),)
_KEYS_COUNTED = (KeySpec("RW access delete", begin=2, count_at=0),)
_TIMEOUT_HISTORY = (("6.0.0", "`timeout` can be fractional."),)


def _pop_or_block(ctx: Context, args: Args, head: bool) -> Reply:
    """Run BLPOP, or BRPOP if `head` is false: pop from the first non-empty list and return [key, element].

    If all the lists are empty, block the client until one has an element or the timeout ends.
    """
    wait_ms = parse_timeout_ms(args[-1], ctx.now_ms)
    keys = args[1:-1]
    for key in keys:
        list_value = ctx.write_as(key, List)
        if list_value is not None:
            value = list_value.pop(head, ctx.config)
            record_pop(ctx, key, list_value, head, 1)
            ctx.propagate(b"LPOP" if head else b"RPOP", key)
            return [key, value]
    return ctx.block(args, keys, List, wait_ms, NULL_ARRAY)


@group.command(
    "BLPOP key [key ...] timeout",
    arity=-3,
    flags=_BLOCKING_WRITE,
    keys=_KEYS,
    since="2.0.0",
    summary="Pops from the head of the first non-empty list, blocking while all are empty.",
    complexity="O(N) for N keys.",
    history=_TIMEOUT_HISTORY,
)
def blpop(ctx: Context, args: Args) -> Reply:
    return _pop_or_block(ctx, args, True)


@group.command(
    "BRPOP key [key ...] timeout",
    arity=-3,
    flags=_BLOCKING_WRITE,
    keys=_KEYS,
    since="2.0.0",
    summary="Pops from the tail of the first non-empty list, blocking while all are empty.",
    complexity="O(N) for N keys.",
    history=_TIMEOUT_HISTORY,
)
def brpop(ctx: Context, args: Args) -> Reply:
    return _pop_or_block(ctx, args, False)


@group.command(
    "BLMOVE source destination <LEFT | RIGHT> <LEFT | RIGHT> timeout",
    arity=6,
    flags=_BLOCKING_WRITE | Flag.DENYOOM,
    keys=KEYS_MOVE,
    since="6.2.0",
    summary="Works like LMOVE, but blocks while the source list is empty.",
)
def blmove(ctx: Context, args: Args) -> Reply:
    """Handle BLMOVE: move an element between lists as LMOVE does, and reply with it.

    If the source is empty, block the client until it has an element, or reply nil when the timeout ends.
    """
    from_head, to_head = parse_direction(args[3]), parse_direction(args[4])
    wait_ms = parse_timeout_ms(args[5], ctx.now_ms)
    value = move_element(ctx, args[1], args[2], from_head, to_head)
    if value is None:
        return ctx.block(args, args[1:2], List, wait_ms, None)
    ctx.propagate(b"LMOVE", *args[1:5])
    return value


@group.command(
    "BRPOPLPUSH source destination timeout",
    arity=4,
    flags=_BLOCKING_WRITE | Flag.DENYOOM,
    keys=KEYS_MOVE,
    since="2.2.0",
    summary="Works like RPOPLPUSH, but blocks while the source list is empty.",
    history=_TIMEOUT_HISTORY,
    deprecated_since="6.2.0",
    replaced_by="`BLMOVE` with the `RIGHT` and `LEFT` arguments",
)
def brpoplpush(ctx: Context, args: Args) -> Reply:
    """Handle BRPOPLPUSH, the deprecated form of BLMOVE RIGHT LEFT: like RPOPLPUSH, but block while the source is empty."""
    wait_ms = parse_timeout_ms(args[3], ctx.now_ms)
    value = move_element(ctx, args[1], args[2], False, True)
    if value is None:
        return ctx.block(args, args[1:2], List, wait_ms, None)
    ctx.propagate(b"RPOPLPUSH", *args[1:3])
    return value


@group.command(
    "BLMPOP timeout numkeys key [key ...] <LEFT | RIGHT> [COUNT count]",
    arity=-5,
    flags=Flag.WRITE | Flag.BLOCKING | Flag.MOVABLEKEYS,
    keys=_KEYS_COUNTED,
    since="7.0.0",
    summary="Works like LMPOP, but blocks while all the lists are empty.",
    complexity="O(N+M) for N keys and M popped elements.",
)
def blmpop(ctx: Context, args: Args) -> Reply:
    """Handle BLMPOP: pop from the first non-empty list as LMPOP does, and reply with [key, elements].

    If all the lists are empty, block the client until one has an element, or reply nil when the timeout ends.
    """
    wait_ms = parse_timeout_ms(args[1], ctx.now_ms)
    keys, head, count = parse_lmpop_arguments(args, 2)
    for key in keys:
        list_value = ctx.write_as(key, List)
        if list_value is not None:
            return pop_for_lmpop(ctx, key, list_value, head, count)
    return ctx.block(args, keys, List, wait_ms, NULL_ARRAY)
