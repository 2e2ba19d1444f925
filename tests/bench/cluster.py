"""The startup time of a six-node `hashslot up`, and the memory of all its processes."""

import statistics
import time
from collections.abc import Callable
from dataclasses import dataclass

import psutil  # type: ignore[import-untyped]

from tests.bench.servers import read_memory_bytes
from tests.support.processes.up import UpProcess

_SETTLE_S = 1.0


@dataclass(frozen=True)
class StartupCost:
    """The seconds from launch until the cluster is reported usable, and the memory of its processes at that point."""

    seconds: float
    mib: float


def measure_startup() -> StartupCost:
    """Launch `hashslot up` as a shell would, measure it, and stop it."""
    began = time.perf_counter()
    with UpProcess(interpreter=True) as cluster:
        seconds = time.perf_counter() - began
        time.sleep(_SETTLE_S)
        pids = [cluster.process.pid, *cluster.node_pids]
        return StartupCost(seconds, sum(read_memory_bytes(psutil.Process(pid)) for pid in pids) / 2**20)


def measure(runs: int, show_status: Callable[[str], None]) -> StartupCost:
    """Return the median startup time and memory over `runs` launches."""
    starts = []
    for run in range(runs):
        show_status(f"hashslot up, {run + 1}/{runs}")
        starts.append(measure_startup())
    return StartupCost(statistics.median(item.seconds for item in starts), statistics.median(item.mib for item in starts))
