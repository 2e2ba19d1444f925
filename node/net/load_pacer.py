"""Give the loading of a dataset most of the node's time, however many clients retry meanwhile. Performs I/O: reads a clock.

Loading proceeds in short steps, so that clients get -LOADING and the cluster bus is served. With one step per event-loop
iteration, busy clients would set its pace: an iteration answers every connection, which can take a hundred times as long
as a step. So each iteration runs as many steps as it takes to outweigh the other work since the previous ones.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable

Step = Callable[[], None]

LOADING_WEIGHT = 4
"""Loading gets this many times the time that all other work has taken."""
MAX_TURN_NS = 1_000_000_000
"""Bounds the wait of clients and of the bus, also after the process has been suspended."""
MIN_CPU_WEIGHT = 2
"""A turn exceeds `MAX_TURN_NS` if it must to get this many times the CPU time that all other work has taken."""


class LoadPacer:
    """Runs the steps of loading an RDB file, an AOF or a full sync."""

    def __init__(
        self, schedule: Callable[[Step], None], ticks_ns: Callable[[], int], cpu_ns: Callable[[], int] = time.thread_time_ns
    ) -> None:
        """Create an idle pacer. `schedule` runs an action in the next event-loop iteration, and `ticks_ns` is a clock.

        `cpu_ns` returns the CPU time that this thread has used.
        """
        self._schedule = schedule
        self._ticks_ns, self._cpu_ns = ticks_ns, cpu_ns
        self._steps: deque[Step] = deque()
        self._is_active = False
        """Whether a turn is running or scheduled."""
        self._yielded_ns = self._yielded_cpu_ns = 0

    def submit(self, step: Step) -> None:
        """Run `step` after the caller has returned. A step that leaves work to do submits the next one."""
        self._steps.append(step)
        if not self._is_active:
            self._schedule_turn()

    def _schedule_turn(self) -> None:
        """Let other work run, and continue with the steps afterwards."""
        self._is_active, self._yielded_ns, self._yielded_cpu_ns = True, self._ticks_ns(), self._cpu_ns()
        self._schedule(self._run_turn)

    def _run_turn(self) -> None:
        """Run one step, and more until loading has had its share of the time."""
        now_ns, cpu_ns = self._ticks_ns(), self._cpu_ns()
        until_ns = now_ns + min(LOADING_WEIGHT * (now_ns - self._yielded_ns), MAX_TURN_NS)
        until_cpu_ns = cpu_ns + MIN_CPU_WEIGHT * (cpu_ns - self._yielded_cpu_ns)
        try:
            self._steps.popleft()()
            while self._steps and (self._ticks_ns() < until_ns or self._cpu_ns() < until_cpu_ns):
                self._steps.popleft()()
        finally:
            self._is_active = False
            if self._steps:
                self._schedule_turn()
