"""Hosts whose clients are served behind the guard that real connections ask (`node/engine/gate.py`).

A client's write is a number, which names its slot. Once it is done it is an entry of the replication log.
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
    """queued: writes that have come while the process stood still. held: those that wait for the lease.

    What is done with a write, and with its reply, its subclasses say.
    """

    def __init__(self, world: World, name: str, ip: str, settings: MachineSettings) -> None:
        super().__init__(world, name, ip, settings)
        self.queued: list[int] = []
        self.held: list[int] = []
        self.replies = HeldWriteReplies(self.reply_to_client)
        self._guard = self._create_guard()
        self._is_guard_stale = False
        """Steps were done since the guard has looked: it does so when somebody asks it."""

    @abstractmethod
    def get_slot(self, value: int) -> int:
        """Where a client's write belongs."""

    @abstractmethod
    def on_write_logged(self, slot: int, value: int) -> None:
        """A write stands in the log. Its client knows nothing of it yet."""

    @abstractmethod
    def reply_to_client(self, value: int, kept: bool) -> None:
        """The client is told that its write is done; or, where it is not sure to last, its connection ends."""

    def accepts_writes(self, slot: int) -> bool:
        """Whether writes to a slot that this node serves are let in."""
        return not self.paused_writes

    # The guard ----------------------------------------------------------------------------------------------------

    @property
    def guard(self) -> LeaseGuard:
        """As it is after the last step."""
        if self._is_guard_stale:
            self._is_guard_stale = False
            self._guard.refresh()
        return self._guard

    def refresh_guard(self) -> None:
        """After every step."""
        self._is_guard_stale = True
        if self._guard.has_waiters:
            self._is_guard_stale = False
            self._guard.refresh()

    def _create_guard(self) -> LeaseGuard:
        life = self.incarnation

        def check() -> None:
            if self.running and self.incarnation == life and self.paused_events is None:
                self.check_lease()
                if self._is_guard_stale:
                    self._is_guard_stale = False
                    self._guard.refresh()

        def look_again() -> None:
            if self.running and self.incarnation == life:
                self._guard._recheck()

        return LeaseGuard(
            self.cluster,
            lambda: self.now_ms * 1_000_000,
            check,
            lambda seconds, _: self.world.clock.call_later(max(1, round(seconds * 1000)), look_again),
        )

    def start(self, saved: SavedState | None = None) -> None:
        super().start(saved)
        self._guard = self._create_guard()
        self._is_guard_stale = False

    def apply_effects(self, effects: Sequence[events.Effect], cause: events.Event | None = None) -> None:
        super().apply_effects(effects, cause)
        self.refresh_guard()

    # Clients ------------------------------------------------------------------------------------------------------

    def handle_client_write(self, value: int) -> bool:
        """Whether this node has taken charge of a client's write; it may acknowledge it later, or never."""
        if not self.running:
            return False
        slot = self.get_slot(value)
        if self.paused_events is not None:
            if not self.cluster.served_slots[slot]:
                return False
            self.queued.append(value)
            return True
        if not self.cluster.served_slots[slot] and not self.cluster.myself.slot_count:
            return False  # Who owns nothing has no lease to look at.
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
        """As a connection at the end of its loop turn (`Server._end_turn`, `Connection.leave`)."""
        now_ns, life = self.now_ms * 1_000_000, self.incarnation
        if now_ns >= self.guard.report_writes_at_ns:
            self.notify_writes()
        guard = self.guard
        verdict = GuardVerdict.PROCEED if now_ns < guard.reply_until_ns else guard.decide(self.replies, executed=True)
        if not self.running or self.incarnation != life:
            return
        if verdict is GuardVerdict.WAIT:
            self.replies.values.append(value)
        else:
            self.reply_to_client(value, verdict is GuardVerdict.PROCEED)

    def retry_writes(self, values: list[int]) -> None:
        """Writes that have waited."""
        for value in values:
            self.handle_client_write(value)

    def on_released(self, kept: bool) -> None:
        """The guard has made up its mind about the clients that wait."""
        held, self.held = self.held, []
        self.retry_writes(held)
