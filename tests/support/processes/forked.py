"""Starts hashslot processes by forking a parent that has already imported it, which is ten times faster. Performs I/O.

Two parents are used alternately, so that the nodes of a test do not all share one hash seed and set iteration order.
Starting from a shell is tested separately, in `tests/node/runtime/test_process.py` and with
`UpProcess(interpreter=True)`.
"""

import atexit
import contextlib
import ctypes
import itertools
import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from hashslot.node.base.installation import pin_installation
from tests.support.tools import ROOT

_POLL_S = 0.002
_CLONE_NEWNET = 0x40000000


class _ForkServer:
    """A process that forks on request. It exits, together with its children, when its stdin is closed."""

    def __init__(self) -> None:
        command = [sys.executable, "-m", "tests.support.processes.forked"]
        self._process = subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self._lock = threading.Lock()
        atexit.register(self._end)

    def request(self, **request: Any) -> Any:
        with self._lock:
            assert self._process.stdin is not None and self._process.stdout is not None
            print(json.dumps(request), file=self._process.stdin, flush=True)
            return json.loads(self._process.stdout.readline())

    def _end(self) -> None:
        self._process.communicate()


class ForkedProcess:
    """A forked process, with the part of the `subprocess.Popen` interface that tests need."""

    def __init__(self, parent: _ForkServer, **request: Any) -> None:
        self._parent = parent
        self.pid: int = parent.request(**request)
        self.returncode: int | None = None

    def poll(self) -> int | None:
        """Return the exit status (-N for signal N), or None while the process is running."""
        if self.returncode is None:
            self.returncode = self._parent.request(ended=self.pid)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the process to exit and return its exit status.

        Raises: subprocess.TimeoutExpired after `timeout` seconds.
        """
        deadline = None if timeout is None else time.monotonic() + timeout
        while (status := self.poll()) is None:
            if deadline is not None and time.monotonic() > deadline:
                raise subprocess.TimeoutExpired(f"process {self.pid}", timeout or 0)
            time.sleep(_POLL_S)
        return status

    def send_signal(self, number: int) -> None:
        """Send the signal `number` unless the process has exited."""
        if self.poll() is None:
            os.kill(self.pid, number)

    def terminate(self) -> None:
        """Send SIGTERM."""
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        """Send SIGKILL."""
        self.send_signal(signal.SIGKILL)


_parents: list[_ForkServer] = []
_turns = itertools.cycle(range(2))
_starting = threading.Lock()


def start_fork_servers() -> None:
    """Start the parents unless they are running. They stay in the network namespace of the calling thread."""
    with _starting:
        if not _parents:
            _parents.extend((_ForkServer(), _ForkServer()))


def enter_network_namespace(fd: int) -> None:
    """Move only the calling thread to the network namespace that `fd` refers to."""
    if ctypes.CDLL(None, use_errno=True).setns(fd, _CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "setns")


def fork(
    command: Sequence[str], output: Path, directory: Path = ROOT, *, namespace: str = "", **environment: str
) -> ForkedProcess:
    """Start `hashslot` with the arguments `command`, such as `["node", "--port", "7000"]`, in a new process group.

    Its output goes to the file `output`, it starts in `directory`, and `environment` is added to the tests' variables.
    `namespace` is the path of the network namespace in which it runs.
    """
    start_fork_servers()
    paths = {"output": str(output), "directory": str(directory), "namespace": namespace}
    return ForkedProcess(_parents[next(_turns)], command=list(command), environment=environment, **paths)


# The fork server ------------------------------------------------------------------------------------------------------


def _serve() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # pytest handles Ctrl-C and then closes our stdin.
    pin_installation()
    import hashslot.cli.main
    import hashslot.node.runtime.process  # Preload what the command imports lazily.

    running: set[int] = set()
    for line in sys.stdin:
        request = json.loads(line)
        if "ended" in request:
            pid, status = os.waitpid(request["ended"], os.WNOHANG)
            running.discard(pid)
            answer = os.waitstatus_to_exitcode(status) if pid else None
        elif answer := os.fork():
            running.add(answer)
            with contextlib.suppress(OSError):  # The child has already done this, or has exited.
                os.setpgid(answer, answer)
        else:
            _run_in_child(request, hashslot.cli.main.main)
        print(json.dumps(answer), flush=True)
    for pid in running:
        os.kill(pid, signal.SIGKILL)


def _run_in_child(request: dict[str, Any], main: Any) -> None:
    """Run the requested command in the forked child. Does not return."""
    status = 1
    try:
        os.setpgid(0, 0)
        nowhere = os.open(os.devnull, os.O_RDONLY)
        output = os.open(request["output"], os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o644)
        for source, stream in ((nowhere, 0), (output, 1), (output, 2)):
            os.dup2(source, stream)
        os.close(nowhere)
        os.close(output)
        if request["namespace"]:
            with open(request["namespace"], "rb") as namespace:
                enter_network_namespace(namespace.fileno())
        signal.signal(signal.SIGINT, signal.default_int_handler)
        os.environ.update(request["environment"])
        os.chdir(request["directory"])
        sys.argv = ["hashslot", *request["command"]]
        main()
    except SystemExit as ended:
        status = ended.code if isinstance(ended.code, int) else int(ended.code is not None)
    except BaseException:
        sys.excepthook(*sys.exc_info())
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(status)


if __name__ == "__main__":
    _serve()
