"""Creates the parts that all test servers have, and gives each its collaborators."""

from dataclasses import dataclass

from hashslot.testing.parts.clock import ServerClock
from hashslot.testing.parts.endpoint import StableEndpoint
from hashslot.testing.parts.failover import FailoverPolicy
from hashslot.testing.parts.group import NodeGroup
from hashslot.testing.parts.history import FaultHistory
from hashslot.testing.parts.network import GroupNetwork
from hashslot.testing.parts.node_faults import NodeFaults
from hashslot.testing.parts.partial_renewal import PartialRenewal
from hashslot.testing.parts.report import FailureReporter
from hashslot.testing.parts.request_faults import RequestFaults
from hashslot.testing.parts.reset import Resetter
from hashslot.testing.parts.restorer import NodeRestorer
from hashslot.testing.parts.seed_state import SeedState
from hashslot.testing.parts.topology import GroupTopology
from hashslot.testing.parts.writes import WriteGuard


@dataclass(frozen=True)
class ServerParts:
    """The parts of one `Cluster`, `Server` or `SentinelGroup`, for its methods, the pytest plugin and the control port."""

    group: NodeGroup
    topology: GroupTopology
    history: FaultHistory
    reporter: FailureReporter
    clock: ServerClock
    seeds: SeedState
    request_faults: RequestFaults
    writes: WriteGuard
    restorer: NodeRestorer
    node_faults: NodeFaults
    resetter: Resetter
    endpoint: StableEndpoint


def assemble_parts(
    group: NodeGroup,
    history: FaultHistory,
    clock: ServerClock,
    topology: GroupTopology,
    network: GroupNetwork,
    writes: WriteGuard,
    failover: FailoverPolicy,
    renewal: PartialRenewal | None = None,
) -> ServerParts:
    """Complete the given parts, some of which depend on the kind of servers, with those that do not."""
    reporter = FailureReporter(group, topology, history)
    seeds = SeedState(group, clock)
    request_faults = RequestFaults(group, topology, history)
    restorer = NodeRestorer(group, reporter, seeds, clock, request_faults)
    endpoint = StableEndpoint(group)
    node_faults = NodeFaults(group, topology, history, reporter, network, writes, failover, restorer, endpoint)
    resetter = Resetter(
        group, topology, history, reporter, clock, seeds, request_faults, writes, failover, endpoint, renewal
    )
    return ServerParts(
        group, topology, history, reporter, clock, seeds, request_faults, writes, restorer, node_faults, resetter, endpoint
    )
