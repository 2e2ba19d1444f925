"""What a user can have done to a cluster from the lab. Each returns the command line that does the same. I/O.

Whatever `hashslot cluster` can do is done by it, in a process of its own.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from hashslot.admin.connection import ConnectOptions
from hashslot.admin.options import to_command_line_args
from hashslot.cluster.slots import hash_tag, key_slot
from hashslot.lab.connections import LabConnectionPool, NodeReplyError, NoReplyError
from hashslot.lab.load import InvalidLoadError, LoadGenerator, parse_load
from hashslot.lab.local_cluster import LabCluster, LabStartError
from hashslot.lab.monitor import ClusterMonitor
from hashslot.node.runtime.process import build_hashslot_command

_REQUEST_TIMEOUT_S = 5.0


class ActionError(Exception):
    """It can not be done; the text is one line: why, and what to do."""


class LabActions:
    """The actions by name. nodes: those that the lab has started, None for a cluster that ran before."""

    def __init__(
        self,
        watcher: ClusterMonitor,
        client: LoadGenerator,
        access: ConnectOptions,
        nodes: LabCluster | None,
        may_change: bool,
    ) -> None:
        self._monitor = watcher
        self._load_generator = client
        self._access = access
        self._nodes = nodes
        self._may_change = may_change
        self._has_load = client.load.rate > 0
        """The user has asked for one: it may be changed in a cluster that is only looked at, too."""
        self._connections = LabConnectionPool(access)
        """A node that is cut off from its clients goes on serving the one that has cut it off."""
        self._partitioned: set[str] = set()
        """Ids of nodes that are cut off."""
        self._actions: dict[str, Callable[..., Awaitable[str]]] = {
            "kill": self._kill, "pause": self._pause, "start": self._start, "cut": self._partition, "heal": self._heal,
            "add": self._add_node, "remove": self._remove_node, "rebalance": self._rebalance, "move": self._move_slots,
            "failover": self._failover, "load": self._change_load,
        }  # fmt: skip
        self._owned_only_actions = ("kill", "pause", "start", "cut", "heal", "add")

    @property
    def available(self) -> list[str]:
        """The actions that this cluster allows."""
        if self._nodes is not None:
            return list(self._actions)
        if self._may_change:
            return [name for name in self._actions if name not in self._owned_only_actions]
        return ["load"] if self._has_load else []

    async def perform(self, action: str, **arguments: Any) -> str:
        """Do it, and tell the time line. CanNot."""
        if action not in self.available:
            why = "the lab was started without --allow-changes" if action in self._actions else "there is no such action"
            if action in self._owned_only_actions:
                why = "only nodes that the lab has started can be killed, paused, cut off or added by it"
            raise ActionError(f"{action}: {why}")
        told = " ".join(map(self._format_argument, arguments.values()))  # A node that is removed has no name any more.
        try:
            command = await self._actions[action](**arguments)
        except (TypeError, KeyError, ValueError, InvalidLoadError) as error:
            raise ActionError(f"{action}: {error}") from None
        except (LabStartError, NoReplyError, NodeReplyError) as error:
            raise ActionError(f"{action} failed: {error}") from None
        if action == "load":
            told = str(self._load_generator.load)
        self._monitor.add_event("done", f"done by you: {action} {told}".strip())
        return command

    def _format_argument(self, value: object) -> str:
        one = self._monitor.sample.nodes.get(str(value))
        return one.name if one is not None else str(value)

    def close(self) -> None:
        """Let go of the connections."""
        self._connections.close()

    # Nodes of our own ---------------------------------------------------------------------------------------------

    def _find_owned_node(self, node: str) -> tuple[LabCluster, int]:
        assert self._nodes is not None
        port = self._monitor.get_address(node)[1]
        if self._nodes.find_by_port(port) is None:
            raise ActionError("this node was not started by the lab")
        return self._nodes, port

    async def _kill(self, node: str) -> str:
        nodes, port = self._find_owned_node(node)
        nodes.paused.discard(port)
        return await nodes.send_command("kill", port)

    async def _pause(self, node: str) -> str:
        nodes, port = self._find_owned_node(node)
        nodes.paused.add(port)
        return await nodes.send_command("stop", port)

    async def _start(self, node: str) -> str:
        nodes, port = self._find_owned_node(node)
        if port in nodes.paused:
            nodes.paused.discard(port)
            return await nodes.send_command("continue", port)
        return await nodes.send_command("start", port)

    async def _partition(self, node: str) -> str:
        self._partitioned.add(node)
        return await self._apply_partition()

    async def _heal(self) -> str:
        """Everybody reaches everybody; who was killed or paused stays so."""
        self._partitioned.clear()
        return await self._apply_partition()

    async def _apply_partition(self) -> str:
        """Those that are cut off reach nobody, and nobody reaches them."""
        look, told = self._monitor.sample, []
        for node, one in look.nodes.items():
            if one.is_responding:
                apart = [
                    other
                    for other in look.nodes
                    if other != node and (other in self._partitioned or node in self._partitioned)
                ]
                words = ("REHEARSE", "CUT", "BUS", *apart)
                await self._connections.get_connection(self._monitor.get_address(node)).execute([words], _REQUEST_TIMEOUT_S)
                told.append(f"redis-cli -p {self._monitor.get_address(node)[1]} {' '.join(words)}")
        return "\n".join(told)

    async def _add_node(self) -> str:
        assert self._nodes is not None
        started = await self._nodes.send_command("add")
        new = self._nodes.newest
        link = self._connections.get_connection((new.host, new.port))
        for _ in range(100):
            try:
                await link.execute([("PING",)], _REQUEST_TIMEOUT_S)
                break
            except NoReplyError:
                await asyncio.sleep(0.05)
        return f"{started} &\n{await self._run_admin_command('add-node', f'{new.host}:{new.port}', self._find_entry_node())}"

    # What `hashslot cluster` does ---------------------------------------------------------------------------------

    def _find_entry_node(self, but: str = "") -> str:
        for node, one in self._monitor.sample.nodes.items():
            if one.is_responding and one.entry.is_primary and node != but:
                return one.name
        raise ActionError("no primary answers")

    async def _remove_node(self, node: str) -> str:
        return await self._run_admin_command(
            "del-node", self._find_entry_node(node), self._get_node_name(node), "--evacuate"
        )

    async def _rebalance(self) -> str:
        return await self._run_admin_command(
            "rebalance", self._find_entry_node(), "--use-empty-primaries", "--threshold", "0"
        )

    async def _move_slots(self, slots: str, node: str) -> str:
        return await self._run_admin_command(
            "reshard", self._find_entry_node(), "--to", self._get_node_name(node), "--ranges", slots
        )

    async def _failover(self, node: str) -> str:
        return await self._run_admin_command("failover", self._find_entry_node(), self._get_node_name(node))

    def _get_node_name(self, node: str) -> str:
        return self._monitor.sample.nodes[node].name

    async def _run_admin_command(self, *words: str) -> str:
        words = (*words, *to_command_line_args(self._access))
        command, environment = build_hashslot_command(["cluster", *words, "--yes"])
        environment["HASHSLOT_AUTH"] = self._access.password
        running = await asyncio.create_subprocess_exec(
            *command, env=environment, stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
        )  # fmt: skip
        _, said = await running.communicate()
        if running.returncode:
            raise ActionError(said.decode("utf-8", "replace").strip().splitlines()[-1])
        return shlex.join(["hashslot", "cluster", *words])

    async def _change_load(self, load: str) -> str:
        self._load_generator.set_load(parse_load(load))
        return shlex.join(["hashslot", "lab", self._find_entry_node(), "--load", str(self._load_generator.load)])


async def explain_key(key: str, watcher: ClusterMonitor, wires: LabConnectionPool) -> Mapping[str, object]:
    """Where a key is, and what each node tells a client that asks it for the key."""
    raw = key.encode("utf-8", "replace")
    slot = key_slot(raw)
    tag = hash_tag(raw)
    told = {}
    for node, one in watcher.sample.nodes.items():
        if not one.is_responding:
            told[one.name] = "no answer"
            continue
        try:
            count = await wires.get_connection(watcher.get_address(node)).execute([("EXISTS", raw)], _REQUEST_TIMEOUT_S)
            told[one.name] = "serves it: there is such a key" if count else "serves it: there is no such key"
        except NodeReplyError as refusal:
            told[one.name] = str(refusal)
        except NoReplyError:
            told[one.name] = "no answer"
    return {
        "key": key, "tag": "" if tag == raw else tag.decode("utf-8", "replace"), "slot": slot,
        "owner": watcher.sample.owners[slot], "told": told,
    }  # fmt: skip
