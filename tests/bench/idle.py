"""The CPU time of clusters that have little to do, and of a server with many idle connections."""

import contextlib
import resource
import time
from collections.abc import Sequence
from functools import partial

from hashslot.cluster.slots import key_slot
from tests.bench.comparison import BenchPlan, Comparison, require
from tests.bench.servers import NAMES, BenchServer, start_empty_server, start_servers
from tests.bench.tables import ResultTable
from tests.support.processes.client import PipeliningClient
from tests.support.processes.servers import ServerProgram

SIZES = (6, 60)
WRITES_PER_S = 100
CONNECTIONS = 10_000
TARGET = 1.5
CPU = "CPU time"
_SLOTS = 16384
_WINDOW_S = 5.0
"""Pings come in waves, every 7.5 s on Valkey. Each load is measured every 10 s, so three rounds see different phases."""
_SETTLE_S = 5.0
_CONNECTIONS_WINDOW_S = 1.0


class QuietCluster:
    """A cluster of `size` nodes with default settings apart from `options`, half of which are replicas."""

    def __init__(self, kind: ServerProgram, size: int, stack: contextlib.ExitStack, options: Sequence[str] = ()) -> None:
        self.name = kind.name
        self.nodes = [stack.enter_context(start_empty_server(kind, *options)) for _ in range(size)]
        self.primaries, self.replicas = self.nodes[: size // 2], self.nodes[size // 2 :]
        self.clients: list[PipeliningClient] = [stack.enter_context(node.connect()) for node in self.primaries]
        self._owners = [slot * len(self.primaries) // _SLOTS for slot in range(_SLOTS)]
        for index, client in enumerate(self.clients):
            first = self._owners.index(index)
            client.execute("CLUSTER", "SET-CONFIG-EPOCH", index + 1)
            client.execute("CLUSTER", "ADDSLOTSRANGE", first, first + self._owners.count(index) - 1)
        for node in self.nodes[1:]:
            node.execute("CLUSTER", "MEET", "127.0.0.1", self.nodes[0].port)

    def attach_replicas(self) -> None:
        for primary, replica in zip(self.primaries, self.replicas, strict=True):
            replica.replicate(primary)

    def wait_until_formed(self) -> None:
        """Wait until the replicas are in sync and every node knows every other's role."""
        for replica in self.replicas:
            replica.wait_until_synced()
        for node in self.nodes:
            node.wait_until("aware of the whole cluster", partial(self._knows_all_nodes, node))

    def _knows_all_nodes(self, node: BenchServer) -> bool:
        view = node.execute("CLUSTER", "NODES")
        is_complete = view.count(b" connected") == len(self.nodes) and view.count(b"slave ") == len(self.replicas)
        return is_complete and b"fail" not in view and node.is_serving()

    def write(self, number: int) -> None:
        key = b"key:%d" % number
        self.clients[self._owners[key_slot(key)]].execute("SET", key, number)

    def read_cpu_s(self) -> float:
        return sum(node.read_cpu_s() for node in self.nodes)


def _measure_window(clusters: Sequence[QuietCluster], duration_s: float, writes_per_s: int) -> list[float]:
    """Write to all clusters at a steady rate for `duration_s`, and return the percentage of a core that each used."""
    began, before = time.monotonic(), [cluster.read_cpu_s() for cluster in clusters]
    for number in range(round(duration_s * writes_per_s)):
        time.sleep(max(0, began + number / writes_per_s - time.monotonic()))
        for cluster in clusters:
            cluster.write(number)
    time.sleep(max(0, began + duration_s - time.monotonic()))
    elapsed_s = time.monotonic() - began
    return [(cluster.read_cpu_s() - cpu_s) / elapsed_s * 100 for cluster, cpu_s in zip(clusters, before, strict=True)]


def _measure_clusters(plan: BenchPlan, size: int, results: Comparison) -> None:
    kinds = [kind for kind in plan.kinds if kind.name not in (NAMES["redis"], NAMES["redis8"])]
    with contextlib.ExitStack() as stack:
        plan.show_status(f"forming clusters of {size} nodes")
        clusters = [QuietCluster(kind, size, stack) for kind in kinds]
        for cluster in clusters:
            cluster.attach_replicas()
        for cluster in clusters:
            cluster.wait_until_formed()
        plan.show_status(f"measuring clusters of {size} nodes")
        time.sleep(_SETTLE_S * plan.share)
        for writes_per_s in (0, WRITES_PER_S) * plan.rounds:
            name = f"{size} nodes, {f'{writes_per_s} writes per second' if writes_per_s else 'idle'}"
            for cluster, percent in zip(
                clusters, _measure_window(clusters, _WINDOW_S * plan.share, writes_per_s), strict=True
            ):
                results.add(name, CPU, cluster.name, percent)
        for cluster in clusters:
            cluster.wait_until_formed()


def _measure_connections(plan: BenchPlan, results: Comparison) -> None:
    needed, (limit, hard_limit) = CONNECTIONS + 1000, resource.getrlimit(resource.RLIMIT_NOFILE)
    require(hard_limit == resource.RLIM_INFINITY or hard_limit >= needed, f"too few file descriptors: ulimit -n {needed}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(limit, needed), hard_limit))
    with start_servers(plan.kinds, cluster=False) as servers:
        for server in servers:
            plan.show_status(f"{CONNECTIONS:,} connections to {server.kind.name}")
            server.execute("CONFIG", "SET", "maxclients", CONNECTIONS + 100)
            with contextlib.ExitStack() as stack:
                for _ in range(CONNECTIONS):
                    stack.enter_context(server.connect()).execute("PING")
                time.sleep(_CONNECTIONS_WINDOW_S * plan.share)
                for _ in range(plan.rounds):
                    began, cpu_s = time.monotonic(), server.read_cpu_s()
                    time.sleep(_CONNECTIONS_WINDOW_S * plan.share)
                    percent = (server.read_cpu_s() - cpu_s) / (time.monotonic() - began) * 100
                    results.add(f"1 node, {CONNECTIONS:,} idle connections", CPU, server.kind.name, percent)
                require(int(server.info("clients")["connected_clients"]) > CONNECTIONS, f"{server.kind.name} lost clients")


def measure(plan: BenchPlan) -> Comparison:
    """Return the percentage of one core that all nodes use together, by cluster size and load."""
    results = Comparison()
    for size in SIZES:
        if plan.select([f"{size}-nodes"]):
            _measure_clusters(plan, size, results)
    if plan.select(["connections"]):
        _measure_connections(plan, results)
    return results


def build_tables(results: Comparison) -> list[ResultTable]:
    table = ResultTable("CPU time of all nodes together, % of one core", ["", *results.list_servers(), "ratio"])
    for name in results.samples:
        table.rows.append([name, *results.format_medians(name, CPU), results.format_ratio(name, CPU, TARGET)])
    return [table]
