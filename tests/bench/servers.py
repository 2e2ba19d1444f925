"""Start the servers to compare, each in cluster mode and owning all slots, optionally with a replica."""

from __future__ import annotations

import compileall
import contextlib
import os
import random
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import psutil  # type: ignore[import-untyped]

from tests import programs
from tests.bench.client import BenchClient, BenchError

REPOSITORY = Path(__file__).resolve().parents[2]
START_TIMEOUT_S = 60
NAMES = {"redis": "redis-server", "redis8": "redis-server 8", "valkey": "valkey-server"}


@dataclass(frozen=True)
class ServerProgram:
    """A server program: its `name` in tables, the start of its `command` line, and the `directory` to run it in."""

    name: str
    command: tuple[str, ...]
    directory: Path | None = None


def find_real_server(kind: str) -> ServerProgram:
    """Return one of the server programs known to tests/programs.py.

    Raises: BenchError if it is not installed.
    """
    program = programs.find(kind)
    if program is None:
        raise BenchError(f"{NAMES[kind]} is missing: {programs.INSTALL[kind]}")
    return ServerProgram(NAMES[kind], (program,))


def prepare_hashslot(repository: Path = REPOSITORY) -> ServerProgram:
    """Return the program for a hashslot node in `repository`, byte-compiled because startup time is measured too."""
    for package in ("gossip", "cluster", "node", "hashslot"):
        compileall.compile_dir(repository / package, quiet=2)
    return ServerProgram("hashslot", (sys.executable, "-m", "hashslot", "node"), repository)


def read_memory_bytes(process: psutil.Process) -> int:
    """Return the proportional set size if the system reports it, otherwise the resident set size."""
    full = process.memory_full_info()
    return int(getattr(full, "pss", 0) or full.rss)


class BenchServer:
    """A running server. Times are CPU seconds since it started, and sizes are bytes. `replica` is its replica, if any."""

    def __init__(self, kind: ServerProgram, port: int, process: subprocess.Popen[bytes], log: Path) -> None:
        self.kind = kind
        self.port = port
        self.process = process
        self.replica: BenchServer | None = None
        self._log = log
        self._psutil = psutil.Process(process.pid)
        self.listened_cpu_s = 0.0
        """Its CPU time when it started listening. Time after that, until it answers, is spent loading data."""

    def connect(self, timeout_s: float = 60.0) -> BenchClient:
        return BenchClient(self.port, self.kind.name, timeout_s)

    def execute(self, *args: str | bytes | int) -> Any:
        """Send one request on a new connection, and return the reply."""
        with self.connect() as client:
            return client.execute(*args)

    def info(self, section: str) -> dict[str, str]:
        """Return the fields of one INFO section."""
        lines = self.execute("INFO", section).decode().splitlines()
        return {name: value for name, colon, value in (line.partition(":") for line in lines) if colon}

    def read_cpu_s(self) -> float:
        """Return the user and system time of all threads: with ns precision on Linux, otherwise in clock ticks."""
        try:
            tasks = list(Path(f"/proc/{self.process.pid}/task").iterdir())
            return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks) / 1e9
        except (OSError, ValueError, IndexError):
            times = self._psutil.cpu_times()
            return float(times.user + times.system)

    def read_memory_bytes(self) -> int:
        return read_memory_bytes(self._psutil)

    def read_memory_with_children(self) -> int:
        """Return the memory of the server and its child processes, such as a fork that is saving."""
        found = self.read_memory_bytes()
        for child in self._psutil.children():
            with contextlib.suppress(psutil.Error):
                found += read_memory_bytes(child)
        return found

    def count_error_replies(self) -> int:
        """Return the number of error replies since startup (INFO total_error_replies)."""
        stats = self.info("stats")
        if "total_error_replies" not in stats:
            raise BenchError(f"{self.kind.name}: INFO stats does not report total_error_replies")
        return int(stats["total_error_replies"])

    def wait_until_listening(self) -> None:
        """Poll the port every millisecond, and record the server's CPU time at the moment it starts listening."""
        deadline = time.monotonic() + START_TIMEOUT_S
        while time.monotonic() < deadline and self.process.poll() is None:
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", self.port)) == 0:
                    break
            time.sleep(0.001)
        self.listened_cpu_s = self.read_cpu_s()

    def wait_until(self, description: str, holds: Callable[[], bool]) -> None:
        """Wait until `holds()` is true.

        Raises: BenchError, with `what` and the end of the server's log, on a timeout or if the server exits.
        """
        deadline = time.monotonic() + START_TIMEOUT_S
        while time.monotonic() < deadline and self.process.poll() is None:
            with contextlib.suppress(OSError, BenchError):
                if holds():
                    return
            time.sleep(0.02)
        tail = self._log.read_text(errors="replace")[-1500:]
        raise BenchError(f"{self.kind.name}: never {description}. The end of its log:\n{tail}")

    def wait_until_loaded(self) -> None:
        """Wait until the server answers PING."""
        self.wait_until("answers PING", lambda: bool(self.execute("PING") == b"PONG"))

    def wait_until_replicated(self) -> None:
        """Wait until the replica, if there is one, has all writes so far."""
        if self.replica is None:
            return
        with self.connect() as client:
            client.execute("SET", "bench:last", "1")
            if client.execute("WAIT", 1, START_TIMEOUT_S * 1000) != 1:
                raise BenchError(f"{self.kind.name}: its replica is not replicating")


