"""The in-sync set: the replicas that a synchronous primary waits for, and that alone can replace it.

The *committed offset* is the lowest offset that all of them have acknowledged. No reply reveals data beyond it. The
invariant is that **every replica that could be elected is waited for**:

- To add a replica, the primary first waits for it. Once the replica has the committed offset, the primary names it in its
  status, and the replica then holds the primary's sync epoch.
- To remove one, the primary first wins a new sync epoch without it (`sync_epochs.py`), and waits for it until a majority
  has confirmed that epoch. A timeout starts a removal, and never completes one.

A replica gives each replication link a random name, with which it acknowledges. Its membership is bound to that name, so
neither an acknowledgement nor a membership outlives the data for which it was given.
"""

from __future__ import annotations

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover import lease
from hashslot.cluster.synchronous import sync_queries, sync_state
from hashslot.cluster.synchronous.sync_state import MAX_OFFSET, CountedReplica, LagProbe, Membership, RoundPhase
from hashslot.gossip.cron import TICK_MS
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import FAIL, PFAIL, Member
from hashslot.gossip.sync_status import SyncStage, SyncStatus

STALL_DIVISOR = 2
"""A replica is removed after it has made no progress for the node timeout divided by this."""
MAX_JOINING_LAG_MS = 1000
"""A replica with a longer lag does not join, because every write would wait that long."""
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


def has_leaving_replica(core: ClusterCore) -> bool:
    """Return whether a replica is being removed from this primary's set of in-sync replicas.

    Replies keep waiting for that replica until a majority has confirmed a new version of the set (a sync epoch).
    """
    return any(replica.membership is Membership.LEAVING for replica in core.sync.counted.values())


def is_removal_due(core: ClusterCore) -> bool:
    """Return whether this primary must now ask a majority to confirm a set without the replicas that are leaving."""
    leaving = {node: each for node, each in core.sync.counted.items() if each.membership is Membership.LEAVING}
    return any(not _may_stay_electable(core, node, replica) for node, replica in leaving.items())


def _may_stay_electable(core: ClusterCore, node: NodeId, replica: CountedReplica) -> bool:
    """Return whether the removal of `replica` can wait, because it has just stopped with all data of an idle shard.

    When a whole cluster stops, some replicas exit a moment before their primaries. Their copies must still count if a
    primary then loses its files. No reply waits meanwhile, and the next write ends the delay.
    """
    member = core.members.get(node)
    if member is None or member.primary is not core.myself or member.sync is None:
        return False
    has_stopped = member.sync.link == replica.link and replica.link not in core.sync.acks
    is_idle = replica.acked >= core.stream_end == core.sync.ticked_offset
    return has_stopped and is_idle and not _is_stall(core, replica.stalled_ms)


def _is_stall(core: ClusterCore, waited_ms: int) -> bool:
    """Return whether a replica that makes no progress for `waited_ms` cannot stay in the set."""
    return waited_ms * STALL_DIVISOR >= core.settings.node_timeout_ms


def has_too_few_replicas(core: ClusterCore) -> bool:
    """Return whether this primary must refuse writes because of `min-sync-replicas`, also while the mode is not on yet."""
    is_serving = core.sync.stage is SyncStage.ACTIVE or (core.sync.stage is SyncStage.OFF and core.myself.owns_slots)
    return is_serving and len(list_members(core)) < core.settings.min_sync_replicas


def get_committed_offset(core: ClusterCore) -> int:
    """Return the offset up to which this node knows its data to be committed. A primary that is alone commits at once."""
    sync = core.sync
    return MAX_OFFSET if sync.stage is SyncStage.ACTIVE and not sync.counted else sync.committed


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
    """Return whether this synchronous primary is serving, and waits for at least one replica but none that is joining.

    A further acknowledgement on a known link then cannot change the in-sync set.
    """
    members = core.sync.counted.values()
    is_active = core.ok and core.sync.stage is SyncStage.ACTIVE and core.myself.is_primary and bool(members)
    return is_active and all(member.membership is not Membership.JOINING for member in members)


def tick(core: ClusterCore) -> None:
    """Measure for how long each replica that is behind or leaving has made no progress.

    This counts ticks instead of time, so that a primary that was suspended does not blame its replicas.
    """
    for replica in core.sync.counted.values():
        if replica.acked < core.sync.ticked_offset or replica.membership is Membership.LEAVING:
            replica.stalled_ms += TICK_MS
    _measure_lags(core)
    core.sync.ticked_offset = core.stream_end


