"""Streams: written as RDB types 19 (Redis 7.0), 21 (7.2), 26 (8.6) and 27 (8.8); also read from type 15 (5.0).

Every type holds the nodes as listpacks keyed by their first IDs, then the counters, then the consumer groups. Type 19
added the first ID, the highest deleted ID, the number of entries ever added, and each group's entries read. Type 21
added each consumer's active time; more servers read 19, so 21 is written only if that time would be lost.

Type 26 adds the producer state, and 27 the entries that consumers have released, in release order. They too are written
only if that data would be lost. For readers of Redis 7.2's format or older, a released entry is written as pending for
a consumer with an empty name and delivery time 0, so that XAUTOCLAIM finds it. Loading converts it back.
"""

from collections import OrderedDict
from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import chain
from operator import lt

from hashslot.node.binary.errors import RdbError
from hashslot.node.binary.primitives import RdbCursor, encode_length, encode_string
from hashslot.node.binary.stream_nodes import decode_node
from hashslot.node.native.choice import prefer_native
from hashslot.node.persistence.encodings.base import RdbEncoding, RemainingItems, ValueChunks, ValueLoader
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.types.streams.groups import UNKNOWN, Consumer, ConsumerGroup
from hashslot.node.types.streams.ids import MS_SHIFT, SEQUENCE_MASK
from hashslot.node.types.streams.pending_entries import PendingEntries, iter_pending_ids
from hashslot.node.types.streams.producers import Producers
from hashslot.node.types.streams.stream import Stream, StreamNode

TAG_STREAM_5 = 15
TAG_STREAM_7 = 19
TAG_STREAM_7_2 = 21
TAG_STREAM_8_6 = 26
TAG_STREAM_8_8 = 27

_VERSION_WITH_ACTIVE_TIME = 11
_CHUNK_BYTES = 32 * 1024
_ID_BYTES = 16
_SORTED_NAMES_MAX = 8192
_PART_BYTES_MIN = 64
"""A shorter part of a stream's trailer takes as long to encode as this many bytes of a longer one."""

_load_stream_nodes: Callable[[bytes, int, int, int, int], tuple[list[StreamNode], int]] | None = prefer_native(
    "load_stream_nodes", None
)


# Reading --------------------------------------------------------------------------------------------------------------


class _PartialStream:
    """A partly loaded stream. `step` is the function that reads the next item, entirely or not at all; None at the end."""

    __slots__ = ("group", "pending", "remaining", "step", "stream", "tag")

    def __init__(self, tag: int) -> None:
        """Create the empty state for loading a stream of RDB type `tag`, which is kept while more RDB input is awaited."""
        self.tag = tag
        self.stream = Stream()
        self.step: Callable[[_PartialStream, RdbCursor], None] | None = _read_node_count
        self.remaining: list[int] = []
        """Items left to read at each level: nodes or groups; the group's pending entries or consumers; the consumer's
        entries.
        """
        self.group = ConsumerGroup(0)
        self.pending: dict[int, tuple[int, int]] = {}
        """The group's pending entries that no consumer has listed yet: (delivery time, delivery count) by ID."""


def _make_loader(tag: int) -> ValueLoader:
    """Return the loader for streams of RDB type `tag`."""

    def load(cursor: RdbCursor) -> Stream:
        """Read a stream of RDB type `tag` from `cursor`, including its consumer groups.

        Raises: RdbError if it is invalid, or NeedMoreData if the input runs out; the next call then resumes.
        """
        partial = cursor.partial_value
        if not isinstance(partial, _PartialStream):
            partial = cursor.partial_value = _PartialStream(tag)
        while partial.step is not None:
            partial.step(partial, cursor)
            cursor.commit()
        return partial.stream

    return load


def _read_id(cursor: RdbCursor) -> int:
    """Read a stream ID, stored as two RDB length-encoded numbers, and return it as one integer: `ms << 64 | sequence`."""
    ms = cursor.read_length()
    return ms << MS_SHIFT | cursor.read_length()


def _read_time(cursor: RdbCursor) -> int:
    """Read an 8-byte time in Unix milliseconds."""
    return int.from_bytes(cursor.read_exactly(8), "little", signed=True)


def _read_node_count(partial: _PartialStream, cursor: RdbCursor) -> None:
    """Read from `cursor` how many listpack nodes a stream has, and store the number in its loading state, `partial`.

    Sets `partial.step` so that the nodes are read next.
    """
    partial.remaining = [cursor.read_length()]
    partial.step = _read_node