def _terminate(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is None:
        process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(5)
            return
        process.kill()
    process.wait(10)


def find_free_ports(count: int = 1) -> int:
    """Return the first of `count` consecutive free ports whose bus ports (plus 10000) are also free."""
    source = random.SystemRandom()
    for _ in range(100):
        first = source.randrange(20_000, 22_700)
        with contextlib.ExitStack() as held, contextlib.suppress(OSError):
            for port in range(first, first + count):
                held.enter_context(socket.socket()).bind(("127.0.0.1", port))
                held.enter_context(socket.socket()).bind(("127.0.0.1", port + 10_000))
            return first
    raise BenchError("no free ports between 20000 and 22700")


@contextlib.contextmanager
def _start_cluster_node(kind: ServerProgram) -> Iterator[BenchServer]:
    """Start a server in cluster mode on a free port, in a temporary directory."""
    with tempfile.TemporaryDirectory(prefix="hashslot-bench-") as directory:
        options = ["--cluster-enabled", "yes", "--save", "", "--appendonly", "no", "--repl-diskless-sync-delay", "0"]
        with start_and_load(Path(directory), kind, *options) as running:
            yield running


@contextlib.contextmanager
def start_and_load(directory: Path, kind: ServerProgram, *options: str) -> Iterator[BenchServer]:
    """Start a server on a free port with its data in `directory`, and yield it once it has loaded that data."""
    with start_without_waiting(directory, kind, *options) as running:
        running.wait_until_loaded()
        yield running


@contextlib.contextmanager
def start_without_waiting(directory: Path, kind: ServerProgram, *options: str) -> Iterator[BenchServer]:
    """Start a server on a free port with its data in `directory`, and yield it as soon as it listens."""
    port, log = find_free_ports(), directory / "log"
    environment = dict(os.environ)
    if kind.directory is not None:
        environment["PYTHONPATH"] = str(kind.directory)
    command = [*kind.command, "--port", str(port), "--bind", "127.0.0.1", "--dir", str(directory), *options]
    with log.open("wb") as out:
        process = subprocess.Popen(
            command, cwd=kind.directory or directory, env=environment, stdout=out, stderr=subprocess.STDOUT
        )
    try:
        running = BenchServer(kind, port, process, log)
        running.wait_until_listening()
        yield running
    finally:
        _terminate(process)


def read_version(kind: ServerProgram) -> str:
    """Start a server and return its version, or the engine in use for hashslot."""
    with _start_cluster_node(kind) as running:
        server = running.info("server")
        return f"engine {server['engine']}" if "engine" in server else server.get("valkey_version", server["redis_version"])


@contextlib.contextmanager
def start_servers(kinds: Sequence[ServerProgram], replica: bool = False) -> Iterator[list[BenchServer]]:
    """Start one server of each kind, each serving all slots, and with `replica` a replica for each.

    They start concurrently, because a Redis primary waits two seconds before it serves.

    Raises: BenchError if one fails to start.
    """
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(_start_cluster_node(kind)) for kind in kinds]
        for server in servers:
            server.execute("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        for server in servers:
            server.wait_until("says cluster_state:ok", partial(_is_serving, server))
        if replica:
            for server in servers:
                server.replica = stack.enter_context(_start_cluster_node(server.kind))
                server.replica.execute("CLUSTER", "MEET", "127.0.0.1", server.port)
            for server in servers:
                _attach_replica(server)
        yield servers


def _is_serving(running: BenchServer) -> bool:
    return b"cluster_state:ok" in running.execute("CLUSTER", "INFO")


def _attach_replica(primary: BenchServer) -> None:
    """Make the primary's second node, which has already met it, its replica.

    Raises: BenchError if it does not sync in time.
    """
    replica, name = primary.replica, primary.execute("CLUSTER", "MYID")
    assert replica is not None
    replica.wait_until("knows its primary", lambda: bool(replica.execute("CLUSTER", "REPLICATE", name) == b"OK"))
    replica.wait_until("in sync", lambda: replica.info("replication").get("master_link_status") == "up")
