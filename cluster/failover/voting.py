"""The voter's side of a failover: decide whether to vote for a replica. The vote is on disk before it is sent.

These are Redis's rules (`clusterSendFailoverAuthIfNeeded`), with the following additions:

- A request must name the primary that this node knows the replica to have. Otherwise the vote would be judged against
  one primary and replace another, whose lease was never checked.
- A failed primary may still hold a lease (`lease.py`) if this node answered one of its PINGs less than a node timeout
  ago. Until that time has passed, none of its replicas gets this node's vote, even if other nodes consider the primary
  failed. (Failure reports last two node timeouts, and some reporters may have heard from the primary since.) From the
  vote on, this node does not answer the old primary for at least a node timeout. A newly elected voter assumes that it
  answered every member when it took over, because its predecessor may have.
- A vote is binding until its outcome is known, even across a restart. The replica may have won and served writes, and
  then been suspended or partitioned before any node heard of it. So this node neither answers the old primary nor
  counts its answers until the replica reports that it has won, or answers too late to still win, or has restarted without
  winning, or the primary has a higher epoch than the vote. If none of that happens within `restarts.max_wait_ms`, the old
  primary may serve the data it has.
- While the candidate may have a majority beyond a partition (`hidden_majority.py`), the vote binds without a time limit,
  and this node votes for no other replica and renews no lease.
- A primary that no majority has answered for two node timeouts votes only on its own replacement, unless all its replicas
  still follow it. Otherwise a successor may have been elected, and would vote as well.
- Replicas record vote requests. A replica that replaces a voter is bound by the votes that this voter may have granted.
- A replica gets no vote while this node knows of a live sibling with more data. That sibling will request votes itself.
  The refusal ends `grace_period_ms` after the failure in case the sibling never wins, since losing some data is better
  than leaving slots without an owner. If the primary has not failed but restarted with less data, the refusal lasts
  while the sibling requests votes.
- A replica that got this node's vote may get it again at once in a later epoch. Redis waits two node timeouts so that a
  winner can announce itself first, which is pointless when the same candidate asks again.
- A replica that repeats its request in the same epoch is sent the same vote again, as the first may have been lost.
- A replica that replaces a primary that restarted with less data need not wait for that primary's lease to expire. The
  vote still stops its renewal, and the winner waits before it serves (`succession.py`).
- A restarted primary votes for the successor that it has named (`restarts.py`), although it has not failed.
- A vote is preceded by this node's handover numbers, so that the winner serves no slot that its shard has handed over.
- In a synchronous shard, only a member of the in-sync set gets a vote. Any other would fail the fence (`sync_epochs.py`).
"""

from msgspec.structs import replace

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover import copies, hidden_majority, lease, lease_lengths, restarts
from hashslot.cluster.failover.failover_state import Vote
from hashslot.cluster.ownership import claims
from hashslot.cluster.slotmap import bits_to_slots
from hashslot.cluster.startup.saved_state import SavedVote
from hashslot.cluster.synchronous import sync_queries
from hashslot.gossip import inbound
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import FAIL, NOFAILOVER, PFAIL, BusLink, Member
from hashslot.gossip.messages import BusHeader, FailoverAuthAck, MessageFlag

VOTE_TIMEOUTS = 2
"""After a vote, no other replica of the same primary gets one for this many node timeouts."""
GRACE_TIMEOUTS = 2
MIN_GRACE_MS = 3000
EXTENSION_MS = 1000
"""A vote still binds for this long after a hidden majority is ruled out, so that the candidate can reconnect."""
_NOT_STANDING = int(MessageFlag.NOT_STANDING)


def grace_period_ms(timeout_ms: int) -> int:
    """Return how long after a primary's failure only its replica with the most data can get votes.

    This is twice the node timeout `timeout_ms`, and at least 3 s.
    """
    return max(GRACE_TIMEOUTS * timeout_ms, MIN_GRACE_MS)


