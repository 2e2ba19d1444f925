"""Convert a key from an RDB file to JSON that is valid whatever bytes the key holds.

Bytes become a string if they are UTF-8, otherwise `{"base64": "..."}`. Mappings become lists of pairs, because JSON
object names cannot be arbitrary bytes. Numbers that JSON lacks (infinite scores) become strings.
"""

from base64 import b64encode
from collections.abc import Callable, Iterable
from math import isfinite
from typing import Any

import orjson

from hashslot.node.persistence.payload import dump
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.types import get_type_name
from hashslot.node.types.array import INDEX_MAX, Array
from hashslot.node.types.documents.json import Json, serialize
from hashslot.node.types.hash import Hash
from hashslot.node.types.list import List
from hashslot.node.types.set import Set
from hashslot.node.types.streams.groups import ConsumerGroup
from hashslot.node.types.streams.ids import MS_SHIFT, SEQUENCE_MASK
from hashslot.node.types.streams.pending_entries import iter_pending_ids
from hashslot.node.types.streams.stream import Stream
from hashslot.node.types.string import STRING_TYPES, to_bytes
from hashslot.node.types.zset import ZSet


def bytes_to_json(data: bytes) -> str | dict[str, str]:
    """Return `data` as a string if it is valid UTF-8, otherwise as `{"base64": ...}`."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"base64": b64encode(data).decode()}


def _pairs_to_json(texts: Iterable[bytes]) -> list[list[Any]]:
    """Convert alternating names and values to a list of [name, value] pairs."""
    rest = iter(texts)
    return [[bytes_to_json(name), bytes_to_json(value)] for name, value in zip(rest, rest, strict=True)]


def _hash_to_json(value: Hash) -> list[list[Any]]:
    """Return [field, value] for each field, with the expiry time in Unix milliseconds as a third item if it has one."""
    expiry_times = {} if value.expiries is None else value.expiries.by_field
    return [
        [bytes_to_json(name), bytes_to_json(field_value), *([expiry_times[name]] if name in expiry_times else [])]
        for name, field_value in value.as_mapping().items()
    ]


def _zset_to_json(value: ZSet) -> list[list[Any]]:
    """Return [member, score] pairs in ascending order."""
    return [
        [bytes_to_json(member), score if isfinite(score) else str(score)]
        for member, score in zip(*value.list_ascending(), strict=True)
    ]


def _format_stream_id(entry_id: int) -> str:
    """Return a stream entry ID, packed into one integer, as "<milliseconds>-<sequence>"."""
    return f"{entry_id >> MS_SHIFT}-{entry_id & SEQUENCE_MASK}"


def _group_to_json(name: bytes, group: ConsumerGroup) -> dict[str, Any]:
    """Return a stream consumer group, with its consumers and pending entries, as a JSON object."""
    deliveries = {entry_id: group.get_delivery(entry_id) for entry_id in iter_pending_ids(group.pending)}
    pending = [
        {
            "id": _format_stream_id(entry_id),
            "consumer": bytes_to_json(delivery.consumer_name),
            "delivered_ms": delivery.reported_ms,
            "deliveries": delivery.deliveries,
        }
        for entry_id, delivery in deliveries.items()
    ]
    consumers = list(map(bytes_to_json, group.consumers))
    return {
        "name": bytes_to_json(name),
        "last_id": _format_stream_id(group.last_id),
        "consumers": consumers,
        "pending": pending,
    }


def _stream_to_json(value: Stream) -> dict[str, Any]:
    """Return a stream as a JSON-ready dict with "entries", "last_id", "entries_added" and "groups"."""
    return {
        "entries": [[_format_stream_id(entry_id), _pairs_to_json(fields)] for entry_id, fields in value.entries()],
        "last_id": _format_stream_id(value.last_id),
        "entries_added": value.entries_added,
        "groups": [_group_to_json(name, group) for name, group in value.groups.items()],
    }


_CONVERTERS: dict[type, Callable[[Any], Any]] = {
    Array: lambda value: [[index, bytes_to_json(element)] for index, element in value.items(0, INDEX_MAX)],
    **{kind: lambda value: bytes_to_json(to_bytes(value)) for kind in STRING_TYPES},
    Hash: _hash_to_json,
    List: lambda value: list(map(bytes_to_json, value)),
    Set: lambda value: list(map(bytes_to_json, value.members())),
    ZSet: _zset_to_json,
    Stream: _stream_to_json,
    Json: lambda value: orjson.Fragment(serialize(value.root)),
}


def key_to_json(record: KeyRecord) -> bytes:
    """Return the RDB key `record` as one line of JSON, with its database, name, type, expiry time and value.

    Values without a JSON form (filters, sketches) are given as a base64 DUMP payload.
    """
    fields: dict[str, Any] = {"db": record.db, "key": bytes_to_json(record.key), "type": get_type_name(record.value)}
    if record.expire_ms is not None:
        fields["expires_ms"] = record.expire_ms
    convert = _CONVERTERS.get(type(record.value))
    if convert is None:
        fields["dump"] = {"base64": b64encode(dump(record.value)).decode()}
    else:
        fields["value"] = convert(record.value)
    return orjson.dumps(fields)
