"""Resolve slot claims: each primary advertises the slots it owns, and the higher config epoch wins a slot.

This corresponds to Redis's `clusterUpdateSlotsConfigWith` and its callers. Only claims by primaries count, and only
from a verified message (`gossip/verification.py`): the primary's own ping, or an UPDATE.

Unlike in Redis, a *newcomer* cannot take slots from a healthy owner, whatever its epoch. A newcomer is a primary that
owns no slots yet and belongs to a different shard than the owner. It has never won an election, so its epoch proves
nothing. It can only get slots that are unowned, that their owner has stopped claiming or is migrating to it, or whose
owner has failed.

Nor can a primary that is outside its synchronous shard's in-sync set take any slot, whatever its epoch.
"""

from __future__ import annotations

from functools import reduce
from operator import and_, or_

from hashslot.cluster import epochs, roles
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level, SlotsLost
from hashslot.cluster.failover import lease, restarts
from hashslot.cluster.slotmap import bits_to_slots, slots_to_bits
from hashslot.cluster.synchronous import sync_queries
from hashslot.gossip import verification
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import FAIL, BusLink, Member
from hashslot.gossip.messages import SLOT_BITMAP_BYTES, BusHeader, Update

SETSLOT_REPLICATION_TIMEOUT_MS = 2000
"""Default for how long a primary waits for its replicas to acknowledge a SETSLOT (the command's TIMEOUT option)."""
OUTBIDS_MAX = 3
"""A stale claim ends once it is outbid. A source that raises its epoch this often is defending the slots itself."""


def on_verified_ping(core: ClusterCore, sender: Member, header: BusHeader, now_ms: int) -> None:
    """Update the slot map from what `sender` claims in a trusted ping (one on a link that this node opened).

    Also sends `sender` UPDATEs about slots that others own in a higher config epoch, and resolves a config epoch
    collision with this node.
    """
    _record_release(core, sender, header)
    if core.slotmap.postponed_claimants and header.config_epoch >= sender.config_epoch:
        core.slotmap.postponed_claimants.discard(sender.id)
    postponed = core.slotmap.postponed_handovers.pop(sender.id, 0)
    shard_primary = sender if sender.is_primary else sender.primary
    if shard_primary is not None and _differs_from_slot_map(core, shard_primary, header):
        claimed = int.from_bytes(header.slots, "little")
        if sender.is_primary and epochs.is_plausible(core, header.config_epoch):
            previous_claim = 0 if sender.verified_header is None else int.from_bytes(sender.verified_header.slots, "little")
            if core.slotmap.recent_imports and sender is core.myself.primary:
                # Our primary has given these imported slots away again.
                core.slotmap.forget_imports(previous_claim & ~claimed & ~_slots_returned_since_ping(core, sender))
            current = _postpone_stale_claim(core, sender, claimed, now_ms)
            newly_claimed = claimed & (postponed | ~previous_claim)
            apply_claim(core, sender, header.config_epoch, current, current & newly_claimed)
            if handovers := newly_claimed & ~current & _slots_migrating_to(core, sender):
                core.slotmap.postponed_handovers[sender.id] = handovers
                claimed &= ~handovers  # The claim may be valid, and an UPDATE would make a Redis target delete the keys.
        _send_updates(core, sender, header.config_epoch, claimed, sender.link)
    if sender.is_primary and core.myself.is_primary and header.config_epoch == core.myself.config_epoch:
        epochs.resolve_collision(core, sender)


def _differs_from_slot_map(core: ClusterCore, shard_primary: Member, header: BusHeader) -> bool:
    """Return whether the slots claimed in `header` differ from those that this node has recorded for `shard_primary`.

    Also true if some of the recorded slots are flagged as no longer claimed by `shard_primary`, because `header` may
    claim them again. And true if a replica has missed its primary's config epoch, without which it gets no votes.
    """
    slotmap = core.slotmap
    if header.primary is not None and header.config_epoch < shard_primary.config_epoch:
        return True
    unclaimed = slotmap.unclaimed and slotmap.unclaimed & slotmap.bits(shard_primary.id)
    return slotmap.bitmap(shard_primary.id) != header.slots or bool(unclaimed)


