"""Close a client's connection on request, for example for CLIENT KILL or ACL DELUSER."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.engine.client import Client

if TYPE_CHECKING:
    from hashslot.node.clients.interfaces import Node


def disconnect_client(node: Node, client: Client) -> None:
    """Close the connection of `client`: at once, or after its reply if its own request is the one now running."""
    if client is node.context.client:
        client.closing = True
    else:
        node.clients.pop(client.id, None)
        node.pubsub.remove_client(client)
        client.close()
