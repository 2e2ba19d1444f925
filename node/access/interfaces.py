"""What the `access` subpackage needs from the layers above it. For type checking only; see `node/engine/interfaces.py`."""

from __future__ import annotations

from typing import Protocol

from hashslot.node.clients import interfaces
from hashslot.node.engine.client import Client


class Node(interfaces.Node, Protocol):
    """The node as seen by the ACL code."""

    def describe_client(self, client: Client) -> str:
        """Return the CLIENT LIST line for `client`, which ACL LOG entries include."""