def _read_nodes_natively(partial: _PartialStream, cursor: RdbCursor) -> None:
    """Add the next nodes to the stream being loaded, up to one that is incomplete, invalid or unusual."""
    if _load_stream_nodes is None or not cursor.allows_native_reads:
        return
    after_id = max(0, partial.stream.last_stored_id())
    nodes, cursor.pos = _load_stream_nodes(cursor.data, cursor.pos, cursor.end, partial.remaining[0], after_id)
    partial.stream.load_nodes(nodes)
    partial.remaining[0] -= len(nodes)
    cursor.commit()


def _read_node(partial: _PartialStream, cursor: RdbCursor) -> None:
    """Read one listpack node of entries from `cursor`, and add it to the stream being loaded (`partial`).

    If all nodes have been read, set `partial.step` so that the stream's length and IDs are read next.
    """
    _read_nodes_natively(partial, cursor)
    if not partial.remaining[0]:
        partial.step = _read_counters
        return
    key = cursor.read_string()
    packed = cursor.read_string()
    if len(key) != _ID_BYTES:
        raise RdbError("stream: a node's key is not an ID")
    node = load_node(int.from_bytes(key, "big"), packed)
    stream = partial.stream
    stream.drop_tombstones_above(node.first - 1)
    if stream.last_stored_id() >= node.first:
        raise RdbError("stream: its nodes are not in order")
    stream.load_nodes([node])
    partial.remaining[0] -= 1


def load_node(first: int, data: bytes) -> StreamNode:
    """Build a stream node from `data`, a listpack in Redis's format whose entry IDs are relative to the ID `first`.

    Raises: RdbError if the listpack is truncated, or its counters or IDs are invalid.
    """
    head, body, offsets, deleted = decode_node(data)
    loaded = StreamNode(first, head, bytearray(body), bytearray(offsets))
    loaded.count, loaded.deleted = len(offsets) // 4 - deleted, deleted
    loaded.skip_deleted()
    return _repair_order(loaded)


def _repair_order(node: StreamNode) -> StreamNode:
    """Return `node` if its IDs ascend from its first ID, and otherwise a copy without the tombstones that are in the way.

    After XSETID has lowered the last ID, other servers append entries behind tombstones with higher IDs.

    Raises: RdbError if live entries are out of order.
    """
    ids = [node.first - 1, *map(node.get_id, range(len(node)))]
    if all(map(lt, ids, ids[1:])):
        return node
    if not node.deleted:
        raise RdbError("stream: its entries are not in order")
    if node.count:
        return _repair_order(node.copy_live_entries())
    emptied = StreamNode(node.first, node.head, bytearray(), bytearray())
    emptied.append(node.first, [b"", b""])
    emptied.mark_deleted(0)
    return emptied


def _read_counters(partial: _PartialStream, cursor: RdbCursor) -> None:
    """Read the metadata after a stream's entries from `cursor` into the stream being loaded (`partial`).

    That is its length, its last, first and highest deleted IDs, the number of entries ever added, and the number of
    consumer groups. Sets `partial.step` so that the groups are read next.

    Raises: RdbError if the length or the last ID does not match the entries already read.
    """
    stream = partial.stream
    length = cursor.read_length()
    stream.last_id = _read_id(cursor)
    if length != sum(node.count for node in stream.nodes()):
        raise RdbError("stream: the length does not match the nodes")
    stream.length = length
    if stream.length and stream.last_id < stream.last_valid_id():
        raise RdbError("stream: an entry is above the last ID")
    stream.drop_tombstones_above(stream.last_id)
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
    """Read the header of the next consumer group from `cursor`, and add the group to the stream being loaded (`partial`).

    The header is the name, last delivered ID and counters. If all groups have been read, set `partial.step` to read the
    XADD IDMP producers (RDB type 26 and later), or to None, which ends loading.
    """
    if not partial.remaining[0]:
        partial.step = _read_producers if partial.tag >= TAG_STREAM_8_6 else None
        return
    stream = partial.stream
    name = cursor.read_string()
    if name in stream.groups:
        raise RdbError("stream: duplicate group name")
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
    """Read one pending entry (ID, delivery time and count) of the consumer group being loaded, and store it in `partial`.

    If all its pending entries have been read, read its number of consumers instead, and set `partial.step` to read
    those next.
    """
    if not partial.remaining[1]:
        partial.remaining[1] = cursor.read_length()
        partial.step = _read_consumer
        return
    entry_id = int.from_bytes(cursor.read_exactly(_ID_BYTES), "big")
    time_ms = _read_time(cursor)
    count = cursor.read_length()
    if entry_id in partial.pending:
        raise RdbError("stream: an entry is pending twice in one group")
    partial.pending[entry_id] = time_ms, count
    partial.remaining[1] -= 1


