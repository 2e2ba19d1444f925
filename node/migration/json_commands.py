"""Big JSON documents as the commands that make them anew, in pieces, so that nobody waits while one is written or parsed.

A container is made empty, then filled: an array by JSON.ARRAPPEND, an object by JSON.MERGE with some members at a time. What
is big or deep within it is filled in the same way, by its path. A merge patch can not say `null` (RFC 7396: it removes), so
members with one are set one by one.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from hashslot.node.engine.resp import encode_request
from hashslot.node.types.json import count_values_up_to, serialize

_CONTAINERS = frozenset((dict, list))
_CHUNK_VALUES = 256


def encode_document(key: bytes, root: Any) -> Iterator[bytes]:
    """The encoded requests that make this document. It must not change until the last was taken."""
    yield _encode_json_set(key, "$", _empty_if_container(root))
    yield from _fill_container(key, "$", root)


def _empty_if_container(value: Any) -> Any:
    return type(value)() if type(value) in _CONTAINERS else value


def _encode_json_set(key: bytes, path: str, value: Any) -> bytes:
    return encode_request([b"JSON.SET", key, path.encode(), serialize(value)])


def _member_path(path: str, name: str) -> str:
    escaped = name.replace("\\", "\\\\").replace('"', '\\"')
    return f'{path}["{escaped}"]'


def _fill_container(key: bytes, path: str, container: Any) -> Iterator[bytes]:
    """Put into an empty container what this one has."""
    if type(container) is dict:
        yield from _fill_object(key, path, container)
    elif type(container) is list:
        yield from _fill_array(key, path, container)


def _fill_object(key: bytes, path: str, container: dict[str, Any]) -> Iterator[bytes]:
    some: dict[str, Any] = {}
    size = 0
    for name, part in container.items():
        count = count_values_up_to(part, _CHUNK_VALUES) if type(part) in _CONTAINERS else 1
        if count <= _CHUNK_VALUES:
            some[name] = part
            size += count
        if size >= _CHUNK_VALUES or count > _CHUNK_VALUES:
            yield from _encode_members(key, path, some)
            some, size = {}, 0
        if count > _CHUNK_VALUES:
            own = _member_path(path, name)
            yield _encode_json_set(key, own, _empty_if_container(part))
            yield from _fill_container(key, own, part)
    yield from _encode_members(key, path, some)


def _encode_members(key: bytes, path: str, some: dict[str, Any]) -> Iterator[bytes]:
    text = serialize(some)
    if b"null" in text:
        for name, part in some.items():
            yield _encode_json_set(key, _member_path(path, name), part)
    elif some:
        yield encode_request([b"JSON.MERGE", key, path.encode(), text])


def _fill_array(key: bytes, path: str, container: list[Any]) -> Iterator[bytes]:
    texts: list[bytes] = []
    size = 0
    for place, part in enumerate(container):
        count = count_values_up_to(part, _CHUNK_VALUES) if type(part) in _CONTAINERS else 1
        texts.append(serialize(part if count <= _CHUNK_VALUES else _empty_if_container(part)))
        size += count
        if size >= _CHUNK_VALUES:
            yield encode_request([b"JSON.ARRAPPEND", key, path.encode(), *texts])
            texts, size = [], 0
        if count > _CHUNK_VALUES:
            yield from _fill_container(key, f"{path}[{place}]", part)
    if texts:
        yield encode_request([b"JSON.ARRAPPEND", key, path.encode(), *texts])
