"""The `Context` of commands that ask more of the node than its data: INFO, CLIENT, REPLICAOF, SHUTDOWN and their like."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.engine import context
from hashslot.node.engine.client import Client
from hashslot.node.engine.keyspace import Database

if TYPE_CHECKING:
    from hashslot.node.commands.interfaces import Node


class Context(context.Context):
    """The one that every handler gets. `ctx.node` is all of the node here; `engine/context.py` says what the rest is for."""

    __slots__ = ()

    node: Node

    def __init__(self, node: Node, client: Client, database: Database) -> None:
        super().__init__(node, client, database)
