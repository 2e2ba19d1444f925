"""The actions that the lab can perform on a cluster. Performs I/O: sockets.

Each action returns the equivalent shell command, which the page displays. Actions that `hashslot cluster` supports call
the same operations.
"""

import inspect
from annotationlib import Format
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from functools import partial
from statistics import mode

from hashslot.admin.members.failover import run_failover
from hashslot.admin.members.membership_commands import run_del_node, run_forget
from hashslot.admin.members.shard_commands import run_add_shard
from hashslot.admin.moves.resharding import parse_slot_list, run_rebalance, run_reshard
from hashslot.admin.moves.slot_mover import MoveOptions
from hashslot.admin.options import to_command_line_args
from hashslot.admin.reporter import Reporter
from hashslot.client.asynchronous import AsyncConnection, AsyncConnectionPool, NoReplyError
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import NodeReplyError
from hashslot.cluster.slots import hash_tag, key_slot
from hashslot.formats.host_port import HostPort
from hashslot.formats.units import has_time_unit
from hashslot.health.zones import choose_zones_for_shard
from hashslot.lab.auto_balance import BalancerSwitch
from hashslot.lab.load import LoadGenerator
from hashslot.lab.load_spec import InvalidLoadError, parse_load
from hashslot.lab.metrics import Frame
from hashslot.lab.monitor import ClusterMonitor
from hashslot.lab.operations import run_operation
from hashslot.lab.own_nodes import ActionError, OwnNodes
from hashslot.local.remote_control.fault_table import FAULTS
from hashslot.local.remote_control.faults import InjectedFaults
from hashslot.local.remote_control.messages import NotStarted
from hashslot.node.text.terminal import format_command
from hashslot.placement.moves import MoveError

_REQUEST_TIMEOUT_S = 5.0
_FAULT_ACTIONS = [name for name in FAULTS if name != "drop-connections"]  # That would drop the lab's own polls too.
"""The actions whose argument `node` may also name an availability zone, or several nodes with commas."""
_OWNED_ONLY_ACTIONS = (*_FAULT_ACTIONS, "heal", "sync", "full-coverage", "add", "add-shard")
ACTIONS = (*_OWNED_ONLY_ACTIONS, "remove", "rebalance", "move-slot", "failover", "load", "balance")
_VERBS = {"add": "add node", "balance": "balancing"}
"""The timeline's words for the actions whose names do not explain them."""


