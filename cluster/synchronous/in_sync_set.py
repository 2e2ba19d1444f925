"""The in-sync set: the replicas that a synchronous primary waits for, and that alone can replace it.

The *committed offset* is the lowest offset that all of them have acknowledged. No reply reveals data beyond it. The
invariant is that **every replica that could be elected is waited for**:

- To add a replica, the primary first waits for it. Once the replica has the committed offset, the primary names it in its
  status, and the replica then holds the primary's sync epoch.
- To remove one, the primary first wins a new sync epoch without it (`sync_epochs.py`), and waits for it until a majority
  has confirmed that epoch. A timeout starts a removal, and never completes one.
- It asks for that epoch only when it has something to commit, so a replica stays electable until a write is acknowledged
  without it.

A replica gives each replication link a random name, with which it acknowledges. Its membership is bound to that name, so
neither an acknowledgement nor a membership outlives the data for which it was given.
"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover import lease
from hashslot.cluster.synchronous import replica_lag, sync_queries
from hashslot.cluster.synchronous.sync_state import MAX_OFFSET, CountedReplica, Membership, RoundPhase
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import FAIL, PFAIL, Member
from hashslot.gossip.sync_status import SyncStage, SyncStatus

_LINK_NAMES = 2**52


# The primary ----------------------------------------------------------------------------------------------------------


def list_members(core: ClusterCore) -> tuple[tuple[str, int], ...]:
    """Return the node ID and link of each replica that this primary names as a member of its in-sync set."""
    counted = core.sync.counted
    return tuple([(node, counted[node].link) for node in counted if counted[node].membership is Membership.IN_SYNC])


def list_in_sync_replicas(core: ClusterCore, primary: Member) -> tuple[str, ...] | None:
    """Return the IDs of the replicas that `primary` last named as its in-sync set, or None if it is not synchronous."""
    if primary is core.myself:
        stage, members = core.sync.stage, list_members(core)
    elif primary.sync is not None:
        stage, members = primary.sync.stage, primary.sync.members
    else:
        return None
    return None if stage is SyncStage.OFF else tuple([node for node, _ in members])


def is_commit_postponed(core: ClusterCore) -> bool:
    """Return whether this primary needs a majority to commit more, as a replica is leaving or its epoch inherits."""
    sync = core.sync
    return sync.inheritance is not None or any(each.membership is Membership.LEAVING for each in sync.counted.values())


def is_removal_due(core: ClusterCore) -> bool:
    """Return whether this primary must now ask a majority to confirm a set without the replicas that are leaving."""
    leaving = {node: each for node, each in core.sync.counted.items() if each.membership is Membership.LEAVING}
    return any(not _may_stay_electable(core, node, replica) for node, replica in leaving.items())


def _may_stay_electable(core: ClusterCore, node: NodeId, replica: CountedReplica) -> bool:
    """Return whether the removal of `replica` can wait, because it is only absent, and delays no commit."""
    member = core.members.get(node)
    if member is None or member.primary is not core.myself or member.sync is None or not member.sync.is_eligible:
        return False
    is_absent = _get_usable_link(core, member) != replica.link
    has_all_needed = replica.acked >= core.data_end or core.cannot_store
    return is_absent and has_all_needed and not sync_queries.is_moving_slots(core)


def has_too_few_replicas(core: ClusterCore) -> bool:
    """Return whether this primary must refuse writes because of `min-sync-replicas`, also while the mode is not on yet."""
    is_serving = core.sync.stage is SyncStage.ACTIVE or (core.sync.stage is SyncStage.OFF and core.myself.owns_slots)
    return is_serving and len(list_members(core)) < core.settings.min_sync_replicas


def get_committed_offset(core: ClusterCore) -> int:
    """Return the offset up to which this node knows its data to be committed. A primary that is alone commits at once."""
    sync = core.sync
    if sync.inheritance is not None:
        return _skip_control_commands(core, sync.inheritance.committed)
    return MAX_OFFSET if sync.stage is SyncStage.ACTIVE and not sync.counted else sync.committed


def get_announced_offset(core: ClusterCore) -> int:
    """Return the offset up to which this primary's replicas may show data: it is committed, and on this node's disk."""
    return min(get_committed_offset(core), core.stream_end, core.sync.stored_offset)


def remember_committed_offset(core: ClusterCore, *, keeps_data: bool) -> None:
    """Record how much of this node's data is committed, before a new role or link makes it forget that."""
    sync = core.sync
    sync.earlier_committed = max(sync.earlier_committed, get_announced_offset(core)) if keeps_data else 0


def _skip_control_commands(core: ClusterCore, offset: int) -> int:
    """Return the end of the stream if only commands such as PING follow `offset`, and otherwise `offset`."""
    return max(offset, core.stream_end) if offset >= core.data_end else offset


