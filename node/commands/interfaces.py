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
    def shutdown(self) -> ShutdownControl: ...
    @property
    def users(self) -> Users: ...

    def flush_databases(self, databases: Sequence[Database]) -> int: ...
    def pause_clients(self, until_ms: int, only_writes: bool) -> None: ...
    def broadcast_message(self, channel: bytes, message: bytes, sharded: bool) -> None: ...
    def stop_monitoring(self, client: Client) -> None: ...
    def unpause_clients(self) -> None: ...


class ShutdownControl(Ending, Protocol):
    """The part of the node's shutdown logic that SHUTDOWN and DEBUG RESTART use."""

    def abort(self) -> None: ...
    def request(self, words: Collection[str]) -> Reply: ...
    def restart(self) -> None: ...
