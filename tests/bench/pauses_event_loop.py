"""The longest event-loop iterations of a node under load while it saves, syncs, loads, evicts and flushes keys.

Iterations are measured in CPU time, which other processes do not affect (`tests/bench/instrumented_node.py`).
"""

import contextlib
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from mmap import mmap
from pathlib import Path

from tests.bench.datasets import generate_mixed_requests
from tests.bench.errors import BenchError
from tests.bench.instrumented_node import SIZE, STEP_NS, STEPS
from tests.bench.pauses_plan import PausePlan, PauseRow
from tests.bench.servers import BenchServer, prepare_hashslot, start_and_load
from tests.bench.tables import ResultTable, format_number, rate_against_target
from tests.support.processes.servers import ServerProgram

KEYS = 1_000_000
TARGET_MS = 5.0
_TIMEOUT_S = 300.0
_OPTIONS = ("--save", "", "--cluster-enabled", "no", "--auto-aof-rewrite-percentage", "0", "--enable-debug-command", "yes")


@dataclass(frozen=True)
class LoopLatency:
    """Event-loop iteration lengths during one operation, in CPU ms: the 99.9th percentile and the maximum."""

    during: str
    turns: int
    p999_ms: float
    longest_ms: float


class _IterationLog:
    """The shared-memory histogram of iteration lengths that an instrumented node writes."""

    def __init__(self, directory: Path) -> None:
        self.path = directory / "iterations"
        self.path.write_bytes(bytes(SIZE))
        with self.path.open("r+b") as file:
            self._shared = memoryview(mmap(file.fileno(), SIZE)).cast("q")

    def create_program(self) -> ServerProgram:
        """Return the program for an instrumented node that writes to this log."""
        program = prepare_hashslot()
        return replace(program, command=(sys.executable, "-m", "tests.bench.instrumented_node", str(self.path), "node"))

    def reset(self) -> None:
        """Clear the histogram."""
        for index in range(STEPS + 1):
            self._shared[index] = 0

    def summarize(self, during: str) -> LoopLatency:
        """Return the statistics since the last `reset`, labelled with the operation `during`."""
        longest, *counts = self._shared.tolist()
        left = (total := sum(counts)) // 1000
        step = STEPS - 1
        while step and counts[step] <= left:
            left -= counts[step]
            step -= 1
        return LoopLatency(during, total, (step + 1) * STEP_NS / 1e6, longest / 1e6)


@contextlib.contextmanager
def run_background_load(running: BenchServer, count: int, clients: int = 50) -> Iterator[None]:
    """Overwrite the strings among `count` mixed keys from `clients` connections, for the duration of the block."""
    program = shutil.which("redis-benchmark")
    if program is None:
        raise BenchError("redis-benchmark is missing: apt-get install redis-tools")
    line = [program, "-p", str(running.port), "-c", str(clients), "-r", str(count // 2), "-n", "100000000", "-q"]
    line += ["SET", "string:__rand_int__", "changed"]
    busy = subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        yield
    finally:
        busy.terminate()
        busy.wait()


def _wait_for_info_field(running: BenchServer, section: str, field: str, value: str) -> None:
    """Wait until `field` in the INFO `section` equals `value`."""
    deadline = time.monotonic() + _TIMEOUT_S
    while time.monotonic() < deadline:
        if running.info(section).get(field) == value:
            return
        time.sleep(0.1)
    raise BenchError(f"{running.kind.name}: {field} never reached {value}")


def measure(count: int, show_status: Callable[[str], None]) -> list[LoopLatency]:
    """Measure all operations with `count` keys of mixed types.

    Raises: BenchError if the node fails.
    """
    found: list[LoopLatency] = []
    with tempfile.TemporaryDirectory(prefix="hashslot-bench-") as name:
        directory = Path(name)
        iteration_log = _IterationLog(directory)

        def watch(label: str, running: BenchServer, *request: str | int, until: tuple[str, str, str] | None = None) -> None:
            show_status(label)
            iteration_log.reset()
            if request:
                running.execute(*request)
            if until is None:
                time.sleep(2)
            else:
                _wait_for_info_field(running, *until)
            found.append(iteration_log.summarize(label))

        with start_and_load(directory, iteration_log.create_program(), *_OPTIONS) as running:
            show_status(f"{count:,} keys")
            with running.connect(_TIMEOUT_S) as client:
                client.execute_all(generate_mixed_requests(count))
            with run_background_load(running, count):
                watch("traffic only", running)
                watch("BGSAVE", running, "BGSAVE", until=("persistence", "rdb_bgsave_in_progress", "0"))
                show_status("a full sync")
                with tempfile.TemporaryDirectory(prefix="hashslot-bench-") as other:
                    found += _measure_full_sync(iteration_log, running, Path(other))
                request = "CONFIG", "SET", "appendonly", "yes"
                watch("AOF rewrite", running, *request, until=("persistence", "aof_rewrite_in_progress", "0"))
                memory = running.info("memory")
                used, empty = int(memory["used_memory"]), int(memory["used_memory_startup"])
                running.execute("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
                watch("evicting a third of the keys", running, "CONFIG", "SET", "maxmemory", used - (used - empty) // 3)
                running.execute("CONFIG", "SET", "maxmemory", 0)
                watch("FLUSHALL", running, "FLUSHALL")
        found += _measure_loading(iteration_log, directory, count, show_status)
    return found


def _measure_full_sync(iteration_log: _IterationLog, primary: BenchServer, directory: Path) -> Iterator[LoopLatency]:
    """Yield the iteration statistics of the primary, then of the replica, during a full sync."""
    options = *_OPTIONS, "--replicaof", f"127.0.0.1 {primary.port}"
    own = _IterationLog(directory)
    iteration_log.reset()
    with start_and_load(directory, own.create_program(), *options) as replica:
        own.reset()
        _wait_for_info_field(replica, "replication", "master_link_status", "up")
        yield iteration_log.summarize("full sync, on the primary")
        time.sleep(1)
        yield own.summarize("full sync, on the replica")


def _measure_loading(
    iteration_log: _IterationLog, directory: Path, count: int, show_status: Callable[[str], None]
) -> Iterator[LoopLatency]:
    """Yield the iteration statistics while an RDB file and then an AOF are loaded under client load."""
    for label, options in (("loading an RDB file", ()), ("loading an AOF", ("--appendonly", "yes"))):
        show_status(label)
        iteration_log.reset()
        with start_and_load(directory, iteration_log.create_program(), *_OPTIONS, *options) as running:
            yield iteration_log.summarize(label)
            if not options:
                with run_background_load(running, count):
                    iteration_log.reset()
                    running.execute("FLUSHALL", "ASYNC")
                    time.sleep(2)
                    yield iteration_log.summarize("FLUSHALL ASYNC")


def measure_rows(plan: PausePlan) -> Iterator[PauseRow]:
    """Yield a row for each operation."""
    for item in measure(plan.scale(KEYS), plan.show_status):
        yield PauseRow(item.during, {"iterations": item.turns, "p99.9": item.p999_ms, "longest": item.longest_ms})


def build_table(results: list[LoopLatency]) -> ResultTable:
    """Return a table with one row per operation."""
    headings = ["", "iterations", "p99.9, ms", "longest, ms"]
    result_table = ResultTable("CPU time of one event-loop iteration", headings)
    for item in results:
        result_table.rows.append(
            [item.during, f"{item.turns:,}", format_number(item.p999_ms), rate_against_target(item.longest_ms, TARGET_MS)]
        )
    return result_table
