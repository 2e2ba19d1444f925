"""Compatibility aliases for the names that moved to `hashslot.testing`."""

from hashslot.local.launching.node_options import resolve_replica_count
from hashslot.local.remote_control.messages import NodeHandle, NotStarted
from hashslot.testing.options import DataLoader, format_settings
from hashslot.testing.parts.group import Key
from hashslot.testing.parts.request_faults import InjectedFault
from hashslot.testing.servers import ManagedServers
from hashslot.testing.standalone import Server

Answer = InjectedFault
Fill = DataLoader
Node = NodeHandle
Servers = ManagedServers
as_settings = format_settings
replicas_each = resolve_replica_count

__all__ = ["Answer", "Fill", "Key", "Node", "NotStarted", "Server", "Servers", "as_settings", "replicas_each"]
