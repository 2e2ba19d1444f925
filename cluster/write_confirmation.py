"""How long a primary may go on acknowledging writes after it has lost touch with the nodes that could replace it.

The lease (`lease.py`) makes sure that no two primaries acknowledge writes to the same slots at the same time. It does not
make sure that acknowledged writes survive: a primary that is cut off from everybody serves on until its lease ends, and
all writes that it acknowledged in that node timeout are gone when it comes back as a replica. Redis's and Valkey's
primaries go on for as long, or longer.

So a primary counts how old its oldest write is that nothing *covers* yet. When that age exceeds `bound_ms`, the primary
still executes writes but withholds their replies, until the writes are covered or the lease ends. In the second case it
closes the connections, because nobody can say then what became of these writes. When the wait gets long, the primary
executes no more writes either, so that later clients can still be told that nothing was done. A primary that is cut off
therefore loses what it acknowledged in the last `bound_ms`, not in the last node timeout. Either of two things covers
everything that was written before a given moment:

- Every replica that could take over has acknowledged the stream up to that moment (REPLCONF GETACK asks for it, as for
  WAIT). What such a replica has can not be lost. It takes all of them: of two replicas, one may be cut off together with
  the primary.
- A majority of the primaries with slots has answered pings that this primary sent after that moment (gossip's own pings
  count too). Then no replica had been elected against it, and as far as one can know, the stream went out as the pings
  did. So a replica that is dead, stopped, busy with a full sync, or known by another address than it speaks from delays
  nobody. This says nothing about what replicas have: a primary that loses the links to its replicas and then dies loses
  writes, as with any asynchronous replication.

With the first uncovered write the primary asks its replicas at once, in the packet that carries the write; under load it
asks them twice per `bound_ms`. When they are late it asks other primaries: first as few as make a majority, then all. In
health the answer comes a round trip later, long before the limit, so no client ever waits. A client that writes only now
and then does not wait either, because the age of its uncovered write counts, not the time since the last answer. Without
writes the primary asks nothing. Only where gossip's own pings have found no answer lately either does the first write
wait for its cover.

Nothing has to be covered where no replica could be elected: there is no willing replica with young enough data (one that
has failed may be back although this node does not hear it), or so few primaries have slots that the others are no
majority without this one (two primaries).

On slow networks the limit is three round-trip times, since otherwise every client that writes would have to wait. The
shortest of the last three round trips counts, because after a short outage the first answers of each kind seem slow. In
large clusters the limit grows with the number of primaries to be asked, so that they get no more than 500 pings a second.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct, field

from hashslot.cluster import lease
from hashslot.cluster.events import Level, RequestReplicaAcks
from hashslot.gossip import cron
from hashslot.gossip.detector import quorum
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import HANDSHAKE, NOFAILOVER, Member

if TYPE_CHECKING:
    from hashslot.cluster.core import ClusterCore

MIN_WINDOW_MS = 100
WINDOW_DIVISOR = 20
MAX_BASE_WINDOW_MS = 250
PER_VOTER_MS = 2
ROUND_TRIPS = 3
SILENCE_MARGIN_MS = 300
"""When gossip's pings have found no answer for this much longer than their usual period, the majority counts as silent."""
PING_WAIT_DIVISOR = 8
"""A primary that has not answered within an eighth of `bound_ms` is not waited for: another one is asked."""


class WriteConfirmation(Struct):
    """What a primary knows of how well its writes are covered. Times are unix ms, offsets bytes of the stream.

    looked_ms: when the last event was. since_ms: when the oldest uncovered write was acknowledged; None when all writes
    are covered. About the last question to the replicas: asked_ms is when it was sent; target is the offset that each
    replica must reach, None when all have; end is where the stream ended behind the question; acked are the replicas
    that have answered. About the last question to other primaries: voters_ms, voters_end. ways_ms: the last three round-
    trip times. told: the log already says that replies wait.
    """

    last_event_ms: int = 0
    unconfirmed_since_ms: int | None = None
    getack_sent_ms: int = 0
    required_offset: int | None = None
    getack_end_offset: int = 0
    acked_replicas: set[NodeId] = field(default_factory=set)
    voters_pinged_ms: int = 0
    voters_pinged_offset: int = 0
    round_trips_ms: tuple[int, int, int] = (0, 0, 0)
    stalled: bool = False


