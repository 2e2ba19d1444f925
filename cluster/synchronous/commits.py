"""Advance the committed offset: a primary's as its replicas acknowledge the stream, and then theirs. No I/O.

The native engine calls this for each batch of writes, so it is also compiled (`node/native/compiled_modules.py`).
"""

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


def record_notice(sync: SyncState, offset: int) -> None:
    """Record that this replica's primary has committed the stream up to `offset`, as it has announced on their link."""
    if sync.link and offset > sync.committed:
        sync.committed = offset
