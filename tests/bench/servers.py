"""The servers that are compared, each started with cluster mode on, owning all slots, with a replica if one is asked for."""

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
    """A server program: `name` for tables, `command` as its arguments begin, `where` to run it."""

    name: str
    command: tuple[str, ...]
    directory: Path | None = None


def find_real_server(kind: str) -> ServerProgram:
    """One of the programs that tests/programs.py knows. BenchError when it is not installed."""
    program = programs.find(kind)
    if program is None:
        raise BenchError(f"{NAMES[kind]} is missing: {programs.INSTALL[kind]}")
    return ServerProgram(NAMES[kind], (program,))


def prepare_hashslot(repository: Path = REPOSITORY) -> ServerProgram:
    """One node of ours, from a checkout, with its modules compiled as in an installation: a start is measured too."""
    for floor in ("gossip", "cluster", "node"):
        compileall.compile_dir(repository / floor, quiet=2)
    return ServerProgram("hashslot", (sys.executable, "-m", "hashslot", "node"), repository)


def read_memory_bytes(process: psutil.Process) -> int:
    """Proportional set size where the system tells, else resident set size."""
    full = process.memory_full_info()
    return int(getattr(full, "pss", 0) or full.rss)


class BenchServer:
    """A server that runs. Times are CPU seconds since its start, sizes bytes. replica: what follows it."""

    def __init__(self, kind: ServerProgram, port: int, process: subprocess.Popen[bytes], log: Path) -> None:
        self.kind = kind
        self.port = port
        self.process = process
        self.replica: BenchServer | None = None
        self._log = log
        self._psutil = psutil.Process(process.pid)
        self.listened_cpu_s = 0.0
        """Its CPU time when it began to listen: what comes then, until it answers, is the loading of its data."""

    def connect(self, timeout_s: float = 60.0) -> BenchClient:
        return BenchClient(self.port, self.kind.name, timeout_s)

    def execute(self, *words: str | bytes | int) -> Any:
        """The reply to one request, on a connection of its own."""
        with self.connect() as client:
            return client.execute(*words)

    def info(self, section: str) -> dict[str, str]:
        """The fields of one section of INFO."""
        lines = self.execute("INFO", section).decode().splitlines()
        return {name: value for name, colon, value in (line.partition(":") for line in lines) if colon}

    def read_cpu_s(self) -> float:
        """User and system time of all its threads: from the scheduler in ns where Linux tells, else in clock ticks."""
        try:
            tasks = list(Path(f"/proc/{self.process.pid}/task").iterdir())
            return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks) / 1e9
        except (OSError, ValueError, IndexError):
            times = self._psutil.cpu_times()
            return float(times.user + times.system)

    def read_memory_bytes(self) -> int:
        return read_memory_bytes(self._psutil)

    def read_memory_with_children(self) -> int:
        """That of its child processes included: a fork that saves."""
        found = self.read_memory_bytes()
        for child in self._psutil.children():
            with contextlib.suppress(psutil.Error):
                found += read_memory_bytes(child)
        return found

    def count_error_replies(self) -> int:
        """Error replies since the start (INFO total_error_replies)."""
        stats = self.info("stats")
        if "total_error_replies" not in stats:
            raise BenchError(f"{self.kind.name}: INFO stats does not tell total_error_replies")
        return int(stats["total_error_replies"])

    def wait_until_listening(self) -> None:
        """Look a thousand times a second, to know what it had taken at that moment."""
        deadline = time.monotonic() + START_TIMEOUT_S
        while time.monotonic() < deadline and self.process.poll() is None:
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", self.port)) == 0:
                    break
            time.sleep(0.001)
        self.listened_cpu_s = self.read_cpu_s()

    def wait_until(self, what: str, holds: Callable[[], bool]) -> None:
        """Wait for something that will be so soon. BenchError with the end of its log when it is not."""
        deadline = time.monotonic() + START_TIMEOUT_S
        while time.monotonic() < deadline and self.process.poll() is None:
            with contextlib.suppress(OSError, BenchError):
                if holds():
                    return
            time.sleep(0.02)
        tail = self._log.read_text(errors="replace")[-1500:]
        raise BenchError(f"{self.kind.name}: never {what}. The end of its log:\n{tail}")

    def wait_until_loaded(self) -> None:
        """Return when it serves."""
        self.wait_until("answers PING", lambda: bool(self.execute("PING") == b"PONG"))

    def wait_until_replicated(self) -> None:
        """Return when the replica, if there is one, has all writes so far."""
        if self.replica is None:
            return
        with self.connect() as client:
            client.execute("SET", "bench:last", "1")
            if client.execute("WAIT", 1, START_TIMEOUT_S * 1000) != 1:
                raise BenchError(f"{self.kind.name}: its replica does not follow")


