"""Whether a primary that owns slots votes for a replica that asks. The vote is on disk before the replica hears of it.

Redis's rules (`clusterSendFailoverAuthIfNeeded`), and ten of our own inside them:

- A request must name the primary that this node knows the replica to follow. Else the vote would be about one primary, and
  replace another whose lease nobody has looked at.
- A failed primary may still hold a lease (`lease.py`) if this node has answered one of its PINGs less than a node timeout
  ago. Until that time is over, none of its replicas gets this node's vote, though other nodes find the primary failed;
  and from the vote on, this node does not answer the old primary for a timeout. (Reports of failure live for two
  timeouts, and some of the nodes that sent them may have heard from the primary since.) A newly elected primary counts as
  answered at the moment when it took over, because its predecessor may have been answered just then.
- A vote binds until its outcome is known, also across a restart. The replica may have won and served, and then have been
  stopped or cut off before anybody heard of it. So this node neither answers the old primary nor counts on its answers,
  until the replica says that it has won, or answers so late that it can not win any more, or the primary has a greater
  epoch than the vote. When nothing is heard for `restarts.longest_wait_ms`, the old primary may serve what it has.
- A primary that no majority has answered for two timeouts has no vote, but about itself: another may have taken its place,
  and vote as well.
- Replicas note who has asked. One that takes a voter's place is bound by the votes that this voter may have given.
- A replica gets no vote while this node knows of another live replica of the same primary with more data. That other
  replica will ask itself, so the refusal ends `patience_ms` after the failure: should it never win, a cluster with less
  data is better than slots without an owner.
- A replica that has had this node's vote may have it again at once in a later epoch. Redis lets two node timeouts pass,
  so that a winner can tell of its win first; there is nothing to wait for when the winner itself asks again.
- A replica that asks again in the same epoch is told again of the vote that it has: the first word may have been lost.
- A replica that asks for the place of a primary that restarted with less data need not wait for the lease to end: the
  vote ends the lease all the same, and the winner waits before it serves (`restarts.py`).
- A primary that waits for one of its replicas to take over (`restarts.py`) votes for that replica, though the primary has
  not failed.
"""

from __future__ import annotations

from hashslot.cluster import claims, lease, restarts
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover_state import Vote
from hashslot.cluster.saved_state import SavedVote
from hashslot.cluster.slotmap import bits_to_slots
from hashslot.gossip import verification
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import FAIL, NOFAILOVER, PFAIL, BusLink, Member
from hashslot.gossip.messages import BusHeader, FailoverAuthAck, MessageFlag

VOTE_TIMEOUTS = 2
"""For this many node timeouts after a vote, no other replica of the same primary gets one."""
GRACE_TIMEOUTS = 2
MIN_GRACE_MS = 3000


def grace_period_ms(timeout_ms: int) -> int:
    """For how long after a primary's failure a replica gets no vote because another one has more data."""
    return max(GRACE_TIMEOUTS * timeout_ms, MIN_GRACE_MS)


def vote_validity_ms(core: ClusterCore, agreed: bool) -> int:
    """How long votes count from when they were first asked for. agreed: for a manual failover.

    For at least as long a voter does not prolong the lease of the primary that is to be replaced. One that has paused for a
    manual failover lets no writes in meanwhile.
    """
    return core.settings.manual_failover_timeout_ms if agreed else core.settings.node_timeout_ms


def on_vote_request(core: ClusterCore, candidate: Member, header: BusHeader, link: BusLink, now_ms: int) -> None:
    """FAILOVER_AUTH_REQUEST: vote for the replica, or log why not."""
    core.rival_election_epoch = max(core.rival_election_epoch, header.current_epoch)
    if not core.myself.is_voter:
        _record_request_as_replica(core, candidate, header, now_ms)
        return
    if _has_voted_for(core, candidate, header):
        _send_vote(core, candidate, link)
        return
    why = _denial_reason(core, candidate, header, now_ms)
    if why:
        core.outbox.log(Level.WARNING, f"Failover auth denied to {candidate.display_name}: {why}")
        return
    primary = candidate.primary
    assert primary is not None, "a candidate without a primary was not refused"
    agreed = _is_manual_failover(header)
    core.votes[primary.id] = Vote(candidate.id, now_ms, core.current_epoch, now_ms + vote_validity_ms(core, agreed))
    if primary is not core.myself or not agreed:  # One that has paused for a manual failover knows how long it waits.
        block_lease(core, primary, now_ms)
    core.last_vote_epoch = core.current_epoch
    core.outbox.mark_changed(update_state=False)
    core.outbox.log(Level.NOTICE, f"Failover auth granted to {candidate.display_name} for epoch {core.current_epoch}")
    _send_vote(core, candidate, link)


