"""The roles of test servers, and the names by which a test refers to their nodes."""

from collections.abc import Sequence
from typing import cast

from hashslot.client.replies import Address
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.parts.group import Key, NodeGroup

NodeName = NodeHandle | int | Address | Key
"""A node's handle, index, port, `(host, port)`, "host:port" or ID; or else a key, which stands for its primary."""
NodeNames = NodeName | Sequence[NodeName]
"""A `NodeName` or an availability zone, or a list of them."""


class GroupTopology:
    """The roles of a standalone server. `ClusterTopology` and `SentinelTopology` add replicas."""

    is_clustered = False

    def __init__(self, group: NodeGroup) -> None:
        """Create a view of the roles in `group`."""
        self._group = group

    # Names ------------------------------------------------------------------------------------------------------------

    def find_node(self, which: NodeName | None) -> NodeHandle:
        """Return an up-to-date handle for a node. `ManagedServers.node` documents the names and the errors."""
        self._group.require_running()
        if isinstance(which, NodeHandle):
            which = which.number
        if which is None:
            return self.find_primary(None)
        if isinstance(which, str | bytes):
            return self._find_by_text(which)
        if not isinstance(which, int | tuple):
            raise TypeError(f"Expected a node, its index, port or address, or a key, but got {which!r}.")
        for node in self._group.nodes:
            if which in (node.number, node.port, node.address, ("localhost", node.port)):
                return node
        raise ValueError(f"No node has the index, port or address {which!r}. The ports are {self._group.ports}.")

    def _find_by_text(self, name: Key) -> NodeHandle:
        """Return the node whose ID, port or address is `name`, or else the primary that serves the key `name`."""
        text = name if isinstance(name, str) else name.decode("latin-1")
        for node in self._group.nodes:
            if text in (node.id, str(node.port), f"{node.host}:{node.port}", f"localhost:{node.port}"):
                return node
        if members := self._list_zone_members(name):
            ports = [node.port for node in members]
            raise ValueError(f"{text} is an availability zone, but one node is needed. Pass one of the ports {ports}.")
        return self.find_primary(name)

    def select_nodes(self, which: NodeNames | None) -> list[NodeHandle]:
        """Return the nodes that `which` stands for, each once. The name of an availability zone stands for all its nodes.

        Raises: ValueError if `which` is an empty list.
        """
        if not _is_list(which):
            name = cast("NodeName | None", which)
            return self._list_zone_members(name) or [self.find_node(name)]
        if not which:
            raise ValueError("The list of nodes is empty. Pass at least one node.")
        selected = [node for name in cast("Sequence[NodeName]", which) for node in self.select_nodes(name)]
        return list(dict.fromkeys(selected))

    def select_running_nodes(self, which: NodeNames | None) -> list[NodeHandle]:
        """Return the nodes that `which` stands for, except killed and paused ones."""
        return [node for node in self.select_nodes(which) if node in self._group.running_nodes]

    def _list_zone_members(self, name: NodeName | None) -> list[NodeHandle]:
        """Return the nodes in the availability zone `name`. There are none if `name` is not the name of a zone."""
        text = name.decode("latin-1") if isinstance(name, bytes) else name
        return [node for node in self._group.nodes if node.zone and node.zone == text]

    # Roles ------------------------------------------------------------------------------------------------------------

    def get_entry_address(self) -> tuple[str, int]:
        """Return the host and port that new clients connect to: the first reachable node's, or else the first node's.

        Raises: NotStarted if the nodes are not running.
        """
        self._group.require_running()
        return (self._group.reachable_nodes or self._group.nodes)[0].address

    def find_primary(self, key: Key | None) -> NodeHandle:
        """Return the primary that serves `key`. A standalone server serves every key."""
        return self._group.nodes[0]

    def find_replicas(self, primary: NodeHandle) -> list[NodeHandle]:
        """Return the reachable replicas of `primary`."""
        return []

    def list_replications(self) -> list[tuple[NodeHandle, NodeHandle]]:
        """Return each pair of a reachable primary and one of its reachable replicas."""
        return [(primary, replica) for primary in self._group.reachable_nodes for replica in self.find_replicas(primary)]

    def get_initial_primaries(self) -> list[NodeHandle]:
        """Return the nodes that were primaries at the start."""
        return self._group.nodes[:1]

    def serves_data(self, node: NodeHandle) -> bool:
        """Return whether `node` holds data. Only Sentinel endpoints do not."""
        return True

    def is_lagging(self, node: NodeHandle) -> bool:
        """Return whether a fault keeps `node` behind its primary, so that it cannot be expected to catch up."""
        return self._group.faults.is_lagging(node.id) or self.needs_lag_for_partition(node)

    def needs_lag_for_partition(self, node: NodeHandle) -> bool:
        """Return whether only lag can partition `node` from its primary. That concerns replicas without a cluster bus."""
        return False

    @property
    def has_elections(self) -> bool:
        """Whether the nodes hold elections by themselves: for synchronous replication, or for automatic failover."""
        return self.is_clustered and self._group.details.has_elections

    def describe_role(self, node: NodeHandle) -> str:
        """Return the role of the running `node` in its own view, such as "replica of node 0"."""
        info = self._group.fetch_info(node, "replication")
        if info["role"] == "master":
            return "primary"
        port = int(info["master_port"])
        return f"replica of node {self.find_node(port).number}" if port in self._group.ports else f"replica of port {port}"

    def require_assigned_slots(self, action: str) -> None:
        """Check that the test has unassigned no slot, which would prevent `action`. Only a cluster has slots."""
        return

    def record_initial_roles(self) -> None:
        """Take note of the roles, because all nodes have just started. Those of a standalone server never change."""
        return

    def wait_for_in_sync_sets(self) -> None:
        """Wait until synchronous replicas are in their in-sync sets. Only a cluster has any."""
        return

    def wait_until_listed(self) -> None:
        """Wait until a new client would discover all nodes. Only a cluster needs time for that."""
        return


def _is_list(which: object) -> bool:
    """Return whether `which` is a sequence of names. A key and a `(host, port)` pair are single names."""
    match which:
        case tuple((str(), int())):
            return False
    return isinstance(which, Sequence) and not isinstance(which, str | bytes | bytearray | memoryview)
