"""How a replica takes over from a failed primary: when it may, when it asks for votes, what it does when it has won.

Redis's election (`clusterHandleSlaveFailover`), with its messages and its safety, and faster where that costs nothing:

- Redis waits 500 to 1000 ms so that the news of the failure is everywhere before votes are asked for, and 1000 ms more
  for each replica that has more data. Here the FAIL goes over each link right in front of the request, so there is no
  news to wait for; and a replica that has heard from all its live siblings since the failure, and is ahead of them (of
  equals: has the smallest id), knows its rank and asks at once. Everybody else waits as in Redis.
- Primaries that fail together have replicas that would ask in one epoch and split the votes: they take turns, in the
  order of their primaries' ids.
- Who has not answered within a second is asked again, in the same epoch: on a busy machine votes take their time. A new
  epoch is taken when others compete for this one, or when its votes are too old to count. Redis lets four node timeouts
  pass.

Offsets say who has more data only among those who have followed the same primary's stream. A replica that comes from
another shard tells 0 until it has this one's data (`Core.told_offset`), and does not take part before.
"""

from __future__ import annotations

from hashslot.cluster import epochs, health, restarts, roles, voting
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover_state import Election, FailoverObstacle
from hashslot.gossip.detector import quorum
from hashslot.gossip.members import FAIL, HANDSHAKE, NOFAILOVER, PFAIL, Member
from hashslot.gossip.messages import BusHeader, Fail, FailoverAuthRequest, MessageFlag, MessageType

DELAY_MS = 500
JITTER_MS = 500
RANK_DELAY_MS = 1000
SHARD_STAGGER_MS = 250
"""Between the replicas of primaries that have failed together."""
QUICK_ATTEMPTS = 4
"""So many epochs are taken one after the other before a rest."""
_ATTEMPT_TIMEOUTS = 2
_MIN_ATTEMPT_MS = 2000
_LOG_REPEAT_MS = 10_000


def attempt_timeout_ms(timeout_ms: int) -> int:
    """How long an attempt lasts, in Redis and here when it is not repeated quickly."""
    return max(_ATTEMPT_TIMEOUTS * timeout_ms, _MIN_ATTEMPT_MS)


def advance_election(core: ClusterCore, now_ms: int) -> None:
    """A replica's next step towards taking over from its primary, if there is a reason and it is time."""
    election, myself, manual = core.election, core.myself, core.manual_failover
    primary = myself.primary
    if primary is None or not myself.is_replica or not primary.slot_count:
        reset_election(core)
        return
    asked = manual.can_start
    if not (primary.is_failed or asked or core.recovery.failover_requested_ms is not None):
        reset_election(core)
        return
    if election.primary != primary.id:
        core.election = election = Election(primary.id)
    if core.settings.replica_no_failover and not asked:
        return
    wanted = asked or (core.recovery.loaded_from_file and core.recovery.failover_requested_ms is not None)
    if not wanted and not has_recent_data(core, now_ms):
        _log_obstacle(core, FailoverObstacle.DATA_AGE if _has_synced_with_shard(core) else FailoverObstacle.NO_DATA, now_ms)
        return
    if election.due_ms is None:
        _schedule_election(core, primary, asked, now_ms)
    if election.epoch:
        _check_vote_timeouts(core, now_ms)
    else:
        _request_votes_when_due(core, primary, asked, now_ms)


def reset_election(core: ClusterCore) -> None:
    """The replica has no reason for an election any longer."""
    if core.election.primary is not None:
        core.election = Election()


def _has_synced_with_shard(core: ClusterCore) -> bool:
    """Whether this replica has followed its shard's stream: one that has just come from elsewhere has followed another."""
    return core.replication_link.last_io_ms is not None and core.has_shard_data


def has_recent_data(core: ClusterCore, now_ms: int) -> bool:
    """Whether this replica has the shard's data, and that is young enough (cluster-replica-validity-factor; 0: always)."""
    settings = core.settings
    if not _has_synced_with_shard(core):
        return False
    assert core.replication_link.last_io_ms is not None
    if not settings.replica_validity_factor:
        return True
    age_ms = now_ms - core.replication_link.last_io_ms
    if age_ms > settings.node_timeout_ms:
        age_ms -= settings.node_timeout_ms
    longest_ms = settings.node_timeout_ms * settings.replica_validity_factor
    return age_ms <= settings.repl_ping_replica_period_s * 1000 + longest_ms


# Waiting for the turn -------------------------------------------------------------------------------------------------


def _eligible_siblings(core: ClusterCore, primary: Member) -> list[Member]:
    """The primary's other replicas that may take over."""
    out = NOFAILOVER | FAIL | HANDSHAKE
    return [one for one in primary.replicas if one is not core.myself and not one.flags & out]