def _is_manual_failover(header: BusHeader) -> bool:
    """Whether a replica asks for votes in a manual failover."""
    return bool(header.message_flags & MessageFlag.FORCE_VOTE) and not header.message_flags & MessageFlag.RECOVERING


def _record_request_as_replica(core: ClusterCore, candidate: Member, header: BusHeader, now_ms: int) -> None:
    """This node has no vote. Its primary may give the candidate one, and then be replaced by this node."""
    # By the request alone: the voter may have heard of a change of the candidate's role or primary that this node has not.
    primary = None if header.primary is None else core.members.get(header.primary)
    if core.myself.is_replica and primary is not None and primary is not core.myself.primary:
        void_ms = now_ms + vote_validity_ms(core, _is_manual_failover(header))
        core.inherited_votes[primary.id] = Vote(candidate.id, 0, header.current_epoch, void_ms)


def inherit_votes(core: ClusterCore, now_ms: int) -> None:
    """This node has taken a voter's place, whose votes bind it until it is known who has won with them."""
    longest_ms = restarts.max_wait_ms(core.settings.node_timeout_ms)
    for node, vote in core.inherited_votes.items():
        primary, candidate = core.members.get(node), core.members.get(vote.candidate)
        if primary is None or candidate is None or now_ms > vote.expires_ms + longest_ms:
            continue
        if not _is_outcome_known(candidate, vote) and primary.config_epoch <= vote.epoch:
            core.votes[node] = vote
            block_lease(core, primary, now_ms)
    core.inherited_votes.clear()


def restore_vote(core: ClusterCore, primary: Member, vote: SavedVote, now_ms: int) -> None:
    """A vote that was given before this node restarted."""
    void_ms = now_ms + max(vote_validity_ms(core, agreed) for agreed in (False, True))
    core.votes[primary.id] = Vote(vote.candidate, 0, vote.epoch, void_ms)  # Nobody else has to wait for its sake.
    block_lease(core, primary, now_ms)


def votes_to_save(core: ClusterCore) -> dict[NodeId, SavedVote]:
    """The votes whose outcome is not known, by the primary that was to be replaced. A primary that has paused for a manual
    failover counts as one that has voted for its replica, in no epoch: it has still to be asked for that vote."""
    saved = {
        node: SavedVote(vote.candidate, vote.epoch)
        for node, vote in core.votes.items()
        if core.members[node].lease_blocked_until_ms
    }
    if core.manual_failover.paused and core.manual_failover.replica is not None:
        saved[core.myself.id] = SavedVote(core.manual_failover.replica, 0)
    return saved


def block_lease(core: ClusterCore, primary: Member, now_ms: int) -> None:
    """This node has voted against a primary, and does not know yet what came of it."""
    primary.lease_blocked_until_ms = now_ms + restarts.max_wait_ms(core.settings.node_timeout_ms)
    core.outbox.needs_state_update = core.outbox.needs_state_update or primary is core.myself


def resolve_votes(core: ClusterCore, sender: Member, now_ms: int) -> None:
    """A member has told its state itself: that may settle a vote."""
    timeout_ms = core.settings.node_timeout_ms
    for node, vote in core.votes.items():
        primary = core.members[node]
        if not primary.lease_blocked_until_ms:
            continue
        if sender is primary and sender.config_epoch > vote.epoch:
            # The replica, if it has won, may rest its lease on this node's last answer.
            candidate = core.members.get(vote.candidate)
            answered_ms = vote.granted_ms if candidate is None else max(vote.granted_ms, candidate.last_pong_sent_ms)
            primary.lease_blocked_until_ms = min(primary.lease_blocked_until_ms, answered_ms + timeout_ms)
        elif sender.id == vote.candidate and _is_outcome_known(sender, vote):
            _unblock_lease(core, primary, now_ms)


def _is_outcome_known(candidate: Member, vote: Vote) -> bool:
    """Whether the candidate has told that it has won, or something so late that it can not win any more."""
    return (candidate.is_primary and candidate.config_epoch >= vote.epoch) or candidate.acked_ping_ms > vote.expires_ms


