"""Hand slots over between shards, and spread the records of that. docs/internals/ownership.md explains the design.

A config epoch belongs to a node, so it cannot order the handovers of one slot. In Redis, a source that fails over or takes
a new epoch just after a migration can therefore win the slot back, without its keys. Here each slot has a *record*: a
handover number, and the shard that received the slot under that number.

**Only the shard that owns a slot raises its number, when it hands the slot over. A failover inherits the number. The
greater number wins.**

A handover is *pending* until the source's replicas know of it, so that none would serve the slot after a failover. The
source then *commits* it: it saves the record, announces it, and deletes its keys. Any node repeats the records that it
knows, and the target serves the slot as soon as it has the record. No handover is withdrawn, and none times out.

Everything travels in the `HandoverStatus` of pings. Nodes compare digests, and send their records only if those differ.
"""

from collections.abc import Iterable, Sequence

from hashslot.cluster import epochs
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover import lease, write_confirmation
from hashslot.cluster.ownership import pacing, transfers
from hashslot.cluster.ownership.numbers import HandoverTable, is_grant, make_records, records_to_bits, restrict_records
from hashslot.cluster.slotmap import ALL_SLOTS, bits_to_slots, slots_to_bits
from hashslot.gossip.handover_status import MAX_NUMBER, NO_HANDOVERS, HandoverStatus, Record
from hashslot.gossip.members import Member
from hashslot.gossip.sync_status import SyncStage

NO_SHARD = "0" * 40
"""Sent instead of a shard that has left the cluster. Such a record raises the number, and changes no owner."""
REPLICA_WAIT_MS = 1000
"""A connected replica that has not repeated a pending handover after this time counts as unreachable."""


def is_numbered_move(core: ClusterCore, peer: Member) -> bool:
    """Return whether slots can move between this shard and that of `peer` by hashslot's own handover protocol.

    Otherwise they move as in Redis. That happens if one of the shards has a node that does not support per-slot handover
    numbers, or shares its ID with another shard.
    """
    shards = {core.shard_name, core.get_shard_name(peer)}
    if len(shards) == 1:
        return False
    nodes = [member for member in core.members.values() if core.get_shard_name(member) in shards]
    if any(member.lacks_numbers for member in nodes):
        return False
    shards_of_owners = [core.get_shard_name(member) for member in nodes if member.owns_slots]
    return len(shards_of_owners) == len(set(shards_of_owners))


def _get_last_status(member: Member) -> HandoverStatus:
    """Return the slot handover status from the last trusted ping of `member`, or an empty status."""
    return member.handovers or NO_HANDOVERS


# Beginning a handover -------------------------------------------------------------------------------------------------


def may_hand_over(core: ClusterCore, bits: int, number: int) -> bool:
    """Return whether this node may start handing the slots in the bitmask `bits` over to a shard.

    It must own them, have all its shard's data, and be neither failing over nor handing them over already. The new handover
    `number` must exceed their current ones.
    """
    if not core.is_confirmed or core.is_failing_over:
        return False
    available = core.slotmap.bits(core.myself.id) & ~core.handovers.pending_bits
    if bits & ~available:
        return False
    return number <= MAX_NUMBER and all(part.number < number for part in core.handovers.table.select(bits))


def begin_handover(core: ClusterCore, bits: int, number: int, shard: str, now_ms: int, *, may_forget: bool = False) -> None:
    """Start handing the slots in the bitmask `bits` over to `shard`: stop their writes and notify this node's replicas.

    `number` is the slots' new handover number. `may_forget` means that losing the pending handover in a crash is harmless,
    so the save of nodes.conf is delayed.
    """
    assert may_hand_over(core, bits, number), "only the confirmed owner of a slot raises its number"
    core.handovers.pending.update(dict.fromkeys(make_records(bits, number, shard), now_ms))
    core.slotmap.news.receivers.update(replica.id for replica in core.myself.replicas)
    core.slotmap.version += 1
    if may_forget:
        pacing.save_later(core, now_ms)
    else:
        core.outbox.mark_changed(update_state=False, durable=False)  # No other shard acts on it yet.


