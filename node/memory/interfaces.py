"""What the `memory` subpackage needs from the layers above it. For type checking only; see `node/engine/interfaces.py`."""

from __future__ import annotations

from typing import Protocol

from hashslot.node.aof.append_only_file import AppendOnlyFile
from hashslot.node.engine.interfaces import MemoryHooks
from hashslot.node.memory.key_access import KeyAccessTracker
from hashslot.node.migration import interfaces
from hashslot.node.migration.jobs import SlotMigrations
from hashslot.node.replication.state import Replication
from hashslot.node.scripts.libraries import Libraries
from hashslot.node.scripts.runner import ScriptRunner
from hashslot.node.scripts.script_cache import ScriptCache


class Node(interfaces.Node, Protocol):
    """The node as seen by the `memory` subpackage."""

    key_access: KeyAccessTracker
    aof: AppendOnlyFile
    libraries: Libraries
    migrations: SlotMigrations
    replication: Replication
    script_runner: ScriptRunner
    scripts: ScriptCache

    @property
    def memory(self) -> MemoryAccounting:
        """The component that measures the node's memory use and enforces `maxmemory`."""


class MemoryAccounting(MemoryHooks, Protocol):
    """`MemoryLimiter` as seen by the memory report."""

    uncounted_bytes: int

    @property
    def peak(self) -> int:
        """The highest memory use measured so far, in bytes (`used_memory_peak`)."""

    def measure(self) -> None:
        """Recount the buffers, and update the peak."""