def tick(core: ClusterCore, now_ms: int) -> None:
    """End the wait for the outcome of a vote when it has taken too long."""
    for node in core.votes:
        primary = core.members[node]
        if primary.lease_blocked_until_ms and now_ms >= primary.lease_blocked_until_ms:
            _unblock_lease(core, primary, now_ms)


def _unblock_lease(core: ClusterCore, primary: Member, now_ms: int) -> None:
    primary.lease_blocked_until_ms = 0
    link = primary.inbound_link
    if link is not None and link.pongs_owed:
        if primary.verified_header is not None:
            claims.correct_unverified_claim(
                core, primary, primary.verified_header, link
            )  # In front of the answers, as ever.
        verification.send_owed_pongs(core.gossip, link, now_ms)
    core.outbox.mark_changed(durable=False)


def _has_voted_for(core: ClusterCore, candidate: Member, header: BusHeader) -> bool:
    """Whether this replica has this node's vote in the epoch in which it asks."""
    last = None if candidate.primary is None else core.votes.get(candidate.primary.id)
    return (
        last is not None
        and (last.candidate, last.epoch) == (candidate.id, header.current_epoch)
        and (core.last_vote_epoch == core.current_epoch == header.current_epoch)
    )


def _send_vote(core: ClusterCore, candidate: Member, link: BusLink) -> None:
    # Over the candidate's own link, where it can believe a vote at once, if it was certainly the candidate who asked.
    own = (
        candidate.inbound_link
        if link in (candidate.inbound_link, candidate.link) and candidate.inbound_link
        else candidate.link
    )
    answer_on = own if own is not None and own.opened else link
    core.outbox.send(answer_on.id, FailoverAuthAck(core.build_header()))


def _denial_reason(core: ClusterCore, candidate: Member, header: BusHeader, now_ms: int) -> str:
    """Why this replica gets no vote now; "" when it gets one."""
    forced = bool(header.message_flags & MessageFlag.FORCE_VOTE)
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
        return "it asks for the place of another master than the one that it is known to follow"
    if primary is not core.myself and lease.may_have_been_replaced(core, now_ms):
        return "another node may have taken this one's place"
    if not primary.is_failed and not forced and not (primary is core.myself and core.recovery.waiting_since_ms is not None):
        return "its master is up"
    leased_ms = now_ms - primary.last_pong_sent_ms
    if not forced and leased_ms <= core.settings.node_timeout_ms:
        return f"its master has had this node's answer {leased_ms} milliseconds ago"
    last = core.votes.get(primary.id)
    if last is not None and last.candidate != candidate.id:
        left_ms = last.granted_ms + VOTE_TIMEOUTS * core.settings.node_timeout_ms - now_ms
        if left_ms > 0:
            return f"can't vote about this master before {left_ms} milliseconds"
    outdated = _stale_claim_reason(core, header)
    if outdated:
        return outdated
    return "" if forced else _better_candidate_reason(core, candidate, primary, now_ms)


def _stale_claim_reason(core: ClusterCore, header: BusHeader) -> str:
    """Refuse a replica that still claims slots which another primary has taken under a greater config epoch."""
    claimed = int.from_bytes(header.slots, "little")
    for node in core.slotmap.owners():
        epoch = core.members[node].config_epoch
        if epoch > header.config_epoch and core.slotmap.claimed_bits(node) & claimed:
            slot = bits_to_slots(core.slotmap.claimed_bits(node) & claimed)[0]
            return f"slot {slot} epoch ({epoch}) > reqEpoch ({header.config_epoch})"
    return ""


def _better_candidate_reason(core: ClusterCore, candidate: Member, primary: Member, now_ms: int) -> str:
    offset = candidate.offset  # Its last header's, unless that was another shard's.
    timeout_ms = core.settings.node_timeout_ms
    if now_ms - primary.fail_since_ms >= grace_period_ms(timeout_ms):
        return ""
    for other in primary.replicas:
        lives = not other.flags & (FAIL | PFAIL | NOFAILOVER) and now_ms - other.data_received_ms <= timeout_ms
        if other is not candidate and lives and other.offset > offset:
            return f"replica {other.display_name} has more data (offset {other.offset} > {offset})"
    return ""
