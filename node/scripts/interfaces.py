"""What the scripting subpackage needs from the layers above it. Used only for type checking."""

from __future__ import annotations

from typing import Protocol

from hashslot.node.access.users import Users
from hashslot.node.clients.pubsub import PubSub
from hashslot.node.engine import interfaces
from hashslot.node.engine.executor import Executor
from hashslot.node.scripts.libraries import Libraries
from hashslot.node.scripts.runner import ScriptRunner
from hashslot.node.scripts.script_cache import ScriptCache


class Node(interfaces.Node, Protocol):
    """The node that scripts run on."""

    executor: Executor
    libraries: Libraries
    pubsub: PubSub
    scripts: ScriptCache

    @property
    def script_runner(self) -> ScriptRunner:
        """The node's `ScriptRunner`, which owns the Lua interpreter and runs scripts and functions."""

    @property
    def migrations(self) -> interfaces.MigrationHooks:
        """The node's slot migration manager, which says whether a script's write touches a slot that is
        being handed over.
        """

    @property
    def users(self) -> Users:
        """The node's ACL users, against whose rules the commands of scripts are checked."""
