"""Track which nodes are primaries and which replicate whom, and change this node's own role."""

from hashslot.cluster import epochs
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import DataDropped, Level, RoleChanged
from hashslot.cluster.failover import data_age, lease
from hashslot.cluster.failover.failover_state import (
    NO_LINK,
    Challenge,
    DataHistory,
    DataOrigin,
    Election,
    RestartRecovery,
    Succession,
)
from hashslot.cluster.synchronous import sync_epochs, sync_queries
from hashslot.gossip.ids import ShardId, random_id
from hashslot.gossip.members import MIGRATE_TO, MYSELF, PRIMARY, REPLICA, Member
from hashslot.gossip.messages import BusHeader
from hashslot.gossip.sync_status import SyncStage


def update_role(core: ClusterCore, sender: Member, header: BusHeader) -> None:
    """Record whether `sender` is a primary or whose replica it is, according to its trusted `header`.

    If `sender` is this node's primary and has become a replica, this node starts replicating the new primary.
    """
    if header.primary is None:
        set_primary_role(core, sender)
        return
    primary = core.members.get(header.primary)
    if primary is not None and primary.in_handshake:  # Its ID is temporary.
        primary = None
    if not sender.is_replica:
        is_in_shard = primary is not None and primary.shard_id is not None and primary.shard_id == sender.shard_id
        if is_in_shard and sender.slot_count and header.config_epoch < sender.config_epoch >= header.current_epoch:
            return  # It sent this before its election. After a later failover, its current epoch would be higher.
        _demote_member(core, sender, primary, header, is_in_shard)
    if primary is not None and primary is not sender and sender.primary is not primary:
        changes_shard = _is_from_other_shard(sender, primary)
        core.gossip.members.set_primary(sender, primary)
        if changes_shard:
            sender.foreign_offset = header.offset
            sender.offset = 0
            sender.joined_epoch = header.current_epoch
            if sender is core.myself.primary:  # Its own replicas will follow it there, and hold the same foreign data.
                core.history.set_origin(DataOrigin.FOREIGN)
                sync_epochs.on_role_changed(core, changes_shard=True)
            for replica in sender.replicas:
                if replica.foreign_offset is None:
                    replica.foreign_offset, replica.offset = replica.offset, 0
        if primary.shard_id is not None:
            set_shard(sender, primary.shard_id)
        core.outbox.mark_changed(update_state=False)
    retarget_open_slots(core)
    follow_new_primary(core)


def retarget_open_slots(core: ClusterCore) -> None:
    """Make each migrating or importing mark name the current primary of its peer's shard.

    Otherwise ASK would send clients to a replica, which sends them back with MOVED.
    """
    slotmap = core.slotmap
    for node in {*slotmap.migrating.values(), *slotmap.importing.values()}:
        peer = core.members.get(node)
        if peer is None or peer.slot_count:
            continue
        successor = core.find_shard_primary(core.get_shard_name(peer))
        if successor is not None and successor is not peer and successor is not core.myself:
            slotmap.retarget_open_slots(node, successor.id)
            core.outbox.mark_changed(update_state=False, durable=False)


def _is_from_other_shard(replica: Member, primary: Member) -> bool:
    """Return whether `replica`, which starts replicating `primary`, comes from another shard and so has unrelated data.

    Redis before 7.2 has no shard IDs. Without them, a replica of a promoted primary is assumed to have replicated its
    predecessor, and a node that was only just met is assumed to belong to the shard. The replicas of such a
    primary each keep a shard ID of their own, so theirs do not show that one of them has replaced it.
    """
    head = replica.primary or replica
    if head.shard_id is None and not head.slot_count and (primary.primary is head or primary.former_primary == head.id):
        return False
    if replica.shard_id is None or primary.shard_id is None:
        return not primary.was_promoted and (replica.verified_header is not None or bool(replica.flags & MYSELF))
    return replica.shard_id != primary.shard_id


