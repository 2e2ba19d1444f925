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

from __future__ import annotations

from collections.abc import Iterable, Sequence

from hashslot.cluster import epochs
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover import lease, write_confirmation
from hashslot.cluster.ownership import pacing, transfers
from hashslot.cluster.ownership.numbers import HandoverTable, make_records, records_to_bits
from hashslot.cluster.slotmap import ALL_SLOTS, bits_to_slots, slots_to_bits
from hashslot.gossip.handover_status import MAX_NUMBER, NO_HANDOVERS, HandoverStatus, Record
from hashslot.gossip.members import Member
from hashslot.gossip.sync_status import SyncStage

NO_SHARD = "0" * 40
"""Sent instead of a shard that has left the cluster. Such a record raises the number, and changes no owner."""
REPLICA_WAIT_MS = 1000
"""A connected replica that has not repeated a pending handover after this time counts as unreachable."""


def is_numbered_move(core: ClusterCore, peer: Member) -> bool:
    """Return whether slots move between this node's shard and that of `peer` by a handover.

    Otherwise they move as in Redis: one of the shards has a node without numbers, or shares its ID with another shard.
    """
    shards = (core.shard_name, core.get_shard_name(peer))
    if shards[0] == shards[1]:
        return False
    nodes = [member for member in core.members.values() if core.get_shard_name(member) in shards]
    voters = [core.get_shard_name(member) for member in nodes if member.is_voter]
    return len(voters) == len(set(voters)) and not any(member.lacks_numbers for member in nodes)


# The source -----------------------------------------------------------------------------------------------------------


def may_hand_over(core: ClusterCore, bits: int, number: int) -> bool:
    """Return whether this node may begin a handover of the slots `bits` under `number`."""
    state = core.handovers
    is_free = not bits & (state.pending_bits | ~core.slotmap.bits(core.myself.id))
    is_raised = all(part.number < number for part in state.table.select(bits)) and number <= MAX_NUMBER
    return is_free and is_raised and core.is_confirmed and not core.is_failing_over


