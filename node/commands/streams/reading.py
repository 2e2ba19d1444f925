"""Commands: XREAD and XREADGROUP. One that finds nothing waits (BLOCK): `serve` is what is then tried again."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct, field

from hashslot.node.commands.arguments import OptionReader
from hashslot.node.commands.streams.common import (
    encode_entry,
    encode_range,
    get_or_create_consumer,
    no_group_error,
    parse_stream_id,
    propagate_delivery,
    propagate_group_position,
)
from hashslot.node.engine.errors import SYNTAX, WRONG_TYPE, CommandError
from hashslot.node.engine.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.engine.resp import NULL_ARRAY, EncodedArray, NamedPairs, Reply, join_encoded_array
from hashslot.node.text.numbers import LLONG_MAX, parse_int
from hashslot.node.types.stream import Stream
from hashslot.node.types.stream_groups import Consumer, ConsumerGroup
from hashslot.node.types.stream_id import ID_MAX, format_id

if TYPE_CHECKING:
    from hashslot.node.commands.context import Context

group = CommandGroup("stream")

_ONLY_GROUP = "ERR The {} option is only supported by XREADGROUP. You called XREAD instead."
_MEANINGLESS_ID = (
    "ERR The {0} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by"
    " specifying a proper ID, or use the > ID to get new messages. The {0} ID would just return an empty result set."
)
_UNDELIVERED_NEEDS_GROUP = (
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option."
)

_RETRY_MS = 10
"""A client that claims what is not idle at all looks so often for it."""

UNDELIVERED_ID = ID_MAX
"""What XREADGROUP's ">" stands for: what the group was not given yet."""


class StreamReadRequest(Struct):
    """One XREAD or XREADGROUP. block_ms: None when it does not wait, 0 for as long as it takes; count: 0 for no limit.

    after: by key, entries with ids above it are wanted. args: the request with "$" made definite, to be run again.
    claim_ms: what has been pending for so long is claimed from its consumer; None when nothing is.
    """

    args: Args
    group: bytes | None = None
    consumer: bytes = b""
    count: int = 0
    block_ms: int | None = None
    claim_idle_ms: int | None = None
    no_ack: bool = False
    keys: list[bytes] = field(default_factory=list)
    after_ids: list[int] = field(default_factory=list)


def _parse_block_timeout_ms(text: bytes, now_ms: int) -> int:
    """The amount behind BLOCK. CommandError when it is none."""
    number = parse_int(text)
    if number is None:
        raise CommandError("ERR timeout is not an integer or out of range")
    if number < 0:
        raise CommandError("ERR timeout is negative")
    if number > LLONG_MAX - now_ms:
        raise CommandError("ERR timeout is out of range")
    return number


def _parse_min_idle_ms(text: bytes) -> int:
    """The amount behind CLAIM. CommandError when it is none."""
    number = parse_int(text)
    if number is None:
        raise CommandError("ERR min-idle-time is not an integer or out of range")
    if number < 0:
        raise CommandError("ERR min-idle-time must be a positive integer")
    return number


def _parse_request(ctx: Context, args: Args, grouped: bool) -> StreamReadRequest:
    reading = StreamReadRequest(args)
    first = _parse_options(ctx, reading, args, grouped)
    if not first:
        raise CommandError(SYNTAX)
    if grouped and reading.group is None:
        raise CommandError("ERR Missing GROUP option for XREADGROUP")
    half = (len(args) - first) // 2
    reading.keys = args[first : first + half]
    for at, key in enumerate(reading.keys, first + half):
        reading.after_ids.append(_resolve_start_id(ctx, reading, key, at))
    return reading


def _parse_options(ctx: Context, reading: StreamReadRequest, args: Args, grouped: bool) -> int:
    """Read what stands before the keys. Returns where the first key is, 0 when STREAMS is missing."""
    options = OptionReader(args, 1)
    for word in options:
        left = options.count_remaining()
        if word == b"BLOCK" and left:
            reading.block_ms = _parse_block_timeout_ms(options.next_value(), ctx.now_ms)
        elif word == b"COUNT" and left:
            reading.count = max(0, options.next_integer())
        elif word == b"STREAMS" and left:
            if left & 1:
                name, sign = ("xreadgroup", ">") if grouped else ("xread", "$")
                raise CommandError(
                    f"ERR Unbalanced '{name}' list of streams: for each stream key an ID or '{sign}' must be specified."
                )
            return len(args) - left
        elif word == b"GROUP" and left >= 2:
            if not grouped:
                raise CommandError(_ONLY_GROUP.format("GROUP"))
            reading.group, reading.consumer = options.next_value(), options.next_value()
        elif word == b"CLAIM" and left:
            if not grouped:
                raise CommandError(_ONLY_GROUP.format("CLAIM"))
            reading.claim_idle_ms = _parse_min_idle_ms(options.next_value())
        elif word == b"NOACK":
            if not grouped:
                raise CommandError(_ONLY_GROUP.format("NOACK"))
            reading.no_ack = True
        else:
            raise CommandError(SYNTAX)
    return 0


