"""Which nodes are primaries, which are replicas of whom: what members tell of that, and what follows for this node."""

from __future__ import annotations

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level, RoleChanged
from hashslot.cluster.failover_state import RestartRecovery
from hashslot.gossip.ids import ShardId, random_id
from hashslot.gossip.members import MIGRATE_TO, MYSELF, PRIMARY, REPLICA, Member
from hashslot.gossip.messages import BusHeader


def update_role(core: ClusterCore, sender: Member, header: BusHeader) -> None:
    """Note the role that a member tells of itself."""
    if header.primary is None:
        set_primary_role(core, sender)
        return
    primary = core.members.get(header.primary)
    if not sender.is_replica:
        _demote_member(core, sender, primary, header)
    if primary is not None and primary is not sender and sender.primary is not primary:
        is_foreign = _is_from_other_shard(sender, primary)
        core.gossip.members.set_primary(sender, primary)
        if is_foreign:
            sender.foreign_offset, sender.offset = header.offset, 0
            # Its replicas, which will follow it there, have the same data.
            core.has_foreign_data = core.has_foreign_data or sender is core.myself.primary
            for one in sender.replicas:
                if one.foreign_offset is None:
                    one.foreign_offset, one.offset = one.offset, 0
        if primary.shard_id is not None:
            set_shard(sender, primary.shard_id)
        core.outbox.mark_changed(update_state=False)
    _follow_new_primary(core, sender)


def _is_from_other_shard(replica: Member, primary: Member) -> bool:
    """Whether a node that begins to follow this primary comes from another shard: then its data is of another history.

    Real servers before 7.2 do not name their shard. There, who follows a primary that was a replica before may have
    followed that one's predecessor. Of a node that has just been met it is not known where it was before.
    """
    if replica.shard_id is None or primary.shard_id is None:
        return not primary.was_promoted and (replica.verified_header is not None or bool(replica.flags & MYSELF))
    return replica.shard_id != primary.shard_id


def _follow_new_primary(core: ClusterCore, sender: Member) -> None:
    """This replica's primary has become a replica itself: follow the primary that it follows.

    This may be the first that this node hears of a failover, slots and all: the successor's own claim is no news then.
    """
    successor = sender.primary
    if core.myself.primary is not sender or successor is None or successor is core.myself:
        return
    if successor.is_primary and successor.slot_count:
        core.outbox.log(
            Level.NOTICE, f"I'm a sub-replica! Reconfiguring myself as a replica of grandmaster {successor.display_name}"
        )
        replicate(core, successor)


def _demote_member(core: ClusterCore, sender: Member, primary: Member | None, header: BusHeader) -> None:
    same_shard = primary is not None and primary.shard_id is not None and primary.shard_id == sender.shard_id
    if primary is not None and same_shard and primary is not core.myself:
        # A failover within the shard, of which the new primary itself has not told yet.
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
                moved |= core.slotmap.bits(primary.id)  # What it had before is old news, too.
            core.slotmap.unclaimed |= moved  # Until it says so itself: it may have less, or have lost some since.
            set_primary_role(core, primary)
            primary.config_epoch = max(primary.config_epoch, header.config_epoch)
            core.outbox.log(
                Level.NOTICE,
                f"A failover occurred in shard {sender.shard_id}; node {sender.display_name} lost its slots to node "
                f"{primary.display_name} with a config epoch of {primary.config_epoch}",
            )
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
    """Note that a member is a primary."""
    if member.is_primary:
        return
    if member.primary is not None:
        core.gossip.members.set_primary(member, None)
        member.was_promoted = True
        if member is not core.myself:
            member.flags |= MIGRATE_TO
    member.flags = member.flags & ~REPLICA | PRIMARY
    core.outbox.mark_changed()


def set_shard(member: Member, shard_id: ShardId) -> None:
    """Put a member, and its replicas with it, into a shard."""
    member.shard_id = shard_id
    for replica in member.replicas:
        replica.shard_id = shard_id


def replicate(core: ClusterCore, primary: Member) -> None:
    """Become a replica of this primary. This node must own no slot."""
    myself = core.myself
    is_foreign = _is_from_other_shard(myself, primary)
    if is_foreign:
        core.slotmap.close_all_slots()  # Who stays in the shard keeps the open slots, which are its primary's: it may follow it.
    myself.flags = myself.flags & ~(PRIMARY | MIGRATE_TO) | REPLICA
    core.end_manual_failover()
    core.recovery = RestartRecovery()
    myself.lease_blocked_until_ms = 0
    core.has_foreign_data = core.has_foreign_data or is_foreign
    core.shared_history_end = primary.offset  # Beyond what its successor had, a former primary's stream is its own.
    core.gossip.members.set_primary(myself, primary)
    if primary.shard_id is not None:
        set_shard(myself, primary.shard_id)
    core.start_replicating(primary)
    core.outbox.mark_changed()


def become_primary(core: ClusterCore, *, new_shard: bool) -> None:
    """Stop being a replica. new_shard: of the shard too."""
    set_primary_role(core, core.myself)
    core.recovery = RestartRecovery(finished=True)
    core.has_foreign_data, core.shared_history_end, core.last_synced_shard = False, None, None
    if new_shard:
        core.myself.shard_id = ShardId(random_id(core.random))
    core.outbox.put(RoleChanged(None))
