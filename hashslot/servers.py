"""Compatibility aliases for the names that moved to `hashslot.testing.servers`."""

from hashslot.testing.launcher_process import NotStarted
from hashslot.testing.servers import (
    DataLoader,
    InjectedFault,
    Key,
    ManagedServers,
    NodeHandle,
    Server,
    format_settings,
    resolve_replica_count,
)

Answer = InjectedFault
Fill = DataLoader
Node = NodeHandle
Servers = ManagedServers
as_settings = format_settings
replicas_each = resolve_replica_count

__all__ = ["Answer", "Fill", "Key", "Node", "NotStarted", "Server", "Servers", "as_settings", "replicas_each"]
