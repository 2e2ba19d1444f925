"""The primary's lease: the period in which it may serve clients, renewed whenever a majority answers its pings.

A partitioned primary cannot be replaced until one node timeout after it sent the last ping that a majority answered, so
that is when it stops serving. A Redis primary stops only once it has itself flagged enough nodes as failing, up to
another node timeout later. In the meantime it acknowledges writes that will be lost.

For each voter, `Member.acked_ping_ms` is the time at which this primary *sent* the latest ping that the voter answered
on the outbound link. This primary counts toward its own majority. The lease expires one node timeout after the latest
time that a majority has acknowledged, or sooner if a voter has a shorter timeout (`lease_lengths.py`). Just enough voters
for a majority are pinged, and often enough that the lease never nears its end while they answer.

A primary that was suspended past the end of its lease (SIGSTOP, a paused machine) may have been replaced, and the news
may still be in flight. A paused virtual machine's monotonic clock may have stopped too, so a forward jump of the wall
clock also counts as a suspension. Such a primary serves no client until it has *revalidated* its slots, which requires
all of the following:

- A majority has answered two rounds of pings sent after it resumed. In the first round the other nodes learn that it
  still claims its slots, and those that know better send an UPDATE before or alongside their PONG. The second round
  gives such messages time to arrive.
- Its replicas have answered one round, since any successor would be among them.
- Every node that an UPDATE named as the owner of its slots has answered.

If revalidation takes longer than the node timeout, this primary's cluster state becomes fail, as for any node in a
minority.
"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover import lease_lengths
from hashslot.cluster.failover.lease_state import Lease
from hashslot.gossip import cron
from hashslot.gossip.detector import quorum
from hashslot.gossip.members import FAIL, PFAIL, Member
from hashslot.gossip.messages import Update

RENEW_DIVISOR = 4
"""A voter is pinged again when its last acknowledged ping is older than the node timeout divided by this."""
PING_WAIT_DIVISOR = 8
"""A voter that has not answered within the node timeout divided by this is skipped, and another one is pinged."""
REPLICA_WAIT_DIVISOR = 4
"""During revalidation, replicas are awaited for at most the node timeout divided by this."""
CONTEST_WAIT_DIVISOR = 2
SUCCESSOR_WAIT_DIVISOR = 4
"""Clients wait for a successor, in this shard or in others, for at most the node timeout divided by this."""
SUSPEND_THRESHOLD_MS = 300
"""A longer gap between two ticks, or one of half the node timeout, means that this process was suspended."""


def is_needed(core: ClusterCore) -> bool:
    """Return whether this node needs a lease to serve: it owns slots or votes, and is not the only voter."""
    return core.myself.is_owner_or_voter and count_others_needed(core) > 0


def count_others_needed(core: ClusterCore) -> int:
    """Return how many other voters this node needs for a majority: one less than the quorum if it votes itself."""
    return quorum(core.voter_count) - core.myself.is_voter


def expiry_ms(core: ClusterCore) -> int:
    """Return when this primary's lease expires: one node timeout after it sent the last ping that a majority answered.

    If the lease was granted more recently than that, for example by winning an election, the timeout runs from the
    grant.
    """
    renewed_until_ms = _find_renewed_until_ms(core, _list_unchallenged_voters(core))
    if core.lease.granted_ms + core.settings.node_timeout_ms <= renewed_until_ms:
        return renewed_until_ms
    return max(renewed_until_ms, core.lease.granted_ms + lease_lengths.find_shortest_ms(core))


def majority_acked_ms(core: ClusterCore) -> int:
    """Return the latest time T such that a majority of the voters has answered a ping sent at T or later, or 0.

    This node counts toward the majority. Requires at least one other voter.
    """
    times = [voter.acked_ping_ms for voter in _list_unchallenged_voters(core) if _renews_lease(core, voter)]
    return _find_majority_time(core, times)


def _list_unchallenged_voters(core: ClusterCore) -> list[Member]:
    """Return the other voters, except those that this node has voted to replace (see `voting.py`)."""
    return [voter for voter in other_voters(core) if not voter.lease_blocked_until_ms]


def _renews_lease(core: ClusterCore, voter: Member) -> bool:
    """Return whether the last PONG from `voter` counts toward this primary's lease.

    It does not count if `voter` refuses to renew leases, or had a newer voter list than this node has.
    """
    return not voter.withholds_leases and voter.acked_list_number <= core.voters.current.number


def _find_renewed_until_ms(core: ClusterCore, voters: list[Member]) -> int:
    """Return when this primary's lease expires if only the answers of `voters` count, or 0 if they are too few."""
    timeout_ms = core.settings.node_timeout_ms
    times = [voter.acked_ping_ms + (voter.lease_ms or timeout_ms) for voter in voters if _renews_lease(core, voter)]
    return _find_majority_time(core, times)


