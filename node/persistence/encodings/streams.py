"""Streams: written as types 19 (Redis 7.0) and 21 (7.2), read from these and from 15 (5.0).

All hold the nodes as listpacks under their first ids, then the counters, then the groups. 19 added the first id,
the highest deleted one, the number of entries ever added and the groups' entries read; 21 a consumer's active time. As
19 is read by more servers, 21 is written only where that time would be lost.

26 (Redis 8.6) adds what is remembered of producers, 27 (8.8) entries that a consumer has given back, in the order in which
that was. They are written where they would be lost. For who reads no more than 7.2 writes, what was given back is pending
for a consumer without a name, and was delivered at time 0, so that XAUTOCLAIM finds it; and is read from that.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterator

from hashslot.node.persistence.encodings.base import RdbEncoding, RemainingItems, ValueChunks, ValueLoader
from hashslot.node.persistence.errors import RdbError
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.primitives import RdbCursor, encode_length, encode_string
from hashslot.node.types.stream import Stream
from hashslot.node.types.stream_groups import UNKNOWN, Consumer, ConsumerGroup
from hashslot.node.types.stream_id import MS_SHIFT, SEQUENCE_MASK
from hashslot.node.types.stream_node import StreamNode
from hashslot.node.types.stream_producers import Producers

TAG_STREAM_5 = 15
TAG_STREAM_7 = 19
TAG_STREAM_7_2 = 21
TAG_STREAM_8_6 = 26
TAG_STREAM_8_8 = 27

_VERSION_WITH_ACTIVE_TIME = 11
_CHUNK_BYTES = 32 * 1024
_ID_BYTES = 16
_NODES_PER_STEP, _TRAILER_PARTS_PER_CHUNK = 4, 512


# Reading --------------------------------------------------------------------------------------------------------------


class _PartialStream:
    """A stream half read. steps: what is still to be read; each step is whole or not at all."""

    __slots__ = ("group", "pending", "remaining", "step", "stream", "tag")

    def __init__(self, tag: int) -> None:
        self.tag = tag
        self.stream = Stream()
        self.step: Callable[[_PartialStream, RdbCursor], None] | None = _read_node_count
        self.remaining: list[int] = []
        """How many are left of: groups, of the group deliveries or consumers, of the consumer entries."""
        self.group = ConsumerGroup(0)
        self.pending: dict[int, tuple[int, int]] = {}
        """The group's deliveries that no consumer has claimed yet: time and count."""


def _make_loader(tag: int) -> ValueLoader:
    def load(cursor: RdbCursor) -> Stream:
        partial = cursor.partial_value
        if not isinstance(partial, _PartialStream):
            partial = cursor.partial_value = _PartialStream(tag)
        while partial.step is not None:
            partial.step(partial, cursor)
            cursor.commit()
        return partial.stream

    return load


def _read_id(cursor: RdbCursor) -> int:
    ms = cursor.read_length()
    return ms << MS_SHIFT | cursor.read_length()


def _read_time(cursor: RdbCursor) -> int:
    return int.from_bytes(cursor.read_bytes(8), "little", signed=True)


def _read_node_count(partial: _PartialStream, cursor: RdbCursor) -> None:
    partial.remaining = [cursor.read_length()]
    partial.step = _read_node


def _read_node(partial: _PartialStream, cursor: RdbCursor) -> None:
    if not partial.remaining[0]:
        partial.step = _read_counters
        return
    key = cursor.read_string()
    packed = cursor.read_string()
    if len(key) != _ID_BYTES:
        raise RdbError("stream: a node's key is no id")
    node = StreamNode.from_listpack(int.from_bytes(key, "big"), packed)
    stream = partial.stream
    if stream.last_stored_id() >= node.first:
        raise RdbError("stream: its nodes are not in order")
    stream.load_node(node)
    partial.remaining[0] -= 1


def _read_counters(partial: _PartialStream, cursor: RdbCursor) -> None:
    stream = partial.stream
    stream.length = cursor.read_length()
    stream.last_id = _read_id(cursor)
    if stream.length != sum(node.count for node in stream.nodes()):
        raise RdbError("stream: its length is not that of its nodes")
    if partial.tag == TAG_STREAM_5:
        stream.entries_added = stream.length
        stream.first_id = stream.first_valid_id()
    else:
        stream.first_id = _read_id(cursor)
        stream.max_deleted_id = _read_id(cursor)
        stream.entries_added = cursor.read_length()
    partial.remaining = [cursor.read_length()]
    partial.step = _read_group