def is_synchronous(core: ClusterCore) -> bool:
    """Return whether this node's replies must wait for the committed offset.

    A new primary without slots is exempt until its first sync epoch is confirmed, because it has no in-sync set yet. It
    must accept the cluster's functions before it joins, and answer the CLUSTER REPLICATE NO ONE that has created it.
    """
    sync = core.sync
    if core.myself.is_primary:
        is_new = not sync.won or (sync.phase is RoundPhase.CONFIRMATION and not sync.preceding)
        return sync.stage is not SyncStage.OFF and (not is_new or sync_queries.may_have_keys(core))
    return bool(sync_queries.get_required_epoch(core, core.myself))


def can_commit(core: ClusterCore, now_ms: int) -> bool:
    """Return whether writes that are waiting for a synchronous commit can still be committed on this node.

    A replica needs its replication link. A primary must be serving synchronously, and not have lost its lease. If the result
    is false, the writes whose replies are held have an unknown outcome.
    """
    if core.myself.is_replica:
        return core.sync.has_stream and core.replication_link.connected
    return core.sync.stage is SyncStage.ACTIVE and not lease.is_lost(core, now_ms)


def is_settled(core: ClusterCore) -> bool:
    """Return whether this synchronous primary is serving, and waits for at least one replica, and only for members.

    A further acknowledgement on a known link then cannot change the in-sync set.
    """
    members = core.sync.counted.values()
    is_active = core.ok and core.sync.stage is SyncStage.ACTIVE and core.myself.is_primary and bool(members)
    return is_active and core.sync.inheritance is None and all(each.membership is Membership.IN_SYNC for each in members)


def update_members(core: ClusterCore, now_ms: int) -> None:
    """Start adding replicas that have caught up to this primary's in-sync set, and removing those that cannot stay.

    The in-sync set has the replicas that a synchronous primary waits for. `core.stream_end` must be up to date. The replica
    of a manual failover is exempt from `target-sync-replicas` and from its probation, because only a member can be elected.
    """
    sync = core.sync
    if sync.stage is not SyncStage.ACTIVE:
        return
    commit_control_commands(core)
    free_places = _remove_unfit_replicas(core, now_ms)
    _count_new_replicas(core, free_places, now_ms)
    for node, replica in sync.counted.items():
        if replica.membership is Membership.JOINING and _has_committed_data(core, replica):
            _admit(core, node, replica)
        assert replica.membership is Membership.JOINING or replica.acked >= sync.committed, "a member has the committed data"


def commit_control_commands(core: ClusterCore) -> None:
    """Stop waiting for replicas that lack only commands such as PING, so that those commands cost no replica its place."""
    for replica in core.sync.counted.values():
        replica.acked = _skip_control_commands(core, replica.acked)
    _advance_committed_offset(core)


def _admit(core: ClusterCore, node: NodeId, replica: CountedReplica) -> None:
    """Name the replica `node` as a member of the in-sync set."""
    replica.membership = Membership.IN_SYNC
    replica.epoch = core.sync.won
    core.sync.must_announce = True
    core.outbox.log(Level.NOTICE, f"Replica {core.members[node].display_name} has joined the in-sync set.")


def _remove_unfit_replicas(core: ClusterCore, now_ms: int) -> int:
    """Start removing the replicas that are gone, stalled or beyond the target. Return the number of free places."""
    target = core.settings.target_sync_replicas
    free_places = target if target >= 0 else len(core.members)
    for node, replica in list(core.sync.counted.items()):
        if replica.membership is Membership.LEAVING:
            continue
        member = core.members.get(node)
        is_stalled = replica_lag.is_stalled(core, replica.acked)
        if is_stalled:
            replica_lag.begin_probation(core, replica.link, now_ms)
        has_place = free_places > 0 or node == core.manual_failover.replica
        if member is None or _get_usable_link(core, member) != replica.link or is_stalled or not has_place:
            _start_removal(core, node, replica)
        else:
            free_places -= 1
    return free_places


def _count_new_replicas(core: ClusterCore, free_places: int, now_ms: int) -> None:
    """Start waiting for up to `free_places` replicas that have caught up. They join once they have the committed data.

    A leaving replica has been waited for all along, so it can return without a new epoch.
    """
    sync = core.sync
    for member in core.myself.replicas:
        link = _get_usable_link(core, member)
        has_place = free_places > 0 and not replica_lag.is_on_probation(core, link, now_ms)
        is_wanted = has_place or member.id == core.manual_failover.replica
        if not is_wanted or not link or not replica_lag.has_caught_up(core, link):
            continue
        known = sync.counted.get(member.id)
        replica = CountedReplica(link, _skip_control_commands(core, sync.acks[link]))
        if known is None:
            if not sync.counted:
                sync.committed = core.stream_end  # Includes what this primary took over, and what it committed alone.
        elif known.membership is Membership.LEAVING and _has_committed_data(core, replica):
            _admit(core, member.id, replica)
        else:
            continue
        sync.counted[member.id] = replica
        free_places -= 1


