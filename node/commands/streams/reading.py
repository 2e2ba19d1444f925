"""XREAD and XREADGROUP. With BLOCK, a request that finds nothing is run again whenever one of its streams changes."""

from collections.abc import Iterable, Mapping, Sequence
from functools import partial

from hashslot.node.base.version import Releases
from hashslot.node.commands.arguments import OptionReader, parse_integer, parse_integer_timeout_ms
from hashslot.node.commands.streams.common import (
    INVALID_ID,
    encode_range,
    get_or_create_consumer,
    no_group_error,
    parse_stream_id,
    propagate_delivery,
    propagate_group_position,
    propagate_new_consumer,
)
from hashslot.node.commands.streams.reply_limit import ReplyLimit
from hashslot.node.engine.emulation import get_client_version
from hashslot.node.kernels.scalars import to_upper
from hashslot.node.kernels.streams import format_id
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.changes import NewOptions, NewUsage
from hashslot.node.protocol.errors import SYNTAX, WRONG_TYPE, CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import NULL_ARRAY, EncodedArray, NamedPairs, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.streams.groups import Consumer, ConsumerGroup
from hashslot.node.types.streams.ids import ID_MAX
from hashslot.node.types.streams.pending_entries import ID_BATCH, iter_pending_ids
from hashslot.node.types.streams.stream import Stream

group = CommandGroup("stream")

_ONLY_GROUP = "ERR The {} option is only supported by XREADGROUP. You called XREAD instead."
_MEANINGLESS_ID = (
    "ERR The {0} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by"
    " specifying a proper ID, or use the > ID to get new messages. The {0} ID would just return an empty result set."
)
_UNDELIVERED_NEEDS_GROUP = (
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option."
)

_AMBIGUOUS_STREAMS = "ERR A group or consumer that is called STREAMS needs GROUP as the first option"

_LIMIT_OPTIONS = NewOptions("8.10.0", "MAXCOUNT MAXSIZE")

_RETRY_MS = 10
"""The shortest polling interval for a blocked XREADGROUP with CLAIM; it applies when min-idle-time is lower."""

UNDELIVERED_ID = ID_MAX
"""Stands for XREADGROUP's ">": the entries that were never delivered to the group."""


class StreamReadRequest:
    """A parsed XREAD or XREADGROUP request.

    - `args` is the request with "$" replaced by an actual ID, to be run again after blocking.
    - `count` limits the entries per stream; 0 means no limit.
    - `limit` applies MAXCOUNT and MAXSIZE to this attempt, and is None without them.
    - `block_ms` is None if the request does not block, and 0 if it blocks without a timeout.
    - `claim_idle_ms` is the min-idle-time of the CLAIM option, or None without it.
    - `after_ids` holds, for each of `keys`, the ID after which to read.
    """

    def __init__(self, args: Args) -> None:
        """Start without any option or key."""
        self.args = args
        self.group: bytes | None = None
        self.consumer = b""
        self.count = 0
        self.limit: ReplyLimit | None = None
        self.block_ms: int | None = None
        self.claim_idle_ms: int | None = None
        self.no_ack = False
        self.keys: list[bytes] = []
        self.after_ids: list[int] = []


def _parse_min_idle_ms(text: bytes) -> int:
    """Parse the min-idle-time of the CLAIM option.

    Raises: CommandError if it is not an integer or is negative.
    """
    value = parse_integer(text, "ERR min-idle-time is not an integer or out of range")
    if value < 0:
        raise CommandError("ERR min-idle-time must be a positive integer")
    return value


def _parse_request(ctx: Context, args: Args, is_group_read: bool) -> StreamReadRequest:
    """Parse XREAD, or XREADGROUP if `is_group_read` is set, into its options, keys and the ID to read after in each."""
    request: StreamReadRequest = StreamReadRequest(args)
    first: Int64 = _parse_options(ctx, request, args, is_group_read)
    if is_group_read and request.group is None:
        raise CommandError("ERR Missing GROUP option for XREADGROUP")
    key_count: Int64 = (len(args) - first) // 2
    for index in range(first, first + key_count):
        request.keys.append(args[index])
        request.after_ids.append(_resolve_start_id(ctx, request, args[index], index + key_count))
    return request


