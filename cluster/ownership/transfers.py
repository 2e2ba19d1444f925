"""Give slots to a new owner in this node's slot map, and draw the consequences for its keys and its role."""

from __future__ import annotations

from hashslot.cluster import epochs, roles
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level, SlotsLost
from hashslot.cluster.slotmap import bits_to_slots
from hashslot.gossip.members import Member


def transfer_slots(core: ClusterCore, bits: int, owner: Member | None, *, is_failover: bool = False) -> None:
    """Assign the slots in the bitmask `bits` to `owner`. If this node loses some, `SlotsLost` is emitted.

    If its shard loses the last one, this node normally becomes a replica instead: of its successor, or of `owner`. Only
    in a failover does it do that despite `cluster-allow-replica-migration no`, or while its shard is importing.
    """
    slotmap, myself = core.slotmap, core.myself
    own_primary = core.shard_primary(myself)
    lost = bits & slotmap.bits(myself.id) if owner is not myself else 0
    had_slots = own_primary.slot_count
    core.assign_slots(bits, owner)
    roles.retarget_open_slots(core)
    if had_slots and not own_primary.slot_count and owner is not None:
        successor = core.find_shard_primary(core.shard_name)
        may_leave = core.settings.allow_replica_migration and not (slotmap.importing or slotmap.imports)
        if successor is None or not successor.slot_count or successor is myself:
            successor = owner if is_failover or may_leave else myself
        if successor is not myself:
            notice = f"Configuration change detected. Reconfiguring myself as a replica of {successor.display_name}"
            core.outbox.log(Level.NOTICE, notice)
            roles.replicate(core, successor)
            return
    if lost:
        core.outbox.put(SlotsLost(tuple(bits_to_slots(lost))))


def outbid(core: ClusterCore, epoch: int, reason: str, now_ms: int) -> None:
    """Take a config epoch above `epoch` and announce it, so that a claim in `epoch` ends. Does nothing on a replica."""
    if core.myself.is_primary and epoch >= core.myself.config_epoch and epochs.may_bump(core, now_ms):
        epochs.bump_config_epoch(core, reason)
        core.gossip.broadcast_pong(now_ms)


def get_protected_bits(core: ClusterCore, sender: Member) -> int:
    """Return the bitmask of the slots that no message of `sender` takes from their owners, because it is a newcomer.

    A newcomer's shard owns no slots, and it has neither been promoted nor been seen to join empty. So its epoch and its
    numbers prove nothing, and may be those of another cluster. It can only get slots that are unowned, that their owner
    has stopped claiming or is migrating to it, or whose owner has failed.
    """
    slotmap, myself = core.slotmap, core.myself
    if core.shard_primary(sender).slot_count or sender.was_promoted or sender.has_joined_empty:
        return 0
    owners = [core.members[node] for node in slotmap.owners()]
    if sender.shard_id is not None and any(owner.shard_id == sender.shard_id for owner in owners):
        return 0
    bits = 0
    for owner in owners:
        # A node that is not serving cannot be sure that its own slots have not been reassigned.
        if not owner.is_failed and (owner is not myself or (core.ok and not core.lease.revalidating_since_ms)):
            bits |= slotmap.claimed_bits(owner.id)
    return bits & ~(slotmap.migrating_to(sender.id) | slotmap.granted_to(sender.id))