def vote_validity_ms(core: ClusterCore, is_manual: bool) -> int:
    """Return how long a failover vote stays valid after it was first requested.

    This is the manual failover timeout if `is_manual`, and otherwise the node timeout.

    For at least this long, a voter does not renew the old primary's lease, and a primary that paused for a manual
    failover accepts no writes.
    """
    return core.settings.manual_failover_timeout_ms if is_manual else core.settings.node_timeout_ms


def on_vote_request(core: ClusterCore, candidate: Member, header: BusHeader, link: BusLink, now_ms: int) -> None:
    """Vote for the replica `candidate`, whose FAILOVER_AUTH_REQUEST arrived on `link`, or log why the vote is denied.

    Only a voter votes. A replica just remembers the request, because its own primary may have granted
    the vote.
    """
    core.rival_election_epoch = max(core.rival_election_epoch, header.current_epoch)
    core.election.is_contested |= header.current_epoch == core.election.epoch
    candidate.vote_requested_ms = now_ms
    if not core.myself.is_voter:
        _record_request_as_replica(core, candidate, header, now_ms)
        return
    if _has_voted_for(core, candidate, header):
        _send_vote(core, candidate, link)
        return
    reason = _denial_reason(core, candidate, header, now_ms)
    if reason:
        core.outbox.log(Level.WARNING, f"Failover auth denied to {candidate.display_name}: {reason}")
        return
    primary = candidate.primary
    assert primary is not None, "a candidate without a primary was not refused"
    is_manual = _is_manual_failover(header)
    expires_ms = now_ms + vote_validity_ms(core, is_manual)
    is_handover = is_manual and primary is core.myself
    core.votes[primary.id] = Vote(candidate.id, now_ms, core.current_epoch, expires_ms, is_handover)
    if not is_handover:  # A primary that paused for a manual failover has its own timeout.
        block_lease(core, primary, now_ms)
    assert core.last_vote_epoch < core.current_epoch, "a voter votes once per epoch"
    core.last_vote_epoch = core.current_epoch
    core.outbox.mark_changed(update_state=False)
    core.outbox.log(Level.NOTICE, f"Failover auth granted to {candidate.display_name} for epoch {core.current_epoch}")
    _send_vote(core, candidate, link)


def _is_manual_failover(header: BusHeader) -> bool:
    """Return whether the vote request with this `header` is for a manual failover."""
    return bool(header.message_flags & MessageFlag.FORCE_VOTE) and not header.message_flags & MessageFlag.RECOVERING


def _record_request_as_replica(core: ClusterCore, candidate: Member, header: BusHeader, now_ms: int) -> None:
    """If this node is a replica, remember that `candidate`, from another shard, has requested failover votes.

    This replica's primary may grant the vote. If this replica is later promoted, it must honour that vote as its own.
    The request is stored in `core.inherited_votes`.
    """
    # Use the primary named in the request. The voter may know of a role change that this node has missed.
    primary = None if header.primary is None else core.members.get(header.primary)
    if core.myself.is_replica and primary is not None and primary is not core.myself.primary:
        expires_ms = now_ms + vote_validity_ms(core, _is_manual_failover(header))
        core.inherited_votes[primary.id] = Vote(candidate.id, 0, header.current_epoch, expires_ms)


def inherit_votes(core: ClusterCore, now_ms: int) -> None:
    """On a just-promoted replica, take over the failover votes that its former primary may have cast in other shards.

    For each vote whose outcome is still unknown, this node stops answering the pings of the primary being voted out, so
    that the lease of that primary is not renewed.
    """
    longest_ms = restarts.max_wait_ms(core.settings.node_timeout_ms)
    for node, vote in core.inherited_votes.items():
        primary = core.members.get(node)
        candidate = core.members.get(vote.candidate)
        if primary is None or candidate is None or now_ms > vote.expires_ms + longest_ms:
            continue
        if not _is_outcome_known(candidate, vote) and primary.config_epoch <= vote.epoch:
            core.votes[node] = vote
            block_lease(core, primary, now_ms)
    core.inherited_votes.clear()


