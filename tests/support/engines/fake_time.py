"""A fake clock for a whole process, and an event loop that runs on it.

Call `CLOCK.install()` before importing anything from node/, because modules bind functions of `time` at import.
"""

import heapq
import time
from collections import deque
from collections.abc import Callable
from typing import Any

START_MS = 1_700_000_000_000


class ProcessClock:
    """Replaces the functions of the `time` module once it is installed."""

    def __init__(self) -> None:
        self.now_ms = START_MS

    def ns(self, clock: int = 0) -> int:
        return self.now_ms * 1_000_000

    def seconds(self) -> float:
        return self.now_ms / 1000

    def install(self) -> None:
        """Make everything that is imported from here on use this clock."""
        for name in ("time_ns", "monotonic_ns", "perf_counter_ns", "clock_gettime_ns"):
            setattr(time, name, self.ns)
        for name in ("time", "monotonic", "perf_counter"):
            setattr(time, name, self.seconds)


CLOCK = ProcessClock()


class FakeTimer:
    """The handle of a delayed callback."""

    def __init__(self, action: Callable[..., Any], due_s: float) -> None:
        self._action: Callable[..., Any] | None = action
        self._due_s = due_s

    def when(self) -> float:
        return self._due_s

    def cancel(self) -> None:
        self._action = None

    def __call__(self, *args: Any) -> None:
        if self._action is not None:
            self._action(*args)


class FakeClockLoop:
    """The part of an event loop that a node without sockets needs."""

    def __init__(self) -> None:
        self._soon: deque[tuple[Callable[..., Any], tuple[Any, ...]]] = deque()
        self._timers: list[tuple[float, int, Callable[..., Any], tuple[Any, ...]]] = []
        self._count = 0

    def time(self) -> float:
        return CLOCK.now_ms / 1000

    def call_soon(self, action: Callable[..., Any], *args: Any) -> None:
        self._soon.append((action, args))

    def call_later(self, delay_s: float, action: Callable[..., Any], *args: Any) -> FakeTimer:
        self._count += 1
        timer = FakeTimer(action, self.time() + delay_s)
        heapq.heappush(self._timers, (CLOCK.now_ms + delay_s * 1000, self._count, timer, args))
        return timer

    def add_reader(self, descriptor: int, action: Callable[[], Any]) -> None:
        """Do nothing: there are no sockets."""

    def run_pending(self) -> None:
        """Run all callbacks that are due, including those that they schedule."""
        while self._soon or (self._timers and self._timers[0][0] <= CLOCK.now_ms):
            while self._timers and self._timers[0][0] <= CLOCK.now_ms:
                _, _, action, args = heapq.heappop(self._timers)
                self._soon.append((action, args))
            for _ in range(len(self._soon)):
                action, args = self._soon.popleft()
                action(*args)
