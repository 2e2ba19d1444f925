"""The lease guard, which holds back requests and replies.

`LeaseGuard` is consulted before and after a cluster node runs requests. Once the node's lease
(`cluster/failover/lease.py`) has expired, no request runs and no reply is sent until the node knows whether it has been
replaced. Replies to writes also wait while write confirmation (`cluster/failover/write_confirmation.py`) is overdue.
`held_replies.py` queues those replies.
"""

from collections.abc import Callable
from enum import Enum
from typing import TYPE_CHECKING, Protocol

from hashslot.node.native.shared_fields import LeaseGuardFields

if TYPE_CHECKING:
    from hashslot.cluster.machine import ClusterMachine


FOREVER_NS = (1 << 63) - 1
RECHECK_INTERVAL_S = 0.005


class GuardVerdict(Enum):
    """What a connection must do with requests or replies once the guard's time limit has passed."""

    PROCEED = "go on"
    WAIT = "wait"
    DROP = "drop"


class HeldConnection(Protocol):
    """A client connection that is waiting on the guard, or in the queue of held replies."""

    def on_released(self, kept: bool) -> None:
        """Resume a client connection whose requests or replies were held.

        `kept` is False if the writes that its replies reveal may be lost, for example because this node stopped serving
        or lost slots in the meantime. Those replies must not be sent.
        """


