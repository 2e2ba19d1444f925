"""Propagating the deletion of entries that consumer groups still reference, by the policies DELREF and ACKED of Redis 8.2.

The effects are sent as XDEL and XACK, which older replicas support.
"""

from hashslot.node.state.context import Context
from hashslot.node.types.streams.ids import format_id

TRIM_MARK = b"00-00"
"""Ends a propagated XDEL that stands for a trim, which leaves `max-deleted-entry-id` alone.

To other servers it is the ID 0-0, which no entry can have.
"""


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
