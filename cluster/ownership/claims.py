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
- An UPDATE without a new epoch counts, but only if its subject cannot be asked.
"""

from collections.abc import Sequence

from hashslot.cluster import epochs, roles
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.ownership import handovers, transfers
from hashslot.cluster.ownership.numbers import records_to_bits
from hashslot.cluster.slotmap import ALL_SLOTS, slots_to_bits
from hashslot.cluster.synchronous import sync_queries
from hashslot.gossip import verification
from hashslot.gossip.handover_status import Record
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import BusLink, Member
from hashslot.gossip.messages import NO_SLOTS, SLOT_BITMAP_BYTES, BusHeader, Update


def on_verified_ping(core: ClusterCore, sender: Member, header: BusHeader, current: int, now_ms: int) -> None:
    """Update the slot map from what `sender` claims in a trusted ping (one on a link that this node opened).

    `current` is the bitmask of the slots for which `sender` has this node's handover numbers. Also sends `sender` UPDATEs
    about slots that others own in a higher config epoch, and resolves a config epoch collision with this node.
    """
    if differs_from_slot_map(core, sender, header) or _is_new_epoch(sender, header.config_epoch):
        claimed = int.from_bytes(header.slots, "little")
        if _is_valid_claim(core, sender, header):
            apply_claim(core, sender, header.config_epoch, claimed, current, now_ms)
        _send_updates(core, sender, header.config_epoch, claimed, sender.link)
    if _is_empty_and_current(core, sender, header):
        sender.has_joined_empty = True
    if sender.is_primary and core.myself.is_primary and header.config_epoch == core.myself.config_epoch:
        epochs.resolve_collision(core, sender, now_ms)


def _is_valid_claim(core: ClusterCore, sender: Member, header: BusHeader) -> bool:
    """Return whether the slots in `header` count as a claim: it is a primary's header, with a plausible epoch.

    A header does not count if its epochs are below the config epoch already recorded for `sender`, since it is outdated.
    """
    is_overtaken = max(header.current_epoch, header.config_epoch) < sender.config_epoch  # By an UPDATE, for example.
    return header.primary is None and not is_overtaken and epochs.is_plausible(core, header.config_epoch)


def _is_empty_and_current(core: ClusterCore, sender: Member, header: BusHeader) -> bool:
    """Return whether `sender` neither owns nor claims a slot, and knows of the same slot handovers as this node."""
    if sender.slot_count or header.slots != NO_SLOTS:
        return False
    return sender.handovers is not None and sender.handovers.digest == core.handovers.digest


def _is_new_epoch(member: Member, epoch: int) -> bool:
    """Return whether `epoch` is above the config epoch in the last trusted ping of `member`, or there was no such ping.

    A member with a new epoch may have changed shard since that ping.
    """
    return member.verified_header is None or member.verified_header.config_epoch < epoch


def differs_from_slot_map(core: ClusterCore, sender: Member, header: BusHeader) -> bool:
    """Return whether the slots claimed in `header` differ from those recorded for the shard of `sender`.

    Also true if some of the recorded slots are flagged as no longer claimed by its primary, because `header` may
    claim them again. And true if a replica has missed its primary's config epoch, without which it gets no votes.
    """
    slotmap = core.slotmap
    shard_primary = sender if sender.is_primary else sender.primary
    if shard_primary is None:
        return False
    if header.primary is not None and header.config_epoch < shard_primary.config_epoch:
        return True
    return slotmap.bitmap(shard_primary.id) != header.slots or bool(slotmap.unclaimed_bits(shard_primary.id))


def correct_unverified_claim(core: ClusterCore, sender: Member, header: BusHeader, link: BusLink) -> None:
    """Send `sender` UPDATEs on `link` if its `header` claims slots that other nodes own in a higher config epoch.

    The slot map is not changed: `link` is inbound, so the sender's identity is unproven. The real `sender` does trust
    the UPDATEs, because they arrive on a link that it opened. They go out before the PONG, so the sender learns that it
    has lost the slots before the PONG can renew its lease.

    A `sender` that is down may have missed a failover, so it also gets the claim of a random primary that it cannot reach.
    One that has forgotten its own claim gets that first (`inquiry.shows_outdated_file`).
    """
    if verification.predates_own_claim(sender, header):
        _send_update(core, sender, sender, core.slotmap.bits(sender.id), link)
    if differs_from_slot_map(core, sender, header):
        _send_updates(core, sender, header.config_epoch, int.from_bytes(header.slots, "little"), link)
    if core.ok and not header.cluster_ok and not sender.lacks_numbers:
        _send_claim_of_unreachable_owner(core, sender, link)


def _send_claim_of_unreachable_owner(core: ClusterCore, receiver: Member, link: BusLink) -> None:
    """Pick a random slot owner that `receiver` reports as unreachable, and send `receiver` an UPDATE with its slots."""
    unreachable = [node for node in core.slotmap.owners() if receiver.id in core.members[node].failure_reports]
    if unreachable:
        chosen = unreachable[int(core.random.random() * len(unreachable))]
        _send_updates(core, receiver, 0, core.slotmap.bits(chosen), link)


def on_update(core: ClusterCore, sender: Member, update: Update, link: BusLink, now_ms: int) -> None:
    """Mark the node of a trusted UPDATE as a primary and assign it the slots that it wins, unless its epoch is outdated."""
    member = core.members.get(update.node)
    epoch = update.config_epoch
    if member is None or member.in_handshake:
        return
    if epoch < member.config_epoch or not epochs.is_plausible(core, epoch):
        return
    claimed = int.from_bytes(update.slots, "little")
    if member is core.myself:
        _adopt_slots(core, sender, claimed & _find_disowned_bits(core, sender, link))
        return
    if _may_concern_previous_shard(core, sender, member, epoch, link):
        return
    if _may_have_left_shard(core, sender, member, claimed, link):
        verification.request_verification(core.gossip, member, now_ms)
        return
    if member.config_epoch < epoch:
        _learn_epoch(core, member, epoch, claimed)
    current = _find_current_bits(core, sender, member, link)
    if _is_known_first_hand(member, epoch):
        if claimed & current & ~core.slotmap.claimed_bits(member.id):
            verification.request_verification(core.gossip, member, now_ms)
    elif member.is_primary:
        apply_claim(core, member, epoch, claimed, current, now_ms, is_complete=False)
    if disputed := claimed & ~current & core.slotmap.bits(core.shard_primary(core.myself).id):
        _settle_dispute(core, sender, member, epoch, disputed, now_ms)


def _may_concern_previous_shard(core: ClusterCore, sender: Member, subject: Member, epoch: int, link: BusLink) -> bool:
    """Return whether an UPDATE about the replica `subject` may date from before `subject` joined its current shard.

    `subject` may have won `epoch` in its previous shard, just as that shard handed over its last slots. This is suspected
    only if `sender`, which sent the UPDATE on `link`, has other handover numbers than this node.
    """
    return _has_other_numbers(core, sender, link) and subject.is_replica and epoch <= subject.joined_epoch


def _may_have_left_shard(core: ClusterCore, sender: Member, subject: Member, claimed: int, link: BusLink) -> bool:
    """Return whether `subject`, known as another replica of this shard, may have become the primary of a new shard.

    An UPDATE names no shard, so a move of the slots `claimed` to such a node would look like a failover. This is suspected
    if `claimed` lacks some of the primary's slots, unless the primary is down and `sender` knows of no further handover.

    Always false on a primary. It cannot wait for certainty, because the next PONG would renew its lease.
    """
    primary = core.myself.primary
    if primary is None or subject is primary or core.get_shard_name(subject) != core.shard_name:
        return False
    is_partial = bool(core.slotmap.claimed_bits(primary.id) & ~claimed)
    return is_partial and (not primary.is_down or _has_other_numbers(core, sender, link))


def _has_other_numbers(core: ClusterCore, sender: Member, link: BusLink) -> bool:
    """Return whether `sender` and this node know of different slot handovers, judging by the last ping on `link`.

    The checksums of their handover numbers are compared. The result is False if `sender` does not support such numbers.
    """
    return not sender.lacks_numbers and (link.peer_digest or 0) != core.handovers.digest


def _is_known_first_hand(member: Member, epoch: int) -> bool:
    """Return whether `member` is reachable, and its own last ping claimed slots as a primary in the config `epoch`.

    DELSLOTS and ADDSLOTS change a claim without a new epoch, so an UPDATE in that epoch may repeat an older one. Redis
    ignores every such UPDATE. This node believes it only if `member` does not answer.
    """
    header = member.verified_header
    if header is None or header.primary is not None or header.config_epoch != epoch:
        return False
    return member.link is not None and member.link.opened and not member.is_down


def _learn_epoch(core: ClusterCore, member: Member, epoch: int, claimed: int) -> None:
    """Record that `member` is a primary with the new config `epoch`, and claims the slots in the bitmask `claimed`.

    Any other slots assigned to it are flagged as no longer claimed.
    """
    roles.set_primary_role(core, member)
    core.raise_config_epoch(member, epoch)
    core.slotmap.mark_unclaimed(core.slotmap.bits(member.id) & ~claimed)
    core.outbox.mark_changed()


def _settle_dispute(core: ClusterCore, sender: Member, subject: Member, epoch: int, disputed: int, now_ms: int) -> None:
    """React to a rejected UPDATE from `sender`, which says that `subject` owns this shard's slots `disputed`.

    Normally this node pings `subject` to learn its real claim. But a `sender` without handover numbers is corrected only by
    a higher config epoch. So if `subject` is in another shard, a primary takes an epoch above `epoch`, unless one of its
    replicas is silent, and a replica remembers the disputed slots.
    """
    if not sender.lacks_numbers or core.get_shard_name(subject) == core.shard_name:
        verification.request_verification(core.gossip, subject, now_ms)
    elif core.myself.is_replica:
        core.handovers.disputed |= disputed
    elif not epochs.has_silent_replica(core, now_ms):
        transfers.outbid(core, epoch, f"{sender.display_name} still assigns slots to {subject.display_name}", now_ms)


def on_replicated_claim(core: ClusterCore, claimant: NodeId, epoch: int, records: Sequence[Record], now_ms: int) -> None:
    """On a replica, assign the slots in `records` to its primary `claimant`, which claimed them in the replication stream.

    The stream can be ahead of the bus or behind it. So the claim applies only if its config `epoch` is not outdated, and
    only to slots whose handover numbers match this node's.
    """
    handovers.apply_newer_records(core, records, now_ms)
    if not epochs.is_plausible(core, epoch):
        return
    if core.current_epoch < epoch:  # If this node is promoted, its epoch must be the higher one.
        core.raise_current_epoch(epoch)
    primary = core.myself.primary
    if primary is None or primary.id != claimant or not primary.is_primary or epoch < primary.config_epoch:
        return
    claimed = records_to_bits(core.handovers.table.list_current(records))
    if not claimed & ~core.slotmap.bits(claimant):
        return
    if primary.config_epoch < epoch:
        _learn_epoch(core, primary, epoch, claimed)
    apply_claim(core, primary, epoch, claimed, ALL_SLOTS, now_ms, is_complete=False)


def _adopt_slots(core: ClusterCore, sender: Member, bits: int) -> None:
    """Make this primary the owner of the slots in the bitmask `bits`, which `sender` says belong to this node.

    Otherwise the two nodes would redirect clients to each other, as when this node has missed that it won the slots without
    a handover. This is done only if it already owns slots, and is sure that it lacks no data that a replica has.
    """
    if bits and core.myself.owns_slots and core.is_confirmed:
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
    bits = core.slotmap.unclaimed_bits(owner.id) & ~core.slotmap.hinted
    if not bits or link.peer_digest != core.handovers.digest or not handovers.is_numbered_move(core, owner):
        return 0
    return bits & ~slots_to_bits(core.slotmap.importing)


def _find_current_bits(core: ClusterCore, sender: Member, subject: Member, link: BusLink) -> int:
    """Return the bitmask of the slots that an UPDATE from `sender` may move from other shards to `subject`.

    These are all slots if `sender` has the same handover numbers as this node. Otherwise only moves that involve a node
    without numbers can count. The sender's numbers must have arrived on the same `link`, because a restart can take the
    sender back to older numbers.
    """
    slotmap = core.slotmap
    state = core.handovers
    if not state.digest or link.peer_digest == state.digest:
        return ALL_SLOTS
    if subject.lacks_numbers:
        return ALL_SLOTS if sender.lacks_numbers else 0
    return slotmap.bits_of_all(node for node in slotmap.owners() if core.members[node].lacks_numbers)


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
    slotmap = core.slotmap
    held = slotmap.bits(claimant.id)
    is_new_epoch = _is_new_epoch(claimant, epoch)
    if is_complete:
        _update_claimed_flags(core, claimant, claimed, current, is_new_epoch=is_new_epoch)
    slotmap.hinted &= ~(held & claimed)
    won = claimed & current & ~held & ~_find_bits_claimed_since(core, epoch)
    # An UPDATE names no shard, so its subject may have left this one, and lead the unknown shard that has received a slot.
    evidence = claimed if is_complete else claimed & ~handovers.find_bits_of_unknown_shards(core)
    inherited = _find_inherited_bits(core, claimant, epoch, evidence)
    if not won and not inherited:
        return
    refused = _refuse_slots(core, claimant, epoch, won | inherited, now_ms, is_failover=bool(inherited))
    won &= ~refused
    inherited &= ~refused
    if is_complete or not is_new_epoch:  # An UPDATE does not say which shard a primary has joined.
        handovers.record_override(core, won & ~inherited, claimant)
    # Redis before 7.2 has no shard IDs, and a replica may have moved into this shard without this node's knowledge.
    claims_only_own_slots = not claimed & ~slotmap.bits(core.shard_primary(core.myself).id)
    transfers.transfer_slots(core, won | inherited, claimant, is_failover=claims_only_own_slots)
    slotmap.mark_unclaimed(inherited & ~claimed)
    roles.follow_new_primary(core)


def _update_claimed_flags(core: ClusterCore, claimant: Member, claimed: int, current: int, *, is_new_epoch: bool) -> None:
    """Flag each slot that is assigned to `claimant` as claimed or unclaimed, according to its complete claim `claimed`.

    Only the slots in `current` change, for which the claimant has this node's handover numbers. If `is_new_epoch` is true,
    every slot that the claim omits becomes unclaimed, because this node's knowledge of it predates the new epoch.
    """
    slotmap = core.slotmap
    held = slotmap.bits(claimant.id)
    confirmed = held & claimed & current
    newly_confirmed = confirmed & slotmap.unclaimed  # SETSLOT NODE or an UPDATE may have named the claimant first.
    handovers.record_override(core, confirmed if is_new_epoch else newly_confirmed, claimant)
    slotmap.mark_claimed(confirmed)
    omitted = held & ~claimed
    slotmap.mark_unclaimed(omitted if is_new_epoch else omitted & current)


def _find_bits_claimed_since(core: ClusterCore, epoch: int) -> int:
    """Return the bitmask of the slots whose owners still claim them and have a config epoch of at least `epoch`."""
    slotmap = core.slotmap
    owners = [node for node in slotmap.owners() if core.members[node].config_epoch >= epoch]
    return slotmap.bits_of_all(owners) & ~slotmap.unclaimed


def _find_inherited_bits(core: ClusterCore, claimant: Member, epoch: int, claimed: int) -> int:
    """Return the bitmask of the slots that `claimant` takes from earlier primaries of its own shard.

    A failover passes on all slots of the shard, including those that the successor has yet to learn of.
    """
    slotmap = core.slotmap
    shard = core.get_shard_name(claimant)
    inherited = 0
    for node in slotmap.owners():
        owner = core.members[node]
        is_predecessor = owner is not claimant and owner.config_epoch < epoch and core.get_shard_name(owner) == shard
        if is_predecessor and slotmap.bits(node) & claimed:
            inherited |= slotmap.bits(node)
    return inherited & claimed if claimant.lacks_numbers else inherited


def _refuse_slots(core: ClusterCore, claimant: Member, epoch: int, bits: int, now_ms: int, *, is_failover: bool) -> int:
    """Return the bitmask of the slots among `bits` that `claimant` may not take, even with its higher config `epoch`.

    A primary that has been replaced may take no owned slot. A node that may come from another cluster may take none that a
    healthy owner is keeping. If this node owns a refused slot, it also takes an epoch above `epoch`, provided that this
    will end the claim.
    """
    slotmap = core.slotmap
    is_deposed = sync_queries.is_deposed(core, claimant)
    if is_failover and _is_returning_predecessor(core, claimant, now_ms):
        is_deposed = True
        core.succession.predecessor = None  # Only once, in case it has the same belief about this node.
    protected = slotmap.bits_of_all(slotmap.owners()) if is_deposed else transfers.get_protected_bits(core, claimant)
    refused = bits & protected
    if not refused:
        return 0
    description = f"claim by {claimant.display_name}, which may not take slots, in epoch {epoch}"
    verification.log_rejection(core.gossip, description, claimant.link, now_ms)
    if refused & slotmap.bits(core.myself.id) and (is_deposed or _will_newcomer_yield(claimant)):
        transfers.outbid(core, epoch, f"{claimant.display_name} claims this node's slots without their data", now_ms)
    return refused


def _is_returning_predecessor(core: ClusterCore, claimant: Member, now_ms: int) -> bool:
    """Return whether `claimant` is the primary that this node replaced, and this node may take a higher config epoch."""
    return claimant.id == core.succession.predecessor and epochs.may_bump(core, now_ms)


def _will_newcomer_yield(newcomer: Member) -> bool:
    """Return whether `newcomer` would give up its claim if this node took a higher config epoch.

    A hashslot node that serves a cluster of its own would not. It protects its slots too, and would raise its epoch in
    turn.
    """
    header = newcomer.verified_header
    return newcomer.lacks_numbers or (header is not None and not header.cluster_ok)


def _send_updates(core: ClusterCore, sender: Member, epoch: int, claimed: int, link: BusLink | None) -> None:
    """Send `sender` an UPDATE on `link` for each node that owns some of the `claimed` slots in an epoch above `epoch`.

    `claimed` is a bitmask of the slots that `sender` claims in the config epoch `epoch`. Does nothing if `link` is None.

    Redis names one such owner per ping. This names all of them at once: a primary that was suspended past the end of its
    lease pings only twice before it serves again, and must not keep slots that a second or third new owner has by then.
    """
    if link is None:
        return
    for node in core.slotmap.owners():
        owner = core.members[node]
        if owner is sender:
            _ask_to_adopt_slots(core, sender, epoch, claimed, link)
            continue
        # Include only slots that the owner claims. The receiver would give up any others and leave them unowned.
        bits = core.slotmap.claimed_bits(node)
        if owner.config_epoch > epoch and bits & claimed:
            _send_update(core, sender, owner, bits, link)


def _ask_to_adopt_slots(core: ClusterCore, sender: Member, epoch: int, claimed: int, link: BusLink) -> None:
    """Ask `sender` to claim the slots that this primary thinks it owns, but that are missing from `claimed`.

    The request is an UPDATE about `sender` itself. Of two primaries that redirect clients to each other, the one with the
    higher epoch takes the slots (`_adopt_slots`).
    """
    if not core.myself.is_primary or epoch <= core.myself.config_epoch:
        return
    if bits := _find_disowned_bits(core, sender, link) & ~claimed:
        _send_update(core, sender, sender, bits, link)


def _send_update(core: ClusterCore, receiver: Member, owner: Member, bits: int, link: BusLink) -> None:
    """Send `receiver` an UPDATE on `link`, which assigns the slots `bits` to `owner` under its config epoch."""
    text = f"Node {receiver.id} has old slots configuration, sending an UPDATE message about {owner.id}"
    core.outbox.log(Level.VERBOSE, text)
    bitmap = bits.to_bytes(SLOT_BITMAP_BYTES, "little")
    core.outbox.send(link.id, Update(core.build_header(), owner.config_epoch, owner.id, bitmap))
