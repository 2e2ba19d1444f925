"""For how long our node's event loop is held at a time while keys are saved, sent, loaded, evicted and flushed under load.

In CPU time, which other processes do not disturb (`watched.py`).
"""

from __future__ import annotations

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

from tests.bench.client import BenchError
from tests.bench.datasets import mixed
from tests.bench.instrumented_node import SIZE, STEP_NS, STEPS
from tests.bench.servers import Kind, Running, hashslot_node, running_in
from tests.bench.tables import Table, figure, judged

BAR_MS = 5.0
_TIMEOUT_S = 300.0
_OPTIONS = ("--save", "", "--cluster-enabled", "no", "--auto-aof-rewrite-percentage", "0", "--enable-debug-command", "yes")


@dataclass(frozen=True)
class Held:
    """CPU milliseconds of the loop's thread in a turn while something went on: the longest, and what 999 of 1000 kept to."""

    during: str
    turns: int
    usual_ms: float
    longest_ms: float


class _Turns:
    """What a watched node writes down."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / "turns"
        self.path.write_bytes(bytes(SIZE))
        with self.path.open("r+b") as file:
            self._shared = memoryview(mmap(file.fileno(), SIZE)).cast("q")

    def kind(self) -> Kind:
        """A node that writes here."""
        usual = hashslot_node()
        return replace(usual, command=(sys.executable, "-m", "tests.bench.instrumented_node", str(self.path), "node"))

    def begin(self) -> None:
        """Count from here on."""
        for place in range(STEPS + 1):
            self._shared[place] = 0

    def told(self, during: str) -> Held:
        """What there was since `begin`."""
        longest, *counts = self._shared.tolist()
        left = (total := sum(counts)) // 1000
        step = STEPS - 1
        while step and counts[step] <= left:
            left -= counts[step]
            step -= 1
        return Held(during, total, (step + 1) * STEP_NS / 1e6, longest / 1e6)


@contextlib.contextmanager
def _load(running: Running, count: int) -> Iterator[None]:
    """Fifty clients that change and read keys."""
    program = shutil.which("redis-benchmark")
    if program is None:
        raise BenchError("redis-benchmark is missing: apt-get install redis-tools")
    line = [program, "-p", str(running.port), "-c", "50", "-r", str(count // 2), "-n", "100000000", "-q"]
    line += ["SET", "string:__rand_int__", "changed"]
    busy = subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        yield
    finally:
        busy.terminate()
        busy.wait()


def _until(running: Running, section: str, field: str, value: str) -> None:
    deadline = time.monotonic() + _TIMEOUT_S
    while time.monotonic() < deadline:
        if running.info(section).get(field) == value:
            return
        time.sleep(0.1)
    raise BenchError(f"{running.kind.name}: {field} is never {value}")


def measure(count: int, tell: Callable[[str], None]) -> list[Held]:
    """Everything, with so many keys of all types. BenchError when the node does not do it."""
    found: list[Held] = []
    with tempfile.TemporaryDirectory(prefix="hashslot-bench-") as name:
        folder = Path(name)
        turns = _Turns(folder)

        def watch(what: str, running: Running, *request: str | int, until: tuple[str, str, str] | None = None) -> None:
            tell(what)
            turns.begin()
            if request:
                running.ask(*request)
            if until is None:
                time.sleep(2)
            else:
                _until(running, *until)
            found.append(turns.told(what))

        with running_in(folder, turns.kind(), *_OPTIONS) as running:
            tell(f"{count:,} keys")
            with running.client(_TIMEOUT_S) as client:
                client.stream(mixed(count))
            with _load(running, count):
                watch("load alone", running)
                watch("BGSAVE", running, "BGSAVE", until=("persistence", "rdb_bgsave_in_progress", "0"))
                tell("a full sync")
                with tempfile.TemporaryDirectory(prefix="hashslot-bench-") as other:
                    found += _full_sync(turns, running, Path(other))
                request = "CONFIG", "SET", "appendonly", "yes"
                watch("append-only rewrite", running, *request, until=("persistence", "aof_rewrite_in_progress", "0"))
                memory = running.info("memory")
                used, empty = int(memory["used_memory"]), int(memory["used_memory_startup"])
                running.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
                watch("eviction of a third", running, "CONFIG", "SET", "maxmemory", used - (used - empty) // 3)
                running.ask("CONFIG", "SET", "maxmemory", 0)
                watch("FLUSHALL", running, "FLUSHALL")
        found += _starts(turns, folder, count, tell)
    return found


def _full_sync(turns: _Turns, primary: Running, folder: Path) -> Iterator[Held]:
    """The primary's turns, then those of a replica that gets all data."""
    options = *_OPTIONS, "--replicaof", f"127.0.0.1 {primary.port}"
    own = _Turns(folder)
    turns.begin()
    with running_in(folder, own.kind(), *options) as replica:
        own.begin()
        _until(replica, "replication", "master_link_status", "up")
        yield turns.told("full sync, of the primary")
        time.sleep(1)
        yield own.told("full sync, of the replica")


def _starts(turns: _Turns, folder: Path, count: int, tell: Callable[[str], None]) -> Iterator[Held]:
    """Loading a snapshot and an append-only file, while clients ask."""
    for what, options in (("load of a snapshot", ()), ("load of an append-only file", ("--appendonly", "yes"))):
        tell(what)
        turns.begin()
        with running_in(folder, turns.kind(), *_OPTIONS, *options) as running:
            yield turns.told(what)
            if not options:
                with _load(running, count):
                    turns.begin()
                    running.ask("FLUSHALL", "ASYNC")
                    time.sleep(2)
                    yield turns.told("FLUSHALL ASYNC")


def table(found: list[Held]) -> Table:
    """A row for each."""
    headings = ["", "turns", "99.9 % within, ms", "longest, ms"]
    shown = Table("For how long hashslot's event loop is held at a time, in CPU time", headings)
    for one in found:
        shown.rows.append([one.during, f"{one.turns:,}", figure(one.usual_ms), judged(one.longest_ms, BAR_MS)])
    return shown
