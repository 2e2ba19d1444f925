"""XCLAIM and XAUTOCLAIM, which transfer pending entries between consumers, and XNACK, which releases them."""

from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.streams.common import (
    format_name,
    get_or_create_consumer,
    lookup_group,
    no_group_error,
    parse_leading_ids,
    parse_range_start,
    parse_stream_id,
    propagate_delivery,
    propagate_group_position,
    propagate_new_consumer,
)
from hashslot.node.kernels.scalars import to_upper
from hashslot.node.kernels.streams import format_id
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.changes import NewReply
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import KEY_UPDATE, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import EncodedArray, Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LONG_MAX
from hashslot.node.types.streams.groups import DELIVERIES_MAX, Consumer, ConsumerGroup
from hashslot.node.types.streams.pending_entries import ID_BATCH
from hashslot.node.types.streams.stream import Stream

group = CommandGroup("stream")

_ATTEMPTS_PER_ENTRY = 10
_AUTOCLAIM_COUNT_MAX = LONG_MAX // 16


def _require_group(ctx: Context, args: Args) -> tuple[Stream, ConsumerGroup]:
    """Return the stream and the group that the request `args` names. Raises: CommandError if either is missing."""
    stream_and_group = lookup_group(ctx, args[1], args[2])
    if stream_and_group is None:
        raise no_group_error(args[1], args[2])
    return stream_and_group


def _release_deleted_entry(
    ctx: Context, key_and_group: Args, consumer_group: ConsumerGroup, entry_id: int, id_text: bytes
) -> bool:
    """Drop `entry_id`, which no longer exists in the stream, from the group's pending entries list.

    Return whether it was pending. The removal is propagated as an XCLAIM, using `key_and_group` (the key and the
    group's name) and `id_text` (the formatted ID). For an entry without a consumer that XCLAIM would stand for XNACK, so
    XACK and the group's position are propagated instead.
    """
    delivery = consumer_group.pending.find(entry_id)
    if delivery is None:
        return False
    if delivery.consumer_name:
        propagate_delivery(ctx, key_and_group, consumer_group, id_text, delivery)
    else:
        ctx.propagate(b"XACK", *key_and_group, id_text)
        propagate_group_position(ctx, key_and_group, consumer_group)
    consumer_group.remove_pending(entry_id)
    ctx.dirty += 1
    return True


def _describe_claimed_entry(stream: Stream, entry_id: int, just_id: bool) -> Reply:
    """Return one claimed entry for the reply: the whole entry, or only its ID if `just_id` is set."""
    entry = None if just_id else stream.encode_entry(entry_id)
    return format_id(entry_id) if entry is None else EncodedArray(entry)


class ClaimOptions:
    """The options of XCLAIM or XAUTOCLAIM. `time_ms` is the delivery time to record; `retry_count` is -1 if absent."""

    def __init__(self, min_idle_ms: int, now_ms: int) -> None:
        """Start without any option."""
        self.min_idle_ms = max(0, min_idle_ms)
        self.time_ms = now_ms
        self.force = self.just_id = False
        self.retry_count = -1
        self.last_id = 0


def _parse_claim_options(ctx: Context, args: Args, first: int, options: ClaimOptions) -> None:
    """Parse the options of XCLAIM (IDLE, TIME, FORCE and so on) from `args[first]` on into `options`.

    A delivery time that is negative or in the future means now.
    """
    reader: OptionReader = OptionReader(args, first)
    for option in reader:
        if option == b"FORCE":
            options.force = True
        elif option == b"JUSTID":
            options.just_id = True
        elif option == b"IDLE" and reader.count_remaining():
            idle_ms = parse_integer(reader.next_value(), "ERR Invalid IDLE option argument for XCLAIM")
            options.time_ms = ctx.now_ms - idle_ms if 0 <= idle_ms <= ctx.now_ms else ctx.now_ms
        elif option == b"TIME" and reader.count_remaining():
            time_ms = parse_integer(reader.next_value(), "ERR Invalid TIME option argument for XCLAIM")
            options.time_ms = time_ms if 0 <= time_ms <= ctx.now_ms else ctx.now_ms
        elif option == b"RETRYCOUNT" and reader.count_remaining():
            options.retry_count = parse_integer(reader.next_value(), "ERR Invalid RETRYCOUNT option argument for XCLAIM")
        elif option == b"LASTID" and reader.count_remaining():
            options.last_id = parse_stream_id(reader.next_value())
        else:
            raise CommandError(f"ERR Unrecognized XCLAIM option '{format_name(args[reader.index - 1])}'")


def _is_propagated_nack(ctx: Context, args: Args, options: ClaimOptions) -> bool:
    """Return whether this XCLAIM is a replicated XNACK, which releases a pending entry from its consumer.

    Such an XCLAIM comes from this node's primary, with an empty consumer name and TIME 0 (see `propagate_delivery`).
    """
    return not args[3] and options.time_ms == 0 and ctx.client.is_primary


