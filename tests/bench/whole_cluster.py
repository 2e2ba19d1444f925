"""The CPU time of all nodes of a cluster together: which workloads run on which cluster, and their targets."""

import statistics
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from tests.bench import cluster_applications as applications
from tests.bench import cluster_workloads as basic
from tests.bench.comparison import BenchPlan, Comparison, rotate
from tests.bench.tables import ResultTable, rate_against_target
from tests.bench.workload_cluster import COMPOSE_OPTIONS, WorkloadCluster, list_cluster_servers, start_clusters

CPU, ELAPSED = "CPU time", "elapsed"
_WORST_ROW_TARGET = 2.0
_LARGE_TARGET = 1.5
_PAUSE_S = 1.0
_PACED = ("10-writes", "100-writes", "mixed", "transactions", "scripts", "blocked-workers", "short-ttls", "replica-reads")
"""The workloads that send requests at a fixed rate, so that a node sleeps between them."""

Workload = Callable[[WorkloadCluster], None]
Rows = Mapping[str, tuple[Workload, float]]
"""By the name of a row, its workload and the target for its ratio."""


@dataclass(frozen=True)
class ClusterTable:
    """A part of the benchmark whose `rows` run in order on one cluster per server.

    Each round has new clusters, because loads, reshards and failovers change what a repetition would cost.

    Attributes:
        options: Settings for all nodes of all servers.
        mean_target: The target for the geometric mean of the ratios.
        paced_target: The same for the paced rows alone.
        runs_alone: Only one server's cluster exists at a time, because even an idle one takes much of a core.
    """

    title: str
    rows: Rows
    size: int = 6
    options: Sequence[str] = ()
    mean_target: float | None = None
    paced_target: float = 0.85
    runs_alone: bool = False

    def measure(self, plan: BenchPlan) -> Comparison:
        results, names = Comparison(), plan.select(list(self.rows))
        programs = [(kind, self.options) for kind in list_cluster_servers(plan)]
        for number in range(plan.rounds if names and programs else 0):
            ordered = rotate(programs, number)
            for group in [[program] for program in ordered] if self.runs_alone else [ordered]:
                with start_clusters(plan, group, self.size) as clusters:
                    for name in names:
                        plan.show_status(f"round {number + 1}: {name}")
                        _measure_row(name, self.rows[name][0], clusters, results)
                        time.sleep(_PAUSE_S * plan.share)
        return results

    def build_tables(self, results: Comparison) -> list[ResultTable]:
        servers = results.list_servers()
        table = ResultTable(f"{self.title}, ms", ["", *servers, "ratio", "ratio of elapsed time"])
        for name in results.samples:
            ratios = results.format_ratio(name, CPU, self.rows[name][1]), results.format_ratio(name, ELAPSED)
            table.rows.append([name, *results.format_medians(name, CPU), *ratios])
        paced = [name for name in results.samples if name.startswith(_PACED)]
        means = ("geometric mean", results.samples, self.mean_target), ("of the paced rows", paced, self.paced_target)
        for label, names, target in means:
            if len(known := [ratio for name in names if (ratio := results.compute_ratio(name, CPU))]) > 1:
                mean = statistics.geometric_mean(known)
                cell = rate_against_target(mean, target) if target else f"{mean:.2f}"
                table.rows.append([label, *[""] * len(servers), cell, ""])
        return [table]


def _measure_row(name: str, workload: Workload, clusters: Sequence[WorkloadCluster], results: Comparison) -> None:
    """Run `workload` on each cluster in turn. Idle clusters share one interval, since they all run anyway."""
    for measured in [clusters] if workload is basic.idle else [[cluster] for cluster in clusters]:
        measured[0].read_slots()
        before, began = [cluster.read_cpu_s() for cluster in measured], time.monotonic()
        workload(measured[0])
        elapsed_s = time.monotonic() - began
        for cluster, cpu_s in zip(measured, before, strict=True):
            results.add(name, CPU, cluster.name, (cluster.read_cpu_s() - cpu_s) * 1000)
            results.add(name, ELAPSED, cluster.name, elapsed_s)


_BASIC: Rows = {
    "idle": (basic.idle, 1.0),
    "10-writes": (partial(basic.write_steadily, per_s=10, duration_s=8), _WORST_ROW_TARGET),
    "100-writes": (partial(basic.write_steadily, per_s=100, duration_s=6), _WORST_ROW_TARGET),
    "mixed": (basic.send_mix, 0.9),
    "set-and-wait": (basic.set_and_wait, 0.9),
    "messages": (basic.publish, _WORST_ROW_TARGET),
    "new-clients": (basic.connect_clients, 1.1),
    "redirects": (basic.get_redirects, 0.9),
    "monitoring": (basic.monitor, 1.3),
    "bulk-load": (basic.load, _WORST_ROW_TARGET),
    "redis-cli-reshard": (basic.reshard_with_redis_cli, _WORST_ROW_TARGET),
    "hashslot-reshard": (basic.reshard_with_hashslot, _WORST_ROW_TARGET),
    "large-transactions": (basic.send_large_transactions, 0.9),
    "failovers": (basic.fail_over, _WORST_ROW_TARGET),
}
"""The order matters: the reshards move the bulk load's keys, and the other workloads assume the first primaries."""
_APPLICATIONS: Mapping[str, Workload] = {
    "transactions": applications.touch_sessions,
    "scripts": applications.count_with_script,
    "blocked-workers": applications.feed_blocked_worker,
    "short-ttls": applications.set_short_ttls,
    "replica-reads": applications.read_from_replica,
    "shard-messages": applications.publish_to_shard,
    "batches-and-wait": applications.append_batches_and_wait,
    "large-values": applications.set_large_values,
    "slot-maps": applications.refresh_slot_maps,
    "redis-cli-rebalance": applications.rebalance_with_redis_cli,
}


def _repeat_rows(names: Sequence[str], suffix: str, target: float) -> Rows:
    """Return the basic rows `names` with a `suffix` and another `target`."""
    return {f"{name}-{suffix}": (_BASIC[name][0], target) for name in names}


TABLES = {
    "cluster-aof": ClusterTable(
        "CPU time of 6 nodes together with the AOF",
        {
            **_repeat_rows(("idle", "10-writes", "100-writes", "mixed", "set-and-wait"), "aof", 1.0),
            **{f"{name}-aof": (workload, 1.0) for name, workload in _APPLICATIONS.items() if name in _PACED},
            **_repeat_rows(("bulk-load",), "aof", _WORST_ROW_TARGET),
        },
        options=COMPOSE_OPTIONS,
        paced_target=0.9,
    ),
    "cluster": ClusterTable("CPU time of 6 nodes together", _BASIC, mean_target=0.9),
    "cluster-apps": ClusterTable(
        "CPU time of 6 nodes together for applications",
        {name: (workload, _WORST_ROW_TARGET) for name, workload in _APPLICATIONS.items()},
        mean_target=0.95,
    ),
    "cluster-24": ClusterTable(
        "CPU time of 24 nodes together",
        _repeat_rows(("idle", "100-writes", "bulk-load", "redis-cli-reshard"), "24", _LARGE_TARGET),
        size=24,
    ),
    "cluster-60": ClusterTable(
        "CPU time of 60 nodes together", _repeat_rows(("100-writes",), "60", _LARGE_TARGET), size=60, runs_alone=True
    ),
}
"""By the name for --parts."""
ROW_NAMES = [name for table in TABLES.values() for name in table.rows]
