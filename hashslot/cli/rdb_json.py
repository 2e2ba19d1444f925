"""A key of an RDB as JSON, which is valid whatever bytes it holds.

Texts are strings where they are UTF-8; other bytes are `{"base64": "..."}`. What has pairs is a list of them, as names of an
object could not be any bytes. Numbers that JSON has not (a score that is infinite) are strings.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable, Iterable
from math import isfinite
from typing import Any

import orjson

from hashslot.node.persistence.payload import dump
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.types import get_type_name
from hashslot.node.types.array import INDEX_MAX, Array
from hashslot.node.types.hash import Hash
from hashslot.node.types.json import Json, serialize
from hashslot.node.types.list import List
from hashslot.node.types.set import Set
from hashslot.node.types.stream import Stream
from hashslot.node.types.stream_groups import ConsumerGroup
from hashslot.node.types.stream_id import MS_SHIFT, SEQUENCE_MASK
from hashslot.node.types.string import STRING_TYPES, to_bytes
from hashslot.node.types.zset import ZSet


def bytes_to_json(data: bytes) -> str | dict[str, str]:
    """Bytes, as text if they are one."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"base64": b64encode(data).decode()}


def _pairs_to_json(texts: Iterable[bytes]) -> list[list[Any]]:
    rest = iter(texts)
    return [[bytes_to_json(name), bytes_to_json(value)] for name, value in zip(rest, rest, strict=True)]


def _hash_to_json(value: Hash) -> list[list[Any]]:
    """Fields with their values, and when they expire, in unix ms, behind these."""
    deadlines = {} if value.expiries is None else value.expiries.by_field
    return [
        [bytes_to_json(name), bytes_to_json(of), *([deadlines[name]] if name in deadlines else [])]
        for name, of in value.as_mapping().items()
    ]


def _zset_to_json(value: ZSet) -> list[list[Any]]:
    return [
        [bytes_to_json(member), score if isfinite(score) else str(score)]
        for member, score in zip(*value.list_ascending(), strict=True)
    ]


def _format_stream_id(number: int) -> str:
    return f"{number >> MS_SHIFT}-{number & SEQUENCE_MASK}"


def _group_to_json(name: bytes, group: ConsumerGroup) -> dict[str, Any]:
    pending = [
        {
            "id": _format_stream_id(number),
            "consumer": bytes_to_json(one.consumer.name),
            "delivered_ms": one.reported_ms,
            "deliveries": one.count,
        }
        for number, one in sorted(group.pending.entries.items())
    ]
    consumers = list(map(bytes_to_json, group.consumers))
    return {
        "name": bytes_to_json(name),
        "last_id": _format_stream_id(group.last_id),
        "consumers": consumers,
        "pending": pending,
    }


def _stream_to_json(value: Stream) -> dict[str, Any]:
    return {
        "entries": [[_format_stream_id(number), _pairs_to_json(fields)] for number, fields in value.entries()],
        "last_id": _format_stream_id(value.last_id),
        "entries_added": value.entries_added,
        "groups": [_group_to_json(name, group) for name, group in value.groups.items()],
    }


_CONVERTERS: dict[type, Callable[[Any], Any]] = {
    Array: lambda value: [[place, bytes_to_json(of)] for place, of in value.items(0, INDEX_MAX)],
    **{kind: lambda value: bytes_to_json(to_bytes(value)) for kind in STRING_TYPES},
    Hash: _hash_to_json,
    List: lambda value: list(map(bytes_to_json, value)),
    Set: lambda value: list(map(bytes_to_json, value.members())),
    ZSet: _zset_to_json,
    Stream: _stream_to_json,
    Json: lambda value: orjson.Fragment(serialize(value.root)),
}


def key_to_json(record: KeyRecord) -> bytes:
    """One object, in one line. Values without a form of their own (filters, sketches) are what DUMP gives."""
    told: dict[str, Any] = {"db": record.db, "key": bytes_to_json(record.key), "type": get_type_name(record.value)}
    if record.expire_ms is not None:
        told["expires_ms"] = record.expire_ms
    form = _CONVERTERS.get(type(record.value))
    if form is None:
        told["dump"] = {"base64": b64encode(dump(record.value)).decode()}
    else:
        told["value"] = form(record.value)
    return orjson.dumps(told)
