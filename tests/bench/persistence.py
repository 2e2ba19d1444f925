"""RDB and AOF costs: CPU time per key to save and load, latency for other clients, and memory overhead."""

import os
import statistics
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from textwrap import fill
from typing import Any

from tests.bench import load, pauses_event_loop
from tests.bench.datasets import ADD_COMMANDS, MIXED_ELEMENTS, generate_add_requests, generate_mixed_requests
from tests.bench.errors import BenchError
from tests.bench.pauses_event_loop import LoopLatency, run_background_load
from tests.bench.ping_probe import record_pings
from tests.bench.requests import REQUESTS
from tests.bench.servers import NAMES, OURS, BenchServer, describe_platform, start_and_load, start_without_waiting
from tests.bench.tables import Cell, ResultTable, format_number, rate_against_target
from tests.support.processes.client import PipeliningClient, encode
from tests.support.processes.servers import ServerProgram

MIXED = "mixed"
_OPTIONS = ("--save", "", "--cluster-enabled", "no")
_TARGETS = {"string": 1.0}
_DEFAULT_TARGET = 2.0
"""The allowed CPU time per key as a multiple of redis-server's: for strings, and for all other types."""
_SAVE_TIMEOUT_S = 300.0
_STARTS = 2
FSYNCS = ("everysec", "always")


@dataclass(frozen=True)
class SnapshotCost:
    """The CPU microseconds per key that a server needed to save and to load."""

    server: str
    content: str
    save_us: float
    load_us: float


@dataclass(frozen=True)
class PingLatency:
    """PING latency in ms during an operation. `grown_mib` is the peak memory above the level before and after it."""

    server: str
    during: str
    seconds: float
    p99_ms: float
    longest_ms: float
    grown_mib: float


@dataclass(frozen=True)
class AofCost:
    """AOF results: writes per second, and CPU microseconds per key to load the file (0 if not measured)."""

    server: str
    fsync: str
    writes: float
    load_us: float