def find_expected_shard(core: ClusterCore) -> str | None:
    """Return the shard in which this replica expects its primary, or None if that has no shard ID."""
    primary = core.myself.primary
    return None if primary is None or primary.shard_id is None else core.get_shard_name(primary)


def has_left_shard(core: ClusterCore, shard: str | None) -> bool:
    """Return whether this node is no longer in `shard`, the shard that a connecting replica expects. False for None.

    Such a replica must be refused. It would take the new shard's data for its own, and could be elected with that data.
    The node's own shard ID cannot decide this, because it does not change if the new primary has none (Redis before 7.2).
    """
    return shard is not None and shard != core.shard_name


def on_primary_changed_shard(core: ClusterCore, primary: Member, shard_id: ShardId) -> None:
    """Record that `primary` has turned out to lead the shard `shard_id`.

    If this node is its replica, it switches to the primary of its own shard, where its data and sync epochs count. If it
    knows no such primary, or has no data of its shard, it follows `primary` into the new shard.
    """
    if primary is not core.myself.primary:
        set_shard(primary, shard_id)
        core.outbox.mark_changed(update_state=False)
        return
    own_shard = core.shard_name
    primary.shard_id = shard_id
    own_primary = core.find_shard_primary(own_shard)
    if own_primary is None or core.history.origin is DataOrigin.FOREIGN:
        follow_new_owner(core, primary)
    else:
        inherited = core.slotmap.unclaimed_bits(primary.id)  # It got these only because it was taken for a successor.
        core.assign_slots(inherited, own_primary)
        core.slotmap.mark_unclaimed(inherited)
        follow_new_owner(core, own_primary)
    set_shard(primary, shard_id)


def follow_new_primary(core: ClusterCore) -> None:
    """If this replica's primary has become a replica itself, replicate the primary of that node instead.

    The demotion may be the first news of a failover. The slots have then been reassigned already, so the successor's
    own claim would not make this replica switch.
    """
    former = core.myself.primary
    if former is None or (successor := former.primary) is None or successor is core.myself:
        return
    if successor.owns_slots or _was_promoted_in_shard(successor, former):
        core.outbox.log(
            Level.NOTICE, f"I'm a sub-replica! Reconfiguring myself as a replica of grandmaster {successor.display_name}"
        )
        replicate(core, successor)


def _demote_member(core: ClusterCore, sender: Member, primary: Member | None, header: BusHeader, same_shard: bool) -> None:
    """Record that `sender`, so far known as a primary, has become a replica of `primary` (None if unknown).

    If both are in one shard, this was a failover, and the slots of `sender` pass to `primary`. If they are not, or if
    `header` has an outdated config epoch, the slots become unassigned.
    """
    if primary is not None and same_shard and primary is not core.myself:
        # A failover within the shard that the new primary has not announced yet.
        if sender.config_epoch > header.config_epoch:
            core.outbox.log(
                Level.NOTICE,
                f"Ignore stale message from {sender.display_name} in shard {sender.shard_id}; gossip config epoch: "
                f"{header.config_epoch}, current config epoch: {sender.config_epoch}",
            )
        else:
            moved = core.slotmap.bits(sender.id)
            core.assign_slots(moved, primary)
            if header.config_epoch > primary.config_epoch:
                moved |= core.slotmap.bits(primary.id)  # What it owned before is outdated too.
            core.slotmap.mark_unclaimed(moved)  # Until it claims them itself: it may have taken fewer, or lost some since.
            set_primary_role(core, primary)
            core.raise_config_epoch(primary, max(primary.config_epoch, header.config_epoch))
            core.outbox.log(
                Level.NOTICE,
                f"A failover occurred in shard {sender.shard_id}; node {sender.display_name} lost its slots to node "
                f"{primary.display_name} with a config epoch of {primary.config_epoch}",
            )
    if sender.id == core.succession.predecessor:
        core.succession.predecessor = None
    if same_shard and primary is core.myself and primary.owns_slots and core.is_confirmed:
        core.assign_slots(core.slotmap.bits(sender.id), primary)  # An override that this successor had missed.
    if sender.slot_count:
        core.outbox.log(
            Level.NOTICE,
            f"Node {sender.display_name} is no longer master of shard {sender.shard_id}; removed all {sender.slot_count} "
            "slot(s) it used to own",
        )
        core.assign_slots(core.slotmap.bits(sender.id), None)
    sender.flags = sender.flags & ~(PRIMARY | MIGRATE_TO) | REPLICA
    core.outbox.mark_changed()


