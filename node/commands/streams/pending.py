"""XACK and XPENDING, which remove and list the pending entries of a consumer group."""

from hashslot.node.commands.arguments import OptionReader
from hashslot.node.commands.streams.common import (
    lookup_group,
    no_group_error,
    parse_range_end,
    parse_range_start,
    parse_stream_id,
)
from hashslot.node.kernels.scalars import format_int
from hashslot.node.kernels.streams import format_id
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag
from hashslot.node.protocol.resp import NULL_ARRAY, EncodedArray, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.streams.groups import ConsumerGroup
from hashslot.node.types.streams.stream import Stream

group = CommandGroup("stream")


@group.command(
    "XACK key group id [id ...]",
    arity=-4,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_UPDATE,
    since="5.0.0",
    summary="Acknowledges entries, which removes them from a group's pending entries list.",
    complexity="O(1) per entry.",
)
def xack(ctx: Context, args: Args) -> Reply:
    """Run XACK: remove IDs from a group's pending entries list, and reply with how many were pending."""
    stream_and_group = lookup_group(ctx, args[1], args[2])
    if stream_and_group is None:
        return 0
    consumer_group: ConsumerGroup = stream_and_group[1]
    released: Int64 = 0
    for entry_id in [parse_stream_id(text) for text in args[3:]]:
        released += consumer_group.remove_pending(entry_id)
    ctx.dirty += released
    return released


@group.command(
    "XPENDING key group [[IDLE min-idle-time] start end count [consumer]]",
    arity=-3,
    flags=Flag.READONLY,
    keys=KEY_READ,
    hints=("nondeterministic_output",),
    since="5.0.0",
    summary="Shows a group's delivered but unacknowledged entries, as a summary or individually.",
    complexity=(
        "O(N) for N returned entries, so O(1) for a few; O(M) for M entries that IDLE examines. The summary is "
        "O(1) for a few consumers, otherwise O(N) for N consumers."
    ),
    history=(("6.2.0", "Accepts `IDLE` and exclusive bounds."),),
)
def xpending(ctx: Context, args: Args) -> Reply:
    """Run XPENDING: reply with a summary of a group's pending entries or, given a range, with one row per entry.

    A row holds the ID, the consumer, the idle time (-1 for an entry released by XNACK) and the delivery count.
    """
    if len(args) == 3:
        return _summarize_pending(_require_group(ctx, args))
    if not 6 <= len(args) <= 9:
        raise CommandError(SYNTAX)
    options: OptionReader = OptionReader(args, 3)
    min_idle_ms: Int64 = 0
    if options.peek() == b"IDLE":
        options.next_value()
        min_idle_ms = options.next_integer()
    start, end = options.next_value(), options.next_value()
    count = options.next_integer()
    low, high = parse_range_start(start), parse_range_end(end)
    consumer_group = _require_group(ctx, args)
    owner = consumer_group.consumers.get(options.next_value()) if options.count_remaining() else consumer_group
    if owner is None:
        return []
    row_count, rows = consumer_group.pending.encode_idle(owner.pending, low, high, count, ctx.now_ms, min_idle_ms)
    return EncodedArray(b"*%d\r\n%b" % (row_count, rows))


def _require_group(ctx: Context, args: Args) -> ConsumerGroup:
    """Return the group that `XPENDING key group` names, for reading. Raises: CommandError if it does not exist."""
    stream: Stream | None = ctx.read_as(args[1], Stream)
    consumer_group = None if stream is None else stream.groups.get(args[2])
    if consumer_group is None:
        raise no_group_error(args[1], args[2])
    return consumer_group


def _summarize_pending(consumer_group: ConsumerGroup) -> Reply:
    """Return the XPENDING summary: the number of pending entries, their first and last ID, and counts by consumer."""
    pending = consumer_group.pending
    if not len(pending):
        return [0, None, None, NULL_ARRAY]
    counts = [
        [name, format_int(len(consumer.pending))]
        for name, consumer in consumer_group.consumers.items()
        if len(consumer.pending)
    ]
    counts.sort()
    return [len(pending), format_id(pending.list_ids(0, 1)[0]), format_id(pending.last_id()), counts]