def _read_consumer(partial: _PartialStream, cursor: RdbCursor) -> None:
    """Read the name and times of the next consumer, and add it to the consumer group being loaded in `partial`.

    If all its consumers have been read, set `partial.step` so that its released entries are read.

    Raises: RdbError for a duplicate name.
    """
    if not partial.remaining[1]:
        partial.remaining[1] = cursor.read_length() if partial.tag == TAG_STREAM_8_8 else 0
        partial.step = _read_released_entry
        return
    name = cursor.read_string()
    if name in partial.group.consumers:
        raise RdbError("stream: duplicate consumer name")
    seen_ms = _read_time(cursor)
    active_ms = _read_time(cursor) if partial.tag >= TAG_STREAM_7_2 else seen_ms
    partial.remaining = [partial.remaining[0], partial.remaining[1] - 1, cursor.read_length()]
    partial.group.consumers[name] = Consumer(name, seen_ms, active_ms)
    partial.step = _read_consumer_pending_entry


def _read_consumer_pending_entry(partial: _PartialStream, cursor: RdbCursor) -> None:
    """Read one entry ID from `cursor`, and make that pending entry belong to the consumer being loaded in `partial`.

    If all the consumer's IDs have been read, set `partial.step` so that the next consumer is read.

    Raises: RdbError if the entry is not pending in the group, or already has a consumer.
    """
    if not partial.remaining[2]:
        partial.step = _read_consumer
        return
    entry_id = int.from_bytes(cursor.read_exactly(_ID_BYTES), "big")
    delivery = partial.pending.pop(entry_id, None)
    if delivery is None:
        raise RdbError("stream: a consumer's entry is not pending in its group, or has another consumer")
    group = partial.group
    consumer = group.consumers[next(reversed(group.consumers))]
    if consumer.name or delivery[0]:
        group.assign(entry_id, consumer, max(0, delivery[0]), delivery[1])
    else:
        group.nack(entry_id, delivery[1])
    partial.remaining[2] -= 1


def _drop_placeholder_consumer(group: ConsumerGroup) -> None:
    """Remove the consumer with an empty name from the loaded `group`, if it is only a placeholder.

    RDB types before 27 need such a consumer to own the pending entries that were released with XNACK.
    """
    placeholder = group.consumers.get(b"")
    if (
        placeholder is not None
        and not placeholder.seen_ms
        and not len(placeholder.pending)
        and len(group.nack_consumer.pending)
    ):
        del group.consumers[b""]


def _read_released_entry(partial: _PartialStream, cursor: RdbCursor) -> None:
    """Read one pending entry that was released with XNACK, or finish the group. Only RDB type 27 lists such entries.

    Raises: RdbError if it is not pending, or if the finished group has an entry that is neither owned nor released.
    """
    if not partial.remaining[1]:
        if partial.pending:
            raise RdbError("stream: a pending entry has no consumer")
        _drop_placeholder_consumer(partial.group)
        partial.step = _read_group
        return
    entry_id = int.from_bytes(cursor.read_exactly(_ID_BYTES), "big")
    delivery = partial.pending.pop(entry_id, None)
    if delivery is None:
        raise RdbError("stream: a released entry is not pending")
    partial.group.nack(entry_id, delivery[1])
    partial.remaining[1] -= 1


def _read_producers(partial: _PartialStream, cursor: RdbCursor) -> None:
    """Read the duration, the size limit and the number of the stream's idempotent producers (XADD IDMP)."""
    partial.stream.producers = Producers(cursor.read_length(), cursor.read_length())
    partial.remaining = [cursor.read_length(), 0]
    partial.step = _read_producer_item


def _read_producer_item(partial: _PartialStream, cursor: RdbCursor) -> None:
    """Read a message of the current producer, or else the next producer's name, or else the counters that end the stream."""
    producers = partial.stream.producers
    assert producers is not None
    if partial.remaining[1]:
        message = cursor.read_string()
        producers.by_name[next(reversed(producers.by_name))][message] = _read_id(cursor)
        partial.remaining[1] -= 1
    elif partial.remaining[0]:
        name = cursor.read_string()
        partial.remaining = [partial.remaining[0] - 1, cursor.read_length()]
        producers.by_name[name] = OrderedDict()
        producers.by_name.move_to_end(name)
    else:
        producers.added, producers.duplicates = cursor.read_length(), cursor.read_length()
        if producers.is_unused:
            partial.stream.producers = None
        partial.step = None