def _measure_lags(core: ClusterCore) -> None:
    """Advance the lag probe of each replica that is behind and is not waited for, and drop all other probes."""
    sync = core.sync
    counted_links = {replica.link for replica in sync.counted.values()}
    probes = {}
    for link, acked in sync.acks.items():
        if link in counted_links or acked >= core.stream_end:
            continue
        probe = sync.lag_probes.get(link) or LagProbe(sync.ticked_offset)
        probe.waited_ms += TICK_MS
        if acked >= probe.offset:
            is_steady = 0 < probe.last_lag_ms <= probe.waited_ms
            probe = LagProbe(core.stream_end, last_lag_ms=probe.waited_ms, is_steady=is_steady)
        probes[link] = probe
    sync.lag_probes = probes


def _has_caught_up(core: ClusterCore, link: int) -> bool:
    """Return whether the replica on `link` is close enough to be waited for.

    It is if it lags by less than a tick. While clients write, a distant replica or one with a slow disk never does, so it is
    also close enough once its lag has stopped shrinking, unless that lag is too long.
    """
    sync = core.sync
    if sync.acks[link] >= sync.ticked_offset:
        return True
    probe = sync.lag_probes.get(link)
    if probe is None or not probe.is_steady:
        return False
    lag_ms = max(probe.last_lag_ms, probe.waited_ms)
    return lag_ms <= MAX_JOINING_LAG_MS and not _is_stall(core, lag_ms)


def update_members(core: ClusterCore) -> None:
    """Start adding replicas that have caught up to this primary's in-sync set, and removing those that cannot stay.

    The in-sync set has the replicas that a synchronous primary waits for. `core.stream_end` must be up to date. The replica
    of a manual failover is exempt from `target-sync-replicas`, because only a member of the set can be elected.
    """
    sync = core.sync
    if sync.stage is not SyncStage.ACTIVE:
        return
    free_places = _remove_unfit_replicas(core)
    _count_new_replicas(core, free_places)
    for node, replica in sync.counted.items():
        if replica.membership is Membership.JOINING and _has_committed_data(core, replica):
            replica.membership = Membership.IN_SYNC
            replica.epoch = sync.won
            sync.must_announce = True
            core.outbox.log(Level.NOTICE, f"Replica {core.members[node].display_name} has joined the in-sync set.")
        assert replica.membership is Membership.JOINING or replica.acked >= sync.committed, "a member has the committed data"


def _remove_unfit_replicas(core: ClusterCore) -> int:
    """Start removing the replicas that are gone, stalled or beyond the target. Return the number of free places."""
    target = core.settings.target_sync_replicas
    free_places = target if target >= 0 else len(core.members)
    for node, replica in list(core.sync.counted.items()):
        if replica.membership is Membership.LEAVING:
            continue
        member = core.members.get(node)
        is_stalled = _is_stall(core, replica.stalled_ms)
        has_place = free_places > 0 or node == core.manual_failover.replica
        if member is None or _get_usable_link(core, member) != replica.link or is_stalled or not has_place:
            _start_removal(core, node, replica)
        else:
            free_places -= 1
    return free_places


def _count_new_replicas(core: ClusterCore, free_places: int) -> None:
    """Start waiting for up to `free_places` replicas that have caught up. They join once they have the committed data."""
    sync = core.sync
    for member in core.myself.replicas:
        link = _get_usable_link(core, member)
        has_place = free_places > 0 or member.id == core.manual_failover.replica
        if has_place and link and member.id not in sync.counted and _has_caught_up(core, link):
            free_places -= 1
            if not sync.counted:
                sync.committed = core.stream_end  # Includes what this primary inherited, and what it committed alone.
            sync.counted[member.id] = CountedReplica(link, sync.acks[link])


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
    core.outbox.log(Level.NOTICE, f"Removing replica {node} from the in-sync set; replies wait until a majority agrees.")


def _stop_counting(core: ClusterCore, nodes: list[NodeId]) -> None:
    """Stop waiting for acknowledgements from the replicas `nodes`.

    The committed offset then advances to what all remaining replicas have acknowledged.
    """
    sync = core.sync
    for node in nodes:
        replica = sync.counted.pop(node)
        assert replica.membership is Membership.JOINING or replica.epoch < sync.confirmed, "an electable replica is awaited"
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

    The replica also gives up its sync epoch if this is a full sync (`is_full`), or if another primary won that epoch.
    """
    sync = core.sync
    primary = core.myself.primary
    sync.has_stream = False
    sync.link = 0
    sync.committed = 0
    if sync.held and (is_full or primary is None or not sync_state.was_taken_by(sync.held, primary.id)):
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
