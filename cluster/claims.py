"""How claims to slots are settled: a primary tells which slots it owns, and the greater config epoch wins a slot.

Redis's `clusterUpdateSlotsConfigWith` and what surrounds it. Only claims of primaries count: a primary's own message, or
an UPDATE over a link that is proven (`gossip/proof.py`).

A newcomer is a primary that owns no slot yet and is of another shard than the slot's owner. It can not take slots against
the will of an owner that is well, whatever its epoch: it gets slots that nobody owns, that their owner has ceased to
claim or is moving to it, and that a failed owner had. A node without slots has never won an election, so its epoch proves
nothing.
"""

from __future__ import annotations

from functools import reduce
from operator import or_

from hashslot.cluster import epochs, lease, roles
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level, SlotsLost
from hashslot.cluster.slotmap import bits_to_slots, slots_to_bits
from hashslot.gossip import verification
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import FAIL, BusLink, Member
from hashslot.gossip.messages import SLOT_BITMAP_BYTES, BusHeader, Update

SETSLOT_REPLICATION_TIMEOUT_MS = 2000
"""How long a primary waits at most for its replicas to note a SETSLOT, unless the command says otherwise."""


def on_verified_ping(core: ClusterCore, sender: Member, header: BusHeader) -> None:
    """Take in a member's ping: settle its claims, tell it of better ones, resolve a collision with this node's epoch."""
    head = sender if sender.is_primary else sender.primary
    if head is not None and _differs_from_slot_map(core, head, header):
        claimed = int.from_bytes(header.slots, "little")
        if sender.is_primary and epochs.is_plausible(core, header.config_epoch):
            before = 0 if sender.verified_header is None else int.from_bytes(sender.verified_header.slots, "little")
            if core.slotmap.recent_imports and sender is core.myself.primary:
                core.slotmap.forget_imports(before & ~claimed)  # What it had taken it has given away.
            apply_claim(core, sender, header.config_epoch, claimed, claimed & ~before)
        _send_updates(core, sender, header.config_epoch, claimed, sender.link)
    if sender.is_primary and core.myself.is_primary and header.config_epoch == core.myself.config_epoch:
        epochs.resolve_collision(core, sender)


def _differs_from_slot_map(core: ClusterCore, head: Member, header: BusHeader) -> bool:
    """Whether a header tells anything about the slots of its sender's shard that this node does not believe already."""
    slotmap = core.slotmap
    disowned = slotmap.unclaimed and slotmap.unclaimed & slotmap.bits(head.id)
    return slotmap.bitmap(head.id) != header.slots or bool(disowned)


def correct_unverified_claim(core: ClusterCore, sender: Member, header: BusHeader, link: BusLink) -> None:
    """A message in a member's name came over an accepted link. If its claims are outdated, answer there with better ones.

    If the member really made that link, it can believe the answer. It comes in front of the PONG, so the member knows
    better before it takes the PONG for a sign that all is well.
    """
    head = sender if sender.is_primary else sender.primary
    if head is not None and _differs_from_slot_map(core, head, header):
        _send_updates(core, sender, header.config_epoch, int.from_bytes(header.slots, "little"), link)


def on_update(core: ClusterCore, update: Update) -> None:
    """A member tells that another owns slots with a greater epoch than this node knows of."""
    member = core.members.get(update.node)
    if member is None or member.config_epoch >= update.config_epoch or not epochs.is_plausible(core, update.config_epoch):
        return
    if member is core.myself:
        core.outbox.log(Level.NOTICE, "Discarding UPDATE message about myself.")
        return
    if member.in_handshake:
        return
    roles.set_primary_role(core, member)
    member.config_epoch = update.config_epoch
    core.outbox.mark_changed()
    apply_claim(core, member, update.config_epoch, int.from_bytes(update.slots, "little"))


def apply_claim(core: ClusterCore, claimant: Member, epoch: int, claimed: int, begun: int = 0) -> None:
    """Make a primary the owner of slots that it claims and has a right to, and do what follows if this node loses some.

    begun: slots that it claims in this message and did not claim in its message before.
    """
    slotmap, myself = core.slotmap, core.myself
    own_head = core.shard_primary(myself)
    held = slotmap.bits(claimant.id)
    slotmap.unclaimed = slotmap.unclaimed & ~(held & claimed) | (held & ~claimed)
    contested = claimed & ~held & ~_slots_importing_from_other_shards(core, claimant)
    kept = contested & _slots_imported_from(core, claimant)
    if kept:
        _defend_imported_slots(core, claimant, epoch, kept)
        contested &= ~kept
    given = contested & begun & _slots_migrating_to(core, claimant)
    won = given | _slots_won_by(core, claimant, epoch, contested & ~given)
    _retarget_open_slots(core, claimant, won)
    lost = won & slotmap.bits(myself.id)
    from_own_head = (won & slotmap.bits(own_head.id)).bit_count()
    slotmap.record_export(won & _slots_migrating_to(core, claimant), claimant.id)
    core.assign_slots(won, claimant)
    if core.myself.shard_id == claimant.shard_id:
        for slot in [slot for slot in slotmap.importing if won >> slot & 1]:
            slotmap.close_slot(slot)  # The primary whose replica this node was has been given the slot after all.
    if lost and claimant.shard_id is not None and claimant.shard_id == myself.shard_id:
        _return_unconfirmed_imports(core)
    may_follow = core.settings.allow_replica_migration or claimed.bit_count() == from_own_head
    if from_own_head and not own_head.slot_count and may_follow:
        _replicate_winner(core, claimant)
    elif myself.primary is not None and myself.primary.primary is not None and myself.primary.primary is not myself:
        grand = myself.primary.primary
        core.outbox.log(
            Level.NOTICE, f"I'm a sub-replica! Reconfiguring myself as a replica of grandmaster {grand.display_name}"
        )
        roles.replicate(core, grand)
    elif lost:
        core.outbox.put(SlotsLost(tuple(bits_to_slots(lost))))


