"""Notices when the machine is too slow for the lab's measurements. Performs I/O: reads the load average.

A node that gets no CPU time looks like one that is down, and so does every node if the lab itself gets none.
"""

import asyncio
import os
import time

from hashslot.lab.metrics import Frame

_CHECK_INTERVAL_S = 0.25
_MAX_LATENESS_S = 0.5
"""Half of the time for which the monitor waits for a node's reply."""
_MAX_LOAD_PER_CORE = 5
_WARNING_LASTS_S = 30


class OverloadWatch:
    """Keeps a warning for as long as the results on the screen may show an overload."""

    def __init__(self) -> None:
        """Create a monitor that warns when this machine is overloaded, with no warning active yet."""
        self._warning = ""
        self._ends_s = 0.0

    def on_check(self, now_s: float, lateness_s: float, load_per_core: float) -> None:
        """Set or expire the warning that this machine is overloaded, from one measurement.

        `lateness_s` is how late a timer has fired, and `load_per_core` is the system's load average per core.
        """
        if evidence := _describe_overload(lateness_s, load_per_core):
            self._ends_s = now_s + _WARNING_LASTS_S
            self._warning = (
                f"This machine is too slow to trust outages, latencies and loads: {evidence}. "
                "Stop other programs, or use fewer nodes or less load."
            )
        elif now_s >= self._ends_s:
            self._warning = ""

    def describe(self) -> Frame:
        """Return the current warning about an overloaded machine, as the "overload" field of the lab's cluster snapshot."""
        return {"overload": self._warning}

    async def run(self) -> None:
        """Check periodically whether this machine is overloaded, and update the warning, until cancelled."""
        while True:
            due_s = time.monotonic() + _CHECK_INTERVAL_S
            await asyncio.sleep(_CHECK_INTERVAL_S)
            now_s = time.monotonic()
            self.on_check(now_s, now_s - due_s, _read_load_per_core())


def _describe_overload(lateness_s: float, load_per_core: float) -> str:
    """Return a phrase that says why this machine seems overloaded (a late timer or a high load average), or ""."""
    if lateness_s > _MAX_LATENESS_S:
        return f"the lab stood still for {lateness_s:.1f} s"
    if load_per_core > _MAX_LOAD_PER_CORE:
        return f"its load average is {load_per_core:.0f} per core"
    return ""


def _read_load_per_core() -> float:
    """Return the last minute's load average per core, or 0 if the system has none, like Windows."""
    try:
        return os.getloadavg()[0] / (os.cpu_count() or 1)
    except AttributeError, OSError:
        return 0.0
