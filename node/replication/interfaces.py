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
from hashslot.node.replication.compatibility import CommandGroup


class Node(interfaces.Node, Protocol):
    """The node that acts as a primary or a replica."""

    blocking: BlockedClients
    internal_client: Client
    tracking: ClientTracking

    @property
    def shutdown(self) -> ShutdownStatus:
        """The node's shutdown state: whether it is waiting to shut down, or already exiting."""

    @property
    def migrations(self) -> SlotImports:
        """The node's slot migration manager, which replication notifies of full syncs and of the primary's slot imports."""

    def remove_client(self, client: Client) -> None:
        """Remove the disconnected `client` from the node and all its subsystems."""

    def new_client(self) -> Client:
        """Create and register a `Client` with the next client ID. A replica uses one to run its primary's commands."""

    def pause_for_failover(self, until_ms: int) -> None:
        """Pause client writes until the monotonic time `until_ms`, so that a replica can catch up. 0 ends the pause."""


class ShutdownStatus(Protocol):
    """Whether the process is shutting down. Implemented in `node/runtime/shutdown.py`."""

    is_exiting: bool

    @property
    def remaining_ms(self) -> int:
        """The milliseconds until a pending shutdown stops waiting for replicas, or 0 if none is pending."""

    @property
    def is_pending(self) -> bool:
        """Whether a shutdown has been requested and is waiting for replicas to catch up or for a failover to finish."""


class SlotImports(MigrationHooks, Protocol):
    """The slot imports of a primary, which its replicas track. Implemented in `migration/jobs.py`."""

    def start_import(self, client: Client, name: str, source: NodeId | None, ranges: Sequence[SlotRange]) -> None:
        """Start a migration job called `name` that imports the slot `ranges` from the node `source` (None if unknown).

        `client` is the connection that announced the import. If that is this node's primary, the primary does the
        importing, and this replica only hides the slots' keys from clients until the import ends.
        """

    def on_full_sync(self) -> None:
        """On a replica that has done a full sync, mark as failed the slot imports that its primary announced earlier.

        The primary announces again the imports that are still running.
        """

    def propagate_active_imports(self) -> None:
        """Send CLUSTER SYNCSLOTS ESTABLISH to the replicas for each running slot import.

        A replica that is starting a full sync thereby learns to hide the partly imported keys.
        """


class StreamRecorder(Protocol):
    """Stores the replication stream on disk. Implemented in `node/aof/append_only_file.py`."""

    lacks_synced_data: bool
    """Whether a full sync has replaced the dataset, and the files do not hold the new one yet."""

    @property
    def safe_offset(self) -> int | None:
        """The replication offset up to which the data is as durable as `appendfsync` requires. None if all of it is."""

    @property
    def has_unflushed_data(self) -> bool:
        """Whether the AOF has data that must reach the disk before any further reply may be sent."""

    @property
    def is_full(self) -> bool:
        """Whether so much AOF data is queued for a slow disk that a replica should stop reading from its primary."""

    def record(self, data: bytes) -> None:
        """Append `data`, the newest encoded commands of the replication stream, to the AOF."""

    def record_instead(self, group: CommandGroup) -> None:
        """Append the commands of `group` to the AOF as a transaction, in place of the stream's unrecorded bytes."""

    def on_data_discarded(self) -> None:
        """Stop appending to the AOF, because the dataset is being dropped for a full sync. The files are kept for now."""

    def on_promoted(self) -> None:
        """Hold the replies to writes while the files lack the dataset, because this node has become a primary."""

    def on_full_sync_loaded(self) -> None:
        """Start rewriting the AOF, because a full sync has replaced the dataset."""
