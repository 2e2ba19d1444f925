"""The form of a small stream in an entry of the native keyspace (`types/native_entries.py`)."""

from __future__ import annotations

from struct import Struct

from hashslot.node.native.boundary import shared_constant
from hashslot.node.types.streams.ids import MS_SHIFT, SEQUENCE_MASK
from hashslot.node.types.streams.nodes import StreamNode
from hashslot.node.types.streams.stream import Stream, StreamLimits

_STREAM_HEAD = Struct("=9Q6I")
"""The `PackedStream` struct of `node/native/store/packed_stream.h`: four IDs, entry counts and sizes."""
_STREAM_MAX = shared_constant("STREAM_PACKED_MAX", 8192)
"""The maximum size of an inline stream, because every append copies it."""


def pack_stream(value: Stream, limits: StreamLimits) -> bytes | None:
    """Serialize a small stream to the bytes that the native engine stores directly in its key table.

    Return None if it must stay a Python object: it is not a single listpack within 8 KiB, or it has consumer groups or
    state for idempotent XADD.
    """
    if value.groups or value.producers is not None or value.node_count() != 1:
        return None
    node = value.nodes()[0]
    ids = node.first, value.last_id, value.first_id, value.max_deleted_id
    halves = [half for entry_id in ids for half in (entry_id & SEQUENCE_MASK, entry_id >> MS_SHIFT)]
    sizes = node.count, node.deleted, node.start, len(node), len(node.head), len(node.body)
    data = b"".join((_STREAM_HEAD.pack(*halves, value.entries_added, *sizes), node.head, node.body, node.offsets.tobytes()))
    return data if len(data) <= _STREAM_MAX else None


def unpack_stream(data: bytes) -> Stream:
    """Rebuild a `Stream` from `data`, the compact bytes in which the native engine stores a small stream (see
    `pack_stream`).
    """
    value = Stream()
    *halves, value.entries_added, count, deleted, start, _, head, body = _STREAM_HEAD.unpack_from(data)
    ids = [high << MS_SHIFT | low for low, high in zip(halves[::2], halves[1::2], strict=True)]
    first, value.last_id, value.first_id, value.max_deleted_id = ids
    offset = _STREAM_HEAD.size + head
    node = StreamNode.from_parts(
        first, data[_STREAM_HEAD.size : offset], data[offset : offset + body], data[offset + body :]
    )
    node.count, node.deleted, node.start = count, deleted, start
    value.load_nodes([node])
    value.length = count
    return value
