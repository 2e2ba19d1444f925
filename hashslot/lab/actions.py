"""The actions that the lab can perform on a cluster. Performs I/O: sockets and subprocesses.

Each action returns the equivalent shell command, which the page displays. Actions that `hashslot cluster` supports run
it as a subprocess.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from hashslot.admin.async_connections import AsyncConnectionPool, NodeReplyError, NoReplyError
from hashslot.admin.connection import ConnectOptions
from hashslot.admin.options import to_command_line_args
from hashslot.cli.local_cluster import LocalCluster, LocalClusterError
from hashslot.cluster.slots import hash_tag, key_slot
from hashslot.lab.load import InvalidLoadError, LoadGenerator, parse_load
from hashslot.lab.monitor import ClusterMonitor
from hashslot.node.runtime.subprocesses import build_hashslot_command

_REQUEST_TIMEOUT_S = 5.0


class ActionError(Exception):
    """An action is not allowed or has failed. The message is one line for the user."""


class LabActions:
    """Runs lab actions by name.

    `nodes` is the cluster that the lab started, or None if it is attached to an existing one. In that case `may_change`
    (`--allow-changes`) permits actions that change the topology.
    """

    def __init__(
        self,
        watcher: ClusterMonitor,
        client: LoadGenerator,
        access: ConnectOptions,
        nodes: LocalCluster | None,
        may_change: bool,
    ) -> None:
        """Set up the actions (kill, partition, move slots and so on) that the lab's user can run on the cluster.

        `watcher` supplies the cluster's state, `client` generates the load, and `access` holds the credentials. `nodes`
        is the cluster that the lab started, or None for an existing cluster, whose topology can be changed only if
        `may_change`.
        """
        self._monitor = watcher
        self._load_generator = client
        self._access = access
        self._nodes = nodes
        self._may_change = may_change
        self._has_load = client.load.rate > 0
        """True if the user passed `--load`. The load can then be changed even on a read-only cluster."""
        self._connections = AsyncConnectionPool(access)
        """Persistent connections: a node that is cut off from clients keeps serving the connection that cut it off."""
        self._partitioned: set[str] = set()
        """IDs of the partitioned nodes."""
        self._actions: dict[str, Callable[..., Awaitable[str]]] = {
            "kill": self._kill, "pause": self._pause, "start": self._start, "cut": self._partition, "heal": self._heal,
            "add": self._add_node, "remove": self._remove_node, "rebalance": self._rebalance, "move": self._move_slots,
            "failover": self._failover, "load": self._change_load,
        }  # fmt: skip
        self._owned_only_actions = ("kill", "pause", "start", "cut", "heal", "add")

    @property
    def available(self) -> list[str]:
        """The names of the actions that are allowed on this cluster."""
        if self._nodes is not None:
            return list(self._actions)
        if self._may_change:
            return [name for name in self._actions if name not in self._owned_only_actions]
        return ["load"] if self._has_load else []

    async def perform(self, action: str, **arguments: Any) -> str:
        """Run the lab action named `action` (such as "kill" or "rebalance") with `arguments`, and log it in the timeline.

        Returns the shell command that would do the same, for display.

        Raises: ActionError if the action is unknown, not allowed, given invalid arguments, or fails.
        """
        if action not in self.available:
            reason = "the lab was started without --allow-changes" if action in self._actions else "unknown action"
            if action in self._owned_only_actions:
                reason = "nodes can be killed, paused, partitioned or added only in a cluster that the lab started"
            raise ActionError(f"{action}: {reason}")
        # Format first: a removed node has no name afterwards.
        description = " ".join(map(self._format_argument, arguments.values()))
        try:
            command = await self._actions[action](**arguments)
        except (TypeError, KeyError, ValueError, InvalidLoadError) as error:
            raise ActionError(f"{action}: {error}") from None
        except (LocalClusterError, NoReplyError, NodeReplyError) as error:
            raise ActionError(f"{action} failed: {error}") from None
        if action == "load":
            description = str(self._load_generator.load)
        self._monitor.add_event("done", f"user action: {action} {description}".strip())
        return command

    def _format_argument(self, value: object) -> str:
        """Return the `host:port` of the node whose ID is `value`, or `value` as text if it is not a node ID."""
        node = self._monitor.sample.nodes.get(str(value))
        return node.name if node is not None else str(value)

    def close(self) -> None:
        """Close the connections to the nodes."""
        self._connections.close()

    # Actions on nodes that the lab started ----------------------------------------------------------------------------

    def _find_owned_node(self, node: str) -> tuple[LocalCluster, int]:
        """Return the `LocalCluster` that controls the process of the node with ID `node`, and that node's port.

        Raises: ActionError if the lab did not start that node.
        """
        assert self._nodes is not None
        port = self._monitor.get_address(node)[1]
        if self._nodes.find_by_port(port) is None:
            raise ActionError("this node was not started by the lab")
        return self._nodes, port

    async def _kill(self, node: str) -> str:
        """Kill the node with ID `node` (SIGKILL), and return the equivalent shell command."""
        nodes, port = self._find_owned_node(node)
        return await nodes.send_command("kill", port)

    async def _pause(self, node: str) -> str:
        """Suspend the node with ID `node` (SIGSTOP), and return the equivalent shell command."""
        nodes, port = self._find_owned_node(node)
        return await nodes.send_command("stop", port)

    async def _start(self, node: str) -> str:
        """Resume the node with ID `node` if it is paused, otherwise restart it. Return the equivalent shell command."""
        nodes, port = self._find_owned_node(node)
        if port in nodes.paused:
            return await nodes.send_command("continue", port)
        return await nodes.send_command("start", port)

    async def _partition(self, node: str) -> str:
        """Partition the node with ID `node` from all others, and return the equivalent shell commands."""
        self._partitioned.add(node)
        return await self._apply_partition()

    async def _heal(self) -> str:
        """Remove all partitions, and return the equivalent shell commands. Killed and paused nodes stay as they are."""
        self._partitioned.clear()
        return await self._apply_partition()

    async def _apply_partition(self) -> str:
        """Cut each node in `self._partitioned` off from all others on the cluster bus, and restore all other links.

        Sends each responding node REHEARSE CUT BUS with the peers that it must not reach. Returns the equivalent
        redis-cli commands.
        """
        sample, commands = self._monitor.sample, []
        for node, node_sample in sample.nodes.items():
            if node_sample.is_responding:
                blocked = [
                    other
                    for other in sample.nodes
                    if other != node and (other in self._partitioned or node in self._partitioned)
                ]
                args = ("REHEARSE", "CUT", "BUS", *blocked)
                await self._connections.get_connection(self._monitor.get_address(node)).execute([args], _REQUEST_TIMEOUT_S)
                commands.append(f"redis-cli -p {self._monitor.get_address(node)[1]} {' '.join(args)}")
        return "\n".join(commands)

    async def _add_node(self) -> str:
        """Start a new node, add it to the cluster as an empty primary, and return the equivalent shell commands."""
        assert self._nodes is not None
        start_command = await self._nodes.send_command("add")
        new_node = self._nodes.newest
        connection = self._connections.get_connection((new_node.host, new_node.port))
        for _ in range(100):
            try:
                await connection.execute([("PING",)], _REQUEST_TIMEOUT_S)
                break
            except NoReplyError:
                await asyncio.sleep(0.05)
        add_command = await self._run_admin_command("add-node", f"{new_node.host}:{new_node.port}", self._find_entry_node())
        return f"{start_command} &\n{add_command}"

    # Actions delegated to `hashslot cluster` --------------------------------------------------------------------------

    def _find_entry_node(self, excluded_id: str = "") -> str:
        """Return the `host:port` of a responding primary whose ID is not `excluded_id`.

        Raises: ActionError if there is none.
        """
        for node_id, node_sample in self._monitor.sample.nodes.items():
            if node_sample.is_responding and node_sample.entry.is_primary and node_id != excluded_id:
                return node_sample.name
        raise ActionError("no primary is responding")

    async def _remove_node(self, node: str) -> str:
        """Move all slots off the node with ID `node` and remove it. Return the equivalent shell command."""
        return await self._run_admin_command(
            "del-node", self._find_entry_node(node), self._get_node_name(node), "--evacuate"
        )

    async def _rebalance(self) -> str:
        """Spread the slots evenly over all primaries, empty ones included. Return the equivalent shell command."""
        return await self._run_admin_command(
            "rebalance", self._find_entry_node(), "--use-empty-primaries", "--threshold", "0"
        )

    async def _move_slots(self, slots: str, node: str) -> str:
        """Migrate the ranges in `slots` (such as "0-99,200") to the node with ID `node`.

        Return the equivalent shell command.
        """
        return await self._run_admin_command(
            "reshard", self._find_entry_node(), "--to", self._get_node_name(node), "--ranges", slots
        )

    async def _failover(self, node: str) -> str:
        """Promote the replica with ID `node`, and return the equivalent shell command."""
        return await self._run_admin_command("failover", self._find_entry_node(), self._get_node_name(node))

    def _get_node_name(self, node: str) -> str:
        """Return the `host:port` of the node with ID `node`."""
        return self._monitor.sample.nodes[node].name

    async def _run_admin_command(self, *args: str) -> str:
        """Run `hashslot cluster` with `args` in a subprocess, and return the command line for display.

        Raises: ActionError with the last line of stderr if the command fails.
        """
        args = (*args, *to_command_line_args(self._access))
        command, environment = build_hashslot_command(["cluster", *args, "--yes"])
        environment["HASHSLOT_AUTH"] = self._access.password
        process = await asyncio.create_subprocess_exec(
            *command, env=environment, stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
        )  # fmt: skip
        _, stderr = await process.communicate()
        if process.returncode:
            last_line = stderr.decode("utf-8", "replace").strip().rpartition("\n")[2]
            raise ActionError(last_line or f"hashslot cluster {args[0]} exited with status {process.returncode}")
        return shlex.join(["hashslot", "cluster", *args])

    async def _change_load(self, load: str) -> str:
        """Switch the generated traffic to `load`, such as "zipf:1.1,rate=500". Return the equivalent shell command."""
        self._load_generator.set_load(parse_load(load))
        return shlex.join(["hashslot", "lab", self._find_entry_node(), "--load", str(self._load_generator.load)])


async def explain_key(key: str, monitor: ClusterMonitor, connections: AsyncConnectionPool) -> Mapping[str, object]:
    """Return a dict with the hash tag, slot and owner of `key`, and each node's answer to EXISTS for it.

    The answers, such as a MOVED error or "no reply", are under "told", keyed by node name.
    """
    raw = key.encode("utf-8", "replace")
    slot = key_slot(raw)
    tag = hash_tag(raw)
    replies = {}
    for node, node_sample in monitor.sample.nodes.items():
        if not node_sample.is_responding:
            replies[node_sample.name] = "no reply"
            continue
        try:
            count = await connections.get_connection(monitor.get_address(node)).execute(
                [("EXISTS", raw)], _REQUEST_TIMEOUT_S
            )
            replies[node_sample.name] = "serves the slot (key exists)" if count else "serves the slot (no such key)"
        except NodeReplyError as error:
            replies[node_sample.name] = str(error)
        except NoReplyError:
            replies[node_sample.name] = "no reply"
    return {
        "key": key, "tag": "" if tag == raw else tag.decode("utf-8", "replace"), "slot": slot,
        "owner": monitor.sample.owners[slot], "told": replies,
    }  # fmt: skip
