"""The actions that the lab can perform on a cluster. Performs I/O: sockets and subprocesses.

Each action returns the equivalent shell command, which the page displays. Actions that `hashslot cluster` supports run
it as a subprocess.
"""

from __future__ import annotations

import asyncio
import inspect
import shlex
import time
from collections.abc import Awaitable, Callable, Mapping

from hashslot.admin.options import AUTH_VARIABLES, to_command_line_args
from hashslot.cli.local_cluster import LocalCluster, LocalClusterError
from hashslot.client.asynchronous import AsyncConnectionPool, NoReplyError
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address, NodeReplyError, Request
from hashslot.cluster.slots import hash_tag, key_slot
from hashslot.lab.auto_balance import BalancerSwitch
from hashslot.lab.load import LoadGenerator, parse_load
from hashslot.lab.metrics import Frame
from hashslot.lab.monitor import ClusterMonitor
from hashslot.node.runtime.subprocesses import build_hashslot_command
from hashslot.testing.options import SYNC_SETTINGS, format_arguments

_REQUEST_TIMEOUT_S = 5.0
_START_TIMEOUT_S = 30.0
_OWNED_ONLY_ACTIONS = ("kill", "pause", "start", "cut", "lag", "heal", "add", "sync")
_VERBS = {"cut": "partition", "lag": "cut link", "failover": "promote", "add": "add node", "balance": "balancing"}
"""The timeline's words for the actions whose names do not explain them."""


class ActionError(Exception):
    """An action is not allowed or has failed. The message is one line for the user."""


