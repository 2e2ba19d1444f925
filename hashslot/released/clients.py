"""Compatibility aliases for the names that moved to `hashslot.testing.endpoints`."""

from hashslot.testing.endpoints import ClientEndpoint, ClientT, ClusterEndpoint

Reachable = ClientEndpoint
ReachableCluster = ClusterEndpoint

__all__ = ["ClientT", "Reachable", "ReachableCluster"]
