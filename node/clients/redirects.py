"""On a standalone replica, redirect clients that sent CLIENT CAPA REDIRECT to the primary."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.engine.client import Client, SlowPathFlags

if TYPE_CHECKING:
    from hashslot.node.clients.interfaces import Node


def update_redirect_flag(node: Node, client: Client) -> None:
    """Set the client's REDIRECTED flag if it supports redirects and this is a standalone replica, else clear it."""
    client.set_slow_path_flag(
        SlowPathFlags.REDIRECTED,
        client.supports_redirect and not node.clustered and bool(node.slow_path_flags & SlowPathFlags.REPLICA),
    )
    client.recheck_fast_path()


def update_all_redirect_flags(node: Node) -> None:
    """Recompute the REDIRECTED flag of all clients after the node's role has changed."""
    for client in list(node.clients.values()):
        if client.supports_redirect:
            update_redirect_flag(node, client)
