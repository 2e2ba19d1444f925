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
from tests.bench.client import BenchError, Client

REPOSITORY = Path(__file__).resolve().parents[2]
START_TIMEOUT_S = 60
NAMES = {"redis": "redis-server", "redis8": "redis-server 8", "valkey": "valkey-server"}


@dataclass(frozen=True)
class Kind:
    """A server program: `name` for tables, `command` as its arguments begin, `where` to run it."""

    name: str
    command: tuple[str, ...]
    where: Path | None = None


def real_server(kind: str) -> Kind:
    """One of the programs that tests/programs.py knows. BenchError when it is not installed."""
    program = programs.find(kind)
    if program is None:
        raise BenchError(f"{NAMES[kind]} is missing: {programs.INSTALL[kind]}")
    return Kind(NAMES[kind], (program,))


def hashslot_node(repository: Path = REPOSITORY) -> Kind:
    """One node of ours, from a checkout, with its modules compiled as in an installation: a start is measured too."""
    for floor in ("gossip", "cluster", "node"):
        compileall.compile_dir(repository / floor, quiet=2)
    return Kind("hashslot", (sys.executable, "-m", "hashslot", "node"), repository)


def memory_bytes(process: psutil.Process) -> int:
    """Proportional set size where the system tells, else resident set size."""
    full = process.memory_full_info()
    return int(getattr(full, "pss", 0) or full.rss)


class Running:
    """A server that runs. Times are CPU seconds since its start, sizes bytes. replica: what follows it."""

    def __init__(self, kind: Kind, port: int, process: subprocess.Popen[bytes], log: Path) -> None:
        self.kind = kind
        self.port = port
        self.process = process
        self.replica: Running | None = None
        self._log = log
        self._psutil = psutil.Process(process.pid)
        self.listened_cpu_s = 0.0
        """Its CPU time when it began to listen: what comes then, until it answers, is the loading of its data."""

    def client(self, timeout_s: float = 60.0) -> Client:
        return Client(self.port, self.kind.name, timeout_s)

    def ask(self, *words: str | bytes | int) -> Any:
        """The reply to one request, on a connection of its own."""
        with self.client() as client:
            return client.ask(*words)

    def info(self, section: str) -> dict[str, str]:
        """The fields of one section of INFO."""
        lines = self.ask("INFO", section).decode().splitlines()
        return {name: value for name, colon, value in (line.partition(":") for line in lines) if colon}

    def cpu_s(self) -> float:
        """User and system time of all its threads: from the scheduler in ns where Linux tells, else in clock ticks."""
        try:
            tasks = list(Path(f"/proc/{self.process.pid}/task").iterdir())
            return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks) / 1e9
        except (OSError, ValueError, IndexError):
            times = self._psutil.cpu_times()
            return float(times.user + times.system)

    def memory_bytes(self) -> int:
        return memory_bytes(self._psutil)

    def memory_of_all(self) -> int:
        """That of its child processes included: a fork that saves."""
        found = self.memory_bytes()
        for child in self._psutil.children():
            with contextlib.suppress(psutil.Error):
                found += memory_bytes(child)
        return found

    def error_replies(self) -> int:
        """Error replies since the start (INFO total_error_replies)."""
        stats = self.info("stats")
        if "total_error_replies" not in stats:
            raise BenchError(f"{self.kind.name}: INFO stats does not tell total_error_replies")
        return int(stats["total_error_replies"])

    def wait_until_it_listens(self) -> None:
        """Look a thousand times a second, to know what it had taken at that moment."""
        deadline = time.monotonic() + START_TIMEOUT_S
        while time.monotonic() < deadline and self.process.poll() is None:
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", self.port)) == 0:
                    break
            time.sleep(0.001)
        self.listened_cpu_s = self.cpu_s()

    def until(self, what: str, holds: Callable[[], bool]) -> None:
        """Wait for something that will be so soon. BenchError with the end of its log when it is not."""
        deadline = time.monotonic() + START_TIMEOUT_S
        while time.monotonic() < deadline and self.process.poll() is None:
            with contextlib.suppress(OSError, BenchError):
                if holds():
                    return
            time.sleep(0.02)
        tail = self._log.read_text(errors="replace")[-1500:]
        raise BenchError(f"{self.kind.name}: never {what}. The end of its log:\n{tail}")

    def until_loaded(self) -> None:
        """Return when it serves."""
        self.until("answers PING", lambda: bool(self.ask("PING") == b"PONG"))

    def until_replicated(self) -> None:
        """Return when the replica, if there is one, has all writes so far."""
        if self.replica is None:
            return
        with self.client() as client:
            client.ask("SET", "bench:last", "1")
            if client.ask("WAIT", 1, START_TIMEOUT_S * 1000) != 1:
                raise BenchError(f"{self.kind.name}: its replica does not follow")


