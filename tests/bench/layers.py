"""Time each layer of the Python engine by feeding chunks through a real `Connection` to an in-process node.

The transport only counts bytes, so the kernel and the event loop are excluded. What remains is hashslot's own code, and
a change to it shows within seconds, without noise from another process.
"""

from __future__ import annotations

import asyncio
import cProfile
import gc
import io
import pstats
import random
import time
from collections import deque
from collections.abc import Callable, Iterable
from itertools import islice
from typing import Any, cast

from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.assembly.node import Node
from hashslot.node.net.connection import Connection
from hashslot.node.protocol.parser import RequestParser
from hashslot.node.settings.config import Config
from tests.bench.datasets import generate_add_requests
from tests.bench.requests import KEYS, NUMBER, REQUESTS, generate_setup_requests
from tests.bench.tables import ResultTable
from tests.support.harness import RecordingIO
from tests.support.processes.client import encode

CHUNKS_MIN = 200
REQUESTS_MIN = 20_000
"""Enough distinct keys that they do not all fit in the CPU cache, as on a real server."""

RUNS_MIN = 3


class _AllSlots:
    """A minimal stand-in for the cluster state machine, in which this node serves every slot."""

    def __init__(self) -> None:
        self.served_slots = bytearray(b"\x01" * SLOT_COUNT)


class _FakeLoop:
    """A stand-in for the event loop, to which a `Connection` yields during a long pipeline."""

    def __init__(self) -> None:
        self._callbacks: deque[Callable[[], None]] = deque()

    def call_soon(self, callback: Callable[[], None]) -> None:
        self._callbacks.append(callback)

    def run_pending(self) -> None:
        """Run the scheduled callbacks, including any that they schedule."""
        while self._callbacks:
            self._callbacks.popleft()()


class _FakeServer:
    """A minimal stand-in for the server, with only what a `Connection` uses."""

    def __init__(self) -> None:
        source = random.Random(1)
        now_ms = time.time_ns() // 1_000_000
        self.node = Node(Config(), RecordingIO(), source, now_ms, cluster=cast(Any, _AllSlots()))
        self.connections: dict[int, Connection] = {}
        self.loop = _FakeLoop()
        self.guard: Any = None

    def find_rejection(self, connection: Connection) -> str:
        return ""


class _CountingTransport(asyncio.Transport):
    """A transport that counts written bytes and error replies."""

    def __init__(self) -> None:
        super().__init__()
        self.written = 0
        self.errors = 0

    def write(self, data: Any) -> None:
        self.written += len(data)
        if data[:1] == b"-":
            self.errors += 1

    def pause_reading(self) -> None:
        return None

    def resume_reading(self) -> None:
        return None

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        return None

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return default


