"""The timer of a node's periodic work. Performs I/O: timers.

It ticks ten times a second, but sleeps through the ticks that have nothing to do: waking a process that has been idle
costs as much as a dozen requests.
"""

import asyncio
import math
from collections.abc import Callable

from hashslot.node.net import clock

TICK_MS = 100
_TICK_S = TICK_MS / 1000
_LATE_S = 0.01


class CronTimer:
    """Calls a function on every tick that it needs."""

    def __init__(self, loop: asyncio.AbstractEventLoop, run: Callable[[], int]) -> None:
        """Create a timer that calls `run`, the node's periodic work, up to ten times a second.

        `run` returns for how many ms it need not be called again.
        """
        self._loop, self._run = loop, run
        self._ticked_s = self._due_s = 0.0
        self._sleep: asyncio.TimerHandle | None = None
        """The pending timer if it skips ticks, otherwise None."""
        self.was_woken = False
        """Set by `wake`. The function clears it when it has looked for new work."""

    def start(self) -> None:
        """Schedule the first tick."""
        self._loop.call_later(_TICK_S, self._on_timer)

    def wake(self) -> None:
        """Make the periodic work run at the next tick, even if the timer was sleeping longer: there may be new work."""
        self.was_woken = True
        if self._sleep is not None:
            ticks = int((clock.awake_s() - self._ticked_s) / _TICK_S) + 1
            if self._ticked_s + ticks * _TICK_S < self._due_s:
                self._sleep.cancel()
                self._schedule(ticks)
            self._sleep = None

    def _schedule(self, ticks: int) -> asyncio.TimerHandle:
        """Schedule the periodic work to run `ticks` tenths of a second after the last tick, and return the timer."""
        self._due_s = self._ticked_s + ticks * _TICK_S
        return self._loop.call_later(max(0.0, self._due_s - clock.awake_s()), self._on_timer)

    def _on_timer(self) -> None:
        """Run the periodic work now or, if the timer has fired late, after the pending socket input has been read.

        On a busy machine the timer can fire late, with peers' replies unread in the sockets. Ticking first would count
        those peers as unresponsive.
        """
        self._sleep = None
        if clock.awake_s() - self._due_s > _LATE_S:
            self._loop.call_soon(self._loop.call_soon, self._tick)
        else:
            self._tick()

    def _tick(self) -> None:
        """Run the periodic callback and schedule its next run, skipping the ticks for which it reports having no work."""
        self._ticked_s = clock.awake_s()
        ticks = max(1, math.ceil(self._run() / TICK_MS))
        timer = self._schedule(ticks)
        self._sleep = timer if ticks > 1 else None
