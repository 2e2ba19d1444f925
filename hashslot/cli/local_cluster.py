"""A local cluster that an asyncio program starts and controls. Performs I/O: a subprocess and its pipes.

The nodes are forked by a separate launcher process (`control.py`), so that the caller can use threads and an event loop.
Unlike in the test API, failures are not announced to the other nodes: they detect them as in production.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from msgspec import Struct

from hashslot.node.runtime.subprocesses import build_python_command

_DEFAULT_SETTINGS = {"enable-rehearse-command": "yes", "cluster-node-timeout": "2000"}
"""Partitions can be injected, and failovers finish within seconds."""


class LocalClusterError(Exception):
    """The nodes could not be started or controlled. The message gives the reason and a remedy."""


class LocalNode(Struct, frozen=True):
    """One node's identity and process. `pid` is 0 while the node is not running."""

    id: str
    host: str
    port: int
    pid: int
    zone: str = ""


class LocalCluster:
    """A cluster of local processes, which stops when `close` is called or this process exits."""

    def __init__(self) -> None:
        """Create a handle for a local cluster that is not running yet; `start` launches it."""
        self._launcher: asyncio.subprocess.Process | None = None
        self._lock = asyncio.Lock()
        self._processes: list[LocalNode] = []
        self.paused: set[int] = set()
        """Ports of the nodes that are suspended with SIGSTOP."""

    async def start(
        self, count: int, replicas: int | None, port: int, settings: Mapping[str, str], zones: int | None = None
    ) -> tuple[str, int]:
        """Start a local cluster of `count` nodes, wait until it is usable, and return the first node's host and port.

        `replicas` is the number per primary (None for the default), `port` is the first node's port (0 for free ports),
        and `settings` are redis.conf settings for all nodes. Each shard is spread over `zones` availability zones.

        Raises: LocalClusterError if the nodes cannot be started.
        """
        options = [
            argument for name, value in {**_DEFAULT_SETTINGS, **settings}.items() for argument in (f"--{name}", value)
        ]
        plan = {"nodes": count, "replicas": replicas, "port": port, "zones": zones}
        command, environment = build_python_command(["-m", "hashslot.cli.control"])
        self._launcher = await asyncio.create_subprocess_exec(
            *command, env=environment, stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE
        )
        await self._request({**plan, "options": options})
        return self._processes[0].host, self._processes[0].port

    async def send_command(self, do: str, port: int = 0, options: Sequence[str] = (), zone: str = "") -> str:
        """Kill, suspend, resume or restart the node at `port`, or add a node, through the launcher process.

        `do` is "kill", "stop", "continue", "start" or "add" respectively. `options` are additional arguments for the node
        that "start" restarts, and `zone` is that of an added node. Returns the equivalent shell command, for display.

        Raises: LocalClusterError if the launcher reports an error or has exited.
        """
        number = next((index for index, process in enumerate(self._processes) if process.port == port), 0)
        pid = self._processes[number].pid
        if do == "stop":
            self.paused.add(port)  # Before the request, so that `close` resumes the node even if this call is cancelled.
        reply = await self._request({"do": do, "node": number, "options": list(options), "zone": zone})
        if do in ("kill", "continue"):
            self.paused.discard(port)
        signal_commands = {"kill": f"kill -9 {pid}", "stop": f"kill -STOP {pid}", "continue": f"kill -CONT {pid}"}
        return signal_commands.get(do) or str(reply.get("command", ""))

    def find_by_port(self, port: int) -> LocalNode | None:
        """Return the node listening on `port`, or None if it is not one of this cluster's."""
        return next((process for process in self._processes if process.port == port), None)

    @property
    def nodes(self) -> Sequence[LocalNode]:
        """All nodes, including those that are not running."""
        return self._processes

    @property
    def newest(self) -> LocalNode:
        """The most recently added node."""
        return self._processes[-1]

    async def _request(self, request: dict[str, Any]) -> dict[str, Any]:
        """Send one JSON request to the launcher, refresh the node list from its reply, and return the reply.

        Raises: LocalClusterError if the launcher reports an error or has exited.
        """
        launcher = self._launcher
        if launcher is None or launcher.stdin is None or launcher.stdout is None:
            raise LocalClusterError("the nodes are not running")
        async with self._lock:
            launcher.stdin.write(json.dumps(request).encode() + b"\n")
            line = await launcher.stdout.readline()
        if not line:
            raise LocalClusterError(f"the launcher process has exited (exit status {await launcher.wait()})")
        reply: dict[str, Any] = json.loads(line)
        if "error" in reply:
            raise LocalClusterError(reply["error"])
        self._processes = [LocalNode(**fields) for fields in reply["nodes"]]
        return reply

    async def close(self) -> None:
        """Stop all nodes and wait for the launcher to exit. The launcher removes their files."""
        for port in list(self.paused):  # A suspended process cannot handle SIGTERM.
            with suppress(LocalClusterError, OSError):
                await self.send_command("continue", port)
        if self._launcher is not None and self._launcher.stdin is not None:
            self._launcher.stdin.close()
            await self._launcher.wait()
