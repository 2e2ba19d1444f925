"""Protocols for what migration needs from higher layers. For type checkers only: see `node/engine/interfaces.py`."""

from __future__ import annotations

from typing import Protocol

from hashslot.node.clients.transactions import TransactionManager
from hashslot.node.replication import interfaces
from hashslot.node.replication.state import Replication


class Node(interfaces.Node, Protocol):
    """The node that exports or imports slots."""

    replication: Replication
    watches: TransactionManager
