"""Notice that a node has restarted on older files, as after a restore of its directory.

Such files are consistent, and their nodes.conf may hold the shard's present sync epoch. A Redis primary serves them, and its
replica copies them. Here the invariant is that **a node never returns with less than it has announced**:

- A node's heartbeats announce its *position*: its shard, the sync epoch that it holds, and an offset that its files have.
- The others remember the latest position of each node. They save it only when they write nodes.conf anyway, and at a stop.
- A restarted node announces nothing until it has been confirmed or has synced, and the others answer such pings with its
  position. If that is beyond its files, it continues as a node that has lost data (`failover/restarts.py`).

If no node that answers has had a later heartbeat, the older files are served. `copies.find_gap` then reveals the loss.

A position only qualifies the claim to hold a sync epoch. Whatever may rightly shorten a node's data, such as a full sync or
a reboot without fsync, also ends that claim, so no announcement ever has to be withdrawn.
"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.synchronous.sync_state import MAX_OFFSET, RoundPhase
from hashslot.gossip.members import Member
from hashslot.gossip.messages import BusHeader
from hashslot.gossip.sync_status import Position, SyncStage, SyncStatus


def advance_own_offset(core: ClusterCore) -> None:
    """Update the offset that this node announces. `core.stream_end` and the stored offset must be up to date.

    The stored offset itself may lie within a transaction, which a restart would drop. An earlier end of the stream does not.
    """
    sync = core.sync
    if not _may_announce(core):
        sync.durable_offset = sync.sampled_end = 0
    elif sync.stored_offset >= core.stream_end:
        sync.durable_offset = sync.sampled_end = core.stream_end
    elif sync.stored_offset >= sync.sampled_end:
        sync.durable_offset = sync.sampled_end
        sync.sampled_end = core.stream_end


def _may_announce(core: ClusterCore) -> bool:
    """Return whether this node holds a sync epoch, and has been confirmed as a primary or has synced as a replica."""
    sync = core.sync
    return sync.held > 0 and (sync.stage is SyncStage.ACTIVE or sync.has_stream)


def remember(core: ClusterCore, sender: Member, header: BusHeader, status: SyncStatus) -> None:
    """Record the position of `sender`, if its trusted ping with `header` and `status` announces one."""
    if header.durable_offset and status.held:
        core.sync.positions[sender.id] = Position(status.shard, status.held, min(header.durable_offset, MAX_OFFSET))


def on_reminder(core: ClusterCore, position: Position) -> None:
    """Record a `position` that this node has announced, according to another node, for `take_unmet_reminder`."""
    known = core.sync.reminder
    if position.shard == core.shard_name and (known is None or position > known):
        core.sync.reminder = position


def take_unmet_reminder(core: ClusterCore) -> Position | None:
    """Return the position that this node has been reminded of, if it claims a sync epoch with less data than that.

    The reminder is kept until the data is loaded. It is void once an operator or a majority has chosen this node's data.
    """
    sync = core.sync
    position = sync.reminder
    if position is None or not sync.is_loaded:
        return None
    sync.reminder = None
    if sync.is_forced or sync.confirmed or sync.phase is RoundPhase.CONFIRMATION:
        return None
    is_behind = position.shard == core.shard_name and (sync.held, core.stream_end) < (position.epoch, position.offset)
    return position if sync.held and is_behind else None
