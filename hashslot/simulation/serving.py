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
        super().__init__(world, name, ip, settings)
        self.queued: list[int] = []
        self.held: list[int] = []
        self.replies = HeldWriteReplies(self.reply_to_client)
        self._guard = self._create_guard()
        self._is_guard_stale = False
        """Whether the state machine has stepped since the guard's last refresh, which is done lazily."""

    @abstractmethod
    def get_slot(self, value: int) -> int:
        """Return the slot of the client write `value`."""

    @abstractmethod
    def on_write_logged(self, slot: int, value: int) -> None:
        """Handle the write `value` to `slot`, which has been appended to the log but not yet answered."""

    @abstractmethod
    def reply_to_client(self, value: int, confirmed: bool) -> None:
        """Acknowledge the write `value` to its client or, if `confirmed` is False, close the connection."""

    def accepts_writes(self, slot: int) -> bool:
        """Return whether writes to `slot`, which this node serves, are currently accepted."""
        return not self.paused_writes

    # The guard ----------------------------------------------------------------------------------------------------

    @property
    def guard(self) -> LeaseGuard:
        """The write guard, refreshed if the state machine has stepped since it was last used."""
        if self._is_guard_stale:
            self._is_guard_stale = False
            self._guard.refresh()
        return self._guard

    def refresh_guard(self) -> None:
        """Mark the guard as stale after a step, and refresh it at once if clients are waiting on it."""
        self._is_guard_stale = True
        if self._guard.has_waiters:
            self._is_guard_stale = False
            self._guard.refresh()

    def _create_guard(self) -> LeaseGuard:
        """Create a write guard for the current process, driven by the simulated clock."""
        incarnation = self.incarnation

        def check() -> None:
            if self.running and self.incarnation == incarnation and self.paused_events is None:
                self.check_lease()
                if self._is_guard_stale:
                    self._is_guard_stale = False
                    self._guard.refresh()

        def recheck() -> None:
            if self.running and self.incarnation == incarnation:
                self._guard._recheck()

        return LeaseGuard(
            self.cluster,
            lambda: self.now_ms * 1_000_000,
            check,
            lambda seconds, _: self.world.clock.call_later(max(1, round(seconds * 1000)), recheck),
        )

    def start(self, saved: SavedState | None = None) -> None:
        """Start the process with a new write guard."""
        super().start(saved)
        self._guard = self._create_guard()
        self._is_guard_stale = False

    def apply_effects(self, effects: Sequence[events.Effect], cause: events.Event | None = None) -> None:
        """Apply the state machine's `effects`, then refresh the write guard."""
        super().apply_effects(effects, cause)
        self.refresh_guard()

    # Clients ------------------------------------------------------------------------------------------------------

    def handle_client_write(self, value: int) -> bool:
        """Execute, queue or refuse the client write `value`. Return False if it is refused.

        A write that is not refused may be acknowledged later, or never.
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
        """Acknowledge the executed write `value`, or withhold the reply until the guard confirms it.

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
        """Handle client writes that were queued or held back."""
        for value in values:
            self.handle_client_write(value)

    def on_released(self, confirmed: bool) -> None:
        """Retry the held writes, once the guard has decided whether this node may serve."""
        held, self.held = self.held, []
        self.retry_writes(held)