class LeaseGuard(LeaseGuardFields):
    """Decides whether a cluster node may run requests and send replies, based on its lease and on write confirmation.

    A connection compares the time with `lease_end_ns` before it runs requests and again before it sends the replies. It
    calls `decide` only once a limit has passed. All times are monotonic nanoseconds.

    Args:
        clock_ns: The monotonic clock.
        check: Makes the cluster state machine check its lease, which ends in a call of `refresh`.
        later: Schedules a callback after a delay in seconds.
        epoch_ns: The offset from `clock_ns` to the state machine's clock, which resembles Unix time.

    Attributes:
        lease_end_ns: Until when the node may serve.
        reply_until_ns: Until when replies to writes may be sent. Never later than `lease_end_ns`.
        report_writes_at_ns: Writes after this time must be reported to the state machine before their replies are sent.
    """

    __slots__ = (
        "_call_later",
        "_check_lease",
        "_cluster",
        "_epoch_ns",
        "_needs_recheck",
        "_recheck_scheduled",
        "_slots_at_wait_start",
        "_waiting_for_confirmation",
        "_waiting_for_lease",
        "clock_ns",
    )  # fmt: skip

    def __init__(
        self,
        cluster: ClusterMachine,
        clock_ns: Callable[[], int],
        check: Callable[[], None],
        later: Callable[[float, Callable[[], None]], object],
        epoch_ns: int = 0,
    ) -> None:
        """Create the guard that holds back requests and replies while this primary may have been replaced.

        `clock_ns` reads the monotonic clock, and `epoch_ns` is the offset from it to the clock of `cluster`. `check`
        makes `cluster` re-evaluate its lease. `later(seconds, callback)` schedules a callback.
        """
        self.lease_end_ns = FOREVER_NS
        self.reply_until_ns = FOREVER_NS
        self.report_writes_at_ns = FOREVER_NS
        self._cluster = cluster
        self.clock_ns = clock_ns
        self._check_lease = check
        self._call_later = later
        self._epoch_ns = epoch_ns
        self._waiting_for_lease: dict[HeldConnection, None] = {}
        """Connections waiting for the lease to be renewed."""
        self._waiting_for_confirmation: dict[HeldConnection, None] = {}
        """Connections waiting for their writes to be confirmed."""
        self._slots_at_wait_start = 0
        self._recheck_scheduled = False
        self._needs_recheck: Callable[[], bool] = bool

    @property
    def has_waiters(self) -> bool:
        """Whether any client connection is held until the lease is renewed or its writes are confirmed."""
        return bool(self._waiting_for_lease or self._waiting_for_confirmation)

    def refresh(self) -> None:
        """Update the times until which this node may run requests and reply to writes, from the cluster state machine.

        Then resume the waiting client connections that may now continue. Call this after every step of the state
        machine.
        """
        self.lease_end_ns = self._to_clock_ns(self._cluster.serves_until_ms)
        self.reply_until_ns = min(self.lease_end_ns, self._to_clock_ns(self._cluster.reply_deadline_ms))
        self.report_writes_at_ns = self._to_clock_ns(self._cluster.next_confirmation_request_ms)
        if self._waiting_for_lease and self.clock_ns() < self.lease_end_ns:
            held, self._waiting_for_lease = self._waiting_for_lease, {}
            self._release(held, self._has_kept_slots())
        if self._waiting_for_confirmation and self.clock_ns() < self.reply_until_ns:
            held, self._waiting_for_confirmation = self._waiting_for_confirmation, {}
            self._release(held, self.is_serving_primary())

    def recheck_while(self, condition: Callable[[], bool]) -> None:
        """Have the cluster state checked every few milliseconds for as long as `condition()` holds."""
        self._needs_recheck = condition
        self._schedule_recheck()

    def _to_clock_ns(self, time_ms: int | None) -> int:
        """Convert `time_ms` from the cluster state machine's clock to monotonic ns. None (never) becomes `FOREVER_NS`."""
        return FOREVER_NS if time_ms is None else max(-FOREVER_NS, min(FOREVER_NS, time_ms * 1_000_000 - self._epoch_ns))

    def decide(self, connection: HeldConnection, *, executed: bool) -> GuardVerdict:
        """Return whether `connection` may PROCEED, must WAIT, or must DROP its replies because its writes may be lost.

        Call this once the lease has expired (`lease_end_ns`) or write confirmation is overdue (`reply_until_ns`).
        `executed` is True if the requests have already run and their replies are ready to send. After WAIT,
        `connection.on_released` is called when the wait ends.
        """
        if executed and self.clock_ns() < self.lease_end_ns:
            return self._decide_unconfirmed_write(connection)
        if not self._waiting_for_lease:
            self._slots_at_wait_start = self._get_own_slots()
            self._check_lease()
            if self.clock_ns() < self.lease_end_ns:
                # Down without a majority: new requests get an error, but writes run after the lease ended may be lost.
                return GuardVerdict.DROP if executed and not self._has_kept_slots() else GuardVerdict.PROCEED
        self._waiting_for_lease[connection] = None
        self._schedule_recheck()
        return GuardVerdict.WAIT

    def _decide_unconfirmed_write(self, connection: HeldConnection) -> GuardVerdict:
        """Decide whether `connection` may send replies to writes whose confirmation is overdue, under a valid lease.

        If a fresh check of the cluster state shows that replies need not wait, return PROCEED, or DROP if this node is
        no longer a primary of a working cluster. Otherwise register `connection` to be resumed later, and return WAIT.
        """
        if not self._waiting_for_confirmation:
            self._check_lease()
            if self.clock_ns() < self.reply_until_ns:
                return GuardVerdict.PROCEED if self.is_serving_primary() else GuardVerdict.DROP
        self._waiting_for_confirmation[connection] = None
        self._schedule_recheck()
        return GuardVerdict.WAIT

    def remove_waiter(self, connection: HeldConnection) -> None:
        """Remove `connection` from those waiting for lease renewal or write confirmation, without resuming it."""
        self._waiting_for_lease.pop(connection, None)
        self._waiting_for_confirmation.pop(connection, None)

    def _schedule_recheck(self) -> None:
        """Schedule a lease check in `RECHECK_INTERVAL_S`, unless one is already scheduled.

        The check resumes client connections that wait for lease renewal or write confirmation, if they may continue.
        """
        if not self._recheck_scheduled:
            self._recheck_scheduled = True
            self._call_later(RECHECK_INTERVAL_S, self._recheck)

    def _recheck(self) -> None:
        """Have the cluster state machine re-evaluate the lease, which resumes the connections that may continue.

        Runs on a timer, and schedules itself again while any client connection waits for lease renewal or write
        confirmation.
        """
        self._recheck_scheduled = False
        if self.has_waiters or self._needs_recheck():
            self._check_lease()
        if self.has_waiters or self._needs_recheck():
            self._schedule_recheck()

    def _get_own_slots(self) -> int:
        """Return the bitmap of the slots that this node owns."""
        return self._cluster.slotmap.bits(self._cluster.myself.id)

    def is_serving_primary(self) -> bool:
        """Return whether this node is a primary and the cluster state is ok."""
        return self._cluster.ok and self._cluster.myself.is_primary

    def _has_kept_slots(self) -> bool:
        """Return whether this node still owns every slot that it had when clients began to wait for lease renewal.

        It must also still be a primary, with the cluster state ok.
        """
        return self.is_serving_primary() and not self._slots_at_wait_start & ~self._get_own_slots()

    def _release(self, connections: dict[HeldConnection, None], kept: bool) -> None:
        """Resume `connections`, which were waiting for lease renewal or write confirmation, through `on_released`.

        `kept` says whether this node still serves its slots; if not, the connections must drop their withheld replies.
        """
        for connection in connections:
            self.remove_waiter(connection)
            connection.on_released(kept)