def _slots_importing_from_other_shards(core: ClusterCore, claimant: Member) -> int:
    """Slots that this node is importing and that the claimant can not win by a claim, because SETSLOT decides about them.

    A successor of the node from which they come can win them, and so can the primary whose replica this node was. Where
    they have no owner any more the order was a mistake, and anybody can. On a replica there are none: its open slots are
    its primary's.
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
    """Slots that this node, or its primary, is moving to the claimant. The claimant gets them with its first message that
    claims them, whatever its epoch: the source may have taken a greater epoch meanwhile."""
    slotmap = core.slotmap
    return slotmap.migrating_to(claimant.id) & slotmap.bits(core.shard_primary(core.myself).id)


# Slots taken by SETSLOT NODE ------------------------------------------------------------------------------------------


def _slots_imported_from(core: ClusterCore, claimant: Member) -> int:
    """Slots that this node, or its primary, was given by the claimant's shard, which may not know it yet."""
    bits = 0
    for source, one in core.slotmap.recent_imports.items():
        if _is_source_or_successor(core, claimant, source):
            bits |= one.bits
    return bits & ~slots_to_bits(core.slotmap.migrating) if bits else 0


def _is_source_or_successor(core: ClusterCore, claimant: Member, source: NodeId) -> bool:
    """Whether the claimant is the source of a slot, or of the source's shard and so perhaps its successor. This node's
    own successor is neither, even if all of them are of one shard."""
    shard = claimant.shard_id
    if claimant.id == source or shard is None:
        return claimant.id == source
    return shard == core.members[source].shard_id and shard != core.myself.shard_id


def _defend_imported_slots(core: ClusterCore, claimant: Member, epoch: int, kept: int) -> None:
    """Keep slots that their former owner claims again, because its epoch has grown otherwise: take a greater one.

    The keys of these slots are here, and writes to them have been acknowledged.
    """
    if core.myself.is_primary and epoch > core.myself.config_epoch and core.can_bump_epoch:
        slot = bits_to_slots(kept)[0]
        epochs.bump_config_epoch(
            core, f"{claimant.display_name} still claims slot {slot}, which has come here, in epoch {epoch}"
        )
        core.gossip.broadcast_pong(core.gossip.ticked_ms)


def expire_recent_imports(core: ClusterCore, now_ms: int) -> None:
    """Every tick: forget from which node slots came by SETSLOT, once no successor of that node can be elected with them.

    That is so when the source claims them no more, and a majority has known for a whole node timeout that they are here.
    It also takes an epoch above the one in which the source gave them away: a replica of the source that has not heard of
    that would claim them under the source's epoch, and voters compare nothing but epochs.
    """
    slotmap, timeout_ms, myself = core.slotmap, core.settings.node_timeout_ms, core.myself
    if slotmap.recent_imports and myself.primary is not None:
        _drop_imports_unclaimed_by_primary(core, myself.primary)
    if not slotmap.recent_imports:
        return
    known_ms = lease.expiry_ms(core) - timeout_ms if lease.is_needed(core) else now_ms - timeout_ms
    for node, one in list(slotmap.recent_imports.items()):
        source = core.shard_primary(core.members[node])
        heard = source.verified_header
        if source is myself:
            claimed = given_epoch = 0
        elif heard is None:
            continue
        else:
            claimed, given_epoch = int.from_bytes(heard.slots, "little"), heard.config_epoch
        given = one.unreleased & ~claimed
        if given and not core.can_bump_epoch:
            continue
        if given:
            one.unreleased &= ~given
            one.released |= given
            one.released_ms = now_ms
            if myself.is_primary and given_epoch >= myself.config_epoch:
                slot = bits_to_slots(given)[0]
                epochs.bump_config_epoch(
                    core, f"slot {slot} has come from {source.display_name}, which gave it in epoch {given_epoch}"
                )
                core.gossip.broadcast_pong(now_ms)
        elif one.released and not one.released & claimed and known_ms - one.released_ms > timeout_ms:
            slotmap.forget_imports(one.released)
            core.outbox.mark_changed(update_state=False, durable=False)


