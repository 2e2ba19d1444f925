"""Encode values as the commands that recreate them, as an AOF rewrite would. This is what a slot migration sends.

Commands are used because the target may be a Valkey node, which cannot read our RDB, and because a large value can be
sent and applied incrementally. RESTORE is used for values that commands cannot recreate (filters, sketches), for small
JSON documents and time series, and for small streams, which it preserves in every detail.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from hashslot.node.engine.keyspace import Value
from hashslot.node.engine.resp import encode_request
from hashslot.node.migration import json_commands, series_commands
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.payload import dump
from hashslot.node.types.array import INDEX_MAX, Array
from hashslot.node.types.hash import Hash
from hashslot.node.types.json import Json, count_values_up_to
from hashslot.node.types.list import List
from hashslot.node.types.set import Set
from hashslot.node.types.stream import Stream
from hashslot.node.types.stream_groups import ConsumerGroup
from hashslot.node.types.stream_id import format_id
from hashslot.node.types.string_snapshot import LONG_STRING_BYTES, StringSnapshot
from hashslot.node.types.time_series import TimeSeries
from hashslot.node.types.zset import ZSet

LARGE_VALUE_ELEMENTS = 1024
"""Values with more elements are sent in chunks, and other clients are served in between."""
_CHUNK_ELEMENTS = 256
_CHUNK_BYTES = 32 * 1024
_ELEMENT_BYTES = LONG_STRING_BYTES // LARGE_VALUE_ELEMENTS
"""This many bytes of a string count as one element."""


def count_elements(value: Value) -> int:
    """Return the approximate size of `value` in elements, to decide whether to send it in chunks.

    Values that cannot be split count as 1. For a JSON document, counting stops above `LARGE_VALUE_ELEMENTS`.
    """
    kind = type(value)
    if kind is bytes or kind is bytearray:
        return len(value) // _ELEMENT_BYTES
    if kind is Stream:
        return len(value) + sum(len(group.pending) for group in value.groups.values())
    if kind is List or kind is Set or kind is ZSet or kind is Array:
        return len(value)
    if kind is TimeSeries:
        return series_commands.count_series_elements(value.count, len(value.chunks))
    if kind is Hash:  # A packed hash is small, and counting its fields would need a scan.
        return 1 if isinstance(value.store, bytes) else len(value.store)
    return count_values_up_to(value.root, LARGE_VALUE_ELEMENTS) if kind is Json and value.text is None else 1


def encode_as_commands(key: bytes, value: Value, expire_ms: int | None, options: SaveOptions) -> Iterator[bytes]:
    """Yield the encoded commands that recreate `key` on a server that does not have it.

    `value` must not change during iteration. `expire_ms` is the expiry time in Unix milliseconds, or None.

    Raises: TypeError if the value's class has no RDB encoding.
    """
    kind = type(value)
    if kind is bytes or kind is int or kind is bytearray:
        text = StringSnapshot(b"%d" % value if kind is int else value)
        expiry_args = [] if expire_ms is None else [b"PXAT", b"%d" % expire_ms]
        yield encode_request([b"SET", key, text.read_chunk(), *expiry_args])
        while chunk := text.read_chunk():
            yield encode_request([b"APPEND", key, chunk])
        return
    if kind is List:
        yield from _encode_in_batches(b"RPUSH", key, iter(value), 1)
    elif kind is Set:
        yield from _encode_in_batches(b"SADD", key, iter(value.as_mapping()), 1)
    elif kind is ZSet:
        yield from _encode_in_batches(b"ZADD", key, _iter_scores_and_members(value), 2)
    elif kind is Hash:
        yield from _encode_hash(key, value)
    elif kind is Array:
        yield from _encode_in_batches(b"ARMSET", key, _iter_indexes_and_values(value), 2)
        yield encode_request([b"ARSEEK", key, b"%d" % value.cursor])
    elif kind is Stream and count_elements(value) > LARGE_VALUE_ELEMENTS:
        yield from _encode_stream(key, value)
    elif kind is Json and count_elements(value) > LARGE_VALUE_ELEMENTS:
        yield from json_commands.encode_document(key, value.root)
    elif kind is TimeSeries and count_elements(value) > LARGE_VALUE_ELEMENTS:
        yield from series_commands.encode_series(key, value, _CHUNK_ELEMENTS // 2, options)
    else:
        payload = dump(value, options)
        yield encode_request([b"RESTORE", key, b"%d" % (expire_ms or 0), payload, b"REPLACE", b"ABSTTL"])
        return
    if expire_ms is not None:
        yield encode_request([b"PEXPIREAT", key, b"%d" % expire_ms])


def _encode_in_batches(name: bytes, key: bytes, texts: Iterator[bytes], texts_per_element: int) -> Iterator[bytes]:
    """Yield encoded `name key ...` commands of limited size that together carry all of `texts` as arguments.

    Each group of `texts_per_element` arguments, such as a field and its value, stays in one command.
    """
    args: list[bytes] = [name, key]
    size = 0
    while element := list(islice(texts, texts_per_element)):
        args += element
        size += sum(map(len, element))
        if len(args) >= _CHUNK_ELEMENTS or size >= _CHUNK_BYTES:
            yield encode_request(args)
            args, size = [name, key], 0
    if len(args) > 2:
        yield encode_request(args)


def _iter_scores_and_members(value: ZSet) -> Iterator[bytes]:
    """Yield score, member, score, member ... as ZADD takes them."""
    for start in range(0, len(value), _CHUNK_ELEMENTS):  # Ascending, so that the target always inserts at the end.
        for member, score in zip(*value.slice(start, min(start + _CHUNK_ELEMENTS, len(value))), strict=True):
            yield repr(score).encode()  # Round-trips exactly, and is ten times faster than Redis's format.
            yield member


def _iter_indexes_and_values(value: Array) -> Iterator[bytes]:
    """Yield index, value, index, value ... as ARMSET takes them."""
    for index, text in value.items(0, INDEX_MAX):
        yield b"%d" % index
        yield text


def _encode_hash(key: bytes, value: Hash) -> Iterator[bytes]:
    """Yield HSET commands for the fields of a hash, then HPEXPIREAT commands for their expiry times."""
    yield from _encode_in_batches(b"HSET", key, (text for pair in value.as_mapping().items() for text in pair), 2)
    if value.expiries is None:
        return
    for expire_at_ms, fields in value.expiries.group_by_time(_CHUNK_ELEMENTS):
        yield encode_request([b"HPEXPIREAT", key, b"%d" % expire_at_ms, b"FIELDS", b"%d" % len(fields), *fields])


def _encode_stream(key: bytes, value: Stream) -> Iterator[bytes]:
    """Yield the commands that recreate a stream's entries, counters and consumer groups."""
    for entry_id, texts in value.entries():
        yield encode_request([b"XADD", key, format_id(entry_id), *texts])
    if not len(value):  # Create an empty stream by adding an entry that is trimmed at once.
        yield encode_request([b"XADD", key, b"MAXLEN", b"0", format_id(max(value.last_id, 1)), b"x", b"y"])
    deleted = format_id(value.max_deleted_id)
    added = b"%d" % value.entries_added
    yield encode_request([b"XSETID", key, format_id(value.last_id), b"ENTRIESADDED", added, b"MAXDELETEDID", deleted])
    for name, group in value.groups.items():
        yield from _encode_consumer_group(key, name, group)


