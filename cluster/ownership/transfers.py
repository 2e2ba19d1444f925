"""Give slots to a new owner in this node's slot map, and draw the consequences for its keys and its role."""

from hashslot.cluster import epochs, roles
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import SlotsLost
from hashslot.cluster.slotmap import bits_to_slots
from hashslot.cluster.voters import voter_list
from hashslot.gossip.members import Member


def transfer_slots(core: ClusterCore, bits: int, owner: Member | None, *, is_failover: bool = False) -> None:
    """Assign the slots in the bitmask `bits` to `owner`. If this node loses some, `SlotsLost` is emitted.

    If its shard loses the last one, this node normally becomes a replica instead: of its successor, or of `owner`. Only
    in a failover does it do that despite `cluster-allow-replica-migration no`, or while its shard is importing.
    A shard in the list of voters waits until it is unlisted.
    """
    myself = core.myself
    own_primary = core.shard_primary(myself)
    lost = 0 if owner is myself else bits & core.slotmap.bits(myself.id)
    had_slots = own_primary.slot_count > 0
    core.assign_slots(bits, owner)
    roles.retarget_open_slots(core)
    has_lost_last_slot = had_slots and not own_primary.slot_count
    if has_lost_last_slot and owner is not None:
        primary = _choose_primary_to_follow(core, owner, is_failover=is_failover)
        if primary is not None and _must_keep_voting(core, primary):
            core.voters.leaves_for = primary.id
        elif primary is not None:
            roles.follow_new_owner(core, primary)
            return
    if lost:
        core.outbox.put(SlotsLost(tuple(bits_to_slots(lost))))


def _must_keep_voting(core: ClusterCore, primary: Member) -> bool:
    """Return whether this node must not replicate `primary` of another shard, because its own shard still has to vote."""
    return core.get_shard_name(primary) != core.shard_name and voter_list.must_stay(core, core.shard_name)


def _choose_primary_to_follow(core: ClusterCore, new_owner: Member, *, is_failover: bool) -> Member | None:
    """Choose the node to replicate now that this shard's primary has lost its last slot to `new_owner`.

    Returns None if this node should keep its current role.
    """
    successor = core.find_shard_primary(core.shard_name)
    if successor is not None and successor is not core.myself and successor.slot_count:
        return successor
    if new_owner is core.myself:
        return None
    is_importing = bool(core.slotmap.importing or core.slotmap.imports)
    may_leave_shard = core.settings.allow_replica_migration and not is_importing
    return new_owner if is_failover or may_leave_shard else None


def outbid(core: ClusterCore, epoch: int, reason: str, now_ms: int) -> None:
    """Take a config epoch above `epoch` and announce it, to override a rival's claim to this primary's slots.

    Does nothing on a replica, if its epoch is already higher, or while it may not take a new one.
    """
    if core.myself.is_primary and epoch >= core.myself.config_epoch and epochs.may_bump(core, now_ms):
        epochs.bump_config_epoch(core, reason)
        core.gossip.broadcast_pong(now_ms)


def get_protected_bits(core: ClusterCore, sender: Member) -> int:
    """Return the bitmask of the slots that `sender` may not take from their owners because it is new to this cluster.

    `sender` counts as new if its shard owns no slots, and it has neither been promoted nor been seen to join empty. For any
    other node the result is 0. A new node's epoch and handover numbers prove nothing, and may be those of another cluster.
    It can only get slots that are unowned, that their owner has stopped claiming or is migrating to it, or whose owner has
    failed.
    """
    if not _is_newcomer(core, sender):
        return 0
    slotmap = core.slotmap
    healthy_owners = [node for node in slotmap.owners() if _is_healthy_owner(core, core.members[node])]
    promised = slotmap.migrating_to(sender.id) | slotmap.granted_to(sender.id)
    return slotmap.bits_of_all(healthy_owners) & ~slotmap.unclaimed & ~promised


def _is_newcomer(core: ClusterCore, member: Member) -> bool:
    """Return whether `member` may come from another cluster, so that its claims to slots need extra checks.

    That is so if its shard owns no slots, and this node has seen it neither be promoted nor join without slots.
    """
    if core.shard_primary(member).slot_count or member.was_promoted or member.has_joined_empty:
        return False
    if member.shard_id is None:
        return True
    return all(owner.shard_id != member.shard_id for owner in core.list_owners())


def _is_healthy_owner(core: ClusterCore, owner: Member) -> bool:
    """Return whether `owner` is not marked as failed and, if it is this node, is serving.

    A node that is not serving cannot be sure that its own slots have not been reassigned.
    """
    if owner.is_failed:
        return False
    return owner is not core.myself or (core.ok and not core.lease.revalidating_since_ms)