def _serve_requests(core: ClusterCore, sender: Member, requests: Sequence[Record], current: int, now_ms: int) -> None:
    """Serve the `requests` in which `sender` asks this primary to hand over empty slots or to cancel atomic migrations.

    A request with a handover number cancels the migration with that number, and any other asks for slots. Only the slots in
    the bitmask `current` are affected, for which both nodes have the same handover numbers.
    """
    # A sender that has just changed shard repeats its request when this node has learned that.
    requests = [request for request in requests if request.shard == core.get_shard_name(sender)]
    wanted = records_to_bits(request for request in requests if not request.number)
    if wanted and sender.is_primary:  # A replica may only cancel.
        _hand_over_empty_slots(core, sender, wanted & current, now_ms)
    for grant_number in sorted({request.number for request in requests if request.number}):
        undecided = core.handovers.table.list_news(request for request in requests if request.number == grant_number)
        _rule_out_grant(core, records_to_bits(undecided) & current, grant_number, now_ms)


def _hand_over_empty_slots(core: ClusterCore, target: Member, wanted: int, now_ms: int) -> None:
    """Start handing over the slots in the bitmask `wanted`, which `target` has asked for.

    Slots are skipped if they still have keys, belong or are migrating to another node, or are being handed over already.
    """
    slotmap = core.slotmap
    state = core.handovers
    bits = slots_to_bits(slot for slot in bits_to_slots(wanted & ~state.pending_bits) if _can_give_slot(core, slot, target))
    if not bits or not core.is_confirmed:
        return
    core.assign_slots(bits & ~slotmap.bits(core.myself.id), core.myself)  # After DELSLOTS, no other node could.
    number = state.table.choose_number(bits, is_grant=False)
    if may_hand_over(core, bits, number):
        # The saved mark keeps sending new keys to the target, which asks until it has the slots.
        are_all_marked = not bits & ~slotmap.migrating_to(target.id)
        begin_handover(core, bits, number, core.get_shard_name(target), now_ms, may_forget=are_all_marked)


def _can_give_slot(core: ClusterCore, slot: int, target: Member) -> bool:
    """Return whether `slot` is this node's or unassigned, is not migrating to any node but `target`, and has no keys."""
    if core.slotmap.owner_of(slot) not in (core.myself.id, None):
        return False
    if core.slotmap.migrating.get(slot, target.id) != target.id:
        return False
    return core.is_slot_idle(slot)


def _rule_out_grant(core: ClusterCore, bits: int, grant_number: int, now_ms: int) -> None:
    """Make sure that a cancelled atomic migration can never move the slots in the bitmask `bits`.

    The migration has the handover number `grant_number`, and the highest number decides a slot's owner. So this node hands
    the slots to its own shard under the next number. Slots that it does not own, or that have a pending handover, are left
    alone.
    """
    bits &= core.slotmap.bits(core.myself.id) & ~core.handovers.pending_bits
    if bits and may_hand_over(core, bits, grant_number + 1):
        begin_handover(core, bits, grant_number + 1, core.shard_name, now_ms)


# Committing a handover ------------------------------------------------------------------------------------------------


def commit_if_ready(core: ClusterCore, now_ms: int) -> None:
    """Commit each pending handover that all electable replicas of this primary have acknowledged.

    A handover that only unreachable replicas lack is offered to the voters instead (`_may_skip`). If no other voter could
    accept an offer, it is committed too. Nothing is committed or offered unless `_may_commit` is true, or while the target
    shard is in doubt (`_is_target_undecided`). A handover that another node has committed waits for neither replicas nor
    target.
    """
    state = core.handovers
    previous_offers, state.offers = state.offers, ()
    if not _may_commit(core, now_ms):
        return
    ready, skipping = _classify_pending(core, now_ms)
    if not _has_voter_for_offers(core):
        ready += skipping
    elif skipping:
        _offer(core, skipping, previous_offers)
    if ready:
        _commit(core, ready, now_ms)


