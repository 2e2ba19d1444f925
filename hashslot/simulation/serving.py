"""Simulated hosts that serve client writes through the same `LeaseGuard` and `HeldReplies` as real connections.

A client's write is an integer that encodes its slot. Executing it appends it to the replication log.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from hashslot.cluster import events
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.startup.saved_state import SavedState
from hashslot.cluster.synchronous import in_sync_set
from hashslot.node.replies.gate import GuardVerdict, LeaseGuard
from hashslot.node.replies.held_replies import HeldReplies
from hashslot.simulation.nodes import SimNode

if TYPE_CHECKING:
    from hashslot.simulation.world import World


class ServingNode(SimNode, ABC):
    """A simulated node that serves client writes. Subclasses decide what happens with a write and with its reply.

    `queued` holds the writes that arrived while the process was paused, and `held` those that wait for the lease.
    """

    def __init__(self, world: World, name: str, ip: str, settings: MachineSettings) -> None:
        """Create a stopped simulated host called `name` at `ip` that will serve client writes, subject to its lease."""
        super().__init__(world, name, ip, settings)
        self.queued: list[int] = []
        self.held: list[int] = []
        self.replies = HeldReplies()
        self._guard = self.replies.guard = self._create_guard()
        self._is_guard_stale = False
        """Whether the state machine has stepped since the guard's last refresh, which is done lazily."""

    @abstractmethod
    def get_slot(self, value: int) -> int:
        """Return the hash slot of the simulated client write that the integer `value` identifies."""

    @abstractmethod
    def on_write_logged(self, slot: int, value: int) -> None:
        """Subclass hook, called after the simulated client write `value` to `slot` has run and before it is answered.

        A subclass may replicate the write here, for example.
        """

    @abstractmethod
    def reply_to_client(self, value: int, confirmed: bool) -> None:
        """Acknowledge the write `value` to its client or, if `confirmed` is False, close the connection."""

    def accepts_writes(self, slot: int) -> bool:
        """Return whether client writes to `slot` may run now: True unless a manual failover has paused all writes."""
        return not self.paused_writes

    # The guard ----------------------------------------------------------------------------------------------------

    @property
    def guard(self) -> LeaseGuard:
        """The `LeaseGuard`, which holds back writes and replies while the lease or write confirmation is missing.

        It is refreshed first if the state machine has stepped since it was last used.
        """
        if self._is_guard_stale:
            self._is_guard_stale = False
            self._guard.refresh()
        return self._guard

    def refresh_guard(self) -> None:
        """Update the `LeaseGuard`, which holds back client writes, with the state machine's current lease.

        If clients are waiting, this happens at once and may release them. Otherwise it is put off until the guard is
        next used.
        """
        self._is_guard_stale = True
        if self.cluster.sync.is_in_use:
            self._refresh_commit()
        elif self._guard.has_waiters:
            self._is_guard_stale = False
            self._guard.refresh()

    def _refresh_commit(self) -> None:
        """Send the withheld replies whose writes are now committed.

        If this node is synchronous and cannot commit, drop all withheld replies, as a real node does.
        """
        cluster = self.cluster
        is_synchronous = in_sync_set.is_synchronous(cluster)
        can_commit = not is_synchronous or in_sync_set.can_commit(cluster, self.now_ms)
        if not can_commit:
            self.replies.give_up()
        self._is_guard_stale = False
        self._guard.refresh()
        committed = in_sync_set.get_committed_offset(cluster) if can_commit else 0
        self.replies.set_committed(committed if is_synchronous else None)

    def on_sync_ack(self, link: int, offset: int | None) -> None:
        """Record a replica's acknowledgement, and send the replies that it commits."""
        super().on_sync_ack(link, offset)
        if self.running and self.replies:
            self.refresh_guard()

    def change_role(self, effect: events.RoleChanged) -> None:
        """Apply a role change to this simulated node.

        In synchronous mode, the replies that it was withholding are dropped, because their writes' outcome is unknown.
        """
        super().change_role(effect)
        if self.replies.is_synchronous:
            self.replies.give_up()

    def _report_writes_paused(self) -> None:
        """Report to the state machine that writes are paused for a manual failover.

        As on a real node, the report is put off while any reply still waits for a synchronous commit.
        """
        report = super()._report_writes_paused
        if self.replies.is_synchronous and self.replies:
            self.replies.call_when_released(len(self.writes), lambda kept: report())
        else:
            report()

    def _create_guard(self) -> LeaseGuard:
        """Return a new `LeaseGuard` on the simulated clock; it holds back client writes while the lease is in doubt."""
        incarnation = self.incarnation

        def check() -> None:
            """Make the state machine recheck whether this primary may still serve, and update the `LeaseGuard` with the
            result.

            The guard calls this when a client has to wait. Does nothing if the node has stopped, restarted or paused.
            """
            if self.running and self.incarnation == incarnation and self.paused_events is None:
                self.check_lease()
                if self._is_guard_stale:
                    self._is_guard_stale = False
                    self._guard.refresh()

        def recheck() -> None:
            """Make the `LeaseGuard` check whether the clients that wait for the lease or write confirmation can be
            released.

            This is the guard's timer callback. Does nothing if the simulated node has stopped or restarted since the
            guard was created.
            """
            if self.running and self.incarnation == incarnation:
                self._guard._recheck()

        return LeaseGuard(
            self.cluster,
            lambda: self.now_ms * 1_000_000,
            check,
            lambda seconds, _: self.world.clock.call_later(max(1, round(seconds * 1000)), recheck),
        )

    def start(self, saved: SavedState | None = None) -> None:
        """Start the simulated node from `saved` or its nodes.conf, with a new `LeaseGuard` for its client writes."""
        super().start(saved)
        self.replies = HeldReplies()
        self._guard = self.replies.guard = self._create_guard()
        self._is_guard_stale = False

    def apply_effects(self, effects: Sequence[events.Effect], cause: events.Event | None = None) -> None:
        """Apply the state machine's `effects`, then update the `LeaseGuard`, which may release waiting client writes."""
        super().apply_effects(effects, cause)
        self.refresh_guard()

    # Clients ------------------------------------------------------------------------------------------------------

    def handle_client_write(self, value: int) -> bool:
        """Handle a simulated client write, identified by the integer `value`. Return False if this node refuses it.

        The write is refused if the node is down or does not accept writes to its slot. It waits if the process is
        paused or the lease is in doubt, and otherwise runs now. True does not mean acknowledged: the reply may come
        later, or never.
        """
        if not self.running:
            return False
        slot = self.get_slot(value)
        if self.paused_events is not None:
            if not self.cluster.served_slots[slot]:
                return False
            self.queued.append(value)
            return True
        if not self.cluster.served_slots[slot] and not self.cluster.myself.slot_count:
            return False  # A node without slots has no lease to check.
        now_ns, guard = self.now_ms * 1_000_000, self.guard
        if now_ns >= guard.lease_end_ns and guard.decide(self, executed=False) is GuardVerdict.WAIT:
            self.held.append(value)
            return True
        if in_sync_set.has_too_few_replicas(self.cluster):
            return False
        if not self.running or not self.accepts_writes(slot) or not self.write(slot, value):
            return False
        self.on_write_logged(slot, value)
        self._send_or_hold_reply(value)
        return True

    def _send_or_hold_reply(self, value: int) -> None:
        """Acknowledge the executed client write `value`, or withhold the reply while the write lacks write confirmation.

        If the `LeaseGuard` decides that the write must not be acknowledged, the client's connection is closed instead.
        This mirrors what a real connection does at the end of an event-loop iteration.
        """
        now_ns, incarnation = self.now_ms * 1_000_000, self.incarnation
        if now_ns >= self.guard.report_writes_at_ns:
            self.notify_writes()
        if self.running and self.incarnation == incarnation:
            self.hold_reply(lambda kept: self.reply_to_client(value, kept))

    def hold_reply(self, reply: Callable[[bool], None]) -> None:
        """Withhold a client's reply until all writes so far are safe to acknowledge, and then call `reply(True)`.

        Calls `reply(False)` if the reply must be dropped instead.
        """
        incarnation, self.replies.guard = self.incarnation, self.guard

        def reply_if_alive(kept: bool) -> None:
            """Pass `kept` to the withheld `reply` callback, unless the simulated node has stopped or restarted meanwhile."""
            if self.running and self.incarnation == incarnation:
                reply(kept)

        self.replies.call_when_released(len(self.writes), reply_if_alive)

    def is_holding_replies(self) -> bool:
        """Return whether a reply is waiting until its data is safe."""
        return bool(self.replies)

    def retry_writes(self, values: list[int]) -> None:
        """Call `handle_client_write` again for each of `values`, writes that had to wait for a pause or the lease."""
        for value in values:
            self.handle_client_write(value)

    def on_released(self, confirmed: bool) -> None:
        """Retry the client writes that waited for the lease, now that the `LeaseGuard` has released them.

        `confirmed` is ignored: each write is checked again.
        """
        held, self.held = self.held, []
        self.retry_writes(held)
