"""What the clients of six nodes see: the latency of paced requests, and the throughput of `redis-benchmark --cluster`."""

import contextlib
import itertools
import math
import subprocess
import tempfile
import time

from tests.bench.comparison import THROUGHPUT, BenchPlan, Comparison, require
from tests.bench.load import CLIENTS, find_redis_benchmark
from tests.bench.requests import KEYS
from tests.bench.servers import OURS, PREVIOUS
from tests.bench.synchronous_cost import require_replica_in_sync
from tests.bench.tables import ResultTable
from tests.bench.workload_cluster import (
    COMPOSE_OPTIONS,
    DURABLE_OPTIONS,
    WorkloadCluster,
    list_cluster_servers,
    make_synchronous,
    start_clusters,
)
from tests.support.processes.client import encode

LATENCY = "latency"
PACED, SATURATED = "paced-requests", "redis-benchmark"
"""The names for --only."""
_SYNCHRONOUS = "synchronous"
_SETTINGS = {"no AOF": (), "AOF": COMPOSE_OPTIONS, _SYNCHRONOUS: DURABLE_OPTIONS}
_COMMANDS = ("SET", "GET")
_DEPTHS = (1, 16)
_PERCENTILES = {"median": 0.5, "99th percentile": 0.99}
_WARM_UP_S = 0.2
_WINDOW_S = 1.0


def _time_requests(cluster: WorkloadCluster) -> dict[str, list[float]]:
    """Set and then get one key after another at a steady rate. Return the sorted latencies in µs, by command."""
    latencies: dict[str, list[float]] = {command: [] for command in _COMMANDS}
    for number in cluster.pace(1000, 2):
        command, key = _COMMANDS[number % 2], f"page:{number // 2}"
        client, request = cluster.route(key), encode(command, key, *["v" * 100] * (command == "SET"))
        began = time.perf_counter()
        client.execute_batch([request])
        latencies[command].append((time.perf_counter() - began) * 1e6)
    return {command: sorted(values) for command, values in latencies.items()}


def _count_calls(cluster: WorkloadCluster, command: str) -> list[tuple[int, float]]:
    """Return how often each primary has run `command`, and when it said so."""
    counts = []
    for primary in cluster.primaries:
        calls = primary.info("commandstats").get(f"cmdstat_{command.lower()}", "calls=0").split(",")[0]
        counts.append((int(calls.removeprefix("calls=")), time.perf_counter()))
    return counts


def _measure_throughput(cluster: WorkloadCluster, command: str, depth: int) -> float:
    """Return the requests per second that the primaries run while redis-benchmark saturates them.

    Its own figure is too coarse for a short run: in cluster mode, it notices the end of a run only every 250 ms.
    """
    first = cluster.primaries[0]
    line = [find_redis_benchmark(), "--cluster", "-h", "127.0.0.1", "-p", str(first.port), "-t", command, "-q"]
    line += ["-c", str(CLIENTS), "-r", str(KEYS), "-P", str(depth), "-n", str(10**9)]
    errors, calls = [node.count_error_replies() for node in cluster.primaries], _count_calls(cluster, command)[0][0]
    with tempfile.TemporaryFile() as output, subprocess.Popen(line, stdout=output, stderr=output) as process:
        try:
            first.wait_until(
                "receiving requests", lambda: process.poll() is not None or _count_calls(cluster, command)[0][0] > calls
            )
            time.sleep(_WARM_UP_S * cluster.plan.share)
            before = _count_calls(cluster, command)
            time.sleep(_WINDOW_S * cluster.plan.share)
            after = _count_calls(cluster, command)
            has_failed = process.poll() is not None
        finally:
            process.kill()
        output.seek(0)
        require(not has_failed, f"redis-benchmark failed on {cluster.name}: {output.read()[-500:]!r}")
    require(errors == [node.count_error_replies() for node in cluster.primaries], f"{cluster.name} sent error replies")
    _wait_for_replicas(cluster)
    return sum((end - start) / (end_s - start_s) for (start, start_s), (end, end_s) in zip(before, after, strict=True))


def _wait_for_replicas(cluster: WorkloadCluster) -> None:
    """Let the replicas catch up, so that they take no CPU time from the next server's turn."""
    keys = {cluster.route(key): key for key in map("last:{}".format, range(100))}
    for client, key in keys.items():
        cluster.send_and_wait(client, [encode("SET", key, 1)])


def measure(plan: BenchPlan) -> Comparison:
    """Return latencies in microseconds and requests per second, by command and persistence settings."""
    results, kinds = Comparison(), list_cluster_servers(plan)
    for label, options in _SETTINGS.items() if kinds and plan.select([PACED, SATURATED]) else ():
        programs = make_synchronous(kinds, options) if label == _SYNCHRONOUS else [(kind, options) for kind in kinds]
        with start_clusters(plan, programs, 6) as clusters, contextlib.ExitStack() as checks:
            for cluster in clusters if label == _SYNCHRONOUS else ():
                checks.enter_context(require_replica_in_sync(cluster))
            for cluster in plan.take_turns(clusters) if plan.select([PACED]) else ():
                plan.show_status(f"paced requests, {label}, {cluster.name}")
                for command, latencies in _time_requests(cluster).items():
                    for name, share in _PERCENTILES.items():
                        value = latencies[math.ceil(len(latencies) * share) - 1]
                        results.add(f"{command}, {label}, {name}", LATENCY, cluster.name, value)
            for command, depth in itertools.product(_COMMANDS, _DEPTHS) if plan.select([SATURATED]) else ():
                name = f"{command}, {label}, pipeline depth {depth}"
                plan.show_status(name)
                for cluster in plan.take_turns(clusters):
                    results.add(name, THROUGHPUT, cluster.name, _measure_throughput(cluster, command, depth))
    return results


def build_tables(results: Comparison) -> list[ResultTable]:
    titles = {
        LATENCY: "Latency of one paced client on 6 nodes, µs",
        THROUGHPUT: "Requests per second of `redis-benchmark --cluster` on 6 nodes (higher is better)",
    }
    servers, tables = results.list_servers(), []
    has_previous = PREVIOUS in servers and OURS in servers
    for metric in results.list_metrics():
        table = ResultTable(titles[metric], ["", *servers, "ratio", *["ratio to previous"] * has_previous])
        for name in results.samples:
            if medians := results.get_medians(name, metric):
                change = [f"{medians[OURS] / medians[PREVIOUS]:.2f}"] if has_previous else []
                table.rows.append([name, *results.format_medians(name, metric), results.format_ratio(name, metric), *change])
        tables.append(table)
    return tables
