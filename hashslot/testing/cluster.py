"""A cluster for tests, whose nodes fail when they are told to."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable

from hashslot.testing.endpoints import ClusterEndpoint
from hashslot.testing.servers import DataLoader, Key, ManagedServers, NodeHandle, resolve_replica_count

_WAIT_TIMEOUT_S = 30.0
_NO_AUTOMATIC_FAILOVER = {"cluster-replica-no-failover": "yes", "cluster-allow-replica-migration": "no"}
"""Nothing fails by itself: a machine that is busy for seconds is no failure. Settings of yours go before these."""


class Cluster(ClusterEndpoint, ManagedServers):
    """A cluster on this machine: the first nodes are primaries, the others their replicas.

    replicas: of each primary; one from six nodes on, else none. port: of the first node, 0 for free ports. load: a function
    that puts data in, by the client that it is given. settings: of all nodes, as `maxclients=100`.

    Each failure returns when every node knows of it. Where a node is asked for, a key stands for the primary that serves it.
    """

    def __init__(
        self,
        *,
        nodes: int = 6,
        replicas: int | None = None,
        port: int = 0,
        load: DataLoader | None = None,
        **settings: object,
    ) -> None:
        super().__init__(nodes=nodes, replicas=replicas, port=port, load=load, settings=settings)
        self._settings = {**_NO_AUTOMATIC_FAILOVER, **self._settings}
        self._primary_count = nodes // (1 + resolve_replica_count(nodes, replicas))
        self._killed: set[int] = set()
        self._paused: set[int] = set()
        self._partitioned: set[int] = set()

    def renew(self) -> None:
        super().renew()
        for gone in (self._killed, self._paused, self._partitioned):
            gone.clear()

    def _get_initial_primaries(self) -> list[NodeHandle]:
        return self.nodes[: self._primary_count]

    # Who is who ---------------------------------------------------------------------------------------------------

    def node(self, which: NodeHandle | Key) -> NodeHandle:
        """A node as it is now: one of `nodes`, or the primary that serves a key."""
        if isinstance(which, NodeHandle):
            return self.nodes[which.number]
        slot = self._execute(self._reachable_nodes[:1], ["CLUSTER", "KEYSLOT", which])[0][0]
        return self._find_slot_owner(slot)

    def replicas_of(self, which: NodeHandle | Key) -> list[NodeHandle]:
        """The replicas of a primary, or of the one that serves a key, that can be reached."""
        primary = self.node(which)
        return [
            one for one in self._reachable_nodes if self._fetch_view(one).get(one.id, _UNKNOWN_NODE).primary_id == primary.id
        ]

    @property
    def _reachable_nodes(self) -> list[NodeHandle]:
        gone = self._killed | self._paused | self._partitioned
        return [one for one in self.nodes if one.number not in gone]

    def _find_slot_owner(self, slot: int) -> NodeHandle:
        seen = self._fetch_view(self._reachable_nodes[0])
        return next(one for one in self.nodes if any(low <= slot <= high for low, high in seen[one.id].slots))

    def _fetch_view(self, node: NodeHandle) -> dict[str, _NodesLine]:
        text = self._execute([node], ["CLUSTER", "NODES"])[0][0]
        return {line.split()[0]: _NodesLine(line.split()) for line in text.decode().splitlines()}

    # Failures -----------------------------------------------------------------------------------------------------

    def kill(self, which: NodeHandle | Key, *, failover: bool = True) -> None:
        """End a node on the spot. failover: a replica takes the place of a primary; else its slots have no owner that works
        until `failover` or `heal`."""
        node = self.node(which)
        self.is_disturbed = True
        self._send_launcher_command("kill", node.number)
        self._killed.add(node.number)
        self._paused.discard(node.number)
        self._partitioned.discard(node.number)
        self._connections.drop([node.address])
        self._mark_failed([node], failover)

    def pause(self, which: NodeHandle | Key, *, failover: bool = True) -> None:
        """Let a node stand still (SIGSTOP): who asks it gets no answer until `heal`. failover: as for `kill`."""
        node = self.node(which)
        if node.number in self._killed | self._paused:
            return
        self._partition([node])
        self._send_launcher_command("stop", node.number)
        self._paused.add(node.number)
        self._mark_failed([node], failover)

    def cut_off(self, *which: NodeHandle | Key, failover: bool = True) -> None:
        """Let nobody reach these nodes, nor these anybody but each other, until `heal`: who asks them gets no answer.
        failover: as for `kill`."""
        silent = self._killed | self._paused
        nodes = [node for node in map(self.node, which) if node.number not in silent]
        self._partition(nodes)
        self._partitioned.update(one.number for one in nodes)
        self._mark_failed(nodes, failover)

    def _partition(self, nodes: list[NodeHandle]) -> None:
        self.is_disturbed = True
        others = [one for one in self._reachable_nodes if one not in nodes]
        self._execute(others, ["REHEARSE", "CUT", "BUS", *(one.id for one in self.nodes if one not in others)])
        ids = [one.id for one in others]
        self._execute(nodes, ["REHEARSE", "CUT", "CLIENTS", *ids], ["REHEARSE", "FAILED", *ids])

    def _mark_failed(self, nodes: list[NodeHandle], failover: bool) -> None:
        """Others find out at once what they would find out after the node timeout."""
        left = self._reachable_nodes
        if left:
            self._execute(left, ["REHEARSE", "FAILED", *(one.id for one in self.nodes if one not in left)])
            if failover:
                self._promote_replicas(nodes)

    def _promote_replicas(self, nodes: Iterable[NodeHandle]) -> None:
        """Replicas take the place of primaries that can not be asked, where there are any."""
        if not self._reachable_nodes:
            return
        seen = self._fetch_view(self._reachable_nodes[0])
        for node in nodes:
            heirs = self.replicas_of(node) if seen[node.id].slots else []
            if heirs:
                self._execute(heirs[:1], ["CLUSTER", "FAILOVER", "TAKEOVER"])
        self._wait_for_agreement()
        self._execute(self._reachable_nodes, ["REHEARSE", "AGREED"])  # Of few shards, those that were left had no majority.
        self._wait_until(self._is_serving, "a node takes the cluster for down")

    def failover(self, which: NodeHandle | Key) -> None:
        """Let a replica take the place of the primary of a node's shard, or a key's: in order while that primary works."""
        node = self.node(which)
        seen = self._fetch_view(self._reachable_nodes[0])
        primary = next(one for one in self.nodes if one.id == (seen[node.id].primary_id or node.id))
        heirs = self.replicas_of(primary)
        if not heirs:
            raise ValueError(f"{primary.host}:{primary.port} has no replica that could take its place")
        self.is_disturbed = True
        if primary in self._reachable_nodes:
            self._execute(heirs[:1], ["CLUSTER", "FAILOVER"])
            self._wait_until(lambda: bool(self._fetch_view(heirs[0])[heirs[0].id].slots), "the replica has not taken over")
            self._wait_for_agreement()
        else:
            self._promote_replicas([primary])

    def restart(self, which: NodeHandle | Key) -> None:
        """Start a node again that was killed, or end and start one that runs. It is in sync then, as the replica of who has
        taken its place meanwhile; a primary without replicas has lost its data."""
        node = self.node(which)
        if node.number not in self._killed:
            self.kill(node)
        self._send_launcher_command("start", node.number)
        for gone in (self._killed, self._paused, self._partitioned):
            gone.discard(node.number)
        self._wait_for_recovery()

    def heal(self) -> None:
        """Bring everybody back, with the data and the roles that they have by now."""
        self._promote_replicas([self.nodes[one] for one in self._killed])
        for number in self._paused:
            self._send_launcher_command("continue", number)
        for number in self._killed:
            self._send_launcher_command("start", number)
        barred = [self.nodes[one] for one in self._paused | self._partitioned]
        self._execute(self._reachable_nodes, ["REHEARSE", "CUT", "BUS"])
        self._execute(barred, ["REHEARSE", "CUT", "CLIENTS"])  # Their clients wait until they know who owns what.
        for gone in (self._killed, self._paused, self._partitioned):
            gone.clear()
        self._wait_for_recovery()

    def _wait_for_recovery(self) -> None:
        """Return when all nodes that are not out of reach know each other again, and replicas are in sync."""
        nodes = self._reachable_nodes
        gone = [one.id for one in self.nodes if one not in nodes]
        self._wait_until(lambda: bool(self._execute(nodes, ["REHEARSE", "FAILED", *gone])), "a node does not answer")
        self._wait_for_agreement()
        self._execute(nodes, ["REHEARSE", "AGREED"], ["REHEARSE", "CUT", "BUS", *gone])
        self._wait_until(self._are_replicas_in_sync, "a replica is not in sync")
        self._wait_until(self._is_serving, "a node takes the cluster for down")

    def move_slot(self, key: Key, to: NodeHandle | Key) -> None:
        """Move the slot of a key, with all that is in it, to another primary."""
        source, target = self.node(key), self.node(to)
        if source == target:
            return
        self.is_disturbed = True
        slot = self._execute([source], ["CLUSTER", "KEYSLOT", key])[0][0]
        self._execute([source], ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id])
        self._wait_until(lambda: self._find_slot_owner(slot) == target, "the slot has not moved")
        self._wait_for_agreement()

    # Waiting ------------------------------------------------------------------------------------------------------

    def _wait_for_agreement(self) -> None:
        """Return when all nodes that can be reached see the same owners and roles."""
        self._wait_until(self._views_agree, "the nodes do not agree on who owns what")

    def _views_agree(self) -> bool:
        views = [
            {node: (seen.slots, seen.primary_id) for node, seen in self._fetch_view(one).items()}
            for one in self._reachable_nodes
        ]
        if all(view == views[0] for view in views):
            return True
        self._execute(self._reachable_nodes, ["REHEARSE", "TELL"])  # Else it would take a second or two.
        return False

    def _are_replicas_in_sync(self) -> bool:
        """Whether each replica that can be reached follows its primary, if that can be reached too."""
        seen, nodes = self._fetch_view(self._reachable_nodes[0]), self._reachable_nodes
        there = {one.id for one in nodes}
        told = self._execute([one for one in nodes if seen[one.id].primary_id in there], ["INFO", "replication"])
        return all(b"master_link_status:up" in info for (info,) in told)

    def _is_serving(self) -> bool:
        """Whether each node that can be reached serves clients; True also where that can not be, for want of an owner."""
        seen, nodes = self._fetch_view(self._reachable_nodes[0]), self._reachable_nodes
        if any(seen[one.id].slots for one in self.nodes if one not in nodes):
            return True
        return all(b"cluster_state:ok" in told for (told,) in self._execute(nodes, ["CLUSTER", "INFO"]))

    def _wait_until(self, holds: Callable[[], bool], otherwise: str) -> None:
        deadline = time.monotonic() + _WAIT_TIMEOUT_S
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


class _NodesLine:
    """A line of CLUSTER NODES. slots: first and last of each range. follows: its primary's id, "" for a primary."""

    def __init__(self, words: list[str]) -> None:
        ranges = [word.partition("-") for word in words[8:] if not word.startswith("[")]
        self.slots = tuple((int(low), int(high or low)) for low, _, high in ranges)
        self.primary_id = words[3].strip("-")


_UNKNOWN_NODE = _NodesLine(["", "", "", "-"])