# Writing --------------------------------------------------------------------------------------------------------------


def _encode_id(entry_id: int) -> bytes:
    """Encode the stream ID `entry_id` as two RDB length-encoded numbers: its milliseconds and its sequence number."""
    return encode_length(entry_id >> MS_SHIFT) + encode_length(entry_id & SEQUENCE_MASK)


def _encode_time(time_ms: int) -> bytes:
    """Encode the Unix time `time_ms` as a signed 8-byte little-endian integer."""
    return time_ms.to_bytes(8, "little", signed=True)


def _choose_tag(stream: Stream, options: SaveOptions) -> int:
    """Return the RDB type number to save `stream` with: the oldest type that loses none of its data.

    When `options` describes a Redis or Valkey replica (`legacy_values` is off), types that not all such servers can
    read are avoided, even if data is lost.
    """
    if options.legacy_values and any(len(group.nack_consumer.pending) for group in stream.groups.values()):
        return TAG_STREAM_8_8
    if options.legacy_values and stream.producers is not None:
        return TAG_STREAM_8_6
    if options.version < _VERSION_WITH_ACTIVE_TIME:
        return TAG_STREAM_7
    consumers = (consumer for group in stream.groups.values() for consumer in group.consumers.values())
    return TAG_STREAM_7_2 if any(consumer.active_ms != consumer.seen_ms for consumer in consumers) else TAG_STREAM_7


def _encode_body(stream: Stream, tag: int, options: SaveOptions) -> Iterator[bytes]:
    """Yield the RDB encoding of `stream` as type `tag`, without the type byte, in many short byte strings."""
    nodes = _list_saved_nodes(stream.nodes())
    yield encode_length(len(nodes))
    for node in nodes:
        yield _encode_node(node, options.compress)
    yield from chain.from_iterable(_encode_trailer(stream, tag, options))


def _list_saved_nodes(nodes: list[StreamNode]) -> list[StreamNode]:
    """Return the `nodes` that have a live entry. XTRIM MINID can leave one without, which Redis 8.8 refuses to load."""
    return [node for node in nodes if node.count]


def _encode_node_in_python(node: StreamNode, compress: bool) -> bytes:
    """Return the two RDB strings that store a stream `node`: its first entry ID, and the listpack of its entries."""
    return encode_string(node.first.to_bytes(_ID_BYTES, "big"), False) + encode_string(node.to_listpack(), compress)


_encode_node = prefer_native("encode_stream_node", _encode_node_in_python)


def _encode_trailer(stream: Stream, tag: int, options: SaveOptions) -> Iterator[Iterable[bytes]]:
    """Yield the sections that follow a stream's entries: its counters, its groups and, from `tag` 26 on, its producers.

    Later changes to the stream do not affect a section that has been yielded.
    """
    yield (
        encode_length(stream.length) + _encode_id(stream.last_id) + _encode_id(stream.first_id),
        _encode_id(stream.max_deleted_id) + encode_length(stream.entries_added) + encode_length(len(stream.groups)),
    )
    for name in _order_names(stream.groups):
        yield from _encode_group(name, stream.groups[name], tag, options)
    if tag >= TAG_STREAM_8_6:
        yield from _encode_producers(stream.producers or Producers(), options)


def _order_names(names: Collection[bytes]) -> list[bytes]:
    """Return `names` sorted, as Redis writes them, unless that would take long. No reader depends on their order."""
    return sorted(names) if len(names) <= _SORTED_NAMES_MAX else list(names)


def _encode_producers(producers: Producers, options: SaveOptions) -> Iterator[Iterable[bytes]]:
    """Yield the sections for a stream's idempotent `producers` (XADD IDMP): limits, recent messages and counters."""
    names = list(producers.by_name)  # Even a read, XINFO STREAM, removes expired producers and messages.
    yield [encode_length(producers.duration_s), encode_length(producers.messages_max), encode_length(len(names))]
    for name in names:
        messages = dict(producers.by_name.get(name, ()))
        yield [encode_string(name, options.compress), encode_length(len(messages))]
        yield (encode_string(message, options.compress) + _encode_id(entry_id) for message, entry_id in messages.items())
    yield [encode_length(producers.added), encode_length(producers.duplicates)]