def build_chunks(command: str, pipeline: int, seed: int = 1) -> list[bytes]:
    """Return chunks like those of redis-benchmark, each with `pipeline` requests on random keys."""
    source = random.Random(seed)

    def request() -> bytes:
        args = [arg.replace(NUMBER, f"{source.randrange(KEYS):012d}") for arg in REQUESTS[command].args]
        return encode(*args)

    return [b"".join(request() for _ in range(pipeline)) for _ in range(max(CHUNKS_MIN, REQUESTS_MIN // pipeline))]


def _serve_chunks(connection: Connection, chunks: Iterable[bytes]) -> None:
    """Serve each chunk completely, even if it holds more requests than one event-loop iteration runs."""
    loop = cast(_FakeLoop, connection._server.loop)
    for chunk in chunks:
        connection.data_received(chunk)
        loop.run_pending()


def connect_to_new_node() -> tuple[Connection, _CountingTransport]:
    """Return a connection and its transport, on a new node that holds the data that the requests read."""
    connection, transport = Connection(cast(Any, _FakeServer())), _CountingTransport()
    connection.connection_made(transport)
    rest = generate_setup_requests()
    while chunk := b"".join(islice(rest, 1000)):
        _serve_chunks(connection, [chunk])
    return connection, transport


def _configure_gc() -> None:
    """Configure the garbage collector as a server does (`node/runtime/process.py`), and freeze existing objects."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(50_000, 20, 100)


def _create_setup(connection: Connection, command: str, requests: int) -> Callable[[], None]:
    """Return a function that adds the elements that `requests` requests of `command` will pop."""
    taken = REQUESTS[command].pops_from
    chunk = b"" if taken is None else b"".join(generate_add_requests(*taken, requests))
    return lambda: _serve_chunks(connection, [chunk]) if chunk else None


def _measure_best_ns(action: Callable[[], None], seconds: float, prepare: Callable[[], None] = lambda: None) -> float:
    """Return the CPU time of the fastest of several runs of `action`. Interference only ever slows a run down."""
    best = float("inf")
    deadline = time.perf_counter() + seconds
    runs = 0
    while runs < RUNS_MIN or time.perf_counter() < deadline:
        prepare()
        began = time.thread_time_ns()
        action()
        best = min(best, time.thread_time_ns() - began)
        runs += 1
    return best


def measure(command: str, pipeline: int, seconds: float = 2.0) -> dict[str, Any]:
    """Return the ns per request of each layer. "connection" is the total minus the other layers."""
    connection, transport = connect_to_new_node()
    chunks = build_chunks(command, pipeline)
    feed = RequestParser().feed
    requests = [feed(chunk) for chunk in chunks]
    client = connection.client
    execute, run_all = connection._node.executor.execute, connection._run
    encode = client.encode
    prepare = _create_setup(connection, command, len(chunks) * pipeline)
    prepare()
    replies = [execute(client, request) for chunk in requests for request in chunk]
    flat = [request for chunk in requests for request in chunk]
    _configure_gc()

    def parse() -> None:
        for chunk in chunks:
            feed(chunk)

    def run() -> None:
        for chunk in requests:
            run_all(client, iter(chunk), [])

    def write() -> None:
        for reply in replies:
            encode(reply)

    def whole() -> None:
        _serve_chunks(connection, chunks)

    def nothing() -> None:
        for _ in flat:
            pass

    count = len(flat)
    share = seconds / 4
    idle = _measure_best_ns(nothing, 0) / count
    layers = {"parse": _measure_best_ns(parse, share) / count}
    layers["encode"] = _measure_best_ns(write, share) / count - idle
    layers["execute"] = _measure_best_ns(run, share, prepare) / count - layers["encode"]
    total = _measure_best_ns(whole, share, prepare) / count
    layers["connection"] = total - sum(layers.values())
    layers["whole"] = total
    if transport.errors:
        raise AssertionError(f"{transport.errors} chunks were answered with an error")
    bytes_in = sum(map(len, chunks)) / count
    return {
        "command": command,
        "pipeline": pipeline,
        "layers": layers,
        "note": f"{bytes_in:.0f} bytes per request; fastest of several runs over {len(chunks)} chunks, no socket",
    }


def build_table(measured: dict[str, Any]) -> ResultTable:
    """Return a table of nanoseconds per request by layer."""
    title = f"{measured['command']}, pipeline depth {measured['pipeline']}: ns per request inside the node"
    result = ResultTable(title, ["layer", "ns per request", "share"], note=measured["note"])
    whole = measured["layers"]["whole"]
    for layer, value in measured["layers"].items():
        result.rows.append([layer, f"{value:,.0f}", f"{value / whole:.0%}"])
    return result


def profile_functions(command: str, pipeline: int, limit: int = 20) -> str:
    """Return a cProfile listing of functions by their own time. Profiling exaggerates the cost of calls."""
    connection, _ = connect_to_new_node()
    chunks = build_chunks(command, pipeline)
    prepare = _create_setup(connection, command, len(chunks) * pipeline)
    profiler = cProfile.Profile()
    for _ in range(max(1, 20_000 // (len(chunks) * pipeline))):
        prepare()
        profiler.enable()
        _serve_chunks(connection, chunks)
        profiler.disable()
    out = io.StringIO()
    pstats.Stats(profiler, stream=out).sort_stats("tottime").print_stats(limit)
    return out.getvalue()
