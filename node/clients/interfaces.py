"""What the `clients` subpackage needs from the layers above it. For type checking only; see `node/engine/interfaces.py`."""

from __future__ import annotations

from typing import Protocol

from hashslot.node.clients.maint_notifications import MaintenanceState
from hashslot.node.clients.pubsub import PubSub
from hashslot.node.engine import interfaces
from hashslot.node.engine.client import Client
from hashslot.node.engine.executor import Executor


class Node(interfaces.Node, Protocol):
    """The node as seen by the `clients` subpackage."""

    executor: Executor
    pubsub: PubSub

    @property
    def planned_maintenance(self) -> MaintenanceState:
        """The upcoming changes to notify clients of: slots that are leaving this node, a failover, or a full sync."""

    def pause_all_except(self, client: Client | None) -> None:
        """Pause the commands of every client except `client` (REHEARSE CUT). None ends this pause."""

    def time_out_blocked_clients(self) -> None:
        """Unblock the clients whose blocking command has timed out."""