def _parse_options(ctx: Context, request: StreamReadRequest, args: Args, is_group_read: bool) -> int:
    """Parse the options of XREAD, or of XREADGROUP if `is_group_read` is set, into `request`.

    Return the index in `args` of the first key.
    """
    max_count = max_size = 0
    options: OptionReader = OptionReader(args, 1)
    for option in options:
        if option == b"STREAMS" and options.count_remaining():
            if options.count_remaining() & 1:
                raise _build_unbalanced_error(is_group_read)
            if max_count or max_size:
                request.limit = _build_reply_limit(max_count, max_size, request.count)
            return options.index
        if option == b"COUNT":
            request.count = max(0, options.next_integer())
        elif option == b"BLOCK":
            request.block_ms = parse_integer_timeout_ms(options.next_value(), ctx.now_ms)
        elif option == b"MAXCOUNT":
            max_count = _parse_limit(option, options.next_value())
        elif option == b"MAXSIZE":
            max_size = _parse_limit(option, options.next_value())
        else:
            _parse_group_option(request, options, option, is_group_read)
    raise CommandError(SYNTAX)


def _parse_limit(option: bytes, text: bytes) -> int:
    """Parse the value of MAXCOUNT or MAXSIZE. Raises: CommandError unless it is a positive integer."""
    limit = parse_integer(text)
    if limit <= 0:
        raise CommandError(f"ERR {option.decode()} must be a positive integer")
    return limit


def _parse_group_option(request: StreamReadRequest, options: OptionReader, option: bytes, is_group_read: bool) -> None:
    """Parse the `option` GROUP, CLAIM or NOACK that `options` has just returned into `request`.

    Raises: CommandError for another `option`, or unless `is_group_read`.
    """
    if option == b"GROUP":
        is_first = options.index == 2
        request.group = options.next_value()
        request.consumer = options.next_value()
        if is_group_read and not is_first and b"STREAMS" in (to_upper(request.group), to_upper(request.consumer)):
            raise CommandError(_AMBIGUOUS_STREAMS)  # The key spec would find other keys, for ACLs and for routing.
    elif option == b"CLAIM":
        text = options.next_value()
        if is_group_read:
            request.claim_idle_ms = _parse_min_idle_ms(text)
    elif option == b"NOACK":
        request.no_ack = True
    else:
        raise CommandError(SYNTAX)
    if not is_group_read:
        raise CommandError(_ONLY_GROUP.format(option.decode()))


def _build_unbalanced_error(is_group_read: bool) -> CommandError:
    """Return the error for an odd number of arguments after STREAMS."""
    name, sign = ("xreadgroup", ">") if is_group_read else ("xread", "$")
    return CommandError(f"ERR Unbalanced '{name}' list of streams: for each stream key an ID or '{sign}' must be specified.")


def _build_reply_limit(max_count: int, max_size: int, count: int) -> ReplyLimit:
    """Return the limit that MAXCOUNT and MAXSIZE set (0 if absent). Raises: CommandError if MAXCOUNT is below `count`."""
    if 0 < max_count < count:
        raise CommandError("ERR MAXCOUNT must be greater than or equal to COUNT")
    return ReplyLimit(max_count, max_size)


def _lookup_stream(ctx: Context, key: bytes, is_group_read: bool) -> Stream | None:
    """Return the stream at `key` for XREAD or (`is_group_read`) XREADGROUP, or None if the key does not exist.

    Raises: CommandError if the key holds another type. The retry of a blocked XREAD gets None instead.
    """
    value = ctx.read(key)
    if value is None or type(value) is Stream:
        return value
    if ctx.is_retry and not is_group_read:
        return None
    raise CommandError(WRONG_TYPE)


def _resolve_start_id(ctx: Context, request: StreamReadRequest, key: bytes, index: int) -> int:
    """Return the ID after which XREAD or XREADGROUP reads the stream at `key`, given in `request.args[index]`.

    "$" gives the stream's last ID, "+" the ID just before its last entry, and ">" the marker `UNDELIVERED_ID`. Replaces
    "$" in `request.args` with the actual ID, so that a retry after blocking sees new entries.

    Raises: CommandError if the ID is invalid for this command or the consumer group does not exist.
    """
    is_group_read = request.group is not None
    stream = _lookup_stream(ctx, key, is_group_read)
    if request.group is not None and (stream is None or request.group not in stream.groups):
        raise no_group_error(key, request.group, " in XREADGROUP with GROUP option")
    text: bytes = request.args[index]
    if text == b"$":
        if is_group_read:
            raise CommandError(_MEANINGLESS_ID.format("$"))
        last = 0 if stream is None else stream.last_id
        request.args = request.args[:]
        request.args[index] = format_id(last)
        return last
    if text == b"+":
        if is_group_read:
            raise CommandError(_MEANINGLESS_ID.format("+"))
        return stream.last_valid_id() - 1 if stream is not None and stream.length else 0
    if text == b">":
        if not is_group_read:
            raise CommandError(_UNDELIVERED_NEEDS_GROUP)
        return UNDELIVERED_ID
    return parse_stream_id(text)


