"""Event loops on simulated time: one for each simulated process, all driven by one scheduler."""

from __future__ import annotations

import asyncio
import heapq
import itertools
import time
from collections.abc import Callable
from typing import Any

from tests.support.engines.fake_time import START_MS

_CALLBACK_NS = 5_000
"""What each callback costs, so that time passes even for a node that polls."""
_WORK_NS = 60_000
"""What passes on `perf_counter` with each reading, so that time slices end and incremental work is interleaved."""


class Scheduler:
    """The simulated clocks, and the callbacks of all loops in the order of their times."""

    def __init__(self) -> None:
        self.now_ns = START_MS * 1_000_000
        self.wall_ms = START_MS
        """The wall clock, which moves only when it is set."""
        self.current: SimulatedLoop | None = None
        self._work_ns = 0
        self._queue: list[tuple[int, int, SimulatedLoop | None, Any]] = []
        self._numbers = itertools.count()

    def install(self) -> None:
        """Replace the clocks of the `time` module. Call this before importing hashslot, which binds some of them."""
        time.time_ns = lambda: self.wall_ms * 1_000_000
        time.time = lambda: self.wall_ms / 1000
        time.monotonic_ns = time.clock_gettime_ns = lambda clock=0: self.now_ns
        time.monotonic = lambda: self.now_ns / 1e9
        time.perf_counter_ns = time.thread_time_ns = self._read_work_clock
        time.perf_counter = lambda: self._read_work_clock() / 1e9

    def _read_work_clock(self) -> int:
        self._work_ns += _WORK_NS
        return self.now_ns + self._work_ns

    def add(self, due_ns: int, loop: SimulatedLoop | None, action: Any) -> None:
        """Schedule `action`, which is a handle of `loop`, or a function if it belongs to no process."""
        heapq.heappush(self._queue, (due_ns, next(self._numbers), loop, action))

    def run_until(self, is_done: Callable[[], object]) -> None:
        """Run callbacks until `is_done()`."""
        while not is_done():
            due_ns, _, loop, action = heapq.heappop(self._queue)
            self.now_ns = max(self.now_ns, due_ns)
            if loop is None:
                action()
            elif loop.suspended is not None:
                loop.suspended.append(action)
            elif not (loop.is_closed() or action.cancelled()):
                self.now_ns += _CALLBACK_NS
                self.current = loop
                asyncio._set_running_loop(loop)
                loop.before_callback()
                action._run()


SCHEDULER = Scheduler()


class SimulatedLoop(asyncio.AbstractEventLoop):
    """The callbacks, timers and tasks of one process, which can be suspended or ended."""

    def __init__(self, name: str, on_error: Callable[[dict[str, Any]], None]) -> None:
        self.name = name
        self.suspended: list[asyncio.Handle] | None = None
        """The callbacks that have become due while the process is stopped, or None while it runs."""
        self.before_callback: Callable[[], None] = lambda: None
        self._on_error = on_error
        self._is_closed = False

    def time(self) -> float:
        return SCHEDULER.now_ns / 1e9

    def call_soon(self, callback, *args, context=None):
        handle = asyncio.Handle(callback, args, self, context)
        SCHEDULER.add(SCHEDULER.now_ns, self, handle)
        return handle

    call_soon_threadsafe = call_soon

    def call_later(self, delay, callback, *args, context=None):
        handle = asyncio.TimerHandle(self.time() + delay, callback, args, self, context)
        SCHEDULER.add(SCHEDULER.now_ns + max(0, round(delay * 1e6) * 1000), self, handle)
        return handle

    def call_at(self, when, callback, *args, context=None):
        return self.call_later(when - self.time(), callback, *args, context=context)

    def _timer_handle_cancelled(self, handle) -> None:
        """Leave the handle in the queue, where it is skipped."""

    def create_future(self):
        return asyncio.Future(loop=self)

    def create_task(self, coro, *, name=None, context=None):
        return asyncio.Task(coro, loop=self, name=name, context=context)

    def add_reader(self, fd, callback, *args) -> None:
        """Ignore the native engine's epoll, which gets no sockets."""

    def get_debug(self) -> bool:
        return False

    def call_exception_handler(self, context) -> None:
        if not self._is_closed:
            self._on_error(context)

    def is_closed(self) -> bool:
        return self._is_closed

    def close(self) -> None:
        """End the process: none of its callbacks runs any more."""
        self._is_closed, self.suspended = True, None

    def suspend(self) -> None:
        """Stop the process, as SIGSTOP does."""
        self.suspended = self.suspended or []

    def resume(self) -> None:
        """Continue the process, as SIGCONT does."""
        overdue, self.suspended = self.suspended or [], None
        for handle in overdue:
            SCHEDULER.add(SCHEDULER.now_ns, self, handle)
