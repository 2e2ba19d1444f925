"""Runs `hashslot up` as a shell would: in its own process group, with output to a file, stopped by a signal.

with UpProcess() as cluster:
    RedisCluster(host="127.0.0.1", port=cluster.port)
"""

from __future__ import annotations

import contextlib
import os
import random
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import psutil
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.closing import ClosedOnExit
from tests.forked import ForkedProcess, fork
from tests.servers import ROOT

COMMAND = [sys.executable, "-m", "hashslot"]
READY = "Ctrl-C ends all nodes."
"""The last line that `hashslot up` prints when the cluster is usable."""


def until(holds: Callable[[], Any], what: str, timeout_s: float = 20.0) -> Any:
    """Poll `holds` until it returns a true value, and return that value. Fail with the last error after `timeout_s`."""
    deadline = time.monotonic() + timeout_s
    reason = ""
    while time.monotonic() < deadline:
        try:
            if found := holds():
                return found
        except (redis.RedisError, OSError, AssertionError) as error:
            reason = f": {error!r}"
        time.sleep(0.02)
    raise AssertionError(f"not {what} in {timeout_s:.0f} s{reason}")


def find_free_port_range(count: int) -> int:
    """Return the first of `count` consecutive free ports whose bus ports (10000 higher) are also free."""
    source = random.SystemRandom()
    while True:
        first = source.randrange(20000, 22700 - count)
        with contextlib.ExitStack() as held:
            try:
                for port in range(first, first + count):
                    held.enter_context(socket.socket()).bind(("127.0.0.1", port))
                    held.enter_context(socket.socket()).bind(("127.0.0.1", port + 10000))
            except OSError:
                continue
        return first


def is_listening(port: int) -> bool:
    """Return whether anything is listening on 127.0.0.1:`port`."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def is_alive(pid: int) -> bool:
    """Return whether the process exists and is not a zombie."""
    try:
        return bool(psutil.Process(pid).status() != psutil.STATUS_ZOMBIE)
    except psutil.NoSuchProcess:
        return False


class UpProcess(ClosedOnExit):
    """One run of `hashslot up`. `node_pids` are the nodes that were running when it became ready.

    With `interpreter`, it is started in a new interpreter instead of being forked from one that has already imported
    hashslot.
    """

    def __init__(self, *options: str, nodes: int = 6, port: int = 0, wait: bool = True, interpreter: bool = False) -> None:
        self.nodes = nodes
        self.port = port or find_free_port_range(nodes)
        handle, name = tempfile.mkstemp(prefix="hashslot-up-", suffix=".txt")
        self._output = Path(name)
        os.close(handle)
        command = ["up", "--with-parent", "--port", str(self.port), "--nodes", str(nodes), *options]
        environment = {"PYTHONPATH": str(ROOT), "COLUMNS": "100"}
        self.process: subprocess.Popen[bytes] | ForkedProcess
        if interpreter:
            with self._output.open("wb") as output:
                self.process = subprocess.Popen(
                    [*COMMAND, *command], cwd=ROOT, env={**os.environ, **environment}, stdin=subprocess.DEVNULL,
                    stdout=output, stderr=subprocess.STDOUT, start_new_session=True,
                )  # fmt: skip
        else:
            self.process = fork(command, self._output, **environment)
        self.node_pids: list[int] = []
        if wait:
            self.wait_until_ready()

    @property
    def ports(self) -> list[int]:
        """The client ports of all nodes."""
        return list(range(self.port, self.port + self.nodes))

    def text(self) -> str:
        """Return everything printed to stdout and stderr so far."""
        return self._output.read_text(errors="replace")

    def wait_until_ready(self, timeout_s: float = 40.0) -> None:
        """Wait for the ready message. Fail with the output if the launcher exits or `timeout_s` passes."""
        deadline = time.monotonic() + timeout_s
        while READY not in self.text():
            status = self.process.poll()
            if status is not None or time.monotonic() > deadline:
                text = self.text()
                self.close()
                raise AssertionError(f"hashslot up is not ready (status {status}):\n{text}")
            time.sleep(0.01)
        self.node_pids = self.children()

    def children(self) -> list[int]:
        """Return the PIDs of the launcher's live descendants."""
        try:
            found = psutil.Process(self.process.pid).children(recursive=True)
        except psutil.NoSuchProcess:
            return []
        return [child.pid for child in found if is_alive(child.pid)]

    def connect(self, port: int = 0, **options: Any) -> Any:
        """Return a non-cluster client for the node on `port`, by default the first node."""
        options.setdefault("retry", Retry(NoBackoff(), 0))
        return redis.Redis(port=port or self.port, socket_timeout=20, **options)

    def pid_of(self, port: int, **options: Any) -> int:
        """Return the PID that the node on `port` reports in INFO."""
        with self.connect(port, **options) as client:
            return int(client.info("server")["process_id"])

    def finish(self, number: signal.Signals = signal.SIGINT, timeout_s: float = 20.0) -> int:
        """Send the signal to the whole process group, as Ctrl-C does, and return the exit status."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, number)
        return self.process.wait(timeout_s)

    def assert_nothing_left(self, timeout_s: float = 10.0) -> None:
        """Assert that no node is running and none of the ports is in use."""
        until(lambda: not [pid for pid in self.node_pids if is_alive(pid)], "rid of all nodes", timeout_s)
        assert not self.children()
        taken = [port for port in self.ports if is_listening(port) or is_listening(port + 10000)]
        assert not taken, f"ports still in use: {taken}"

    def close(self) -> None:
        """Stop the launcher and all nodes, by force if necessary."""
        pids = {*self.node_pids, *self.children()}
        if self.process.poll() is None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.finish(timeout_s=15)
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait(10)
        for pid in pids:
            if is_alive(pid):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        self._output.unlink(missing_ok=True)
