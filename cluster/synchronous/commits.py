"""Advance a primary's committed offset as its replicas acknowledge the stream. No I/O.

The native engine calls this for each acknowledgement, so it is also compiled (`node/native/compiled_modules.py`).
"""

from __future__ import annotations

from hashslot.cluster.synchronous.sync_state import MAX_OFFSET, Membership, SyncState

_IN_SYNC = Membership.IN_SYNC


def record_ack(sync: SyncState, link: int, offset: int) -> bool:
    """Record that the replica on `link` has the stream up to `offset`. Return whether the in-sync set may have to change."""
    needs_update = link not in sync.acks
    sync.acks[link] = offset
    lowest = MAX_OFFSET
    for replica in sync.counted.values():
        if replica.link == link and offset > replica.acked:
            replica.acked = offset
            needs_update = needs_update or replica.membership is not _IN_SYNC
        lowest = min(lowest, replica.acked)
    if sync.committed < lowest < MAX_OFFSET:
        sync.committed = lowest
    return needs_update
