"""Runs redis-server, valkey-server or hashslot as a process on a free port of 127.0.0.1.

with start("hashslot", tmp_path) as ours, start("redis", tmp_path) as real:
    real.client.replicaof("127.0.0.1", ours.port)
    real.until_in_sync()
"""

from __future__ import annotations

import os
import random
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Self

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests import programs
from tests.forked import ForkedProcess, fork

ROOT = Path(__file__).parent.parent
HASHSLOT_NODE_COMMAND = [sys.executable, "-m", "hashslot", "node"]
START_TIMEOUT_S = 20.0


def program(kind: str) -> list[str]:
    """Return the command that starts a server of `kind`: "redis" (7.0), "redis8" (8.8), "valkey" (9.1) or "hashslot".

    If that server is missing, the test fails in CI and is skipped elsewhere, with an installation hint.
    """
    if kind == "hashslot":
        return HASHSLOT_NODE_COMMAND
    found = programs.find(kind)
    if found is not None:
        return [found]
    text = f"{kind} is missing: {programs.INSTALL[kind]}"
    if os.environ.get("CI"):
        pytest.fail(text)
    pytest.skip(text)


def free_port() -> int:
    """Return a free port whose cluster bus port is also free. Both are below 32768, where ephemeral ports begin."""
    source = random.SystemRandom()
    while True:
        port = source.randrange(20000, 22700)
        with socket.socket() as one, socket.socket() as bus:
            try:
                one.bind(("127.0.0.1", port))
                bus.bind(("127.0.0.1", port + 10000))
            except OSError:
                continue
        return port


class ServerProcess:
    """A running server, started with the command-line `options`. `client` is a redis-py client; `log_path` is its log."""

    def __init__(self, kind: str, options: Sequence[str], port: int, directory: Path, password: str) -> None:
        self.kind = kind
        self.port = port
        self.directory = directory
        self.password = password or None
        self.log_path = directory / f"{kind}-{port}.log"
        self.process: subprocess.Popen[bytes] | ForkedProcess
        if kind == "hashslot":
            self.process = fork(["node", *options], self.log_path)
        else:
            with self.log_path.open("wb") as log:
                command = [*program(kind), *options]
                self.process = subprocess.Popen(command, cwd=ROOT, stdout=log, stderr=subprocess.STDOUT)
        self.client: Any = self.connect()

    def connect(self, **options: Any) -> Any:
        """Return a new redis-py client for this server."""
        return redis.Redis(**{"port": self.port, "socket_timeout": 20, "password": self.password, **options})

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

    def until(self, holds: Callable[[], bool], what: str, timeout_s: float = 20.0) -> None:
        """Poll `holds` until it is true. After `timeout_s` seconds, fail with `what` and the end of the log."""
        deadline = time.monotonic() + timeout_s
        while time.monotonic() < deadline:
            try:
                if holds():
                    return
            except (redis.ConnectionError, redis.TimeoutError, redis.exceptions.BusyLoadingError):
                if self.process.poll() is not None:
                    break
            time.sleep(0.01)
        tail = "\n".join(self.log_text().splitlines()[-15:])
        raise AssertionError(f"{self.kind} on {self.port}: not {what} in {timeout_s:.0f} s\n{tail}")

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
            self.process.wait(20)

    def stop(self) -> None:
        """Close the client and kill the server."""
        self.client.close()
        self.kill()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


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
        words = [] if file is None else [str(file)]
        words += ["--port", str(chosen_port), "--bind", "127.0.0.1", "--save", "", "--dir", str(server_dir)]
        if password:
            words += ["--requirepass", password, "--masterauth", password]
        server = ServerProcess(kind, [*words, *options], chosen_port, server_dir, password)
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
