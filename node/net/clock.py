"""The monotonic clock, which unlike the wall clock is unaffected by administrators and NTP. Performs I/O: clocks.

The cluster state machine, the lease and replication use this clock. It never goes backwards, and it includes time spent
suspended where the system supports that. It is offset to equal Unix time at process start; `get_wall_clock_offset_ms`
returns how far the wall clock has been adjusted since. Key expiry and all displayed times use the wall clock.
"""

from __future__ import annotations

import time
from functools import partial


def _find_suspend_aware_clock() -> int | None:
    """Return the ID of a clock that runs during suspend (CLOCK_BOOTTIME on Linux, CLOCK_MONOTONIC on macOS), or None."""
    for name in ("CLOCK_BOOTTIME", "CLOCK_MONOTONIC"):
        clock = getattr(time, name, None)
        if clock is not None:
            try:
                time.clock_gettime_ns(clock)
            except OSError:  # Defined by the C library, but unknown to the kernel or its emulation.
                continue
            return int(clock)
    return None


CLOCK = _find_suspend_aware_clock()
"""The system's clock ID, or None if only `time.monotonic_ns` is available."""
ticks_ns = time.monotonic_ns if CLOCK is None else partial(time.clock_gettime_ns, CLOCK)
"""Nanoseconds since an arbitrary point before process start. Called for every chunk of requests, so it adds no offset."""
EPOCH_NS = time.time_ns() - ticks_ns()
"""The offset from `ticks_ns` to Unix time when this module was imported."""


def monotonic_ms() -> int:
    """Return monotonic time in ms, offset to equal Unix time at process start."""
    return (ticks_ns() + EPOCH_NS) // 1_000_000


def get_wall_clock_offset_ms() -> int:
    """Return how many ms the wall clock has been set forward since process start; negative if it was set back."""
    return time.time_ns() // 1_000_000 - monotonic_ms()
