"""A local cluster that an asyncio program starts and controls. Performs I/O: a subprocess and its pipes.

The nodes are forked by a separate launcher process (`control.py`), so that the caller can use threads and an event loop.
Unlike in the test API, failures are not announced to the other nodes: they detect them as in production.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import TypeVar

from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.launching.node_options import format_arguments
from hashslot.local.remote_control.launcher_process import LauncherProcess
from hashslot.local.remote_control.messages import LauncherCommand, NodeHandle
from hashslot.local.remote_control.node_processes import NodeProcesses
from hashslot.local.remote_control.server_programs import HASHSLOT, ServerProgram

ResultT = TypeVar("ResultT")

_DEFAULT_SETTINGS = {"cluster-node-timeout": "2000"}
"""Failovers finish within seconds."""
_HASHSLOT_SETTINGS = {"enable-rehearse-command": "yes"}
"""Partitions can be injected."""


class LocalCluster:
    """A cluster of local processes, which stops when `close` is called or this process exits."""

    def __init__(self, server: ServerProgram = HASHSLOT) -> None:
        """Create a handle for a local cluster of `server` that is not running yet; `start` launches it."""
        self.server = server
        self._processes = NodeProcesses()
        self._lock = asyncio.Lock()
        """Keeps the commands in order."""
        self.faults = self._processes.faults
        """The active partitions, lags and delays. The caller sends the nodes their requests."""
        self.secret = ""
        """The password of the launcher's login, which injected faults do not affect. "" if the nodes have none."""

    @property
    def nodes(self) -> list[NodeHandle]:
        """All nodes, oldest first, including those that are not running."""
        return self._processes.nodes

    def is_paused(self, node: NodeHandle) -> bool:
        """Return whether `node` is suspended with SIGSTOP."""
        return node.number in self._processes.paused

    async def start(
        self, count: int, replicas: int | None, port: int, settings: Mapping[str, str], zones: int | None = None
    ) -> tuple[str, int]:
        """Start a local cluster of `count` nodes, wait until it is usable, and return the first node's host and port.

        `replicas` is the number per primary (None for the default), `port` is the first node's port (0 for free ports),
        and `settings` are redis.conf settings for all nodes. Each shard is spread over `zones` availability zones.
        Redis and Valkey always get free ports, and no zones.

        Raises: NotStarted if the nodes cannot be started.
        """
        own_settings = _HASHSLOT_SETTINGS if self.server.is_hashslot else {}
        options = format_arguments({**own_settings, **_DEFAULT_SETTINGS, **settings})
        launcher = LauncherProcess(LaunchOptions(count, replicas, port, zones=zones, options=options), self.server.path)
        self._processes.attach(launcher)
        self.secret = (await asyncio.to_thread(self._processes.start)).secret
        return self.nodes[0].address

    # Each of these returns the equivalent shell command, and raises NotStarted if the launcher fails or has exited.

    async def kill(self, port: int) -> str:
        """Kill the node at `port` with SIGKILL."""
        return await self._run(lambda: self._processes.kill(self._get_node(port)))

    async def pause(self, port: int) -> str:
        """Suspend the node at `port` with SIGSTOP."""
        return await self._run(lambda: self._processes.pause(self._get_node(port)))

    async def resume(self, port: int) -> str:
        """Let the paused node at `port` continue."""
        return await self._run(lambda: self._processes.resume(self._get_node(port)))

    async def restart(self, port: int, options: Sequence[str] = ()) -> str:
        """Start the dead node at `port`, with the further arguments `options`."""
        return await self._run(lambda: self._processes.restart(self._get_node(port), options))

    async def add_node(self, zone: str) -> str:
        """Start a node in `zone` that is not yet a member of the cluster. It comes last in `nodes`."""
        return await self._run(lambda: self._processes.execute(LauncherCommand("add", zone=zone)).command)

    async def refresh_nodes(self) -> None:
        """Update `nodes`, so that a node that has exited by itself counts as killed."""
        await self._run(lambda: self._processes.execute(LauncherCommand("status")))

    async def _run(self, operation: Callable[[], ResultT]) -> ResultT:
        """Run the blocking `operation` in a thread. Once begun, it finishes even if this call is cancelled."""
        async with self._lock:
            return await asyncio.to_thread(operation)

    def _get_node(self, port: int) -> NodeHandle:
        """Return the node listening on `port`. Raises: KeyError if it is not one of this cluster's."""
        return {node.port: node for node in self.nodes}[port]

    def find_by_port(self, port: int) -> NodeHandle | None:
        """Return the node listening on `port`, or None if it is not one of this cluster's."""
        return next((node for node in self.nodes if node.port == port), None)

    async def close(self) -> None:
        """Stop all nodes and wait for the launcher to exit. The launcher removes their files."""
        await asyncio.to_thread(self._processes.close)