def correct_unverified_claim(core: ClusterCore, sender: Member, header: BusHeader, link: BusLink) -> None:
    """Send `sender` UPDATEs on `link` if its `header` claims slots that other nodes own in a higher config epoch.

    The slot map is not changed: `link` is inbound, so the sender's identity is unproven. The real `sender` does trust
    the UPDATEs, because they arrive on a link that it opened. They go out before the PONG, so the sender learns that it
    has lost the slots before the PONG can renew its lease.
    """
    shard_primary = sender if sender.is_primary else sender.primary
    if shard_primary is not None and _differs_from_slot_map(core, shard_primary, header):
        _send_updates(core, sender, header.config_epoch, int.from_bytes(header.slots, "little"), link)


def on_update(core: ClusterCore, update: Update, now_ms: int) -> None:
    """Apply a trusted UPDATE message, which says that the primary `update.node` owns certain slots.

    Marks `update.node` as a primary and assigns it those of the slots that it wins: mainly unowned ones and those of a
    lower config epoch. The message is ignored unless its config epoch is higher than the one recorded for
    `update.node`, or it repeats a claim that was postponed.
    """
    member = core.members.get(update.node)
    if member is None or member.config_epoch > update.config_epoch or not epochs.is_plausible(core, update.config_epoch):
        return
    if member.config_epoch == update.config_epoch and member.id not in core.slotmap.postponed_claimants:
        return
    if member is core.myself:
        core.outbox.log(Level.NOTICE, "Discarding UPDATE message about myself.")
        return
    if member.in_handshake:
        return
    roles.set_primary_role(core, member)
    core.raise_config_epoch(member, update.config_epoch)
    core.outbox.mark_changed()
    core.slotmap.postponed_claimants.discard(member.id)
    claimed = _postpone_stale_claim(core, member, int.from_bytes(update.slots, "little"), now_ms)
    apply_claim(core, member, update.config_epoch, claimed)


def apply_claim(core: ClusterCore, claimant: Member, epoch: int, claimed: int, newly_claimed: int = 0) -> None:
    """Assign to `claimant` the `claimed` slots that it wins: mainly unowned ones and those of a lower config epoch.

    If this node's shard loses its last slot, this node normally becomes a replica of its successor or of `claimant`.
    If this node loses only some, `SlotsLost` is emitted.

    Args:
        epoch: The config epoch of the claim.
        claimed: All slots that the claimant advertises as its own, as a bitmask (bit n is slot n).
        newly_claimed: Those that were not in its previous message.
    """
    slotmap, myself = core.slotmap, core.myself
    own_primary = core.shard_primary(myself)
    held = slotmap.bits(claimant.id)
    slotmap.unclaimed = slotmap.unclaimed & ~(held & claimed) | (held & ~claimed)
    contested = claimed & ~held & ~_slots_importing_from_other_shards(core, claimant)
    if contested and sync_queries.is_deposed(core, claimant):
        _outbid_deposed_primary(core, claimant, epoch, contested)
        return
    _yield_reclaimed_slots(core, claimant, epoch, contested)
    defended = contested & _slots_imported_from(core, claimant)
    if defended:
        _defend_imported_slots(core, claimant, epoch, defended)
        contested &= ~defended
    migrated = contested & newly_claimed & _slots_migrating_to(core, claimant)
    won = migrated | _slots_won_by(core, claimant, epoch, contested & ~migrated)
    lost = won & slotmap.bits(myself.id)
    won_from_own_shard = (won & slotmap.bits(own_primary.id)).bit_count()
    slotmap.record_export(won & _slots_migrating_to(core, claimant), claimant.id)
    core.assign_slots(won, claimant)
    roles.retarget_open_slots(core)
    if core.myself.shard_id == claimant.shard_id:
        for slot in [slot for slot in slotmap.importing if won >> slot & 1]:
            slotmap.close_slot(slot)  # The import is over: this node's shard has received the slot.
    if lost and claimant.shard_id is not None and claimant.shard_id == myself.shard_id:
        _return_unconfirmed_imports(core)
    may_follow = core.settings.allow_replica_migration or claimed.bit_count() == won_from_own_shard
    has_lost_all = won_from_own_shard and not own_primary.slot_count
    if has_lost_all and (successor := _find_owner_in_own_shard(core)) is not None:
        _replicate_winner(core, successor)
    elif has_lost_all and may_follow:
        _replicate_winner(core, claimant)
    elif myself.primary is not None and myself.primary.primary is not None and myself.primary.primary is not myself:
        new_primary = myself.primary.primary
        core.outbox.log(
            Level.NOTICE, f"I'm a sub-replica! Reconfiguring myself as a replica of grandmaster {new_primary.display_name}"
        )
        roles.replicate(core, new_primary)
    elif lost:
        core.outbox.put(SlotsLost(tuple(bits_to_slots(lost))))


