"""Clusters in which each primary has one replica, with what a workload needs to send them requests."""

import contextlib
import subprocess
import time
from collections.abc import Iterator, Sequence

import psutil

from hashslot.cluster.slots import key_slot
from tests.bench.comparison import BenchPlan, require
from tests.bench.idle import QuietCluster
from tests.bench.servers import HASHSLOT_NAMES, NAMES, BenchServer
from tests.support.processes.client import PipeliningClient, encode
from tests.support.processes.servers import ServerProgram

COMPOSE_OPTIONS = ("--cluster-node-timeout", "5000", "--appendonly", "yes")
"""The settings of docker-compose.yml's nodes with HASHSLOT_SYNC=no."""
DURABLE_OPTIONS = (*COMPOSE_OPTIONS, "--appendfsync", "always")
"""Their default settings, as far as real servers have them."""
_SETTLE_S = 8.0


class WorkloadCluster(QuietCluster):
    """A cluster with one open connection to each node, in `connections` by port."""

    def __init__(
        self, plan: BenchPlan, kind: ServerProgram, size: int, options: Sequence[str], stack: contextlib.ExitStack
    ) -> None:
        super().__init__(kind, size, stack, options)
        self.plan, self.kind = plan, kind
        self.connections = {node.port: stack.enter_context(node.connect()) for node in self.nodes}
        self._primary_by_slot: dict[int, BenchServer] = {}

    def read_cpu_s(self) -> float:
        """Return the CPU time of all nodes, with that of the children that Redis and Valkey have forked and reaped."""
        times = [psutil.Process(node.process.pid).cpu_times() for node in self.nodes]
        return super().read_cpu_s() + sum(each.children_user + each.children_system for each in times)

    def read_slots(self) -> None:
        nodes = {node.port: node for node in self.nodes}
        for first, last, primary, *_ in self.clients[0].execute("CLUSTER", "SLOTS"):
            self._primary_by_slot |= dict.fromkeys(range(first, last + 1), nodes[primary[1]])

    def find_primary(self, key: str) -> BenchServer:
        return self._primary_by_slot[key_slot(key.encode())]

    def find_replica(self, key: str) -> BenchServer:
        """Return the replica of the shard that serves `key`, assuming that no failover has happened."""
        return self.replicas[self.primaries.index(self.find_primary(key))]

    def route(self, key: str) -> PipeliningClient:
        """Return the open connection to the primary that serves `key`."""
        return self.connections[self.find_primary(key).port]

    def pace(self, per_s: int, duration_s: int) -> Iterator[int]:
        """Yield consecutive numbers at a steady rate."""
        began = time.monotonic()
        for number in range(self.plan.scale(per_s * duration_s)):
            time.sleep(max(0, began + number / per_s - time.monotonic()))
            yield number

    def send_and_wait(self, client: PipeliningClient, requests: Sequence[bytes]) -> None:
        """Send `requests` and WAIT 1 as one pipeline."""
        replies = client.execute_batch([*requests, encode("WAIT", 1, 20_000)])
        require(replies[-1] == 1, f"a replica of {self.name} did not acknowledge")

    def run_tool(self, *command: object) -> None:
        done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=600, check=False)
        require(done.returncode == 0, f"{command[0]} failed on {self.name}: {done.stdout[-500:]}{done.stderr}")


def list_cluster_servers(plan: BenchPlan) -> list[ServerProgram]:
    """Return the programs of `plan` without Redis 7.0, which has no atomic slot migration."""
    return [kind for kind in plan.kinds if kind.name != NAMES["redis"]]


def make_synchronous(kinds: Sequence[ServerProgram], options: Sequence[str]) -> list[tuple[ServerProgram, Sequence[str]]]:
    """Return each of `kinds` with `options`, which for hashslot include synchronous mode."""
    return [(kind, (*options, "--sync-eligible", "yes") if kind.name in HASHSLOT_NAMES else options) for kind in kinds]


@contextlib.contextmanager
def start_clusters(
    plan: BenchPlan, programs: Sequence[tuple[ServerProgram, Sequence[str]]], size: int
) -> Iterator[list[WorkloadCluster]]:
    """Form a cluster of `size` nodes per program and its options, all at once, and yield them when settled."""
    plan.show_status(f"forming clusters of {size} nodes")
    with contextlib.ExitStack() as stack:
        clusters = [WorkloadCluster(plan, kind, size, options, stack) for kind, options in programs]
        for cluster in clusters:
            cluster.attach_replicas()
        for cluster in clusters:
            cluster.wait_until_formed()
            cluster.read_slots()
        time.sleep(_SETTLE_S * plan.share)
        yield clusters
