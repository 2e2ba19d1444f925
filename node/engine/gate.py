"""The reply gate: replies that wait for something, in order with those that do not.

A reply may have to wait until N replicas have acknowledged an offset, or until an event (a blocking command's). Whoever
waits gets a Deferred in place of its reply; the connection keeps everything behind it. WAIT is this mechanism asked for by
name.

The `Guard` stands before and behind the requests of a cluster's node: outside of its lease (`cluster/lease.py`) nothing
is run, and nothing that was run is acknowledged, until it is known whether this node has been replaced. Replies of writes
wait also while nobody is heard who could replace it (`cluster/contact.py`).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import TYPE_CHECKING, Protocol

from hashslot.node.engine.resp import Reply

if TYPE_CHECKING:
    from hashslot.cluster.machine import ClusterMachine


class Deferred:
    """A reply that comes later. `pauses`: the client's further requests wait for it too (blocking commands)."""

    __slots__ = ("_listener", "blocks_client", "ready", "value")

    def __init__(self, blocks_client: bool = False) -> None:
        self.blocks_client = blocks_client
        self.ready = False
        self.value: Reply = None
        self._listener: Callable[[], None] | None = None

    def resolve(self, value: Reply) -> None:
        """Give the reply. A second call changes nothing: a timeout may race with the event."""
        if self.ready:
            return
        self.ready = True
        self.value = value
        if self._listener is not None:
            self._listener()

    def when_ready(self, listener: Callable[[], None]) -> None:
        """Call `listener` once, as soon as the reply is there."""
        self._listener = listener
        if self.ready:
            listener()


@dataclass(slots=True, eq=False)
class _OffsetWaiter:
    deferred: Deferred
    offset: int
    replicas: int
    fsynced: bool
    on_disk: bool
    deadline_ms: int | None
    reply: Callable[[], Reply]


class ReplyGate:
    """Replies that wait until replicas have reached an offset. Offsets are bytes of the replication stream, times are
    `NodeIO.steady_ms`.

    `acknowledged` holds the last offset that each replica has confirmed, under the replica's client id.
    """

    def __init__(self) -> None:
        self.acknowledged: dict[int, int] = {}
        self.on_disk: dict[int, int] = {}
        """The same of what the replica has on its disk (WAITAOF)."""
        self.fsynced_offset = 0
        self._waiting: list[_OffsetWaiter] = []

    def count_replicas_at(self, offset: int, *, on_disk: bool = False) -> int:
        """How many replicas have confirmed `offset`, or that their disk has it."""
        return sum(reached >= offset for reached in (self.on_disk if on_disk else self.acknowledged).values())

    def wait(
        self,
        offset: int,
        reply: Callable[[], Reply],
        *,
        replicas: int = 0,
        fsynced: bool = False,
        on_disk: bool = False,
        deadline_ms: int | None = None,
    ) -> Deferred:
        """A Deferred that becomes `reply()` once `replicas` have `offset` (on_disk: their disks) and it is fsynced here, or
        at the deadline."""
        waiting = _OffsetWaiter(Deferred(blocks_client=True), offset, replicas, fsynced, on_disk, deadline_ms, reply)
        if self._is_satisfied(waiting):
            waiting.deferred.resolve(reply())
        else:
            self._waiting.append(waiting)
        return waiting.deferred

    def acknowledge(self, replica: int, offset: int, on_disk: int | None = None) -> None:
        """A replica has confirmed everything up to `offset`, and up to `on_disk` that its disk has it."""
        self.acknowledged[replica] = offset
        if on_disk is not None:
            self.on_disk[replica] = on_disk
        self._resolve_satisfied()

    def remove_replica(self, replica: int) -> None:
        """The link to this replica is down: what it confirmed does not count any more."""
        self.acknowledged.pop(replica, None)
        self.on_disk.pop(replica, None)

    def on_fsync(self, offset: int) -> None:
        """Everything up to `offset` is on disk."""
        self.fsynced_offset = offset
        self._resolve_satisfied()

    def time_out(self, deferred: Deferred) -> bool:
        """Answer as if the deadline had passed now (CLIENT UNBLOCK). False when nobody waits for it here."""
        found = [waiting for waiting in self._waiting if waiting.deferred is deferred]
        self._resolve(found)
        return bool(found)

    def cancel(self, deferred: Deferred) -> None:
        """The client is gone."""
        self._waiting = [waiting for waiting in self._waiting if waiting.deferred is not deferred]

    def tick(self, now_ms: int) -> None:
        """Answer those whose deadline has passed."""
        late = [one for one in self._waiting if one.deadline_ms is not None and one.deadline_ms <= now_ms]
        self._resolve(late)

    def _is_satisfied(self, waiting: _OffsetWaiter) -> bool:
        on_disk = not waiting.fsynced or self.fsynced_offset >= waiting.offset
        return on_disk and self.count_replicas_at(waiting.offset, on_disk=waiting.on_disk) >= waiting.replicas

    def _resolve_satisfied(self) -> None:
        if self._waiting:
            self._resolve([waiting for waiting in self._waiting if self._is_satisfied(waiting)])

    def _resolve(self, answered: list[_OffsetWaiter]) -> None:
        if not answered:
            return
        gone = set(map(id, answered))
        self._waiting = [waiting for waiting in self._waiting if id(waiting) not in gone]
        for waiting in answered:
            waiting.deferred.resolve(waiting.reply())