def _replica_rank(core: ClusterCore, primary: Member) -> int:
    """How many replicas have more of the primary's data."""
    return sum(one.offset > core.advertised_offset for one in _eligible_siblings(core, primary))


def _failed_shard_rank(core: ClusterCore, primary: Member) -> int:
    """How many other primaries with slots have failed whose replicas ask for votes before those of this one."""
    owners = [core.members[node] for node in core.slotmap.owners()]
    return sum(one.is_failed and one.id < primary.id for one in owners)


def _schedule_election(core: ClusterCore, primary: Member, asked: bool, now_ms: int) -> None:
    """Decide when this replica asks for votes, and exchange offsets with the other replicas meanwhile."""
    election = core.election
    election.planned_ms = now_ms
    election.epoch = 0
    election.voters.clear()
    election.rank = 0 if asked else _replica_rank(core, primary)
    delay_ms = 0
    if not asked:
        delay_ms = DELAY_MS + int(core.random.random() * JITTER_MS) + election.rank * RANK_DELAY_MS
        delay_ms += _failed_shard_rank(core, primary) * SHARD_STAGGER_MS
    if _is_known_best_candidate(core, primary, now_ms):
        delay_ms = 0
    election.due_ms = now_ms + delay_ms
    core.outbox.log(
        Level.NOTICE,
        f"Start of election delayed for {delay_ms} milliseconds (rank #{election.rank}, offset {core.advertised_offset}).",
    )
    for sibling in _eligible_siblings(core, primary):
        if sibling.link is not None and sibling.link.opened:
            # PING where none is on its way: the answer tells the sibling's offset, as this tells it ours.
            kind = MessageType.PONG if sibling.ping_sent_ms else MessageType.PING
            core.gossip.send_ping(sibling.link, kind, now_ms)


def _is_known_best_candidate(core: ClusterCore, primary: Member, now_ms: int) -> bool:
    """Whether no other replica has, or may have, more data: then this one has no reason to wait."""
    election, myself = core.election, core.myself
    for one in _eligible_siblings(core, primary):
        if one.flags & PFAIL:
            continue
        if one.offset_updated_ms < election.planned_ms or (-one.offset, one.id) < (-core.advertised_offset, myself.id):
            return False
    return now_ms - election.planned_ms >= _failed_shard_rank(core, primary) * SHARD_STAGGER_MS


def _request_votes_when_due(core: ClusterCore, primary: Member, asked: bool, now_ms: int) -> None:
    election = core.election
    assert election.due_ms is not None
    if not asked:
        rank = _replica_rank(core, primary)
        if rank > election.rank:
            added_ms = (rank - election.rank) * RANK_DELAY_MS
            election.due_ms += added_ms
            election.rank = rank
            core.outbox.log(Level.NOTICE, f"Replica rank updated to #{rank}, added {added_ms} milliseconds of delay.")
    goes_first = asked or _is_known_best_candidate(core, primary, now_ms)
    if not goes_first and core.gossip.caught_up_ms < election.due_ms:
        _log_obstacle(core, FailoverObstacle.WAITING_DELAY, now_ms)
        return
    _request_votes(core, primary, now_ms)


def _request_votes(core: ClusterCore, primary: Member, now_ms: int) -> None:
    """Ask all primaries for votes, in a new epoch."""
    election = core.election
    core.current_epoch = election.epoch = epochs.next_election_epoch(core)
    election.due_ms = now_ms
    election.voters.clear()
    election.expired = False
    election.is_manual = core.manual_failover.can_start  # Not when the primary was asked to agree, and then died.
    election.attempts += 1
    if election.attempts <= QUICK_ATTEMPTS:
        election.retry_ms = _next_retry_ms(core, now_ms)
    else:
        # Real voters refuse a second vote for two timeouts. After that long a rest all of them are free to vote again.
        election.attempts = 0
        election.retry_ms = now_ms + 2 * attempt_timeout_ms(core.settings.node_timeout_ms)
    core.outbox.mark_changed(update_state=False)
    core.outbox.log(Level.NOTICE, f"Starting a failover election for epoch {election.epoch}.")
    if primary.is_failed:
        _broadcast_on_inbound_links(core, Fail(core.build_header(), primary.id))
    _broadcast_on_inbound_links(core, _build_vote_request(core))


def _next_retry_ms(core: ClusterCore, now_ms: int) -> int:
    return now_ms + DELAY_MS + int(core.random.random() * JITTER_MS)


def _build_vote_request(core: ClusterCore) -> FailoverAuthRequest:
    flags = MessageFlag.NONE
    if core.election.is_manual:
        flags = MessageFlag.FORCE_VOTE
    elif core.recovery.failover_requested_ms is not None:
        flags = MessageFlag.FORCE_VOTE | MessageFlag.RECOVERING
    return FailoverAuthRequest(core.build_header(flags))


