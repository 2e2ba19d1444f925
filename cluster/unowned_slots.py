"""Slots that nobody claims because their target was replaced at the end of a move by SETSLOT.

The source has given the slot away, and the target's successor has not heard that it came. If the successor knows that it
was importing the slot, it takes it. If it knows nothing of the move, the source takes it back. Slots that an administrator
has left without an owner (DELSLOTS) stay so.
"""

from __future__ import annotations

from functools import reduce
from operator import or_

from hashslot.cluster import epochs, lease
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.slotmap import bits_to_slots, slots_to_bits

TARGET_TIMEOUTS = 2
"""After so many node timeouts without a claim the target's successor takes a slot."""
SOURCE_TIMEOUTS = 4
"""The source waits longer, because the successor may have keys."""


def claim_unowned_slots(core: ClusterCore, now_ms: int) -> None:
    """Every tick: take slots that were on their way to this shard or from it, and that nobody has claimed for long."""
    slotmap, left = core.slotmap, core.unowned_since_ms
    moved = slots_to_bits(slotmap.importing) | _slots_exported_to_demoted_nodes(core)
    if not moved or not core.myself.is_primary:
        left.clear()
        return
    claims = [
        one.verified_header.slots
        for one in core.members.values()
        if one.verified_header and one.verified_header.primary is None
    ]
    claimed = reduce(or_, [int.from_bytes(slots, "little") for slots in claims], 0)
    core.unowned_since_ms = {slot: left.get(slot, now_ms) for slot in bits_to_slots(moved & ~claimed)}
    due = [slot for slot, since_ms in core.unowned_since_ms.items() if _has_waited_long_enough(core, slot, since_ms, now_ms)]
    if due and core.can_bump_epoch and not lease.may_have_been_replaced(core, now_ms):
        core.assign_slots(slots_to_bits(due), core.myself)
        epochs.bump_config_epoch(core, f"slot {due[0]} was on the move, and nobody has it")
        core.gossip.broadcast_pong(now_ms)


def _slots_exported_to_demoted_nodes(core: ClusterCore) -> int:
    """Slots that this shard gave to nodes that are replicas by now. Those that have found an owner are forgotten."""
    slotmap, found = core.slotmap, 0
    for target in [node for node in slotmap.recent_exports if node in core.members and core.members[node].is_replica]:
        for owner in slotmap.owners():
            slotmap.recent_exports[target] &= ~slotmap.claimed_bits(owner)
        found |= slotmap.recent_exports[target]
        if not slotmap.recent_exports[target]:
            del slotmap.recent_exports[target]
    return found


def _has_waited_long_enough(core: ClusterCore, slot: int, since_ms: int, now_ms: int) -> bool:
    """Whether this node has waited long enough for another one's claim."""
    timeout_ms = core.settings.node_timeout_ms
    if not core.slotmap.is_unclaimed(slot):
        return False
    if slot in core.slotmap.importing:
        return now_ms - since_ms > TARGET_TIMEOUTS * timeout_ms
    # The target may have passed it on. So every node that could have it must say that it has not.
    others = [one for one in core.gossip.members.others() if one.is_primary or not one.is_failed]
    return all(one.acked_ping_ms - since_ms > SOURCE_TIMEOUTS * timeout_ms for one in others)
