"""Makes a cluster of running nodes that have none: plan, check that they are free, MEET, slots, replicas. I/O.

Safe to interrupt and to run again with the same nodes: what is done already is left as it is.
"""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from hashslot.admin.connection import AdminConnection, AdminError, ConnectOptions, ErrorReply, NodeUnreachable
from hashslot.admin.remote_cluster import RemoteCluster, all_nodes_agree, query_node
from hashslot.cluster.admin.layout import PlannedShard, plan_layout
from hashslot.cluster.admin.observed import HostPort, ObservedCluster, ObservedNode
from hashslot.cluster.slots import expand_ranges
from hashslot.cluster.topology import TopologyError
from hashslot.gossip.ids import NodeId


class ClusterCreator:
    """A cluster to be. shards: its layout. AdminError when the nodes do not suffice or are not free."""

    def __init__(self, nodes: Sequence[HostPort], replicas: int, access: ConnectOptions, *, allow_few: bool = False) -> None:
        try:
            self.shards: list[PlannedShard] = plan_layout(nodes, replicas, allow_few=allow_few)
        except TopologyError as error:
            raise AdminError(str(error)) from None
        self._nodes = list(nodes)
        self._connections = {node: AdminConnection(node, access) for node in nodes}
        self._access = access
        self._members = self._query_nodes()
        self._check_nodes_are_unused()

    def close(self) -> None:
        """Let go of the connections."""
        for link in self._connections.values():
            link.close()

    def _query_nodes(self) -> dict[HostPort, ObservedNode]:
        def look(node: HostPort) -> ObservedNode | NodeUnreachable:
            try:
                return query_node(self._connections[node])
            except NodeUnreachable as error:
                return error

        with ThreadPoolExecutor(16) as pool:
            found = dict(zip(self._nodes, pool.map(look, self._nodes), strict=True))
        silent = [str(one) for one in found.values() if isinstance(one, NodeUnreachable)]
        if silent:
            raise AdminError("; ".join(silent))
        return {node: one for node, one in found.items() if isinstance(one, ObservedNode)}

    def _check_nodes_are_unused(self) -> None:
        """Every node must be free: it knows nobody but the others named here, and holds nothing but what is planned."""
        ids = {member.id: node for node, member in self._members.items()}
        if len(ids) < len(self._members):
            twice = next(node for node, member in self._members.items() if ids[member.id] != node)
            raise AdminError(f"{twice} and {ids[self._members[twice].id]} are the same node: name each once")
        planned = {shard.primary: set(expand_ranges([shard.slots])) for shard in self.shards}
        for node, member in self._members.items():
            assert member.view is not None
            others = [seen for seen in member.view.nodes.values() if seen.is_member and seen.id not in ids]
            if others:
                raise AdminError(
                    f"{node} is a member of a cluster already (it knows {others[0].host}:{others[0].port}): "
                    "`del-node` it there, or choose another"
                )
            holds = set(expand_ranges(member.entry.slots)) if member.is_primary else set()
            if holds - planned.get(node, set()):
                raise AdminError(f"{node} owns other slots than this plan gives it: CLUSTER RESET it if it is free")
            if member.keys and not holds and member.is_primary:
                raise AdminError(f"{node} holds {member.keys:,} keys: FLUSHALL it if they are of no use, or choose another")

    def run(self) -> ObservedCluster:
        """Carry it out; the cluster is usable when this returns. AdminError."""
        for epoch, shard in enumerate(self.shards, 1):
            # Different epochs from the start, so that nodes have no collision to resolve. Refused when it has one already.
            self._connections[shard.primary].execute_many([("CLUSTER", "SET-CONFIG-EPOCH", epoch)])
        first = self._nodes[0]
        for node in self._nodes[1:]:
            seen = self._members[node].entry
            bus = () if seen.bus_port == seen.port + 10000 else (seen.bus_port,)
            self._connections[first].execute("CLUSTER", "MEET", self._connections[node].resolve_ip(), node.port, *bus)
        with RemoteCluster(first, self._access) as cluster:
            count = len(self._nodes)
            cluster.wait_until(
                lambda picture: (
                    len(picture.reachable_nodes) == count
                    and all(
                        one.view and sum(seen.is_member for seen in one.view.nodes.values()) == count
                        for one in picture.reachable_nodes
                    )
                ),
                "known to each other (are their bus ports, normally port + 10000, reachable for each other?)",
            )
            for shard in self.shards:
                self._assign_slots(shard)
            cluster.wait_until_agreed("agreed on the slots")
            for shard in self.shards:
                for replica in shard.replicas:
                    self._make_replica(replica, self._members[shard.primary].id)
            cluster.wait_until(
                lambda picture: all_nodes_agree(picture) and self._are_replicas_ready(picture),
                "in sync with their primaries",
            )
            return cluster.observed

    def _assign_slots(self, shard: PlannedShard) -> None:
        held = set(expand_ranges(self._members[shard.primary].entry.slots))
        missing = [slot for slot in expand_ranges([shard.slots]) if slot not in held]
        if missing:
            self._connections[shard.primary].execute("CLUSTER", "ADDSLOTS", *missing)

    def _make_replica(self, replica: HostPort, primary: NodeId) -> None:
        if self._members[replica].entry.primary != primary:
            try:
                self._connections[replica].execute("CLUSTER", "REPLICATE", primary)
            except ErrorReply as error:
                raise AdminError(f"{error}; run `create` again with the same nodes to go on") from None

    def _are_replicas_ready(self, picture: ObservedCluster) -> bool:
        replicas = sum(len(shard.replicas) for shard in self.shards)
        # Also in the others' eyes: who asks any node for the replicas should be told of all.
        return sum(one.link_status == "up" for one in picture.reachable_nodes) == replicas and all(
            one.view is not None and sum(not seen.is_primary for seen in one.view.nodes.values()) == replicas
            for one in picture.reachable_nodes
        )
