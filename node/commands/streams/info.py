"""XINFO, which describes a stream, its consumer groups and their consumers."""

from typing import Any

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.help import add_help
from hashslot.node.commands.streams.common import encode_range
from hashslot.node.commands.streams.groups import no_such_group_error, wrong_subcommand_error
from hashslot.node.commands.streams.idempotency import create_producers
from hashslot.node.protocol.changes import declare_new_fields
from hashslot.node.protocol.errors import NO_SUCH_KEY, CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import EncodedArray, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.streams.groups import NEVER, UNKNOWN, Consumer, ConsumerGroup
from hashslot.node.types.streams.ids import ID_MAX, format_id
from hashslot.node.types.streams.stream import Stream

group = CommandGroup("stream")

_KEY = (KeySpec("RO access", begin=2),)
_DEFAULT_FULL_COUNT = 10

group.container("XINFO", since="5.0.0", summary="Commands that describe streams, groups and consumers.", acl=())


def _require_stream(ctx: Context, key: bytes) -> Stream:
    """Return the stream at `key` for reading.

    Raises: CommandError if the key does not exist or holds another type.
    """
    stream = ctx.read_as(key, Stream)
    if stream is None:
        raise CommandError(NO_SUCH_KEY)
    return stream


def _update_seen_times(ctx: Context, key: bytes) -> None:
    """Bring the `seen-time` of the consumers that are blocked on `key` up to date. Blocked clients are observers."""
    if len(ctx.observers):
        ctx.node.blocking.update_seen_times(ctx.database.index, key)


@group.command(
    "XINFO CONSUMERS key group",
    arity=4,
    flags=Flag.READONLY,
    keys=_KEY,
    hints=("nondeterministic_output",),
    since="5.0.0",
    summary="Describes the consumers of a group.",
    history=(
        ("7.2.0", "`idle` counts from the last read attempt; the new `inactive` counts from the last successful read."),
    ),
    changes=(declare_new_fields("7.2.0", "inactive"),),
    of="XINFO",
)
def xinfo_consumers(ctx: Context, args: Args) -> Reply:
    """Run XINFO CONSUMERS: reply with one map of details for each consumer of the group, sorted by name."""
    _update_seen_times(ctx, args[2])
    consumer_group = _require_stream(ctx, args[2]).groups.get(args[3])
    if consumer_group is None:
        raise no_such_group_error(args[2], args[3])
    return [_describe_consumer(consumer_group.consumers[name], ctx.now_ms) for name in sorted(consumer_group.consumers)]


def _describe_consumer(consumer: Consumer, now_ms: int) -> dict[bytes, Any]:
    """Return the XINFO CONSUMERS fields of one consumer."""
    active_ms = consumer.active_ms
    return {
        b"name": consumer.name,
        b"pending": len(consumer.pending),
        b"idle": max(0, now_ms - consumer.seen_ms),
        b"inactive": active_ms if active_ms == NEVER else max(0, now_ms - active_ms),
    }


@group.command(
    "XINFO GROUPS key",
    arity=3,
    flags=Flag.READONLY,
    keys=_KEY,
    since="5.0.0",
    summary="Describes the groups of a stream.",
    history=(("7.0.0", "Reports `entries-read` and `lag`."),),
    changes=(declare_new_fields("7.0.0", "entries-read lag"),),
    of="XINFO",
)
def xinfo_groups(ctx: Context, args: Args) -> Reply:
    """Run XINFO GROUPS: reply with each consumer group's name, counts, last delivered ID and lag, sorted by name."""
    stream = _require_stream(ctx, args[2])
    return [
        {
            b"name": name,
            b"consumers": len(consumer_group.consumers),
            b"pending": len(consumer_group.pending),
            b"last-delivered-id": format_id(consumer_group.last_id),
            b"entries-read": _get_entries_read(consumer_group),
            b"lag": stream.compute_lag(consumer_group),
        }
        for name, consumer_group in sorted(stream.groups.items())
    ]


def _get_entries_read(consumer_group: ConsumerGroup) -> int | None:
    """Return the group's `entries-read` counter, or None if it is unknown."""
    return None if consumer_group.entries_read == UNKNOWN else consumer_group.entries_read