def _encode_group(name: bytes, group: ConsumerGroup, tag: int, options: SaveOptions) -> Iterator[Iterable[bytes]]:
    """Yield the sections of the RDB encoding of the consumer `group` called `name`, for a stream of RDB type `tag`.

    They are a header, the pending entries, the consumers, and the entries released with XNACK.
    """
    yield [encode_string(name, options.compress), _encode_id(group.last_id)]
    yield [encode_length(group.entries_read & SEQUENCE_MASK)]
    yield from _encode_pending(group.pending)
    released = group.list_nacked_ids()
    consumers = group.consumers
    if released and tag < TAG_STREAM_8_8:
        consumers = {b"": group.nack_consumer, **consumers}
    yield [encode_length(len(consumers))]
    for consumer_name in _order_names(consumers):
        consumer = consumers[consumer_name]
        yield [encode_string(consumer_name, options.compress), _encode_time(consumer.seen_ms)]
        if tag >= TAG_STREAM_7_2:
            yield [_encode_time(consumer.active_ms)]
        if not consumer_name and consumer is not group.nack_consumer and tag < TAG_STREAM_8_8:
            yield _encode_ids(sorted([*iter_pending_ids(consumer.pending), *released]))
        else:
            yield from _encode_pending(consumer.pending)
    if tag == TAG_STREAM_8_8:
        yield _encode_ids(released)


def _encode_ids(entry_ids: list[int]) -> list[bytes]:
    """Return the number of `entry_ids` followed by each of them."""
    return [encode_length(len(entry_ids)), *[entry_id.to_bytes(_ID_BYTES, "big") for entry_id in entry_ids]]


def _encode_pending(pending: PendingEntries) -> tuple[list[bytes], Iterator[bytes]]:
    """Return the encoded length of a pending entries list, and an iterator that encodes a snapshot of its entries."""
    return [encode_length(len(pending))], pending.snapshot_rdb_records()


def save(value: Stream, options: SaveOptions) -> tuple[bytes, bytes]:
    """Encode the stream `value` for an RDB file or DUMP, and return (type byte, encoded value)."""
    tag = _choose_tag(value, options)
    return bytes((tag,)), b"".join(_encode_body(value, tag, options))


def save_chunked(value: Stream, options: SaveOptions) -> Iterator[bytes]:
    """Return an iterator over the RDB encoding of the stream `value` in chunks, type byte first.

    The iterator shares the stream's listpack nodes instead of copying them. Its `detach`, which must be called before the
    stream changes, encodes the remaining consumers and takes snapshots of their pending entries.
    """
    tag = _choose_tag(value, options)
    nodes = _list_saved_nodes(value.share_nodes())
    nodes.reverse()
    head = bytes((tag,)) + encode_length(len(nodes))
    sections = RemainingItems(_encode_trailer(value, tag, options))
    retained: list[object] = [nodes]

    def detach() -> None:
        sections.detach()
        for group in value.groups.values():
            retained.append([group.pending, *[consumer.pending for consumer in group.consumers.values()]])

    trailer = (part for (section,) in iter(lambda: sections.take(1), []) for part in section)
    return ValueChunks(_encode_chunks(head, nodes, trailer, options.compress), detach, retained)


def _encode_chunks(head: bytes, nodes: list[StreamNode], trailer: Iterator[bytes], compress: bool) -> Iterator[bytes]:
    """Yield a stream's RDB encoding in chunks: `head` (type byte and node count), the entry `nodes`, then `trailer`.

    `nodes` is in reverse order, and is emptied so that nodes which the stream has dropped are freed as they are written.
    """
    parts, size = [head], 0
    while nodes:
        node = nodes.pop()
        parts.append(_encode_node(node, compress))
        size += len(node.body)
        if size >= _CHUNK_BYTES:
            yield b"".join(parts)
            parts, size = [], 0
    for part in trailer:
        parts.append(part)
        size += max(len(part), _PART_BYTES_MIN)
        if size >= _CHUNK_BYTES:
            yield b"".join(parts)
            parts, size = [], 0
    if parts:
        yield b"".join(parts)


ENCODING = RdbEncoding(
    name="stream",
    loaders={tag: _make_loader(tag) for tag in (TAG_STREAM_5, TAG_STREAM_7, TAG_STREAM_7_2, TAG_STREAM_8_6, TAG_STREAM_8_8)},
    classes=(Stream,),
    save=save,
    save_chunked=save_chunked,
)