def _outbid_deposed_primary(core: ClusterCore, claimant: Member, epoch: int, contested: int) -> None:
    """Take a config epoch above `epoch` if `claimant`, which is outside its in-sync set, claims this node's slots in it.

    `contested` is the bitmask of its claim. It steps down once it sees the higher epoch.
    """
    myself = core.myself
    if contested & core.slotmap.bits(myself.id) and epoch >= myself.config_epoch and core.can_bump_epoch:
        epochs.bump_config_epoch(core, f"{claimant.display_name} claims this node's slots without their latest writes")
        core.gossip.broadcast_pong(core.gossip.ticked_ms)


def _slots_importing_from_other_shards(core: ClusterCore, claimant: Member) -> int:
    """Return a bitmask of the slots that this primary is importing and that a claim by `claimant` must not reassign.

    The owner of an importing slot normally changes only by CLUSTER SETSLOT. The claim does count, and the slot is left
    out, in three cases: `claimant` is in the source's shard (it may have replaced the source in a failover), `claimant`
    is in this node's shard, or the slot has no owner (the SETSLOT was a mistake). Always 0 on a replica, whose
    importing marks only mirror its primary's.
    """
    if core.myself.is_replica:
        return 0
    slotmap, shard = core.slotmap, claimant.shard_id
    return slots_to_bits(
        slot
        for slot, source in slotmap.importing.items()
        if slotmap.owner_of(slot) is not None
        and (shard is None or shard not in (core.members[source].shard_id, core.myself.shard_id))
    )


def _slots_migrating_to(core: ClusterCore, claimant: Member) -> int:
    """Return a bitmask of the slots that this node's shard is migrating to `claimant` (bit n is slot n).

    The claimant wins these with the first message that claims them, whatever its epoch, because the source may have
    bumped its own epoch in the meantime.
    """
    slotmap = core.slotmap
    return slotmap.migrating_to(claimant.id) & slotmap.bits(core.shard_primary(core.myself).id)


# Slots imported with SETSLOT NODE -------------------------------------------------------------------------------------


def _slots_imported_from(core: ClusterCore, claimant: Member) -> int:
    """Return a bitmask of the slots that this shard recently took with SETSLOT NODE from the shard of `claimant`.

    The claimant may not know yet that it has lost them. Migrating slots that it may have regained are excluded. So are,
    on a replica, those that it has given up before: only the primary knows whether they have returned to it.
    """
    bits = 0
    for source, recent in core.slotmap.recent_imports.items():
        if _is_source_or_successor(core, claimant, source):
            bits |= recent.bits & ~recent.given_up if core.myself.is_replica else recent.bits
    return bits and bits & ~slots_to_bits(
        slot for slot in core.slotmap.migrating if _may_have_regained(core, claimant, slot)
    )


def _may_have_regained(core: ClusterCore, claimant: Member, slot: int) -> bool:
    """Return whether the migrating `slot` may rightly have returned to `claimant`, from whose shard it was imported.

    Keys that have yet to move to a third shard rule that out, unless a restart or a failover may have restored them, or
    `claimant` has claimed the slot again after releasing it.
    """
    slotmap = core.slotmap
    recent = slotmap.recent_imports.get(claimant.id)
    undisturbed = slotmap.opened_as_primary & ~(0 if recent is None else recent.given_up)
    is_unfinished = undisturbed >> slot & 1 and core.has_unsent_keys(slot)
    return not is_unfinished or _is_source_or_successor(core, claimant, slotmap.migrating[slot])


def _is_source_or_successor(core: ClusterCore, claimant: Member, source: NodeId) -> bool:
    """Return whether `claimant` is the node `source`, or may have replaced `source` in a failover.

    Any node of the shard of `source` may have, unless that is also this node's own shard.
    """
    shard = claimant.shard_id
    if claimant.id == source or shard is None:
        return claimant.id == source
    return shard == core.members[source].shard_id and shard != core.myself.shard_id


