"""`hashslot cluster create`: form a cluster from running nodes with MEET, ADDSLOTS and REPLICATE. Performs I/O.

It is safe to interrupt and to run again with the same nodes: completed steps are skipped.
"""

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from hashslot.admin.members.membership import require_compatible_servers, send_meet
from hashslot.admin.remote.connection import AdminConnection, AdminError, ErrorReply, NodeUnreachable
from hashslot.admin.remote.remote_cluster import RemoteCluster, query_node
from hashslot.admin.remote.results import require_working
from hashslot.admin.reporter import Reporter
from hashslot.client.options import ConnectOptions
from hashslot.cluster.slots import expand_ranges
from hashslot.cluster.topology import TopologyError
from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.health.checks import Problem, find_zone_problems
from hashslot.health.observed import ObservedCluster, ObservedNode
from hashslot.health.readiness import all_nodes_agree
from hashslot.placement.layout import PlannedShard, plan_layout


def create_cluster(
    nodes: Sequence[HostPort], replicas: int, connect_options: ConnectOptions, reporter: Reporter, *, allow_few: bool
) -> ObservedCluster | None:
    """Report the plan of a `ClusterCreator`, and return the new cluster if `reporter` confirms it. Raises: AdminError."""
    with closing(ClusterCreator(nodes, replicas, connect_options, allow_few=allow_few)) as creator:
        reporter.report_layout(creator.shards, creator.zones)
        reporter.report_problems(creator.find_zone_problems())
        return creator.run() if reporter.confirm(f"Create a cluster of these {len(nodes)} nodes?") else None


