"""The replica's side of a failover: when it may run, when it requests votes, and what it does after winning.

This is Redis's election (`clusterHandleSlaveFailover`), with the same messages and safety, but faster where that is
free:

- Redis waits 500 to 1000 ms so that news of the failure spreads before votes are requested, plus 1000 ms for each
  replica with more data. Here a FAIL message is sent on each link directly before the request, so there is no news to
  wait for. A replica requests votes at once if it has heard from all its live siblings since the failure and is ahead
  of them (on a tie, has the lowest ID). Other replicas wait as in Redis.
- When several primaries fail together, their replicas would request votes in the same epoch and split them. So they
  take turns, in the order of their primaries' IDs.
- Voters that have not answered within a second are asked again in the same epoch, because votes can be slow on a busy
  machine. A new epoch is used only if another node competes for this one or its votes have expired. Redis waits four
  node timeouts before it retries.

`copies.py` says which of two replicas has more data. A replica that comes from another shard
advertises offset 0 (`ClusterCore.advertised_offset`) and does not run until it has this shard's data.

A node that has only loaded a file since it started does not run either. If it won, the failed primary would return as its
replica and discard every write since that file. The shard waits for the primary or for an operator instead. But a copy that
outranks an electable one is electable: that of a sibling, or of a running primary that names it (`restarts.py`). In a
synchronous shard, membership of the in-sync set replaces these conditions.
"""

from hashslot.cluster import epochs, health, roles
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover import copies, data_age, isolated_primary, lease, lease_lengths, restarts, succession, voting
from hashslot.cluster.failover.failover_state import DataOrigin, Election, ElectionStage, FailoverObstacle
from hashslot.cluster.synchronous import sync_epochs, sync_queries
from hashslot.cluster.voters import voter_list
from hashslot.gossip.cron import TICK_MS
from hashslot.gossip.detector import quorum
from hashslot.gossip.members import FAIL, HANDSHAKE, NOFAILOVER, PFAIL, Member
from hashslot.gossip.messages import BusHeader, Fail, FailoverAuthRequest, MessageFlag, MessageType

DELAY_MS = 500
JITTER_MS = 500
RANK_DELAY_MS = 1000
SHARD_STAGGER_MS = 250
"""Delay between the elections of shards whose primaries failed together."""
QUICK_ATTEMPTS = 4
"""How many elections are started in quick succession before a longer pause."""
_ATTEMPT_TIMEOUTS = 2
_MIN_ATTEMPT_MS = 2000
_LOG_REPEAT_MS = 10_000


def attempt_timeout_ms(timeout_ms: int) -> int:
    """Return how long one election attempt lasts in Redis: twice the node timeout `timeout_ms`, and at least 2 s."""
    return max(_ATTEMPT_TIMEOUTS * timeout_ms, _MIN_ATTEMPT_MS)


def advance_election(core: ClusterCore, now_ms: int) -> None:
    """Drive this replica's failover election: schedule it, request votes when due, or retry. Called after every event.

    An election runs if the primary has failed, if a manual failover may start, or if the primary has restarted with
    less data or is isolated. A primary without slots is replaced only on request, or if it is fenced. Otherwise
    the election state is reset.
    """
    primary = core.myself.primary
    is_manual = core.manual_failover.can_start
    if primary is None or not core.myself.is_replica or not _is_replaceable(primary, is_manual):
        reset_election(core)
        return
    is_named = restarts.is_named(core, now_ms)
    overrides_lease = isolated_primary.should_replace(core, primary, now_ms) or core.challenge.is_open or is_named
    if not (primary.is_failed or is_manual or overrides_lease):
        reset_election(core)
        return
    if core.election.primary != primary.id or core.election.is_named != is_named:
        core.election = Election(primary.id, is_named=is_named)
    election = core.election
    # Votes that were requested in this way may still arrive, so it lasts until the end of the attempt.
    election.overrides_lease = overrides_lease or (election.overrides_lease and bool(election.epoch))
    if core.is_abstaining or (core.settings.replica_no_failover and not is_manual):
        return
    if obstacle := find_data_obstacle(core, now_ms):
        _log_obstacle(core, obstacle, now_ms)
        return
    _stand_for_election(core, primary, is_manual, now_ms)


