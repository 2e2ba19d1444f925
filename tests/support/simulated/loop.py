"""Event loops on simulated time: one for each simulated process, all driven by one scheduler."""

import asyncio
import heapq
import itertools
from collections.abc import Callable
from typing import Any

from hashslot.node.net import clock
from tests.support.engines.fake_time import START_MS


class Scheduler:
    """The simulated clocks, and the callbacks of all loops in the order of their times."""

    callback_ns = 5_000
    """The duration of each callback, so that time passes even for a node that polls."""
    wall_ms = START_MS
    """The wall clock, which moves only when it is set."""

    def __init__(self) -> None:
        self.now_ns = START_MS * 1_000_000
        self.current: SimulatedLoop | None = None
        self.work_ns = 0
        self._queue: list[tuple[int, int, SimulatedLoop | None, Any]] = []
        self._numbers = itertools.count()

    def install(self, replace: Callable[[object, str, object], None] = setattr) -> None:
        """Replace the clocks of all nodes in this process."""
        replace(clock, "EPOCH_NS", 0)
        replace(clock, "wall_ns", lambda: self.wall_ms * 1_000_000)
        replace(clock, "ticks_ns", lambda: self.now_ns)
        replace(clock, "awake_s", lambda: self.now_ns / 1e9)
        replace(clock, "work_ns", self._read_work_clock)
        replace(clock, "cpu_ns", self._read_work_clock)

    def _read_work_clock(self) -> int:
        """Let some time pass with each reading, so that time slices end and incremental work is interleaved."""
        self.work_ns += 60_000
        return self.now_ns + self.work_ns

    def get_due_ns(self, delay_s: float) -> int:
        return self.now_ns + max(0, round(delay_s * 1e6) * 1000)

    def add(self, due_ns: int, loop: SimulatedLoop | None, action: Any) -> None:
        """Schedule `action`, which is a handle of `loop`, or a function if it belongs to no process."""
        heapq.heappush(self._queue, (due_ns, next(self._numbers), loop, action))

    def run_until(self, is_done: Callable[[], object]) -> None:
        """Run callbacks until `is_done()`."""
        try:
            while not is_done():
                due_ns, _, loop, action = heapq.heappop(self._queue)
                if due_ns > self.now_ns:
                    self.now_ns = due_ns
                if loop is None:
                    action()
                elif loop.suspended is not None:
                    loop.suspended.append(action)
                elif not (loop.is_closed() or action.cancelled()):
                    self.now_ns += self.callback_ns
                    self.current = loop
                    asyncio._set_running_loop(loop)
                    loop.before_callback()
                    action._run()
        finally:
            asyncio._set_running_loop(None)


class SteppedScheduler(Scheduler):
    """Time for a test that acts between the steps of a node's work.

    Timers fire on whole milliseconds, the next at the earliest, so each background job takes one step per millisecond.
    Work takes no time unless the test adds to `work_ns`, and the wall clock runs.
    """

    callback_ns = 1_000

    @property
    def wall_ms(self) -> int:
        return self.now_ns // 1_000_000

    def _read_work_clock(self) -> int:
        return self.work_ns

    def get_due_ns(self, delay_s: float) -> int:
        return (self.wall_ms + max(1, round(delay_s * 1000))) * 1_000_000

    def advance(self, ms: int) -> None:
        """Run the callbacks up to and including those of the millisecond that is `ms` from now."""
        queue, end_ns = self._queue, (self.wall_ms + ms + 1) * 1_000_000
        if queue and queue[0][0] < end_ns:
            self.run_until(lambda: not queue or queue[0][0] >= end_ns)
        self.now_ns = max(self.now_ns, end_ns - 1_000_000)


class SimulatedLoop(asyncio.AbstractEventLoop):
    """The callbacks, timers and tasks of one process, which can be suspended or ended."""

    def __init__(self, scheduler: Scheduler, name: str, on_error: Callable[[dict[str, Any]], None]) -> None:
        self.scheduler, self.name = scheduler, name
        self.suspended: list[asyncio.Handle] | None = None
        """The callbacks that have become due while the process is stopped, or None while it runs."""
        self.before_callback: Callable[[], None] = lambda: None
        self._on_error = on_error
        self._is_closed = False

    def time(self) -> float:
        return self.scheduler.now_ns / 1e9

    def call_soon(self, callback, *args, context=None):
        handle = asyncio.Handle(callback, args, self, context)
        self.scheduler.add(self.scheduler.now_ns, self, handle)
        return handle

    call_soon_threadsafe = call_soon

    def call_later(self, delay, callback, *args, context=None):
        handle = asyncio.TimerHandle(self.time() + delay, callback, args, self, context)
        self.scheduler.add(self.scheduler.get_due_ns(delay), self, handle)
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
            self.scheduler.add(self.scheduler.now_ns, self, handle)