def _encode_consumer_group(key: bytes, name: bytes, group: ConsumerGroup) -> Iterator[bytes]:
    """Yield the commands that recreate a consumer group, its consumers and its pending entries."""
    read = b"%d" % group.entries_read
    yield encode_request([b"XGROUP", b"CREATE", key, name, format_id(group.last_id), b"ENTRIESREAD", read])
    for consumer in group.consumers.values():
        yield encode_request([b"XGROUP", b"CREATECONSUMER", key, name, consumer.name])
        for entry_id in consumer.pending.iter_ids_from(0):
            delivery = group.get_delivery(entry_id)
            yield encode_request(
                [
                    b"XCLAIM",
                    key,
                    name,
                    consumer.name,
                    b"0",
                    format_id(entry_id),
                    b"TIME",
                    b"%d" % delivery.time_ms,
                    b"RETRYCOUNT",
                    b"%d" % delivery.deliveries,
                    b"JUSTID",
                    b"FORCE",
                ]
            )
    for entry_id in group.list_nacked_ids():
        yield encode_request(
            [
                b"XCLAIM",
                key,
                name,
                b"",
                b"0",
                format_id(entry_id),
                b"TIME",
                b"0",
                b"RETRYCOUNT",
                b"%d" % group.get_delivery(entry_id).deliveries,
                b"JUSTID",
                b"FORCE",
            ]
        )
