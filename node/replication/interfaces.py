"""What lies above replication, as far as it is used here. For type checkers only: see `node/engine/above.py`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from hashslot.cluster.slots import SlotRange
from hashslot.gossip.ids import NodeId
from hashslot.node.clients.blocking import BlockedClients
from hashslot.node.clients.tracking import ClientTracking
from hashslot.node.engine.client import Client
from hashslot.node.engine.interfaces import MigrationHooks
from hashslot.node.persistence import interfaces


class Node(interfaces.Node, Protocol):
    """The node that follows another, or is followed."""

    blocking: BlockedClients
    internal_client: Client
    tracking: ClientTracking

    @property
    def shutdown(self) -> ShutdownStatus: ...
    @property
    def migrations(self) -> SlotImports: ...

    def remove_client(self, client: Client) -> None: ...
    def new_client(self) -> Client: ...
    def pause_for_failover(self, until_ms: int) -> None: ...


class ShutdownStatus(Protocol):
    """`program/closing.py`: whether the process is about to end."""

    is_exiting: bool

    @property
    def remaining_ms(self) -> int: ...
    @property
    def is_pending(self) -> bool: ...


class SlotImports(MigrationHooks, Protocol):
    """`migration/jobs.py`: slots that the primary is taking, of which replicas are told too."""

    def start_import(self, client: Client, name: str, source: NodeId | None, ranges: Sequence[SlotRange]) -> None: ...
    def on_full_sync(self) -> None: ...
    def propagate_active_imports(self) -> None: ...


class StreamRecorder(Protocol):
    """`aof/appending.py`: keeps the stream on disk."""

    @property
    def has_unflushed_data(self) -> bool: ...
    @property
    def is_full(self) -> bool: ...
    def record(self, data: bytes) -> None: ...
    def on_data_discarded(self) -> None: ...
    def on_full_sync_loaded(self) -> None: ...
