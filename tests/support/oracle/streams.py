"""Helpers that compare streams, and replies about streams, while ignoring timestamps and idle times."""

from collections.abc import Callable
from typing import Any

from hashslot.node.persistence import payload
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.types.streams.pending_entries import iter_pending_ids
from hashslot.node.types.streams.stream import Stream
from tests.support.oracle.replies import ReplyTree

_FOOTER = 10
_NOW_MS = 10**12
"""Any integer at least this large is treated as a timestamp."""
_SINCE_7_2 = (b"inactive", b"active-time")
_IDMP_FIELDS = b"idmp-duration idmp-maxsize pids-tracked iids-tracked iids-added iids-duplicates".split()
_DURATIONS = (b"idle", b"inactive")
_TIME = ReplyTree(":", b"a time")


def stream_to_python(stream: Stream) -> dict[str, Any]:
    """Return the contents of a stream as plain Python data, without timestamps."""
    return {
        "entries": list(stream.entries()),
        "nodes": [(node.first, node.count, node.deleted, node.to_listpack()) for node in stream.nodes() if node.count],
        "length": stream.length,
        "ids": (stream.first_id, stream.last_id, stream.max_deleted_id),
        "added": stream.entries_added,
        "groups": {
            name: (
                group.last_id,
                group.entries_read,
                [(entry_id, item.consumer_name, item.deliveries) for entry_id, item in _list_deliveries(group.pending)],
                {
                    item.name: [entry_id for entry_id, _ in _list_deliveries(item.pending)]
                    for item in group.consumers.values()
                },
            )
            for name, group in stream.groups.items()
        },
    }


def _list_deliveries(pending: Any) -> list[tuple[int, Any]]:
    """Return the (entry ID, delivery) pairs of a pending entries list, in ID order."""
    return [(entry_id, pending.find(entry_id)) for entry_id in iter_pending_ids(pending)]


def has_same_payload(theirs: bytes, ours: Stream, kind: str) -> bool:
    """Return whether `theirs`, a DUMP payload from a server of `kind`, matches our serialization of the stream `ours`.

    Consumer groups contain timestamps, so for a stream with groups their payload is loaded and serialized again
    instead.
    """
    if kind == "redis8":
        return True  # Redis 8.8 always writes every optional field.
    if not all(node.count for node in ours.nodes()):
        return True  # They write the empty listpack, and we do not.
    value = payload.restore(theirs) if ours.groups else ours
    our_payload = payload.dump(value, SaveOptions(compress=False, version=10 if kind == "redis" else 11))
    if ours.groups and our_payload[0] != theirs[0]:
        return (theirs[0], our_payload[0]) == (21, 19)  # RDB type 19 can hold all of this stream
    return theirs[1:-_FOOTER] == our_payload[1:-_FOOTER]


def mask_times(tree: ReplyTree) -> ReplyTree:
    """Replace timestamps and idle times in a reply with a placeholder, and drop the fields that Redis 7.0 lacks."""
    if tree.kind == ":":
        return _TIME if int(tree.value) >= _NOW_MS else tree
    if tree.value is None or tree.kind not in "*%~":
        return tree
    if tree.kind == "%":
        return ReplyTree(
            "%", [(name, _mask_field_value(name, value)) for name, value in tree.value if name.value not in _SINCE_7_2]
        )
    items: list[ReplyTree] = tree.value
    if len(items) == 4 and "".join(item.kind for item in items) in ("$$::", "$*::") and b"-" in items[0].value:
        return ReplyTree("*", [*items[:2], _TIME, items[3]])
    if len(items) % 2 == 0 and len(items) >= 6 and items[0].kind == "$" and items[0].value in (b"name", b"length"):
        pairs = zip(items[::2], items[1::2], strict=True)
        return ReplyTree(
            "*", [(name, _mask_field_value(name, value)) for name, value in pairs if name.value not in _SINCE_7_2]
        )
    return ReplyTree(tree.kind, [mask_times(item) for item in items])


def _drop_fields(tree: ReplyTree, should_drop: Callable[[bytes, bytes], bool]) -> ReplyTree:
    """Drop the fields of an XINFO reply for which `should_drop(first value in the field's map, field name)` is true."""
    if not tree.value or tree.kind not in "*%":
        return tree
    items = tree.value
    if tree.kind == "*" and (len(items) % 2 or items[0].value not in (b"name", b"length")):
        return ReplyTree("*", [_drop_fields(item, should_drop) for item in items])
    pairs = items if tree.kind == "%" else list(zip(items[::2], items[1::2], strict=True))
    kept = [
        (name, _drop_fields(value, should_drop)) for name, value in pairs if not should_drop(pairs[0][1].value, name.value)
    ]
    return ReplyTree(tree.kind, kept if tree.kind == "%" else [part for pair in kept for part in pair])


def drop_nacked_count(tree: ReplyTree) -> ReplyTree:
    """Drop the XINFO field that Redis 8.8 reports for every group, but we report only if it is not zero."""
    return _drop_fields(tree, lambda _, field: field == b"nacked-count")


def drop_redis_8_changes(tree: ReplyTree, stream: Stream | None) -> ReplyTree:
    """Drop the parts of an XINFO reply in which we follow Redis 8.8, and Redis 7.0 and Valkey 9.1 differ.

    They are the IDMP fields, and the lag of a group if `stream` is empty or was trimmed past the group: those servers
    count entries that were removed unread. If `stream` is None, because its state is unknown, every lag is dropped.
    """

    def has_other_lag(group: bytes) -> bool:
        if stream is None or not stream.length:
            return True
        last_id = stream.groups[group].last_id
        return stream.entries_added > stream.length and max(last_id, stream.max_deleted_id) < stream.first_id

    return _drop_fields(tree, lambda owner, field: field in _IDMP_FIELDS or (field == b"lag" and has_other_lag(owner)))


def _mask_field_value(name: ReplyTree, value: ReplyTree) -> ReplyTree:
    """Mask the value of the XINFO field `name` if it is an idle time, and any times nested in it otherwise."""
    return _TIME if name.value in _DURATIONS and int(value.value) >= 0 else mask_times(value)
