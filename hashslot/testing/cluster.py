"""`Cluster`: a local cluster for tests, with failures that happen only on request."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable

from hashslot.testing.endpoints import ClusterEndpoint
from hashslot.testing.servers import DataLoader, Key, ManagedServers, NodeHandle, resolve_replica_count

_WAIT_TIMEOUT_S = 30.0
_NO_AUTOMATIC_FAILOVER = {"cluster-replica-no-failover": "yes", "cluster-allow-replica-migration": "no"}
"""Default settings that stop a busy machine from triggering failovers or replica migration. User settings override them."""


class Cluster(ClusterEndpoint, ManagedServers):
    """A Redis-compatible cluster of local processes, with methods that inject failures.

    The first entries of `nodes` start as primaries and the rest as their replicas. Automatic failover is disabled, so
    the topology changes only when a method of this class changes it. Each failure method returns once all reachable
    nodes know about the failure. Wherever a node is expected, a key can be passed instead: it stands for the primary
    that currently serves that key.

    Args:
        nodes: The total number of nodes.
        replicas: The number of replicas per primary. Defaults to 1 with six or more nodes, otherwise 0.
        port: The first node's port; the others use the following ports. 0 picks free ports.
        load: A function that receives a client and writes the initial data. `reset` restores this data.
        **settings: redis.conf settings for all nodes, with underscores for hyphens: `maxclients=100`, `appendonly=True`.

    Raises: NotStarted from `start` or the `with` statement if the nodes cannot be started, and from other methods if
        the cluster is not running. TimeoutError from the failure methods if the cluster does not settle within 30
        seconds.

    Example:
        with Cluster(nodes=6) as cluster:
            client = cluster.get_client(decode_responses=True)
            client.set("a", 1)
            cluster.kill("a")  # Returns once a replica has been promoted.
            assert client.get("a") == "1"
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
        """Configure a local test cluster of `nodes` nodes; nothing runs until `start` or the `with` statement.

        `replicas` is per primary, `port` is the first node's (0 picks free ports), `load` is a function that writes the
        initial data through a client, and `settings` are redis.conf settings for all nodes.
        """
        super().__init__(nodes=nodes, replicas=replicas, port=port, load=load, settings=settings)
        self._settings = {**_NO_AUTOMATIC_FAILOVER, **self._settings}
        self._primary_count = nodes // (1 + resolve_replica_count(nodes, replicas))
        self._killed: set[int] = set()
        self._paused: set[int] = set()
        self._partitioned: set[int] = set()

    def renew(self) -> None:
        """Restart all nodes with the initial topology and the data of the last `load`, undoing all injected failures."""
        super().renew()
        for numbers in (self._killed, self._paused, self._partitioned):
            numbers.clear()

    def _get_initial_primaries(self) -> list[NodeHandle]:
        """Return the nodes that were primaries when the cluster started, whatever their roles are now."""
        return self.nodes[: self._primary_count]

    # Topology ---------------------------------------------------------------------------------------------------------

    def node(self, which: NodeHandle | Key) -> NodeHandle:
        """Return an up-to-date handle for a node.

        Args:
            which: A node (its `pid` may be out of date after a restart), or a key to get the primary that serves it.
        """
        if isinstance(which, NodeHandle):
            return self.nodes[which.number]
        slot = self._execute(self._reachable_nodes[:1], ["CLUSTER", "KEYSLOT", which])[0][0]
        return self._find_slot_owner(slot)

    def replicas_of(self, which: NodeHandle | Key) -> list[NodeHandle]:
        """Return the reachable replicas of a primary.

        Args:
            which: The primary, or a key that it serves.
        """
        primary = self.node(which)
        return [
            member
            for member in self._reachable_nodes
            if self._fetch_view(member).get(member.id, _UNKNOWN_NODE).primary_id == primary.id
        ]

    @property
    def _reachable_nodes(self) -> list[NodeHandle]:
        """The nodes that are not killed, paused or partitioned."""
        unreachable = self._killed | self._paused | self._partitioned
        return [member for member in self.nodes if member.number not in unreachable]

    def _find_slot_owner(self, slot: int) -> NodeHandle:
        """Return the owner of `slot` according to the first reachable node."""
        view = self._fetch_view(self._reachable_nodes[0])
        return next(member for member in self.nodes if any(low <= slot <= high for low, high in view[member.id].slots))

    def _fetch_view(self, node: NodeHandle) -> dict[str, _NodesLine]:
        """Return the parsed CLUSTER NODES output of `node`, keyed by node ID."""
        text = self._execute([node], ["CLUSTER", "NODES"])[0][0]
        return {line.split()[0]: _NodesLine(line.split()) for line in text.decode().splitlines()}

    # Failure injection ------------------------------------------------------------------------------------------------

    def kill(self, which: NodeHandle | Key, *, failover: bool = True) -> None:
        """Kill a node with SIGKILL.

        Args:
            which: The node, or a key that it serves.
            failover: Whether to promote a replica if the node is a primary. If False, its slots are unavailable until
                `failover` or `heal` is called.
        """
        node = self.node(which)
        self.is_disturbed = True
        self._send_launcher_command("kill", node.number)
        self._killed.add(node.number)
        self._paused.discard(node.number)
        self._partitioned.discard(node.number)
        self._connections.drop([node.address])
        self._mark_failed([node], failover)

    def pause(self, which: NodeHandle | Key, *, failover: bool = True) -> None:
        """Suspend a node with SIGSTOP, so that its clients get no reply until `heal` is called.

        Does nothing if the node is already killed or paused. Not available on Windows.

        Args:
            which: The node, or a key that it serves.
            failover: Whether to promote a replica if the node is a primary.
        """
        node = self.node(which)
        if node.number in self._killed | self._paused:
            return
        self._partition([node])
        self._send_launcher_command("stop", node.number)
        self._paused.add(node.number)
        self._mark_failed([node], failover)

    def cut_off(self, *which: NodeHandle | Key, failover: bool = True) -> None:
        """Partition nodes from the rest of the cluster and from clients until `heal` is called.

        The partitioned nodes can still reach each other. Their clients get no reply. Killed and paused nodes are
        skipped.

        Args:
            *which: The nodes, or keys that they serve.
            failover: Whether to promote a replica for each partitioned primary.
        """
        stopped = self._killed | self._paused
        nodes = [node for node in map(self.node, which) if node.number not in stopped]
        self._partition(nodes)
        self._partitioned.update(member.number for member in nodes)
        self._mark_failed(nodes, failover)

    def _partition(self, nodes: list[NodeHandle]) -> None:
        """Cut the cluster bus between `nodes` and the other reachable nodes, and stop `nodes` from serving clients."""
        self.is_disturbed = True
        others = [member for member in self._reachable_nodes if member not in nodes]
        self._execute(others, ["REHEARSE", "CUT", "BUS", *(member.id for member in self.nodes if member not in others)])
        ids = [member.id for member in others]
        self._execute(nodes, ["REHEARSE", "CUT", "CLIENTS", *ids], ["REHEARSE", "FAILED", *ids])

    def _mark_failed(self, nodes: list[NodeHandle], failover: bool) -> None:
        """Make the cluster react at once to the loss of `nodes`, instead of after the node timeout.

        Each reachable node is sent the full list of unreachable nodes, and marks them as failed. If `failover` is true,
        a replica is then promoted for each primary in `nodes`.
        """
        reachable = self._reachable_nodes
        if reachable:
            self._execute(
                reachable, ["REHEARSE", "FAILED", *(member.id for member in self.nodes if member not in reachable)]
            )
            if failover:
                self._promote_replicas(nodes)

    def _promote_replicas(self, nodes: Iterable[NodeHandle]) -> None:
        """Promote a replica in place of each primary in `nodes`, then wait until the cluster serves again.

        `nodes` are killed, paused or partitioned. A primary that has no reachable replica is skipped.
        """
        if not self._reachable_nodes:
            return
        view = self._fetch_view(self._reachable_nodes[0])
        for node in nodes:
            candidates = self.replicas_of(node) if view[node.id].slots else []
            if candidates:
                self._execute(candidates[:1], ["CLUSTER", "FAILOVER", "TAKEOVER"])
        self._wait_for_agreement()
        # In a small cluster the remaining primaries were a minority, and would otherwise wait before serving again.
        self._execute(self._reachable_nodes, ["REHEARSE", "AGREED"])
        self._wait_until(self._is_serving, "a node still reports that the cluster is down")

    def failover(self, which: NodeHandle | Key) -> None:
        """Promote a replica to primary of its shard.

        If the primary is reachable, this is a coordinated CLUSTER FAILOVER, which loses no writes. Otherwise the
        replica takes over.

        Args:
            which: Any node of the shard, or a key that the shard serves.

        Raises: ValueError if the shard has no reachable replica.
        """
        node = self.node(which)
        view = self._fetch_view(self._reachable_nodes[0])
        primary = next(member for member in self.nodes if member.id == (view[node.id].primary_id or node.id))
        candidates = self.replicas_of(primary)
        if not candidates:
            raise ValueError(f"{primary.host}:{primary.port} has no replica that is reachable, so it cannot fail over")
        self.is_disturbed = True
        if primary in self._reachable_nodes:
            self._execute(candidates[:1], ["CLUSTER", "FAILOVER"])
            self._wait_until(
                lambda: bool(self._fetch_view(candidates[0])[candidates[0].id].slots), "the replica has not been promoted"
            )
            self._wait_for_agreement()
        else:
            self._promote_replicas([primary])

    def restart(self, which: NodeHandle | Key) -> None:
        """Restart a node, killing it first if it is running, and wait until it has rejoined and is in sync.

        A former primary comes back as a replica of the node that was promoted in its place. A primary without replicas
        loses the data that it had not persisted.

        Args:
            which: The node, or a key that it serves.
        """
        node = self.node(which)
        if node.number not in self._killed:
            self.kill(node)
        self._send_launcher_command("start", node.number)
        for numbers in (self._killed, self._paused, self._partitioned):
            numbers.discard(node.number)
        self._wait_for_recovery()

    def heal(self) -> None:
        """Restart killed nodes, resume paused ones and remove partitions, then wait until the cluster is healthy.

        The current data and roles are kept. Use `reset` to return to the initial state.
        """
        self._promote_replicas([self.nodes[number] for number in self._killed])
        for number in self._paused:
            self._send_launcher_command("continue", number)
        for number in self._killed:
            self._send_launcher_command("start", number)
        isolated = [self.nodes[number] for number in self._paused | self._partitioned]
        self._execute(self._reachable_nodes, ["REHEARSE", "CUT", "BUS"])
        # Their clients stay blocked until these nodes have learned the current slot owners.
        self._execute(isolated, ["REHEARSE", "CUT", "CLIENTS"])
        for numbers in (self._killed, self._paused, self._partitioned):
            numbers.clear()
        self._wait_for_recovery()

    def _wait_for_recovery(self) -> None:
        """Wait until the reachable nodes have reconnected, agree on the topology, are in sync and serve clients."""
        nodes = self._reachable_nodes
        unreachable_ids = [member.id for member in self.nodes if member not in nodes]
        self._wait_until(
            lambda: bool(self._execute(nodes, ["REHEARSE", "FAILED", *unreachable_ids])), "a node is not responding"
        )
        self._wait_for_agreement()
        self._execute(nodes, ["REHEARSE", "AGREED"], ["REHEARSE", "CUT", "BUS", *unreachable_ids])
        self._wait_until(self._are_replicas_in_sync, "a replica is not in sync")
        self._wait_until(self._is_serving, "a node still reports that the cluster is down")

    def move_slot(self, key: Key, to: NodeHandle | Key) -> None:
        """Migrate the hash slot of `key`, with all its keys, and wait until every node knows the new owner.

        Args:
            key: Any key in the slot.
            to: The target primary, or a key that it serves. Nothing happens if it already owns the slot.
        """
        source, target = self.node(key), self.node(to)
        if source == target:
            return
        self.is_disturbed = True
        slot = self._execute([source], ["CLUSTER", "KEYSLOT", key])[0][0]
        self._execute([source], ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id])
        self._wait_until(lambda: self._find_slot_owner(slot) == target, "the slot has not moved")
        self._wait_for_agreement()

    # Waiting for convergence ------------------------------------------------------------------------------------------

    def _wait_for_agreement(self) -> None:
        """Wait until all reachable nodes report the same slot owners and roles."""
        self._wait_until(self._views_agree, "the nodes disagree about slot owners or roles")

    def _views_agree(self) -> bool:
        """Return whether all reachable nodes report the same slot owners and roles. If not, make them gossip right away."""
        views = [
            {node_id: (line.slots, line.primary_id) for node_id, line in self._fetch_view(node).items()}
            for node in self._reachable_nodes
        ]
        if all(view == views[0] for view in views):
            return True
        self._execute(self._reachable_nodes, ["REHEARSE", "TELL"])  # Regular gossip would take a second or two.
        return False

    def _are_replicas_in_sync(self) -> bool:
        """Return whether every reachable replica of a reachable primary has its replication link up."""
        view, nodes = self._fetch_view(self._reachable_nodes[0]), self._reachable_nodes
        reachable_ids = {member.id for member in nodes}
        replies = self._execute(
            [member for member in nodes if view[member.id].primary_id in reachable_ids], ["INFO", "replication"]
        )
        return all(b"master_link_status:up" in info for (info,) in replies)

    def _is_serving(self) -> bool:
        """Return whether all reachable nodes report `cluster_state:ok`.

        Also returns True if an unreachable node owns slots, because the cluster cannot recover by waiting then.
        """
        view, nodes = self._fetch_view(self._reachable_nodes[0]), self._reachable_nodes
        if any(view[member.id].slots for member in self.nodes if member not in nodes):
            return True
        return all(b"cluster_state:ok" in info for (info,) in self._execute(nodes, ["CLUSTER", "INFO"]))

    def _wait_until(self, condition: Callable[[], bool], message: str) -> None:
        """Poll `condition` until it returns True, treating OSError as False.

        Raises: TimeoutError with `message` after `_WAIT_TIMEOUT_S` seconds.
        """
        deadline = time.monotonic() + _WAIT_TIMEOUT_S
        last_error = ""
        while True:
            try:
                if condition():
                    return
            except OSError as error:
                last_error = f" ({error})"
            if time.monotonic() > deadline:
                raise TimeoutError(message + last_error)
            time.sleep(0.002)


class _NodesLine:
    """One parsed line of CLUSTER NODES.

    `slots` holds the first and last slot of each range. `primary_id` is "" for a primary.
    """

    def __init__(self, fields: list[str]) -> None:
        """Extract the slot ranges and the primary's ID from `fields`, one line of CLUSTER NODES split at spaces."""
        ranges = [field.partition("-") for field in fields[8:] if not field.startswith("[")]
        self.slots = tuple((int(low), int(high or low)) for low, _, high in ranges)
        self.primary_id = fields[3].strip("-")


_UNKNOWN_NODE = _NodesLine(["", "", "", "-"])
