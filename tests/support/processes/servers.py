"""Runs redis-server, valkey-server or hashslot as a process on a free port of 127.0.0.1.

with start("hashslot", tmp_path) as ours, start("redis", tmp_path) as real:
    real.client.replicaof("127.0.0.1", ours.port)
    real.until_in_sync()
"""

import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.support import tools
from tests.support.patience import scale_timeout
from tests.support.processes.forked import ForkedProcess, fork
from tests.support.processes.polling import GiveUp, until
from tests.support.processes.ports import free_port
from tests.support.tools import ROOT

HASHSLOT_NODE_COMMAND = [sys.executable, "-m", "hashslot", "node"]
START_TIMEOUT_S = 20.0


def program(kind: str) -> list[str]:
    """Return the command that starts a server of `kind`: "redis" (7.0), "redis8" (8.8), "valkey" (9.1) or "hashslot".

    If that server is missing, the test fails in CI and is skipped elsewhere, with an installation hint.
    """
    if kind == "hashslot":
        return HASHSLOT_NODE_COMMAND
    return [tools.find(kind) or tools.skip_or_fail(f"{kind} is missing: {tools.INSTALL[kind]}")]


Spawn = Callable[[str, Sequence[str], Path], "subprocess.Popen[bytes] | ForkedProcess"]
"""A function like `spawn_locally`."""


@dataclass(frozen=True)
class ServerProgram:
    """A server program: its `name` in tables, the start of its `command` line, and the `directory` to run it in.

    Python imports from that directory first. If `user` is set, the program runs with that user ID.
    """

    name: str
    command: tuple[str, ...]
    directory: Path | None = None
    user: int | None = None

    def spawn(self, _kind: str, options: Sequence[str], log_path: Path) -> subprocess.Popen[bytes]:
        """Start this program with the command-line `options`, and its output in `log_path`. This is a `Spawn`."""
        environment = dict(os.environ)
        if self.directory is not None:
            environment["PYTHONPATH"] = str(self.directory)
        with log_path.open("wb") as log:
            return subprocess.Popen(
                [*self.command, *options],
                cwd=self.directory or log_path.parent,
                env=environment,
                stdout=log,
                stderr=subprocess.STDOUT,
                user=self.user,
                group=self.user,
                extra_groups=None if self.user is None else [],
            )


def spawn_locally(kind: str, options: Sequence[str], log_path: Path) -> subprocess.Popen[bytes] | ForkedProcess:
    """Start a server of `kind` with the command-line `options`, and its output in the file `log_path`."""
    if kind == "hashslot":
        return fork(["node", *options], log_path)
    return ServerProgram(kind, tuple(program(kind)), ROOT).spawn(kind, options, log_path)


