"""Commands: deleting entries of a stream by their ids: XDEL, and Redis 8.2's XDELEX and XACKDEL, which look at groups.

What groups have pending may outlive its entry (KEEPREF), go with it (DELREF), or keep it (ACKED). Replicas are told in
XACK and XDEL, which those know that are older.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.commands.streams.common import (
    REFERENCE_POLICIES,
    lookup_group,
    parse_stream_id,
    propagate_acks,
    propagate_deletions,
    release_from_all_groups,
)
from hashslot.node.engine.errors import SYNTAX, CommandError
from hashslot.node.engine.registry import KEY_DELETE, Args, CommandGroup, Flag, KeySpec
from hashslot.node.engine.resp import Reply
from hashslot.node.text.numbers import parse_int
from hashslot.node.types.stream import Stream

if TYPE_CHECKING:
    from hashslot.node.engine.context import Context

group = CommandGroup("stream")

_NOT_FOUND, _DELETED, _STILL_REFERENCED = -1, 1, 2


@group.command(
    "XDEL key id [id ...]",
    arity=-3,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_DELETE,
    since="5.0.0",
    summary="Removes entries from a stream by their IDs.",
    complexity="O(1) per entry, however long the stream is.",
)
def xdel(ctx: Context, args: Args) -> Reply:
    stream = ctx.write_as(args[1], Stream)
    if stream is None:
        return 0
    numbers = [parse_stream_id(text) for text in args[2:]]
    removed = sum([stream.delete(number) for number in numbers])
    if removed:
        ctx.modified("xdel", args[1])
        ctx.dirty += removed - 1
    return removed


def _parse_policy_and_ids(args: Args, at: int) -> tuple[bytes, Args]:
    """What stands from args[at] on: a policy, and IDS with their number, in any order. CommandError for bad ones."""
    policy = b""
    texts: Args = []
    while at < len(args):
        word = args[at].upper()
        at += 1
        if word in REFERENCE_POLICIES and not policy:
            policy = word
        elif word == b"IDS" and at < len(args) and not texts:
            count = parse_int(args[at])
            if count is None or count < 1:
                raise CommandError("ERR Number of IDs must be a positive integer")
            at += 1
            if count > len(args) - at:
                raise CommandError("ERR The `numids` parameter must match the number of arguments")
            texts = args[at : at + count]
            at += count
        else:
            raise CommandError(SYNTAX)
    if not texts:
        raise CommandError(SYNTAX)
    return policy, texts


def _record_and_propagate(ctx: Context, key: bytes, deleted: list[int], released: dict[bytes, list[int]]) -> None:
    """Count and tell what was done."""
    if deleted:
        ctx.modified("xdel", key)
        ctx.dirty += len(deleted) - 1
    ctx.dirty += sum(map(len, released.values()))
    if ctx.dirty:
        ctx.propagate_nothing()
        propagate_acks(ctx, key, released)
        propagate_deletions(ctx, key, deleted)


@group.command(
    "XDELEX key [KEEPREF | DELREF | ACKED] IDS <numids id [id ...]>",
    arity=-5,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_DELETE,
    since="8.2.0",
    summary="Removes entries by their IDs; a policy decides about those that groups have not acknowledged.",
    complexity="O(1) per entry, however long the stream is.",
)
def xdelex(ctx: Context, args: Args) -> Reply:
    stream = ctx.write_as(args[1], Stream)
    policy, texts = _parse_policy_and_ids(args, 2)
    if stream is None:
        return [_NOT_FOUND] * len(texts)
    numbers = list(map(parse_stream_id, texts))
    released = release_from_all_groups(stream, numbers) if policy == b"DELREF" else {}
    results: list[int] = []
    deleted: list[int] = []
    for number in numbers:
        if policy == b"ACKED" and stream.is_referenced(number):
            results.append(_STILL_REFERENCED)
        elif stream.delete(number):
            results.append(_DELETED)
            deleted.append(number)
        else:
            results.append(_NOT_FOUND)
    _record_and_propagate(ctx, args[1], deleted, released)
    return results


@group.command(
    "XACKDEL key group [KEEPREF | DELREF | ACKED] IDS <numids id [id ...]>",
    arity=-6,
    flags=Flag.WRITE | Flag.FAST,
    keys=(KeySpec("RW update delete"),),
    since="8.2.0",
    summary="Acknowledges entries for a group and removes them; a policy decides about those that other groups still need.",
    complexity="O(1) per entry.",
)
def xackdel(ctx: Context, args: Args) -> Reply:
    opened = lookup_group(ctx, args[1], args[2])
    policy, texts = _parse_policy_and_ids(args, 3)
    if opened is None:
        return [_NOT_FOUND] * len(texts)
    stream, found = opened
    numbers = list(map(parse_stream_id, texts))
    results: list[int] = []
    deleted: list[int] = []
    released: dict[bytes, list[int]] = {}
    for number in numbers:
        if not found.remove_pending(number):
            results.append(_NOT_FOUND)
            continue
        released.setdefault(args[2], []).append(number)
        if policy == b"DELREF":
            for name, gone in release_from_all_groups(stream, [number]).items():
                released.setdefault(name, []).extend(gone)
        elif policy == b"ACKED" and stream.is_referenced(number):
            results.append(_STILL_REFERENCED)
            continue
        results.append(_DELETED)
        if stream.delete(number):
            deleted.append(number)
    _record_and_propagate(ctx, args[1], deleted, released)
    return results
