"""The faults of real nodes, by name. The fixtures, the lab, `experiment` and `verify` all inject them through this table.

A tool adds only its policy: which nodes get a fault, and when. The fixtures secure a node's writes first, and the others
use `LocalCluster`, whose nodes notice a fault as they would in production.
"""

from collections.abc import Callable, Mapping, Sequence

from msgspec import Struct

from hashslot.local.remote_control.faults import InjectedFaults
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.local.remote_control.node_processes import NodeProcesses


class FaultOptions(Struct, frozen=True):
    """The arguments of a fault, apart from its nodes.

    Attributes:
        delay_ms: The option "by". A lag without one is endless.
        clients: The option "clients": whether a partition also separates its nodes from their clients.
        peers: For each node, the ID of the node at the other end of its link. In the lab, that is its primary.
    """

    delay_ms: int | None = None
    clients: bool = False
    peers: Mapping[str, str] = {}


class FaultDefinition(Struct, frozen=True, kw_only=True):
    """One fault: either a signal to each process, or a change of the `InjectedFaults` that the nodes are then sent.

    Attributes:
        signal: Takes one node down, and returns the equivalent shell command. The fault "start" undoes it.
        revives: Whether the nodes are then restarted if they are dead, and resumed if they are paused.
        record: Adds the fault to the record, for the nodes with the given IDs.
        undo: Removes it from the record.
        options: The options that it accepts, as `FaultOptions` names them.
        needs_delay: Whether the option "by" must have a value.
        is_for_replicas: Whether the lab and `experiment` apply it only to replicas.
    """

    signal: Callable[[NodeProcesses, NodeHandle], str] | None = None
    revives: bool = False
    record: Callable[[InjectedFaults, list[str], FaultOptions], None] | None = None
    undo: Callable[[InjectedFaults, list[str]], None] | None = None
    options: tuple[str, ...] = ()
    needs_delay: bool = False
    is_for_replicas: bool = False

    def inject(
        self, processes: NodeProcesses, nodes: Sequence[NodeHandle], options: FaultOptions | None = None
    ) -> list[str]:
        """Signal `nodes`, or record their fault for the caller to send. Return the shell commands of the signals."""
        if self.record is not None:
            self.record(processes.faults, [node.id for node in nodes], options or FaultOptions())
        return [] if self.signal is None else [self.signal(processes, node) for node in nodes]


def _define_slowness(*, clients: bool) -> FaultDefinition:
    """Return the fault that delays what a node receives from other nodes and, if `clients` is true, from its clients."""
    return FaultDefinition(
        record=lambda faults, nodes, options: faults.slow(nodes, options.delay_ms or 0, clients=clients),
        undo=lambda faults, nodes: faults.slow(nodes, 0, clients=True),
        options=("by",),
        needs_delay=True,
    )


FAULTS = {
    "kill": FaultDefinition(signal=NodeProcesses.kill),
    "pause": FaultDefinition(signal=NodeProcesses.pause),
    "restart": FaultDefinition(signal=NodeProcesses.kill, revives=True),
    "start": FaultDefinition(revives=True),
    "partition": FaultDefinition(
        record=lambda faults, nodes, options: faults.partition(nodes, clients=options.clients),
        undo=InjectedFaults.reconnect,
        options=("clients",),
    ),
    "cut-link": FaultDefinition(
        record=lambda faults, nodes, options: faults.cut_links((node, options.peers[node]) for node in nodes),
        undo=InjectedFaults.reconnect,
        is_for_replicas=True,
    ),
    "lag": FaultDefinition(
        record=lambda faults, nodes, options: faults.lag(nodes, options.delay_ms),
        undo=lambda faults, nodes: faults.lag(nodes, 0),
        options=("by",),
        is_for_replicas=True,
    ),
    "slow": _define_slowness(clients=True),
    "slow-link": _define_slowness(clients=False),
    "drop-connections": FaultDefinition(record=lambda faults, nodes, _: faults.drop_connections(nodes)),
}
