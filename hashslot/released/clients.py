"""Compatibility aliases for the names that moved to `hashslot.testing.endpoints`."""

from hashslot.testing.cluster import Cluster
from hashslot.testing.endpoints import ClientEndpoint, ClientT, ClusterEndpoint
from hashslot.testing.servers import ManagedServers

# These classes used to inherit from the two.
ClientEndpoint.register(ManagedServers)  # type: ignore[type-abstract]
ClusterEndpoint.register(Cluster)

Reachable = ClientEndpoint
ReachableCluster = ClusterEndpoint

__all__ = ["ClientT", "Reachable", "ReachableCluster"]