def set_primary_role(core: ClusterCore, member: Member) -> None:
    """Mark `member` as a primary, and detach it from its former primary if it had one."""
    if member.is_primary:
        return
    if member.primary is not None:
        member.former_primary = member.primary.id
        core.gossip.members.set_primary(member, None)
        member.was_promoted = True
        if member is not core.myself:
            member.flags |= MIGRATE_TO
    member.flags = member.flags & ~REPLICA | PRIMARY
    core.outbox.mark_changed()


def set_shard(member: Member, shard_id: ShardId) -> None:
    """Set the shard ID of `member` and of its replicas."""
    member.shard_id = shard_id
    for replica in member.replicas:
        replica.shard_id = shard_id


def replicate(core: ClusterCore, primary: Member) -> None:
    """Make this node a replica of `primary`. This node must own no slots."""
    myself = core.myself
    changes_shard = _is_from_other_shard(myself, primary)
    if changes_shard:
        # Within a shard, open slots are kept: they mirror the primary's, which this node may replace later.
        core.slotmap.close_all_slots()
        core.handovers.pending.clear()
    core.history.current_until_ms = _find_current_until_ms(core, primary)
    myself.flags = myself.flags & ~(PRIMARY | MIGRATE_TO) | REPLICA
    core.end_manual_failover()
    myself.lease_blocked_until_ms = 0
    if changes_shard:
        core.history.set_origin(DataOrigin.FOREIGN)
    # A former primary's stream diverges beyond the offset that its successor had. If that offset is unknown, only the
    # first byte counts as shared, which is enough to keep a successor that restarts empty from overwriting this node.
    core.history.synced_with = None
    core.history.own_number = 0
    core.history.shared_end = max(primary.offset, 1)
    core.gossip.members.set_primary(myself, primary)
    if primary.shard_id is not None:
        set_shard(myself, primary.shard_id)
    _end_previous_role(core, changes_shard=changes_shard)
    core.start_replicating(primary)
    core.slotmap.news.receivers.add(primary.id)  # A successor outbids its predecessor until it knows of this.
    core.outbox.mark_changed()


def follow_to_new_address(core: ClusterCore, primary: Member) -> None:
    """Reconnect this replica to its `primary`. The age of its data is kept, because the new link counts only from now."""
    core.history.current_until_ms = data_age.get_current_until_ms(core)
    core.start_replicating(primary)


def _find_current_until_ms(core: ClusterCore, primary: Member) -> int | None:
    """Return when this node, which is about to follow `primary`, last had its shard's latest data. None if unknown.

    Contact with its former primary is not enough, because both may have been partitioned from the majority. Nor are the
    answers of a majority, which can arrive before the news of a failover. Only `primary` can confirm that it had not been
    elected yet.
    """
    times = [core.history.current_until_ms]
    if primary is not core.myself.primary:
        times.append(primary.acked_same_primary_ms)
    if core.myself.is_replica:
        times.append(core.replication_link.last_io_ms)
    if lease.count_others_needed(core) > 0:
        times.append(max(lease.majority_acked_ms(core), core.lease.granted_ms))
    return min((time_ms for time_ms in times if time_ms is not None), default=None)


def follow_new_owner(core: ClusterCore, owner: Member) -> None:
    """Make this node a replica of `owner`, because its own primary has lost its slots or left the shard."""
    core.outbox.log(
        Level.NOTICE, f"Configuration change detected. Reconfiguring myself as a replica of {owner.display_name}"
    )
    replicate(core, owner)


