"""Runs `hashslot up` as a shell would: in its own process group, with output to a file, stopped by a signal.

with UpProcess() as cluster:
    RedisCluster(host="127.0.0.1", port=cluster.port)
"""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import psutil
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.support.closing import ClosedOnExit
from tests.support.patience import scale_timeout
from tests.support.processes.forked import ForkedProcess, fork
from tests.support.processes.polling import GiveUp, until
from tests.support.processes.ports import find_free_port_range, is_listening
from tests.support.tools import ROOT

COMMAND = [sys.executable, "-m", "hashslot"]
READY = "Ctrl-C ends all nodes."
"""The last line that `hashslot up` prints when the cluster is usable."""


def is_alive(pid: int) -> bool:
    """Return whether the process has a thread left. A zombie's other threads may still hold its sockets."""
    try:
        process = psutil.Process(pid)
        return bool(process.status() != psutil.STATUS_ZOMBIE or process.num_threads() > 1)
    except psutil.NoSuchProcess:
        return False


class UpProcess(ClosedOnExit):
    """One run of `hashslot up`. `node_pids` are the nodes that were running when it became ready.

    With `interpreter`, it is started in a new interpreter instead of being forked from one that has already imported
    hashslot. It then runs the code of the checkout `root`.
    """

    def __init__(
        self, *options: str, nodes: int = 6, port: int = 0, wait: bool = True, interpreter: bool = False, root: Path = ROOT
    ) -> None:
        self.nodes = nodes
        self.port = port or find_free_port_range(max(nodes, 1))
        handle, name = tempfile.mkstemp(prefix="hashslot-up-", suffix=".txt")
        self._output = Path(name)
        os.close(handle)
        command = ["up", "--with-parent", "--port", str(self.port), "--nodes", str(nodes), *options]
        environment = {"PYTHONPATH": str(root), "COLUMNS": "100"}
        self.process: subprocess.Popen[bytes] | ForkedProcess
        if interpreter:
            with self._output.open("wb") as output:
                self.process = subprocess.Popen(
                    [*COMMAND, *command], cwd=root, env={**os.environ, **environment}, stdin=subprocess.DEVNULL,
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

        def is_ready() -> bool:
            status = self.process.poll()
            if READY not in self.text() and status is not None:
                raise GiveUp(f"exit status {status}")
            return READY in self.text()

        try:
            until(is_ready, "ready", timeout_s, interval_s=0.01, details=self.text)
        except AssertionError:
            self.close()
            raise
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
        return redis.Redis(port=port or self.port, socket_timeout=scale_timeout(20), **options)

    def pid_of(self, port: int, **options: Any) -> int:
        """Return the PID that the node on `port` reports in INFO."""
        with self.connect(port, **options) as client:
            return int(client.info("server")["process_id"])

    def finish(self, number: signal.Signals = signal.SIGINT, timeout_s: float = 20.0) -> int:
        """Send the signal to the whole process group, as Ctrl-C does, and return the exit status."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, number)
        return self.process.wait(scale_timeout(timeout_s))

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
            self.process.wait(scale_timeout(10))
        for pid in pids:
            if is_alive(pid):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        self._output.unlink(missing_ok=True)