def _read_group(partial: _PartialStream, cursor: RdbCursor) -> None:
    if not partial.remaining[0]:
        partial.step = _read_producers if partial.tag >= TAG_STREAM_8_6 else None
        return
    stream = partial.stream
    name = cursor.read_string()
    if name in stream.groups:
        raise RdbError("stream: two groups of one name")
    last_id = _read_id(cursor)
    if partial.tag == TAG_STREAM_5:
        entries_read = stream.estimate_entries_read(last_id)
    else:
        entries_read = cursor.read_length()
        if entries_read > SEQUENCE_MASK >> 1:
            entries_read = UNKNOWN
    partial.remaining = [partial.remaining[0] - 1, cursor.read_length()]
    partial.group = stream.groups[name] = ConsumerGroup(last_id, entries_read)
    partial.pending = {}
    partial.step = _read_group_pending_entry


def _read_group_pending_entry(partial: _PartialStream, cursor: RdbCursor) -> None:
    if not partial.remaining[1]:
        partial.remaining[1] = cursor.read_length()
        partial.step = _read_consumer
        return
    number = int.from_bytes(cursor.read_bytes(_ID_BYTES), "big")
    time_ms = _read_time(cursor)
    count = cursor.read_length()
    if number in partial.pending:
        raise RdbError("stream: an entry is pending twice in one group")
    partial.pending[number] = time_ms, count
    partial.remaining[1] -= 1


def _read_consumer(partial: _PartialStream, cursor: RdbCursor) -> None:
    if not partial.remaining[1]:
        if partial.tag == TAG_STREAM_8_8:
            _read_released_entries(partial, cursor)
        if partial.pending:
            raise RdbError("stream: an entry is pending for no consumer")
        _drop_placeholder_consumer(partial.group)
        partial.step = _read_group
        return
    name = cursor.read_string()
    if name in partial.group.consumers:
        raise RdbError("stream: two consumers of one name")
    seen_ms = _read_time(cursor)
    active_ms = _read_time(cursor) if partial.tag >= TAG_STREAM_7_2 else seen_ms
    partial.remaining = [partial.remaining[0], partial.remaining[1] - 1, cursor.read_length()]
    partial.group.consumers[name] = Consumer(name, seen_ms, active_ms)
    partial.step = _read_consumer_pending_entry


def _read_consumer_pending_entry(partial: _PartialStream, cursor: RdbCursor) -> None:
    if not partial.remaining[2]:
        partial.step = _read_consumer
        return
    number = int.from_bytes(cursor.read_bytes(_ID_BYTES), "big")
    delivery = partial.pending.pop(number, None)
    if delivery is None:
        raise RdbError("stream: a consumer has an entry that its group has not, or that another has")
    group = partial.group
    consumer = group.consumers[next(reversed(group.consumers))]
    if consumer.name or delivery[0]:
        group.assign(number, consumer, *delivery)
    else:
        group.nack(number, delivery[1])
    partial.remaining[2] -= 1


def _drop_placeholder_consumer(group: ConsumerGroup) -> None:
    """The consumer without a name is gone if it only stood for nobody."""
    stand_in = group.consumers.get(b"")
    if stand_in is not None and not stand_in.seen_ms and not len(stand_in.pending) and len(group.nack_consumer.pending):
        del group.consumers[b""]


def _read_released_entries(partial: _PartialStream, cursor: RdbCursor) -> None:
    numbers = [int.from_bytes(cursor.read_bytes(_ID_BYTES), "big") for _ in range(cursor.read_length())]
    for number in numbers:
        delivery = partial.pending.pop(number, None)
        if delivery is None:
            raise RdbError("stream: an entry was given back that is not pending")
        partial.group.nack(number, delivery[1])


def _read_producers(partial: _PartialStream, cursor: RdbCursor) -> None:
    """For how long and how many entries are remembered, then for each producer its entries, then two counters."""
    producers = Producers(cursor.read_length(), cursor.read_length())
    for _ in range(cursor.read_length()):
        messages = producers.by_name[cursor.read_string()] = OrderedDict()
        for _ in range(cursor.read_length()):
            message = cursor.read_string()
            messages[message] = _read_id(cursor)
    producers.added, producers.duplicates = cursor.read_length(), cursor.read_length()
    if not producers.is_unused:
        partial.stream.producers = producers
    partial.step = None


# Writing --------------------------------------------------------------------------------------------------------------


def _encode_id(number: int) -> bytes:
    return encode_length(number >> MS_SHIFT) + encode_length(number & SEQUENCE_MASK)


def _encode_time(time_ms: int) -> bytes:
    return time_ms.to_bytes(8, "little", signed=True)


def _choose_tag(stream: Stream, options: SaveOptions) -> int:
    """The oldest type that has all there is to the stream; for replicas of other kinds (not `old`) none that is newer than
    what they all read."""
    if options.version < _VERSION_WITH_ACTIVE_TIME:
        return TAG_STREAM_7
    if options.legacy_values and any(len(group.nack_consumer.pending) for group in stream.groups.values()):
        return TAG_STREAM_8_8
    if options.legacy_values and stream.producers is not None:
        return TAG_STREAM_8_6
    consumers = (one for group in stream.groups.values() for one in group.consumers.values())
    return TAG_STREAM_7_2 if any(one.active_ms != one.seen_ms for one in consumers) else TAG_STREAM_7