@group.command(
    "XCLAIM key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-time-milliseconds] [RETRYCOUNT count]"
    " [FORCE] [JUSTID] [LASTID lastid]",
    arity=-6,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_UPDATE,
    hints=("nondeterministic_output",),
    since="5.0.0",
    summary="Transfers pending entries to another consumer.",
    complexity="O(log N) for N pending entries of the group.",
)
def xclaim(ctx: Context, args: Args) -> Reply:
    """Run XCLAIM: give the consumer the listed pending entries that are idle long enough, and reply with them.

    Entries that were deleted from the stream are dropped from the pending entries list. Each change is propagated as a
    separate XCLAIM with explicit values.
    """
    stream: Stream
    consumer_group: ConsumerGroup
    stream, consumer_group = _require_group(ctx, args)
    min_idle_ms = parse_integer(args[4], "ERR Invalid min-idle-time argument for XCLAIM")
    options: ClaimOptions = ClaimOptions(min_idle_ms, ctx.now_ms)
    entry_ids = parse_leading_ids(args[5:])
    _parse_claim_options(ctx, args, 5 + len(entry_ids), options)
    must_propagate_last_id = options.last_id > consumer_group.last_id
    if must_propagate_last_id:
        consumer_group.last_id = options.last_id
    key_and_group = args[1:3]
    claimed: list[Reply] = []
    ctx.propagate_nothing()
    if _is_propagated_nack(ctx, args, options):
        for index, entry_id in enumerate(entry_ids):
            id_text = args[5 + index]
            delivery = consumer_group.nack(entry_id, max(0, options.retry_count))
            propagate_delivery(ctx, key_and_group, consumer_group, id_text, delivery)
            ctx.dirty += 1
        return []
    consumer, is_new = get_or_create_consumer(ctx, args[1], consumer_group, args[3])
    for index, entry_id in enumerate(entry_ids):
        id_text = args[5 + index]
        if entry_id not in stream:
            if _release_deleted_entry(ctx, key_and_group, consumer_group, entry_id, id_text):
                must_propagate_last_id = False
        elif _try_claim(ctx, key_and_group, consumer_group, consumer, entry_id, id_text, options):
            must_propagate_last_id = False
            claimed.append(_describe_claimed_entry(stream, entry_id, options.just_id))
    if is_new and not claimed:
        propagate_new_consumer(ctx, key_and_group, consumer)
    if must_propagate_last_id:
        propagate_group_position(ctx, key_and_group, consumer_group)
        ctx.dirty += 1
    return claimed


def _try_claim(
    ctx: Context,
    key_and_group: Args,
    consumer_group: ConsumerGroup,
    consumer: Consumer,
    entry_id: int,
    id_text: bytes,
    options: ClaimOptions,
) -> bool:
    """Assign the pending entry `entry_id` to `consumer` if it has been idle for long enough, and propagate that.

    Return whether it was claimed. The `options` decide its new delivery time and delivery count. With FORCE, an entry
    that is not pending is claimed too.
    """
    delivery = consumer_group.pending.find(entry_id)
    count = 1
    if delivery is not None:
        if options.min_idle_ms and ctx.now_ms - delivery.time_ms < options.min_idle_ms:
            return False
        count = delivery.deliveries
    elif not options.force:
        return False
    if options.retry_count >= 0:
        count = options.retry_count
    elif not options.just_id:
        count += 1
    delivery = consumer_group.assign(entry_id, consumer, options.time_ms, count)
    consumer.active_ms = ctx.now_ms
    propagate_delivery(ctx, key_and_group, consumer_group, id_text, delivery)
    ctx.dirty += 1
    return True


def _parse_autoclaim_options(args: Args, options: ClaimOptions) -> int:
    """Parse the options of XAUTOCLAIM into `options`, and return the COUNT."""
    count = 100
    reader: OptionReader = OptionReader(args, 6)
    for option in reader:
        if option == b"COUNT":
            count = parse_integer(reader.next_value(), "ERR COUNT must be > 0", 1, _AUTOCLAIM_COUNT_MAX)
        elif option == b"JUSTID":
            options.just_id = True
        else:
            raise CommandError(SYNTAX)
    return count