class LabActions:
    """Runs lab actions by name, and remembers the faults that they have injected.

    Attributes:
        is_synchronous: The position of the switch for synchronous replication.
    """

    def __init__(
        self, monitor: ClusterMonitor, generator: LoadGenerator, balancer: BalancerSwitch, access: ConnectOptions,
        nodes: LocalCluster | None, *, may_change: bool, is_synchronous: bool,
    ) -> None:  # fmt: skip
        """Set up the actions on the cluster that `monitor` observes. `access` holds the credentials.

        `nodes` is the cluster that the lab started, or None for an existing cluster, whose topology can be changed only
        if `may_change`. `is_synchronous` is the mode in which `nodes` were started.
        """
        self._monitor = monitor
        self._load_generator = generator
        self._balancer = balancer
        self._access = access
        self._nodes = nodes
        self._may_change = may_change
        self.is_synchronous = is_synchronous
        self._has_load = generator.load.rate > 0
        """True if the user passed `--load`. The load can then be changed even on a read-only cluster."""
        self._connections = AsyncConnectionPool(access)
        self._partitioned: set[str] = set()
        """IDs of the nodes that are partitioned from all others."""
        self._cut_links: set[frozenset[str]] = set()
        """Pairs of node IDs that are partitioned from each other."""
        self._actions: dict[str, Callable[..., Awaitable[str]]] = {
            "kill": self._kill, "pause": self._pause, "start": self._start, "cut": self._partition, "lag": self._cut_link,
            "heal": self._heal, "add": self._add_node, "remove": self._remove_node, "rebalance": self._rebalance,
            "move": self._move_slots, "failover": self._failover, "load": self._change_load, "sync": self._switch_sync,
            "balance": self._switch_balancer,
        }  # fmt: skip

    @property
    def available(self) -> list[str]:
        """The names of the actions that are allowed on this cluster."""
        if self._nodes is not None:
            return list(self._actions)
        if self._may_change:
            return [name for name in self._actions if name not in _OWNED_ONLY_ACTIONS]
        return ["load"] if self._has_load else []

    def describe(self) -> Frame:
        """Return the frame's "faults" and "switches" fields."""
        return {"faults": self.list_faults(), "switches": {"sync": self.is_synchronous, "balance": self._balancer.is_on}}

    def list_faults(self) -> Frame:
        """Return the IDs of the "killed", "paused" and "partitioned" nodes, and the pairs of IDs in "cut_links"."""
        members, nodes = self._monitor.sample.nodes, self._nodes
        processes = {node: nodes and nodes.find_by_port(item.entry.port) for node, item in members.items()}
        return {
            "killed": [node for node, process in processes.items() if process and not process.pid],
            "paused": [node for node, process in processes.items() if nodes and process and process.port in nodes.paused],
            "partitioned": [node for node in members if node in self._partitioned],
            "cut_links": sorted(sorted(pair) for pair in self._cut_links if pair <= members.keys()),
        }

    async def perform(self, action: str, arguments: Mapping[str, str], actor: str = "user action") -> str:
        """Run the action named `action`, such as "kill", with `arguments`, and return the equivalent shell command.

        The action is logged in the name of `actor` before it runs, so that it precedes its effects in the timeline.

        Raises: ActionError if the action is unknown, not allowed, given invalid arguments, or fails.
        """
        if action not in self.available:
            reason = "the lab was started without --allow-changes" if action in self._actions else "unknown action"
            if action in _OWNED_ONLY_ACTIONS:
                reason = "this works only in a cluster that the lab started"
            raise ActionError(f"{action}: {reason}")
        self._monitor.add_event("done", f"{actor}: {self._describe_action(action, arguments)}")
        try:
            return await self._actions[action](**arguments)
        except (ActionError, LocalClusterError, NoReplyError, NodeReplyError, KeyError) as error:
            reason = "the node has left the cluster" if isinstance(error, KeyError) else str(error)
            message = f"{_VERBS.get(action, action)} failed: {reason}"
            self._monitor.add_event("error", message)
            raise ActionError(message) from None

    def _describe_action(self, action: str, arguments: Mapping[str, str]) -> str:
        """Check the `arguments` of `action`, and return both as text for the timeline.

        Raises: ActionError if the arguments are invalid.
        """
        try:
            inspect.signature(self._actions[action]).bind(**arguments)
            if "load" in arguments:
                return f"load {parse_load(arguments['load'])}"
        except (TypeError, ValueError) as error:
            raise ActionError(f"{action}: {error}") from None
        if "node" in arguments and arguments["node"] not in self._monitor.sample.nodes:
            raise ActionError(f"{action}: the cluster has no node with the ID {arguments['node']!r}")
        if arguments.get("state", "on") not in ("on", "off"):
            raise ActionError(f"{action}: the state must be 'on' or 'off'")
        verb = _VERBS.get(action, action)
        if action == "start":
            verb = "resume" if arguments["node"] in self.list_faults()["paused"] else "restart"
        return " ".join([verb, *map(self._format_argument, arguments.values())])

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
        """Resume the node with ID `node` if it is paused, otherwise restart it. Return the equivalent shell command.

        The node is then given the replication mode and the partitions, which it has forgotten or may have missed.
        """
        nodes, port = self._find_owned_node(node)
        if port in nodes.paused:
            command = await nodes.send_command("continue", port)
        else:
            await nodes.send_command("status")  # Notices a node that was killed from outside the lab.
            command = await nodes.send_command("start", port, format_arguments(self._get_sync_settings()))
        await self._configure_started_node(self._monitor.get_address(node), self._build_cut_request(node))
        return command

    async def _configure_started_node(self, address: Address, *requests: Request) -> None:
        """Wait until the node at `address` responds, set its replication mode, and send it `requests`.

        Raises: NoReplyError if it does not respond in time.
        """
        deadline_s = time.monotonic() + _START_TIMEOUT_S
        while True:
            try:
                connection = self._connections.get_connection(address)
                await connection.execute_all([self._build_sync_request(), *requests], _REQUEST_TIMEOUT_S)
                return
            except NoReplyError:
                if time.monotonic() > deadline_s:
                    raise
                await asyncio.sleep(0.05)

    async def _partition(self, node: str) -> str:
        """Partition the node with ID `node` from all others, and return the equivalent shell commands."""
        self._partitioned.add(node)
        return await self._send_to_running_nodes(self._build_cut_request)

    async def _cut_link(self, node: str) -> str:
        """Partition the replica with ID `node` from only its primary, and return the equivalent shell commands.

        Raises: ActionError if the node is not a replica.
        """
        primary = self._monitor.sample.nodes[node].entry.primary
        if primary is None:
            raise ActionError("this node is not a replica. Select a replica to cut the link to its primary.")
        pair = frozenset((node, primary))
        self._cut_links.add(pair)
        return await self._send_to_running_nodes(lambda member: self._build_cut_request(member) if member in pair else ())

    async def _heal(self) -> str:
        """Remove all partitions, and return the equivalent shell commands. Killed and paused nodes stay as they are."""
        self._partitioned.clear()
        self._cut_links.clear()
        return await self._send_to_running_nodes(self._build_cut_request)

    def _build_cut_request(self, node: str) -> Request:
        """Return the REHEARSE request that lists the peers which the node with ID `node` must not reach."""
        unreachable = [
            other
            for other in self._monitor.sample.nodes
            if other != node and (self._partitioned & {node, other} or frozenset((node, other)) in self._cut_links)
        ]
        return ("REHEARSE", "CUT", "BUS", *unreachable)

    async def _switch_sync(self, state: str) -> str:
        """Turn synchronous replication "on" or "off" on all nodes, and return the equivalent shell commands."""
        self.is_synchronous = state == "on"
        return await self._send_to_running_nodes(lambda _: self._build_sync_request())

    def _get_sync_settings(self) -> dict[str, str]:
        """Return the node settings for the current position of the switch for synchronous replication."""
        return {name: value if self.is_synchronous else "no" for name, value in SYNC_SETTINGS.items()}

    def _build_sync_request(self) -> Request:
        """Return the CONFIG SET request that applies the current replication mode."""
        return ("CONFIG", "SET", *(argument for setting in self._get_sync_settings().items() for argument in setting))

    async def _send_to_running_nodes(self, build_request: Callable[[str], Request]) -> str:
        """Send `build_request(node_id)`, unless it is empty, to each running node. Return the redis-cli commands.

        A node that is down catches up when it is started.

        Raises: NoReplyError or NodeReplyError if a node that is up fails, after all others have been sent their request.
        """
        faults, members = self.list_faults(), self._monitor.sample.nodes
        requests = {
            node: request
            for node in members
            if node not in (*faults["killed"], *faults["paused"]) and (request := build_request(node))
        }
        sending = [
            self._connections.get_connection(self._monitor.get_address(node)).execute([request], _REQUEST_TIMEOUT_S)
            for node, request in requests.items()
        ]
        for node, result in zip(requests, await asyncio.gather(*sending, return_exceptions=True), strict=True):
            if isinstance(result, BaseException) and members[node].is_responding:
                raise result
        return "\n".join(f"redis-cli -p {members[node].entry.port} {' '.join(args)}" for node, args in requests.items())

    async def fetch_node_timeout_s(self) -> float:
        """Return the `cluster-node-timeout` of a responding primary, in seconds.

        Raises: ActionError if it cannot be read.
        """
        connection = self._connections.get_connection(self._monitor.get_address(self._find_entry_id()))
        try:
            _, timeout_ms = await connection.execute([("CONFIG", "GET", "cluster-node-timeout")], _REQUEST_TIMEOUT_S)
        except (NoReplyError, NodeReplyError) as error:
            raise ActionError(f"Cannot read cluster-node-timeout: {error}") from None
        return int(timeout_ms) / 1000

    async def _add_node(self) -> str:
        """Start a new node, add it to the cluster as an empty primary, and return the equivalent shell commands."""
        assert self._nodes is not None
        start_command = await self._nodes.send_command("add")
        new_node = self._nodes.newest
        await self._configure_started_node((new_node.host, new_node.port))
        add_command = await self._run_admin_command("add-node", f"{new_node.host}:{new_node.port}", self._find_entry_node())
        return f"{start_command} &\n{add_command}"

    # Actions delegated to `hashslot cluster` --------------------------------------------------------------------------

    def _find_entry_id(self, excluded_id: str = "") -> str:
        """Return the ID of a responding primary other than `excluded_id`, preferring one that is not partitioned.

        Raises: ActionError if there is none.
        """
        primaries = [
            node
            for node, node_sample in self._monitor.sample.nodes.items()
            if node_sample.is_responding and node_sample.entry.is_primary and node != excluded_id
        ]
        if not primaries:
            raise ActionError("no primary is responding")
        return min(primaries, key=lambda node: node in self._partitioned)

    def _find_entry_node(self, excluded_id: str = "") -> str:
        """Return the `host:port` of the node that `_find_entry_id` chooses."""
        return self._get_node_name(self._find_entry_id(excluded_id))

    async def _switch_balancer(self, state: str) -> str:
        """Turn automatic balancing "on" or "off", and return the equivalent shell command."""
        if state == "on":
            return self._balancer.turn_on(self._monitor.get_address(self._find_entry_id()))
        await self._balancer.turn_off()
        return "# Ctrl-C stops hashslot cluster rebalance --watch"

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
        environment |= dict.fromkeys(AUTH_VARIABLES, self._access.password)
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
