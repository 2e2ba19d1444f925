"""What lies above the users' room, as far as it is used here. For type checkers only: see `node/engine/above.py`."""

from __future__ import annotations

from typing import Protocol

from hashslot.node.clients import interfaces
from hashslot.node.engine.client import Client


class Node(interfaces.Node, Protocol):
    """The node that users log in to."""

    def describe_client(self, client: Client) -> str: ...
