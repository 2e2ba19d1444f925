"""Deleting entries that consumer groups still reference, with the policies DELREF and ACKED of Redis 8.2.

The effects are propagated as XDEL and XACK, which older replicas support.
"""

from __future__ import annotations

from hashslot.node.state.context import Context
from hashslot.node.types.streams.ids import format_id
from hashslot.node.types.streams.stream import Stream

TRIM_MARK = b"00-00"
"""Ends a propagated XDEL that stands for a trim, which leaves `max-deleted-entry-id` alone.

To other servers it is the ID 0-0, which no entry can have.
"""


def is_referenced(stream: Stream, entry_id: int) -> bool:
    """Return whether any consumer group still needs the entry `entry_id`: has not read it, or has not acknowledged it."""
    return any(entry_id > group.last_id or group.pending.find(entry_id) is not None for group in stream.groups.values())


def is_pending(stream: Stream, entry_id: int) -> bool:
    """Return whether any consumer group has yet to acknowledge the delivered entry `entry_id`, which may be deleted."""
    return any(group.pending.find(entry_id) is not None for group in stream.groups.values())


def find_trimmable_ids(stream: Stream, max_length: int | None, min_id: int, limit: int, only_acked: bool) -> list[int]:
    """Return the IDs of the entries that XTRIM would remove, without removing them.

    The trim is by MAXLEN `max_length`, or by MINID `min_id` if `max_length` is None. With `only_acked`, it spares the
    entries that a group references. `limit` caps the number of IDs; 0 means no cap.
    """
    ids: list[int] = []
    for node in map(stream.get_node, range(stream.node_count())):
        remaining = stream.length - len(ids)
        if (max_length is not None and remaining <= max_length) or (limit and len(ids) + node.count > limit):
            break
        for index in range(node.start, len(node)):
            if node.is_deleted(index):
                continue
            entry_id = node.get_id(index)
            if entry_id >= min_id if max_length is None else stream.length - len(ids) <= max_length:
                return ids
            if not (only_acked and is_referenced(stream, entry_id)):
                ids.append(entry_id)
    return ids


def release_from_all_groups(stream: Stream, entry_ids: list[int]) -> dict[bytes, list[int]]:
    """Remove `entry_ids` from every group's pending entries list. Return the IDs that were pending, by group name."""
    released = {
        name: [entry_id for entry_id in entry_ids if group.remove_pending(entry_id)] for name, group in stream.groups.items()
    }
    return {name: ids for name, ids in released.items() if ids}


def propagate_deletions(ctx: Context, key: bytes, entry_ids: list[int]) -> None:
    """Propagate the deletion of `entry_ids`, if there are any, as XDEL."""
    if entry_ids:
        ctx.propagate(b"XDEL", key, *map(format_id, entry_ids))


def propagate_trimmed_entries(ctx: Context, key: bytes, entry_ids: list[int]) -> None:
    """Propagate that a trim with ACKED has removed `entry_ids`, if there are any."""
    if entry_ids:
        ctx.propagate(b"XDEL", key, *map(format_id, entry_ids), TRIM_MARK)


def propagate_acks(ctx: Context, key: bytes, released: dict[bytes, list[int]]) -> None:
    """Propagate one XACK for each group in `released`, which maps group names to IDs that stopped being pending."""
    for name, entry_ids in released.items():
        ctx.propagate(b"XACK", key, name, *map(format_id, entry_ids))