def become_primary(core: ClusterCore, *, changes_shard: bool = False) -> None:
    """Turn this replica into a primary."""
    set_primary_role(core, core.myself)
    core.history = DataHistory(DataOrigin.LIVE)
    core.replication_link = NO_LINK
    _end_previous_role(core, changes_shard=changes_shard)
    core.outbox.put(RoleChanged(None))


def leave_shard(core: ClusterCore) -> None:
    """Turn this replica into the empty primary of a new shard.

    It keeps nothing that it held in case it would replace its primary. Under the old shard ID it could be given that shard's
    slots, and as a primary it would commit that shard's pending handovers.
    """
    set_shard(core.myself, ShardId(random_id(core.random)))
    core.slotmap.close_all_slots()
    core.slotmap.imports.clear()
    core.handovers.pending.clear()
    core.election = Election()
    core.end_manual_failover()
    become_primary(core, changes_shard=True)
    core.outbox.put(DataDropped())


def _end_previous_role(core: ClusterCore, *, changes_shard: bool) -> None:
    """Reset this node's recovery, slot handover and synchronous replication state after its role or primary changed."""
    assert core.myself.is_primary or not core.myself.slot_count, "a replica owns no slots"
    core.recovery = RestartRecovery()
    core.challenge = Challenge()
    core.succession = Succession()
    core.is_confirmed = True
    core.handovers.wanted = 0
    core.handovers.disputed = 0
    core.handovers.owes_epoch = False
    core.handovers.cancelling.clear()
    core.voters.leaves_for = None
    sync_epochs.on_role_changed(core, changes_shard=changes_shard)


def _was_promoted_in_shard(successor: Member, former: Member) -> bool:
    """Return whether `successor` is a primary that has been promoted in the shard of `former`."""
    return successor.is_primary and successor.was_promoted and successor.shard_id == former.shard_id


def _has_replaced(core: ClusterCore, successor: Member, former: Member) -> bool:
    """Return whether `successor` has replaced `former`, a primary without slots, as the primary of their shard.

    `successor` must have the same shard ID and a higher config epoch. That is enough if it owns slots. Otherwise it must
    also be in sync, because a node that lacks the latest sync epoch has been replaced itself.

    This node may have missed the promotion of a successor without slots, or forgotten it in a restart. The result is then
    false if this node is importing slots, or if `successor` lacks handover numbers: such a node may have kept the shard's
    ID after CLUSTER RESET.
    """
    if not sync_queries.is_in_sync(core, successor) and not successor.owns_slots:
        return False
    if successor.shard_id != former.shard_id or successor.config_epoch <= former.config_epoch:
        return False
    if successor.was_promoted or successor.owns_slots:
        return True
    is_importing = bool(core.slotmap.importing or core.slotmap.imports)
    return not is_importing and not successor.lacks_numbers


def follow_successor_without_slots(core: ClusterCore, sender: Member, now_ms: int) -> None:
    """In a shard without slots, become a replica of `sender` if it has replaced the shard's primary.

    No slot claim reveals such a failover. If instead this node has replaced `sender`, but lacks a higher config epoch, it
    takes a new epoch. Otherwise the shard would keep two primaries, and its first slots could go to the primary that has
    not imported their keys.
    """
    myself = core.myself
    status = sender.sync
    head = core.shard_primary(core.myself)
    if head.slot_count or head is sender or sender.is_replica or sender.shard_id != myself.shard_id:
        return
    is_serving = status is not None and status.stage in (SyncStage.PENDING, SyncStage.ACTIVE)
    is_predecessor = sender.id == core.succession.predecessor and not sender.slot_count
    if is_predecessor and sender.config_epoch >= myself.config_epoch and epochs.may_bump(core, now_ms):
        core.succession.predecessor = None  # Only once, in case it has the same belief about this node.
        epochs.bump_config_epoch(core, f"{sender.display_name} has been replaced by this node")
        core.gossip.broadcast_pong(now_ms)
    elif _has_replaced(core, sender, head) or (core.sync.stage is SyncStage.FENCED and is_serving):
        replicate(core, sender)
