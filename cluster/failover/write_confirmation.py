"""Write confirmation: limit how long a partitioned primary keeps acknowledging writes.

The lease (`lease.py`) ensures that two primaries never acknowledge writes to the same slot at the same time. It does
not ensure that acknowledged writes survive. A partitioned primary serves until its lease expires, and every write it
acknowledged during that node timeout is lost when it rejoins as a replica. Redis and Valkey primaries keep serving at
least as long.

So a primary tracks the age of its oldest *unconfirmed* write. When the age exceeds `window_ms`, the primary still
executes writes but withholds their replies until the writes are confirmed or the lease expires. If the lease expires,
it closes the connections, because the outcome of those writes is unknown. If the wait grows long, it also stops
executing writes, so that later clients can be told that nothing was done. A partitioned primary therefore loses the
writes it acknowledged in the last `window_ms`, not in the last node timeout.

All writes made before a given moment are confirmed by either of the following:

- Every failover candidate has acknowledged the replication stream up to that moment (requested with REPLCONF GETACK, as
  for WAIT). All candidates are required, because one of two replicas may be partitioned together with the primary.
- A majority of the voters has answered pings that this primary sent after that moment (regular gossip pings count).
  Then no replica had been elected in its place, and as far as can be known, the stream got through as the pings did.
  This way no client is delayed by a replica that is dead, stopped, busy with a full sync, or connected from an address
  other than the one it advertises. It says nothing about what the replicas have: a primary that loses its replication
  links and then dies loses writes, as with any asynchronous replication.

The first unconfirmed write triggers a GETACK at once, in the same packet as the write. Under load, GETACK is sent twice
per window. If the replicas are late, the primary pings other voters: first just enough for a majority, then all of
them. In a healthy cluster the answer arrives one round trip later, well within the window, so no client waits. An
occasional writer does not wait either, because what counts is the age of its write, not the time since the last answer.
Without writes, nothing is sent. The first write waits for confirmation only if recent gossip pings have also gone
unanswered.

Confirmation is not needed when no replica could be elected. That is the case if no replica is both willing and recent
enough (a failed replica still counts, as it may be back without this node's knowledge), or if the other voters are not
a majority without this one (two primaries). Nor is it needed in a synchronous shard, whose replies wait for the replicas.

On slow networks the window is three round-trip times, since otherwise every writer would wait. The shortest of the last
three round trips is used, because the first answers of each kind look slow after a brief outage. In large clusters the
window grows with the number of voters to ping, which limits those pings to 500 per second.

While the replicas answer in time, the caller may take over the requests (`delegate`), so that a write costs no step.
"""

from collections.abc import Callable, Iterable

from hashslot.cluster import idle
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level, RequestReplicaAcks
from hashslot.cluster.failover import lease
from hashslot.cluster.failover.lease_state import ConfirmationBasis, ProbeTerms
from hashslot.gossip import cron
from hashslot.gossip.detector import quorum
from hashslot.gossip.ids import Address, NodeId
from hashslot.gossip.members import HANDSHAKE, NOFAILOVER, Member
from hashslot.gossip.sync_status import SyncStage

MIN_WINDOW_MS = 100
WINDOW_DIVISOR = 20
MAX_BASE_WINDOW_MS = 250
PER_VOTER_MS = 2
ROUND_TRIPS = 3
SILENCE_MARGIN_MS = 300
"""The majority counts as silent when gossip pings have gone unanswered for this much longer than the ping period."""
PING_WAIT_DIVISOR = 8
"""A voter that has not answered within `window_ms` divided by this is skipped, and another one is pinged."""


def failover_candidates(core: ClusterCore, now_ms: int) -> list[Member]:
    """Return the replicas that could be elected to replace this node.

    Excludes replicas that never fail over, and those that failed so long ago that `elections.find_data_obstacle` rules
    them out.
    """
    return _select_electable(core, core.myself.replicas, now_ms)


