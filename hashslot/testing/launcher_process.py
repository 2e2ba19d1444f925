"""The test-side handle of the launcher subprocess that runs the nodes.

The JSON protocol between the two is described in `hashslot/cli/control.py`.
"""

from __future__ import annotations

import json
import subprocess
import threading
from collections.abc import Iterable
from typing import IO, Any, Protocol

from hashslot.node.runtime.subprocesses import build_python_command

PYTHON_ARGS = ("-m", "hashslot.testing")


class NotStarted(Exception):
    """The servers could not be started, or are not running. The message gives the reason and a remedy."""


class LauncherChannel(Protocol):
    """Controls the processes of a test cluster. `LauncherProcess` documents the members."""

    details: dict[str, Any]

    def start_nodes(self) -> list[dict[str, Any]]: ...

    def send_command(self, do: str, node: int = 0, options: Iterable[str] = (), **more: Any) -> list[dict[str, Any]]: ...

    def close(self) -> None: ...


class LauncherProcess:
    """The launcher, running as a subprocess so that the caller's process is never forked and gets no event loop.

    The keyword arguments are the fields of `LaunchOptions`.
    """

    def __init__(self, **plan: Any) -> None:
        """Start the subprocess that will run a test cluster's nodes; `start_nodes` then makes it launch them.

        `plan` holds fields of `LaunchOptions`, such as `nodes` and `port`.
        """
        self._plan = plan
        self.details: dict[str, Any] = {}
        """The last reply, which also holds the cluster's directory, its TLS files and the time."""
        self._lock = threading.Lock()
        command, environment = build_python_command(PYTHON_ARGS)
        self._process = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def start_nodes(self) -> list[dict[str, Any]]:
        """Start the nodes, wait until they are usable, and return the ID, host, port and PID of each.

        Raises: NotStarted if the launcher reports an error or exits.
        """
        return self._request(self._plan)

    def send_command(self, do: str, node: int = 0, options: Iterable[str] = (), **more: Any) -> list[dict[str, Any]]:
        """Have the launcher subprocess apply `do` (such as "kill" or "start") to the node with index `node`.

        `options` are additional arguments for a node that is started, and `more` the command's other fields. Returns the
        ID, host, port and PID of every node afterwards.

        Raises: NotStarted if the launcher reports an error or exits.
        """
        return self._request({"do": do, "node": node, "options": list(options), **more})

    def _request(self, request: dict[str, Any]) -> list[dict[str, Any]]:
        """Send `request` to the launcher subprocess as JSON, and return each node's ID, host, port and PID from its reply.

        Raises: NotStarted if the launcher reports an error or exits.
        """
        requests, replies = _require_pipe(self._process.stdin), _require_pipe(self._process.stdout)
        with self._lock:
            try:
                requests.write(json.dumps(request).encode() + b"\n")
                requests.flush()
            except OSError:
                pass  # The launcher has exited. It may have written an error first.
            line = replies.readline()
        if not line:
            raise NotStarted(f"The launcher process has exited (exit status {self._process.wait()})")
        reply = json.loads(line)
        if "error" in reply:
            raise NotStarted(reply["error"])
        self.details = reply
        nodes: list[dict[str, Any]] = reply["nodes"]
        return nodes

    def close(self) -> None:
        """Stop all nodes and wait for the launcher to exit. The launcher removes their files."""
        _require_pipe(self._process.stdin).close()
        self._process.wait()
        _require_pipe(self._process.stdout).close()


def _require_pipe(pipe: IO[bytes] | None) -> IO[bytes]:
    """Return `pipe`, asserting for the type checker that it is not None."""
    assert pipe is not None
    return pipe