def _return_unconfirmed_imports(core: ClusterCore) -> None:
    """A replica has taken this primary's place. If nothing is left here but slots that have just come by SETSLOT, and that
    their source still claims, they are the source's again: nobody else believes them to be here, nor does the successor.
    """
    slotmap, myself = core.slotmap, core.myself
    came = {source: one.unreleased for source, one in slotmap.recent_imports.items()}
    if slotmap.bits(myself.id) & ~reduce(or_, came.values(), 0):
        return
    for source, bits in came.items():
        core.assign_slots(bits & slotmap.bits(myself.id), core.shard_primary(core.members[source]))


def _drop_imports_unclaimed_by_primary(core: ClusterCore, primary: Member) -> None:
    """On a replica: forget slots that it has noted as moved to its primary, when the primary turns out not to have them.

    A replica notes a SETSLOT before its primary carries it out. The primary may never do so: it dies first, or another
    replica is too late. Or it gives the slot away again before this replica has heard it claim it, so that `hear` sees no
    claim end. Then this replica alone would hold the slot for its primary's against the real owner, for ever.

    So when the primary answers a ping that was sent after it would have carried out the SETSLOT, and does not claim the
    slot, it is right. If it carries it out later all the same (SETSLOT with a long TIMEOUT), it says so under a new
    epoch.
    """
    heard, slotmap = primary.verified_header, core.slotmap
    if heard is None or heard.primary is not None:
        return
    claimed = int.from_bytes(heard.slots, "little")
    for one in list(slotmap.recent_imports.values()):
        disowned = one.bits & ~claimed
        if (
            disowned
            and primary.acked_ping_ms - one.imported_ms > SETSLOT_REPLICATION_TIMEOUT_MS + core.settings.node_timeout_ms
        ):
            core.outbox.log(
                Level.NOTICE,
                f"{primary.display_name} does not claim slot {bits_to_slots(disowned)[0]}, which this replica had noted",
            )
            slotmap.forget_imports(disowned)
            core.outbox.mark_changed(update_state=False, durable=False)


def _retarget_open_slots(core: ClusterCore, claimant: Member, won: int) -> None:
    """When slots change hands within a shard, it has failed over: the successor is the other end of open slots now."""
    slotmap = core.slotmap
    if not won or not (slotmap.migrating or slotmap.importing):
        return
    for node in slotmap.owners():
        former = core.members[node]
        if former.shard_id is not None and former.shard_id == claimant.shard_id and slotmap.bits(node) & won:
            slotmap.retarget_open_slots(node, claimant.id)


def _replicate_winner(core: ClusterCore, winner: Member) -> None:
    """This node's shard has no slot left: become a replica of the primary that won the last ones."""
    core.outbox.log(
        Level.NOTICE, f"Configuration change detected. Reconfiguring myself as a replica of {winner.display_name}"
    )
    roles.replicate(core, winner)


def _slots_won_by(core: ClusterCore, claimant: Member, epoch: int, contested: int) -> int:
    """Those of the contested slots that the claimant wins: nobody surely owns them, or their owner has to give way."""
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
                what = f"claim of {claimant.display_name}, which owns no slots, to slots of {owner.display_name} in epoch {epoch}"
                verification.log_rejection(core.gossip, what, claimant.link, core.gossip.ticked_ms)
                won &= ~held
    return won


def _is_ownership_current(core: ClusterCore) -> bool:
    """Whether this primary has been there all the time: else others may have failed it, and given its slots away."""
    return not (core.rejoining or core.lease.revalidating_since_ms or lease.has_expired(core, core.gossip.ticked_ms))


def _is_newcomer_to(claimant: Member, owner: Member) -> bool:
    """Whether the claimant owns no slots and can not be a successor of this owner, which is well.

    A replica that was promoted may be a successor, whatever its last known shard: it may have moved to this one (replica
    migration) without the owner's having heard of it.
    """
    if claimant.slot_count or claimant.was_promoted or owner.flags & FAIL:
        return False
    return claimant.shard_id is None or claimant.shard_id != owner.shard_id


def _send_updates(core: ClusterCore, sender: Member, epoch: int, claimed: int, link: BusLink | None) -> None:
    """Send a member UPDATEs about all slots that it claims and that others own with a greater config epoch.

    Redis names one of those owners with each ping. Here all are named at once: a primary that was stopped past the end of
    its lease pings twice before it serves again, and must not go on with slots that a second or third successor owns by
    then.
    """
    if link is None:
        return
    slotmap = core.slotmap
    disputed = claimed & ~slotmap.bits(sender.id)
    for node in slotmap.owners():
        owner = core.members[node]
        told = slotmap.claimed_bits(node)
        if owner is not sender and owner.config_epoch > epoch and told & disputed:
            core.outbox.log(
                Level.VERBOSE,
                f"Node {sender.id} has old slots configuration, sending an UPDATE message about {node}",
            )
            # Only slots that the owner claims: the member would give up the others, and nobody would own them.
            update = Update(core.build_header(), owner.config_epoch, node, told.to_bytes(SLOT_BITMAP_BYTES, "little"))
            core.outbox.send(link.id, update)
