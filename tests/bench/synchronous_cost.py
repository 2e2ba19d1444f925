"""The CPU time of six nodes in synchronous mode, beside real servers whose clients send WAIT 1 after each write."""

from __future__ import annotations

from tests.bench.comparison import BenchPlan, Comparison, require
from tests.bench.servers import HASHSLOT_NAMES, BenchServer
from tests.bench.tables import ResultTable
from tests.bench.workload_cluster import COMPOSE_OPTIONS, WorkloadCluster, list_cluster_servers, start_clusters
from tests.bench.write_load import KEY_TAG, build_pipelines, generate_load
from tests.support.processes.client import encode

CPU, ELAPSED = "CPU time", "elapsed"
NAME = "synchronous"
"""The name for --only."""
TARGET = 1.0
WRITES = {1: 3000, 50: 30_000}
"""The number of writes per round, by the number of clients."""
_SETTINGS = {"no AOF": (), "`appendfsync always`": (*COMPOSE_OPTIONS, "--appendfsync", "always")}
"""The second is docker-compose.yml with HASHSLOT_SYNC=yes."""


def _read_in_sync_set(primary: BenchServer) -> tuple[str, int]:
    """Return the epoch of the primary's in-sync set, and the number of replicas in it."""
    info = primary.info("replication")
    return info["sync_epoch"], int(info["sync_replicas"])


def _measure_writes(cluster: WorkloadCluster, clients: int, name: str, results: Comparison) -> None:
    """Send a fixed number of writes to one primary, and record the CPU microseconds of all nodes per write."""
    is_synchronous, primary = cluster.name in HASHSLOT_NAMES, cluster.find_primary(KEY_TAG)
    if is_synchronous:
        primary.wait_until("joined by a replica in its in-sync set", lambda: _read_in_sync_set(primary)[1] == 1)
    in_sync_set = _read_in_sync_set(primary) if is_synchronous else None
    load, cpu_s = build_pipelines(1, with_wait=not is_synchronous), cluster.read_cpu_s()
    writes, elapsed_s = generate_load(
        ("127.0.0.1", primary.port), *load, clients=clients, count=cluster.plan.scale(WRITES[clients])
    )
    cluster.send_and_wait(cluster.route(KEY_TAG), [encode("SET", KEY_TAG, "last")])
    results.add(name, CPU, cluster.name, (cluster.read_cpu_s() - cpu_s) / writes * 1e6)
    results.add(name, ELAPSED, cluster.name, elapsed_s / writes)
    if is_synchronous:
        require(_read_in_sync_set(primary) == in_sync_set, "the replica left the in-sync set, so some writes did not wait")


def measure(plan: BenchPlan) -> Comparison:
    """Return the CPU microseconds per write, by the number of clients and the persistence settings."""
    results, kinds = Comparison(), list_cluster_servers(plan)
    for label, options in _SETTINGS.items() if kinds and plan.select([NAME]) else ():
        synchronous = (*options, "--sync-eligible", "yes")
        programs = [(kind, synchronous if kind.name in HASHSLOT_NAMES else options) for kind in kinds]
        with start_clusters(plan, programs, 6) as clusters:
            for clients in WRITES:
                name = f"{clients} client{'s' * (clients > 1)}, {label}"
                plan.show_status(name)
                for cluster in plan.take_turns(clusters):
                    _measure_writes(cluster, clients, name, results)
    return results


def build_tables(results: Comparison) -> list[ResultTable]:
    headings = ["", *results.list_servers(), "ratio", "ratio of elapsed time"]
    table = ResultTable("CPU time of 6 nodes together per replicated write, µs", headings)
    for name in results.samples:
        ratios = results.format_ratio(name, CPU, TARGET), results.format_ratio(name, ELAPSED)
        table.rows.append([name, *results.format_medians(name, CPU), *ratios])
    return [table]