def _end(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is None:
        process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(5)
            return
        process.kill()
    process.wait(10)


def free_ports(count: int = 1) -> int:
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
def _process(kind: Kind) -> Iterator[Running]:
    """A server of this kind on a free port, in a directory of its own."""
    with tempfile.TemporaryDirectory(prefix="hashslot-bench-") as folder:
        options = ["--cluster-enabled", "yes", "--save", "", "--appendonly", "no", "--repl-diskless-sync-delay", "0"]
        with running_in(Path(folder), kind, *options) as running:
            yield running


@contextlib.contextmanager
def running_in(folder: Path, kind: Kind, *options: str) -> Iterator[Running]:
    """A server on a free port that has its data in this folder; it has loaded what was there."""
    with starting_in(folder, kind, *options) as running:
        running.until_loaded()
        yield running


@contextlib.contextmanager
def starting_in(folder: Path, kind: Kind, *options: str) -> Iterator[Running]:
    """The same as soon as it listens."""
    port, log = free_ports(), folder / "log"
    environment = dict(os.environ)
    if kind.where is not None:
        environment["PYTHONPATH"] = str(kind.where)
    command = [*kind.command, "--port", str(port), "--bind", "127.0.0.1", "--dir", str(folder), *options]
    with log.open("wb") as out:
        process = subprocess.Popen(command, cwd=kind.where or folder, env=environment, stdout=out, stderr=subprocess.STDOUT)
    try:
        running = Running(kind, port, process, log)
        running.wait_until_it_listens()
        yield running
    finally:
        _end(process)


def version(kind: Kind) -> str:
    """What a server of this kind says that it is: its version; for a node of ours, the engine."""
    with _process(kind) as running:
        server = running.info("server")
        return f"engine {server['engine']}" if "engine" in server else server.get("valkey_version", server["redis_version"])


@contextlib.contextmanager
def started(kinds: Sequence[Kind], replica: bool = False) -> Iterator[list[Running]]:
    """A server of each kind, which serves all slots. replica: another of its kind follows each. BenchError otherwise.

    They start at the same time: a primary of Redis takes two seconds until it serves.
    """
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(_process(kind)) for kind in kinds]
        for one in servers:
            one.ask("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        for one in servers:
            one.until("says cluster_state:ok", partial(_serves, one))
        if replica:
            for one in servers:
                one.replica = stack.enter_context(_process(one.kind))
                one.replica.ask("CLUSTER", "MEET", "127.0.0.1", one.port)
            for one in servers:
                _follow(one)
        yield servers


def _serves(running: Running) -> bool:
    return b"cluster_state:ok" in running.ask("CLUSTER", "INFO")


def _follow(primary: Running) -> None:
    """Make its other node, which has met it, its replica. BenchError when that is not in sync soon."""
    replica, name = primary.replica, primary.ask("CLUSTER", "MYID")
    assert replica is not None
    replica.until("knows its primary", lambda: bool(replica.ask("CLUSTER", "REPLICATE", name) == b"OK"))
    replica.until("in sync", lambda: replica.info("replication").get("master_link_status") == "up")
