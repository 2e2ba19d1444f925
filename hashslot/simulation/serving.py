"""Simulated hosts that serve client writes through the same `LeaseGuard` as real connections (`node/engine/gate.py`).

A client's write is an integer that encodes its slot. Executing it appends it to the replication log.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import TYPE_CHECKING

from hashslot.cluster import events
from hashslot.cluster.saved_state import SavedState
from hashslot.cluster.settings import MachineSettings
from hashslot.node.engine.gate import GuardVerdict, LeaseGuard
from hashslot.simulation.nodes import HeldWriteReplies, SimNode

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
        self.replies = HeldWriteReplies(self.reply_to_client)
        self._guard = self._create_guard()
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
        if self._guard.has_waiters:
            self._is_guard_stale = False
            self._guard.refresh()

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
        self._guard = self._create_guard()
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
        guard = self.guard
        verdict = GuardVerdict.PROCEED if now_ns < guard.reply_until_ns else guard.decide(self.replies, executed=True)
        if not self.running or self.incarnation != incarnation:
            return
        if verdict is GuardVerdict.WAIT:
            self.replies.values.append(value)
        else:
            self.reply_to_client(value, verdict is GuardVerdict.PROCEED)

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
