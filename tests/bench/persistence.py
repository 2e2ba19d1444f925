"""Snapshots and append-only files: what a key costs to save and to load, how long others wait meanwhile, and the memory."""

from __future__ import annotations

import contextlib
import os
import platform
import shutil
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from textwrap import fill
from typing import Any, Self

from tests.bench import event_loop, load
from tests.bench.client import BenchClient, BenchError, encode
from tests.bench.datasets import ADD_COMMANDS, MIXED_ELEMENTS, generate_add_requests, generate_mixed_requests
from tests.bench.event_loop import LoopLatency
from tests.bench.report import BASE, OURS
from tests.bench.requests import REQUESTS
from tests.bench.servers import BenchServer, ServerProgram, start_and_load, start_without_waiting
from tests.bench.tables import Cell, ResultTable, format_number, rate_against_target

MIXED = "mixed"
_OPTIONS = ("--save", "", "--cluster-enabled", "no")
_TARGETS = {"string": 1.0}
_DEFAULT_TARGET = 2.0
"""How much more CPU time than redis-server a key may take: for strings, and for all else."""
_SAVE_TIMEOUT_S = 300.0
FSYNCS = ("everysec", "always")


@dataclass(frozen=True)
class SnapshotCost:
    """CPU microseconds a key took on a server: to save, and to load."""

    server: str
    content: str
    save_us: float
    load_us: float


@dataclass(frozen=True)
class PingLatency:
    """PINGs of another client, in ms, while a server did something. grown: by how many MiB it took more memory meanwhile
    than before and after."""

    server: str
    during: str
    seconds: float
    p99_ms: float
    longest_ms: float
    grown_mib: float


@dataclass(frozen=True)
class AofCost:
    """With an append-only file: writes a second, and CPU microseconds a key takes to be loaded from it (0: not measured)."""

    server: str
    fsync: str
    writes: float
    load_us: float


def generate_keys(content: str, count: int) -> Iterator[bytes]:
    """Requests that make so many keys of a type, or of all."""
    if content == MIXED:
        yield from generate_mixed_requests(count)
    elif content == "string":
        for number in range(count):
            yield encode("SET", b"string:%012d" % number, b"value:%026d" % number)
    else:
        for number in range(count):
            yield from generate_add_requests(content, f"{content}:{number:012d}", MIXED_ELEMENTS)


# Costs ----------------------------------------------------------------------------------------------------------------


