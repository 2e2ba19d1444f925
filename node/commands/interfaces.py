"""What lies above the commands: with the rooms below, all that they ask of a node. For type checkers only: see
`node/engine/above.py`."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Protocol

from hashslot.node.access.users import Users
from hashslot.node.clients.fault_injection import Rehearsal
from hashslot.node.clients.maint_notifications import Notices
from hashslot.node.engine.client import Client
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.resp import Reply
from hashslot.node.migration.setslot_batch import SlotOrders
from hashslot.node.replication.interfaces import Closing as Ending
from hashslot.node.scripts.debug_mode import Debugging
from hashslot.node.settings.process import DebugSwitches
from hashslot.node.stats import interfaces
from hashslot.node.stats.slot_stats import SlotStats


class Node(interfaces.Node, Protocol):
    """The node that commands look at and turn."""

    debug: DebugSwitches
    debugging: Debugging
    monitors: dict[int, Client]
    notices: Notices
    rehearsal: Rehearsal
    slot_orders: SlotOrders
    slot_stats: SlotStats

    @property
    def closing(self) -> Closing: ...
    @property
    def users(self) -> Users: ...

    def flush(self, databases: Sequence[Database]) -> int: ...
    def pause_clients(self, until_ms: int, only_writes: bool) -> None: ...
    def spread(self, channel: bytes, message: bytes, sharded: bool) -> None: ...
    def stop_monitoring(self, client: Client) -> None: ...
    def unpause_clients(self) -> None: ...


class Closing(Ending, Protocol):
    """`program/closing.py`: SHUTDOWN."""

    def abort(self) -> None: ...
    def ask(self, words: Collection[str]) -> Reply: ...
    def restart(self) -> None: ...