def _postpone_stale_claim(core: ClusterCore, claimant: Member, claimed: int, now_ms: int) -> int:
    """Return the bitmask `claimed` without the slots that this shard may have imported after the claim was made.

    A slot can move twice while a message is in flight, so `claimant` may be an earlier owner than the import's source.
    It is pinged at once, and its answer decides. If none comes for a node timeout, other nodes' UPDATEs count again.
    The source's own claim is postponed only for the migrating slots that `_slots_imported_from` does not
    defend. The ping must be later than the start of that migration, when the source had released them.
    A replica postpones only claims to migrating slots, because its primary's next ping would not restore their marks.
    """
    slotmap = core.slotmap
    if not slotmap.recent_imports or core.get_shard_name(claimant) == core.shard_name:
        return claimed
    known_ms, doubtful = max(claimant.acked_ping_ms, now_ms - core.settings.node_timeout_ms), 0
    for recent in slotmap.recent_imports.values():
        if known_ms <= max(recent.imported_ms, recent.reopened_ms):
            doubtful |= recent.bits & claimed
    if doubtful:
        doubtful &= ~_slots_imported_from(core, claimant) if core.myself.is_primary else slots_to_bits(slotmap.migrating)
    if doubtful:
        slotmap.postponed_claimants.add(claimant.id)
        verification.request_verification(core.gossip, claimant, now_ms)
    return claimed & ~doubtful


def _slots_returned_since_ping(core: ClusterCore, primary: Member) -> int:
    """Return a bitmask of the slots that this replica's shard gave away, and may have regained after `primary`'s ping."""
    newer = (recent.bits for recent in core.slotmap.recent_imports.values() if primary.acked_ping_ms <= recent.imported_ms)
    return reduce(or_, newer, 0) & reduce(or_, core.slotmap.recent_exports.values(), 0)


def _record_release(core: ClusterCore, source: Member, header: BusHeader) -> None:
    """Record which of the slots imported from `source` its trusted `header` shows it to have given up.

    The absence of a slot is not enough: the header may date from before `source` itself received the slot.
    """
    recent, previous = core.slotmap.recent_imports.get(source.id), source.verified_header
    if recent is None or previous is None:
        return
    absent = recent.bits & ~int.from_bytes(header.slots, "little")
    is_current = source.acked_ping_ms > recent.imported_ms
    recent.given_up |= absent if is_current else absent & int.from_bytes(previous.slots, "little")


def _yield_reclaimed_slots(core: ClusterCore, claimant: Member, epoch: int, contested: int) -> None:
    """Stop defending imported slots that their source, `claimant`, has evidently taken back with SETSLOT NODE.

    Otherwise both nodes would serve them, and raise their epochs without end. As in Redis, the later command wins.
    """
    recent = core.slotmap.recent_imports.get(claimant.id)
    if recent is None or not core.myself.is_primary or epoch <= core.myself.config_epoch or not core.can_bump_epoch:
        return
    recent.outbids = [*recent.outbids, contested & recent.given_up][-OUTBIDS_MAX:]
    if len(recent.outbids) == OUTBIDS_MAX:
        core.slotmap.forget_imports(reduce(and_, recent.outbids))


def _defend_imported_slots(core: ClusterCore, claimant: Member, epoch: int, defended: int) -> None:
    """Bump this node's config epoch above `epoch`, so that `claimant` cannot win back slots just imported from it.

    `claimant` is the former owner, and still claims the slots (the bitmask `defended`) in `epoch`. The new epoch is
    broadcast. Does nothing on a replica, if this node's epoch is high enough, or if `core.can_bump_epoch` is false.

    The former owner's epoch may have grown for an unrelated reason. It must not win the slots back: their keys are
    here, and writes to them have been acknowledged.
    """
    if core.myself.is_primary and epoch > core.myself.config_epoch and core.can_bump_epoch:
        slot = bits_to_slots(defended)[0]
        epochs.bump_config_epoch(core, f"{claimant.display_name} still claims imported slot {slot} in epoch {epoch}")
        core.gossip.broadcast_pong(core.gossip.ticked_ms)


