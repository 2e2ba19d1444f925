"""Clients that a replica sends to its primary: those that have said CLIENT CAPA REDIRECT, where there is no cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.engine.client import Client, Unusual

if TYPE_CHECKING:
    from hashslot.node.clients.interfaces import Node


def redirect(node: Node, client: Client) -> None:
    """Look at this client as the node's role and its own words ask for."""
    client.mark(Unusual.REDIRECTED, client.redirects and not node.clustered and bool(node.unusual & Unusual.REPLICA))
    client.reconsider()


def redirect_all(node: Node) -> None:
    """The node's role has changed."""
    for client in list(node.clients.values()):
        if client.redirects:
            redirect(node, client)