def begin_handover(core: ClusterCore, bits: int, number: int, shard: str, now_ms: int, *, may_forget: bool = False) -> None:
    """Stop accepting writes to the slots `bits`, and send this primary's replicas their handover to `shard`.

    If this node `may_forget` the handover in a crash, it saves it only later, usually with the record.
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
    """Hand `sender` the empty slots that it asks for, and rule out the imports that it wants to cancel.

    `current` is the bitmask of the slots for which `sender` has this node's numbers.
    """
    slotmap, table = core.slotmap, core.handovers.table
    # A sender that has just changed shard repeats its request when this node has learned that.
    for asked in sorted({request.number for request in requests if request.shard == core.get_shard_name(sender)}):
        group = [request for request in requests if request.number == asked]
        bits = records_to_bits(table.list_news(group) if asked else group) & current & ~core.handovers.pending_bits
        if asked:  # A handover to its own shard raises the number above that of the grant.
            bits, number, receiver = bits & slotmap.bits(core.myself.id), asked + 1, core.shard_name
        else:
            slots = [slot for slot in bits_to_slots(bits) if slotmap.migrating.get(slot, sender.id) == sender.id]
            slots = [slot for slot in slots if slotmap.owner_of(slot) in (core.myself.id, None) and core.is_slot_idle(slot)]
            bits, receiver = slots_to_bits(slots) * core.is_confirmed, core.get_shard_name(sender)
            core.assign_slots(bits & ~slotmap.bits(core.myself.id), core.myself)  # After DELSLOTS, no other node could.
            number = bits and table.choose_number(bits, is_grant=False)
        if bits and may_hand_over(core, bits, number):
            # The saved mark keeps sending new keys to the sender, which asks until it has the slots.
            may_forget = not asked and not bits & ~slotmap.migrating_to(sender.id)
            begin_handover(core, bits, number, receiver, now_ms, may_forget=may_forget)


def commit_if_ready(core: ClusterCore, now_ms: int) -> None:
    """Commit those pending handovers of this primary that none of its successors can miss, and offer those that are due."""
    state, slotmap = core.handovers, core.slotmap
    offered, state.offers = set(state.offers), ()
    may_be_replaced = lease.has_expired(core, now_ms) or core.lease.revalidating_since_ms or not core.is_confirmed
    if may_be_replaced or core.succession.former_primary or core.sync.stage is SyncStage.PENDING:
        return
    missing = _find_uninformed_replicas(core, now_ms)
    undecided = {shard for shard in {each.shard for each in state.pending} if _is_target_undecided(core, shard)}
    waiting = {each for each in state.pending if each in missing or each.shard in undecided}
    ready = [each for each in state.pending if each not in waiting or not state.table.list_news([each])]
    due = sorted(each for each in waiting if each.shard not in undecided)
    due = [each for each in due if _may_skip(core, missing[each], state.pending[each], now_ms)]
    if all(voter.lacks_numbers for voter in lease.other_voters(core)):
        ready += due
    elif due:
        state.offers = tuple(due)
        if not offered.issuperset(due):
            slotmap.news.receivers.update(set(slotmap.owners()) - {core.myself.id})
            core.outbox.mark_changed(update_state=False)
    if not ready:
        return
    _apply_records(core, _select_news(core, _mask_departed(core, ready), slotmap.bits(core.myself.id)), now_ms)
    for record in ready:
        state.pending.pop(record, None)
        if record.number % 2:  # Only key-by-key moves come in numbers that are worth combining.
            slotmap.news.announced_ms = 0
    targets = map(core.find_shard_primary, {record.shard for record in ready})
    slotmap.news.receivers.update(target.id for target in targets if target is not None)
    slotmap.news.is_unannounced = True
    slotmap.version += 1
    core.outbox.mark_changed()


def _is_target_undecided(core: ClusterCore, shard: str) -> bool:
    """Return whether this node knows no primary of `shard`, but cannot be sure that the shard has left the cluster.

    It cannot be sure while some node may belong to the shard, or a live voter has other handover records.
    """
    return not core.find_shard_primary(shard) and any(
        each.shard_id in (None, shard)
        or (each.is_voter and not each.is_failed and (each.handovers or NO_HANDOVERS).digest != core.handovers.digest)
        for each in core.gossip.members.others()
        if not each.lacks_numbers
    )


def _find_uninformed_replicas(core: ClusterCore, now_ms: int) -> dict[Record, list[Member]]:
    """Return, for each pending handover, the replicas that could replace this primary and have not acknowledged it.

    A handover that all such replicas have acknowledged is left out.
    """
    replicas, missing = write_confirmation.failover_candidates(core, now_ms), dict[Record, list[Member]]()
    if core.sync.stage is SyncStage.ACTIVE:
        replicas = [core.members[node] for node in core.sync.counted if node in core.members]
    for replica in replicas:
        for record in (
            () if replica.lacks_numbers else core.handovers.pending.keys() - (replica.handovers or NO_HANDOVERS).pending
        ):
            missing.setdefault(record, []).append(replica)
    return missing


def _may_skip(core: ClusterCore, replicas: list[Member], since_ms: int, now_ms: int) -> bool:
    """Return whether a handover that has been pending `since_ms` may go on without `replicas`, which do not know of it.

    In the default mode it may if they are unreachable, and a majority has answered since. This node then only *offers*
    it to the voters, and the first that accepts commits it. A record that only the source knew would take the slot from its
    successor at any later time, whereas voters send theirs before their votes (`voting.py`).
    """
    if any(each.link is not None and each.link.opened for each in replicas) or now_ms - since_ms >= REPLICA_WAIT_MS:
        since_ms += REPLICA_WAIT_MS
    if core.sync.stage is SyncStage.ACTIVE or now_ms < since_ms:
        return False
    if not lease.is_needed(core) or lease.majority_acked_ms(core) >= since_ms:
        return True
    lease.ping_voters(core, now_ms, acked_since_ms=since_ms, max_wait_ms=write_confirmation.window_ms(core))
    return False


# All nodes ------------------------------------------------------------------------------------------------------------


def build_status(
    core: ClusterCore, receiver: Member | None, known_digest: int | None, *, is_notice: bool = False
) -> HandoverStatus:
    """Return this node's status for `receiver`. It has all records, unless `known_digest` is None or equals this node's."""
    state, myself = core.handovers, core.myself
    if not (state.digest or state.pending or state.wanted or state.cancelling):
        return NO_HANDOVERS
    if is_notice and receiver is not None and (receiver.handovers or NO_HANDOVERS).digest == state.digest:
        known_digest = None  # If the receiver has restarted with older numbers since, it answers.
    records = () if known_digest in (None, state.digest) else _mask_departed(core, state.table.records)
    if not (state.pending or state.wanted or state.cancelling):
        return HandoverStatus(state.digest, records, is_notice=is_notice)
    is_in_shard = receiver is None or receiver.primary is myself or receiver is myself.primary
    pending, offers = tuple(sorted(state.pending)), state.offers
    offers = offers and _mask_departed(core, sorted(state.pending.keys() & offers))
    requests = () if receiver is None or not (state.wanted or state.cancelling) else _list_requests(core, receiver)
    return HandoverStatus(state.digest, records, pending * is_in_shard, requests, offers * myself.is_primary, is_notice)


def _mask_departed(core: ClusterCore, records: Iterable[Record]) -> tuple[Record, ...]:
    """Return `records`, with `NO_SHARD` for each shard that has no member."""
    shards = set(map(core.get_shard_name, core.members.values()))
    return tuple([each if each.shard in shards else each._replace(shard=NO_SHARD) for each in records])


def _select_news(core: ClusterCore, records: Iterable[Record], bits: int) -> list[Record]:
    """Return the parts of `records` that concern the slots `bits`, and are newer than this node's.

    A record of an unknown shard is left for later, because its slots would be free for an outdated claim.
    """
    news = core.handovers.table.list_news(records)
    known = {NO_SHARD, *(shard for shard in {record.shard for record in news} if core.find_shard_primary(shard))}
    return [part for each in news if each.shard in known for part in make_records(each.bits & bits, *each[2:])]


def _list_requests(core: ClusterCore, owner: Member) -> tuple[Record, ...]:
    """Return what this node asks of `owner`. A slot's import is cancelled before the slot is asked for."""
    state, bits, requests = core.handovers, core.slotmap.bits(owner.id), list[Record]()
    for cancelled in state.cancelling.values():
        requests += make_records(cancelled.bits & bits, cancelled.number, core.shard_name)
        bits &= ~cancelled.bits
    return tuple(sorted(requests + make_records(state.wanted & bits, 0, core.shard_name)))


