"""One run of a scenario: a new cluster, steady writes to its first shard, the fault, and the count."""

import contextlib
import random
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from tests.support.faults.disks import SmallDisk
from tests.support.faults.workload import STEADY, Workload, find_longest_pause_s
from tests.support.processes.cluster import CLIENT, NODES, NamespaceCluster, ProcessCluster
from tests.support.processes.namespaces import NamespaceHosts

_WAITING_LOG_TEXT = "so it may lack acknowledged writes"
"""What a hashslot replica logs when it will not take over."""


@dataclass(frozen=True)
class ReplicationMode:
    """A kind of server and its settings. `heading` names it in the table."""

    heading: str
    kind: str
    settings: Mapping[str, str] = field(default_factory=dict)


MODES = {
    "async": ReplicationMode("Asynchronous mode", "hashslot"),
    "sync": ReplicationMode("Synchronous mode", "hashslot", {"sync-eligible": "yes"}),
    "valkey": ReplicationMode("Valkey 9.1", "valkey", {"crash-memcheck-enabled": "no"}),  # It exits on a full disk.
}


@dataclass(frozen=True)
class FaultScenario:
    """A sequence of faults.

    Attributes:
        inject: Injects them. Nodes that are down when it returns are then started.
        description: Its row in the table, which has only the scenarios with an AOF.
        loses_if_asynchronous: Asynchronous replication can lose writes in it, as Valkey's does.
        megabytes: How much data the shard has beforehand.
        needs_hosts: It disturbs the network, so each node needs a network namespace.
        needs_disks: The nodes of the first shard keep their files on a `SmallDisk`.
        has_aof: The nodes have `appendonly yes`. Otherwise a killed node restarts empty.
    """

    inject: Callable[[Trial], None]
    description: str
    loses_if_asynchronous: bool = False
    megabytes: int = 0
    needs_hosts: bool = False
    needs_disks: bool = False
    has_aof: bool = True


@dataclass(frozen=True)
class TrialOutcome:
    """The result of a trial. With `waited`, the shard accepted no write until a node that was down had been started."""

    acknowledged: int
    lost: int
    pause_s: float
    waited: bool
    logs: str = field(repr=False)


class Trial:
    """What a scenario acts on. `primary` and `replica` are the nodes of the first shard, in their roles at the start."""

    def __init__(self, nodes: ProcessCluster, workload: Workload, disks: Mapping[int, SmallDisk]) -> None:
        self.nodes = nodes
        self.workload = workload
        self.disks = disks
        self.primary, self.replica = nodes.nodes_of(0)
        self.waited = False
        self.possible_owners: list[int] = []

    @property
    def hosts(self) -> NamespaceHosts:
        """The network of a scenario with `needs_hosts`."""
        assert isinstance(self.nodes, NamespaceCluster)
        return self.nodes.hosts

    def add_clients(self, shard: int) -> None:
        """Start a client beside each node of `shard`, which writes to the trial's slot whenever that node accepts it.

        No client is partitioned from its node or waits for another, so a pause in the acknowledgements is the cluster's.
        """
        for node in self.nodes.nodes_of(shard):
            self.workload.add_client(0, [node], node, STEADY)
            self.possible_owners.append(node)

    def allow_takeover(self, node: int) -> bool:
        """Give `node` time to take over while the other node of its shard is down, and return whether it has.

        The wait ends early if the node logs that it will not.
        """
        began_s, logged = time.monotonic(), len(self.nodes.read_log(node))
        # A restarted Valkey node needs two more seconds than a running one.
        while time.monotonic() < began_s + 2 * self.nodes.timeout_ms / 1000 + 3:
            if self.workload.last_ack_s[node] > began_s:
                self.workload.wait_for_writes()
                return True
            if _WAITING_LOG_TEXT in self.nodes.read_log(node)[logged:]:
                break
            time.sleep(0.05)
        self.waited = not self.workload.has_written_since(began_s)
        return False


def run_trial(scenario: FaultScenario, mode: ReplicationMode, directory: Path, timeout_ms: int) -> TrialOutcome:
    """Run `scenario` on a new cluster in the empty `directory`, with the node timeout `timeout_ms`.

    Raises: AssertionError if the cluster does not return to full health and accept writes, without an operator's help.
    """
    settings = {"appendonly": "yes" if scenario.has_aof else "no", **mode.settings}
    with contextlib.ExitStack() as stack:
        nodes: ProcessCluster
        if scenario.needs_hosts:
            hosts = stack.enter_context(NamespaceHosts(NODES + 1))
            stack.enter_context(hosts.entered(CLIENT))
            nodes = NamespaceCluster(hosts, directory, mode.kind, timeout_ms=timeout_ms, settings=settings)
        else:
            nodes = ProcessCluster(
                directory, [mode.kind] * NODES, formed_by="files", timeout_ms=timeout_ms, settings=settings
            )
        on_small_disks = nodes.nodes_of(0) if scenario.needs_disks else ()
        disks = {node: stack.enter_context(SmallDisk(nodes.directory_of(node))) for node in on_small_disks}
        workload = stack.enter_context(Workload(nodes))
        stack.enter_context(nodes)
        try:
            return _inject_and_count(scenario, nodes, workload, disks)
        except Exception as error:
            error.add_note(nodes.log_tails())
            raise


def _inject_and_count(
    scenario: FaultScenario, nodes: ProcessCluster, workload: Workload, disks: Mapping[int, SmallDisk]
) -> TrialOutcome:
    if scenario.megabytes:
        workload.preload(0, scenario.megabytes, random.Random(0).randbytes(1000))  # Random bytes cannot be compressed.
    trial = Trial(nodes, workload, disks)
    trial.add_clients(0)
    workload.wait_for_writes()
    nodes.until_healthy()
    if nodes.primary_of(0) != trial.primary:  # A busy machine can cause a failover before the fault.
        trial.primary, trial.replica = trial.replica, trial.primary
    scenario.inject(trial)
    for node in nodes.all:
        if not nodes.is_running(node):
            nodes.start(node)
    nodes.until_healthy()
    workload.wait_for_writes()
    lost = workload.count_lost({0: trial.possible_owners})
    pause_s = find_longest_pause_s(workload.acknowledged)
    return TrialOutcome(len(workload.acknowledged), lost, pause_s, trial.waited, nodes.log_tails())