class ServerProcess:
    """A running server, started with the command-line `options`. `client` is a redis-py client; `log_path` is its log."""

    def __init__(
        self,
        kind: str,
        options: Sequence[str],
        port: int,
        directory: Path,
        password: str = "",
        *,
        host: str = "127.0.0.1",
        log_path: Path | None = None,
        spawn: Spawn = spawn_locally,
    ) -> None:
        self.kind = kind
        self.host = host
        self.port = port
        self.directory = directory
        self.password = password or None
        self.log_path = log_path or directory / f"{kind}-{port}.log"
        self.log_path.touch()
        self.process = spawn(kind, options, self.log_path)
        self.client: Any = self.connect()

    @property
    def address(self) -> str:
        """HOST:PORT, as command-line tools take it."""
        return f"{self.host}:{self.port}"

    def connect(self, **options: Any) -> Any:
        """Return a new redis-py client for this server."""
        defaults = {"host": self.host, "port": self.port, "socket_timeout": scale_timeout(20), "password": self.password}
        return redis.Redis(**defaults | options)

    def execute(self, *args: object) -> Any:
        """Send one request with `client`, and return the reply."""
        return self.client.execute_command(*args)

    def read_cluster_nodes(self) -> list[list[str]]:
        """Return the fields of each line of CLUSTER NODES."""
        return [line.split() for line in self.execute("CLUSTER", "NODES").decode().splitlines()]

    def info(self, section: str = "replication") -> dict[str, Any]:
        """Return one INFO section as a dict."""
        found: dict[str, Any] = self.client.info(section)
        return found

    def log_text(self) -> str:
        """Return everything that the server has logged."""
        return self.log_path.read_text(errors="replace")

    def is_ready(self) -> bool:
        """Return whether this server, and not another process on its port, responds."""
        with self.connect(retry=Retry(NoBackoff(), 0)) as once:
            return bool(once.ping()) and once.info("server")["process_id"] == self.process.pid

    def until(self, holds: Callable[[], object], what: str, timeout_s: float = 20.0, interval_s: float = 0.01) -> None:
        """Wait as `polling.until` does, but give up if the server exits, and show the end of its log on a failure."""

        def holds_while_running() -> object:
            try:
                return holds()
            except redis.ConnectionError, ConnectionError:
                if (status := self.process.poll()) is not None:
                    raise GiveUp(f"exit status {status}") from None
                raise

        def describe() -> str:
            return "\n".join([f"--- {self.kind} on {self.port}", *self.log_text().splitlines()[-15:]])

        until(holds_while_running, what, timeout_s, interval_s=interval_s, details=describe)

    def until_listening(self, timeout_s: float) -> None:
        """Poll the port every millisecond, until the server accepts a connection, exits or runs out of time."""
        deadline = time.monotonic() + scale_timeout(timeout_s)
        while time.monotonic() < deadline and self.process.poll() is None:
            with socket.socket() as probe:
                if probe.connect_ex((self.host, self.port)) == 0:
                    break
            time.sleep(0.001)

    def until_in_sync(self, timeout_s: float = 20.0) -> None:
        """Wait until this replica's link to its primary is up."""
        self.until(lambda: self.info().get("master_link_status") == "up", "in sync", timeout_s)

    def until_caught_up(self, primary: ServerProcess, timeout_s: float = 20.0) -> None:
        """Wait until this replica has applied everything that `primary` has written so far."""
        target = primary.info()["master_repl_offset"]
        self.until(
            lambda: self.info().get("master_link_status") == "up" and self.info()["slave_repl_offset"] >= target,
            f"at offset {target}",
            timeout_s,
        )

    def kill(self, number: int = signal.SIGKILL) -> None:
        """Send the signal `number`, and wait for the process to exit if it is SIGKILL, SIGTERM or SIGINT."""
        if self.process.poll() is None:
            self.process.send_signal(number)
        if number in (signal.SIGKILL, signal.SIGTERM, signal.SIGINT):
            self.process.wait(scale_timeout(30))

    def stop(self) -> None:
        """Close the client and kill the server."""
        self.client.close()
        self.kill()

    def shut_down(self) -> None:
        """Give the server five seconds to exit on SIGTERM, in which it ends its own children, and then `stop` it."""
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
            with suppress(subprocess.TimeoutExpired):
                self.process.wait(5)
        self.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


def launch(
    kind: str,
    directory: Path,
    port: int,
    options: Sequence[str],
    *,
    password: str = "",
    file: Path | None = None,
    spawn: Spawn = spawn_locally,
) -> ServerProcess:
    """Start a server on `port` with its data in `directory`, without waiting for it. `file` is a configuration file."""
    arguments = [] if file is None else [str(file)]
    arguments += ["--port", str(port), "--bind", "127.0.0.1", "--dir", str(directory)]
    if password:
        arguments += ["--requirepass", password, "--masterauth", password]
    return ServerProcess(kind, [*arguments, *options], port, directory, password, spawn=spawn)


def start(
    kind: str,
    directory: Path | str | None = None,
    *options: str,
    port: int = 0,
    password: str = "",
    in_place: bool = False,
    file: Path | None = None,
) -> ServerProcess:
    """Start a server of `kind` and return it once it answers PING. Fail if it exits.

    `options` are command-line arguments, such as "--maxclients", "10", and `file` is a configuration file. The server
    runs in a new subdirectory of `directory`, or, with `in_place`, in `directory` itself with the files that are
    already there.
    """
    parent = Path(directory) if directory is not None else Path(tempfile.mkdtemp(prefix="hashslot-test-"))
    for _ in range(10):
        chosen_port = port or free_port()
        server_dir = parent if in_place else parent / f"{kind}-{chosen_port}"
        server_dir.mkdir(exist_ok=True)
        server = launch(kind, server_dir, chosen_port, ["--save", "", *options], password=password, file=file)
        try:
            server.until(server.is_ready, "ready", START_TIMEOUT_S)
            return server
        except AssertionError:
            server.stop()
            if port or "ddress already in use" not in server.log_text():
                raise
    raise RuntimeError(f"no free port for {kind}")


def start_all(kinds: Sequence[str], directory: Path | str, *options: str) -> list[ServerProcess]:
    """Start one server for each of `kinds` concurrently. If any fails to start, the others are stopped."""
    with ThreadPoolExecutor(len(kinds)) as pool:
        starting = [pool.submit(start, kind, directory, *options) for kind in kinds]
    failures = [error for future in starting if (error := future.exception()) is not None]
    if failures:
        for future in starting:
            if future.exception() is None:
                future.result().stop()
        raise failures[0]
    return [future.result() for future in starting]
