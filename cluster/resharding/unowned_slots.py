"""Recover slots left without an owner when the target of a SETSLOT migration fails over in the last step.

The source has released the slot, but the target's promoted replica never learned of the handover. If that replica has
the slot marked as importing, it claims the slot; otherwise the source reclaims it. The same completes a migration whose
SETSLOT NODE was sent only to the source. Slots unassigned with DELSLOTS are left alone.
"""

from __future__ import annotations

from functools import reduce
from operator import or_

from hashslot.cluster import epochs
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.failover import lease
from hashslot.cluster.slotmap import bits_to_slots, slots_to_bits

TARGET_TIMEOUTS = 2
"""The target's successor claims a slot after this many node timeouts without a claim, even if some node is silent."""
SOURCE_TIMEOUTS = 4
"""The source waits longer, because the target's successor may hold keys."""


def claim_unowned_slots(core: ClusterCore, now_ms: int) -> None:
    """Take ownership of slots that an interrupted SETSLOT migration to or from this shard left without an owner.

    Acts only on a primary, once it is clear that no node claims them. Bumps the config epoch and
    announces the change. Called on every tick.
    """
    slotmap, previous = core.slotmap, core.unowned_since_ms
    in_migration = slots_to_bits(slotmap.importing) | _slots_exported_to_demoted_nodes(core)
    if not in_migration or not core.myself.is_primary:
        previous.clear()
        return
    claims = [
        member.verified_header.slots
        for member in core.members.values()
        if member.verified_header and member.verified_header.primary is None
    ]
    claimed = reduce(or_, [int.from_bytes(slots, "little") for slots in claims], 0)
    core.unowned_since_ms = {slot: previous.get(slot, now_ms) for slot in bits_to_slots(in_migration & ~claimed)}
    due = [slot for slot, since_ms in core.unowned_since_ms.items() if _has_waited_long_enough(core, slot, since_ms, now_ms)]
    if due and core.can_bump_epoch and not lease.may_have_been_replaced(core, now_ms):
        core.assign_slots(slots_to_bits(due), core.myself)
        epochs.bump_config_epoch(core, f"slot {due[0]} was left without an owner by an interrupted migration")
        core.gossip.broadcast_pong(now_ms)


def _slots_exported_to_demoted_nodes(core: ClusterCore) -> int:
    """Return a bitmask of the slots that this shard gave to a node that has since been a replica, and that no node claims.

    As a side effect, slots given to such a node that do have a claimant are removed from `recent_exports`, the record
    of slots given away.
    """
    slotmap, found = core.slotmap, 0
    targets = [node for node in slotmap.recent_exports if node in core.members]
    slotmap.demoted_targets = [node for node in targets if core.members[node].is_replica or node in slotmap.demoted_targets]
    for target in slotmap.demoted_targets:
        for owner in slotmap.owners():
            slotmap.recent_exports[target] &= ~slotmap.claimed_bits(owner)
        found |= slotmap.recent_exports[target]
        if not slotmap.recent_exports[target]:
            del slotmap.recent_exports[target]
    return found


def _has_waited_long_enough(core: ClusterCore, slot: int, since_ms: int, now_ms: int) -> bool:
    """Return whether this node has waited long enough to take `slot`, which no node has claimed since `since_ms`.

    A node that was importing the slot waits until every possible owner has answered a ping sent after `since_ms`, or at
    most two node timeouts. For a node that gave the slot away, the pings must be more than four node timeouts later.
    """
    timeout_ms = core.settings.node_timeout_ms
    if not core.slotmap.is_unclaimed(slot):
        return False
    # The slot may have gone to a third node, so every possible owner should have answered without claiming it.
    others = [member for member in core.gossip.members.others() if member.is_primary or not member.is_failed]
    unclaimed_for_ms = min((member.acked_ping_ms for member in others), default=now_ms) - since_ms
    if slot in core.slotmap.importing:
        return unclaimed_for_ms > 0 or now_ms - since_ms > TARGET_TIMEOUTS * timeout_ms
    return unclaimed_for_ms > SOURCE_TIMEOUTS * timeout_ms