@group.command(
    "XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]",
    arity=-6,
    flags=Flag.WRITE | Flag.FAST,
    keys=(KeySpec("RW delete"),),
    hints=("nondeterministic_output",),
    since="6.2.0",
    summary="Scans for idle pending entries and transfers them to a consumer, a batch per call.",
    complexity="O(N) for a COUNT of N, so O(1) for a small one.",
    history=(("7.0.0", "The reply ends with the IDs of deleted entries that were dropped from the pending entries list."),),
    changes=(NewReply("7.0.0", lambda reply: reply[:2]),),
)
def xautoclaim(ctx: Context, args: Args) -> Reply:
    """Run XAUTOCLAIM: scan a group's pending entries from a start ID, and give the consumer up to COUNT idle ones.

    Examines at most 10 times COUNT entries. Replies with the next cursor, the claimed entries, and the IDs of pending
    entries that had been deleted from the stream.
    """
    min_idle_ms = parse_integer(args[4], "ERR Invalid min-idle-time argument for XAUTOCLAIM")
    options: ClaimOptions = ClaimOptions(min_idle_ms, ctx.now_ms)
    start = parse_range_start(args[5])
    count: Int64 = _parse_autoclaim_options(args, options)
    stream: Stream
    consumer_group: ConsumerGroup
    stream, consumer_group = _require_group(ctx, args)
    consumer, is_new = get_or_create_consumer(ctx, args[1], consumer_group, args[3])
    key_and_group = args[1:3]
    claimed: list[Reply] = []
    deleted_ids: list[bytes] = []
    attempts: Int64 = count * _ATTEMPTS_PER_ENTRY
    ctx.propagate_nothing()
    while True:
        batch_size: Int64 = min(attempts, count - len(claimed) - len(deleted_ids), ID_BATCH)
        entry_ids = consumer_group.pending.list_ids(start, batch_size + 1)
        is_at_end = len(entry_ids) <= batch_size
        start = 0 if is_at_end else entry_ids.pop()
        for entry_id in entry_ids:
            id_text = format_id(entry_id)
            if entry_id not in stream:
                _release_deleted_entry(ctx, key_and_group, consumer_group, entry_id, id_text)
                deleted_ids.append(id_text)
            elif _try_claim(ctx, key_and_group, consumer_group, consumer, entry_id, id_text, options):
                claimed.append(_describe_claimed_entry(stream, entry_id, options.just_id))
        attempts -= batch_size
        if is_at_end or not attempts or len(claimed) + len(deleted_ids) == count:
            break
    if is_new and not claimed:
        propagate_new_consumer(ctx, key_and_group, consumer)
    return [format_id(start), claimed, deleted_ids]


# XNACK ----------------------------------------------------------------------------------------------------------------

_NACK_MODES = (b"SILENT", b"FAIL", b"FATAL")


def _parse_nack_options(args: Args) -> tuple[list[int], int | None, bool]:
    """Parse the arguments after the mode of XNACK. Return the IDs, the RETRYCOUNT or None, and whether FORCE is given.

    Raises: CommandError if an argument is invalid.
    """
    entry_ids: list[int] = []
    count: int | None = None
    force = False
    options: OptionReader = OptionReader(args, 4)
    for option in options:
        if option == b"IDS" and options.count_remaining():
            id_count = parse_integer(options.next_value(), "ERR numids must be a positive integer", 1)
            id_texts = options.next_values(id_count, "ERR number of IDs doesn't match numids")
            entry_ids = [parse_stream_id(text) for text in id_texts]
        elif option == b"RETRYCOUNT" and options.count_remaining():
            count = options.next_integer()
            if count < 0:
                raise CommandError("ERR Invalid RETRYCOUNT value, must be >= 0")
        elif option == b"FORCE":
            force = True
        else:
            raise CommandError(f"ERR Unrecognized XNACK option '{format_name(args[options.index - 1])}'")
    if not entry_ids:
        raise CommandError("ERR syntax error, expected IDS keyword")
    return entry_ids, count, force


@group.command(
    "XNACK key group <SILENT | FAIL | FATAL> IDS <numids id [id ...]> [RETRYCOUNT count] [FORCE]",
    arity=-7,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_UPDATE,
    since="8.8.0",
    summary="Releases pending entries from their consumers, so that any consumer can claim them immediately.",
    complexity="O(1) per entry.",
)
def xnack(ctx: Context, args: Args) -> Reply:
    """Run XNACK: take pending entries from their consumers, so that any consumer can claim them at once.

    Replies with the number of entries released. The mode sets the delivery count: SILENT decrements it, FAIL keeps it,
    and FATAL sets it to the maximum. RETRYCOUNT overrides the mode.
    """
    stream: Stream
    consumer_group: ConsumerGroup
    stream, consumer_group = _require_group(ctx, args)
    mode = to_upper(args[3])
    if mode not in _NACK_MODES:
        raise CommandError("ERR mode must be SILENT, FAIL, or FATAL")
    entry_ids, count, force = _parse_nack_options(args)
    released_count = 0
    ctx.propagate_nothing()
    for entry_id in entry_ids:
        delivery = consumer_group.pending.find(entry_id)
        if delivery is None and not (force and entry_id in stream):
            continue
        deliveries = 0 if delivery is None else delivery.deliveries
        if count is not None:
            deliveries = count
        elif mode == b"FATAL":
            deliveries = DELIVERIES_MAX
        elif mode == b"SILENT":
            deliveries = max(0, deliveries - 1)
        propagate_delivery(ctx, args[1:3], consumer_group, format_id(entry_id), consumer_group.nack(entry_id, deliveries))
        released_count += 1
    ctx.dirty += released_count
    return released_count