def restore_vote(core: ClusterCore, primary: Member, vote: SavedVote, now_ms: int) -> None:
    """After a restart, restore this node's saved `vote` for a replica to replace `primary`.

    Until the outcome is known, this node again ignores the pings of `primary`, so that its lease is not renewed.
    """
    expires_ms = now_ms + max(vote_validity_ms(core, is_manual) for is_manual in (False, True))
    core.votes[primary.id] = Vote(vote.candidate, 0, vote.epoch, expires_ms)  # With time 0, it delays no other candidate.
    block_lease(core, primary, now_ms)
    core.lease.withholds_leases = True  # No member has answered yet. The first tick decides.


def votes_to_save(core: ClusterCore) -> dict[NodeId, SavedVote]:
    """Return this node's failover votes with an unknown outcome, for nodes.conf, keyed by the primary to be replaced.

    A primary that has agreed to a manual failover is saved as having voted for its replica in epoch 0, since the
    actual request is still to come.
    """
    saved = {
        node: SavedVote(vote.candidate, vote.epoch)
        for node, vote in core.votes.items()
        if core.members[node].lease_blocked_until_ms or (vote.is_handover and core.myself.is_owner_or_voter)
    }
    if core.manual_failover.replica is not None:
        saved[core.myself.id] = SavedVote(core.manual_failover.replica, 0)
    return saved


def block_lease(core: ClusterCore, primary: Member, now_ms: int) -> None:
    """Stop answering the pings of `primary`, which this node has voted to replace, so that its lease is not renewed.

    This lasts until the election's outcome is known, or for `restarts.max_wait_ms` unless `tick` extends it.
    """
    lease_ms = max(core.settings.node_timeout_ms, lease_lengths.find_end_ms(core, primary) - now_ms)
    primary.lease_blocked_until_ms = now_ms + restarts.max_wait_ms(lease_ms)
    core.outbox.needs_state_update = core.outbox.needs_state_update or primary is core.myself


def record_lost_election(core: ClusterCore, sender: Member, header: BusHeader) -> None:
    """Mark the votes for `sender` as lost if the trusted `header` of its ping shows that it can no longer win with them.

    A restarted replica sets NOT_STANDING while it has neither an election nor a manual failover. It saves an election's
    epoch before it requests votes, and its victory before it serves. So if it has reached the epoch of a vote and still
    follows the same primary, that election is over. Without this, a cluster that was stopped during a failover would wait
    for the votes to expire after its restart.
    """
    if header.primary is None or not int(header.message_flags) & _NOT_STANDING:
        return
    for votes in (core.votes, core.inherited_votes):
        vote = votes.get(header.primary)
        if vote is not None and vote.candidate == sender.id and header.current_epoch >= vote.epoch:
            votes[header.primary] = replace(vote, is_lost=True)


def resolve_votes(core: ClusterCore, sender: Member, now_ms: int) -> None:
    """Resume answering the pings of a primary that this node voted to replace, if the election is now known to be over.

    Called after a trusted ping from `sender`. If `sender` is the candidate and has won or can no longer win, answers
    resume at once. If `sender` is the old primary and has a config epoch above the vote's, they resume within one node
    timeout.
    """
    for node, vote in core.votes.items():
        primary = core.members[node]
        if not primary.lease_blocked_until_ms:
            continue
        if sender is primary and sender.config_epoch > vote.epoch:
            # If the candidate has won, its lease may rest on this node's last answer to it.
            candidate = core.members.get(vote.candidate)
            answered_ms = vote.granted_ms if candidate is None else max(vote.granted_ms, candidate.last_pong_sent_ms)
            primary.lease_blocked_until_ms = min(primary.lease_blocked_until_ms, answered_ms + core.honoured_lease_ms)
        elif sender.id == vote.candidate and _is_outcome_known(sender, vote):
            _unblock_lease(core, primary, now_ms)


def _is_outcome_known(candidate: Member, vote: Vote) -> bool:
    """Return whether the election in which `candidate` got `vote` is known to be over.

    It is if the candidate has announced that it won or lost, or has answered a ping sent after the vote expired.
    """
    has_won = candidate.is_primary and candidate.config_epoch >= vote.epoch
    return has_won or vote.is_lost or candidate.acked_ping_ms > vote.expires_ms


