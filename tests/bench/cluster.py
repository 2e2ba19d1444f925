"""Six nodes of `hashslot up`: how soon they can be used, and the memory of all its processes."""

from __future__ import annotations

import statistics
import time
from collections.abc import Callable
from dataclasses import dataclass

import psutil  # type: ignore[import-untyped]

from tests.bench.servers import read_memory_bytes
from tests.clients.up import UpProcess

_SETTLE_S = 1.0


@dataclass(frozen=True)
class StartupCost:
    """One start: seconds from the command until it says that the cluster is usable, and what the processes then hold."""

    seconds: float
    mib: float


def measure_startup() -> StartupCost:
    """Start `hashslot up` as a shell does, and end it."""
    began = time.perf_counter()
    with UpProcess(interpreter=True) as cluster:
        seconds = time.perf_counter() - began
        time.sleep(_SETTLE_S)
        pids = [cluster.process.pid, *cluster.node_pids]
        return StartupCost(seconds, sum(read_memory_bytes(psutil.Process(pid)) for pid in pids) / 2**20)


def measure(turns: int, tell: Callable[[str], None]) -> StartupCost:
    """Medians of some starts."""
    starts = []
    for turn in range(turns):
        tell(f"hashslot up, {turn + 1}/{turns}")
        starts.append(measure_startup())
    return StartupCost(statistics.median(one.seconds for one in starts), statistics.median(one.mib for one in starts))