def list_present_and_future_candidates(
    core: ClusterCore, now_ms: int, get_contact_ms: Callable[[NodeId], int] | None = None
) -> list[Member]:
    """Return the failover candidates, and the other nodes of this shard that can become candidates.

    A node that was suspended or partitioned during a failover is not this node's replica yet. When it returns, it can be
    elected with the data and the slots that it had. `get_contact_ms` returns a member's last request on a replication link.
    However long it has been flagged as FAIL, it counts for twice the validity after that: what this node has sent can arrive
    just before the validity ends, and begin it anew.
    """
    myself = core.myself
    peers = [
        member
        for member in core.gossip.members.others()
        if member.primary is myself or (member.shard_id == myself.shard_id and not _has_left_with_shard_id(member))
    ]
    return _select_electable(core, peers, now_ms, get_contact_ms)


def _has_left_with_shard_id(member: Member) -> bool:
    """Return whether `member` is a reachable primary of the kind that keeps its shard ID after CLUSTER RESET."""
    return member.is_primary and member.lacks_numbers and not member.is_down


def _select_electable(
    core: ClusterCore, members: Iterable[Member], now_ms: int, get_contact_ms: Callable[[NodeId], int] | None = None
) -> list[Member]:
    """Return the `members` of this shard that may fail over, and whose data may be recent enough for that."""
    settings = core.settings
    excluded = HANDSHAKE | NOFAILOVER
    max_data_age_ms = (
        settings.node_timeout_ms * (settings.replica_validity_factor + 1) + settings.repl_ping_replica_period_s * 1000
    )

    def is_too_old(member: Member) -> bool:
        if not member.is_failed or not settings.replica_validity_factor:
            return False
        contact_ms = 0 if get_contact_ms is None else get_contact_ms(member.id)
        has_recent_contact = contact_ms > 0 and now_ms - contact_ms <= 2 * max_data_age_ms
        return not has_recent_contact and now_ms - member.fail_since_ms > max_data_age_ms

    return [member for member in members if not member.flags & excluded and not is_too_old(member)]


