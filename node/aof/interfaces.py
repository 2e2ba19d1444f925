"""Protocols for what the AOF needs from higher layers. For type checkers only: see `node/engine/interfaces.py`."""

from __future__ import annotations

from typing import Protocol

from hashslot.node.replication import interfaces
from hashslot.node.replication.state import Replication


class Node(interfaces.Node, Protocol):
    """The node whose writes are appended to the AOF."""

    @property
    def replication(self) -> Replication:
        """The node's replication state, whose stream of writes the AOF records."""
