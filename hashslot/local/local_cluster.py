"""A local cluster that an asyncio program starts and controls. Performs I/O: a subprocess and its pipes.

The nodes are forked by a separate launcher process (`control.py`), so that the caller can use threads and an event loop.
Unlike in the test API, failures are not announced to the other nodes: they detect them as in production.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from hashslot.local.launcher_process import LauncherProcess
from hashslot.local.messages import LauncherAction, LauncherCommand, LaunchOptions, NodeHandle
from hashslot.local.node_options import format_arguments

_DEFAULT_SETTINGS = {"enable-rehearse-command": "yes", "cluster-node-timeout": "2000"}
"""Partitions can be injected, and failovers finish within seconds."""
_SIGNALS = {"kill": "9", "stop": "STOP", "continue": "CONT"}


class LocalCluster:
    """A cluster of local processes, which stops when `close` is called or this process exits."""

    def __init__(self) -> None:
        """Create a handle for a local cluster that is not running yet; `start` launches it."""
        self._launcher: LauncherProcess | None = None
        self._lock = asyncio.Lock()
        """Keeps the commands in order."""
        self.nodes: list[NodeHandle] = []
        """All nodes, oldest first, including those that are not running."""
        self.paused: set[int] = set()
        """Ports of the nodes that are suspended with SIGSTOP."""
        self.secret = ""
        """The password of the launcher's login, which injected faults do not affect. "" if the nodes have none."""

    async def start(
        self, count: int, replicas: int | None, port: int, settings: Mapping[str, str], zones: int | None = None
    ) -> tuple[str, int]:
        """Start a local cluster of `count` nodes, wait until it is usable, and return the first node's host and port.

        `replicas` is the number per primary (None for the default), `port` is the first node's port (0 for free ports),
        and `settings` are redis.conf settings for all nodes. Each shard is spread over `zones` availability zones.

        Raises: NotStarted if the nodes cannot be started.
        """
        options = format_arguments({**_DEFAULT_SETTINGS, **settings})
        self._launcher = LauncherProcess(LaunchOptions(count, replicas, port, zones=zones, options=options))
        reply = await asyncio.to_thread(self._launcher.start)
        self.nodes, self.secret = reply.nodes, reply.secret
        return self.nodes[0].address

    async def send_command(self, do: LauncherAction, port: int = 0, options: Sequence[str] = (), zone: str = "") -> str:
        """Send a `LauncherCommand` for the node at `port`, and return the equivalent shell command, for display.

        Raises: NotStarted if the launcher reports an error or has exited.
        """
        assert self._launcher is not None
        node = self.find_by_port(port) or self.nodes[0]
        if do == "stop":
            self.paused.add(port)  # Before the request, which takes effect even if this call is cancelled.
        async with self._lock:
            reply = await asyncio.to_thread(self._launcher.execute, LauncherCommand(do, node.number, options, zone))
        self.nodes = reply.nodes
        if do in ("kill", "continue"):
            self.paused.discard(port)
        return f"kill -{_SIGNALS[do]} {node.pid}" if do in _SIGNALS else reply.command

    def find_by_port(self, port: int) -> NodeHandle | None:
        """Return the node listening on `port`, or None if it is not one of this cluster's."""
        return next((node for node in self.nodes if node.port == port), None)

    async def close(self) -> None:
        """Stop all nodes and wait for the launcher to exit. The launcher removes their files."""
        if self._launcher is not None:
            await asyncio.to_thread(self._launcher.close)