def _broadcast_on_inbound_links(core: ClusterCore, message: Fail | FailoverAuthRequest) -> None:
    """Send this to each member over the link that it has made, where it knows who speaks and need not ask; else over ours.

    That link could be another's who uses the member's name: so who does not answer is asked again over ours.
    """
    for member in core.members.values():
        link = member.inbound_link or member.link
        if link is not None and not member.in_handshake:
            core.outbox.send(link.id, message)


# Votes ----------------------------------------------------------------------------------------------------------------


def _check_vote_timeouts(core: ClusterCore, now_ms: int) -> None:
    election = core.election
    assert election.due_ms is not None
    late = now_ms - election.due_ms > voting.vote_validity_ms(core, election.is_manual)
    if core.gossip.caught_up_ms >= election.retry_ms:
        if not late and (election.is_manual or not _has_rivals(core)) and election.epoch == core.current_epoch:
            # A real voter gives no second vote for two timeouts, and its first may be on its way still.
            election.retry_ms = _next_retry_ms(core, now_ms)
            core.gossip.broadcast(_build_vote_request(core))
        else:
            election.due_ms = None
            election.epoch = 0
    elif late:
        election.expired = True
        _log_obstacle(core, FailoverObstacle.EXPIRED, now_ms)
    else:
        _log_obstacle(core, FailoverObstacle.WAITING_VOTES, now_ms)


def _has_rivals(core: ClusterCore) -> bool:
    """Whether somebody else has asked for votes in this election's epoch, or taken it: then voters may have none left."""
    epoch = core.election.epoch
    return core.rival_election_epoch >= epoch or any(one.config_epoch >= epoch for one in core.members.values())


def on_vote(core: ClusterCore, voter: Member, header: BusHeader, now_ms: int) -> None:
    """FAILOVER_AUTH_ACK: a primary votes for this replica. It counts once, and only in the epoch of the request."""
    election, primary = core.election, core.myself.primary
    if not election.epoch or header.current_epoch != election.epoch or not voter.is_voter:
        return
    if primary is None or primary.id != election.primary or not _are_votes_in_time(core, now_ms):
        return
    election.voters.add(voter.id)
    if len(election.voters) < quorum(core.slotmap.owner_count):
        return
    core.outbox.log(Level.NOTICE, "Failover election won: I'm the new master.")
    if core.myself.config_epoch < election.epoch:
        core.myself.config_epoch = election.epoch
        core.outbox.log(Level.NOTICE, f"configEpoch set to {election.epoch} after successful failover")
    core.rejoining = False  # A majority has just agreed with this node: there is nothing to wait for.
    core.last_minority_ms = None
    # No other replica can be elected from the request on, so the lease begins there: the votes may be read late.
    core.lease.granted_ms = max(core.lease.granted_ms, election.due_ms or 0)
    core.lease.needed = True
    promote(core, primary, now_ms)


def _are_votes_in_time(core: ClusterCore, now_ms: int) -> bool:
    """Whether votes come in time. A replica that was stopped (SIGSTOP) sees them before its next tick.

    Another replica may have been elected meanwhile, and a primary that paused for a manual failover lets writes in again.
    """
    election, manual = core.election, core.manual_failover
    if election.expired or now_ms < election.planned_ms:
        return False
    if election.is_manual and now_ms > manual.deadline_ms:
        return False
    return now_ms - (election.due_ms or 0) <= voting.vote_validity_ms(core, election.is_manual)


def promote(core: ClusterCore, primary: Member, now_ms: int) -> None:
    """Become the primary of these slots, and tell all nodes. The new config epoch is set already."""
    bits = core.slotmap.bits(primary.id)
    contests = core.recovery.failover_requested_ms is not None and not core.election.is_manual
    roles.become_primary(core, new_shard=False)
    core.assign_slots(bits, core.myself)
    for member in core.members.values():
        member.last_pong_sent_ms = now_ms  # Its predecessor in this vote may just have answered it.
    voting.inherit_votes(core, now_ms)
    if contests:
        restarts.on_election_won(core, primary, now_ms)
    core.election = Election()
    core.end_manual_failover()
    health.update_cluster_state(core, now_ms)
    core.gossip.broadcast_pong(now_ms)


def _log_obstacle(core: ClusterCore, obstacle: FailoverObstacle, now_ms: int) -> None:
    """Log why this replica has not taken over, when the reason is new, and again now and then."""
    election = core.election
    if obstacle is election.obstacle and now_ms - election.obstacle_logged_ms < _LOG_REPEAT_MS:
        return
    election.obstacle, election.obstacle_logged_ms = obstacle, now_ms
    core.outbox.log(Level.NOTICE, f"Currently unable to failover: {obstacle.value}")