# Reading --------------------------------------------------------------------------------------------------------------


def _read_streams(ctx: Context, request: StreamReadRequest) -> list[tuple[bytes, Reply]]:
    """Try an XREAD or XREADGROUP `request` once, and return (key, entries) pairs.

    Streams with nothing to deliver are left out. So are those after the one in which MAXCOUNT or MAXSIZE is reached.
    """
    results: list[tuple[bytes, Reply]] = []
    for index in range(len(request.keys)):
        key, after_id = request.keys[index], request.after_ids[index]
        stream = _lookup_stream(ctx, key, request.group is not None)
        if stream is None:
            continue
        if request.group is not None:
            encoded = _read_for_group(ctx, request, key, after_id)
        elif stream.has_entries_after(after_id):
            low = after_id + 1
            encoded = encode_range(stream, low, ID_MAX, _limit_count(request, stream, low, request.count), False)
        else:
            encoded = None
        if encoded is not None:
            results.append((key, encoded))
            if request.limit is not None:
                request.limit.add_stream(key)
                if request.limit.is_reached:
                    break
    return results


def _limit_count(request: StreamReadRequest, stream: Stream, low: int, count: int) -> int:
    """Return how many entries of `stream` to read from the ID `low` on: `count`, lowered to fit MAXCOUNT and MAXSIZE.

    A `count` of 0 means all entries. The stream must have an entry from `low` on, and the reply must not be full yet.
    """
    return count if request.limit is None else request.limit.admit_range(stream, low, count)


def _read_for_group(ctx: Context, request: StreamReadRequest, key: bytes, after_id: int) -> Reply:
    """Deliver entries of the stream at `key` to the consumer of an XREADGROUP `request`, and return them.

    If `after_id` is `UNDELIVERED_ID` (the ID ">"), they are the group's new entries, and None means that there is
    nothing to deliver. Otherwise they are the consumer's pending entries after `after_id`.
    """
    assert request.group is not None
    stream: Stream | None = ctx.write_as(key, Stream)
    assert stream is not None
    group: ConsumerGroup = stream.groups[request.group]
    consumer, is_new = get_or_create_consumer(ctx, key, group, request.consumer)
    key_and_group = [key, request.group]
    has_new_entries = stream.has_entries_after(group.last_id)
    reads_history = after_id != UNDELIVERED_ID
    if is_new and (request.no_ack or reads_history or not has_new_entries):
        propagate_new_consumer(ctx, key_and_group, consumer)
    if reads_history:
        ctx.dirty += 1
        return _read_consumer_history(ctx, request, key_and_group, stream, group, consumer, after_id)
    if request.claim_idle_ms is not None:
        return _claim_and_read(ctx, request, key_and_group, stream, group, consumer)
    if not has_new_entries:
        return None
    ctx.dirty += 1
    low = group.last_id + 1
    count = _limit_count(request, stream, low, request.count)
    encoded = encode_range(stream, low, ID_MAX, count, False)
    _deliver_new_entries(ctx, key_and_group, stream, group, consumer, count, request.no_ack)
    return encoded