def send_requests(core: ClusterCore) -> None:
    """Have this node's requests sent to the owners of their slots. Called again on every tick, until they are served."""
    state, slotmap = core.handovers, core.slotmap
    if state.wanted or state.cancelling:
        slotmap.news.receivers.update(node for node in slotmap.owners() if _list_requests(core, core.members[node]))


def merge_records(core: ClusterCore, sender: Member, status: HandoverStatus, now_ms: int) -> int:
    """Apply the newer records in the verified `status`. Return the bitmask of the slots for which `sender` is up to date."""
    state = core.handovers
    sender.handovers = HandoverStatus(status.digest, (), status.pending, status.requests, status.offers)
    if status.digest == state.digest:
        return ALL_SLOTS
    if status.digest and not status.records:
        return 0  # This node's numbers have changed since the sender last saw their digest.
    allowed = ~transfers.get_protected_bits(core, sender)
    _apply_records(core, _select_news(core, set(status.records).difference(state.table.records), allowed), now_ms)
    if status.digest == state.digest:
        return ALL_SLOTS
    own, other = set(state.table.records), set(status.records)
    # A skipped replica may not know the target yet. It must not serve those slots if it is elected.
    bits = core.slotmap.bits(core.myself.primary.id) & allowed & ~state.pending_bits if core.myself.primary else 0
    for each in state.table.list_news(other - own):
        state.pending.update(dict.fromkeys(make_records(each.bits & bits, *each[2:]), now_ms))
    differing = HandoverTable(status.records).list_news(own - other) + state.table.list_news(other - own)
    return ALL_SLOTS & ~records_to_bits(differing)


