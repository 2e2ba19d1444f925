"""The process that runs the nodes: `python -m hashslot.testing`, and the program's end of it.

What the two say to each other is written in `node/program/directed.py`.
"""

from __future__ import annotations

import json
import subprocess
import sys
from typing import IO, Any

COMMAND = (sys.executable, "-m", "hashslot.testing")


class NotStarted(Exception):
    """The servers could not be started; the text says why, and what to do."""


class LauncherProcess:
    """A process of its own: yours is not forked, and gets no event loop."""

    def __init__(self, **plan: Any) -> None:
        self._plan = plan
        self._process = subprocess.Popen(COMMAND, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def start_nodes(self) -> list[dict[str, Any]]:
        """The nodes, as soon as they are usable. NotStarted."""
        return self._request(self._plan)

    def send_command(self, do: str, node: int = 0) -> list[dict[str, Any]]:
        """Have something done to a node, or to all; the nodes as they are then. NotStarted."""
        return self._request({"do": do, "node": node})

    def _request(self, what: dict[str, Any]) -> list[dict[str, Any]]:
        orders, replies = _require_pipe(self._process.stdin), _require_pipe(self._process.stdout)
        try:
            orders.write(json.dumps(what).encode() + b"\n")
            orders.flush()
        except OSError:
            pass  # It has ended, and perhaps said why.
        line = replies.readline()
        if not line:
            raise NotStarted(f"the process that runs the nodes has ended (exit status {self._process.wait()})")
        reply = json.loads(line)
        if "error" in reply:
            raise NotStarted(reply["error"])
        nodes: list[dict[str, Any]] = reply["nodes"]
        return nodes

    def close(self) -> None:
        """End all nodes. Nothing is left of them."""
        _require_pipe(self._process.stdin).close()
        self._process.wait()
        _require_pipe(self._process.stdout).close()


def _require_pipe(pipe: IO[bytes] | None) -> IO[bytes]:
    assert pipe is not None
    return pipe