def _lookup_stream(ctx: Context, key: bytes, grouped: bool) -> Stream | None:
    """The stream at `key`. CommandError for another type, but not when a waiting XREAD is tried again."""
    found = ctx.read(key)
    if found is None or type(found) is Stream:
        return found
    if ctx.is_retry and not grouped:
        return None
    raise CommandError(WRONG_TYPE)


def _resolve_start_id(ctx: Context, reading: StreamReadRequest, key: bytes, at: int) -> int:
    """The id in the request at `at`. CommandError when it is none, or the group is missing."""
    grouped = reading.group is not None
    stream = _lookup_stream(ctx, key, grouped)
    if reading.group is not None and (stream is None or reading.group not in stream.groups):
        raise no_group_error(key, reading.group, " in XREADGROUP with GROUP option")
    text = reading.args[at]
    if text == b"$":
        if grouped:
            raise CommandError(_MEANINGLESS_ID.format("$"))
        last = 0 if stream is None else stream.last_id
        reading.args = [*reading.args[:at], format_id(last), *reading.args[at + 1 :]]
        return last
    if text == b"+":
        if grouped:
            raise CommandError(_MEANINGLESS_ID.format("+"))
        return stream.last_valid_id() - 1 if stream is not None and stream.length else 0
    if text == b">":
        if not grouped:
            raise CommandError(_UNDELIVERED_NEEDS_GROUP)
        return UNDELIVERED_ID
    return parse_stream_id(text)


# Serving --------------------------------------------------------------------------------------------------------------


def read_streams(ctx: Context, reading: StreamReadRequest) -> NamedPairs | None:
    """What there is to read now: entries by key, for those streams that have some; None when none has.

    Nothing is remembered between two tries: a client that waits can be served by the same call later.
    """
    found = NamedPairs()
    for key, after in zip(reading.keys, reading.after_ids, strict=True):
        stream = _lookup_stream(ctx, key, reading.group is not None)
        if stream is None:
            continue
        if reading.group is not None:
            shown = _read_for_group(ctx, reading, key, after)
        elif stream.length and stream.last_valid_id() > after:
            shown = encode_range(stream, after + 1, ID_MAX, reading.count)
        else:
            shown = None
        if shown is not None:
            found.append((key, shown))
    return found or None


def _read_for_group(ctx: Context, reading: StreamReadRequest, key: bytes, after: int) -> EncodedArray | list[Reply] | None:
    """One stream of an XREADGROUP: the consumer's history, or what its group was not given; None when there is none."""
    assert reading.group is not None
    stream = ctx.write_as(key, Stream)
    assert stream is not None
    group = stream.groups[reading.group]
    consumer, new = get_or_create_consumer(ctx, key, group, reading.consumer)
    names = [key, reading.group]
    if new and reading.no_ack:
        ctx.propagate(b"XGROUP", b"CREATECONSUMER", *names, consumer.name)
    if after != UNDELIVERED_ID:
        ctx.dirty += 1
        return _read_consumer_history(ctx, stream, group, consumer, after, reading.count)
    if reading.claim_idle_ms is not None:
        return _claim_and_read(ctx, reading, names, stream, group, consumer)
    if not stream.length or stream.last_valid_id() <= group.last_id:
        return None
    ctx.dirty += 1
    low, count = group.last_id + 1, reading.count
    shown = stream.render_range(low, ID_MAX, count, encode_entry)
    _deliver_new_entries(ctx, names, stream, group, consumer, stream.list_ids(low, ID_MAX, count), reading.no_ack)
    return join_encoded_array(shown)


def _claim_and_read(
    ctx: Context, reading: StreamReadRequest, names: Args, stream: Stream, group: ConsumerGroup, consumer: Consumer
) -> list[Reply] | None:
    """What others have had for long enough, then what the group was not given; how long idle, and how often given."""
    assert reading.claim_idle_ms is not None
    found: list[Reply] = []
    for number in group.pop_longest_idle(ctx.now_ms - reading.claim_idle_ms, reading.count, stream.__contains__):
        delivery = group.pending.entries[number]
        told = max(0, ctx.now_ms - delivery.reported_ms), delivery.count
        group.assign(number, consumer, ctx.now_ms, delivery.count + 1)
        propagate_delivery(ctx, names, group, format_id(number), delivery)
        found.append(_encode_entry_with_delivery(stream, number, *told))
    low, left = group.last_id + 1, reading.count - len(found)
    if stream.length and stream.last_valid_id() >= low and (left > 0 or not reading.count):
        numbers = stream.list_ids(low, ID_MAX, max(0, left))
        found += [_encode_entry_with_delivery(stream, number, 0, 0) for number in numbers]
        _deliver_new_entries(ctx, names, stream, group, consumer, numbers, reading.no_ack)
    if not found:
        return None
    consumer.active_ms = ctx.now_ms
    ctx.dirty += 1
    return found