@group.command(
    "XINFO STREAM key [FULL [COUNT count]]",
    arity=-3,
    flags=Flag.READONLY,
    keys=_KEY,
    since="5.0.0",
    summary="Describes a stream; FULL adds its entries, groups and consumers.",
    history=(
        ("6.0.0", "Accepts `FULL`."),
        ("7.0.0", "Reports `max-deleted-entry-id`, `entries-added`, `recorded-first-entry-id`, `entries-read` and `lag`."),
        ("7.2.0", "`seen-time` is the last read attempt; the new `active-time` is the last successful read."),
        (
            "8.6.0",
            "Reports `idmp-duration`, `idmp-maxsize`, `pids-tracked`, `iids-tracked`, `iids-added` and `iids-duplicates`.",
        ),
        ("8.8.0", "`FULL` reports a group's `nacked-count` if it is not zero."),
    ),
    changes=(
        declare_new_fields("7.0.0", "max-deleted-entry-id entries-added recorded-first-entry-id entries-read lag"),
        declare_new_fields("7.2.0", "active-time"),
        declare_new_fields("8.6.0", "idmp-duration idmp-maxsize pids-tracked iids-tracked iids-added iids-duplicates"),
        declare_new_fields("8.8.0", "nacked-count"),
    ),
    of="XINFO",
)
def xinfo_stream(ctx: Context, args: Args) -> Reply:
    """Run XINFO STREAM: reply with a map of the stream's length, IDs, group count, and first and last entry.

    FULL instead lists the entries, and the groups with their consumers and pending entries. COUNT limits each list of
    entries (0: all).
    """
    stream = _require_stream(ctx, args[2])
    if len(args) == 3:
        return {
            **_describe_stream(stream),
            **_describe_producers(ctx, stream),
            b"groups": len(stream.groups),
            b"first-entry": _encode_entry(stream, stream.first_valid_id()),
            b"last-entry": _encode_entry(stream, stream.last_valid_id()),
        }
    if len(args) not in (4, 6) or args[3].upper() != b"FULL":
        raise wrong_subcommand_error(args)
    _update_seen_times(ctx, args[2])
    count = _DEFAULT_FULL_COUNT
    if len(args) == 6:
        if args[4].upper() != b"COUNT":
            raise wrong_subcommand_error(args)
        count = parse_integer(args[5])
        if count < 0:
            count = _DEFAULT_FULL_COUNT
    groups = [
        _describe_group_in_full(ctx, stream, name, consumer_group, count)
        for name, consumer_group in sorted(stream.groups.items())
    ]
    encoded = encode_range(stream, 0, ID_MAX, count, False)
    return {**_describe_stream(stream), **_describe_producers(ctx, stream), b"entries": encoded, b"groups": groups}


def _describe_stream(stream: Stream) -> dict[bytes, Any]:
    """Return the XINFO STREAM fields that appear with and without FULL: the length, tree sizes, IDs and counters."""
    return {
        b"length": stream.length,
        b"radix-tree-keys": stream.node_count(),
        b"radix-tree-nodes": stream.count_radix_nodes(),
        b"last-generated-id": format_id(stream.last_id),
        b"max-deleted-entry-id": format_id(stream.max_deleted_id),
        b"entries-added": stream.entries_added,
        b"recorded-first-entry-id": format_id(stream.first_id),
    }


def _describe_producers(ctx: Context, stream: Stream) -> dict[bytes, int]:
    """Return the XINFO STREAM fields about deduplication (XADD IDMP): its limits and counters.

    A stream that has never used deduplication reports the limits that its first use would set.
    """
    tracker = create_producers(ctx) if stream.producers is None else stream.producers
    producers, messages = tracker.count_tracked(ctx.now_ms)
    return {
        b"idmp-duration": tracker.duration_s,
        b"idmp-maxsize": tracker.messages_max,
        b"pids-tracked": producers,
        b"iids-tracked": messages,
        b"iids-added": tracker.added,
        b"iids-duplicates": tracker.duplicates,
    }


def _encode_entry(stream: Stream, entry_id: int) -> EncodedArray | None:
    """Encode the entry `entry_id`, or return None if `stream` does not have it."""
    encoded = stream.encode_entry(entry_id)
    return None if encoded is None else EncodedArray(encoded)


def _describe_group_in_full(
    ctx: Context, stream: Stream, name: bytes, consumer_group: ConsumerGroup, count: int
) -> dict[bytes, Any]:
    """Return the XINFO STREAM FULL fields of one group, listing at most `count` pending entries (0: all).

    Unless a version is emulated, a `nacked-count` of 0 is left out, because older clients reject the field.
    """
    nacked_count = len(consumer_group.nack_consumer.pending)
    return {
        b"name": name,
        b"last-delivered-id": format_id(consumer_group.last_id),
        b"entries-read": _get_entries_read(consumer_group),
        b"lag": stream.compute_lag(consumer_group),
        b"pel-count": len(consumer_group.pending),
        **({b"nacked-count": nacked_count} if nacked_count or ctx.version else {}),
        b"pending": _describe_pending_entries(consumer_group, None, count),
        b"consumers": [
            _describe_consumer_in_full(consumer_group, consumer_group.consumers[consumer_name], count)
            for consumer_name in sorted(consumer_group.consumers)
        ],
    }


def _describe_consumer_in_full(consumer_group: ConsumerGroup, consumer: Consumer, count: int) -> dict[bytes, Any]:
    """Return the XINFO STREAM FULL fields of one consumer, listing at most `count` pending entries (0: all)."""
    return {
        b"name": consumer.name,
        b"seen-time": consumer.seen_ms,
        b"active-time": consumer.active_ms,
        b"pel-count": len(consumer.pending),
        b"pending": _describe_pending_entries(consumer_group, consumer, count),
    }


def _describe_pending_entries(consumer_group: ConsumerGroup, consumer: Consumer | None, count: int) -> list[Reply]:
    """Return up to `count` (0: all) pending entries of `consumer`, or of the whole group, as rows for XINFO STREAM FULL.

    A row holds the ID, the consumer's name if `consumer` is None, the delivery time and the delivery count.
    """
    rows: list[Reply] = []
    pending = consumer_group.pending if consumer is None else consumer.pending
    for entry_id in pending.list_ids(0, count or len(pending)):
        delivery = consumer_group.get_delivery(entry_id)
        if consumer is None:
            rows.append((format_id(entry_id), delivery.consumer_name, max(0, delivery.time_ms), delivery.deliveries))
        else:
            rows.append((format_id(entry_id), max(0, delivery.time_ms), delivery.deliveries))
    return rows


add_help(group, "XINFO", since="5.0.0")
