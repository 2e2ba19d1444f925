"""What the `stats` subpackage needs from the layers above it. For type checking only; see `node/engine/interfaces.py`."""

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
    """The node as seen by INFO and the other reports."""

    command_log: CommandLog
    hotkeys: HotKeys
    identity: ProcessIdentity
    latency: LatencyMonitor
    memory: MemoryLimiter
    started_ms: int
    key_transit: KeyMigrator