def _claim_and_read(
    ctx: Context, request: StreamReadRequest, key_and_group: Args, stream: Stream, group: ConsumerGroup, consumer: Consumer
) -> list[Reply] | None:
    """Serve XREADGROUP's CLAIM option for one stream: give `consumer` the idle pending entries, then new entries.

    Return at most COUNT entries, each with its idle time and delivery count, or None if there are none. `key_and_group`
    holds the key and the group's name, for propagation.
    """
    assert request.claim_idle_ms is not None
    results: list[Reply] = []
    admit = None if request.limit is None else partial(request.limit.admit_entry, stream)
    latest_ms = ctx.now_ms - request.claim_idle_ms
    idle_ids, deleted_ids = group.pop_longest_idle(latest_ms, request.count, stream.__contains__, admit)
    if deleted_ids and get_client_version(ctx) is None:
        _drop_deleted_entries(ctx, key_and_group, group, deleted_ids)
    for entry_id in idle_ids:
        delivery = group.get_delivery(entry_id)
        idle_ms, count = max(0, ctx.now_ms - delivery.reported_ms), delivery.deliveries
        delivery = group.assign(entry_id, consumer, ctx.now_ms, count + 1)
        propagate_delivery(ctx, key_and_group, group, format_id(entry_id), delivery)
        results.append(_encode_entry_with_delivery(stream, entry_id, idle_ms, count))
    low = group.last_id + 1
    remaining = request.count - len(results)
    has_room = (remaining > 0 or not request.count) and not (request.limit is not None and request.limit.is_reached)
    if has_room and stream.has_entries_after(group.last_id):
        entry_ids = stream.list_ids(low, _limit_count(request, stream, low, max(0, remaining)))
        results += [_encode_entry_with_delivery(stream, entry_id, 0, 0) for entry_id in entry_ids]
        _deliver_new_entries(ctx, key_and_group, stream, group, consumer, len(entry_ids), request.no_ack)
    if not results:
        return None
    consumer.active_ms = ctx.now_ms
    ctx.dirty += 1
    return results


def _drop_deleted_entries(ctx: Context, key_and_group: Args, group: ConsumerGroup, entry_ids: list[int]) -> None:
    """Remove the pending `entry_ids`, which have left the stream, from `group`, as XAUTOCLAIM does."""
    for entry_id in entry_ids:
        group.remove_pending(entry_id)
        ctx.propagate(b"XACK", *key_and_group, format_id(entry_id))
        ctx.dirty += 1


def _encode_entry_with_delivery(stream: Stream, entry_id: int, idle_ms: int, count: int) -> EncodedArray:
    """Encode an entry for the reply to XREADGROUP CLAIM: ID, fields, idle time and delivery `count`."""
    encoded = stream.encode_entry(entry_id)
    assert encoded is not None
    return EncodedArray(b"*4%b:%d\r\n:%d\r\n" % (encoded[2:], idle_ms, count))


def _deliver_new_entries(
    ctx: Context,
    key_and_group: Args,
    stream: Stream,
    group: ConsumerGroup,
    consumer: Consumer,
    count: int,
    no_ack: bool,
) -> None:
    """Record that XREADGROUP has delivered the next `count` entries (0: all) to `consumer`, and propagate that.

    Advances the group's last delivered ID and, unless `no_ack` is set, makes the entries pending for the consumer.
    `key_and_group` holds the stream's key and the group's name.
    """
    consumer.active_ms = ctx.now_ms
    if no_ack:  # The group never gets these entries again.
        ctx.hand_out()
    missing: Int64 = count or stream.length
    while missing and stream.has_entries_after(group.last_id):
        for entry_id in stream.list_ids(group.last_id + 1, min(missing, ID_BATCH)):
            missing -= 1
            stream.advance_group(group, entry_id)
            if not no_ack:
                delivery = group.assign(entry_id, consumer, ctx.now_ms, 1)
                if ctx.is_propagating:
                    propagate_delivery(ctx, key_and_group, group, format_id(entry_id), delivery)
    if ctx.is_propagating:
        propagate_group_position(ctx, key_and_group, group)


def _read_consumer_history(
    ctx: Context,
    request: StreamReadRequest,
    key_and_group: Args,
    stream: Stream,
    group: ConsumerGroup,
    consumer: Consumer,
    after_id: int,
) -> list[Reply]:
    """Return the consumer's pending entries after `after_id`, within the limits of `request`, and redeliver them.

    An entry that was deleted from the stream is returned as its ID and nil.
    """
    results: list[Reply] = []
    for entry_id in _list_history_ids(request, consumer, after_id):
        if request.limit is not None and not request.limit.admit_entry(stream, entry_id):
            break
        encoded = stream.encode_entry(entry_id)
        if encoded is None:
            results.append([format_id(entry_id), NULL_ARRAY])
        else:
            delivery = group.assign(entry_id, consumer, ctx.now_ms, group.get_delivery(entry_id).deliveries + 1)
            propagate_delivery(ctx, key_and_group, group, format_id(entry_id), delivery)
            results.append(EncodedArray(encoded))
    return results


