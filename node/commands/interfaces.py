"""Protocols for what command handlers need from the layers above them. Used by type checkers only.

See `node/engine/interfaces.py` for how these protocols are checked.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Protocol

from hashslot.node.access.users import Users
from hashslot.node.clients.fault_injection import FaultInjector
from hashslot.node.clients.maint_notifications import MaintenanceNotifier
from hashslot.node.engine.client import Client
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.resp import Reply
from hashslot.node.migration.setslot_batch import SetslotBatch
from hashslot.node.replication.interfaces import ShutdownStatus as Ending
from hashslot.node.scripts.debug_mode import ScriptDebugMode
from hashslot.node.settings.process import DebugSwitches
from hashslot.node.stats import interfaces
from hashslot.node.stats.slot_stats import SlotStats


class Node(interfaces.Node, Protocol):
    """The node as command handlers see it."""

    debug: DebugSwitches
    script_debugging: ScriptDebugMode
    monitors: dict[int, Client]
    maint_notifications: MaintenanceNotifier
    fault_injection: FaultInjector
    setslot_batch: SetslotBatch
    slot_stats: SlotStats

    @property
    def shutdown(self) -> ShutdownControl:
        """The object that starts, cancels and reports on this node's shutdown."""

    @property
    def users(self) -> Users:
        """This node's ACL users."""

    def flush_databases(self, databases: Sequence[Database]) -> int:
        """Remove all keys from `databases` and return how many there were. Their memory is freed incrementally."""

    def pause_clients(self, until_ms: int, only_writes: bool) -> None:
        """Pause all client commands, or only writes, until Unix time `until_ms` (CLIENT PAUSE).

        An active pause is never shortened or made less strict.
        """

    def broadcast_message(self, channel: bytes, message: bytes, sharded: bool, *, is_atomic: bool) -> None:
        """Send a pub/sub message over the cluster bus, for other nodes' subscribers. Does nothing on a standalone server.

        `sharded` is true for SPUBLISH.
        """

    def run_active_expiry(self, visits_max: int) -> int:
        """Check up to `visits_max` keys with a TTL in each database, delete the expired ones, and return their number."""

    def expire_fields(self) -> None:
        """Delete a bounded number of the hash fields that have expired."""

    def stop_monitoring(self, client: Client) -> None:
        """Take `client` out of MONITOR mode."""

    def unpause_clients(self) -> None:
        """End the pause started by `pause_clients` (CLIENT UNPAUSE)."""


class ShutdownControl(Ending, Protocol):
    """The part of the node's shutdown logic that SHUTDOWN and DEBUG RESTART use."""

    def abort(self) -> None:
        """Cancel a shutdown that is waiting for replicas (SHUTDOWN ABORT).

        Raises: CommandError if no shutdown is pending.
        """

    def request(self, words: Collection[str]) -> Reply:
        """Shut the node down, first waiting for replicas if necessary. `words` are SHUTDOWN's options in lower case.

        Return the reply for the requesting client: `NO_REPLY` if the node is exiting, or a `Deferred` while it waits.

        Raises: CommandError if the shutdown fails, or if a busy script is running and "nosave" is not given.
        """

    def restart(self) -> None:
        """Exit and restart the process (DEBUG RESTART), saving first if save points are configured."""
