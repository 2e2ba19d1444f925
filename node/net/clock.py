"""The clocks of a node. Performs I/O: clocks.

`node/net` reads them as attributes of this module, and the rest of the node through `NodeIO`, so tests can replace them.

The cluster, the lease and replication use the monotonic clock. It never goes backwards, and includes time spent
suspended where the system supports that. It is offset to equal Unix time at process start; `get_wall_clock_offset_ms`
returns how far the wall clock has been adjusted since. Key expiry and all displayed times use the wall clock.
"""

import time
from collections.abc import Callable
from functools import partial
from importlib.util import module_from_spec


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


def _load_monotonic_clock() -> Callable[[], int]:
    """Return `monotonic_ns` from a private copy of the `time` module.

    The fixtures measure their waits with it. freezegun replaces the shared function in every module, and may have done so
    before this one is imported.
    """
    assert time.__spec__ is not None
    read_ns: Callable[[], int] = module_from_spec(time.__spec__).monotonic_ns
    return read_ns


CLOCK = _find_suspend_aware_clock()
"""The system's clock ID, or None if only `time.monotonic_ns` is available."""
ticks_ns = _load_monotonic_clock() if CLOCK is None else partial(time.clock_gettime_ns, CLOCK)
"""Nanoseconds since an arbitrary point before process start. Called for every chunk of requests, so it adds no offset."""
wall_ns = time.time_ns
awake_s = time.monotonic
"""The clock of the event loop's timers."""
work_ns, cpu_ns = time.perf_counter_ns, time.thread_time_ns
"""The elapsed time and this thread's CPU time, for measuring work."""
EPOCH_NS = wall_ns() - ticks_ns()
"""The offset from `ticks_ns` to Unix time when this module was imported."""


def monotonic_ms() -> int:
    """Return monotonic time in ms, offset to equal Unix time at process start."""
    return (ticks_ns() + EPOCH_NS) // 1_000_000


def get_wall_clock_offset_ms() -> int:
    """Return how many ms the wall clock has been set forward since process start; negative if it was set back."""
    return wall_ns() // 1_000_000 - monotonic_ms()
