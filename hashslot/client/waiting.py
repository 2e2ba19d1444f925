"""The one way in which the tools wait for a condition: polling, with a deadline that progress can extend. Performs I/O.

`wait_until` and `wait_until_async` take the condition as a function. `poll` is the loop behind the first, for a caller that
does more in each round, such as reporting. None of them raises at the deadline, because only the caller knows the remedy.
"""

import math
import time
from collections.abc import Awaitable, Callable, Iterator

from hashslot.node.net.clock import ticks_ns  # Unlike `time.monotonic`, freezegun does not stop this clock.

_INTERVAL_S = 0.05
_FIRST_PAUSE_SHARE = 0.2
"""The pauses grow from this share of the interval, so that a short wait ends soon and a long one costs little."""


class Deadline:
    """The end of a wait: `timeout_s` after its start, or after its latest progress."""

    def __init__(self, timeout_s: float = math.inf) -> None:
        """Start the clock."""
        self.timeout_s = timeout_s
        self._started_ns = self._extended_ns = ticks_ns()

    def extend(self) -> None:
        """Note progress, and allow the whole timeout again."""
        self._extended_ns = ticks_ns()

    @property
    def has_passed(self) -> bool:
        """Whether the timeout has elapsed without progress."""
        return ticks_ns() - self._extended_ns >= self.timeout_s * 1e9

    @property
    def waited_s(self) -> float:
        """The time since the start, whatever the progress."""
        return (ticks_ns() - self._started_ns) / 1e9


def _plan_pauses(limit: Deadline | float, interval_s: float) -> Iterator[float]:
    """Yield the pause before each round, which is 0 for the first, until `limit` has passed."""
    deadline = limit if isinstance(limit, Deadline) else Deadline(limit)
    pause_s = _FIRST_PAUSE_SHARE * interval_s
    yield 0.0
    while not deadline.has_passed:
        yield pause_s
        pause_s = min(1.5 * pause_s, interval_s)


def poll(limit: Deadline | float = math.inf, interval_s: float = _INTERVAL_S) -> Iterator[None]:
    """Yield at once, and then after pauses of up to `interval_s`, until `limit`, a deadline or a timeout, has passed."""
    for pause_s in _plan_pauses(limit, interval_s):
        if pause_s:
            time.sleep(pause_s)
        yield


def wait_until[T](
    condition: Callable[[], T], limit: Deadline | float = math.inf, interval_s: float = _INTERVAL_S
) -> T | None:
    """Call `condition` in each round of `poll`, and return its first true result, or None once `limit` has passed."""
    for _ in poll(limit, interval_s):
        if result := condition():
            return result
    return None


async def wait_until_async(
    condition: Callable[[], Awaitable[object] | object], limit: Deadline | float = math.inf, interval_s: float = _INTERVAL_S
) -> bool:
    """Like `wait_until`, for asyncio, but return only whether `condition` has held. It may be a coroutine function."""
    import asyncio  # Blocking callers start faster without it.

    for pause_s in _plan_pauses(limit, interval_s):
        if pause_s:
            await asyncio.sleep(pause_s)
        outcome = condition()
        if await outcome if isinstance(outcome, Awaitable) else outcome:
            return True
    return False
