"""One node in this process, fed with chunks through its real Connection, timed layer by layer.

What the kernel and the loop cost is not in here: the transport only counts. What remains is our own code, so that a
change to it shows within seconds and without another process's noise.
"""

from __future__ import annotations

import asyncio
import cProfile
import gc
import io
import pstats
import random
import time
from collections.abc import Callable
from itertools import islice
from typing import Any, cast

from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.engine.protocol import RequestParser
from hashslot.node.net.connection import Connection
from hashslot.node.runtime.node import Node
from hashslot.node.settings.config import Config
from tests.bench.client import encode
from tests.bench.datasets import generate_add_requests
from tests.bench.requests import KEYS, NUMBER, REQUESTS, generate_setup_requests
from tests.bench.tables import ResultTable
from tests.commands.harness import RecordingIO

CHUNKS_MIN = 200
REQUESTS_MIN = 20_000
"""Enough different keys that they are not all in the processor's cache: a server's are not either."""

RUNS_MIN = 3


class _AllSlots:
    """As much of a cluster as a served request asks for: that every slot is ours."""

    def __init__(self) -> None:
        self.served_slots = bytearray(b"\x01" * SLOT_COUNT)


class _FakeServer:
    """As much of a server as a connection asks for."""

    def __init__(self) -> None:
        source = random.Random(1)
        now_ms = time.time_ns() // 1_000_000
        self.node = Node(Config(), RecordingIO(), source, now_ms, cluster=cast(Any, _AllSlots()))
        self.connections: dict[int, Connection] = {}
        self.loop: Any = None
        self.guard: Any = None

    def find_rejection(self, connection: Connection) -> str:
        return ""


class _CountingTransport(asyncio.Transport):
    """Takes bytes and counts them."""

    def __init__(self) -> None:
        super().__init__()
        self.written = 0
        self.errors = 0

    def write(self, data: Any) -> None:
        self.written += len(data)
        if data[:1] == b"-":
            self.errors += 1

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        return None

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return default


def build_chunks(command: str, pipeline: int, seed: int = 1) -> list[bytes]:
    """Chunks as redis-benchmark sends them, each with `pipeline` requests on random keys."""
    source = random.Random(seed)

    def request() -> bytes:
        words = [word.replace(NUMBER, f"{source.randrange(KEYS):012d}") for word in REQUESTS[command].args]
        return encode(*words)

    return [b"".join(request() for _ in range(pipeline)) for _ in range(max(CHUNKS_MIN, REQUESTS_MIN // pipeline))]


def connect_to_new_node() -> tuple[Connection, _CountingTransport]:
    """A connection to a fresh node that holds what is read."""
    connection, transport = Connection(cast(Any, _FakeServer())), _CountingTransport()
    connection.connection_made(transport)
    rest = generate_setup_requests()
    while chunk := b"".join(islice(rest, 1000)):
        connection.data_received(chunk)
    return connection, transport


def _configure_gc() -> None:
    """The garbage collector as a server sets it (`node/program/process.py`); what is there now is no business of its."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(50_000, 20, 100)


def _create_setup(connection: Connection, command: str, requests: int) -> Callable[[], None]:
    """What has to happen before `requests` requests of this command are run."""
    taken = REQUESTS[command].pops_from
    chunk = b"" if taken is None else b"".join(generate_add_requests(*taken, requests))
    return lambda: connection.data_received(chunk) if chunk else None


def _measure_best_ns(action: Callable[[], None], seconds: float, prepare: Callable[[], None] = lambda: None) -> float:
    """CPU time of the quickest of several runs: what disturbs a run only ever makes it slower."""
    best = float("inf")
    deadline = time.perf_counter() + seconds
    turns = 0
    while turns < RUNS_MIN or time.perf_counter() < deadline:
        prepare()
        began = time.thread_time_ns()
        action()
        best = min(best, time.thread_time_ns() - began)
        turns += 1
    return best


def measure(command: str, pipeline: int, seconds: float = 2.0) -> dict[str, Any]:
    """ns a request of each layer; "connection" is what is left of the whole."""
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
        for chunk in chunks:
            connection.data_received(chunk)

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
        "note": f"{bytes_in:.0f} bytes a request; quickest of several runs over {len(chunks)} chunks, no socket",
    }


def build_table(measured: dict[str, Any]) -> ResultTable:
    """Nanoseconds a request, by layer."""
    title = f"{measured['command']}, {measured['pipeline']} at a time: ns a request within the node"
    found = ResultTable(title, ["layer", "ns a request", "share"], note=measured["note"])
    whole = measured["layers"]["whole"]
    for layer, value in measured["layers"].items():
        found.rows.append([layer, f"{value:,.0f}", f"{value / whole:.0%}"])
    return found


def profile_functions(command: str, pipeline: int, limit: int = 20) -> str:
    """Functions by their own time, as cProfile sees them: it makes calls look dearer than they are."""
    connection, _ = connect_to_new_node()
    chunks = build_chunks(command, pipeline)
    prepare = _create_setup(connection, command, len(chunks) * pipeline)
    profiler = cProfile.Profile()
    for _ in range(max(1, 20_000 // (len(chunks) * pipeline))):
        prepare()
        profiler.enable()
        for chunk in chunks:
            connection.data_received(chunk)
        profiler.disable()
    out = io.StringIO()
    pstats.Stats(profiler, stream=out).sort_stats("tottime").print_stats(limit)
    return out.getvalue()