class ClusterCreator:
    """Plans a new cluster (`shards`) and checks its nodes on construction. `run` then creates it.

    Raises: AdminError if there are too few nodes, or one is unreachable or already in use.
    """

    def __init__(
        self, nodes: Sequence[HostPort], replicas: int, connect_options: ConnectOptions, *, allow_few: bool = False
    ) -> None:
        """Plan a cluster of `nodes` with `replicas` replicas per primary, and check that the nodes answer and are unused.

        Nothing is changed until `run`. If `allow_few` is true, fewer than three primaries are accepted.

        Raises: AdminError if there are too few nodes, or one is unreachable or already in use.
        """
        try:
            plan_layout(nodes, replicas, allow_few=allow_few)  # Refuses the arguments before any node is queried.
        except TopologyError as error:
            raise AdminError(str(error)) from None
        self._nodes = list(nodes)
        self._connections = {node: AdminConnection(node, connect_options) for node in nodes}
        self._connect_options = connect_options
        self._members = self._query_nodes()
        self.zones = {node: member.zone for node, member in self._members.items()}
        self.shards: list[PlannedShard] = plan_layout(nodes, replicas, allow_few=allow_few, zones=self.zones)
        self._check_nodes_are_unused()
        require_compatible_servers(self._members.values())

    def find_zone_problems(self) -> list[Problem]:
        """Return the warnings about availability zones that `check` would give for the planned cluster."""
        zones = [[self.zones[node] for node in (shard.primary, *shard.replicas)] for shard in self.shards]
        return find_zone_problems([self._members[shard.primary] for shard in self.shards], zones)

    def close(self) -> None:
        """Close the connections to all nodes."""
        for connection in self._connections.values():
            connection.close()

    def _query_nodes(self) -> dict[HostPort, ObservedNode]:
        """Query all nodes in parallel, and return each one's state by its address.

        Raises: AdminError that lists every node that did not answer.
        """

        def query(node: HostPort) -> ObservedNode | NodeUnreachable:
            """Return the node's state, or the error if it does not answer."""
            try:
                return query_node(self._connections[node])
            except NodeUnreachable as error:
                return error

        with ThreadPoolExecutor(16) as pool:
            results = dict(zip(self._nodes, pool.map(query, self._nodes), strict=True))
        errors = [str(result) for result in results.values() if isinstance(result, NodeUnreachable)]
        if errors:
            raise AdminError("; ".join(errors))
        return {node: result for node, result in results.items() if isinstance(result, ObservedNode)}

    def _check_nodes_are_unused(self) -> None:
        """Check that the nodes given for the new cluster are distinct and not in use elsewhere.

        A node may not know any node outside the new cluster, own slots other than those planned for it, or hold keys as
        a primary without slots.

        Raises: AdminError if a node fails the check.
        """
        ids = {member.id: node for node, member in self._members.items()}
        if len(ids) < len(self._members):
            duplicate = next(node for node, member in self._members.items() if ids[member.id] != node)
            raise AdminError(f"{duplicate} and {ids[self._members[duplicate].id]} are the same node: list each node once")
        planned = {shard.primary: set(expand_ranges([shard.slots])) for shard in self.shards}
        for node, member in self._members.items():
            assert member.view is not None
            others = [entry for entry in member.view.nodes.values() if entry.is_member and entry.id not in ids]
            if others:
                raise AdminError(
                    f"{node} already belongs to a cluster (it knows {others[0].host}:{others[0].port}): "
                    "remove it with `del-node`, or choose another node"
                )
            owned = set(expand_ranges(member.entry.slots)) if member.is_primary else set()
            if owned - planned.get(node, set()):
                raise AdminError(f"{node} owns slots outside this plan: run CLUSTER RESET on it if it is unused")
            if member.keys and not owned and member.is_primary:
                raise AdminError(
                    f"{node} holds {member.keys:,} keys: run FLUSHALL on it if they are not needed, or choose another node"
                )

    def run(self) -> ObservedCluster:
        """Create the cluster, wait until it is usable, and return its observed state.

        Raises: AdminError if a step fails or times out.
        """
        for epoch, shard in enumerate(self.shards, 1):
            # Start with distinct epochs, so that there are no collisions to resolve. A node that already has one
            # refuses, which is fine.
            self._connections[shard.primary].execute_many([("CLUSTER", "SET-CONFIG-EPOCH", epoch)])
        first = self._nodes[0]
        for node in self._nodes[1:]:
            member = self._members[node]
            ip = member.internal_address.name if member.internal_address else self._connections[node].resolve_ip()
            send_meet(self._connections[first], ip, member)
        with RemoteCluster(first, self._connect_options) as cluster:
            count = len(self._nodes)
            cluster.wait_until(
                lambda observed: (
                    len(observed.reachable_nodes) == count
                    and all(
                        member.view and sum(entry.is_member for entry in member.view.nodes.values()) == count
                        for member in observed.reachable_nodes
                    )
                ),
                "the nodes to meet (can they reach each other's bus ports, normally port + 10000?)",
            )
            for shard in self.shards:
                self._assign_slots(shard)
            cluster.wait_until_agreed("the nodes to agree on the slots")
            for shard in self.shards:
                for replica in shard.replicas:
                    self._make_replica(replica, self._members[shard.primary].id)
            cluster.wait_until(
                lambda observed: all_nodes_agree(observed) and self._are_replicas_ready(observed),
                "the replicas to sync",
            )
            require_working(cluster.observed, [member.id for member in self._members.values()], "has joined")
            return cluster.observed

    def _assign_slots(self, shard: PlannedShard) -> None:
        """Run ADDSLOTS on the primary of `shard` for the planned slots that it does not own yet."""
        held = set(expand_ranges(self._members[shard.primary].entry.slots))
        missing = [slot for slot in expand_ranges([shard.slots]) if slot not in held]
        if missing:
            self._connections[shard.primary].execute("CLUSTER", "ADDSLOTS", *missing)

    def _make_replica(self, replica: HostPort, primary: NodeId) -> None:
        """Run CLUSTER REPLICATE on `replica`, unless it already replicates `primary`."""
        if self._members[replica].entry.primary != primary:
            try:
                self._connections[replica].execute("CLUSTER", "REPLICATE", primary)
            except ErrorReply as error:
                raise AdminError(f"{error}; run `create` again with the same nodes to resume") from None

    def _are_replicas_ready(self, observed: ObservedCluster) -> bool:
        """Return whether all planned replicas have their replication link up and are known as replicas by every node."""
        replicas = sum(len(shard.replicas) for shard in self.shards)
        # A client may ask any node for the replicas.
        return sum(member.link_status == "up" for member in observed.reachable_nodes) == replicas and all(
            member.view is not None and sum(not entry.is_primary for entry in member.view.nodes.values()) == replicas
            for member in observed.reachable_nodes
        )
