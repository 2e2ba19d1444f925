"""What lies above migration, as far as it is used here. For type checkers only: see `node/engine/above.py`."""

from __future__ import annotations

from typing import Protocol

from hashslot.node.clients.transactions import TransactionManager
from hashslot.node.replication import interfaces
from hashslot.node.replication.state import Replication


class Node(interfaces.Node, Protocol):
    """The node that slots leave, or come to."""

    replication: Replication
    watches: TransactionManager