# The lease ------------------------------------------------------------------------------------------------------------

FOREVER_NS = 1 << 63
RECHECK_INTERVAL_S = 0.005
UNSENT_STREAM_WAIT_MAX_NS = 500_000_000
"""For so long replies wait at most for a replica that does not read its stream."""


class GuardVerdict(Enum):
    """What to do with what comes outside of the guard's window."""

    PROCEED = "go on"
    WAIT = "wait"
    DROP = "drop"


class HeldConnection(Protocol):
    """A client's connection that waits."""

    def on_released(self, kept: bool) -> None:
        """Go on. kept: this node owns all that it owned when the wait began; else replies that wait must not leave."""


class LeaseGuard:
    """Whether this node may serve now: until the end of the lease, in ns of a clock that only goes forwards.

    A request compares the time of its loop turn with `until_ns`, and the time when it is done before the replies leave.
    Only past it the rest of this class is asked. clock_ns: that clock; epoch_ns: what it lacks to be the machine's, which
    reads as unix time. check: lets the cluster's machine look at its lease, which ends in a `refresh`. later: calls back
    after so many seconds.

    answers_ns: until when the replies of writes may leave, at most the end of the lease; 0 while the stream that tells
    replicas of these writes has not left this host. asks_ns: writes after that have to be told to the cluster's machine
    before their replies leave.
    """

    __slots__ = (
        "_call_later",
        "_check_lease",
        "_clock_ns",
        "_cluster",
        "_epoch_ns",
        "_recheck_scheduled",
        "_slots_at_wait_start",
        "_unsent_since_ns",
        "_waiting_for_confirmation",
        "_waiting_for_lease",
        "lease_end_ns",
        "reply_until_ns",
        "report_writes_at_ns",
    )  # fmt: skip

    def __init__(
        self,
        cluster: ClusterMachine,
        clock_ns: Callable[[], int],
        check: Callable[[], None],
        later: Callable[[float, Callable[[], None]], object],
        epoch_ns: int = 0,
    ) -> None:
        self.lease_end_ns = FOREVER_NS
        self.reply_until_ns = FOREVER_NS
        self.report_writes_at_ns = FOREVER_NS
        self._cluster = cluster
        self._clock_ns = clock_ns
        self._check_lease = check
        self._call_later = later
        self._epoch_ns = epoch_ns
        self._waiting_for_lease: dict[HeldConnection, None] = {}
        """Connections that wait for the lease."""
        self._waiting_for_confirmation: dict[HeldConnection, None] = {}
        """Connections that wait until their writes are covered."""
        self._slots_at_wait_start = 0
        self._recheck_scheduled = False
        self._unsent_since_ns = 0
        """Since when the stream has not left, 0 when it has."""

    @property
    def has_waiters(self) -> bool:
        """Whether anybody waits for `released`."""
        return bool(self._waiting_for_lease or self._waiting_for_confirmation)

    def refresh(self) -> None:
        """After every step of the cluster's machine."""
        self.lease_end_ns = self._to_clock_ns(self._cluster.serves_until_ms)
        self.reply_until_ns = min(self.lease_end_ns, self._to_clock_ns(self._cluster.reply_deadline_ms))
        if self._unsent_since_ns and self._clock_ns() - self._unsent_since_ns < UNSENT_STREAM_WAIT_MAX_NS:
            self.reply_until_ns = 0
        self.report_writes_at_ns = self._to_clock_ns(self._cluster.next_confirmation_request_ms)
        if self._waiting_for_lease and self._clock_ns() < self.lease_end_ns:
            held, self._waiting_for_lease = self._waiting_for_lease, {}
            self._release(held, self._has_kept_slots())
        if self._waiting_for_confirmation and self._clock_ns() < self.reply_until_ns:
            held, self._waiting_for_confirmation = self._waiting_for_confirmation, {}
            self._release(held, self._is_serving_primary())

    def set_stream_sent(self, *, sent: bool) -> None:
        """Whether replicas' sockets have taken all of the stream. If not, replies wait for that, though not for long: what a
        killed process has not sent is lost, but a replica that stands still must not stop its primary."""
        if sent and self._unsent_since_ns:
            self._unsent_since_ns = 0
            self.refresh()
        elif not sent and not self._unsent_since_ns:
            self._unsent_since_ns = self._clock_ns()
            self.refresh()

    def _to_clock_ns(self, time_ms: int | None) -> int:
        return FOREVER_NS if time_ms is None else time_ms * 1_000_000 - self._epoch_ns

    def decide(self, held: HeldConnection, *, executed: bool) -> GuardVerdict:
        """The time is past `until_ns`, or `answers_ns`. done: the requests have been run already, replies are to leave.

        WAIT is followed by `released`, some time.
        """
        if executed and self._clock_ns() < self.lease_end_ns:
            return self._decide_unconfirmed_write(held)
        if not self._waiting_for_lease:
            self._slots_at_wait_start = self._get_own_slots()
            self._check_lease()
            if self._clock_ns() < self.lease_end_ns:
                # Down for want of a majority: what comes is told so, but what was run past the lease may be lost.
                return GuardVerdict.DROP if executed and not self._has_kept_slots() else GuardVerdict.PROCEED
        self._waiting_for_lease[held] = None
        self._schedule_recheck()
        return GuardVerdict.WAIT

    def _decide_unconfirmed_write(self, held: HeldConnection) -> GuardVerdict:
        """The lease lasts, but replies of writes may not leave."""
        if not self._waiting_for_confirmation:
            self._check_lease()
            if self._clock_ns() < self.reply_until_ns:
                return GuardVerdict.PROCEED if self._is_serving_primary() else GuardVerdict.DROP
        self._waiting_for_confirmation[held] = None
        self._schedule_recheck()
        return GuardVerdict.WAIT

    def remove_waiter(self, held: HeldConnection) -> None:
        """The connection is gone."""
        self._waiting_for_lease.pop(held, None)
        self._waiting_for_confirmation.pop(held, None)

    def _schedule_recheck(self) -> None:
        if not self._recheck_scheduled:
            self._recheck_scheduled = True
            self._call_later(RECHECK_INTERVAL_S, self._recheck)

    def _recheck(self) -> None:
        self._recheck_scheduled = False
        if self._waiting_for_lease or self._waiting_for_confirmation:
            self._check_lease()
        if self._waiting_for_lease or self._waiting_for_confirmation:
            self._schedule_recheck()

    def _get_own_slots(self) -> int:
        return self._cluster.slotmap.bits(self._cluster.myself.id)

    def _is_serving_primary(self) -> bool:
        return self._cluster.ok and self._cluster.myself.is_primary

    def _has_kept_slots(self) -> bool:
        return self._is_serving_primary() and not self._slots_at_wait_start & ~self._get_own_slots()

    def _release(self, held: dict[HeldConnection, None], kept: bool) -> None:
        for one in held:
            self.remove_waiter(one)
            one.on_released(kept)
