"""Clients that a replica sends to its primary: those that have said CLIENT CAPA REDIRECT, where there is no cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.engine.client import Client, SlowPathFlags

if TYPE_CHECKING:
    from hashslot.node.clients.interfaces import Node


def update_redirect_flag(node: Node, client: Client) -> None:
    """Look at this client as the node's role and its own words ask for."""
    client.set_slow_path_flag(
        SlowPathFlags.REDIRECTED,
        client.supports_redirect and not node.clustered and bool(node.slow_path_flags & SlowPathFlags.REPLICA),
    )
    client.recheck_fast_path()


def update_all_redirect_flags(node: Node) -> None:
    """The node's role has changed."""
    for client in list(node.clients.values()):
        if client.supports_redirect:
            update_redirect_flag(node, client)
