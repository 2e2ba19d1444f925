"""Hosts whose clients are served behind the guard that real connections ask (`node/engine/gate.py`).

A client's write is a number, which names its slot. Once it is done it is an entry of the replication log.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import TYPE_CHECKING

from hashslot.cluster import events
from hashslot.cluster.saved_state import SavedState
from hashslot.cluster.settings import ClusterSettings
from hashslot.node.engine.gate import Guard, Verdict
from hashslot.simulation.nodes import Replies, SimNode

if TYPE_CHECKING:
    from hashslot.simulation.world import World


class Serving(SimNode, ABC):
    """queued: writes that have come while the process stood still. held: those that wait for the lease.

    What is done with a write, and with its reply, its subclasses say.
    """

    def __init__(self, world: World, name: str, ip: str, settings: ClusterSettings) -> None:
        super().__init__(world, name, ip, settings)
        self.queued: list[int] = []
        self.held: list[int] = []
        self.replies = Replies(self.answer)
        self._guard = self._new_guard()
        self._is_outdated = False
        """Steps were done since the guard has looked: it does so when somebody asks it."""

    @abstractmethod
    def slot_of(self, value: int) -> int:
        """Where a client's write belongs."""

    @abstractmethod
    def written(self, slot: int, value: int) -> None:
        """A write stands in the log. Its client knows nothing of it yet."""

    @abstractmethod
    def answer(self, value: int, kept: bool) -> None:
        """The client is told that its write is done; or, where it is not sure to last, its connection ends."""

    def takes(self, slot: int) -> bool:
        """Whether writes to a slot that this node serves are let in."""
        return not self.paused_writes

    # The guard ----------------------------------------------------------------------------------------------------

    @property
    def guard(self) -> Guard:
        """As it is after the last step."""
        if self._is_outdated:
            self._is_outdated = False
            self._guard.refresh()
        return self._guard

    def refresh_guard(self) -> None:
        """After every step."""
        self._is_outdated = True
        if self._guard.is_awaited:
            self._is_outdated = False
            self._guard.refresh()

    def _new_guard(self) -> Guard:
        life = self.life

        def check() -> None:
            if self.running and self.life == life and self.paused_events is None:
                self.check_lease()
                if self._is_outdated:
                    self._is_outdated = False
                    self._guard.refresh()

        def look_again() -> None:
            if self.running and self.life == life:
                self._guard._look_again()

        return Guard(
            self.cluster,
            lambda: self.now_ms * 1_000_000,
            check,
            lambda seconds, _: self.world.clock.after(max(1, round(seconds * 1000)), look_again),
        )

    def start(self, saved: SavedState | None = None) -> None:
        super().start(saved)
        self._guard = self._new_guard()
        self._is_outdated = False

    def carry_out(self, effects: Sequence[events.Effect], cause: events.Event | None = None) -> None:
        super().carry_out(effects, cause)
        self.refresh_guard()

    # Clients ------------------------------------------------------------------------------------------------------

    def client_writes(self, value: int) -> bool:
        """Whether this node has taken charge of a client's write; it may acknowledge it later, or never."""
        if not self.running:
            return False
        slot = self.slot_of(value)
        if self.paused_events is not None:
            if not self.cluster.served[slot]:
                return False
            self.queued.append(value)
            return True
        if not self.cluster.served[slot] and not self.cluster.myself.slot_count:
            return False  # Who owns nothing has no lease to look at.
        now_ns, guard = self.now_ms * 1_000_000, self.guard
        if now_ns >= guard.until_ns and guard.ask(self, done=False) is Verdict.WAIT:
            self.held.append(value)
            return True
        if not self.running or not self.takes(slot) or not self.write(slot, value):
            return False
        self.written(slot, value)
        self._reply(value)
        return True

    def _reply(self, value: int) -> None:
        """As a connection at the end of its loop turn (`Server._end_turn`, `Connection.leave`)."""
        now_ns, life = self.now_ms * 1_000_000, self.life
        if now_ns >= self.guard.asks_ns:
            self.wrote()
        guard = self.guard
        verdict = Verdict.GO_ON if now_ns < guard.answers_ns else guard.ask(self.replies, done=True)
        if not self.running or self.life != life:
            return
        if verdict is Verdict.WAIT:
            self.replies.values.append(value)
        else:
            self.answer(value, verdict is Verdict.GO_ON)

    def serve(self, values: list[int]) -> None:
        """Writes that have waited."""
        for value in values:
            self.client_writes(value)

    def released(self, kept: bool) -> None:
        """The guard has made up its mind about the clients that wait."""
        held, self.held = self.held, []
        self.serve(held)
