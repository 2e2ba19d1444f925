"""What lies above memory, as far as it is used here. For type checkers only: see `node/engine/above.py`."""

from __future__ import annotations

from typing import Protocol

from hashslot.node.aof.append_only_file import AppendOnlyFile
from hashslot.node.engine.interfaces import Room
from hashslot.node.memory.key_access import AccessNotes
from hashslot.node.migration import interfaces
from hashslot.node.migration.jobs import Migrations
from hashslot.node.replication.state import Replication
from hashslot.node.scripts.libraries import Libraries
from hashslot.node.scripts.runner import Runner
from hashslot.node.scripts.script_cache import Scripts


class Node(interfaces.Node, Protocol):
    """The node whose memory has an end."""

    access: AccessNotes
    aof: AppendOnlyFile
    libraries: Libraries
    migrations: Migrations
    replication: Replication
    runner: Runner
    scripts: Scripts

    @property
    def memory(self) -> Limit: ...


class Limit(Room, Protocol):
    """`limit.py`, as its reports see it."""

    idle: int
    uncounted: int

    @property
    def peak(self) -> int: ...

    def measure(self) -> None: ...
    def resident(self) -> int: ...
