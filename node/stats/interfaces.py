"""What lies above the statistics, as far as it is told. For type checkers only: see `node/engine/above.py`."""

from __future__ import annotations

from typing import Protocol

from hashslot.node.memory import interfaces
from hashslot.node.memory.limit import MemoryLimiter
from hashslot.node.migration.key_migration import KeyMigrator
from hashslot.node.settings.process import ProcessIdentity
from hashslot.node.stats.command_log import CommandLog
from hashslot.node.stats.hotkeys import HotKeys
from hashslot.node.stats.latency import LatencyMonitor


class Node(interfaces.Node, Protocol):
    """The node that INFO tells of."""

    command_log: CommandLog
    hotkeys: HotKeys
    identity: ProcessIdentity
    latency: LatencyMonitor
    memory: MemoryLimiter
    started_ms: int
    key_transit: KeyMigrator
