"""Six nodes in synchronous mode, beside real servers whose clients send WAIT 1 or WAITAOF 1 1 after their writes."""

import contextlib
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from tests.bench.comparison import BenchPlan, Comparison, require
from tests.bench.disruption import compile_fsync_delay
from tests.bench.servers import HASHSLOT_NAMES, BenchServer
from tests.bench.tables import ResultTable
from tests.bench.workload_cluster import (
    DURABLE_OPTIONS,
    WorkloadCluster,
    list_cluster_servers,
    make_synchronous,
    start_clusters,
)
from tests.bench.write_load import KEY_TAG, build_pipelines, generate_load
from tests.support.processes.client import encode
from tests.support.processes.servers import ServerProgram

CPU, ELAPSED, DURABLE = "CPU time", "elapsed", "elapsed per durable write"
NAME, DURABLE_NAME = "synchronous", "waitaof"
"""The names of the two tables for --only."""
TARGET = 1.0
WRITES = {1: 3000, 50: 30_000}
"""The number of writes per round, by the number of clients."""
_SETTINGS = {"no AOF": (), "`appendfsync always`": DURABLE_OPTIONS}
"""The second is that of docker-compose.yml."""
_DURABLE_LOADS = {"1 client": (1, 1, 0.8), "50 clients": (50, 1, 0.5), "50 clients, pipelines of 16": (50, 16, 0.5)}
"""The clients, the SETs per pipeline, and the target for the ratio of the elapsed time."""
_SLOW_DISK = ", fsyncs of 10 ms"
_DURABLE_S = 2.0


def _read_in_sync_set(primary: BenchServer) -> tuple[str, int]:
    """Return the epoch of the primary's in-sync set, and the number of replicas in it."""
    info = primary.info("replication")
    return info["sync_epoch"], int(info["sync_replicas"])


@contextlib.contextmanager
def require_replica_in_sync(cluster: WorkloadCluster) -> Iterator[None]:
    """On hashslot, wait until the replica of the `KEY_TAG` is in the in-sync set, and check that it stays for the block."""
    if cluster.name not in HASHSLOT_NAMES:
        yield
        return
    primary = cluster.find_primary(KEY_TAG)
    primary.wait_until("joined by a replica in its in-sync set", lambda: _read_in_sync_set(primary)[1] == 1)
    in_sync_set = _read_in_sync_set(primary)
    yield
    require(_read_in_sync_set(primary) == in_sync_set, "the replica left the in-sync set, so some writes did not wait")


def _measure_writes(cluster: WorkloadCluster, clients: int, name: str, results: Comparison) -> None:
    """Send a fixed number of writes to one primary, and record the CPU microseconds of all nodes per write."""
    address = "127.0.0.1", cluster.find_primary(KEY_TAG).port
    with require_replica_in_sync(cluster):
        load, cpu_s = build_pipelines(1, with_wait=cluster.name not in HASHSLOT_NAMES), cluster.read_cpu_s()
        writes, elapsed_s = generate_load(address, *load, clients=clients, count=cluster.plan.scale(WRITES[clients]))
        cluster.send_and_wait(cluster.route(KEY_TAG), [encode("SET", KEY_TAG, "last")])
        results.add(name, CPU, cluster.name, (cluster.read_cpu_s() - cpu_s) / writes * 1e6)
        results.add(name, ELAPSED, cluster.name, elapsed_s / writes)


def _measure_durable_writes(plan: BenchPlan, kinds: Sequence[ServerProgram], suffix: str, results: Comparison) -> None:
    """Record the elapsed microseconds per SET that is answered once the primary and its replica have fsynced it."""
    with start_clusters(plan, make_synchronous(kinds, DURABLE_OPTIONS), 6) as clusters:
        for name, (clients, depth, _) in _DURABLE_LOADS.items():
            plan.show_status(name + suffix)
            for cluster in plan.take_turns(clusters):
                address = "127.0.0.1", cluster.find_primary(KEY_TAG).port
                load = build_pipelines(depth, with_wait=cluster.name not in HASHSLOT_NAMES, waits_for_disks=True)
                with require_replica_in_sync(cluster):  # A real server's last WAITAOF can take a second, so it is left out.
                    answered, elapsed_s = generate_load(
                        address, *load, _DURABLE_S * plan.share, clients=clients, awaits_last=False
                    )
                results.add(name + suffix, DURABLE, cluster.name, elapsed_s / (answered * depth) * 1e6)


@contextlib.contextmanager
def _slow_down_fsyncs(kinds: Sequence[ServerProgram]) -> Iterator[list[ServerProgram]]:
    """Yield `kinds` as programs whose fsyncs take 10 ms longer, as on a network disk."""
    with tempfile.TemporaryDirectory(prefix="hashslot-bench-") as temporary:
        delay = Path(temporary, "delay")
        delay.write_text("10")
        prefix = "env", f"LD_PRELOAD={compile_fsync_delay(Path(temporary))}", f"FSYNC_DELAY_FILE={delay}"
        yield [replace(kind, command=(*prefix, *kind.command)) for kind in kinds]


def measure(plan: BenchPlan) -> Comparison:
    """Return the CPU microseconds per replicated write, and the elapsed ones per durable write."""
    results, kinds = Comparison(), list_cluster_servers(plan)
    for label, options in _SETTINGS.items() if kinds and plan.select([NAME]) else ():
        with start_clusters(plan, make_synchronous(kinds, options), 6) as clusters:
            for clients in WRITES:
                name = f"{clients} client{'s' * (clients > 1)}, {label}"
                plan.show_status(name)
                for cluster in plan.take_turns(clusters):
                    _measure_writes(cluster, clients, name, results)
    if kinds and plan.select([DURABLE_NAME]):
        _measure_durable_writes(plan, kinds, "", results)
        with _slow_down_fsyncs(kinds) as slow_kinds:
            _measure_durable_writes(plan, slow_kinds, _SLOW_DISK, results)
    return results


def build_tables(results: Comparison) -> list[ResultTable]:
    headings = ["", *results.list_servers(), "ratio"]
    cpu = ResultTable("CPU time of 6 nodes together per replicated write, µs", [*headings, "ratio of elapsed time"])
    durable = ResultTable("Elapsed time per SET that both nodes have fsynced, µs", headings)
    for name, metrics in results.samples.items():
        if DURABLE in metrics:
            target = _DURABLE_LOADS[name.removesuffix(_SLOW_DISK)][2]
            durable.rows.append([name, *results.format_medians(name, DURABLE), results.format_ratio(name, DURABLE, target)])
        else:
            ratios = results.format_ratio(name, CPU, TARGET), results.format_ratio(name, ELAPSED)
            cpu.rows.append([name, *results.format_medians(name, CPU), *ratios])
    return [table for table in (cpu, durable) if table.rows]
