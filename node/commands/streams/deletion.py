"""Commands that delete stream entries by ID: XDEL, and XDELEX and XACKDEL of Redis 8.2.

The last two take a policy for entries that consumer groups still reference: the references outlive the entry (KEEPREF),
are deleted with it (DELREF), or prevent its deletion (ACKED). They are propagated as XACK and XDEL, which older
replicas support.
"""

from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.streams.common import lookup_group, parse_stream_id
from hashslot.node.commands.streams.references import (
    TRIM_MARK,
    propagate_acks,
    propagate_deletions,
)
from hashslot.node.engine.emulation import get_client_version
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import KEY_DELETE, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.types.streams.groups import ConsumerGroup
from hashslot.node.types.streams.ids import format_id
from hashslot.node.types.streams.stream import Stream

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
    """Run XDEL: delete stream entries by ID, and reply with the number deleted."""
    stream: Stream | None = ctx.write_as(args[1], Stream)
    if stream is None:
        return 0
    entry_ids = [parse_stream_id(text) for text in args[2:]]
    is_marked = args[-1] == TRIM_MARK
    is_trim = is_marked and ctx.client.is_primary
    removed: Int64 = 0
    for entry_id in entry_ids:
        removed += stream.trim_entry(entry_id) if is_trim else stream.delete(entry_id)
    if removed:
        ctx.modified("xdel", args[1])
        ctx.record_deletion()
        ctx.dirty += removed - 1
        if is_marked and not is_trim:
            propagate_deletions(ctx, args[1], entry_ids)  # In the usual spelling, which no replica takes for a trim.
    return removed


def _parse_policy_and_ids(args: Args, index: int) -> tuple[bytes, Args]:
    """Parse the arguments of XDELEX or XACKDEL from `args[index]` on, and return (policy, unparsed entry IDs).

    The policy is KEEPREF, DELREF, ACKED, or empty if none is given. It may come before or after `IDS numids id ...`.

    Raises: CommandError if an argument is invalid.
    """
    policy = b""
    id_texts: Args = []
    options: OptionReader = OptionReader(args, index)
    for option in options:
        if option in (b"KEEPREF", b"DELREF", b"ACKED"):
            policy = options.choose_once(policy)
        elif option == b"IDS" and not id_texts:
            count = parse_integer(options.next_value(), "ERR Number of IDs must be a positive integer", 1)
            id_texts = options.next_values(count, "ERR The `numids` parameter must match the number of arguments")
        else:
            raise CommandError(SYNTAX)
    if not id_texts:
        raise CommandError(SYNTAX)
    return policy, id_texts


def _record_skipped(ctx: Context, request: Args, policy: bytes, skipped: Args) -> None:
    """Record that `request`, which ends before its `policy`, has had no effect on the `skipped` IDs."""
    ctx.record_skipped([*request, policy or b"KEEPREF", b"IDS", b"%d" % len(skipped), *skipped])


def _record_and_propagate(ctx: Context, key: bytes, deleted: list[int], released: dict[bytes, list[int]]) -> None:
    """Finish XDELEX or XACKDEL: count its changes, send the "xdel" notification, and propagate XACK and XDEL.

    `deleted` holds the IDs removed from the stream. `released` maps group names to the IDs removed from their pending
    entries lists.
    """
    if deleted:
        ctx.modified("xdel", key)
        ctx.record_deletion()
        ctx.dirty += len(deleted) - 1
    ctx.dirty += sum(map(len, released.values()))
    if ctx.dirty and ctx.is_propagating:
        ctx.propagate_nothing()
        propagate_acks(ctx, key, released)
        propagate_deletions(ctx, key, deleted)


