"""Sends the nodes of test servers the requests of `local/remote_control/faults.py` that apply their network faults."""

from collections.abc import Iterable

from msgspec.structs import replace

from hashslot.client.replies import Request
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.parts.group import NodeGroup
from hashslot.testing.parts.topology import GroupTopology


class GroupNetwork:
    """Applies the faults of a group. Partitions are applied node by node, because their order protects writes."""

    def __init__(self, group: NodeGroup, topology: GroupTopology) -> None:
        """Prepare to apply the faults of `group`."""
        self._group = group
        self._topology = topology

    def apply_conditions(self) -> None:
        """Send each running node the changes of its `NodeConditions`, such as replication lag and latency."""
        faults = self._group.faults
        for node in self._group.running_nodes:
            conditions = faults.get_conditions(node.id)
            if self._topology.needs_lag_for_partition(node):
                conditions = replace(conditions, lag_ms=None)
            with faults.track_requests(node.id, conditions.build_requests()) as missing:
                if missing:
                    self._group.execute([node], *missing)

    def apply_partitions(self, nodes: Iterable[NodeHandle], *, clients: bool = False) -> None:
        """Configure each of `nodes` with the peers from which it is currently partitioned.

        With `clients`, these nodes also stop serving clients until the next call.
        """
        for node in nodes:
            self._group.execute([node], self.build_cut(node, clients=clients))

    def build_cut(self, node: NodeHandle, *, clients: bool) -> Request:
        """Return the REHEARSE CUT request that applies the current partitions to `node`.

        With `clients`, the request also stops `node` from serving clients. A standalone server has no bus to partition.
        """
        members = [member.id for member in self._group.nodes] if self._topology.is_clustered else []
        return self._group.faults.build_cut(node.id, members, clients=clients)
