"""Real servers for comparison."""

from tests.support.processes.reference_clients import redis70, valkey91

__all__ = ["redis70", "valkey91"]
