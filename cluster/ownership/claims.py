"""Resolve slot claims: each primary advertises the slots it owns, and between equal handover numbers the higher config
epoch wins.

This corresponds to Redis's `clusterUpdateSlotsConfigWith` and its callers. It decides failovers, an operator's overrides,
and moves that involve a node without handover numbers. Only claims by primaries count, and only from a verified message
(`gossip/verification.py`): the primary's own ping, or an UPDATE. Unlike in Redis:

- A claim takes a slot from another shard only if its sender has this node's number for the slot (`handovers.py`). A
  sender without numbers is taken to have it, except in an UPDATE about a move between two shards that have them.
- A newcomer takes no slots from a healthy owner (`transfers.get_protected_bits`), and a primary that is outside its
  synchronous shard's in-sync set takes no owned slot. The owner outbids them, so that they stop claiming the slots.
- A successor likewise outbids a predecessor that returns with a higher epoch, which the voters had not heard of.
- An UPDATE names a slot only under an epoch in which its owner has claimed it. All other slots are `unclaimed`.
"""

from __future__ import annotations

from hashslot.cluster import epochs, roles
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.ownership import handovers, transfers
from hashslot.cluster.slotmap import ALL_SLOTS, slots_to_bits
from hashslot.cluster.synchronous import sync_queries
from hashslot.gossip import verification
from hashslot.gossip.members import BusLink, Member
from hashslot.gossip.messages import NO_SLOTS, SLOT_BITMAP_BYTES, BusHeader, Update


def on_verified_ping(core: ClusterCore, sender: Member, header: BusHeader, current: int, now_ms: int) -> None:
    """Update the slot map from what `sender` claims in a trusted ping (one on a link that this node opened).

    `current` is the bitmask of the slots for which `sender` has this node's handover numbers. Also sends `sender` UPDATEs
    about slots that others own in a higher config epoch, and resolves a config epoch collision with this node.
    """
    if _differs_from_slot_map(core, sender, header) or _is_new_epoch(sender, header.config_epoch):
        claimed = int.from_bytes(header.slots, "little")
        is_overtaken = max(header.current_epoch, header.config_epoch) < sender.config_epoch  # By an UPDATE, for example.
        if header.primary is None and not is_overtaken and epochs.is_plausible(core, header.config_epoch):
            apply_claim(core, sender, header.config_epoch, claimed, current, now_ms)
        _send_updates(core, sender, header.config_epoch, claimed, sender.link)
    if not sender.slot_count and header.slots == NO_SLOTS and sender.handovers is not None:
        sender.has_joined_empty |= sender.handovers.digest == core.handovers.digest
    if sender.is_primary and core.myself.is_primary and header.config_epoch == core.myself.config_epoch:
        epochs.resolve_collision(core, sender, now_ms)


def _is_new_epoch(member: Member, epoch: int) -> bool:
    """Return whether `epoch` is above the config epoch in the last trusted ping of `member`, or there was no such ping.

    A member with a new epoch may have changed shard since that ping.
    """
    return member.verified_header is None or member.verified_header.config_epoch < epoch


def _differs_from_slot_map(core: ClusterCore, sender: Member, header: BusHeader) -> bool:
    """Return whether the slots claimed in `header` differ from those recorded for the shard of `sender`.

    Also true if some of the recorded slots are flagged as no longer claimed by its primary, because `header` may
    claim them again. And true if a replica has missed its primary's config epoch, without which it gets no votes.
    """
    slotmap, shard_primary = core.slotmap, sender if sender.is_primary else sender.primary
    if shard_primary is None:
        return False
    if header.primary is not None and header.config_epoch < shard_primary.config_epoch:
        return True
    unclaimed = slotmap.unclaimed and slotmap.unclaimed & slotmap.bits(shard_primary.id)
    return slotmap.bitmap(shard_primary.id) != header.slots or bool(unclaimed)


def correct_unverified_claim(core: ClusterCore, sender: Member, header: BusHeader, link: BusLink) -> None:
    """Send `sender` UPDATEs on `link` if its `header` claims slots that other nodes own in a higher config epoch.

    The slot map is not changed: `link` is inbound, so the sender's identity is unproven. The real `sender` does trust
    the UPDATEs, because they arrive on a link that it opened. They go out before the PONG, so the sender learns that it
    has lost the slots before the PONG can renew its lease.

    A `sender` that is down may have missed a failover, so it also gets the claim of a random primary that it cannot reach.
    """
    if _differs_from_slot_map(core, sender, header):
        _send_updates(core, sender, header.config_epoch, int.from_bytes(header.slots, "little"), link)
    owners = core.slotmap.owners() if core.ok and not header.cluster_ok and not sender.lacks_numbers else []
    if unreachable := [node for node in owners if sender.id in core.members[node].failure_reports]:
        _send_updates(core, sender, 0, core.slotmap.bits(unreachable[int(core.random.random() * len(unreachable))]), link)