def _may_commit(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this primary may commit slot handovers, because no other node can be leading its shard.

    It needs a valid lease and all its shard's data, and must not be waiting for its predecessor or a sync epoch.
    """
    if lease.has_expired(core, now_ms) or core.lease.revalidating_since_ms:
        return False
    if core.succession.former_primary or core.sync.stage is SyncStage.PENDING or core.sync.inheritance is not None:
        return False
    return core.is_confirmed


def _classify_pending(core: ClusterCore, now_ms: int) -> tuple[list[Record], list[Record]]:
    """Return (ready to commit, done waiting for replicas): the pending slot handovers that can proceed.

    The handovers in the second list still lack a replica's acknowledgement, but need not wait for it any longer
    (`_may_skip`).
    """
    state = core.handovers
    uninformed = _find_uninformed_replicas(core, now_ms)
    undecided_shards = {shard for shard in {record.shard for record in state.pending} if _is_target_undecided(core, shard)}
    ready, skipping = list[Record](), list[Record]()
    for record, since_ms in state.pending.items():
        is_waiting = record in uninformed or record.shard in undecided_shards
        is_committed_elsewhere = not state.table.list_news([record])
        if not is_waiting or is_committed_elsewhere:
            ready.append(record)
        if is_waiting and record.shard not in undecided_shards and _may_skip(core, uninformed[record], since_ms, now_ms):
            skipping.append(record)
    return ready, sorted(skipping)


def _has_voter_for_offers(core: ClusterCore) -> bool:
    """Return whether another voter supports numbered slot handovers, and so could commit one on this node's behalf."""
    return any(not voter.lacks_numbers for voter in lease.other_voters(core))


def _offer(core: ClusterCore, records: list[Record], previous_offers: Sequence[Record]) -> None:
    """Ask the voters to commit the pending slot handovers `records` on this primary's behalf.

    No extra message is sent if all of them are among the `previous_offers`.
    """
    core.handovers.offers = tuple(records)
    if not set(records) <= set(previous_offers):
        core.slotmap.news.receivers.update(set(core.slotmap.owners()) - {core.myself.id})
        core.outbox.mark_changed(update_state=False)


def _commit(core: ClusterCore, records: list[Record], now_ms: int) -> None:
    """Make the pending slot handovers `records` final, giving their slots to the target shards.

    Also requests a save of nodes.conf and an announcement to the other nodes.
    """
    slotmap = core.slotmap
    _apply_records(core, _select_newer_records(core, _mask_departed(core, records), slotmap.bits(core.myself.id)), now_ms)
    for record in records:
        core.handovers.pending.pop(record, None)
        if (target := core.find_shard_primary(record.shard)) is not None:
            slotmap.news.receivers.add(target.id)
    if any(map(is_grant, records)):  # Only key-by-key moves come in numbers that are worth combining.
        slotmap.news.announced_ms = 0
    slotmap.news.is_unannounced = True
    slotmap.version += 1
    core.outbox.mark_changed()


def _is_target_undecided(core: ClusterCore, shard: str) -> bool:
    """Return whether it is unclear if `shard`, the target of a slot handover, is still in the cluster.

    That is the case if this node knows no primary of the shard, but some node may belong to the shard, or a live voter has
    other handover records.
    """
    if core.find_shard_primary(shard) is not None:
        return False
    numbered = [member for member in core.gossip.members.others() if not member.lacks_numbers]
    if any(member.shard_id in (None, shard) for member in numbered):
        return True
    live_voters = [member for member in numbered if member.is_owner_or_voter and not member.is_failed]
    return any(_get_last_status(voter).digest != core.handovers.digest for voter in live_voters)


def find_bits_of_unknown_shards(core: ClusterCore) -> int:
    """Return the bitmask of the slots whose pending handover is to a shard of which this node knows no primary."""
    return records_to_bits(record for record in core.handovers.pending if core.find_shard_primary(record.shard) is None)


def _find_uninformed_replicas(core: ClusterCore, now_ms: int) -> dict[Record, list[Member]]:
    """Return, for each pending handover, the replicas that could replace this primary and have not acknowledged it.

    A handover that all such replicas have acknowledged is left out.
    """
    uninformed: dict[Record, list[Member]] = {}
    for replica in _list_possible_successors(core, now_ms):
        if replica.lacks_numbers:
            continue
        for record in core.handovers.pending.keys() - _get_last_status(replica).pending:
            uninformed.setdefault(record, []).append(replica)
    return uninformed


def _list_possible_successors(core: ClusterCore, now_ms: int) -> Sequence[Member]:
    """Return the replicas that could be elected in place of this primary."""
    if core.sync.stage is SyncStage.ACTIVE:
        return [core.members[node] for node in core.sync.counted if node in core.members]
    return write_confirmation.failover_candidates(core, now_ms)


def _may_skip(core: ClusterCore, replicas: list[Member], since_ms: int, now_ms: int) -> bool:
    """Return whether a slot handover begun at `since_ms` may proceed although `replicas` have not acknowledged it.

    In a synchronous shard it never may. Otherwise the replicas must be disconnected or have had `REPLICA_WAIT_MS` to
    answer, and a majority must have answered a later ping. This function sends those pings if necessary.

    The handover is then only *offered* to the voters, and the first that accepts commits it. Voters send their records
    before their votes (`voting.py`), so a skipped replica learns of the handover before it can serve the slot.
    """
    if core.sync.stage is SyncStage.ACTIVE:
        return False
    has_waited = now_ms - since_ms >= REPLICA_WAIT_MS
    if not has_waited and any(replica.link is not None and replica.link.opened for replica in replicas):
        return False
    unreachable_since_ms = since_ms + REPLICA_WAIT_MS if has_waited else since_ms
    if not lease.is_needed(core) or lease.majority_acked_ms(core) >= unreachable_since_ms:
        return True
    lease.ping_voters(core, now_ms, acked_since_ms=unreachable_since_ms, max_wait_ms=write_confirmation.window_ms(core))
    return False


# Sending the status ---------------------------------------------------------------------------------------------------


def build_status(
    core: ClusterCore, receiver: Member | None, known_digest: int | None, *, is_notice: bool = False
) -> HandoverStatus:
    """Build the `HandoverStatus` for a ping to `receiver`: this node's slot handovers in progress, and a checksum.

    The checksum covers the slots' handover numbers. `known_digest` is the receiver's checksum, or None if unknown. The full
    table of handover records is included only if the two are known to differ.
    """
    state = core.handovers
    is_busy = bool(state.pending) or state.has_requests
    if not state.digest and not is_busy:
        return NO_HANDOVERS
    if is_notice and receiver is not None and _get_last_status(receiver).digest == state.digest:
        known_digest = None  # If the receiver has restarted with older numbers since, it answers.
    records = () if known_digest in (None, state.digest) else _mask_departed(core, state.table.records)
    if not is_busy:
        return HandoverStatus(state.digest, records, is_notice=is_notice)
    requests = () if receiver is None else _list_requests(core, receiver)
    return HandoverStatus(state.digest, records, _list_pending(core, receiver), requests, _list_offers(core), is_notice)


def _list_pending(core: ClusterCore, receiver: Member | None) -> tuple[Record, ...]:
    """Return the pending slot handovers to report to `receiver`. Only a primary and its replicas exchange them."""
    is_in_shard = receiver is None or receiver.primary is core.myself or receiver is core.myself.primary
    return tuple(sorted(core.handovers.pending)) if is_in_shard else ()


def _list_offers(core: ClusterCore) -> tuple[Record, ...]:
    """Return the pending slot handovers that this primary has asked the voters to commit on its behalf."""
    state = core.handovers
    if not state.offers or not core.myself.is_primary:
        return ()
    return _mask_departed(core, sorted(state.pending.keys() & state.offers))


def _mask_departed(core: ClusterCore, records: Iterable[Record]) -> tuple[Record, ...]:
    """Return the handover `records`, replacing the name of each shard that has left the cluster with `NO_SHARD`."""
    shards = set(map(core.get_shard_name, core.members.values()))
    return tuple([each if each.shard in shards else each._replace(shard=NO_SHARD) for each in records])


def _list_requests(core: ClusterCore, owner: Member) -> tuple[Record, ...]:
    """Return this node's requests that `owner` cancel an atomic migration or hand over slots, as handover records.

    A slot whose migration is still being cancelled is not asked for yet.
    """
    state = core.handovers
    if not state.has_requests:
        return ()
    requests: list[Record] = []
    bits = core.slotmap.bits(owner.id)
    for cancelled in state.cancelling.values():
        requests += make_records(cancelled.bits & bits, cancelled.number, core.shard_name)
        bits &= ~cancelled.bits
    requests += make_records(state.wanted & bits, 0, core.shard_name)
    return tuple(sorted(requests))


def send_requests(core: ClusterCore) -> None:
    """Queue a status message to each owner that this node is asking to hand over slots or cancel a migration.

    Called on every tick, so that the requests are repeated until they are answered.
    """
    slotmap = core.slotmap
    if core.handovers.has_requests:
        slotmap.news.receivers.update(node for node in slotmap.owners() if _list_requests(core, core.members[node]))


# Receiving a status ---------------------------------------------------------------------------------------------------


def merge_records(core: ClusterCore, sender: Member, status: HandoverStatus, now_ms: int) -> int:
    """Apply the handover records in the verified `status` of `sender` that are newer than this node's.

    Returns the bitmask of the slots for which both nodes are now known to have the same handover number.
    """
    state = core.handovers
    sender.handovers = HandoverStatus(status.digest, (), status.pending, status.requests, status.offers)
    if status.digest == state.digest:
        return ALL_SLOTS
    if status.digest and not status.records:
        return 0  # This node's numbers have changed since the sender last saw their digest.
    allowed = ~transfers.get_protected_bits(core, sender)
    other = set(status.records)
    _apply_records(core, _select_newer_records(core, other.difference(state.table.records), allowed), now_ms)
    if status.digest == state.digest:
        return ALL_SLOTS
    own = set(state.table.records)
    postponed = state.table.list_news(other - own)
    unknown_to_sender = HandoverTable(status.records).list_news(own - other)
    _keep_as_pending(core, postponed, allowed, now_ms)
    return ALL_SLOTS & ~records_to_bits(postponed + unknown_to_sender)


def _select_newer_records(core: ClusterCore, records: Iterable[Record], bits: int) -> list[Record]:
    """Return the slot handovers in `records` that are new to this node, restricted to the slot bitmask `bits`.

    A record is left out until this node knows a primary of its shard. Applying it earlier would leave its slots without an
    owner, so that an outdated claim could take them.
    """
    news = core.handovers.table.list_news(records)
    shards = {record.shard for record in news}
    known_shards = {shard for shard in shards if shard == NO_SHARD or core.find_shard_primary(shard) is not None}
    return restrict_records([record for record in news if record.shard in known_shards], bits)


def _keep_as_pending(core: ClusterCore, postponed: list[Record], allowed: int, now_ms: int) -> None:
    """On a replica, mark slots as being handed over if it cannot yet apply their handover records (`postponed`).

    Only its primary's slots in the bitmask `allowed` are affected. A replica that missed a handover may not know the target
    yet, but must not serve the slots if it is elected.
    """
    primary = core.myself.primary
    state = core.handovers
    if primary is not None:
        bits = core.slotmap.bits(primary.id) & allowed & ~state.pending_bits
        state.pending.update(dict.fromkeys(restrict_records(postponed, bits), now_ms))


def on_status(core: ClusterCore, sender: Member, status: HandoverStatus, current: int, now_ms: int) -> None:
    """Act on the slot handovers that `sender` reports in the `status` of its ping.

    A replica copies the pending handovers of its own primary. A primary handles the handovers that `sender` offers and its
    requests for slots. `current` is the bitmask of slots that `merge_records` returned for the same `status`.
    """
    if sender is core.myself.primary and sender.is_primary:
        _mirror_pending(core, sender, status.pending, current, now_ms)
    elif core.myself.is_primary and (status.requests or status.offers):
        _accept_offers(core, sender, status.offers, current, now_ms)
        _serve_requests(core, sender, status.requests, current, now_ms)


def _mirror_pending(core: ClusterCore, primary: Member, stated: Sequence[Record], current: int, now_ms: int) -> None:
    """Update this replica's copy of the slot handovers that its `primary` has begun but not committed.

    `stated` lists them as the primary reports them. Any new handover is saved and acknowledged.

    A handover that is no longer stated is dropped once its slots are in `current`, the bitmask of the slots for which both
    nodes have the same handover numbers.
    """
    state = core.handovers
    if not stated and not state.pending:
        return
    # The primary may have committed a handover whose record this node has had to leave for later.
    stated_bits = records_to_bits(stated)
    kept = [record for record in state.pending if record.bits & ~current and not record.bits & stated_bits]
    previous = state.pending
    pending = {record: previous.get(record, now_ms) for record in (*kept, *stated)}
    if pending == previous:
        return
    state.pending = pending
    begun, ended = pending.keys() - previous.keys(), previous.keys() - pending.keys()
    if begun:
        core.outbox.mark_changed(update_state=False)
        core.slotmap.news.receivers.add(primary.id)
    elif state.table.list_news(ended):  # One has ended without a commit.
        core.outbox.mark_changed(update_state=False, durable=False)
    else:
        pacing.save_later(core, now_ms)


def _accept_offers(core: ClusterCore, source: Member, offers: Sequence[Record], current: int, now_ms: int) -> None:
    """As a voter, commit the slot handovers in `offers` on behalf of `source`, the owner of those slots.

    Does nothing if this node has voted to replace `source`, or knows of a replacement. Only slots in the bitmask `current`,
    whose handover numbers both nodes agree on, are affected.
    """
    if not core.myself.is_voter or source.lease_blocked_until_ms:
        return
    if accepted := _select_newer_records(core, offers, core.slotmap.bits(source.id) & current):
        _apply_records(core, accepted, now_ms)
        core.outbox.mark_changed()  # No other voter may have the record.
        core.slotmap.news.receivers.add(source.id)


# Applying records -----------------------------------------------------------------------------------------------------


def apply_newer_records(core: ClusterCore, records: Iterable[Record], now_ms: int) -> None:
    """Reassign slots according to the committed handover `records`, where those are newer than this node's own."""
    _apply_records(core, _select_newer_records(core, records, ALL_SLOTS), now_ms)


def _apply_records(core: ClusterCore, records: list[Record], now_ms: int) -> None:
    """Store the slot handover `records`, and assign each one's slots to the primary of the shard that it names.

    The records must be newer than this node's.
    """
    bits_by_shard: dict[str, int] = {}
    for record in sorted(records):
        core.handovers.store(record)
        bits_by_shard[record.shard] = bits_by_shard.get(record.shard, 0) | record.bits
    bits_by_shard.pop(NO_SHARD, None)
    has_grant = any(map(is_grant, records))
    # Gains come first, so that no shard is taken to have lost its last slot.
    for shard in sorted(bits_by_shard, key=lambda shard: shard != core.shard_name):
        _give_to_shard(core, bits_by_shard[shard], shard, now_ms, has_grant=has_grant)


def _give_to_shard(core: ClusterCore, bits: int, shard: str, now_ms: int, *, has_grant: bool) -> None:
    """Assign the slots in the bitmask `bits` to the primary of `shard`, or unassign them if no primary is known.

    `has_grant` means that they move by an atomic migration. The nodes of both shards then save nodes.conf without delay.
    """
    owner = core.find_shard_primary(shard)
    if owner is None:
        transfers.transfer_slots(core, bits, None)
        return
    gained = bits & ~core.slotmap.bits(owner.id)
    if pacing.is_foreign_move(core, bits, owner):
        pacing.record_foreign_move(core, bits, owner, now_ms)
    elif not has_grant and pacing.is_expected_move(core, bits, owner):
        pacing.record_expected_move(core, bits, owner, now_ms)
    else:
        transfers.transfer_slots(core, bits, owner)
    if owner is not core.myself:  # This node may have missed an override, or a change of shard.
        core.slotmap.mark_unclaimed(bits)
    elif gained:
        _on_slots_received(core, gained, now_ms)


def return_slots(core: ClusterCore, primary: Member, former_shard: str, now_ms: int) -> None:
    """Take back from `primary` the slots that it was assigned only as the leader of `former_shard`, which it has left."""
    received = records_to_bits(record for record in core.handovers.table.records if record.shard == former_shard)
    if bits := received & core.slotmap.unclaimed_bits(primary.id):
        _give_to_shard(core, bits, former_shard, now_ms, has_grant=False)


def _on_slots_received(core: ClusterCore, bits: int, now_ms: int) -> None:
    """Schedule the announcement that the slots in the bitmask `bits` have been handed over to this primary.

    It also takes the highest config epoch, as soon as it may.
    """
    core.handovers.wanted &= ~bits
    core.slotmap.news.is_unannounced = True
    core.outbox.log(Level.VERBOSE, f"Received {bits.bit_count()} slot(s) by a handover")
    core.handovers.owes_epoch = True
    take_owed_epoch(core, now_ms)


def take_owed_epoch(core: ClusterCore, now_ms: int) -> None:
    """Take the highest config epoch, as Redis does, if this primary has received slots and may now raise its epoch.

    The handover itself does not need that epoch. But nodes without handover numbers believe only a higher one, and clients
    such as Valkey GLIDE scan a node again only if its epoch has changed.
    """
    if not core.handovers.owes_epoch or not epochs.may_bump(core, now_ms):
        return
    if any(voter.lacks_numbers for voter in core.list_voters()) and epochs.has_silent_replica(core, now_ms):
        return
    core.handovers.owes_epoch = False
    if epochs.bump_config_epoch_if_needed(core):
        core.slotmap.news.is_unannounced = True


def record_override(core: ClusterCore, bits: int, owner: Member) -> None:
    """Update the handover records of the slots `bits` to name the shard of `owner`, keeping their numbers.

    Call this when `owner` has won the slots without a handover, for example by a higher config epoch.
    """
    state = core.handovers
    shard = core.get_shard_name(owner)
    if not state.digest:
        return
    for part in state.table.select(bits):
        if part.number and part.shard != shard:
            state.store(part._replace(shard=shard))