def tick(core: ClusterCore, now_ms: int) -> None:
    """Resume answering each primary that this node voted to replace, once the wait for the outcome has timed out."""
    _extend_open_votes(core, now_ms)
    _end_handover_if_over(core, now_ms)
    _update_lease_withholding(core, now_ms)
    for node in core.votes:
        primary = core.members[node]
        if primary.lease_blocked_until_ms and now_ms >= primary.lease_blocked_until_ms:
            _unblock_lease(core, primary, now_ms)


def _list_maybe_replaced(core: ClusterCore, now_ms: int) -> list[Member]:
    """Return the voters that this node has voted to replace, in elections whose outcome it still waits for."""
    primaries = (core.members[node] for node in core.votes)
    return [primary for primary in primaries if primary.is_voter and _is_vote_open(core, primary, now_ms)]


def _is_vote_open(core: ClusterCore, primary: Member, now_ms: int) -> bool:
    """Return whether this node still waits for the outcome of its vote to replace `primary`."""
    vote = core.votes[primary.id]
    candidate = core.members.get(vote.candidate)
    if candidate is None or 0 < vote.epoch < primary.config_epoch or _is_outcome_known(candidate, vote):
        return False
    return bool(primary.lease_blocked_until_ms) or (vote.is_handover and hidden_majority.is_silent(core, candidate, now_ms))


def _end_handover_if_over(core: ClusterCore, now_ms: int) -> None:
    """Stop tracking this node's vote in its own manual failover once the outcome is known or the wait has timed out."""
    myself = core.myself
    vote = core.votes.get(core.myself.id)
    if vote is None or not vote.is_handover:
        return
    candidate = core.members.get(vote.candidate)
    is_late = now_ms >= vote.granted_ms + restarts.max_wait_ms(core.settings.node_timeout_ms)
    if is_late or candidate is None or _is_outcome_known(candidate, vote):
        core.votes[myself.id] = replace(vote, is_handover=False)
        if myself.is_owner_or_voter:
            core.outbox.mark_changed(durable=False)


def _extend_open_votes(core: ClusterCore, now_ms: int) -> None:
    """Extend this node's votes with an unknown outcome, if their candidates may have a majority beyond a partition.

    This node then keeps ignoring the pings of the primaries that it voted to replace, for another `EXTENSION_MS`.
    """
    primaries = _list_maybe_replaced(core, now_ms)
    if not hidden_majority.is_possible(core, primaries, now_ms):
        return
    for primary in primaries:
        if primary.lease_blocked_until_ms >= now_ms + EXTENSION_MS:
            continue
        primary.lease_blocked_until_ms = now_ms + EXTENSION_MS
        vote = core.votes[primary.id]
        if not vote.is_extended:
            core.votes[primary.id] = replace(vote, is_extended=True)
            core.outbox.mark_changed()
            core.outbox.log(
                Level.WARNING,
                f"Node {vote.candidate} may have replaced {primary.display_name} beyond a partition. Waiting for it or for "
                f"more primaries. If it is gone for good, run CLUSTER FORGET {vote.candidate} on every node.",
            )


def _update_lease_withholding(core: ClusterCore, now_ms: int) -> None:
    """Update whether this voter's PONGs renew other primaries' leases, and announce any change.

    They renew none while the replicas that this node has voted for are silent, and could have a majority behind a
    partition.
    """
    primaries = [
        primary
        for primary in _list_maybe_replaced(core, now_ms)
        if hidden_majority.is_silent(core, core.members[core.votes[primary.id].candidate], now_ms)
    ]
    withholds = hidden_majority.is_possible(core, primaries, now_ms)
    if withholds != core.lease.withholds_leases:
        core.lease.withholds_leases = withholds
        core.gossip.broadcast_pong(now_ms)


