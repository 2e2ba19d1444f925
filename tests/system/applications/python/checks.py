"""Helpers for the application scripts. Each script exercises typical use and prints one line per passed check."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

URL, _, _KIND = (os.environ.get("APP_URL") or " ".join(sys.argv[1:])).partition(" ")
"""redis://host:port/0 of a standalone server or a cluster node. Workers get it from APP_URL, as they
parse argv themselves.
"""
CLUSTERED = _KIND == "cluster"
_STOP_TIMEOUT_S = 2
"""No check depends on how a worker stops, and RQ's often does not exit for over 15 s, also on Redis."""


def ok(name: str, holds: object = True) -> None:
    """Assert `holds` and report the check `name` as passed."""
    assert holds, name
    print("ok", name, flush=True)


def until(holds: Callable[[], object], what: str, timeout_s: float = 30.0) -> object:
    """Poll `holds` until it returns a true value, and return that value. Fail after `timeout_s` seconds."""
    deadline = time.monotonic() + timeout_s
    while not (found := holds()):
        assert time.monotonic() < deadline, f"not {what} in {timeout_s} s"
        time.sleep(0.02)
    return found


@contextmanager
def worker(*command: str | Path) -> Iterator[subprocess.Popen[bytes]]:
    """Run the application's own worker as `python -m <command>` for the duration of the context."""
    environment = {**os.environ, "APP_URL": f"{URL} {_KIND}".strip()}
    process = subprocess.Popen(
        [sys.executable, "-m", *map(str, command)], cwd=Path(__file__).parent, env=environment, start_new_session=True
    )
    try:
        yield process
    finally:
        process.terminate()
        with suppress(subprocess.TimeoutExpired):
            process.wait(_STOP_TIMEOUT_S)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)  # Also kills its children, which may not exit otherwise.
        process.wait()


__all__: Sequence[str] = ("CLUSTERED", "URL", "ok", "until", "worker")