def on_status(core: ClusterCore, sender: Member, status: HandoverStatus, current: int, now_ms: int) -> None:
    """Save the pending handovers of this replica's primary, or serve the requests and offers of another shard.

    `current` is the result of `merge_records` for the same `status`.
    """
    state = core.handovers
    if sender is core.myself.primary and sender.is_primary and (status.pending or state.pending):
        # The primary may have committed a handover whose record this node has had to leave for later.
        stated = records_to_bits(status.pending)
        kept = [each for each in state.pending if each.bits & ~current and not each.bits & stated]
        pending = {each: state.pending.get(each, now_ms) for each in (*kept, *status.pending)}
        if pending != state.pending:
            is_new, ended = bool(pending.keys() - state.pending.keys()), state.pending.keys() - pending.keys()
            state.pending = pending
            if is_new:
                core.outbox.mark_changed(update_state=False)
                core.slotmap.news.receivers.add(sender.id)
            elif not state.table.list_news(ended):  # All of them have been committed.
                pacing.save_later(core, now_ms)
            else:
                core.outbox.mark_changed(update_state=False, durable=False)
    elif (status.requests or status.offers) and core.myself.is_primary:
        # A voter that has voted for a successor of the sender, or knows of one, accepts nothing.
        owned = core.slotmap.bits(sender.id) & current * (core.myself.is_voter and not sender.lease_blocked_until_ms)
        if offers := _select_news(core, status.offers, owned):
            _apply_records(core, offers, now_ms)
            core.outbox.mark_changed()  # No other voter may have the record.
            core.slotmap.news.receivers.add(sender.id)
        requests = [each for each in status.requests if each.number or sender.is_primary]  # A replica may only cancel.
        _serve_requests(core, sender, requests, current, now_ms)


def _apply_records(core: ClusterCore, records: list[Record], now_ms: int) -> None:
    """Store `records`, which are newer than this node's, and give their slots to the primaries of their shards."""
    state, slotmap, myself = core.handovers, core.slotmap, core.myself
    bits_by_shard: dict[str, int] = {}
    for record in sorted(records):
        state.store(record)
        bits_by_shard[record.shard] = bits_by_shard.get(record.shard, 0) | record.bits
    bits_by_shard.pop(NO_SHARD, None)
    has_grant = any(record.number % 2 for record in records)
    # Gains come first, so that no shard is taken to have lost its last slot.
    for shard, bits in sorted(bits_by_shard.items(), key=lambda item: item[0] != core.shard_name):
        owner = core.find_shard_primary(shard)
        gained = bits & ~slotmap.bits(myself.id) if owner is myself else 0
        if owner is not None and pacing.is_foreign_move(core, bits, owner):
            pacing.record_foreign_move(core, bits, owner, now_ms)
        elif owner is not None and not has_grant and pacing.is_expected_move(core, bits, owner):
            pacing.record_expected_move(core, bits, owner, now_ms)
        else:
            transfers.transfer_slots(core, bits, owner)
        if owner is not None and owner is not myself:  # This node may have missed an override, or a change of shard.
            slotmap.unclaimed |= bits
        if gained:
            _on_slots_received(core, gained, now_ms)


def _on_slots_received(core: ClusterCore, bits: int, now_ms: int) -> None:
    """Announce the slots `bits` that this primary has received. Nodes without numbers believe only a higher config epoch."""
    core.handovers.wanted &= ~bits
    core.slotmap.news.is_unannounced = True
    core.outbox.log(Level.VERBOSE, f"Received {bits.bit_count()} slot(s) by a handover")
    if any(member.lacks_numbers for member in core.members.values()) and epochs.may_bump(core, now_ms):
        epochs.bump_config_epoch_if_needed(core)


def record_override(core: ClusterCore, bits: int, owner: Member) -> None:
    """Name the shard of `owner` in the records of the slots `bits`, which it has won without a handover."""
    state, shard = core.handovers, core.get_shard_name(owner)
    for part in state.table.select(bits) if state.digest else ():
        if part.number and part.shard != shard:
            state.store(part._replace(shard=shard))