def generate_keys(content: str, count: int) -> Iterator[bytes]:
    """Yield requests that create `count` keys of the type `content`, or of all types."""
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
    kinds: Sequence[ServerProgram], count: int, show_status: Callable[[str], None]
) -> tuple[list[SnapshotCost], list[PingLatency]]:
    """Measure RDB saving and loading for strings, each collection type and a mix. Latency is measured with the mix."""
    costs, waits = [], []
    contents = {"string": count // 2, **dict.fromkeys(ADD_COMMANDS, count // 4), MIXED: count}
    for kind in kinds:
        for content, number in contents.items():
            show_status(f"{number:,} keys ({content}) on {kind.name}")
            with tempfile.TemporaryDirectory(prefix="hashslot-bench-") as name:
                with start_and_load(Path(name), kind, *_OPTIONS) as server:
                    held, save_s = _measure_save(server, content, number)
                    if content == MIXED:
                        waits += _measure_latency_while_saving(server, number)
                load_s = _measure_load_cpu_s(Path(name), kind, held)
                if content == MIXED:
                    waits.append(_measure_latency_while_loading("loading an RDB file", Path(name), kind))
            costs.append(SnapshotCost(kind.name, content, save_s / held * 1e6, load_s / held * 1e6))
    return costs, waits


def _measure_save(server: BenchServer, content: str, count: int) -> tuple[int, float]:
    """Create the keys, and return their number and the CPU seconds that SAVE takes."""
    with server.connect(_SAVE_TIMEOUT_S) as client:
        client.execute_all(generate_keys(content, count))
        held = client.execute("DBSIZE")
        before = server.read_cpu_s()
        client.execute("SAVE")
        return held, server.read_cpu_s() - before


def _measure_load_cpu_s(directory: Path, kind: ServerProgram, count: int, *options: str) -> float:
    """Return how many more CPU seconds a server needs to start on the data in `directory` than without data."""
    with tempfile.TemporaryDirectory(prefix="hashslot-bench-") as empty:
        empty_s = min(_measure_start_cpu_s(Path(empty), kind, 0, *options) for _ in range(_STARTS))
    return min(_measure_start_cpu_s(directory, kind, count, *options) for _ in range(_STARTS)) - empty_s


def _measure_start_cpu_s(directory: Path, kind: ServerProgram, count: int, *options: str) -> float:
    """Start a server on the `count` keys in `directory`, and return its CPU seconds until it has loaded them."""
    with start_and_load(directory, kind, *_OPTIONS, *options) as server:
        taken = server.read_cpu_s()
        if (found := server.execute("DBSIZE")) != count:
            raise BenchError(f"{kind.name}: {count} keys were saved, {found} were found")
        return taken


# Latency --------------------------------------------------------------------------------------------------------------


def _measure_latency(server: BenchServer, during: str, operation: Callable[[], object]) -> PingLatency:
    """Run `operation`, which is labelled `during`, while one thread sends PINGs and another samples the memory."""
    memory, stop = [server.read_memory_with_children()], threading.Event()

    def sample_memory() -> None:
        while not stop.wait(0.1):
            memory.append(server.read_memory_with_children())

    sampler = threading.Thread(target=sample_memory)
    with record_pings(server, 0.0005, loading=True) as pings_ms:
        began_s = time.perf_counter()
        sampler.start()
        try:
            operation()
            seconds = time.perf_counter() - began_s
        finally:
            stop.set()
    sampler.join()
    memory.append(server.read_memory_with_children())
    p99_ms = statistics.quantiles(pings_ms, n=100, method="inclusive")[-1] if len(pings_ms) > 1 else pings_ms[0]
    grown_mib = (max(memory) - max(memory[0], memory[-1])) / (1 << 20)
    return PingLatency(server.kind.name, during, seconds, p99_ms, max(pings_ms), grown_mib)


def _measure_latency_while_saving(server: BenchServer, count: int) -> Iterator[PingLatency]:
    """Yield the PING latency under write load, before and during BGSAVE."""
    with run_background_load(server, count, clients=4):
        yield _measure_latency(server, "traffic only", lambda: time.sleep(2))
        yield _measure_latency(server, "BGSAVE", lambda: _save_in_background(server))


def _measure_latency_while_loading(label: str, directory: Path, kind: ServerProgram, *options: str) -> PingLatency:
    """Return the PING latency from a starting server's first reply until it has loaded its data."""
    with start_without_waiting(directory, kind, *_OPTIONS, *options) as server:
        with PipeliningClient(server.port, kind.name, loading=True) as client:
            client.execute("PING")
        return _measure_latency(server, label, server.wait_until_loaded)


def _save_in_background(server: BenchServer) -> None:
    """Run BGSAVE and wait until it finishes."""
    with server.connect() as client:
        client.execute("BGSAVE")
        deadline = time.monotonic() + _SAVE_TIMEOUT_S
        while time.monotonic() < deadline:
            info = client.execute("INFO", "persistence")
            if b"rdb_bgsave_in_progress:0" in info:
                if b"rdb_last_bgsave_status:ok" not in info:
                    raise BenchError(f"{server.kind.name}: BGSAVE failed")
                return
            time.sleep(0.02)
    raise BenchError(f"{server.kind.name}: BGSAVE did not finish")


# Append-only files ----------------------------------------------------------------------------------------------------


def measure_aof(
    kinds: Sequence[ServerProgram], count: int, show_status: Callable[[str], None]
) -> tuple[list[AofCost], list[PingLatency]]:
    """Measure SET throughput with 50 clients for each `appendfsync`, then the CPU time and latency of
    loading `count` SETs.
    """
    found, waits = [], []
    for kind in kinds:
        for fsync in FSYNCS:
            show_status(f"appendfsync {fsync} on {kind.name}")
            options = ("--appendonly", "yes", "--appendfsync", fsync, "--auto-aof-rewrite-percentage", "0")
            with tempfile.TemporaryDirectory(prefix="hashslot-bench-") as name:
                with start_and_load(Path(name), kind, *_OPTIONS, *options) as server:
                    writes, _ = load.run(server, REQUESTS["SET"], 1, 1.0)
                    if fsync == FSYNCS[0]:
                        with server.connect() as client:
                            client.execute("FLUSHALL")
                            client.execute_all(generate_keys("string", count))
                replayed = _measure_load_cpu_s(Path(name), kind, count, *options) if fsync == FSYNCS[0] else 0.0
                if fsync == FSYNCS[0]:
                    waits.append(_measure_latency_while_loading("loading an AOF", Path(name), kind, *options))
            found.append(AofCost(kind.name, fsync, writes, replayed / count * 1e6))
    return found, waits


# Tables ---------------------------------------------------------------------------------------------------------------


@dataclass
class PersistenceResults:
    """All persistence results. `load` is the load average before the run; `held` is hashslot's event-loop latency."""

    count: int
    load: float
    costs: list[SnapshotCost]
    waits: list[PingLatency]
    appending: list[AofCost]
    held: list[LoopLatency]

    def as_json(self) -> dict[str, Any]:
        """Return all measurements as JSON data."""
        return asdict(self)

    def tables(self) -> list[ResultTable]:
        """Return the tables for cost per key, latency, the AOF and event-loop latency."""
        found = [
            _build_cost_table(self.costs),
            _build_latency_table(self.waits),
            _build_aof_table(self.appending, self.count),
        ]
        return [*found, pauses_event_loop.build_table(self.held)] if self.held else found

    def caption(self) -> str:
        """Return a description of the dataset and the machine."""
        text = (
            f"Of {self.count:,} mixed keys half are strings, and collections have {MIXED_ELEMENTS} elements. CPU times are "
            f"of the server's process; ratios are relative to {NAMES['redis']}. Measured on {describe_platform()}, "
            f"with a load average of {self.load:.1f} before."
        )
        return fill(text, 125)


def measure(kinds: Sequence[ServerProgram], count: int, show_status: Callable[[str], None]) -> PersistenceResults:
    """Run all persistence benchmarks with `count` keys.

    Raises: BenchError if a server fails.
    """
    before = os.getloadavg()[0]
    costs, waits = measure_snapshots(kinds, count, show_status)
    appended, replays = measure_aof(kinds, count, show_status)
    held = pauses_event_loop.measure(count, show_status) if any(kind.name == OURS for kind in kinds) else []
    order = [kind.name for kind in kinds]
    return PersistenceResults(
        count, before, costs, sorted(waits + replays, key=lambda item: order.index(item.server)), appended, held
    )


def _build_cost_table(found: Sequence[SnapshotCost]) -> ResultTable:
    servers = list(dict.fromkeys(item.server for item in found))
    headings = ["keys", *servers, "save ratio", "load ratio"]
    table = ResultTable("Server CPU time per key to save / load a snapshot, µs", headings)
    for content in dict.fromkeys(item.content for item in found):
        by_server = {item.server: item for item in found if item.content == content}
        row: list[Cell] = [
            content,
            *[f"{format_number(item.save_us)} / {format_number(item.load_us)}" for item in by_server.values()],
        ]
        ours, base = by_server.get(OURS), by_server.get(NAMES["redis"])
        if ours and base:
            bar = _TARGETS.get(content, _DEFAULT_TARGET)
            row += [
                rate_against_target(ours.save_us / base.save_us, bar),
                rate_against_target(ours.load_us / max(base.load_us, 0.01), bar),
            ]
        table.rows.append(row)
    return table


def _build_latency_table(found: Sequence[PingLatency]) -> ResultTable:
    headings = ["", "seconds", "PING p99, ms", "longest, ms", "extra memory, MiB"]
    table = ResultTable("Latency seen by another client during BGSAVE, RDB loading and AOF replay", headings)
    for item in found:
        metrics = (item.seconds, item.p99_ms, item.longest_ms, item.grown_mib)
        table.rows.append([f"{item.server}, {item.during}", *map(format_number, metrics)])
    return table


def _build_aof_table(found: Sequence[AofCost], count: int) -> ResultTable:
    headings = ["", *[f"writes/s, {fsync}" for fsync in FSYNCS], "CPU time to load, µs per key"]
    table = ResultTable(f"AOF throughput with 50 clients, and the time to load {count:,} SETs", headings)
    for server in dict.fromkeys(item.server for item in found):
        own = [item for item in found if item.server == server]
        table.rows.append([server, *[f"{item.writes:,.0f}" for item in own], format_number(own[0].load_us)])
    return table