def _unblock_lease(core: ClusterCore, primary: Member, now_ms: int) -> None:
    """Resume answering the pings of `primary`, which this node had voted to replace, and send the withheld PONGs.

    The primary can then renew its lease again.
    """
    primary.lease_blocked_until_ms = 0
    link = primary.inbound_link
    if link is not None and link.pongs_owed:
        if primary.verified_header is not None:
            # As always, UPDATEs must precede the PONGs.
            claims.correct_unverified_claim(core, primary, primary.verified_header, link)
        inbound.send_owed_pongs(core.gossip, link, now_ms)
    core.outbox.mark_changed(durable=False)


def _has_voted_for(core: ClusterCore, candidate: Member, header: BusHeader) -> bool:
    """Return whether this node has already voted for `candidate` in the epoch of its request, and that epoch is still
    current. An inherited or restored vote does not count: this node's own vote in that epoch may have gone elsewhere.
    """
    last = None if candidate.primary is None else core.votes.get(candidate.primary.id)
    return (
        last is not None
        and last.granted_ms > 0
        and (last.candidate, last.epoch) == (candidate.id, header.current_epoch)
        and (core.last_vote_epoch == core.current_epoch == header.current_epoch)
    )


def _send_vote(core: ClusterCore, candidate: Member, link: BusLink) -> None:
    """Send a failover vote (FAILOVER_AUTH_ACK) to `candidate`, whose request arrived on `link`.

    The vote goes on a link already associated with the candidate if one is open, and otherwise on `link`.
    """
    vote = candidate.primary and core.votes.get(candidate.primary.id)
    assert vote and vote.candidate == candidate.id, "a vote is recorded before it is sent"
    assert vote.epoch == core.last_vote_epoch == core.current_epoch, "a vote is sent only in its own epoch"
    # If the request certainly came from the candidate, prefer the link that it opened: there it trusts the vote at
    # once.
    preferred_link = (
        candidate.inbound_link
        if link in (candidate.inbound_link, candidate.link) and candidate.inbound_link
        else candidate.link
    )
    reply_link = preferred_link if preferred_link is not None and preferred_link.opened else link
    has_missed_handovers = reply_link.peer_digest not in (None, core.handovers.digest)
    if reply_link.is_inbound and (has_missed_handovers or sync_queries.may_have_missed_end(core, candidate)):
        core.gossip.push_state(candidate, core.gossip.ticked_ms)  # On another link, the candidate asks for them first.
    core.outbox.send(reply_link.id, FailoverAuthAck(core.build_header()))


def _denial_reason(core: ClusterCore, candidate: Member, header: BusHeader, now_ms: int) -> str:
    """Return the reason for denying `candidate` a vote, or "" to grant it.

    If the reason is that its primary's lease is still valid, this node also stops renewing that lease.
    """
    if core.is_abstaining:
        return "this node cannot save its cluster config file"
    if header.current_epoch < core.current_epoch:
        return f"reqEpoch ({header.current_epoch}) < curEpoch({core.current_epoch})"
    if core.last_vote_epoch >= core.current_epoch:
        return f"already voted for epoch {core.current_epoch}"
    primary = candidate.primary
    if candidate.is_primary:
        return "it is a master node"
    if primary is None:
        return "I don't know its master"
    if header.primary != primary.id:
        return "its request names a different master than the one it is known to replicate"
    if primary is not core.myself and not lease.may_vote_in_other_shards(core, now_ms):
        return "this node may have been replaced by a failover"
    if _could_create_second_majority(core, candidate, now_ms):
        return "the outcome of this node's vote for another replica is unknown, and too few masters are reachable"
    return (
        _premature_failover_reason(core, candidate, primary, header, now_ms)
        or _recent_vote_reason(core, candidate, primary, now_ms)
        or _stale_claim_reason(core, candidate, header)
        or ("" if _is_manual_failover(header) else _better_candidate_reason(core, candidate, primary, now_ms))
    )


