"""The state that the subsystems of a node share. No I/O."""

from msgspec import Struct

from hashslot.cluster.machine import ClusterMachine
from hashslot.gossip.ids import RandomSource
from hashslot.node.keyspace.database import Database
from hashslot.node.keyspace.observers import KeyspaceObservers
from hashslot.node.protocol.registry import CommandTable
from hashslot.node.settings.config import Config
from hashslot.node.state.client import Client
from hashslot.node.state.context import Context
from hashslot.node.state.node_flags import NodeFlags
from hashslot.node.state.node_io import NodeIO
from hashslot.node.state.pause import Pauses
from hashslot.node.state.stats import Stats


class NodeCore(Struct, frozen=True, eq=False, kw_only=True):
    """The settings, databases, clients and counters of one server. `cluster` is None if it is standalone.

    It holds no subsystem: one that needs another gets it as an argument of its own.
    """

    config: Config
    io: NodeIO
    random: RandomSource
    cluster: ClusterMachine | None
    clustered: bool
    commands: CommandTable
    databases: list[Database]
    observers: KeyspaceObservers
    clients: dict[int, Client]
    context: Context
    flags: NodeFlags
    pause: Pauses
    stats: Stats

    @property
    def now_ms(self) -> int:
        """The cached Unix time in ms, which the running request uses throughout."""
        return self.context.now_ms
