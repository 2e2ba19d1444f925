"""What lies above memory, as far as it is used here. For type checkers only: see `node/engine/above.py`."""

from __future__ import annotations

from typing import Protocol

from hashslot.node.aof.appending import AppendOnlyFile
from hashslot.node.engine.above import Room
from hashslot.node.memory.access import AccessNotes
from hashslot.node.migration import above
from hashslot.node.migration.jobs import Migrations
from hashslot.node.replication.state import Replication
from hashslot.node.scripts.libraries import Libraries
from hashslot.node.scripts.running import Runner
from hashslot.node.scripts.scripts import Scripts


class Node(above.Node, Protocol):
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
