"""Holds back a connection's input, for the faults `slow` and `lag` (`node/rehearse/fault_injection.py`). I/O: timers."""

import asyncio
import math
from collections import deque
from collections.abc import Callable


class DelayedInput:
    """The bytes that have reached a socket, but that count as still on their way. It is true while there are any."""

    def __init__(self, loop: asyncio.AbstractEventLoop, deliver: Callable[[bytes], None]) -> None:
        """Create an empty queue that delays a connection's input, to simulate a slow network in tests.

        `deliver` is called with the input when its delay has passed.
        """
        self._loop, self._deliver = loop, deliver
        self._chunks: deque[tuple[float, bytes]] = deque()
        """The loop's time at which each chunk is due, and the chunk."""
        self._timer: asyncio.Handle | None = None

    def __bool__(self) -> bool:
        """Return whether any delayed input is still waiting to be delivered."""
        return bool(self._chunks)

    def add(self, data: bytes, delay_ms: float) -> None:
        """Deliver `data` after `delay_ms`, and after all earlier input. With infinity, it waits for `release`."""
        self._chunks.append((self._loop.time() + delay_ms / 1000, data))
        if len(self._chunks) == 1:
            self._schedule()

    def release(self, within_ms: float = 0) -> None:
        """Deliver all held input within `within_ms`, but not before the next event-loop iteration."""
        latest_s = self._loop.time() + within_ms / 1000 if within_ms else 0.0
        self._chunks = deque((min(due_s, latest_s), data) for due_s, data in self._chunks)
        self._schedule()

    def take(self) -> bytes:
        """Remove and return all input that is still being delayed, without passing it to the `deliver` callback."""
        chunks, self._chunks = self._chunks, deque()
        self._schedule()
        return b"".join(data for _, data in chunks)

    def _schedule(self) -> None:
        """Set the timer that delivers the oldest chunk of delayed input, unless there is none or its delay is infinite."""
        if self._timer is not None:
            self._timer.cancel()
        if self._chunks and (due_s := self._chunks[0][0]) < math.inf:
            # One extra ms, because uvloop's clock counts whole ms.
            self._timer = self._loop.call_later(due_s - self._loop.time() + 0.001, self._deliver_due)

    def _deliver_due(self) -> None:
        """Pass all input that is due to the `deliver` callback, and set the timer for the next chunk.

        One chunk per timer would limit the throughput, so that the delay would grow under load.
        """
        now_s = self._loop.time()
        due = [self._chunks.popleft()[1]]
        while self._chunks and self._chunks[0][0] < now_s:
            due.append(self._chunks.popleft()[1])
        self._schedule()
        self._deliver(b"".join(due))