def on_update(core: ClusterCore, sender: Member, update: Update, link: BusLink, now_ms: int) -> None:
    """Mark the node of a trusted UPDATE as a primary and assign it the slots that it wins, unless its epoch is outdated."""
    member, epoch = core.members.get(update.node), update.config_epoch
    if member is None or member.in_handshake or member.config_epoch > epoch or not epochs.is_plausible(core, epoch):
        return
    claimed = int.from_bytes(update.slots, "little")
    if member is core.myself:
        _adopt_slots(core, sender, claimed & _find_disowned_bits(core, sender, link))
        return
    has_other_numbers = not sender.lacks_numbers and (link.peer_digest or 0) != core.handovers.digest
    if has_other_numbers and member.is_replica and epoch <= member.joined_epoch:
        return  # It may have been elected in its previous shard, just as that handed its last slots to this one.
    if member.config_epoch < epoch:
        roles.set_primary_role(core, member)
        core.raise_config_epoch(member, epoch)
        core.slotmap.unclaimed |= core.slotmap.bits(member.id) & ~claimed
        core.outbox.mark_changed()
    current = _find_current_bits(core, sender, member, link)
    if member.is_primary:
        apply_claim(core, member, epoch, claimed, current, now_ms, is_complete=False)
    disputed = claimed & ~current & core.slotmap.bits(core.shard_primary(core.myself).id)
    if disputed and sender.lacks_numbers and core.get_shard_name(member) != core.shard_name:
        core.handovers.disputed |= disputed if core.myself.is_replica else 0
        # Redis renews the lease of a replaced primary, and names only the new owner of its first slot.
        since_ms = now_ms - core.settings.node_timeout_ms
        if all(replica.is_failed or replica.acked_ping_ms >= since_ms for replica in core.myself.replicas):
            transfers.outbid(core, epoch, f"{sender.display_name} still assigns slots to {member.display_name}", now_ms)
    elif disputed:
        verification.request_verification(core.gossip, member, now_ms)


def _adopt_slots(core: ClusterCore, sender: Member, bits: int) -> None:
    """Take the slots `bits`, for which this node and `sender` redirect to each other, as after a missed override."""
    if bits and core.myself.is_voter and core.is_confirmed:
        core.outbox.log(Level.NOTICE, f"Taking {bits.bit_count()} slot(s) that {sender.display_name} has lost to this shard")
        transfers.transfer_slots(core, bits, core.myself)
        handovers.record_override(core, bits, core.myself)
    elif sender.lacks_numbers:
        core.outbox.log(Level.NOTICE, "Discarding UPDATE message about myself.")


def _find_disowned_bits(core: ClusterCore, owner: Member, link: BusLink) -> int:
    """Return the bitmask of the slots that are assigned to `owner`, but that it no longer claims.

    Slots that this node is importing are left out. The result is 0 unless `link` shows that `owner` has the same handover
    numbers as this node.
    """
    bits = core.slotmap.bits(owner.id) & core.slotmap.unclaimed & ~core.slotmap.hinted
    is_current = bits and link.peer_digest == core.handovers.digest and handovers.is_numbered_move(core, owner)
    return bits & ~slots_to_bits(core.slotmap.importing) if is_current else 0


def _find_current_bits(core: ClusterCore, sender: Member, subject: Member, link: BusLink) -> int:
    """Return the bitmask of the slots that an UPDATE from `sender` about `subject` may take from other shards.

    Only a digest from the same `link` counts, because a restart can take the sender back to older numbers.
    """
    slotmap, state = core.slotmap, core.handovers
    if not state.digest or link.peer_digest == state.digest:
        return ALL_SLOTS
    if subject.lacks_numbers:
        return ALL_SLOTS if sender.lacks_numbers else 0
    return sum(slotmap.bits(node) for node in slotmap.owners() if core.members[node].lacks_numbers)