def measure_snapshots(
    kinds: Sequence[ServerProgram], count: int, tell: Callable[[str], None]
) -> tuple[list[SnapshotCost], list[PingLatency]]:
    """Strings, each type of collection, and all of them mixed. Others are watched while the last are saved."""
    program = shutil.which("redis-benchmark")
    if program is None:
        raise BenchError("redis-benchmark is missing: apt-get install redis-tools")
    costs, waits = [], []
    contents = {"string": count // 2, **dict.fromkeys(ADD_COMMANDS, count // 20), MIXED: count}
    for kind in kinds:
        for content, number in contents.items():
            tell(f"{number:,} keys ({content}) on {kind.name}")
            with tempfile.TemporaryDirectory(prefix="hashslot-bench-") as name:
                with start_and_load(Path(name), kind, *_OPTIONS) as running:
                    held, save_s = _measure_save(running, content, number)
                    if content == MIXED:
                        waits += _measure_latency_while_saving(running, program, number)
                load_s = _measure_load_cpu_s(Path(name), kind, held)
                if content == MIXED:
                    waits.append(_measure_latency_while_loading("load", Path(name), kind))
            costs.append(SnapshotCost(kind.name, content, save_s / held * 1e6, load_s / held * 1e6))
    return costs, waits


def _measure_save(running: BenchServer, content: str, count: int) -> tuple[int, float]:
    """How many keys there are, and the CPU seconds that SAVE takes."""
    with running.connect(_SAVE_TIMEOUT_S) as client:
        client.execute_all(generate_keys(content, count))
        held = client.execute("DBSIZE")
        before = running.read_cpu_s()
        client.execute("SAVE")
        return held, running.read_cpu_s() - before


def _measure_load_cpu_s(folder: Path, kind: ServerProgram, count: int, *options: str) -> float:
    with start_and_load(folder, kind, *_OPTIONS, *options) as running:
        taken = running.read_cpu_s() - running.listened_cpu_s
        if (found := running.execute("DBSIZE")) != count:
            raise BenchError(f"{kind.name}: {count} keys were saved, {found} are there")
        return taken


# Waits ----------------------------------------------------------------------------------------------------------------


class _LatencyProbe:
    """PINGs and looks at the memory, each in a thread, within `with`."""

    def __init__(self, running: BenchServer) -> None:
        self._running = running
        self._client = BenchClient(running.port, running.kind.name, loading=True)
        self._over = threading.Event()
        self._threads = [threading.Thread(target=self._ping), threading.Thread(target=self._sample_memory)]
        self.waits_ms: list[float] = []
        self._memory: list[int] = []

    def _ping(self) -> None:
        while not self._over.is_set():
            began = time.perf_counter()
            self._client.execute("PING")
            self.waits_ms.append((time.perf_counter() - began) * 1000)
            time.sleep(0.0005)

    def _sample_memory(self) -> None:
        while not self._over.wait(0.1):
            self._memory.append(self._running.read_memory_with_children())

    def __enter__(self) -> Self:
        self._memory.append(self._running.read_memory_with_children())
        self._began = time.perf_counter()
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.seconds = time.perf_counter() - self._began
        self._over.set()
        for thread in self._threads:
            thread.join()
        self._memory.append(self._running.read_memory_with_children())
        self._client.close()

    def summarize(self, during: str) -> PingLatency:
        """What was seen."""
        p99 = statistics.quantiles(self.waits_ms, n=100, method="inclusive")[-1]
        grown = (max(self._memory) - max(self._memory[0], self._memory[-1])) / (1 << 20)
        return PingLatency(self._running.kind.name, during, self.seconds, p99, max(self.waits_ms), grown)


def _measure_latency_while_saving(running: BenchServer, program: str, count: int) -> Iterator[PingLatency]:
    """Before and during BGSAVE."""
    line = [program, "-p", str(running.port), "-c", "4", "-r", str(count // 2), "-n", "100000000", "-q"]
    line += ["SET", "string:__rand_int__", "changed"]
    busy = subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        with _LatencyProbe(running) as watch:
            time.sleep(2)
        yield watch.summarize("load alone")
        with _LatencyProbe(running) as watch:
            _save_in_background(running)
        yield watch.summarize("BGSAVE")
    finally:
        busy.terminate()
        busy.wait()


def _measure_latency_while_loading(what: str, folder: Path, kind: ServerProgram, *options: str) -> PingLatency:
    """From when it listens until it serves."""
    with start_without_waiting(folder, kind, *_OPTIONS, *options) as running:
        with _LatencyProbe(running) as watch:
            running.wait_until_loaded()
        return watch.summarize(what)


def _save_in_background(running: BenchServer) -> None:
    with running.connect() as client:
        client.execute("BGSAVE")
        deadline = time.monotonic() + _SAVE_TIMEOUT_S
        while time.monotonic() < deadline:
            told = client.execute("INFO", "persistence")
            if b"rdb_bgsave_in_progress:0" in told:
                if b"rdb_last_bgsave_status:ok" not in told:
                    raise BenchError(f"{running.kind.name}: BGSAVE failed")
                return
            time.sleep(0.02)
    raise BenchError(f"{running.kind.name}: BGSAVE does not end")


# Append-only files ----------------------------------------------------------------------------------------------------


def measure_aof(
    kinds: Sequence[ServerProgram], count: int, tell: Callable[[str], None]
) -> tuple[list[AofCost], list[PingLatency]]:
    """SETs of 50 clients for each appendfsync, and the time that so many take to be loaded, when others are watched."""
    found, waits = [], []
    for kind in kinds:
        for fsync in FSYNCS:
            tell(f"appendfsync {fsync} on {kind.name}")
            options = ("--appendonly", "yes", "--appendfsync", fsync, "--auto-aof-rewrite-percentage", "0")
            with tempfile.TemporaryDirectory(prefix="hashslot-bench-") as name:
                with start_and_load(Path(name), kind, *_OPTIONS, *options) as running:
                    writes, _ = load.run(running, REQUESTS["SET"], 1, 1.0 if fsync == "everysec" else 0.25)
                    if fsync == FSYNCS[0]:
                        with running.connect() as client:
                            client.execute("FLUSHALL")
                            client.execute_all(generate_keys("string", count))
                replayed = _measure_load_cpu_s(Path(name), kind, count, *options) if fsync == FSYNCS[0] else 0.0
                if fsync == FSYNCS[0]:
                    waits.append(_measure_latency_while_loading("replay", Path(name), kind, *options))
            found.append(AofCost(kind.name, fsync, writes, replayed / count * 1e6))
    return found, waits


# Tables ---------------------------------------------------------------------------------------------------------------


@dataclass
class PersistenceResults:
    """All that was measured. load: of the machine, before. held: our node's loop."""

    count: int
    load: float
    costs: list[SnapshotCost]
    waits: list[PingLatency]
    appending: list[AofCost]
    held: list[LoopLatency]

    def as_json(self) -> dict[str, Any]:
        """Each measurement."""
        return asdict(self)

    def tables(self) -> list[ResultTable]:
        """What a key costs, how long others wait, the append-only file, and how long the loop is held."""
        found = [
            _build_cost_table(self.costs),
            _build_latency_table(self.waits),
            _build_aof_table(self.appending, self.count),
        ]
        return [*found, event_loop.build_table(self.held)] if self.held else found

    def caption(self) -> str:
        """How it was measured."""
        machine = f"{os.cpu_count()} processors ({_read_cpu_model()}), {platform.system()} {platform.release()}"
        text = (
            f"Of {self.count:,} mixed keys half are strings, and collections have {MIXED_ELEMENTS} elements. CPU times are "
            f"of the server's process; ratios are beside {BASE}. Measured on {machine}, Python "
            f"{platform.python_version()}, with a load average of {self.load:.1f} before."
        )
        return fill(text, 125)


def measure(kinds: Sequence[ServerProgram], count: int, tell: Callable[[str], None]) -> PersistenceResults:
    """Everything, with so many keys. BenchError when a server does not do it."""
    before = os.getloadavg()[0]
    costs, waits = measure_snapshots(kinds, count, tell)
    appended, replays = measure_aof(kinds, count, tell)
    held = event_loop.measure(count, tell) if any(kind.name == OURS for kind in kinds) else []
    order = [kind.name for kind in kinds]
    return PersistenceResults(
        count, before, costs, sorted(waits + replays, key=lambda one: order.index(one.server)), appended, held
    )


def _read_cpu_model() -> str:
    """What the system calls it."""
    with contextlib.suppress(OSError):
        for line in Path("/proc/cpuinfo").read_text().splitlines():
            if line.startswith("model name"):
                return line.partition(":")[2].strip()
    return platform.machine()


def _build_cost_table(found: Sequence[SnapshotCost]) -> ResultTable:
    servers = list(dict.fromkeys(one.server for one in found))
    headings = ["keys", *servers, "save", "load"]
    table = ResultTable("CPU microseconds a key, to save / to load", headings)
    for content in dict.fromkeys(one.content for one in found):
        by_server = {one.server: one for one in found if one.content == content}
        row: list[Cell] = [
            content,
            *[f"{format_number(one.save_us)} / {format_number(one.load_us)}" for one in by_server.values()],
        ]
        ours, base = by_server.get(OURS), by_server.get(BASE)
        if ours and base:
            bar = _TARGETS.get(content, _DEFAULT_TARGET)
            row += [
                rate_against_target(ours.save_us / base.save_us, bar),
                rate_against_target(ours.load_us / max(base.load_us, 0.01), bar),
            ]
        table.rows.append(row)
    return table


def _build_latency_table(found: Sequence[PingLatency]) -> ResultTable:
    headings = ["", "seconds", "PING p99, ms", "longest, ms", "memory, MiB more"]
    table = ResultTable(
        "Other clients: BGSAVE under load, the load of that file, and the replay of an append-only file", headings
    )
    for one in found:
        figures = (one.seconds, one.p99_ms, one.longest_ms, one.grown_mib)
        table.rows.append([f"{one.server}, {one.during}", *map(format_number, figures)])
    return table


def _build_aof_table(found: Sequence[AofCost], count: int) -> ResultTable:
    headings = ["", *[f"writes/s, {fsync}" for fsync in FSYNCS], "CPU µs a key to load"]
    table = ResultTable(f"An append-only file: 50 clients, then a start with {count:,} SETs in it", headings)
    for server in dict.fromkeys(one.server for one in found):
        own = [one for one in found if one.server == server]
        table.rows.append([server, *[f"{one.writes:,.0f}" for one in own], format_number(own[0].load_us)])
    return table