def _is_replaceable(primary: Member, is_manual: bool) -> bool:
    """Return whether there is a point in replacing `primary`: it has slots, is fenced, or a failover was requested."""
    return bool(primary.slot_count) or is_manual or restarts.is_fenced(primary)


def _stand_for_election(core: ClusterCore, primary: Member, is_manual: bool, now_ms: int) -> None:
    """Take the next step of an eligible replica: schedule the election, request votes, or check the wait for them."""
    election = core.election
    if election.stage is ElectionStage.IDLE:
        _schedule_election(core, primary, is_manual, now_ms)
    if election.epoch:
        _check_vote_timeouts(core, now_ms)
    elif not is_manual and not primary.is_failed and _would_obstruct_sibling(core, primary):
        election.due_ms = max(election.due_ms, now_ms + DELAY_MS + election.rank * RANK_DELAY_MS)  # The delay starts later.
    else:
        _request_votes_when_due(core, primary, is_manual, now_ms)


def _would_obstruct_sibling(core: ClusterCore, primary: Member) -> bool:
    """Return whether this replica reaches too few voters to win, while another replica of `primary` is electable.

    Its request would only use up votes that the other replica needs, and a restarted `primary` waits only for a limited
    time. If the other replica is Redis or Valkey, `primary` may ignore pings on purpose, so it counts as reachable.
    """
    siblings = _eligible_siblings(core, primary)
    may_be_muted = any(sync_queries.is_foreign(sibling) for sibling in siblings)
    voters = [voter for voter in lease.other_voters(core) if not (voter is primary and may_be_muted)]
    silent = sum(bool(voter.flags & (PFAIL | FAIL) and voter.ping_sent_ms) for voter in voters)
    return bool(siblings) and core.voter_count - silent < quorum(core.voter_count)


def reset_election(core: ClusterCore) -> None:
    """Discard the state of any election in progress."""
    if core.election.primary is not None:
        core.election = Election()


def find_data_obstacle(core: ClusterCore, now_ms: int) -> FailoverObstacle | None:
    """Return why this replica's data rules out a failover, or None if it does not.

    In a synchronous shard, the replica must be in the in-sync set. Otherwise, unless an operator asks for the failover,
    it must hold its shard's data, have been up to date at some time since it started, and have been so
    recently. `cluster-replica-validity-factor` defines "recently". A factor of 0 waives the last two conditions, and so
    does being named as a restarted primary's successor, or outranking a sibling that meets them.
    """
    if sync_queries.get_required_epoch(core, core.myself):
        if sync_queries.is_in_sync(core, core.myself):
            return None
        is_agreed = core.manual_failover.primary_offset is not None
        return FailoverObstacle.JOINING_SYNC_SET if is_agreed else FailoverObstacle.NOT_IN_SYNC_SET
    is_named = restarts.is_named(core, now_ms)
    if core.manual_failover.can_start or (is_named and core.history.synced_with is None):
        return None
    obstacle = _find_staleness(core, now_ms)
    if obstacle in (None, FailoverObstacle.NO_DATA):
        return obstacle
    return None if is_named or restarts.outranks_fit_sibling(core) else obstacle