class LabActions:
    """Runs lab actions by name.

    Attributes:
        own_nodes: The nodes that the lab started, or None on an existing cluster.
    """

    def __init__(
        self, monitor: ClusterMonitor, generator: LoadGenerator, balancer: BalancerSwitch, access: ConnectOptions,
        own_nodes: OwnNodes | None, *, may_change: bool,
    ) -> None:  # fmt: skip
        """Create the actions, such as kill or rebalance, that the lab's user can run on the cluster of `monitor`.

        `access` holds the credentials. `own_nodes` is None if the lab did not start the cluster, whose topology can then be
        changed only if `may_change` is true.
        """
        self._monitor = monitor
        self._load_generator = generator
        self._load_sources = generator.load.sources
        """The files that were named on the command line. The page must not make the lab read or run any other."""
        self._balancer = balancer
        self._access = access
        self.own_nodes = own_nodes
        self._activities: list[str] = []
        """The long steps that are in progress, as text."""
        self._actions: dict[str, Callable[..., Awaitable[str]]] = {}
        """The actions that are allowed on this cluster."""
        if own_nodes is not None:
            self._actions |= {name: partial(own_nodes.inject, name) for name in _FAULT_ACTIONS}
            self._actions |= {
                "heal": own_nodes.heal, "sync": own_nodes.switch_sync, "full-coverage": own_nodes.switch_full_coverage,
                "add": self._add_node, "add-shard": self._add_shard,
            }  # fmt: skip
        if own_nodes is not None or may_change:
            self._actions |= {
                "remove": self._remove_node, "rebalance": self._rebalance, "move-slot": self._move_slots,
                "failover": self._failover, "balance": self._switch_balancer,
            }  # fmt: skip
        if self._actions or generator.load.rate > 0:  # After `--load`, it can be changed even on a read-only cluster.
            self._actions["load"] = self._change_load

    @property
    def available(self) -> list[str]:
        """The names of the actions that are allowed on this cluster."""
        return list(self._actions)

    def describe(self) -> Frame:
        """Return the active faults, the on/off switches and the running action, as fields of the lab's cluster snapshot."""
        nodes = self.own_nodes
        return {
            "faults": nodes.list_faults() if nodes else {"killed": [], "paused": [], **InjectedFaults().describe(())},
            "switches": {
                "sync": nodes is not None and nodes.is_synchronous,
                "balance": self._balancer.is_on,
                **({"full-coverage": nodes.requires_full_coverage} if nodes else {}),
            },
            "activity": self._activities[-1] if self._activities else "",
        }

    async def perform(self, action: str, arguments: Mapping[str, str], actor: str = "user action") -> str:
        """Run the action named `action`, such as "kill", with `arguments`, and return the equivalent shell command.

        The action is logged in the name of `actor` before it runs, so that it precedes its effects in the timeline.

        Raises: ActionError if the action is unknown, not allowed, given invalid arguments, or fails.
        """
        if action not in self._actions:
            reason = "the lab was started without --allow-changes" if action in ACTIONS else "unknown action"
            if action in _OWNED_ONLY_ACTIONS:
                reason = "this works only in a cluster that the lab started"
            raise ActionError(f"{action}: {reason}")
        description = self._describe_action(action, arguments)
        self._monitor.add_event("done", f"{actor}: {description}")
        try:
            with self._show_activity(f"In progress: {description}"):
                if self.own_nodes is not None:
                    await self.own_nodes.refresh()
                return await self._actions[action](**arguments)
        except (ActionError, InvalidLoadError, MoveError, NotStarted, NoReplyError, NodeReplyError, KeyError) as error:
            reason = "the node has left the cluster" if isinstance(error, KeyError) else str(error)
            message = f"{_get_verb(action)} failed: {reason}"
            self._monitor.add_event("error", message)
            raise ActionError(message) from None

    @contextmanager
    def _show_activity(self, text: str) -> Iterator[None]:
        """Show `text` to the lab's viewers as the running action, until the context ends."""
        self._activities.append(text)
        try:
            yield
        finally:
            self._activities.remove(text)

    def _describe_action(self, action: str, arguments: Mapping[str, str]) -> str:
        """Check the `arguments` of `action`, and return both as text for the timeline.

        Raises: ActionError if the arguments are invalid.
        """
        try:
            inspect.signature(self._actions[action], annotation_format=Format.STRING).bind(**arguments)
            if "load" in arguments:
                return f"load {parse_load(arguments['load'])}"
        except (TypeError, ValueError) as error:
            raise ActionError(f"{action}: {error}") from None
        zones = {node["zone"] for node in self._monitor.frame["nodes"]} - {""} if action in _FAULT_ACTIONS else set()
        if "node" in arguments and arguments["node"] not in zones:
            for node in arguments["node"].split(",") if action in _FAULT_ACTIONS else [arguments["node"]]:
                if node not in self._monitor.sample.nodes:
                    raise ActionError(f"{action}: the cluster has no node with the ID {node!r}")
        for name, option in (("ms", "by"), ("clients", "clients")):
            if name in arguments and option not in FAULTS[action].options:
                raise ActionError(f"{action}: got an unexpected argument {name!r}")
        for name in ("state", "clients"):
            if arguments.get(name, "on") not in ("on", "off"):
                raise ActionError(f"{action}: the argument {name!r} must be 'on' or 'off'")
        verb = _get_verb(action)
        if action == "start":
            verb = "restart" if arguments["node"].split(",")[0] in self.describe()["faults"]["killed"] else "resume"
        return " ".join(filter(None, [verb, *(self._format_argument(*item) for item in arguments.items())]))

    def _format_argument(self, name: str, value: str) -> str:
        """Return the argument `name` with `value` as text for the timeline. A node's ID becomes its `host:port`."""
        if name == "clients":
            return "from nodes and clients" if value == "on" else ""
        if name == "ms":
            return f"by {value}" if has_time_unit(value) else f"by {value} ms"
        nodes = self._monitor.sample.nodes
        return ",".join(nodes[part].name if part in nodes else part for part in value.split(","))

    async def fetch_node_timeout_s(self) -> float:
        """Return the `cluster-node-timeout` of a responding primary, in seconds.

        Raises: ActionError if it cannot be read.
        """
        address = self._monitor.get_address(self._find_entry_id())
        try:
            with closing(AsyncConnection(address, self._access, is_admin=True)) as connection:
                _, timeout_ms = await connection.execute([("CONFIG", "GET", "cluster-node-timeout")], _REQUEST_TIMEOUT_S)
        except (NoReplyError, NodeReplyError) as error:
            raise ActionError(f"Cannot read cluster-node-timeout: {error}") from None
        return int(timeout_ms) / 1000

    # The operations of `hashslot cluster` -----------------------------------------------------------------------------

    async def _add_node(self) -> str:
        """Start a new node, add it to the cluster as an empty primary, and return the equivalent shell commands."""
        return await self.add_nodes(1)

    async def _add_shard(self) -> str:
        """Add an empty primary with as many replicas as most shards have, but at least one. Return the shell commands."""
        return await self.add_nodes(max(2, mode(len(shard["nodes"]) for shard in self._monitor.frame["shards"])))

    async def add_nodes(self, count: int) -> str:
        """Start `count` nodes in different zones, and add them as a primary and its replicas. Return the shell commands.

        Raises: ActionError if slots are unserved, in which case `add-shard` would refuse the nodes after they have started.
        """
        assert self.own_nodes is not None
        frame = self._monitor.frame
        if frame["unserved"]:
            raise ActionError("some slots are unserved. Heal the cluster first.")
        zones = {node["id"]: node["zone"] for node in frame["nodes"]}
        commands: list[str] = []
        addresses: list[HostPort] = []
        for zone in choose_zones_for_shard([[zones[node] for node in shard["nodes"]] for shard in frame["shards"]], count):
            added, command = await self.own_nodes.cluster.add_node(zone)
            commands.append(command)
            addresses.append(HostPort(*added.address))
        entry = self.find_entry_node()
        with self._show_activity(f"Joining the cluster: {', '.join(map(str, addresses))}"):
            await self.operate(partial(run_add_shard, entry, addresses, self._access, MoveOptions(), slots=0))
        commands.append(self._format_command("add-shard", entry, *addresses, "--slots", "0"))
        self._monitor.add_event(
            "hint", f"{addresses[0]} has no slots yet. Even out the slots, or turn on automatic balancing."
        )
        return "\n".join(commands)

    def _find_entry_id(self, *excluded_ids: str) -> str:
        """Return the ID of a responding primary other than `excluded_ids`, preferring one that is not partitioned.

        Raises: ActionError if there is none.
        """
        primaries = [
            node
            for node, node_sample in self._monitor.sample.nodes.items()
            if node_sample.is_reachable and node_sample.entry.is_primary and node not in excluded_ids
        ]
        if not primaries:
            raise ActionError("no primary is responding")
        partitioned = self.describe()["faults"]["partitioned"]
        return min(primaries, key=lambda node: node in partitioned)

    def find_entry_node(self, *excluded_ids: str) -> HostPort:
        """Return the address of a responding primary other than `excluded_ids`, preferably an unpartitioned one.

        Raises: ActionError if there is none.
        """
        return HostPort(*self._monitor.get_address(self._find_entry_id(*excluded_ids)))

    async def _switch_balancer(self, state: str) -> str:
        """Turn automatic balancing "on" or "off", and return the equivalent shell command."""
        if state == "on":
            return self._balancer.turn_on(self._monitor.get_address(self._find_entry_id()))
        await self._balancer.turn_off()
        return "# Ctrl-C stops hashslot cluster rebalance --watch"

    async def _remove_node(self, node: str) -> str:
        """Move all slots off the node with ID `node`, remove it and end its process. Return the shell commands.

        A dead node is only forgotten by the others.
        """
        name = self._get_node_name(node)
        replicas = [each.name for each in self._monitor.sample.nodes.values() if each.entry.primary == node]
        entry = self.find_entry_node(node)
        faults = self.describe()["faults"]
        is_slow = node not in faults["killed"] and any(slow_node == node for slow_node, *_ in faults["slow"])
        if self._monitor.sample.nodes[node].is_reachable or is_slow:
            await self.operate(partial(run_del_node, entry, self._access, name, MoveOptions(), evacuate=True))
            commands = [self._format_command("del-node", entry, name, "--evacuate")]
        else:
            await self.operate(partial(run_forget, entry, self._access, node))
            commands = [self._format_command("forget", entry, node)]
        for replica in replicas:
            self._monitor.add_event("hint", f"{replica} was a replica of {name}, and stays in the cluster in another shard.")
        if self.own_nodes is not None:
            commands += await self.own_nodes.cluster.remove_node(node)
        return "\n".join(commands)

    async def _rebalance(self) -> str:
        """Spread the slots evenly over all primaries, empty ones included. Return the equivalent shell command."""
        entry = self.find_entry_node()
        await self.operate(partial(run_rebalance, entry, self._access, MoveOptions()))
        return self._format_command("rebalance", entry, "--use-empty-primaries", "--threshold", "0")

    async def _move_slots(self, slots: str, node: str) -> str:
        """Migrate the ranges in `slots` (such as "0-99,200") to the node with ID `node`.

        Return the equivalent shell command.
        """
        entry, name = self.find_entry_node(), self._get_node_name(node)
        await self.operate(
            partial(run_reshard, entry, self._access, MoveOptions(), target=name, slots=parse_slot_list(slots))
        )
        return self._format_command("reshard", entry, "--to", name, "--ranges", slots)

    async def _failover(self, node: str) -> str:
        """Promote the replica with ID `node`, and return the equivalent shell command."""
        entry, name = self.find_entry_node(), self._get_node_name(node)
        await self.operate(partial(run_failover, entry, self._access, name))
        return self._format_command("failover", entry, name)

    def _get_node_name(self, node: str) -> str:
        """Return the `host:port` of the node with ID `node`."""
        return self._monitor.sample.nodes[node].name

    async def operate[ResultT](self, operation: Callable[[Reporter], ResultT]) -> ResultT:
        """Run `operation` with `run_operation`. The lab's own nodes stop when that is cancelled, so they need no wait."""
        return await run_operation(operation, is_disposable=self.own_nodes is not None)

    def _format_command(self, *args: object) -> str:
        """Return the shell command `hashslot cluster` with `args`, and with the lab's user and TLS options."""
        return format_command("hashslot", "cluster", *map(str, args), *to_command_line_args(self._access))

    async def _change_load(self, load: str) -> str:
        """Switch the generated traffic to `load`, such as "zipf:1.1,rate=500". Return the equivalent shell command.

        Raises: ActionError if it names a file that the command line did not, or InvalidLoadError if that is unreadable.
        """
        spec = parse_load(load)
        if not spec.sources <= self._load_sources:
            raise ActionError("a file can be named only on the command line. Start the lab with --load file=LOG.")
        entry = max(self._monitor.sample.nodes.values(), key=lambda node: node.is_reachable)  # All may be down.
        self._load_generator.set_load(spec, self._monitor.add_event)
        permission = ["--allow-changes"] if spec.sources else []
        return format_command("hashslot", "lab", entry.name, "--load", str(spec), *permission)


def _get_verb(action: str) -> str:
    """Return the text with which the lab's event timeline names `action`, such as "add shard"."""
    return _VERBS.get(action, action.replace("-", " "))


async def explain_key(key: str, monitor: ClusterMonitor, connections: AsyncConnectionPool) -> Mapping[str, object]:
    """Return a dict with the hash tag, slot and owner of `key`, and each node's answer to EXISTS for it.

    The answers, such as a MOVED error or "no reply", are under "told", keyed by node name.
    """
    raw = key.encode("utf-8", "replace")
    slot = key_slot(raw)
    tag = hash_tag(raw)
    replies = {}
    for node, node_sample in monitor.sample.nodes.items():
        if not node_sample.is_reachable:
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