def _find_majority_time(core: ClusterCore, times: list[int]) -> int:
    """Return the latest time T such that the voters whose time is T or later form a majority with this node.

    `times` has one time for each other voter. Returns 0 if there are too few for a majority.
    """
    others_needed = count_others_needed(core)
    return sorted(times, reverse=True)[others_needed - 1] if len(times) >= others_needed else 0


def has_reached_majority(core: ClusterCore, now_ms: int) -> bool:
    """Return whether a majority has answered this primary within the node timeout, whether or not that renewed its lease."""
    since_ms = now_ms - core.settings.node_timeout_ms
    answers = sum(voter.acked_ping_ms >= since_ms for voter in other_voters(core))
    return answers >= count_others_needed(core) or max(core.lease.granted_ms, core.started_ms) >= since_ms


def has_expired(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this primary's lease has expired, so that it must not serve.

    Always true if this primary has voted for its own replacement and does not know the outcome yet. Otherwise always
    false while clients are on hold after a suspension of the process (SIGSTOP), since none is served then anyway.
    """
    if now_ms < core.myself.lease_blocked_until_ms:
        return True  # It has voted for its own successor, and withholds its lease like any other voter.
    return not core.lease.revalidating_since_ms and is_needed(core) and now_ms > expiry_ms(core)


def is_lost(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this primary's lease has expired, and clients must get errors instead of waiting for its renewal.

    They wait if it has lapsed only because this node has just voted to replace other voters, as when several shards fail
    over at once. The successors count as soon as they announce themselves, usually within one round trip.
    """
    if not has_expired(core, now_ms):
        return False
    return now_ms < core.myself.lease_blocked_until_ms or not _is_valid_but_for_recent_votes(core, now_ms)


def _is_valid_but_for_recent_votes(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this primary's lease would be valid if its most recent failover votes were ignored.

    Once it has voted to replace another primary, that primary's PONGs normally stop counting toward the lease. This check
    still counts them.
    """
    timeout_ms = core.settings.node_timeout_ms
    recent_ms = now_ms - timeout_ms // SUCCESSOR_WAIT_DIVISOR
    voters = [
        voter
        for voter in other_voters(core)
        if not voter.lease_blocked_until_ms or core.votes[voter.id].granted_ms >= recent_ms
    ]
    return now_ms <= _find_renewed_until_ms(core, voters)


def may_have_been_replaced(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this primary may have been failed over, because no majority has answered it for two node timeouts.

    Also true if this primary has voted for its own replacement and does not know the outcome yet.

    Such a primary does not vote in other shards' failovers. An expired lease alone is not enough: on a busy machine all
    leases can lapse briefly at once, and if no node voted then, a dead primary would never be replaced.
    """
    if now_ms < core.myself.lease_blocked_until_ms:
        return True
    return is_needed(core) and now_ms > expiry_ms(core) + core.settings.node_timeout_ms


def may_have_successor(core: ClusterCore, now_ms: int) -> bool:
    """Return whether a replica may have replaced this primary.

    That is possible if this node has voted for its own replacement, or if its lease has expired and some other node of its
    shard has not answered as its replica within the node timeout.
    """
    is_voted_out = now_ms < core.myself.lease_blocked_until_ms
    return is_voted_out or (has_expired(core, now_ms) and not _is_followed_by_whole_shard(core, now_ms))


def may_vote_in_other_shards(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this primary may vote in another shard's election.

    It must be sure that no replica has replaced it, or its shard would vote twice. It is sure if a majority has answered it
    recently, or if all other nodes of its shard have recently answered as its replicas.

    The replicas' answers are not enough while a vote of this node has an unknown outcome, because the winner could have
    helped to elect a successor. The exception is a cluster with two voters, in which no successor wins without this node's
    vote. There, this node may repeat the vote that has just ended its lease.
    """
    if not may_have_been_replaced(core, now_ms):
        return True
    if now_ms < core.myself.lease_blocked_until_ms:
        return False
    if any(voter.lease_blocked_until_ms for voter in other_voters(core)):
        return core.voter_count == 2 and _is_valid_but_for_recent_votes(core, now_ms)
    return _is_followed_by_whole_shard(core, now_ms)


def _is_followed_by_whole_shard(core: ClusterCore, now_ms: int) -> bool:
    """Return whether every other node of this primary's shard has answered as its replica within the node timeout."""
    since_ms = now_ms - core.settings.node_timeout_ms
    shard = core.shard_name
    peers = [member for member in core.gossip.members.others() if core.get_shard_name(member) == shard]
    return all(peer.primary is core.myself and peer.acked_ping_ms >= since_ms for peer in peers)


def is_taking_over(core: ClusterCore) -> bool:
    """Return whether this node has won a manual failover, and holds its clients until it may serve."""
    return bool(core.lease.handover_until_ms) and not core.ok


def serves_until_ms(core: ClusterCore) -> int | None:
    """Return the time until which this primary's lease lets it execute client requests, or None for no limit.

    Returns 0 while clients are on hold: after a suspension of the process, until a majority confirms this node's slots,
    and after a manual failover, until this node may serve.
    Returns None if this node needs no lease, or if the cluster state is fail, since slot routing then rejects requests.
    """
    if is_taking_over(core):
        return 0
    if not core.ok or not is_needed(core):
        return None
    if core.lease.revalidating_since_ms:
        return 0
    # A vote can end the lease.
    is_outdated = core.votes and any(core.members[node].lease_blocked_until_ms for node in core.votes)
    return expiry_ms(core) if core.lease.until_ms is None or is_outdated else core.lease.until_ms


def end_handover_if_serving(core: ClusterCore) -> None:
    """Stop keeping clients on hold after a manual failover, if this new primary's cluster state has become ok.

    In a later outage, clients then get CLUSTERDOWN instead of waiting.
    """
    if core.ok:
        core.lease.handover_until_ms = 0


def other_voters(core: ClusterCore) -> list[Member]:
    """Return the voters other than this node."""
    return [voter for voter in core.list_voters() if voter is not core.myself]


def check_and_renew(core: ClusterCore, now_ms: int) -> None:
    """Renew this primary's lease by pinging voters if that is due, and update its expiry time.

    If the process turns out to have been suspended (SIGSTOP, a paused machine) past the lease's end, instead hold all
    clients and start checking with the other nodes that it still owns its slots. Called on every tick, and when a
    request arrives after the lease's expiry.
    """
    lease = core.lease
    gap_ms = now_ms - lease.checked_ms if lease.checked_ms else 0
    wall_jump_ms = max(0, core.gossip.wall_ahead_ms - lease.wall_ahead_ms) if lease.checked_ms else 0
    lease.checked_ms = now_ms
    lease.wall_ahead_ms = core.gossip.wall_ahead_ms
    if not is_needed(core):
        _end_revalidation(lease, None)
        return
    suspended_ms = gap_ms + wall_jump_ms
    was_suspended = suspended_ms > min(SUSPEND_THRESHOLD_MS, core.settings.node_timeout_ms // 2)
    suspended_past_lease = was_suspended and lease.until_ms is not None and now_ms + wall_jump_ms > lease.until_ms
    if core.ok and not lease.revalidating_since_ms and suspended_past_lease:
        core.outbox.log(
            Level.WARNING,
            f"This process was suspended for {suspended_ms} ms; holding clients until a majority has confirmed its slots.",
        )
        _begin_revalidation(core, now_ms)
    elif not lease.revalidating_since_ms:
        if suspended_past_lease and not core.rejoining:
            # The state is already fail. Apply the rejoin delay, so that the first answer does not end it.
            core.last_minority_ms = now_ms
        _renew(core, now_ms)
        lease.until_ms = expiry_ms(core)
        if core.ok and now_ms > lease.until_ms:
            core.outbox.needs_state_update = True
    after_event(core, now_ms)


def extend(core: ClusterCore, voters: list[Member], now_ms: int) -> bool:
    """Extend this primary's lease from the latest answers of `voters`, and return whether that has worked.

    This is the shortcut for `check_and_renew` in `routine.py`, which has just pinged all other voters. It returns False and
    changes nothing if the lease may have expired, or if a granted lease, as after an election, outlasts the answers.
    """
    lease = core.lease
    wall_ahead_ms = core.gossip.wall_ahead_ms
    if lease.until_ms is not None:
        until_ms = _find_renewed_until_ms(core, voters)
        if until_ms < now_ms or until_ms < lease.granted_ms + core.settings.node_timeout_ms:
            return False
        if now_ms + abs(wall_ahead_ms - lease.wall_ahead_ms) > lease.until_ms:
            return False
        lease.until_ms = until_ms
    lease.checked_ms = now_ms
    lease.wall_ahead_ms = wall_ahead_ms
    return True


def shorten_to_timeout(core: ClusterCore, now_ms: int) -> None:
    """End this primary's lease no later than its new node timeout allows, before other nodes learn of that timeout.

    The last pings may be older than that. Clients then wait for new answers, as after a suspension, instead of failing.
    """
    lease = core.lease
    if not lease.until_ms or not is_needed(core):
        return
    previous_ms = lease.until_ms
    lease.until_ms = min(previous_ms, expiry_ms(core))
    is_ending = lease.until_ms < min(previous_ms, now_ms + core.settings.node_timeout_ms // 2)
    if is_ending and core.ok and not lease.revalidating_since_ms:
        core.outbox.log(Level.NOTICE, "The node timeout has been lowered; holding clients until a majority has answered.")
        _begin_revalidation(core, now_ms)


def _renew(core: ClusterCore, now_ms: int) -> None:
    """Ping enough voters to renew this primary's lease with a majority, skipping those that have answered recently."""
    timeout_ms = lease_lengths.find_shortest_ms(core)
    renew_ms = min(max(timeout_ms // RENEW_DIVISOR, cron.ping_period_ms(core.gossip)), timeout_ms // 2)
    ping_voters(core, now_ms, acked_since_ms=now_ms - renew_ms, max_wait_ms=timeout_ms // PING_WAIT_DIVISOR)


def ping_voters(core: ClusterCore, now_ms: int, *, acked_since_ms: int, max_wait_ms: int, everyone: bool = False) -> bool:
    """Ping enough voters to form a majority, most recently heard first. Return whether any ping was sent.

    Args:
        acked_since_ms: A voter that has answered a ping sent at this time or later counts without a new ping.
        max_wait_ms: So does a voter whose pending ping is no older than this.
        everyone: Ping all voters, not just a majority.
    """
    remaining = core.voter_count if everyone else count_others_needed(core)
    pinged = False
    for voter in sorted(other_voters(core), key=lambda voter: -voter.acked_ping_ms):
        link = voter.link
        if remaining == 0:
            break
        if voter.withholds_leases:
            continue
        if voter.acked_ping_ms >= acked_since_ms:
            remaining -= 1
        elif link is not None and link.opened:
            if not link.pending_pings:
                core.gossip.ping_now(voter, link, now_ms, with_gossip=False)
                pinged = True
                remaining -= 1
            elif now_ms - link.pending_pings[0] <= max_wait_ms:
                remaining -= 1
    return pinged


# Revalidation after a suspension --------------------------------------------------------------------------------------


def _begin_revalidation(core: ClusterCore, now_ms: int) -> None:
    """Put all clients on hold, and ping the other nodes to find out whether this primary still owns its slots.

    Called when the lease has ended without a sign of a partition, as when the process was suspended (SIGSTOP, a paused
    machine). A replica may have replaced this primary in that time.
    """
    lease = core.lease
    cron.adjust_after_suspend(core.gossip, now_ms)
    lease.granted_ms = min(lease.granted_ms, now_ms - 1)
    lease.revalidating_since_ms = now_ms
    _start_ping_round(core, now_ms)


def _start_ping_round(core: ClusterCore, now_ms: int) -> None:
    """Ping every other voter and this node's replicas, and record when this round of pings began.

    After this primary's process was suspended, their answers show whether it still owns its slots.
    """
    core.lease.round_started_ms = now_ms
    ping_voters_and_replicas(core, now_ms)


def ping_voters_and_replicas(core: ClusterCore, now_ms: int) -> None:
    """Ping every other voter and this primary's replicas, even those that have yet to answer an earlier ping."""
    for member in [*other_voters(core), *core.myself.replicas]:
        if member.link is not None and member.link.opened:
            core.gossip.ping_now(member, member.link, now_ms)


def on_alleged_owner(core: ClusterCore, update: Update, now_ms: int) -> None:
    """Remember that an unverified UPDATE names `update.node` as the owner of some of this primary's slots.

    Does nothing unless this primary is resuming from a suspension of its process and has its clients on hold. The
    clients then stay on hold until `update.node` has answered a ping, or a short time has passed.
    """
    own_slots = core.slotmap.bits(core.myself.id)
    if core.lease.revalidating_since_ms and int.from_bytes(update.slots, "little") & own_slots:
        core.lease.alleged_owners[update.node] = now_ms


def after_event(core: ClusterCore, now_ms: int) -> None:
    """Update the lease after any event: grant one if this node has just come to need it, such as by getting slots.

    If clients are on hold after a suspension of the process, also check whether they can be released. Serving resumes
    once a majority has answered two rounds of pings. If that takes longer than the node timeout, the lease expires
    instead.
    """
    lease = core.lease
    needed = is_needed(core)
    if needed and lease.needed is False and not core.voters.current.shards:
        # This node has just received slots, or stopped being the only voter. Under a list, only answers give a lease.
        lease.granted_ms = max(lease.granted_ms, now_ms)
    lease.needed = needed
    is_reset = not core.slotmap.assigned_count  # CLUSTER RESET forgets the owners of all slots.
    if now_ms > lease.handover_until_ms or core.myself.is_replica or is_reset:
        lease.handover_until_ms = 0
    if not lease.revalidating_since_ms:
        return
    if not needed:
        _end_revalidation(lease, None)
        return
    timeout_ms = core.settings.node_timeout_ms
    if majority_acked_ms(core) >= lease.round_started_ms:
        if not lease.in_second_round:
            if now_ms > lease.round_started_ms:  # Otherwise first-round answers would also count for the second round.
                lease.in_second_round = True
                _start_ping_round(core, now_ms)
        elif not _is_awaiting_replies(core, now_ms):
            core.outbox.log(
                Level.NOTICE, f"A majority has confirmed this node after {now_ms - lease.revalidating_since_ms} ms."
            )
            _end_revalidation(lease, expiry_ms(core))
            return
    if now_ms - lease.revalidating_since_ms > timeout_ms:
        core.outbox.log(
            Level.WARNING, "No majority confirmed this node's slots within the node timeout; it stops serving them."
        )
        _end_revalidation(lease, 0)
        lease.granted_ms = 0
        core.outbox.needs_state_update = True


def _is_awaiting_replies(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this primary must keep clients on hold for a PONG from a node that may have taken its slots.

    Used when the process resumes from a suspension. The nodes in question are this primary's live replicas and any node
    that an UPDATE named as the owner. Each is awaited for only a fraction of the node timeout.
    """
    lease = core.lease
    timeout_ms = core.settings.node_timeout_ms
    if now_ms - lease.revalidating_since_ms <= timeout_ms // REPLICA_WAIT_DIVISOR:
        for replica in core.myself.replicas:
            if replica.acked_ping_ms < lease.revalidating_since_ms and not replica.flags & (FAIL | PFAIL):
                return True
    for node, since_ms in lease.alleged_owners.items():
        member = core.members.get(node)
        if (
            member is not None
            and member.acked_ping_ms < since_ms
            and now_ms - since_ms <= timeout_ms // CONTEST_WAIT_DIVISOR
        ):
            return True
    return False


def _end_revalidation(lease: Lease, until_ms: int | None) -> None:
    """End the check of whether this primary still owns its slots after its process was suspended.

    Clients are no longer held, and `lease` now expires at `until_ms`.
    """
    lease.revalidating_since_ms = lease.round_started_ms = 0
    lease.in_second_round = False
    lease.until_ms = until_ms
    lease.alleged_owners.clear()
