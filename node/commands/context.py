"""The `Context` for commands that need more of the node than its data, such as INFO, CLIENT, REPLICAOF and SHUTDOWN."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.engine import context
from hashslot.node.engine.client import Client
from hashslot.node.engine.keyspace import Database

if TYPE_CHECKING:
    from hashslot.node.commands.interfaces import Node


class Context(context.Context):
    """The context that every handler receives, with `ctx.node` typed as the whole node. See `node/engine/context.py`."""

    __slots__ = ()

    node: Node

    def __init__(self, node: Node, client: Client, database: Database) -> None:
        """Create the context that command handlers receive, to run commands of `client` against `database` on `node`."""
        super().__init__(node, client, database)
