"""Faults, switches and new processes for a cluster that the lab started. Performs I/O: sockets and the launcher.

The faults have the names and meanings of the pytest fixtures. Each method that changes something returns the equivalent
shell commands. Their argument `node` is the ID of a node, or the name of an availability zone.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from hashslot.client.asynchronous import AsyncConnectionPool, NoReplyError, NotConnectedError
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address, NodeReplyError
from hashslot.formats.units import parse_duration
from hashslot.lab.metrics import Frame
from hashslot.lab.monitor import ClusterMonitor
from hashslot.local.launching.node_options import SYNC_SETTINGS, format_arguments
from hashslot.local.remote_control.local_cluster import LocalCluster
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.text.terminal import format_command

FULL_COVERAGE = "cluster-require-full-coverage"
_REQUEST_TIMEOUT_S = 5.0
_START_TIMEOUT_S = 30.0
MAX_LAG_MS = 60_000
MAX_SLOW_MS = 2000
"""A slow node also delays a new connection's login, which must stay well within `_REQUEST_TIMEOUT_S`."""


class ActionError(Exception):
    """An action is not allowed or has failed. The message is one line for the user."""


class OwnNodes:
    """Keeps the lab's own nodes in the state that the user has asked for, also across their restarts.

    Attributes:
        is_synchronous: The position of the switch for synchronous replication.
        requires_full_coverage: The position of the switch for `cluster-require-full-coverage`.
    """

    def __init__(
        self, monitor: ClusterMonitor, cluster: LocalCluster, access: ConnectOptions, settings: Mapping[str, str]
    ) -> None:
        """Create the controller that injects faults into the nodes of `cluster`, which the lab has started itself.

        `monitor` observes the cluster, `access` has the login, and `settings` are those that the nodes were started with.
        """
        self._monitor = monitor
        self._cluster = cluster
        own_access = replace(access, user=CONTROL_USER, password=cluster.secret) if cluster.secret else access
        self._connections = AsyncConnectionPool(own_access)
        self._guest_connections = AsyncConnectionPool(access, is_admin=True)
        """For members that the lab did not start."""
        self._lock = asyncio.Lock()
        """Held while nodes are sent their state, so that two actions cannot overtake each other."""
        self.faults = cluster.faults
        settings = {name.lower(): value.lower() for name, value in settings.items()}
        self.is_synchronous = SYNC_SETTINGS.items() <= settings.items()
        self.requires_full_coverage = settings.get(FULL_COVERAGE) != "no"
        self._memory_settings: Mapping[str, str] = {}
        for node in monitor.sample.nodes:
            self.faults.mark_applied(node, self._build_requests(node))

    def close(self) -> None:
        """Close the connections to the nodes."""
        self._connections.close()
        self._guest_connections.close()

    def list_faults(self) -> Frame:
        """Return the active faults for display: the IDs of the "killed" and "paused" nodes, and the network faults."""
        members = self._monitor.sample.nodes
        processes = {node: self._cluster.find_by_port(item.entry.port) for node, item in members.items()}
        return {
            "killed": [node for node, process in processes.items() if process and not process.pid],
            "paused": [node for node, process in processes.items() if process and self._cluster.is_paused(process)],
            **self.faults.describe(members),
        }

    def _find_nodes(self, target: str) -> list[str]:
        """Return the IDs of the nodes that `target`, a zone or the comma-separated IDs of nodes, names.

        Raises: ActionError if the lab did not start one of them.
        """
        names = target.split(",")
        nodes = [node["id"] for node in self._monitor.frame["nodes"] if node["id"] in names or node["zone"] == target]
        if any(self._cluster.find_by_port(self._get_port(node)) is None for node in nodes):
            raise ActionError("this node was not started by the lab")
        return nodes

    def _get_port(self, node: str) -> int:
        """Return the client port of the node with ID `node`."""
        return self._monitor.get_address(node)[1]

    # Processes --------------------------------------------------------------------------------------------------------

    async def kill(self, node: str) -> str:
        """Kill `node`, a node ID or a zone, with SIGKILL, and return the equivalent shell commands."""
        killed = self.list_faults()["killed"]
        nodes = [member for member in self._find_nodes(node) if member not in killed]
        return "\n".join([await self._cluster.kill(self._get_port(member)) for member in nodes])

    async def pause(self, node: str) -> str:
        """Suspend `node` with SIGSTOP."""
        killed = self.list_faults()["killed"]
        ports = [self._get_port(member) for member in self._find_nodes(node) if member not in killed]
        return "\n".join([await self._cluster.pause(port) for port in ports])

    async def restart(self, node: str) -> str:
        """Restart `node`, killing it first if it is running."""
        await self._cluster.refresh_nodes()
        return f"{await self.kill(node)}\n{await self.start(node)}".strip()

    async def start(self, node: str) -> str:
        """Resume `node` if it is paused, and restart it if it is dead."""
        return await self._bring_back(self._find_nodes(node))

    async def _bring_back(self, nodes: Sequence[str]) -> str:
        """Restart the killed `nodes`, resume the paused ones and reconfigure them. Return the equivalent shell commands."""
        await self._cluster.refresh_nodes()  # Notices a node that was killed from outside the lab.
        faults = self.list_faults()
        commands = {}
        for node in nodes:
            if node in faults["killed"]:
                options = format_arguments(self._get_settings())
                commands[node] = await self._cluster.restart(self._get_port(node), options)
            elif node in faults["paused"]:
                commands[node] = await self._cluster.resume(self._get_port(node))
        for node in commands:
            await self._configure_started_node(self._monitor.get_address(node), node)
        return "\n".join(commands.values())

    async def start_new_node(self, zone: str) -> tuple[Address, str]:
        """Start a node in `zone` that is not yet a member of the cluster. Return its address and the shell command."""
        command = await self._cluster.add_node(zone)
        added = self._cluster.nodes[-1]
        await self._configure_started_node(added.address, added.id)
        return added.address, f"{command} &"

    async def _configure_started_node(self, address: Address, node: str) -> None:
        """Wait until the node at `address` responds, and then send it all the lab's settings and injected faults.

        `node` is its ID.

        Raises: NoReplyError if it does not respond in time.
        """
        deadline_s = time.monotonic() + _START_TIMEOUT_S
        while True:
            try:
                async with self._lock:
                    await self._update_node(address, node)
                return
            except (NoReplyError, NodeReplyError) as error:
                is_starting = isinstance(error, NoReplyError) or str(error).startswith("LOADING")
                if not is_starting or time.monotonic() > deadline_s:
                    raise
                await asyncio.sleep(0.05)

    # The network ------------------------------------------------------------------------------------------------------

    async def partition(self, node: str, clients: str = "off") -> str:
        """Partition `node` from all other nodes and, if `clients` is "on", from its clients."""
        self.faults.partition(self._find_nodes(node), clients=clients == "on")
        return await self.update_running_nodes()

    async def lag(self, node: str, ms: str = "") -> str:
        """Make the replica `node` apply its primary's writes `ms` milliseconds late, or not at all. Its link stays up."""
        self.faults.lag(self._find_replicas(node), parse_delay_ms(ms, MAX_LAG_MS) if ms else None)
        return await self.update_running_nodes()

    async def cut_link(self, node: str) -> str:
        """Partition the replica `node` from only its primary."""
        for replica, primary in self._find_replicas(node).items():
            self.faults.cut_link(replica, primary)
        return await self.update_running_nodes()

    def _find_replicas(self, target: str) -> dict[str, str]:
        """Map the ID of each replica that `target`, a node ID or a zone, names to its primary's ID. Skip killed nodes.

        Raises: ActionError if there is no such replica.
        """
        members = self._monitor.sample.nodes
        killed = self.list_faults()["killed"]
        primaries = {node: members[node].entry.primary for node in self._find_nodes(target) if node not in killed}
        if replicas := {node: str(primary) for node, primary in primaries.items() if primary is not None}:
            return replicas
        raise ActionError("this node is not a replica that is running. Select one.")

    async def slow(self, node: str, ms: str = "100") -> str:
        """Delay everything that `node` receives by `ms` milliseconds."""
        return await self._set_slowness(node, ms, clients=True)

    async def slow_link(self, node: str, ms: str = "100") -> str:
        """Delay what `node` receives from other nodes by `ms` milliseconds."""
        return await self._set_slowness(node, ms, clients=False)

    async def _set_slowness(self, target: str, ms: str, *, clients: bool) -> str:
        """Set the injected latency of `target`, a node ID or a zone, to `ms`. Return the equivalent shell commands.

        Input from other nodes is always delayed, and input from clients only if `clients` is true.

        Raises: ActionError if `ms` is out of range.
        """
        delay_ms = parse_delay_ms(ms, MAX_SLOW_MS)
        self.faults.slow(self._find_nodes(target), delay_ms, clients=clients)
        return await self.update_running_nodes()

    async def heal(self) -> str:
        """End all network faults, resume the paused nodes and restart the dead ones."""
        self.faults.heal()
        await self._cluster.refresh_nodes()
        commands = await self.update_running_nodes()
        return f"{commands}\n{await self._bring_back(list(self._monitor.sample.nodes))}".strip()

    # Switches ---------------------------------------------------------------------------------------------------------

    async def switch_sync(self, state: str) -> str:
        """Turn synchronous replication "on" or "off" on all nodes."""
        self.is_synchronous = state == "on"
        return await self.update_running_nodes()

    async def switch_full_coverage(self, state: str) -> str:
        """Turn `cluster-require-full-coverage` "on" or "off" on all nodes."""
        self.requires_full_coverage = state == "on"
        return await self.update_running_nodes()

    async def set_memory_limit(self, maxmemory: int, policy: str) -> str:
        """Set `maxmemory`, in bytes, and `maxmemory-policy` on all nodes, also on those that start later.

        Raises: ActionError if a node fails.
        """
        self._memory_settings = {"maxmemory": str(maxmemory), "maxmemory-policy": policy}
        try:
            return await self.update_running_nodes()
        except (NoReplyError, NodeReplyError) as error:
            raise ActionError(f"Cannot set maxmemory: {error}") from None

    def _get_settings(self) -> dict[str, str]:
        """Return the node settings that the lab controls: synchronous replication, full coverage and any memory limit."""
        settings = {}
        if self._cluster.server.is_hashslot:
            settings = {name: value if self.is_synchronous else "no" for name, value in SYNC_SETTINGS.items()}
        return settings | {FULL_COVERAGE: "yes" if self.requires_full_coverage else "no", **self._memory_settings}

    # Sending the state to the nodes -----------------------------------------------------------------------------------

    def _build_requests(self, node: str) -> list[tuple[str, ...]]:
        """Return the requests that give the node with ID `node` the current settings and its faults."""
        settings = [("CONFIG", "SET", name, value) for name, value in self._get_settings().items()]
        faults = self.faults.build_requests(node, self._monitor.sample.nodes) if self._cluster.server.is_hashslot else []
        return [*settings, *faults]

    async def _update_node(self, address: Address, node: str) -> list[str]:
        """Send the settings and faults that have not been applied yet to the node at `address`, whose ID is `node`.

        Returns the equivalent shell commands.

        Raises: NoReplyError or NodeReplyError if that fails.
        """
        with self.faults.track_requests(node, self._build_requests(node)) as missing:
            replies = await self._send_requests(address, missing) if missing else []
            for reply in replies:
                if isinstance(reply, NodeReplyError):
                    raise reply
        return [format_command("hashslot", "cli", "-p", address[1], *request) for request in missing]

    async def _send_requests(self, address: Address, requests: Sequence[tuple[str, ...]]) -> list[object]:
        """Send the idempotent `requests`, and once more if that fails, because the node may have closed the connection.

        Raises: NoReplyError if the second attempt fails too.
        """
        pool = self._connections if self._cluster.find_by_port(address[1]) else self._guest_connections
        with suppress(NoReplyError):
            return await pool.get_connection(address).execute_all(requests, _REQUEST_TIMEOUT_S)
        return await pool.get_connection(address).execute_all(requests, _REQUEST_TIMEOUT_S)

    async def update_running_nodes(self) -> str:
        """Send the lab's current settings and faults to all running nodes. Return the equivalent shell commands.

        Killed and paused nodes get them when they are brought back.

        Raises: NoReplyError or NodeReplyError if a node fails, after all others have been updated. A dead node is ignored.
        """
        async with self._lock:
            faults = self.list_faults()
            members = self._monitor.sample.nodes
            nodes = [node for node in members if node not in (*faults["killed"], *faults["paused"])]
            updates = [self._update_node(self._monitor.get_address(node), node) for node in nodes]
            results = await asyncio.gather(*updates, return_exceptions=True)
        commands: list[str] = []
        for node, result in zip(nodes, results, strict=True):
            if not isinstance(result, BaseException):
                commands += result
            elif members[node].is_responding or not isinstance(result, NotConnectedError):
                raise result
        return "\n".join(commands)


def parse_delay_ms(text: str, limit_ms: int) -> int:
    """Parse the delay of a slow or lagging node, such as "200ms" or "1s". A bare number is in milliseconds.

    Raises: ActionError unless it is a whole number of milliseconds from 1 to `limit_ms`.
    """
    with suppress(ValueError):
        delay_ms = parse_duration(text, "ms")
        if 1 <= delay_ms <= limit_ms and delay_ms == int(delay_ms):
            return int(delay_ms)
    raise ActionError(f"the delay must be a whole number of milliseconds from 1 to {limit_ms:,}")