def _encode_entry_with_delivery(stream: Stream, number: int, idle_ms: int, count: int) -> EncodedArray:
    """An entry as a reply to CLAIM shows it."""
    shown = stream.render_entry(number, encode_entry)
    assert shown is not None
    return EncodedArray(b"*4%b:%d\r\n:%d\r\n" % (shown[2:], idle_ms, count))


def _deliver_new_entries(
    ctx: Context,
    names: Args,
    stream: Stream,
    group: ConsumerGroup,
    consumer: Consumer,
    numbers: list[int],
    no_ack: bool,
) -> None:
    """Give new entries to a consumer, and tell replicas. names: the key's and the group's."""
    consumer.active_ms = ctx.now_ms
    told = ctx.node.is_propagating
    for number in numbers:
        stream.advance_group(group, number)
        if not no_ack:
            delivery = group.assign(number, consumer, ctx.now_ms, 1)
            if told:
                propagate_delivery(ctx, names, group, format_id(number), delivery)
    if told:
        propagate_group_position(ctx, names, group)


def _read_consumer_history(
    ctx: Context, stream: Stream, group: ConsumerGroup, consumer: Consumer, after: int, count: int
) -> list[Reply]:
    """What a consumer has not acknowledged, from behind `after` on. Each counts as delivered once more."""
    found: list[Reply] = []
    for number in consumer.pending.iter_ids_from(after + 1):
        shown = stream.render_entry(number, encode_entry)
        if shown is None:
            found.append([format_id(number), NULL_ARRAY])
        else:
            group.assign(number, consumer, ctx.now_ms, consumer.pending.entries[number].count + 1)
            found.append(EncodedArray(shown))
        if len(found) == count:
            break
    return found


def _read_or_block(ctx: Context, args: Args, grouped: bool) -> Reply:
    reading = _parse_request(ctx, args, grouped)
    found = read_streams(ctx, reading)
    if grouped and ctx.effects is None and ctx.dirty:
        ctx.propagate_nothing()
    if found is not None:
        return found
    if reading.block_ms is None:
        return NULL_ARRAY
    reply = ctx.block(reading.args, reading.keys, None if grouped else Stream, reading.block_ms, NULL_ARRAY)
    if reading.claim_idle_ms is not None:
        ctx.node.blocking.schedule_retry(ctx.client, _compute_next_claim_ms(ctx, reading, reading.claim_idle_ms))
    return reply


def _compute_next_claim_ms(ctx: Context, reading: StreamReadRequest, idle_ms: int) -> int:
    """When the first entry may have been idle for long enough, of those that are pending now or from now on."""
    times = [ctx.now_ms + max(idle_ms, _RETRY_MS)]
    for key in reading.keys:
        stream = _lookup_stream(ctx, key, True)
        if stream is not None and reading.group is not None:
            due = stream.groups[reading.group].peek_longest_idle(stream.__contains__)
            if due is not None:
                times.append(due[0] + idle_ms)
    return min(times)


@group.command(
    "XREAD [COUNT count] [BLOCK milliseconds] STREAMS <key [key ...] id [id ...]>",
    arity=-4,
    flags=Flag.READONLY | Flag.BLOCKING | Flag.MOVABLEKEYS,
    keys=(KeySpec("RO access", begin=1, keyword="STREAMS", last=-1, limit=2),),
    since="5.0.0",
    summary="Reads what came after an ID, from one stream or more. BLOCK waits while there is nothing.",
    complexity=(
        "O(N) per stream for N entries read: O(1) while COUNT keeps them few. An XADD pays O(M) for M clients that wait."
    ),
)
def xread(ctx: Context, args: Args) -> Reply:
    return _read_or_block(ctx, args, False)


@group.command(
    "XREADGROUP GROUP <group consumer> [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] [NOACK]"
    " STREAMS <key [key ...] id [id ...]>",
    arity=-7,
    flags=Flag.WRITE | Flag.BLOCKING | Flag.MOVABLEKEYS,
    keys=(KeySpec("RO access", begin=4, keyword="STREAMS", last=-1, limit=2),),
    since="5.0.0",
    summary="Delivers entries to a consumer: new ones, or again those it has not acknowledged. BLOCK waits for new ones.",
    complexity=(
        "O(M) per stream for M entries read: O(1) while COUNT keeps them few. An XADD pays O(N) for N clients that wait."
    ),
)
def xreadgroup(ctx: Context, args: Args) -> Reply:
    return _read_or_block(ctx, args, True)