def is_needed(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this primary's writes need confirmation, because it could be replaced while it is partitioned.

    That is so if it has an electable replica, and the other voters form a majority without it.
    """
    if not core.myself.replicas or not lease.is_needed(core) or core.sync.stage is not SyncStage.OFF:
        return False
    other_voter_count = core.voter_count - core.myself.is_voter
    return other_voter_count >= quorum(core.voter_count) and bool(failover_candidates(core, now_ms))


def window_ms(core: ClusterCore) -> int:
    """Return how long a write may stay unconfirmed by the replicas or a majority before write replies are withheld.

    This is normally 100 to 250 ms, and longer on a slow network or in a large cluster.
    """
    base_ms = _base_window_ms(core)
    network_ms = ROUND_TRIPS * min(core.confirmation.round_trips_ms)
    return base_ms if network_ms <= base_ms else max(base_ms, min(network_ms, core.settings.node_timeout_ms // 2))


def _base_window_ms(core: ClusterCore) -> int:
    """Return how long a write may stay unconfirmed before write replies are withheld, ignoring network latency.

    This is a twentieth of the node timeout, clamped to 100 to 250 ms, but at least 2 ms per other voter in a majority.
    """
    if (basis := core.confirmation.basis) is not None:
        return basis.base_window_ms
    wanted_ms = min(max(core.settings.node_timeout_ms // WINDOW_DIVISOR, MIN_WINDOW_MS), MAX_BASE_WINDOW_MS)
    return max(wanted_ms, PER_VOTER_MS * (quorum(core.voter_count) - 1))


def reply_deadline_ms(core: ClusterCore) -> int | None:
    """Return the time after which replies to writes must be withheld, because an earlier write is still unconfirmed.

    A write is confirmed by the replicas or by a majority of the primaries. Returns None if all writes are confirmed or
    the cluster is down.
    """
    since_ms = core.confirmation.unconfirmed_since_ms
    return None if since_ms is None or not core.ok else since_ms + window_ms(core)


def next_request_ms(core: ClusterCore) -> int | None:
    """Return the time at which this primary should next ask its replicas or the voters to confirm its writes.

    Writes executed from then on must be reported to `on_writes`, which sends the request. Returns 0 for at once, and
    None if writes currently need no confirmation.
    """
    confirmation = core.confirmation
    if confirmation.unconfirmed_since_ms is None:
        return 0 if core.ok and (confirmation.basis is not None or is_needed(core, confirmation.last_event_ms)) else None
    voters_ms = max(
        confirmation.unconfirmed_since_ms + _voter_fallback_ms(core),
        confirmation.voters_pinged_ms + window_ms(core) // PING_WAIT_DIVISOR,
    )
    return (
        voters_ms
        if confirmation.required_offset is not None
        else min(voters_ms, confirmation.getack_sent_ms + _base_window_ms(core) // 2)
    )


def postponed_request_ms(core: ClusterCore) -> int | None:
    """Return when to send a postponed GETACK, or None if all writes are confirmed or a GETACK is still unanswered.

    A GETACK is postponed if a write comes too soon after the previous GETACK. A later write usually triggers it before the
    returned time, which is just early enough to avoid pinging other voters.
    """
    confirmation = core.confirmation
    if confirmation.unconfirmed_since_ms is None or confirmation.required_offset is not None:
        return None
    return max(confirmation.unconfirmed_since_ms, confirmation.getack_sent_ms) + _postponement_ms(core)


def _postponement_ms(core: ClusterCore) -> int:
    """Return how long after one GETACK the next may be postponed, if there have been writes since."""
    return _base_window_ms(core) * 6 // 10


def _voter_fallback_ms(core: ClusterCore) -> int:
    """Return how long to wait for the replicas to confirm a write before also pinging other primaries to confirm it.

    This is 70% of `window_ms`, the time after which write replies are withheld.
    """
    return window_ms(core) * 7 // 10


# Delegation -----------------------------------------------------------------------------------------------------------


def find_probe_terms(core: ClusterCore, now_ms: int) -> ProbeTerms | None:
    """Return what the caller needs to confirm writes with REPLCONF GETACK without running the state machine.

    That is the replicas to ask and the time limits. None means that the caller must report its writes to `on_writes`
    instead.
    """
    confirmation = core.confirmation
    if confirmation.required_offset is not None or confirmation.stalled or idle.is_waiting(core):
        return None
    basis = confirmation.basis = _build_basis(core, now_ms)
    if basis is None or window_ms(core) > basis.base_window_ms:  # A slow network needs its round trips measured.
        return None
    return ProbeTerms(
        [replica.address for replica in failover_candidates(core, now_ms)],
        interval_ms=basis.base_window_ms // 2,
        delay_ms=_postponement_ms(core),
        patience_ms=_voter_fallback_ms(core),
        until_ms=basis.majority_ms + cron.ping_period_ms(core.gossip) + SILENCE_MARGIN_MS,
    )


def delegate(core: ClusterCore) -> tuple[int, int]:
    """Let the caller track which writes the replicas have acknowledged, until it calls `end_delegation`.

    Returns the time of the oldest unconfirmed write, or 0 if there is none, and the time of the last GETACK.
    """
    confirmation = core.confirmation
    since_ms = confirmation.unconfirmed_since_ms
    confirmation.unconfirmed_since_ms = None
    confirmation.is_delegated = True
    return since_ms or 0, confirmation.getack_sent_ms


def end_delegation(core: ClusterCore, oldest_ms: int, getack_sent_ms: int, now_ms: int) -> None:
    """Resume tracking the writes that replicas have yet to acknowledge, a job that `delegate` gave to the caller.

    `oldest_ms` is the time of the oldest unacknowledged write, or 0 if there is none. `getack_sent_ms` is the time of the
    caller's last GETACK.
    """
    confirmation = core.confirmation
    confirmation.is_delegated = False
    confirmation.getack_sent_ms = max(confirmation.getack_sent_ms, getack_sent_ms)
    if oldest_ms and is_needed(core, now_ms):
        confirmation.unconfirmed_since_ms = confirmation.first_write_ms = oldest_ms


# Events ---------------------------------------------------------------------------------------------------------------


def on_writes(core: ClusterCore, now_ms: int) -> None:
    """Record that this primary has executed writes that it is about to answer, and request their confirmation.

    The request is a REPLCONF GETACK to the replicas and, if they are late, pings to other primaries.
    """
    confirmation = core.confirmation
    if confirmation.unconfirmed_since_ms is None:
        basis = confirmation.basis
        silent_ms = now_ms - cron.ping_period_ms(core.gossip) - SILENCE_MARGIN_MS
        if basis is None or basis.majority_ms < silent_ms:
            basis = confirmation.basis = _build_basis(core, now_ms)
        if basis is not None:
            confirmation.unconfirmed_since_ms = basis.majority_ms if basis.majority_ms < silent_ms else now_ms
            confirmation.first_write_ms = now_ms
    request_confirmation(core, now_ms)


def _build_basis(core: ClusterCore, now_ms: int) -> ConfirmationBasis | None:
    """Return the time allowed for confirming a write, and when a majority last confirmed this primary.

    Returns None if this node's writes need no confirmation.
    """
    if not is_needed(core, now_ms):
        return None
    majority_ms = max(lease.majority_acked_ms(core), core.lease.granted_ms)
    return ConfirmationBasis(_base_window_ms(core), majority_ms)


def request_confirmation(core: ClusterCore, now_ms: int) -> None:
    """Seek evidence that this primary has not been replaced since its latest writes, if it has none yet.

    Either of two things confirms the writes: all electable replicas acknowledge them, or a majority of the primaries
    answers a later ping. The replicas get a REPLCONF GETACK, at most twice per confirmation window. If they do not
    answer in time, the other primaries are pinged too. Called after writes, on every tick, and while replies are
    withheld.
    """
    confirmation = core.confirmation
    if confirmation.unconfirmed_since_ms is None:
        return
    if confirmation.required_offset is None and now_ms - confirmation.getack_sent_ms >= _base_window_ms(core) // 2:
        _request_acks(core, now_ms)
    if now_ms > confirmation.unconfirmed_since_ms:
        check_majority(core, now_ms)
        _ping_voters_if_late(core, now_ms)


def request_final_acks(core: ClusterCore, now_ms: int) -> None:
    """Ask the replicas to acknowledge all unconfirmed writes before a manual failover freezes the replication stream."""
    confirmation = core.confirmation
    is_requested = confirmation.required_offset is not None and confirmation.getack_end_offset >= core.stream_end
    if (confirmation.unconfirmed_since_ms is not None or confirmation.is_delegated) and not is_requested:
        _request_acks(core, now_ms)


def _request_acks(core: ClusterCore, now_ms: int) -> None:
    """Send the replicas a REPLCONF GETACK for all writes so far, in place of any unanswered one."""
    confirmation = core.confirmation
    confirmation.required_offset = confirmation.getack_end_offset = core.stream_end
    confirmation.getack_sent_ms = now_ms
    confirmation.acked_replicas.clear()
    core.outbox.put(RequestReplicaAcks())


def _ping_voters_if_late(core: ClusterCore, now_ms: int) -> None:
    """Ping other primaries if the replicas are late in acknowledging writes, so that a majority confirms the writes.

    If a write has been unconfirmed for twice the allowed time (`window_ms`), also log a warning and stop new writes.
    """
    confirmation = core.confirmation
    if confirmation.unconfirmed_since_ms is None:
        return
    age_ms = now_ms - confirmation.unconfirmed_since_ms
    if age_ms >= _voter_fallback_ms(core):
        ping_all = age_ms >= window_ms(core)
        max_wait_ms = window_ms(core) // PING_WAIT_DIVISOR
        if lease.ping_voters(core, now_ms, acked_since_ms=now_ms + 1, max_wait_ms=max_wait_ms, everyone=ping_all):
            confirmation.voters_pinged_ms = now_ms
            confirmation.voters_pinged_offset = core.stream_end
    # While the majority is silent, a write is overdue from the start. The replicas may still confirm it in time.
    has_waited = now_ms - confirmation.first_write_ms >= window_ms(core)
    if age_ms >= 2 * window_ms(core) and has_waited and core.ok and not confirmation.stalled:
        confirmation.stalled = True
        core.outbox.log(
            Level.WARNING, f"Writes unconfirmed by replicas or a majority for {age_ms} ms; withholding write replies."
        )


def is_at(address: Address, ip: str, port: int) -> bool:
    """Return whether the replica that has announced `ip` and `port` to its primary is the member with `address`."""
    return address.ip == ip and port in (address.port, address.secondary_port)


def on_replica_ack(core: ClusterCore, ip: str, port: int, offset: int, now_ms: int) -> None:
    """Record that the replica at `ip`:`port` has acknowledged the replication stream up to `offset`.

    The writes made before the last REPLCONF GETACK count as confirmed once all electable replicas have acknowledged
    them.
    """
    confirmation = core.confirmation
    if confirmation.required_offset is None or offset < confirmation.required_offset:
        return
    candidates = failover_candidates(core, now_ms)
    confirmation.acked_replicas.update(replica.id for replica in candidates if is_at(replica.address, ip, port))
    if candidates and all(replica.id in confirmation.acked_replicas for replica in candidates):
        confirmation.required_offset = None
        confirmation.round_trips_ms = (*confirmation.round_trips_ms[1:], now_ms - confirmation.getack_sent_ms)
        _mark_confirmed(
            core, confirmation.getack_sent_ms, now_ms, newer_writes=core.stream_end > confirmation.getack_end_offset
        )


def after_event(core: ClusterCore, now_ms: int) -> None:
    """Mark this primary's pending writes as confirmed if a majority has answered a later ping. Called after a full step.

    If no replica could replace this primary any more, stop tracking the writes instead.
    """
    confirmation = core.confirmation
    confirmation.last_event_ms = now_ms
    confirmation.basis = None
    if confirmation.unconfirmed_since_ms is None and confirmation.required_offset is None:
        return
    if is_needed(core, now_ms):
        check_majority(core, now_ms)
    else:
        confirmation.unconfirmed_since_ms = confirmation.required_offset = None
        confirmation.stalled = False


def check_majority(core: ClusterCore, now_ms: int) -> None:
    """Mark as confirmed the writes made before the latest ping that a majority of the voters has answered.

    Does nothing until the replicas are late in acknowledging the writes, because the check is expensive in a large
    cluster.
    """
    confirmation = core.confirmation
    if confirmation.unconfirmed_since_ms is None or now_ms - confirmation.unconfirmed_since_ms < _voter_fallback_ms(core):
        return
    acked_ms = lease.majority_acked_ms(core)
    if acked_ms <= confirmation.unconfirmed_since_ms:
        return
    answers_last_request = acked_ms == confirmation.voters_pinged_ms
    if answers_last_request:
        confirmation.round_trips_ms = (*confirmation.round_trips_ms[1:], now_ms - acked_ms)
    _mark_confirmed(
        core, acked_ms, now_ms, newer_writes=not answers_last_request or core.stream_end > confirmation.voters_pinged_offset
    )


def _mark_confirmed(core: ClusterCore, until_ms: int, now_ms: int, *, newer_writes: bool) -> None:
    """Mark all writes made before `until_ms` as confirmed, so that they no longer hold back replies or new writes.

    If `newer_writes` is true, there may have been writes since, which count as unconfirmed from `until_ms`.
    """
    confirmation = core.confirmation
    if confirmation.unconfirmed_since_ms is None or until_ms < confirmation.unconfirmed_since_ms:
        return
    if confirmation.stalled:
        confirmation.stalled = False
        core.outbox.log(Level.NOTICE, f"Writes are confirmed again after {now_ms - confirmation.unconfirmed_since_ms} ms.")
    confirmation.unconfirmed_since_ms = until_ms if newer_writes else None
