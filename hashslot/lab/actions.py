"""What a user can have done to a cluster from the lab. Each returns the command line that does the same. I/O.

Whatever `hashslot cluster` can do is done by it, in a process of its own.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from hashslot.admin.connection import Access
from hashslot.admin.options import access_words
from hashslot.cluster.slots import hash_tag, key_slot
from hashslot.lab.connections import Lost, Refused, Wires
from hashslot.lab.load import BadLoad, Client, parse_load
from hashslot.lab.local_cluster import Nodes, NotStarted
from hashslot.lab.monitor import Watcher
from hashslot.node.runtime.process import own_command

_PATIENCE_S = 5.0


class CanNot(Exception):
    """It can not be done; the text is one line: why, and what to do."""


class Doing:
    """The actions by name. nodes: those that the lab has started, None for a cluster that ran before."""

    def __init__(self, watcher: Watcher, client: Client, access: Access, nodes: Nodes | None, may_change: bool) -> None:
        self._watcher = watcher
        self._client = client
        self._access = access
        self._nodes = nodes
        self._may_change = may_change
        self._has_load = client.load.rate > 0
        """The user has asked for one: it may be changed in a cluster that is only looked at, too."""
        self._links = Wires(access)
        """A node that is cut off from its clients goes on serving the one that has cut it off."""
        self._cut: set[str] = set()
        """Ids of nodes that are cut off."""
        self._actions: dict[str, Callable[..., Awaitable[str]]] = {
            "kill": self._kill, "pause": self._pause, "start": self._start, "cut": self._cut_off, "heal": self._heal,
            "add": self._add, "remove": self._remove, "rebalance": self._rebalance, "move": self._move,
            "failover": self._failover, "load": self._load,
        }  # fmt: skip
        self._orders = ("kill", "pause", "start", "cut", "heal", "add")

    @property
    def names(self) -> list[str]:
        """The actions that this cluster allows."""
        if self._nodes is not None:
            return list(self._actions)
        if self._may_change:
            return [name for name in self._actions if name not in self._orders]
        return ["load"] if self._has_load else []

    async def do(self, action: str, **arguments: Any) -> str:
        """Do it, and tell the time line. CanNot."""
        if action not in self.names:
            why = "the lab was started without --allow-changes" if action in self._actions else "there is no such action"
            if action in self._orders:
                why = "only nodes that the lab has started can be killed, paused, cut off or added by it"
            raise CanNot(f"{action}: {why}")
        told = " ".join(map(self._shown, arguments.values()))  # A node that is removed has no name any more.
        try:
            command = await self._actions[action](**arguments)
        except (TypeError, KeyError, ValueError, BadLoad) as error:
            raise CanNot(f"{action}: {error}") from None
        except (NotStarted, Lost, Refused) as error:
            raise CanNot(f"{action} failed: {error}") from None
        if action == "load":
            told = str(self._client.load)
        self._watcher.tell("done", f"done by you: {action} {told}".strip())
        return command

    def _shown(self, value: object) -> str:
        one = self._watcher.look.nodes.get(str(value))
        return one.name if one is not None else str(value)

    def close(self) -> None:
        """Let go of the connections."""
        self._links.close()

    # Nodes of our own ---------------------------------------------------------------------------------------------

    def _own(self, node: str) -> tuple[Nodes, int]:
        assert self._nodes is not None
        port = self._watcher.address(node)[1]
        if self._nodes.at(port) is None:
            raise CanNot("this node was not started by the lab")
        return self._nodes, port

    async def _kill(self, node: str) -> str:
        nodes, port = self._own(node)
        nodes.paused.discard(port)
        return await nodes.order("kill", port)

    async def _pause(self, node: str) -> str:
        nodes, port = self._own(node)
        nodes.paused.add(port)
        return await nodes.order("stop", port)

    async def _start(self, node: str) -> str:
        nodes, port = self._own(node)
        if port in nodes.paused:
            nodes.paused.discard(port)
            return await nodes.order("continue", port)
        return await nodes.order("start", port)

    async def _cut_off(self, node: str) -> str:
        self._cut.add(node)
        return await self._draw_cut()

    async def _heal(self) -> str:
        """Everybody reaches everybody; who was killed or paused stays so."""
        self._cut.clear()
        return await self._draw_cut()

    async def _draw_cut(self) -> str:
        """Those that are cut off reach nobody, and nobody reaches them."""
        look, told = self._watcher.look, []
        for node, one in look.nodes.items():
            if one.answers:
                apart = [other for other in look.nodes if other != node and (other in self._cut or node in self._cut)]
                words = ("REHEARSE", "CUT", "BUS", *apart)
                await self._links.to(self._watcher.address(node)).ask([words], _PATIENCE_S)
                told.append(f"redis-cli -p {self._watcher.address(node)[1]} {' '.join(words)}")
        return "\n".join(told)

    async def _add(self) -> str:
        assert self._nodes is not None
        started = await self._nodes.order("add")
        new = self._nodes.newest
        link = self._links.to((new.host, new.port))
        for _ in range(100):
            try:
                await link.ask([("PING",)], _PATIENCE_S)
                break
            except Lost:
                await asyncio.sleep(0.05)
        return f"{started} &\n{await self._administer('add-node', f'{new.host}:{new.port}', self._entry())}"

    # What `hashslot cluster` does ---------------------------------------------------------------------------------

    def _entry(self, but: str = "") -> str:
        for node, one in self._watcher.look.nodes.items():
            if one.answers and one.seen.is_primary and node != but:
                return one.name
        raise CanNot("no primary answers")

    async def _remove(self, node: str) -> str:
        return await self._administer("del-node", self._entry(node), self._name(node), "--evacuate")

    async def _rebalance(self) -> str:
        return await self._administer("rebalance", self._entry(), "--use-empty-primaries", "--threshold", "0")

    async def _move(self, slots: str, node: str) -> str:
        return await self._administer("reshard", self._entry(), "--to", self._name(node), "--ranges", slots)

    async def _failover(self, node: str) -> str:
        return await self._administer("failover", self._entry(), self._name(node))

    def _name(self, node: str) -> str:
        return self._watcher.look.nodes[node].name

    async def _administer(self, *words: str) -> str:
        words = (*words, *access_words(self._access))
        command, environment = own_command(["cluster", *words, "--yes"])
        environment["HASHSLOT_AUTH"] = self._access.password
        running = await asyncio.create_subprocess_exec(
            *command, env=environment, stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
        )  # fmt: skip
        _, said = await running.communicate()
        if running.returncode:
            raise CanNot(said.decode("utf-8", "replace").strip().splitlines()[-1])
        return shlex.join(["hashslot", "cluster", *words])

    async def _load(self, load: str) -> str:
        self._client.change(parse_load(load))
        return shlex.join(["hashslot", "lab", self._entry(), "--load", str(self._client.load)])


async def explain_key(key: str, watcher: Watcher, wires: Wires) -> Mapping[str, object]:
    """Where a key is, and what each node tells a client that asks it for the key."""
    raw = key.encode("utf-8", "replace")
    slot = key_slot(raw)
    tag = hash_tag(raw)
    told = {}
    for node, one in watcher.look.nodes.items():
        if not one.answers:
            told[one.name] = "no answer"
            continue
        try:
            count = await wires.to(watcher.address(node)).ask([("EXISTS", raw)], _PATIENCE_S)
            told[one.name] = "serves it: there is such a key" if count else "serves it: there is no such key"
        except Refused as refusal:
            told[one.name] = str(refusal)
        except Lost:
            told[one.name] = "no answer"
    return {
        "key": key, "tag": "" if tag == raw else tag.decode("utf-8", "replace"), "slot": slot,
        "owner": watcher.look.owners[slot], "told": told,
    }  # fmt: skip
