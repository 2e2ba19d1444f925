"""Protocols for what replication needs from higher layers. For type checkers only: see `node/engine/interfaces.py`."""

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
    """The node that acts as a primary or a replica."""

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
    """Whether the process is shutting down. Implemented in `node/runtime/shutdown.py`."""

    is_exiting: bool

    @property
    def remaining_ms(self) -> int: ...
    @property
    def is_pending(self) -> bool: ...


class SlotImports(MigrationHooks, Protocol):
    """The slot imports of a primary, which its replicas track. Implemented in `migration/jobs.py`."""

    def start_import(self, client: Client, name: str, source: NodeId | None, ranges: Sequence[SlotRange]) -> None: ...
    def on_full_sync(self) -> None: ...
    def propagate_active_imports(self) -> None: ...


class StreamRecorder(Protocol):
    """Stores the replication stream on disk. Implemented in `node/aof/append_only_file.py`."""

    @property
    def has_unflushed_data(self) -> bool: ...
    @property
    def is_full(self) -> bool: ...
    def record(self, data: bytes) -> None: ...
    def on_data_discarded(self) -> None: ...
    def on_full_sync_loaded(self) -> None: ...