def _premature_failover_reason(core: ClusterCore, candidate: Member, primary: Member, header: BusHeader, now_ms: int) -> str:
    """Return why `candidate` may not replace `primary` yet, or "". A valid lease is a reason, and is no longer renewed."""
    forced = bool(header.message_flags & MessageFlag.FORCE_VOTE)
    if not (primary.is_failed or forced or core.recovery.successor == candidate.id):
        return "its master is up"
    if not sync_queries.is_in_sync(core, candidate):
        return "it is not in the in-sync set of its shard"
    since_pong_ms = now_ms - primary.last_pong_sent_ms
    if not forced and now_ms <= lease_lengths.find_end_ms(core, primary):
        primary.vote_awaited_until_ms = now_ms + restarts.max_wait_ms(core.honoured_lease_ms)
        return f"its master may hold a lease (this node answered it {since_pong_ms} milliseconds ago)"
    return ""


def _recent_vote_reason(core: ClusterCore, candidate: Member, primary: Member, now_ms: int) -> str:
    """Return a reason for denial if this node has recently voted for another replica of `primary`. It is empty otherwise."""
    last = core.votes.get(primary.id)
    if last is not None and last.candidate != candidate.id:
        left_ms = last.granted_ms + VOTE_TIMEOUTS * core.settings.node_timeout_ms - now_ms
        if left_ms > 0:
            return f"can't vote about this master before {left_ms} milliseconds"
    return ""


def _could_create_second_majority(core: ClusterCore, candidate: Member, now_ms: int) -> bool:
    """Return whether this node's votes for replicas other than `candidate` may have left a majority beyond a partition.

    If so, a vote for `candidate` could create a second majority, and must wait for the outcome of those votes.
    """
    others = [each for each in _list_maybe_replaced(core, now_ms) if core.votes[each.id].candidate != candidate.id]
    return hidden_majority.is_possible(core, others, now_ms)


def _stale_claim_reason(core: ClusterCore, candidate: Member, header: BusHeader) -> str:
    """Return why to deny a vote if the request's `header` claims slots that a primary owns in a higher config epoch.

    Returns "" if it does not. The epochs of other shards count only if the candidate has this node's handover numbers.
    """
    claimed = int.from_bytes(header.slots, "little")
    status = candidate.handovers
    has_other_numbers = status is not None and status.digest != core.handovers.digest
    for node in core.slotmap.owners():
        if has_other_numbers and core.get_shard_name(core.members[node]) != core.get_shard_name(candidate):
            continue
        epoch = core.members[node].config_epoch
        if epoch > header.config_epoch and core.slotmap.claimed_bits(node) & claimed:
            slot = bits_to_slots(core.slotmap.claimed_bits(node) & claimed)[0]
            return f"slot {slot} epoch ({epoch}) > reqEpoch ({header.config_epoch})"
    return ""


def _better_candidate_reason(core: ClusterCore, candidate: Member, primary: Member, now_ms: int) -> str:
    """Return a reason to deny `candidate` a vote if another live replica of `primary` has more data, and otherwise "".

    The better replica may never win, so it counts only for `grace_period_ms` after `primary` has failed and the
    replica has loaded its data. If `primary` has not failed but restarted with less data, it counts for that long after its
    own last request for votes.
    """
    timeout_ms = core.settings.node_timeout_ms
    for sibling in primary.replicas:
        since_ms = primary.fail_since_ms if primary.is_failed else sibling.vote_requested_ms
        if primary.is_failed and not sync_queries.get_required_epoch(core, primary):
            since_ms = max(since_ms, sibling.loading_seen_ms)
        if not since_ms or now_ms - since_ms >= grace_period_ms(timeout_ms):
            continue
        is_live = not sibling.flags & (FAIL | PFAIL | NOFAILOVER) and now_ms - sibling.data_received_ms <= timeout_ms
        if is_live and copies.is_ahead(core, sibling, candidate) and sync_queries.is_in_sync(core, sibling):
            evidence = f"offset {sibling.offset} > {candidate.offset}" if sibling.offset > candidate.offset else "by history"
            return f"replica {sibling.display_name} has more data ({evidence})"
    return ""
