"""What lies above the statistics, as far as it is told. For type checkers only: see `node/engine/above.py`."""

from __future__ import annotations

from typing import Protocol

from hashslot.node.memory import interfaces
from hashslot.node.memory.limit import Memory
from hashslot.node.migration.key_migration import Transit
from hashslot.node.settings.process import Identity
from hashslot.node.stats.command_log import CommandLog
from hashslot.node.stats.hotkeys import HotKeys
from hashslot.node.stats.latency import Latency


class Node(interfaces.Node, Protocol):
    """The node that INFO tells of."""

    command_log: CommandLog
    hotkeys: HotKeys
    identity: Identity
    latency: Latency
    memory: Memory
    started_ms: int
    transit: Transit
