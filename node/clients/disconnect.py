"""Ending a client's connection because somebody has asked for it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.engine.client import Client

if TYPE_CHECKING:
    from hashslot.node.clients.interfaces import Node


def disconnect_client(node: Node, client: Client) -> None:
    """Close this connection. The one whose request is being served is closed once its reply is out."""
    if client is node.context.client:
        client.closing = True
    else:
        node.clients.pop(client.id, None)
        node.pubsub.remove_client(client)
        client.close()