@group.command(
    "XDELEX key [KEEPREF | DELREF | ACKED] IDS <numids id [id ...]>",
    arity=-5,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_DELETE,
    since="8.2.0",
    summary="Removes entries by ID. A policy controls entries that consumer groups have not acknowledged.",
    complexity="O(1) per entry, however long the stream is.",
)
def xdelex(ctx: Context, args: Args) -> Reply:
    """Run XDELEX: delete stream entries by ID, with an option for those that consumer groups still need.

    KEEPREF leaves the pending entries lists alone, DELREF removes the IDs from them, and ACKED deletes only entries
    that every group has read and acknowledged. Replies for each ID with 1 (deleted), -1 (not found) or 2 (kept by
    ACKED).
    """
    stream: Stream | None = ctx.write_as(args[1], Stream)
    policy, id_texts = _parse_policy_and_ids(args, 2)
    if stream is None:
        return [_NOT_FOUND] * len(id_texts)
    entry_ids = [parse_stream_id(text) for text in id_texts]
    released = stream.release_from_groups(entry_ids) if policy == b"DELREF" else {}
    results: list[int] = []
    deleted: list[int] = []
    for entry_id in entry_ids:
        if policy == b"ACKED" and stream.is_referenced(entry_id):
            is_known = entry_id in stream or stream.is_pending(entry_id)
            is_emulated = get_client_version(ctx) is not None  # To Redis 8.8, any ID ahead of a group is referenced.
            results.append(_STILL_REFERENCED if is_known or is_emulated else _NOT_FOUND)
        elif stream.delete(entry_id):
            results.append(_DELETED)
            deleted.append(entry_id)
        else:
            results.append(_NOT_FOUND)
    if (deleted or released) and len(deleted) < len(id_texts):
        kept = [text for text, result in zip(id_texts, results, strict=True) if result != _DELETED]
        _record_skipped(ctx, args[:2], policy, kept)
    _record_and_propagate(ctx, args[1], deleted, released)
    return results


@group.command(
    "XACKDEL key group [KEEPREF | DELREF | ACKED] IDS <numids id [id ...]>",
    arity=-6,
    flags=Flag.WRITE | Flag.FAST,
    keys=(KeySpec("RW update delete"),),
    since="8.2.0",
    summary="Acknowledges entries for a group and removes them. A policy controls entries that other groups still need.",
    complexity="O(1) per entry.",
)
def xackdel(ctx: Context, args: Args) -> Reply:
    """Run XACKDEL: acknowledge pending entries for one group, and delete them from the stream.

    With DELREF they also leave the other groups' pending entries lists; with ACKED an entry is kept while another group
    needs it. Replies for each ID with 1 (acknowledged and deleted), -1 (not pending) or 2 (acknowledged, but kept).
    """
    stream_and_group = lookup_group(ctx, args[1], args[2])
    policy, id_texts = _parse_policy_and_ids(args, 3)
    if stream_and_group is None:
        return [_NOT_FOUND] * len(id_texts)
    stream: Stream = stream_and_group[0]
    consumer_group: ConsumerGroup = stream_and_group[1]
    entry_ids = [parse_stream_id(text) for text in id_texts]
    results: list[int] = []
    deleted: list[int] = []
    released: dict[bytes, list[int]] = {}
    for entry_id in entry_ids:
        if not consumer_group.remove_pending(entry_id):
            results.append(_NOT_FOUND)
            continue
        released.setdefault(args[2], []).append(entry_id)
        if policy == b"DELREF":
            for name, ids in stream.release_from_groups([entry_id]).items():
                released.setdefault(name, []).extend(ids)
        elif policy == b"ACKED" and stream.is_referenced(entry_id):
            results.append(_STILL_REFERENCED)
            continue
        results.append(_DELETED)
        if stream.delete(entry_id):
            deleted.append(entry_id)
        else:
            ctx.record_skipped([b"XDEL", args[1], format_id(entry_id)])
    if released and _NOT_FOUND in results:
        missing = [text for text, result in zip(id_texts, results, strict=True) if result == _NOT_FOUND]
        _record_skipped(ctx, args[:3], policy, missing)
    _record_and_propagate(ctx, args[1], deleted, released)
    return results
