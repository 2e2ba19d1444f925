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
from hashslot.node.persistence.records import Key
from hashslot.node.types import type_name
from hashslot.node.types.array import PLACE_MAX, Array
from hashslot.node.types.hash import Hash
from hashslot.node.types.json import Json, to_text
from hashslot.node.types.list import List
from hashslot.node.types.set import Set
from hashslot.node.types.stream import Stream
from hashslot.node.types.stream_groups import ConsumerGroup
from hashslot.node.types.stream_id import MS_SHIFT, SEQUENCE_MASK
from hashslot.node.types.string import STRING_TYPES, text_of
from hashslot.node.types.zset import ZSet


def text(data: bytes) -> str | dict[str, str]:
    """Bytes, as text if they are one."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"base64": b64encode(data).decode()}


def _pairs(texts: Iterable[bytes]) -> list[list[Any]]:
    rest = iter(texts)
    return [[text(name), text(value)] for name, value in zip(rest, rest, strict=True)]


def _hash(value: Hash) -> list[list[Any]]:
    """Fields with their values, and when they expire, in unix ms, behind these."""
    deadlines = {} if value.deadlines is None else value.deadlines.by_field
    return [
        [text(name), text(of), *([deadlines[name]] if name in deadlines else [])] for name, of in value.lookup().items()
    ]


def _zset(value: ZSet) -> list[list[Any]]:
    return [
        [text(member), score if isfinite(score) else str(score)] for member, score in zip(*value.ascending(), strict=True)
    ]


def _id(number: int) -> str:
    return f"{number >> MS_SHIFT}-{number & SEQUENCE_MASK}"


def _group(name: bytes, group: ConsumerGroup) -> dict[str, Any]:
    pending = [
        {"id": _id(number), "consumer": text(one.consumer.name), "delivered_ms": one.shown_ms, "deliveries": one.count}
        for number, one in sorted(group.pending.entries.items())
    ]
    consumers = list(map(text, group.consumers))
    return {"name": text(name), "last_id": _id(group.last_id), "consumers": consumers, "pending": pending}


def _stream(value: Stream) -> dict[str, Any]:
    return {
        "entries": [[_id(number), _pairs(fields)] for number, fields in value.entries()],
        "last_id": _id(value.last_id),
        "entries_added": value.entries_added,
        "groups": [_group(name, group) for name, group in value.groups.items()],
    }


_FORMS: dict[type, Callable[[Any], Any]] = {
    Array: lambda value: [[place, text(of)] for place, of in value.items(0, PLACE_MAX)],
    **{kind: lambda value: text(text_of(value)) for kind in STRING_TYPES},
    Hash: _hash,
    List: lambda value: list(map(text, value)),
    Set: lambda value: list(map(text, value.members())),
    ZSet: _zset,
    Stream: _stream,
    Json: lambda value: orjson.Fragment(to_text(value.root)),
}


def key_as_json(record: Key) -> bytes:
    """One object, in one line. Values without a form of their own (filters, sketches) are what DUMP gives."""
    told: dict[str, Any] = {"db": record.db, "key": text(record.key), "type": type_name(record.value)}
    if record.expire_ms is not None:
        told["expires_ms"] = record.expire_ms
    form = _FORMS.get(type(record.value))
    if form is None:
        told["dump"] = {"base64": b64encode(dump(record.value)).decode()}
    else:
        told["value"] = form(record.value)
    return orjson.dumps(told)
