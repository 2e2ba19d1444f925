"""Compatibility alias for the class that moved to `hashslot.testing.external`."""

from hashslot.testing.external import ExternalCluster

RunningCluster = ExternalCluster

__all__ = ["RunningCluster"]