def apply_claim(
    core: ClusterCore, claimant: Member, epoch: int, claimed: int, current: int, now_ms: int, *, is_complete: bool = True
) -> None:
    """Assign to `claimant` the `claimed` slots that it wins: mainly unowned ones and those of a lower config epoch.

    Args:
        epoch: The config epoch of the claim.
        claimed: The slots that the claimant advertises as its own, as a bitmask (bit n is slot n).
        current: The slots for which the claim has this node's handover numbers.
        is_complete: The claim lists all the claimant's slots, so it has given up the others.
    """
    slotmap, own_bits = core.slotmap, core.slotmap.bits(core.shard_primary(core.myself).id)
    held, shard = slotmap.bits(claimant.id), core.get_shard_name(claimant)
    outdated = ALL_SLOTS if _is_new_epoch(claimant, epoch) else 0  # What this node knows of them predates the epoch.
    if is_complete:  # SETSLOT NODE or an UPDATE may have named it first.
        handovers.record_override(core, held & claimed & current & (outdated | slotmap.unclaimed), claimant)
        if claimant is core.myself.primary and slotmap.unclaimed & held & claimed & current:
            slotmap.version += 1  # A replica remembers the loss only of slots that it has seen its primary claim.
        slotmap.unclaimed = slotmap.unclaimed & ~(held & current) | (held & ~claimed & (outdated | current))
    won, inherited, slotmap.hinted = claimed & current & ~held, 0, slotmap.hinted & ~(held & claimed)
    for node in slotmap.owners():
        owner = core.members[node]
        if owner.config_epoch >= epoch:
            won &= ~slotmap.claimed_bits(node)
        elif owner is not claimant and core.get_shard_name(owner) == shard and slotmap.bits(node) & claimed:
            # A failover passes on all slots of the shard, including those that the successor has yet to learn of.
            inherited |= slotmap.bits(node) & (claimed if claimant.lacks_numbers else ALL_SLOTS)
    if not won | inherited:
        return
    is_deposed, header = sync_queries.is_deposed(core, claimant), claimant.verified_header
    if inherited and claimant.id == core.succession.predecessor and epochs.may_bump(core, now_ms):
        is_deposed, core.succession.predecessor = True, None  # Only once, in case it has the same belief about this node.
    refused = sum(map(slotmap.bits, slotmap.owners())) if is_deposed else transfers.get_protected_bits(core, claimant)
    if (won | inherited) & refused:
        description = f"claim by {claimant.display_name}, which may not take slots, in epoch {epoch}"
        verification.log_rejection(core.gossip, description, claimant.link, now_ms)
        # A newcomer that serves its own cluster protects its slots in the same way, and would outbid this node in turn.
        will_yield = is_deposed or claimant.lacks_numbers or (header is not None and not header.cluster_ok)
        if will_yield and (won | inherited) & refused & slotmap.bits(core.myself.id):
            transfers.outbid(core, epoch, f"{claimant.display_name} claims this node's slots without their data", now_ms)
        won, inherited = won & ~refused, inherited & ~refused
    if is_complete or not outdated:  # An UPDATE does not say which shard a primary has joined.
        handovers.record_override(core, won & ~inherited, claimant)
    # Redis before 7.2 has no shard IDs, and a replica may have moved into this shard without this node's knowledge.
    transfers.transfer_slots(core, won | inherited, claimant, is_failover=not claimed & ~own_bits)
    slotmap.unclaimed |= inherited & ~claimed
    roles.follow_new_primary(core)


def _send_updates(core: ClusterCore, sender: Member, epoch: int, claimed: int, link: BusLink | None) -> None:
    """Send `sender` an UPDATE on `link` for each node that owns some of the `claimed` slots in an epoch above `epoch`.

    `claimed` is a bitmask of the slots that `sender` claims in the config epoch `epoch`. Does nothing if `link` is None.

    Redis names one such owner per ping. This names all of them at once: a primary that was suspended past the end of its
    lease pings only twice before it serves again, and must not keep slots that a second or third new owner has by then.
    """
    if link is None:
        return
    slotmap = core.slotmap
    for node in slotmap.owners():
        # Include only slots that the owner claims. The receiver would give up any others and leave them unowned.
        owner, bits = core.members[node], slotmap.claimed_bits(node)
        is_due = owner.config_epoch > epoch and bits & claimed
        if owner is sender:  # Of two primaries that redirect to each other, the one with the higher epoch takes the slots.
            bits = _find_disowned_bits(core, sender, link) & ~claimed
            is_due = bits and core.myself.is_primary and epoch > core.myself.config_epoch
        if is_due:
            core.outbox.log(
                Level.VERBOSE, f"Node {sender.id} has old slots configuration, sending an UPDATE message about {node}"
            )
            update = Update(core.build_header(), owner.config_epoch, node, bits.to_bytes(SLOT_BITMAP_BYTES, "little"))
            core.outbox.send(link.id, update)