def _get_usable_link(core: ClusterCore, member: Member) -> int:
    """Return the ID of the replication link on which the replica `member` sends acknowledgements to this primary.

    Returns 0 if there is no such link, or if `member` is failing or not eligible for the in-sync set.
    """
    status = member.sync
    if status is None or not status.is_eligible or member.primary is not core.myself or member.flags & (PFAIL | FAIL):
        return 0
    return status.link if status.link in core.sync.acks else 0


def _has_committed_data(core: ClusterCore, replica: CountedReplica) -> bool:
    """Return whether `replica` has acknowledged everything that clients may have been shown."""
    return replica.acked >= core.sync.committed


def _start_removal(core: ClusterCore, node: NodeId, replica: CountedReplica) -> None:
    """Begin removing the replica `node` from the in-sync set.

    A replica that is still joining is dropped at once. Any other could be elected, so replies keep waiting for it until a
    majority has confirmed a new sync epoch without it.
    """
    if replica.membership is Membership.JOINING:
        _stop_counting(core, [node])
        return
    replica.membership = Membership.LEAVING
    core.sync.must_announce = True
    core.outbox.log(Level.NOTICE, f"Removing replica {node} from the in-sync set; writes wait until a majority agrees.")


def _stop_counting(core: ClusterCore, nodes: list[NodeId]) -> None:
    """Stop waiting for acknowledgements from the replicas `nodes`.

    The committed offset then advances to what all remaining replicas have acknowledged.
    """
    sync = core.sync
    for node in nodes:
        replica = sync.counted.pop(node)
        assert replica.membership is Membership.JOINING or replica.epoch < sync.confirmed, "an electable replica is awaited"
    _advance_committed_offset(core)


def _advance_committed_offset(core: ClusterCore) -> None:
    """Raise the committed offset to what all counted replicas have."""
    sync = core.sync
    if sync.counted:
        sync.committed = max(sync.committed, min(replica.acked for replica in sync.counted.values()))


def on_epoch_won(core: ClusterCore) -> None:
    """Record this primary's newly won sync epoch for each in-sync replica that is neither joining nor leaving."""
    for replica in core.sync.counted.values():
        if replica.membership is Membership.IN_SYNC:
            replica.epoch = core.sync.won


def on_epoch_confirmed(core: ClusterCore) -> None:
    """Finish removing replicas from this primary's in-sync set, now that a majority has confirmed the new set.

    These replicas cannot be elected in the new sync epoch, so replies stop waiting for them.
    """
    sync = core.sync
    if sync.stage is SyncStage.OFF:
        sync.counted.clear()
    removed = [
        node
        for node, replica in sync.counted.items()
        if replica.membership is Membership.LEAVING and replica.epoch < sync.confirmed
    ]
    _stop_counting(core, removed)
    if removed and not list_members(core):
        core.outbox.log(Level.WARNING, "No replica is in sync: this shard has one copy of its latest writes.")


# The replica ----------------------------------------------------------------------------------------------------------


def may_sync_from_primary(core: ClusterCore) -> bool:
    """Return whether this replica may sync from its primary. In a synchronous shard, an outdated primary is refused.

    There, the primary must report that it has won the shard's latest sync epoch known to this replica, or a later one.
    """
    primary = core.myself.primary
    if primary is None or not sync_queries.get_required_epoch(core, core.myself):
        return True
    lowest = max(core.sync.held, core.sync.get_record(core.shard_name).accepted)
    return primary.sync is not None and primary.sync.won >= lowest


def on_sync_accepted(core: ClusterCore, *, is_full: bool) -> None:
    """Reset this replica's link name and committed offset, because it is about to resync with its primary.

    The replica also gives up its sync epoch if this is a full sync (`is_full`), or if that epoch is outdated.
    """
    sync = core.sync
    record = sync.get_record(core.shard_name)
    remember_committed_offset(core, keeps_data=not is_full)
    sync.has_stream = False
    sync.link = 0
    sync.committed = 0
    if sync.held and (is_full or sync.held < (record.required or record.accepted)):
        sync.held = 0
        sync.must_announce = True
        core.outbox.mark_changed(update_state=False)


def name_link(core: ClusterCore) -> None:
    """Give this replica's new replication link a random ID, and schedule its announcement on the cluster bus."""
    core.sync.link = 1 + int(core.random.random() * _LINK_NAMES)
    core.sync.must_announce = True


def on_primary_status(core: ClusterCore, status: SyncStatus) -> None:
    """Update this replica's committed offset and sync epoch from its primary's `status`.

    The offset is taken only if `status` lists this replica's link, and the epoch only if that link is in the in-sync set.
    """
    sync = core.sync
    if sync.link in status.links:
        sync.committed = max(sync.committed, status.committed)
    if (core.myself.id, sync.link) in status.members and status.won > sync.held:
        sync.held = status.won
        sync.must_announce = True
        core.outbox.mark_changed(update_state=False)
