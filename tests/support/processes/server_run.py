"""Run a server from a command line, as a shell would."""

import os
import signal
import subprocess
import time
from pathlib import Path
from typing import Any, Self

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.support.closing import ClosedOnExit
from tests.support.patience import scale_timeout
from tests.support.processes.polling import until
from tests.support.processes.servers import program
from tests.support.tools import ROOT

READY = "Ready to accept connections"


class ServerRun(ClosedOnExit):
    """A server process in its own directory, with its output captured. `text` is sent to its stdin."""

    def __init__(self, kind: str, directory: Path, *arguments: str, text: str | None = None) -> None:
        self._output = directory / f"output-{time.monotonic_ns()}.txt"
        environment = {**os.environ, "PYTHONPATH": str(ROOT)}
        with self._output.open("wb") as output:
            self.process = subprocess.Popen(
                [*program(kind), *arguments],
                cwd=directory,
                env=environment,
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=subprocess.STDOUT,
            )
        assert self.process.stdin is not None
        if text is not None:
            self.process.stdin.write(text.encode())
        self.process.stdin.close()

    def text(self) -> str:
        """Return everything that the server has printed so far."""
        return self._output.read_text(errors="replace")

    def wait_until_ready(self) -> Self:
        """Wait until the server logs that it accepts connections, and return `self`."""
        until(lambda: READY in self.text() or self.process.poll() is not None, f"ready: {self.text()}")
        assert self.process.poll() is None, self.text()
        return self

    def wait_for_exit(self, timeout_s: float = 20.0) -> int:
        """Wait for the server to exit and return its exit status."""
        return self.process.wait(scale_timeout(timeout_s))

    def stop(self, number: signal.Signals = signal.SIGTERM) -> int:
        """Send the signal `number` and return the exit status."""
        self.process.send_signal(number)
        return self.wait_for_exit()

    def close(self) -> None:
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait(scale_timeout(10))


def client_of(port: int, **options: Any) -> Any:
    return redis.Redis(port=port, socket_timeout=scale_timeout(20), retry=Retry(NoBackoff(), 0), **options)