def expire_recent_imports(core: ClusterCore, now_ms: int) -> None:
    """Drop the records of slots imported with SETSLOT NODE, once the source's shard can no longer take them back.

    While such a record exists, the source's stale claims are ignored. It is dropped when the source has stopped
    claiming the slots and a majority has known the new owner for a full node timeout. Called on every tick.

    If necessary, this also bumps this node's config epoch above the one in which the source released the slots. A
    replica of the source that missed the handover would claim the slots under the source's epoch, and voters compare
    only epochs.
    """
    slotmap, timeout_ms, myself = core.slotmap, core.settings.node_timeout_ms, core.myself
    if slotmap.recent_imports and myself.primary is not None:
        _drop_imports_unclaimed_by_primary(core, myself.primary)
    if not slotmap.recent_imports or restarts.must_keep_offset(core):
        return
    known_ms = lease.expiry_ms(core) - timeout_ms if lease.is_needed(core) else now_ms - timeout_ms
    for source_id, recent in list(slotmap.recent_imports.items()):
        source = core.shard_primary(core.members[source_id])
        header = source.verified_header
        if source is myself:
            claimed = source_epoch = 0
        elif header is None:
            continue
        else:
            claimed, source_epoch = int.from_bytes(header.slots, "little"), header.config_epoch
        released = recent.unreleased & ~claimed
        if released and not core.can_bump_epoch:
            continue
        if released:
            recent.unreleased &= ~released
            recent.released |= released
            recent.released_ms = now_ms
            if myself.is_primary and source_epoch >= myself.config_epoch:
                slot = bits_to_slots(released)[0]
                epochs.bump_config_epoch(
                    core, f"slot {slot} was imported from {source.display_name}, which released it in epoch {source_epoch}"
                )
                core.gossip.broadcast_pong(now_ms)
        elif recent.released and not recent.released & claimed and known_ms - recent.released_ms > timeout_ms:
            slotmap.forget_imports(recent.released)
            core.outbox.mark_changed(update_state=False, durable=False)


def _return_unconfirmed_imports(core: ClusterCore) -> None:
    """Give slots that this primary has just imported back to their previous owners, in this node's slot map.

    Called when one of this node's replicas has replaced it. Does nothing unless all of its remaining slots came by
    SETSLOT NODE and are still claimed by their previous owners. No other node, not even the promoted replica, then
    knows of the import.
    """
    slotmap, myself = core.slotmap, core.myself
    unreleased = {source: recent.unreleased for source, recent in slotmap.recent_imports.items()}
    if slotmap.bits(myself.id) & ~reduce(or_, unreleased.values(), 0):
        return
    for source, bits in unreleased.items():
        core.assign_slots(bits & slotmap.bits(myself.id), core.shard_primary(core.members[source]))


def _drop_imports_unclaimed_by_primary(core: ClusterCore, primary: Member) -> None:
    """On a replica, forget that slots were imported with SETSLOT NODE if its `primary` turns out not to own them.

    Otherwise this replica would ignore the real owner's claims forever. A replica applies SETSLOT before its primary
    does, and the primary may never do so: it dies first, or another replica acknowledges too late. The primary may also
    give the slot away again before this replica has seen it claim the slot, so that `on_verified_ping` sees no claim
    end.

    The import is forgotten once the primary answers a ping sent after it would have applied the SETSLOT, and does not
    claim the slot. A primary that applies the SETSLOT even later (with a long TIMEOUT) announces that under a new
    epoch.
    """
    header, slotmap = primary.verified_header, core.slotmap
    if header is None or header.primary is not None:
        return
    claimed = int.from_bytes(header.slots, "little")
    for recent in list(slotmap.recent_imports.values()):
        unclaimed = recent.bits & ~claimed
        if (
            unclaimed
            and primary.acked_ping_ms - recent.imported_ms > SETSLOT_REPLICATION_TIMEOUT_MS + core.settings.node_timeout_ms
        ):
            core.outbox.log(
                Level.NOTICE,
                f"Primary {primary.display_name} does not claim slot {bits_to_slots(unclaimed)[0]}; "
                "discarding this replica's record of its import",
            )
            slotmap.forget_imports(unclaimed)
            core.outbox.mark_changed(update_state=False, durable=False)


