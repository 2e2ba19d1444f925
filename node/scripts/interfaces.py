"""What the scripting subpackage needs from the layers above it. Used only for type checking."""

from __future__ import annotations

from typing import Protocol

from hashslot.node.access.users import Users
from hashslot.node.clients.pubsub import PubSub
from hashslot.node.engine import interfaces
from hashslot.node.engine.executor import Executor
from hashslot.node.scripts.runner import ScriptRunner


class Node(interfaces.Node, Protocol):
    """The node that scripts run on."""

    executor: Executor
    pubsub: PubSub
    suppress_propagation: bool

    @property
    def script_runner(self) -> ScriptRunner: ...
    @property
    def migrations(self) -> interfaces.MigrationHooks: ...
    @property
    def users(self) -> Users: ...
