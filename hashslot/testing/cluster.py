"""A cluster for tests, whose nodes fail when they are told to."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable

from hashslot.testing.endpoints import ReachableCluster
from hashslot.testing.servers import Fill, Key, Node, Servers, replicas_each

_PATIENCE_S = 30.0
_CALM = {"cluster-replica-no-failover": "yes", "cluster-allow-replica-migration": "no"}
"""Nothing fails by itself: a machine that is busy for seconds is no failure. Settings of yours go before these."""


class Cluster(ReachableCluster, Servers):
    """A cluster on this machine: the first nodes are primaries, the others their replicas.

    replicas: of each primary; one from six nodes on, else none. port: of the first node, 0 for free ports. load: a function
    that puts data in, by the client that it is given. settings: of all nodes, as `maxclients=100`.

    Each failure returns when every node knows of it. Where a node is asked for, a key stands for the primary that serves it.
    """

    def __init__(
        self, *, nodes: int = 6, replicas: int | None = None, port: int = 0, load: Fill | None = None, **settings: object
    ) -> None:
        super().__init__(nodes=nodes, replicas=replicas, port=port, load=load, settings=settings)
        self._settings = {**_CALM, **self._settings}
        self._primaries = nodes // (1 + replicas_each(nodes, replicas))
        self._killed: set[int] = set()
        self._paused: set[int] = set()
        self._cut: set[int] = set()

    def renew(self) -> None:
        super().renew()
        for gone in (self._killed, self._paused, self._cut):
            gone.clear()

    def _first(self) -> list[Node]:
        return self.nodes[: self._primaries]

    # Who is who ---------------------------------------------------------------------------------------------------

    def node(self, which: Node | Key) -> Node:
        """A node as it is now: one of `nodes`, or the primary that serves a key."""
        if isinstance(which, Node):
            return self.nodes[which.number]
        slot = self._ask(self._reachable[:1], ["CLUSTER", "KEYSLOT", which])[0][0]
        return self._owner(slot)

    def replicas_of(self, which: Node | Key) -> list[Node]:
        """The replicas of a primary, or of the one that serves a key, that can be reached."""
        primary = self.node(which)
        return [one for one in self._reachable if self._view(one).get(one.id, _NOBODY).follows == primary.id]

    @property
    def _reachable(self) -> list[Node]:
        gone = self._killed | self._paused | self._cut
        return [one for one in self.nodes if one.number not in gone]

    def _owner(self, slot: int) -> Node:
        seen = self._view(self._reachable[0])
        return next(one for one in self.nodes if any(low <= slot <= high for low, high in seen[one.id].slots))

    def _view(self, node: Node) -> dict[str, _Seen]:
        text = self._ask([node], ["CLUSTER", "NODES"])[0][0]
        return {line.split()[0]: _Seen(line.split()) for line in text.decode().splitlines()}

    # Failures -----------------------------------------------------------------------------------------------------

    def kill(self, which: Node | Key, *, failover: bool = True) -> None:
        """End a node on the spot. failover: a replica takes the place of a primary; else its slots have no owner that works
        until `failover` or `heal`."""
        node = self.node(which)
        self.is_disturbed = True
        self._order("kill", node.number)
        self._killed.add(node.number)
        self._paused.discard(node.number)
        self._cut.discard(node.number)
        self._links.drop([node.address])
        self._gone([node], failover)

    def pause(self, which: Node | Key, *, failover: bool = True) -> None:
        """Let a node stand still (SIGSTOP): who asks it gets no answer until `heal`. failover: as for `kill`."""
        node = self.node(which)
        if node.number in self._killed | self._paused:
            return
        self._isolate([node])
        self._order("stop", node.number)
        self._paused.add(node.number)
        self._gone([node], failover)

    def cut_off(self, *which: Node | Key, failover: bool = True) -> None:
        """Let nobody reach these nodes, nor these anybody but each other, until `heal`: who asks them gets no answer.
        failover: as for `kill`."""
        silent = self._killed | self._paused
        nodes = [node for node in map(self.node, which) if node.number not in silent]
        self._isolate(nodes)
        self._cut.update(one.number for one in nodes)
        self._gone(nodes, failover)

    def _isolate(self, nodes: list[Node]) -> None:
        self.is_disturbed = True
        others = [one for one in self._reachable if one not in nodes]
        self._ask(others, ["REHEARSE", "CUT", "BUS", *(one.id for one in self.nodes if one not in others)])
        ids = [one.id for one in others]
        self._ask(nodes, ["REHEARSE", "CUT", "CLIENTS", *ids], ["REHEARSE", "FAILED", *ids])

    def _gone(self, nodes: list[Node], failover: bool) -> None:
        """Others find out at once what they would find out after the node timeout."""
        left = self._reachable
        if left:
            self._ask(left, ["REHEARSE", "FAILED", *(one.id for one in self.nodes if one not in left)])
            if failover:
                self._replace(nodes)

    def _replace(self, nodes: Iterable[Node]) -> None:
        """Replicas take the place of primaries that can not be asked, where there are any."""
        if not self._reachable:
            return
        seen = self._view(self._reachable[0])
        for node in nodes:
            heirs = self.replicas_of(node) if seen[node.id].slots else []
            if heirs:
                self._ask(heirs[:1], ["CLUSTER", "FAILOVER", "TAKEOVER"])
        self._settle()
        self._ask(self._reachable, ["REHEARSE", "AGREED"])  # Of few shards, those that were left had no majority.
        self._until(self._serves, "a node takes the cluster for down")

    def failover(self, which: Node | Key) -> None:
        """Let a replica take the place of the primary of a node's shard, or a key's: in order while that primary works."""
        node = self.node(which)
        seen = self._view(self._reachable[0])
        primary = next(one for one in self.nodes if one.id == (seen[node.id].follows or node.id))
        heirs = self.replicas_of(primary)
        if not heirs:
            raise ValueError(f"{primary.host}:{primary.port} has no replica that could take its place")
        self.is_disturbed = True
        if primary in self._reachable:
            self._ask(heirs[:1], ["CLUSTER", "FAILOVER"])
            self._until(lambda: bool(self._view(heirs[0])[heirs[0].id].slots), "the replica has not taken over")
            self._settle()
        else:
            self._replace([primary])

    def restart(self, which: Node | Key) -> None:
        """Start a node again that was killed, or end and start one that runs. It is in sync then, as the replica of who has
        taken its place meanwhile; a primary without replicas has lost its data."""
        node = self.node(which)
        if node.number not in self._killed:
            self.kill(node)
        self._order("start", node.number)
        for gone in (self._killed, self._paused, self._cut):
            gone.discard(node.number)
        self._back()

    def heal(self) -> None:
        """Bring everybody back, with the data and the roles that they have by now."""
        self._replace([self.nodes[one] for one in self._killed])
        for number in self._paused:
            self._order("continue", number)
        for number in self._killed:
            self._order("start", number)
        barred = [self.nodes[one] for one in self._paused | self._cut]
        self._ask(self._reachable, ["REHEARSE", "CUT", "BUS"])
        self._ask(barred, ["REHEARSE", "CUT", "CLIENTS"])  # Their clients wait until they know who owns what.
        for gone in (self._killed, self._paused, self._cut):
            gone.clear()
        self._back()

    def _back(self) -> None:
        """Return when all nodes that are not out of reach know each other again, and replicas are in sync."""
        nodes = self._reachable
        gone = [one.id for one in self.nodes if one not in nodes]
        self._until(lambda: bool(self._ask(nodes, ["REHEARSE", "FAILED", *gone])), "a node does not answer")
        self._settle()
        self._ask(nodes, ["REHEARSE", "AGREED"], ["REHEARSE", "CUT", "BUS", *gone])
        self._until(self._in_sync, "a replica is not in sync")
        self._until(self._serves, "a node takes the cluster for down")

    def move_slot(self, key: Key, to: Node | Key) -> None:
        """Move the slot of a key, with all that is in it, to another primary."""
        source, target = self.node(key), self.node(to)
        if source == target:
            return
        self.is_disturbed = True
        slot = self._ask([source], ["CLUSTER", "KEYSLOT", key])[0][0]
        self._ask([source], ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id])
        self._until(lambda: self._owner(slot) == target, "the slot has not moved")
        self._settle()

    # Waiting ------------------------------------------------------------------------------------------------------

    def _settle(self) -> None:
        """Return when all nodes that can be reached see the same owners and roles."""
        self._until(self._agrees, "the nodes do not agree on who owns what")

    def _agrees(self) -> bool:
        views = [{node: (seen.slots, seen.follows) for node, seen in self._view(one).items()} for one in self._reachable]
        if all(view == views[0] for view in views):
            return True
        self._ask(self._reachable, ["REHEARSE", "TELL"])  # Else it would take a second or two.
        return False

    def _in_sync(self) -> bool:
        """Whether each replica that can be reached follows its primary, if that can be reached too."""
        seen, nodes = self._view(self._reachable[0]), self._reachable
        there = {one.id for one in nodes}
        told = self._ask([one for one in nodes if seen[one.id].follows in there], ["INFO", "replication"])
        return all(b"master_link_status:up" in info for (info,) in told)

    def _serves(self) -> bool:
        """Whether each node that can be reached serves clients; True also where that can not be, for want of an owner."""
        seen, nodes = self._view(self._reachable[0]), self._reachable
        if any(seen[one.id].slots for one in self.nodes if one not in nodes):
            return True
        return all(b"cluster_state:ok" in told for (told,) in self._ask(nodes, ["CLUSTER", "INFO"]))

    def _until(self, holds: Callable[[], bool], otherwise: str) -> None:
        deadline = time.monotonic() + _PATIENCE_S
        why = ""
        while True:
            try:
                if holds():
                    return
            except OSError as error:
                why = f" ({error})"
            if time.monotonic() > deadline:
                raise TimeoutError(otherwise + why)
            time.sleep(0.002)


class _Seen:
    """A line of CLUSTER NODES. slots: first and last of each range. follows: its primary's id, "" for a primary."""

    def __init__(self, words: list[str]) -> None:
        ranges = [word.partition("-") for word in words[8:] if not word.startswith("[")]
        self.slots = tuple((int(low), int(high or low)) for low, _, high in ranges)
        self.follows = words[3].strip("-")


_NOBODY = _Seen(["", "", "", "-"])