def failover_candidates(core: ClusterCore, now_ms: int) -> list[Member]:
    """The replicas that could be elected in this node's place (`elections.is_recent` says which do not try)."""
    settings, out = core.settings, HANDSHAKE | NOFAILOVER
    young_ms = settings.node_timeout_ms * (settings.replica_validity_factor + 1) + settings.repl_ping_replica_period_s * 1000
    return [
        one
        for one in core.myself.replicas
        if not one.flags & out
        and not (one.is_failed and settings.replica_validity_factor and now_ms - one.fail_since_ms > young_ms)
    ]


def is_needed(core: ClusterCore, now_ms: int) -> bool:
    """Whether a replica could be elected in this primary's place while it is cut off."""
    if not core.myself.replicas or not lease.is_needed(core):
        return False
    owners = core.slotmap.owner_count
    return owners > quorum(owners) and bool(failover_candidates(core, now_ms))


def window_ms(core: ClusterCore) -> int:
    """How old the oldest uncovered write may get before replies wait."""
    return max(
        _base_window_ms(core), min(ROUND_TRIPS * min(core.confirmation.round_trips_ms), core.settings.node_timeout_ms // 2)
    )


def _base_window_ms(core: ClusterCore) -> int:
    wanted_ms = min(max(core.settings.node_timeout_ms // WINDOW_DIVISOR, MIN_WINDOW_MS), MAX_BASE_WINDOW_MS)
    return max(wanted_ms, PER_VOTER_MS * (quorum(core.slotmap.owner_count) - 1))


def reply_deadline_ms(core: ClusterCore) -> int | None:
    """Until when replies of writes may leave; None: as long as the lease lasts."""
    since_ms = core.confirmation.unconfirmed_since_ms
    return None if since_ms is None or not core.ok else since_ms + window_ms(core)


def next_request_ms(core: ClusterCore) -> int | None:
    """When `wrote` must be called, if there are writes then; None: never, as things are."""
    contact = core.confirmation
    if contact.unconfirmed_since_ms is None:
        return 0 if core.ok and is_needed(core, contact.last_event_ms) else None
    voters_ms = max(
        contact.unconfirmed_since_ms + _voter_fallback_ms(core),
        contact.voters_pinged_ms + window_ms(core) // PING_WAIT_DIVISOR,
    )
    return (
        voters_ms
        if contact.required_offset is not None
        else min(voters_ms, contact.getack_sent_ms + _base_window_ms(core) // 2)
    )


def _voter_fallback_ms(core: ClusterCore) -> int:
    """At this age of the oldest uncovered write, other primaries are asked too."""
    return window_ms(core) * 7 // 10


# Events ---------------------------------------------------------------------------------------------------------------


def on_writes(core: ClusterCore, now_ms: int) -> None:
    """This primary has executed writes, and their replies are about to leave."""
    if core.confirmation.unconfirmed_since_ms is None and is_needed(core, now_ms):
        heard_ms = lease.expiry_ms(core) - core.settings.node_timeout_ms
        is_silent = now_ms - heard_ms > cron.ping_period_ms(core.gossip) + SILENCE_MARGIN_MS
        core.confirmation.unconfirmed_since_ms = heard_ms if is_silent else now_ms
    request_confirmation(core, now_ms)


def request_confirmation(core: ClusterCore, now_ms: int) -> None:
    """Ask replicas and other primaries when it is time. Called after writes, at every tick, and while replies wait."""
    contact = core.confirmation
    if contact.unconfirmed_since_ms is None:
        return
    if contact.required_offset is None and now_ms - contact.getack_sent_ms >= _base_window_ms(core) // 2:
        contact.required_offset = contact.getack_end_offset = core.stream_end
        contact.getack_sent_ms = now_ms
        contact.acked_replicas.clear()
        core.outbox.put(RequestReplicaAcks())
    _check_majority(core, now_ms)
    _ping_voters_if_late(core, now_ms)


def _ping_voters_if_late(core: ClusterCore, now_ms: int) -> None:
    """Ask other primaries if writes are still uncovered and the replicas are late."""
    contact = core.confirmation
    if contact.unconfirmed_since_ms is None:
        return
    age_ms = now_ms - contact.unconfirmed_since_ms
    if age_ms >= _voter_fallback_ms(core):
        everyone, patience_ms = age_ms >= window_ms(core), window_ms(core) // PING_WAIT_DIVISOR
        if lease.ping_voters(core, now_ms, acked_since_ms=now_ms + 1, max_wait_ms=patience_ms, everyone=everyone):
            contact.voters_pinged_ms, contact.voters_pinged_offset = now_ms, core.stream_end
    if age_ms >= 2 * window_ms(core) and core.ok and not contact.stalled:
        contact.stalled = True
        core.outbox.log(Level.WARNING, f"No word from replicas nor a majority for {age_ms} ms: replies to writes wait.")


def on_replica_ack(core: ClusterCore, ip: str, port: int, offset: int, now_ms: int) -> None:
    """The replica at this address has received the stream up to this offset."""
    contact = core.confirmation
    if contact.required_offset is None or offset < contact.required_offset:
        return
    waited = failover_candidates(core, now_ms)
    from_here = (one for one in waited if one.address.ip == ip and port in (one.address.port, one.address.secondary_port))
    contact.acked_replicas.update(one.id for one in from_here)
    if waited and all(one.id in contact.acked_replicas for one in waited):
        contact.required_offset = None
        contact.round_trips_ms = (*contact.round_trips_ms[1:], now_ms - contact.getack_sent_ms)
        _mark_confirmed(core, contact.getack_sent_ms, now_ms, newer_writes=core.stream_end > contact.getack_end_offset)


def after_event(core: ClusterCore, now_ms: int) -> None:
    """After every event: has a majority answered, and could a replica still be elected?"""
    contact = core.confirmation
    contact.last_event_ms = now_ms
    if contact.unconfirmed_since_ms is None and contact.required_offset is None:
        return
    if is_needed(core, now_ms):
        _check_majority(core, now_ms)
    else:
        contact.unconfirmed_since_ms = contact.required_offset = None
        contact.stalled = False


def _check_majority(core: ClusterCore, now_ms: int) -> None:
    """Note the cover that a majority's answers give. In a large cluster that is dear: only when replicas are late."""
    contact = core.confirmation
    if contact.unconfirmed_since_ms is None or now_ms - contact.unconfirmed_since_ms < _voter_fallback_ms(core):
        return
    proved_ms = lease.majority_acked_ms(core)
    if proved_ms <= contact.unconfirmed_since_ms:
        return
    asked = proved_ms == contact.voters_pinged_ms
    if asked:
        contact.round_trips_ms = (*contact.round_trips_ms[1:], now_ms - proved_ms)
    _mark_confirmed(core, proved_ms, now_ms, newer_writes=not asked or core.stream_end > contact.voters_pinged_offset)


def _mark_confirmed(core: ClusterCore, until_ms: int, now_ms: int, *, newer_writes: bool) -> None:
    """Everything written before `until_ms` is covered. more: there may have been writes since."""
    contact = core.confirmation
    if contact.unconfirmed_since_ms is None or until_ms < contact.unconfirmed_since_ms:
        return
    if contact.stalled:
        contact.stalled = False
        core.outbox.log(Level.NOTICE, f"Writes are covered again after {now_ms - contact.unconfirmed_since_ms} ms.")
    contact.unconfirmed_since_ms = until_ms if newer_writes else None