def _find_owner_in_own_shard(core: ClusterCore) -> Member | None:
    """Return the newest primary with slots in this node's shard, if there is one.

    A node that has missed a failover follows it, even if slots have since moved into or out of the shard.
    """
    shard, owners = core.myself.shard_id, (core.members[node] for node in core.slotmap.owners())
    own = [owner for owner in owners if shard is not None and owner.shard_id == shard and owner.is_primary]
    return max(own, key=lambda owner: owner.config_epoch, default=None)


def _replicate_winner(core: ClusterCore, winner: Member) -> None:
    """Become a replica of `winner`, the primary that has taken over the slots of this node's shard."""
    core.outbox.log(
        Level.NOTICE, f"Configuration change detected. Reconfiguring myself as a replica of {winner.display_name}"
    )
    roles.replicate(core, winner)


def _slots_won_by(core: ClusterCore, claimant: Member, epoch: int, contested: int) -> int:
    """Return which slots of the bitmask `contested` go to `claimant`, which claims them in config epoch `epoch`.

    The result is a bitmask of the slots that no node claims or whose owner has a lower config epoch. However, a
    claimant that is from another shard and owns no slots yet (`_is_newcomer_to`) takes no slots from a healthy owner,
    except those being migrated to the claimant.
    """
    slotmap = core.slotmap
    won = contested
    for node in slotmap.owners():
        owner = core.members[node]
        held = slotmap.claimed_bits(node)
        if not held & won:
            continue
        if owner.config_epoch >= epoch:
            won &= ~held
        elif _is_newcomer_to(claimant, owner) and (owner is not core.myself or _is_ownership_current(core)):
            if owner is core.myself:
                held &= ~(slotmap.migrating_to(claimant.id) | slotmap.granted_to(claimant.id))
            if held & won:
                description = (
                    f"claim by {claimant.display_name}, which owns no slots, "
                    f"to slots of {owner.display_name} in epoch {epoch}"
                )
                verification.log_rejection(core.gossip, description, claimant.link, core.gossip.ticked_ms)
                won &= ~held
    return won


def _is_ownership_current(core: ClusterCore) -> bool:
    """Return whether this primary can be sure that its slots have not been reassigned without its knowledge.

    It cannot just after a restart or a suspension of its process, or while its lease is expired: other nodes may have
    marked it failed and reassigned its slots.
    """
    return not (core.rejoining or core.lease.revalidating_since_ms or lease.has_expired(core, core.gossip.ticked_ms))


def _is_newcomer_to(claimant: Member, owner: Member) -> bool:
    """Return whether `claimant` is an outsider that may not take slots from `owner`, even with a higher config epoch.

    That is so if `owner` has not failed, and `claimant` owns no slots, is not known to be in the owner's shard, and was
    never promoted from replica. A promoted replica is exempt because it may have moved to the owner's shard (replica
    migration) without the owner's knowledge, and then replaced the owner.
    """
    if claimant.slot_count or claimant.was_promoted or owner.flags & FAIL:
        return False
    return claimant.shard_id is None or claimant.shard_id != owner.shard_id


def _send_updates(core: ClusterCore, sender: Member, epoch: int, claimed: int, link: BusLink | None) -> None:
    """Send `sender` an UPDATE on `link` for each node that owns some of the `claimed` slots in an epoch above `epoch`.

    `claimed` is a bitmask of the slots that `sender` claims, and `epoch` the config epoch of that claim. Does nothing
    if `link` is None.

    Redis names one such owner per ping. This names all of them at once: a primary that was suspended past the end of
    its lease pings only twice before it serves again, and must not keep slots that a second or third new owner has by
    then.
    """
    if link is None:
        return
    slotmap = core.slotmap
    disputed = claimed & ~slotmap.bits(sender.id)
    for node in slotmap.owners():
        owner = core.members[node]
        owner_slots = slotmap.claimed_bits(node)
        if owner is not sender and owner.config_epoch > epoch and owner_slots & disputed:
            core.outbox.log(
                Level.VERBOSE,
                f"Node {sender.id} has old slots configuration, sending an UPDATE message about {node}",
            )
            # Include only slots that the owner claims. The receiver would give up any others and leave them unowned.
            update = Update(core.build_header(), owner.config_epoch, node, owner_slots.to_bytes(SLOT_BITMAP_BYTES, "little"))
            core.outbox.send(link.id, update)