def _list_history_ids(request: StreamReadRequest, consumer: Consumer, after_id: int) -> Iterable[int]:
    """Return the consumer's pending IDs after `after_id`, up to COUNT. Without COUNT, another limit may end the reply."""
    if request.count:
        return consumer.pending.list_ids(after_id + 1, request.count)
    return iter_pending_ids(consumer.pending, after_id + 1)


def _read_or_block(ctx: Context, args: Args, is_group_read: bool) -> Reply:
    """Run XREAD, or XREADGROUP if `is_group_read` is set, and reply with the available entries by key.

    If there are none, block if BLOCK is given, and otherwise reply nil.
    """
    request = _parse_request(ctx, args, is_group_read)
    results = _read_streams(ctx, request)
    if is_group_read and ctx.effects is None and ctx.dirty:
        ctx.propagate_nothing()
    if results:
        return NamedPairs(results)
    if request.block_ms is None:
        return NULL_ARRAY
    kind = None if is_group_read else Stream
    retry_at_ms = None if request.claim_idle_ms is None else _compute_next_claim_ms(ctx, request, request.claim_idle_ms)
    return ctx.block(request.args, request.keys, kind, request.block_ms, NULL_ARRAY, retry_at_ms)


def _compute_next_claim_ms(ctx: Context, request: StreamReadRequest, idle_ms: int) -> int:
    """Return the Unix time in ms at which a blocked XREADGROUP with CLAIM should be retried.

    That is the earliest time at which a current or future pending entry can have been idle for `idle_ms`.
    """
    times = [ctx.now_ms + max(idle_ms, _RETRY_MS)]
    for key in request.keys:
        stream = _lookup_stream(ctx, key, True)
        if stream is not None and request.group is not None:
            due = stream.groups[request.group].peek_longest_idle()
            if due is not None:
                times.append(due[0] + idle_ms)
    return min(times)


def _reads_last_entry(used: Mapping[str, Sequence[bytes]]) -> bool:
    """Return whether an ID among the `used` arguments of XREAD is "+"."""
    return b"+" in used.get("id", ())


@group.command(
    "XREAD [COUNT count] [MAXCOUNT maxcount] [MAXSIZE maxsize] [BLOCK milliseconds] STREAMS <key [key ...] id [id ...]>",
    arity=-4,
    flags=Flag.READONLY | Flag.BLOCKING | Flag.MOVABLEKEYS,
    keys=(KeySpec("RO access", begin=1, keyword="STREAMS", last=-1, limit=2),),
    since="5.0.0",
    changes=(
        NewUsage(Releases("7.4.0", valkey="8.0.0"), _reads_last_entry, INVALID_ID, marker="+"),
        _LIMIT_OPTIONS,
    ),
    summary="Reads the entries after an ID from one or more streams. BLOCK waits for new entries.",
    complexity=(
        "O(N) per stream for N returned entries, so O(1) with a small COUNT. Each XADD costs O(M) for M blocked clients."
    ),
)
def xread(ctx: Context, args: Args) -> Reply:
    """Run XREAD: reply with each stream's entries after a given ID. BLOCK waits if there are none."""
    return _read_or_block(ctx, args, False)


@group.command(
    "XREADGROUP GROUP <group consumer> [COUNT count] [MAXCOUNT maxcount] [MAXSIZE maxsize] [BLOCK milliseconds]"
    " [CLAIM min-idle-time] [NOACK] STREAMS <key [key ...] id [id ...]>",
    arity=-7,
    flags=Flag.WRITE | Flag.BLOCKING | Flag.MOVABLEKEYS,
    keys=(KeySpec("RO access", begin=4, keyword="STREAMS", last=-1, limit=2),),
    since="5.0.0",
    changes=(NewOptions("8.4.0", "CLAIM"), _LIMIT_OPTIONS),
    summary="Delivers new entries to a consumer, or redelivers its pending ones. BLOCK waits for new entries.",
    complexity=(
        "O(M) per stream for M returned entries, so O(1) with a small COUNT. Each XADD costs O(N) for N blocked clients."
    ),
)
def xreadgroup(ctx: Context, args: Args) -> Reply:
    """Run XREADGROUP: deliver new entries (">") to a group's consumer, or redeliver its pending entries."""
    return _read_or_block(ctx, args, True)