def _terminate(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is None:
        process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(5)
            return
        process.kill()
    process.wait(10)


def find_free_ports(count: int = 1) -> int:
    """First of `count` free ports in a row, with those of their cluster buses, 10000 above, free as well."""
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
    """A server of this kind on a free port, in a directory of its own."""
    with tempfile.TemporaryDirectory(prefix="hashslot-bench-") as folder:
        options = ["--cluster-enabled", "yes", "--save", "", "--appendonly", "no", "--repl-diskless-sync-delay", "0"]
        with start_and_load(Path(folder), kind, *options) as running:
            yield running


@contextlib.contextmanager
def start_and_load(folder: Path, kind: ServerProgram, *options: str) -> Iterator[BenchServer]:
    """A server on a free port that has its data in this folder; it has loaded what was there."""
    with start_without_waiting(folder, kind, *options) as running:
        running.wait_until_loaded()
        yield running


@contextlib.contextmanager
def start_without_waiting(folder: Path, kind: ServerProgram, *options: str) -> Iterator[BenchServer]:
    """The same as soon as it listens."""
    port, log = find_free_ports(), folder / "log"
    environment = dict(os.environ)
    if kind.directory is not None:
        environment["PYTHONPATH"] = str(kind.directory)
    command = [*kind.command, "--port", str(port), "--bind", "127.0.0.1", "--dir", str(folder), *options]
    with log.open("wb") as out:
        process = subprocess.Popen(
            command, cwd=kind.directory or folder, env=environment, stdout=out, stderr=subprocess.STDOUT
        )
    try:
        running = BenchServer(kind, port, process, log)
        running.wait_until_listening()
        yield running
    finally:
        _terminate(process)


def read_version(kind: ServerProgram) -> str:
    """What a server of this kind says that it is: its version; for a node of ours, the engine."""
    with _start_cluster_node(kind) as running:
        server = running.info("server")
        return f"engine {server['engine']}" if "engine" in server else server.get("valkey_version", server["redis_version"])


@contextlib.contextmanager
def start_servers(kinds: Sequence[ServerProgram], replica: bool = False) -> Iterator[list[BenchServer]]:
    """A server of each kind, which serves all slots. replica: another of its kind follows each. BenchError otherwise.

    They start at the same time: a primary of Redis takes two seconds until it serves.
    """
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(_start_cluster_node(kind)) for kind in kinds]
        for one in servers:
            one.execute("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        for one in servers:
            one.wait_until("says cluster_state:ok", partial(_is_serving, one))
        if replica:
            for one in servers:
                one.replica = stack.enter_context(_start_cluster_node(one.kind))
                one.replica.execute("CLUSTER", "MEET", "127.0.0.1", one.port)
            for one in servers:
                _attach_replica(one)
        yield servers


def _is_serving(running: BenchServer) -> bool:
    return b"cluster_state:ok" in running.execute("CLUSTER", "INFO")


def _attach_replica(primary: BenchServer) -> None:
    """Make its other node, which has met it, its replica. BenchError when that is not in sync soon."""
    replica, name = primary.replica, primary.execute("CLUSTER", "MYID")
    assert replica is not None
    replica.wait_until("knows its primary", lambda: bool(replica.execute("CLUSTER", "REPLICATE", name) == b"OK"))
    replica.wait_until("in sync", lambda: replica.info("replication").get("master_link_status") == "up")
