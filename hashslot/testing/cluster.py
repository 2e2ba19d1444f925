"""`Cluster`: a local cluster for tests, with failures that happen only on request."""

from __future__ import annotations

from collections.abc import Mapping

from hashslot.client.replies import NodeReplyError
from hashslot.testing.endpoints import ClusterEndpoint
from hashslot.testing.options import SYNC_SETTINGS, resolve_replica_count
from hashslot.testing.processes import Key, NodeHandle, NodeName
from hashslot.testing.servers import ManagedServers
from hashslot.testing.state import DataLoader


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
        password: The password that clients need.
        tls: Whether clients and nodes connect with TLS, with generated certificates.
        sync: Whether replication is synchronous. Short for the setting `sync-eligible yes`.
        follow_time: Whether the nodes' clock follows freezegun and time-machine.
        settings: redis.conf settings for all nodes, such as `{"maxmemory": "100mb"}`.
        **more: Further settings, with underscores for hyphens: `maxclients=100`, `appendonly=True`.

    Raises: TypeError for an unknown option. NotStarted from `start` or the `with` statement if the nodes cannot be
        started, and from other methods if the cluster is not running. TimeoutError from the failure methods if the
        cluster does not settle within 30 seconds.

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
        password: str = "",
        tls: bool = False,
        sync: bool = False,
        follow_time: bool = False,
        settings: Mapping[str, object] | None = None,
        **more: object,
    ) -> None:
        """Configure a local test cluster; nothing runs until `start` or the `with` statement."""
        more = {**(SYNC_SETTINGS if sync else {}), **(settings or {}), **more}
        if "unixsocket" in more and nodes > 1:
            raise TypeError("Cluster() has no option 'unixsocket', because redirects need TCP. Server() has it.")
        super().__init__(
            nodes=nodes, replicas=replicas, port=port, load=load, settings=more,
            password=password, tls=tls, follow_time=follow_time,
        )  # fmt: skip
        self._primary_count = nodes // (1 + resolve_replica_count(nodes, replicas))

    def _get_initial_primaries(self) -> list[NodeHandle]:
        """Return the nodes that were primaries when the cluster started, whatever their roles are now."""
        return self.nodes[: self._primary_count]

    # Topology ---------------------------------------------------------------------------------------------------------

    def replicas_of(self, which: NodeName) -> list[NodeHandle]:
        """Return the reachable replicas of a primary.

        Args:
            which: The primary, or a key that it serves.
        """
        return self._find_replicas(self.node(which))

    def _find_replicas(self, primary: NodeHandle) -> list[NodeHandle]:
        """Return the reachable nodes that replicate `primary`, according to their own view."""
        return [
            member
            for member in self._reachable_nodes
            if self._fetch_view(member).get(member.id, _UNKNOWN_NODE).primary_id == primary.id
        ]

    def _find_primary(self, key: Key | None) -> NodeHandle:
        """Return the primary that serves `key`.

        Raises: TypeError if there is no key to choose by; ValueError if no node is reachable.
        """
        if key is None and self._primary_count > 1:
            raise TypeError("Pass a node, or a key to select the primary that serves it.")
        if not self._reachable_nodes:
            raise ValueError("No node is reachable, so the key's primary is unknown. Pass a node, or call heal().")
        return self._find_slot_owner(self._fetch_slot(key or b""))

    def _fetch_slot(self, key: Key) -> int:
        """Return the hash slot of `key`."""
        return int(self._execute(self._reachable_nodes[:1], ["CLUSTER", "KEYSLOT", key])[0][0])

    def _find_slot_owner(self, slot: int) -> NodeHandle:
        """Return the owner of `slot` according to the first reachable node."""
        view = self._fetch_view(self._reachable_nodes[0])
        return next(member for member in self.nodes if any(low <= slot <= high for low, high in view[member.id].slots))

    def _fetch_view(self, node: NodeHandle) -> dict[str, _NodesLine]:
        """Return the parsed CLUSTER NODES output of `node`, keyed by node ID."""
        text = self._execute([node], ["CLUSTER", "NODES"])[0][0]
        return {line.split()[0]: _NodesLine(line.split()) for line in text.decode().splitlines()}

    # Failure injection ------------------------------------------------------------------------------------------------

    def _build_cut_request(self, scope: str) -> list[str]:
        """Return the REHEARSE CUT with `scope` that keeps a reachable node apart from the paused and partitioned ones."""
        return ["REHEARSE", "CUT", scope, *(self.nodes[number].id for number in self._paused | self._partitioned)]

    def _isolate(self, nodes: list[NodeHandle]) -> None:
        """Stop `nodes` from serving clients, then cut the bus and replication between them and all other nodes."""
        super()._isolate(nodes)
        self._execute(self._reachable_nodes, self._build_cut_request("BUS"))
        ids = [member.id for member in self.nodes if member not in nodes]
        self._execute(nodes, ["REHEARSE", "CUT", "CLIENTS", *ids], ["REHEARSE", "FAILED", *ids])

    def _announce_unreachable(self) -> None:
        """Make the reachable nodes mark exactly the others as failed at once, instead of after the node timeout."""
        reachable = self._reachable_nodes
        self._execute(reachable, ["REHEARSE", "FAILED", *(member.id for member in self.nodes if member not in reachable)])

    def _promote_replicas(self, nodes: list[NodeHandle], *, complete: bool = False) -> None:
        """Promote a replica in place of each primary in `nodes`, then wait until the cluster serves again.

        `nodes` are killed, paused or partitioned. A primary that has no suitable replica is skipped.
        """
        if not self._reachable_nodes:
            return
        for node in nodes:
            owns_slots = self._fetch_view(self._reachable_nodes[0])[node.id].slots
            if owns_slots and (successor := self._choose_successor(node, complete=complete)):
                self._take_over(successor)
        self._wait_for_agreement()
        # In a small cluster the remaining primaries were a minority, and would otherwise wait before serving again.
        self._execute(self._reachable_nodes, ["REHEARSE", "AGREED"])
        self._wait_until(self._is_serving, "a node still reports that the cluster is down")

    def _take_over(self, replica: NodeHandle) -> None:
        """Promote `replica`, whose primary is unreachable."""
        try:
            self._execute([replica], ["CLUSTER", "FAILOVER", "TAKEOVER"])
        except NodeReplyError:
            if not self._owns_slots(replica):  # With automatic failover enabled, it may just have been elected.
                raise

    def _owns_slots(self, node: NodeHandle) -> bool:
        """Return whether `node` is a primary with slots, according to its own view."""
        return bool(self._fetch_view(node)[node.id].slots)

    def failover(self, which: NodeName | None = None) -> None:
        """Promote a replica to primary of its shard.

        If the primary is reachable, this is a coordinated CLUSTER FAILOVER, which loses no writes. Otherwise the
        replica takes over.

        Args:
            which: Any node of the shard, or a key that the shard serves.

        Raises: ValueError if the shard has no reachable replica.
        """
        node = self.node(which)
        view = self._fetch_view(self._reachable_nodes[0]) if self._reachable_nodes else {}
        primary_id = view.get(node.id, _UNKNOWN_NODE).primary_id or node.id
        primary = next(member for member in self.nodes if member.id == primary_id)
        candidates = self._find_replicas(primary)
        if not candidates:
            raise ValueError(f"{primary.host}:{primary.port} has no replica that is reachable, so it cannot fail over")
        self._record("fail over from", [primary])
        if primary in self._reachable_nodes:
            successor = node if node in candidates else candidates[0]
            self._execute([successor], ["CLUSTER", "FAILOVER"])
            self._wait_until(lambda: self._owns_slots(successor), "the replica has not been promoted")
            self._wait_for_agreement()
            self._wait_for_replicas()
        else:
            self._promote_replicas([primary])
        self.checkpoint()

    def _rejoin(self, isolated: list[NodeHandle]) -> None:
        """Wait until the reachable nodes have reconnected, agree on the topology, are in sync and serve clients."""
        nodes = self._reachable_nodes
        self._execute([node for node in nodes if node not in isolated], self._build_cut_request("BUS"))
        # Their clients stay blocked until these nodes have learned the current slot owners.
        self._execute(isolated, self._build_cut_request("CLIENTS"))
        self._announce_unreachable()
        self._wait_for_agreement()
        self._execute(nodes, ["REHEARSE", "AGREED"], self._build_cut_request("BUS"))
        self._wait_until(self._resolve_fenced_primaries, "a synchronous primary has not been confirmed")
        self._wait_for_replicas()

    def _resolve_fenced_primaries(self) -> bool:
        """Replace each synchronous primary that cannot prove that it has its data, or else make it serve what it has.

        In production an election or an operator would. Returns whether there is nothing left to wait for.
        """
        nodes = self._reachable_nodes
        states = [self._fetch_info(node, "replication").get("sync_state") for node in nodes]
        for node, state in zip(nodes, states, strict=True):
            if state == "fenced" and self._owns_slots(node):
                self._execute([self._choose_successor(node, complete=True) or node], ["CLUSTER", "FAILOVER", "TAKEOVER"])
                self._wait_for_agreement()
                self._execute(nodes, ["REHEARSE", "AGREED"])
                return False
        return "pending" not in states or self._is_serving()

    def _wait_for_replicas(self) -> None:
        """Wait until the reachable replicas are in sync, and the reachable nodes serve clients."""
        self._wait_until(self._are_replicas_in_sync, "a replica is not in sync")
        self._wait_until(self._is_serving, "a node still reports that the cluster is down")

    def move_slot(self, key: Key, to: NodeName) -> None:
        """Migrate the hash slot of `key`, with all its keys, and wait until every node knows the new owner.

        Args:
            key: Any key in the slot.
            to: The target primary, or a key that it serves. Nothing happens if it already owns the slot.
        """
        target, source = self.node(to), self._find_primary(key)
        if source == target:
            return
        slot = self._fetch_slot(key)
        self._record(f"move slot {slot} to", [target])
        self._execute([source], ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id])
        self._wait_until(lambda: self._find_slot_owner(slot) == target, "the slot has not moved")
        self._wait_for_agreement()
        self.checkpoint()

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
        """Return whether all reachable nodes report `cluster_state:ok`, and no synchronous primary awaits confirmation.

        Also returns True if an unreachable node owns slots, because the cluster cannot recover by waiting then.
        """
        view, nodes = self._fetch_view(self._reachable_nodes[0]), self._reachable_nodes
        if any(view[member.id].slots for member in self.nodes if member not in nodes):
            return True
        replies = self._execute(nodes, ["CLUSTER", "INFO"], ["INFO", "replication"])
        return all(b"cluster_state:ok" in cluster and b"sync_state:pending" not in own for cluster, own in replies)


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
