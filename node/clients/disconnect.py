"""Close a client's connection from the server's side, as for CLIENT KILL, ACL DELUSER or a change of role."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.engine.client import Client
from hashslot.node.engine.errors import CommandError, make_refusal

if TYPE_CHECKING:
    from hashslot.node.runtime.node import Node

UNBLOCKED_BY_ROLE_CHANGE = "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)"


def disconnect_client(node: Node, client: Client) -> None:
    """Close the connection of `client`: at once, or after its reply if its own request is the one now running."""
    if client is node.context.client:
        client.closing = True
    else:
        node.clients.pop(client.id, None)
        node.pubsub.remove_client(client)
        client.close()


def disconnect_blocked_clients(node: Node) -> None:
    """Reply UNBLOCKED to the clients that are blocked on keys or in WAIT, and close their connections, as Redis does.

    Call this when the node starts to follow a new primary.
    """
    for client in list(node.clients.values()):
        deferred = client.blocked_on
        if node.blocking.is_blocked(client):
            client.closing = True
            node.blocking.unblock(client, make_refusal(UNBLOCKED_BY_ROLE_CHANGE))
        elif deferred is not None and node.reply_gate.cancel(deferred):
            client.closing = True
            deferred.resolve(CommandError(UNBLOCKED_BY_ROLE_CHANGE))
