"""Encode a large JSON document as many small commands, so that neither writing nor parsing it blocks a server.

Each container is created empty and then filled: an array with JSON.ARRAPPEND, an object with JSON.MERGE, several
members at a time. Large or deep children are filled in the same way through their paths. A merge patch cannot express
`null` (in RFC 7396 it deletes the member), so members that contain one are set individually.
"""

from typing import Any

from hashslot.node.types import sizes
from hashslot.node.types.documents.json import Json, count_values_up_to, serialize
from hashslot.node.types.rebuild import Commands, Recipient, rebuild_from_dump

_CONTAINERS = frozenset((dict, list))
_CHUNK_VALUES = 256


def rebuild_document(key: bytes, value: Json, recipient: Recipient) -> Commands:
    """Yield JSON.* commands for a large document, or one RESTORE."""
    if value.text is not None or sizes.measure_document(value) <= sizes.LARGE_ELEMENTS:
        yield from rebuild_from_dump(key, value, recipient)
        return
    root = value.root
    yield _encode_json_set(key, "$", _empty_if_container(root))
    yield from _fill_container(key, "$", root)


def _empty_if_container(value: Any) -> Any:
    """Return an empty container of the same type if `value` is an object or array, otherwise `value` itself."""
    return type(value)() if type(value) in _CONTAINERS else value


def _encode_json_set(key: bytes, path: str, value: Any) -> list[bytes]:
    """Return the command `JSON.SET key path value`, with `value` serialized as JSON."""
    return [b"JSON.SET", key, path.encode(), serialize(value)]


def _member_path(path: str, name: str) -> str:
    """Return the JSONPath of the member `name` of the object at `path`."""
    escaped = name.replace("\\", "\\\\").replace('"', '\\"')
    return f'{path}["{escaped}"]'


def _fill_container(key: bytes, path: str, container: Any) -> Commands:
    """Yield commands that copy the contents of `container` into the empty object or array at `path` in `key`.

    Yields nothing if `container` is a scalar.
    """
    if type(container) is dict:
        yield from _fill_object(key, path, container)
    elif type(container) is list:
        yield from _fill_array(key, path, container)


def _fill_object(key: bytes, path: str, container: dict[str, Any]) -> Commands:
    """Yield commands that add the members of `container` to the empty object at `path`."""
    batch: dict[str, Any] = {}
    size = 0
    for name, child in container.items():
        count = count_values_up_to(child, _CHUNK_VALUES) if type(child) in _CONTAINERS else 1
        if count <= _CHUNK_VALUES:
            batch[name] = child
            size += count
        if size >= _CHUNK_VALUES or count > _CHUNK_VALUES:
            yield from _encode_members(key, path, batch)
            batch, size = {}, 0
        if count > _CHUNK_VALUES:
            child_path = _member_path(path, name)
            yield _encode_json_set(key, child_path, _empty_if_container(child))
            yield from _fill_container(key, child_path, child)
    yield from _encode_members(key, path, batch)


def _encode_members(key: bytes, path: str, members: dict[str, Any]) -> Commands:
    """Yield the commands that add `members` to the JSON object at `path` in `key`.

    That is one JSON.MERGE, or one JSON.SET per member if the values may contain a null, which JSON.MERGE would treat as
    a deletion.
    """
    text = serialize(members)
    if b"null" in text:
        for name, child in members.items():
            yield _encode_json_set(key, _member_path(path, name), child)
    elif members:
        yield [b"JSON.MERGE", key, path.encode(), text]


def _fill_array(key: bytes, path: str, container: list[Any]) -> Commands:
    """Yield commands that append the elements of `container` to the empty array at `path`."""
    texts: list[bytes] = []
    size = 0
    for index, child in enumerate(container):
        count = count_values_up_to(child, _CHUNK_VALUES) if type(child) in _CONTAINERS else 1
        texts.append(serialize(child if count <= _CHUNK_VALUES else _empty_if_container(child)))
        size += count
        if size >= _CHUNK_VALUES:
            yield [b"JSON.ARRAPPEND", key, path.encode(), *texts]
            texts, size = [], 0
        if count > _CHUNK_VALUES:
            yield from _fill_container(key, f"{path}[{index}]", child)
    if texts:
        yield [b"JSON.ARRAPPEND", key, path.encode(), *texts]