def is_fit(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this replica has synced since it started, and recently enough for an ordinary failover."""
    return core.history.origin is DataOrigin.LIVE and _find_staleness(core, now_ms) is None


def _find_staleness(core: ClusterCore, now_ms: int) -> FailoverObstacle | None:
    """Return why this asynchronous replica's data is too old for an ordinary failover, or None if it is not."""
    if core.replication_link.last_io_ms is None or not core.has_shard_data:
        return FailoverObstacle.NO_DATA
    if not core.settings.replica_validity_factor:
        return None
    if data_age.is_unknown(core):
        return FailoverObstacle.NOT_SYNCED
    return FailoverObstacle.DATA_AGE if data_age.is_too_old(core, now_ms) else None


# Scheduling -----------------------------------------------------------------------------------------------------------


def _eligible_siblings(core: ClusterCore, primary: Member) -> list[Member]:
    """Return the other replicas of `primary` that could be elected: in sync, and not FAIL or `nofailover`."""
    excluded = FAIL | NOFAILOVER | HANDSHAKE
    others = [replica for replica in primary.replicas if replica is not core.myself and not replica.flags & excluded]
    return [replica for replica in others if sync_queries.is_in_sync(core, replica)]


def _replica_rank(core: ClusterCore, primary: Member) -> int:
    """Return how many other electable replicas of `primary` have a better copy than this one.

    This is the replica's election rank: 0 goes first.
    """
    return sum(copies.is_ahead(core, sibling, core.myself) for sibling in _eligible_siblings(core, primary))


def _failed_shard_rank(core: ClusterCore, primary: Member) -> int:
    """Return the number of failed slot-owning primaries with a lower ID than `primary`.

    When several primaries fail together, their replicas request votes in that order, so that they do not split the
    votes.
    """
    owners = [core.members[node] for node in core.slotmap.owners()]
    return sum(owner.is_failed and owner.id < primary.id for owner in owners)


def _schedule_election(core: ClusterCore, primary: Member, is_manual: bool, now_ms: int) -> None:
    """Set the time at which this replica will request votes to replace `primary`.

    There is no delay if `is_manual` (CLUSTER FAILOVER) or if this replica is known to be the best candidate. Otherwise
    the delay is 0.5 to 1 s, plus 1 s for each replica with more data, plus a little for each other failed shard whose
    election comes first. Also pings the other replicas of `primary`, to exchange replication offsets.
    """
    election = core.election
    election.planned_ms = now_ms
    election.enter_stage(ElectionStage.SCHEDULED)
    election.rank = 0 if is_manual else _replica_rank(core, primary)
    delay_ms = 0
    if not is_manual:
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
            # Either message carries our offset. A PING, if none is pending, also fetches the sibling's.
            kind = MessageType.PONG if sibling.ping_sent_ms else MessageType.PING
            core.gossip.send_ping(sibling.link, kind, now_ms)


def _is_known_best_candidate(core: ClusterCore, primary: Member, now_ms: int) -> bool:
    """Return whether this replica knows that it has the most data among the replicas of `primary`.

    If so, it may skip the election delay. Every other reachable, electable replica must have reported a worse copy
    (on a tie, have a higher ID) since the election was scheduled. If other primaries with lower IDs have failed too,
    the result is false for a short time, so that their replicas request votes first.

    Unless `primary` has failed, an unreachable sibling counts too, because the voters protect it only once it has stood.
    """
    election = core.election
    myself = core.myself
    for sibling in _eligible_siblings(core, primary):
        if sibling.is_down and primary.is_failed:
            continue
        wins_tie = sibling.id < myself.id and not copies.is_ahead(core, myself, sibling)
        if sibling.offset_updated_ms < election.planned_ms or copies.is_ahead(core, sibling, myself) or wins_tie:
            return False
    return now_ms - election.planned_ms >= _failed_shard_rank(core, primary) * SHARD_STAGGER_MS


def _request_votes_when_due(core: ClusterCore, primary: Member, is_manual: bool, now_ms: int) -> None:
    """Request votes to replace `primary`, if this replica's election delay is over or can be skipped.

    The delay is skipped if `is_manual` (CLUSTER FAILOVER) or if this replica is known to have the most data. It grows
    by 1 s for each replica newly found to have more data than this one.
    """
    election = core.election
    if not is_manual:
        rank = _replica_rank(core, primary)
        if rank > election.rank:
            added_ms = (rank - election.rank) * RANK_DELAY_MS
            election.due_ms += added_ms
            election.rank = rank
            core.outbox.log(Level.NOTICE, f"Replica rank updated to #{rank}, added {added_ms} milliseconds of delay.")
    goes_first = is_manual or _is_known_best_candidate(core, primary, now_ms)
    if not goes_first and core.gossip.caught_up_ms < election.due_ms:
        _log_obstacle(core, FailoverObstacle.WAITING_DELAY, now_ms)
        return
    _request_votes(core, primary, now_ms)


def _request_votes(core: ClusterCore, primary: Member, now_ms: int) -> None:
    """Start an election in a new epoch, and ask all members to vote for this replica to replace `primary`."""
    assert core.myself.is_replica and core.myself.primary is primary, "a replica stands only for its own primary"
    election = core.election
    core.raise_current_epoch(epochs.next_election_epoch(core))
    election.enter_stage(ElectionStage.REQUESTED, core.current_epoch)
    election.due_ms = now_ms
    election.is_manual = core.manual_failover.can_start  # False if the primary died before it had agreed.
    election.attempts += 1
    if election.attempts <= QUICK_ATTEMPTS:
        election.retry_ms = _next_retry_ms(core, now_ms)
    else:
        # Redis and Valkey voters refuse a second vote for two node timeouts. After this pause, all of them can vote
        # again.
        election.attempts = 0
        election.retry_ms = now_ms + 2 * attempt_timeout_ms(core.settings.node_timeout_ms)
    core.outbox.log(Level.NOTICE, f"Starting a failover election for epoch {election.epoch}.")
    if primary.is_failed:
        _broadcast_on_inbound_links(core, Fail(core.build_header(), primary.id))
    _broadcast_on_inbound_links(core, _build_vote_request(core))


def _next_retry_ms(core: ClusterCore, now_ms: int) -> int:
    """Return when to repeat an unanswered vote request: a random time 500 to 1000 ms after `now_ms`."""
    return now_ms + DELAY_MS + int(core.random.random() * JITTER_MS)


def _build_vote_request(core: ClusterCore) -> FailoverAuthRequest:
    """Return the FAILOVER_AUTH_REQUEST message for the current election.

    For a manual failover, or to replace a running primary, it has the FORCE_VOTE flag, which asks for votes
    even though the primary is not marked FAIL.
    """
    flags = MessageFlag.NONE
    if core.election.is_manual:
        flags = MessageFlag.FORCE_VOTE
    elif core.election.overrides_lease:
        flags = MessageFlag.FORCE_VOTE | MessageFlag.RECOVERING
    return FailoverAuthRequest(core.build_header(flags))


def _broadcast_on_inbound_links(core: ClusterCore, message: Fail | FailoverAuthRequest) -> None:
    """Send `message` to every member, preferably on the link that the member opened to this node.

    A member trusts messages on a link that it opened, which saves a verification round trip. Without such a link, this
    node's outbound link is used. An inbound link could belong to an impostor, so callers send retries on the outbound
    links.
    """
    for member in core.members.values():
        link = member.inbound_link or member.link
        if link is not None and not member.in_handshake:
            core.outbox.send(link.id, message)


# Votes ----------------------------------------------------------------------------------------------------------------


def _check_vote_timeouts(core: ClusterCore, now_ms: int) -> None:
    """Resend this replica's failover vote request if a retry is due, or give up the election.

    It is given up if, when the retry is due, it has timed out or another replica competes in the same epoch. A new
    election is then scheduled.
    """
    election = core.election
    late = now_ms - election.due_ms > _get_vote_validity_ms(core)
    if _has_lost_manual_election(core):
        election.enter_stage(ElectionStage.IDLE)
    elif core.gossip.caught_up_ms >= election.retry_ms:
        if not late and not _has_rivals(core) and election.epoch == core.current_epoch:
            # Keep the epoch. A Redis or Valkey voter grants no second vote for two node timeouts, and its first may
            # still be in flight.
            election.retry_ms = _next_retry_ms(core, now_ms)
            core.gossip.broadcast(_build_vote_request(core))
        else:
            election.enter_stage(ElectionStage.IDLE)
    elif late:
        election.enter_stage(ElectionStage.EXPIRED, election.epoch)
        _log_obstacle(core, FailoverObstacle.EXPIRED, now_ms)
    else:
        _log_obstacle(core, FailoverObstacle.WAITING_VOTES, now_ms)


def _has_lost_manual_election(core: ClusterCore) -> bool:
    """Return whether this replica should retry its manual election at once, because it has clashed with another.

    In a clash, the votes are overdue, and either a replica of another shard has won the same epoch or the two have split the
    votes.

    Writes are paused meanwhile, so the next attempt does not wait for the usual delay. After a split, the replicas try
    again one tick apart, in the order of their IDs.
    """
    election = core.election
    members = core.members.values()
    waited_ms = core.gossip.caught_up_ms - election.due_ms
    if not election.is_manual or waited_ms < TICK_MS or not 0 < election.attempts < QUICK_ATTEMPTS:
        return False
    if any(each.config_epoch == election.epoch for each in members):
        return True
    rivals_ahead = sum(each.id < core.myself.id and each.vote_requested_ms >= election.due_ms - TICK_MS for each in members)
    is_split = election.is_contested and bool(election.voters)  # Without any vote, the voters may only be slow.
    return is_split and waited_ms >= TICK_MS * (1 + rivals_ahead)


def _has_rivals(core: ClusterCore) -> bool:
    """Return whether another node competes with this replica's election, so that a majority may be out of reach.

    A node competes if it has requested votes in the election's epoch or a later one, or has such an epoch as its config
    epoch. Each voter has only one vote per epoch.
    """
    epoch = core.election.epoch
    return core.rival_election_epoch >= epoch or any(member.config_epoch >= epoch for member in core.members.values())


def on_vote(core: ClusterCore, voter: Member, header: BusHeader, now_ms: int) -> None:
    """Count a FAILOVER_AUTH_ACK from `voter`, and promote this replica once it has a majority.

    Each voter counts once, and only for the epoch of the request.
    """
    election = core.election
    primary = core.myself.primary
    if not election.epoch or header.current_epoch != election.epoch or not voter.is_voter:
        return
    if header.timeout_ms:
        election.voter_timeout_ms = min(header.timeout_ms, election.voter_timeout_ms or header.timeout_ms)
    if primary is None or primary.id != election.primary or not _are_votes_in_time(core, now_ms):
        return
    if find_data_obstacle(core, now_ms) is FailoverObstacle.NOT_SYNCED:
        return  # It stood as a member of an in-sync set, and a voter has just shown that the mode has ended.
    present_voters = {each.id for each in core.list_voters()}
    election.voters = {voter.id, *election.voters} & present_voters  # A replaced voter's vote lapses.
    if len(election.voters) < quorum(core.voter_count):
        return
    core.outbox.log(Level.NOTICE, "Failover election won: I'm the new master.")
    if core.myself.config_epoch < election.epoch:
        core.raise_config_epoch(core.myself, election.epoch)
        core.outbox.log(Level.NOTICE, f"configEpoch set to {election.epoch} after successful failover")
    core.last_vote_epoch = max(core.last_vote_epoch, election.epoch)  # Its shard has already voted in that epoch.
    core.rejoining = False  # A majority has just accepted this node, so no rejoin delay is needed.
    core.last_minority_ms = None
    # The lease starts at the request, from which no other replica can be elected. The votes may have been read much
    # later.
    core.lease.granted_ms = max(core.lease.granted_ms, election.due_ms)
    core.lease.needed = True
    if election.is_manual:  # Hold the clients, because a synchronous winner needs a round before it serves.
        core.lease.handover_until_ms = now_ms + core.settings.node_timeout_ms // lease.SUCCESSOR_WAIT_DIVISOR
    promote(core, primary, now_ms)


def _are_votes_in_time(core: ClusterCore, now_ms: int) -> bool:
    """Return whether votes that arrive now still count, that is, whether this replica's election has not timed out.

    A replica that was suspended (SIGSTOP) reads votes before its next tick can expire them. By then another replica may
    have been elected, or a primary that paused for a manual failover may have resumed writes.
    """
    election = core.election
    manual = core.manual_failover
    if election.stage is ElectionStage.EXPIRED or now_ms < election.planned_ms:
        return False
    if election.is_manual and now_ms > manual.deadline_ms:
        return False
    if election.is_named and not restarts.is_named(core, now_ms):
        return False
    return now_ms - election.due_ms <= _get_vote_validity_ms(core)


def _get_vote_validity_ms(core: ClusterCore) -> int:
    """Return for how long after its request this replica may count votes. A voter's own timeout limits its vote too."""
    election = core.election
    validity_ms = voting.vote_validity_ms(core, election.is_manual)
    return validity_ms if election.is_manual else min(validity_ms, election.voter_timeout_ms or validity_ms)


def promote(core: ClusterCore, primary: Member, now_ms: int, *, is_takeover: bool = False) -> None:
    """Make this replica a primary, take over the slots of `primary`, and announce that to all nodes.

    The caller must have set the new config epoch. `is_takeover` means that an operator has skipped the election.
    """
    assert core.myself.primary is primary, "a replica replaces only its own primary"
    assert is_takeover or len(core.election.voters) >= quorum(core.voter_count), "a winner has a majority"
    assert core.myself.config_epoch >= core.election.epoch, "a winner claims the slots in at least its election's epoch"
    bits = core.slotmap.bits(primary.id)
    # A manual failover pauses only writes, and in a synchronous shard the former primary's reads must not be stale.
    is_synchronous = bool(sync_queries.get_required_epoch(core, core.myself))
    former_may_serve = not is_takeover and (is_synchronous if core.election.is_manual else core.election.overrides_lease)
    has_synced = core.history.origin is DataOrigin.LIVE  # Files may be older than they seem.
    roles.become_primary(core)
    core.history.has_all_acknowledged = is_synchronous and has_synced
    core.assign_slots(bits, core.myself)
    if core.voters.current.shards:
        voter_list.refresh(core)
    for slot in [slot for slot in core.slotmap.migrating if not bits >> slot & 1]:
        core.slotmap.close_slot(slot)  # The stream from the former primary was behind the bus.
    for member in core.members.values():
        member.last_pong_sent_ms = now_ms  # The former primary may have just renewed this member's lease.
    lease_lengths.honour(core, lease_lengths.find_longest_ms(core), now_ms)
    voting.inherit_votes(core, now_ms)
    if former_may_serve:
        succession.on_election_won(core, primary, now_ms)
    core.succession.promoted_ms = now_ms
    core.succession.predecessor = None if primary.lacks_numbers else primary.id
    if is_takeover or sync_queries.is_foreign(primary):
        sync_epochs.force(core)
    core.election = Election()
    core.end_manual_failover()
    health.update_cluster_state(core, now_ms)
    core.gossip.broadcast_pong(now_ms)
    for member in core.gossip.members.others():
        core.gossip.push_state(member, now_ms)  # This node may be killed after a write, before it can be pinged back.


def _log_obstacle(core: ClusterCore, obstacle: FailoverObstacle, now_ms: int) -> None:
    """Log why this replica cannot fail over yet, if the reason has changed or was last logged ten seconds ago."""
    election = core.election
    if obstacle is election.obstacle and now_ms - election.obstacle_logged_ms < _LOG_REPEAT_MS:
        return
    election.obstacle = obstacle
    election.obstacle_logged_ms = now_ms
    reason = obstacle.value.format(primary=core.shard_primary(core.myself).display_name)
    core.outbox.log(Level.NOTICE, f"Currently unable to failover: {reason}")
