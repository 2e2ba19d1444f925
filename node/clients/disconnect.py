"""Close a client's connection from the server's side, as for CLIENT KILL, ACL DELUSER or a change of role."""

from hashslot.node.clients.blocking import BlockedClients
from hashslot.node.clients.offset_waits import ReplyGate
from hashslot.node.clients.pubsub import PubSub
from hashslot.node.protocol.errors import CommandError, make_refusal
from hashslot.node.state.client import Client
from hashslot.node.state.core import NodeCore

UNBLOCKED_BY_ROLE_CHANGE = "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)"


def disconnect_client(core: NodeCore, pubsub: PubSub, client: Client) -> None:
    """Close the connection of `client`: at once, or after its reply if its own request is the one now running."""
    if client is core.context.client:
        client.closing = True
    else:
        core.clients.pop(client.id, None)
        pubsub.remove_client(client)
        client.close()


def disconnect_blocked_clients(core: NodeCore, blocking: BlockedClients, reply_gate: ReplyGate) -> None:
    """Reply UNBLOCKED to the clients that are blocked on keys or in WAIT, and close their connections, as Redis does.

    Call this when the node starts to follow a new primary.
    """
    for client in list(core.clients.values()):
        deferred = client.blocked_on
        if blocking.is_blocked(client):
            client.closing = True
            blocking.unblock(client, make_refusal(UNBLOCKED_BY_ROLE_CHANGE))
        elif deferred is not None and reply_gate.cancel(deferred):
            client.closing = True
            deferred.resolve(CommandError(UNBLOCKED_BY_ROLE_CHANGE))