def _encode_body(stream: Stream, tag: int, options: SaveOptions) -> Iterator[bytes]:
    """The body in small parts."""
    nodes = stream.nodes()
    yield encode_length(len(nodes))
    for node in nodes:
        yield from _encode_node(node, options.compress)
    yield from _encode_trailer(stream, tag, options)


def _encode_node(node: StreamNode, compress: bool) -> tuple[bytes, bytes]:
    return encode_string(node.first.to_bytes(_ID_BYTES, "big"), False), encode_string(node.to_listpack(), compress)


def _encode_trailer(stream: Stream, tag: int, options: SaveOptions) -> Iterator[bytes]:
    """What stands behind the nodes."""
    yield encode_length(stream.length) + _encode_id(stream.last_id) + _encode_id(stream.first_id)
    yield _encode_id(stream.max_deleted_id) + encode_length(stream.entries_added)
    yield encode_length(len(stream.groups))
    for name in sorted(stream.groups):
        yield from _encode_group(name, stream.groups[name], tag, options)
    if tag >= TAG_STREAM_8_6:
        yield from _encode_producers(stream.producers or Producers(), options)


def _encode_producers(found: Producers, options: SaveOptions) -> Iterator[bytes]:
    yield encode_length(found.duration_s) + encode_length(found.messages_max) + encode_length(len(found.by_name))
    for name, messages in found.by_name.items():
        yield encode_string(name, options.compress) + encode_length(len(messages))
        for message, number in messages.items():
            yield encode_string(message, options.compress) + _encode_id(number)
    yield encode_length(found.added) + encode_length(found.duplicates)


def _encode_group(name: bytes, group: ConsumerGroup, tag: int, options: SaveOptions) -> Iterator[bytes]:
    yield encode_string(name, options.compress) + _encode_id(group.last_id)
    yield encode_length(group.entries_read & SEQUENCE_MASK) + encode_length(len(group.pending))
    for number in group.pending.iter_ids_from(0):
        delivery = group.pending.entries[number]
        yield number.to_bytes(_ID_BYTES, "big") + _encode_time(delivery.reported_ms) + encode_length(delivery.count)
    given_back = group.list_nacked_ids()
    consumers = group.consumers
    if given_back and tag < TAG_STREAM_8_8:
        consumers = {b"": group.nack_consumer, **consumers}
    yield encode_length(len(consumers))
    for consumer_name in sorted(consumers):
        consumer = consumers[consumer_name]
        yield encode_string(consumer_name, options.compress) + _encode_time(consumer.seen_ms)
        if tag >= TAG_STREAM_7_2:
            yield _encode_time(consumer.active_ms)
        numbers = list(consumer.pending.iter_ids_from(0))
        if not consumer_name and consumer is not group.nack_consumer and tag < TAG_STREAM_8_8:
            numbers = sorted(numbers + given_back)
        yield encode_length(len(numbers))
        for number in numbers:
            yield number.to_bytes(_ID_BYTES, "big")
    if tag == TAG_STREAM_8_8:
        yield encode_length(len(given_back)) + b"".join(number.to_bytes(_ID_BYTES, "big") for number in given_back)


def save(value: Stream, options: SaveOptions) -> tuple[bytes, bytes]:
    """See `Saver`."""
    tag = _choose_tag(value, options)
    return bytes((tag,)), b"".join(_encode_body(value, tag, options))


def save_chunked(value: Stream, options: SaveOptions) -> Iterator[bytes]:
    """See `PiecewiseSaver`. To hold it, the nodes that are left are copied, which is much less work than to write them."""
    tag = _choose_tag(value, options)
    nodes, tail = RemainingItems(value.nodes(), StreamNode.copy), RemainingItems(_encode_trailer(value, tag, options))

    def hold() -> None:
        nodes.detach()
        tail.detach()

    return ValueChunks(
        _encode_chunks(bytes((tag,)) + encode_length(value.node_count()), nodes, tail, options.compress), hold
    )


def _encode_chunks(
    head: bytes, nodes: RemainingItems[StreamNode], tail: RemainingItems[bytes], compress: bool
) -> Iterator[bytes]:
    parts, size = [head], 0
    while some := nodes.take(_NODES_PER_STEP):
        for node in some:
            parts += _encode_node(node, compress)
            size += len(parts[-1])
        if size >= _CHUNK_BYTES:
            yield b"".join(parts)
            parts, size = [], 0
    while texts := tail.take(_TRAILER_PARTS_PER_CHUNK):
        parts += texts
        yield b"".join(parts)
        parts = []
    if parts:
        yield b"".join(parts)


ENCODING = RdbEncoding(
    name="stream",
    loaders={tag: _make_loader(tag) for tag in (TAG_STREAM_5, TAG_STREAM_7, TAG_STREAM_7_2, TAG_STREAM_8_6, TAG_STREAM_8_8)},
    classes=(Stream,),
    save=save,
    save_chunked=save_chunked,
)
