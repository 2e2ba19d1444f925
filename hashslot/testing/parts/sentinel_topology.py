"""The roles in a `SentinelGroup`: the Sentinel endpoints, one primary and its replicas."""

from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.parts.group import Key, NodeGroup
from hashslot.testing.parts.topology import GroupTopology


class SentinelTopology(GroupTopology):
    """The roles of a group whose first `sentinel_count` nodes are endpoints. `primary_number` is that of the primary."""

    def __init__(self, group: NodeGroup, sentinel_count: int) -> None:
        """Create the roles of `group`. The first node after the endpoints starts as the primary."""
        super().__init__(group)
        self.sentinel_count = sentinel_count
        self.primary_number = sentinel_count

    def record_initial_roles(self) -> None:
        """Make the first data node the primary again, because all nodes have just started."""
        self.primary_number = self.sentinel_count

    def set_primary(self, node: NodeHandle) -> None:
        """Note that `node` has been promoted."""
        self.primary_number = node.number

    @property
    def primary(self) -> NodeHandle:
        """The node that the endpoints report as the primary."""
        self._group.require_running()
        return self._group.nodes[self.primary_number]

    @property
    def replicas(self) -> list[NodeHandle]:
        """The other data nodes, reachable or not."""
        return [node for node in self._group.nodes[self.sentinel_count :] if node.number != self.primary_number]

    @property
    def endpoints(self) -> list[NodeHandle]:
        """The Sentinel endpoints, reachable or not."""
        return self._group.nodes[: self.sentinel_count]

    @property
    def reachable_endpoints(self) -> list[NodeHandle]:
        """The Sentinel endpoints that are not killed, paused or partitioned."""
        return [node for node in self._group.reachable_nodes if not self.serves_data(node)]

    def get_entry_address(self) -> tuple[str, int]:
        """Return the host and port of the current primary."""
        return self.primary.address

    def find_primary(self, key: Key | None) -> NodeHandle:
        """Return the current primary, which serves every key."""
        return self.primary

    def get_initial_primaries(self) -> list[NodeHandle]:
        """Return the node that was the primary at the start."""
        return [self._group.nodes[self.sentinel_count]]

    def serves_data(self, node: NodeHandle) -> bool:
        """Return whether `node` is the primary or a replica."""
        return node.number >= self.sentinel_count

    def find_replicas(self, primary: NodeHandle) -> list[NodeHandle]:
        """Return the reachable replicas if `primary` is the current primary, and otherwise none."""
        is_current = primary.number == self.primary_number
        return [node for node in self.replicas if node in self._group.reachable_nodes] if is_current else []

    def needs_lag_for_partition(self, node: NodeHandle) -> bool:
        """Return whether `node` is a replica on the other side of a partition from the primary."""
        faults = self._group.faults
        is_replica = self.get_role(node) == "slave"
        return is_replica and faults.is_partitioned(node.id) != faults.is_partitioned(self.primary.id)

    def describe_role(self, node: NodeHandle) -> str:
        """Return the role that the running `node` reports for itself, or "Sentinel endpoint", for a failure report."""
        return super().describe_role(node) if self.serves_data(node) else "Sentinel endpoint"

    def get_role(self, node: NodeHandle) -> str:
        """Return the role of `node` in Sentinel's terms."""
        if node.number == self.primary_number:
            return "master"
        return "slave" if self.serves_data(node) else "sentinel"
