"""The CPU cost of slot statistics, of the rarer notification classes, and of PUBLISH in a cluster."""

from __future__ import annotations

import contextlib
import statistics

from tests.bench import mixes
from tests.bench.comparison import BenchPlan, Comparison, require
from tests.bench.idle import QuietCluster
from tests.bench.mix_definitions import MIXES
from tests.bench.servers import NAMES, OURS, start_servers
from tests.bench.tables import Cell, ResultTable
from tests.support.processes.client import encode

TARGET = 1.2
_WITHOUT = "without it"
"""Stands for the other server in the rows that compare hashslot with itself."""
_MIXES = ("cache", "session", "multi-counter", "lua-bucket", "queue", "blocked-worker")
_FEATURES = {
    "`cluster-slot-stats-enabled`": ("cluster-slot-stats-enabled", "no", "yes"),
    "notification classes `nocm` added to `EA`": ("notify-keyspace-events", "EA", "EAnocm"),
}
"""A setting, with its values without and with the feature."""
_CLUSTER_SIZE = 6
_PUBLISH = f"PUBLISH to {_CLUSTER_SIZE} nodes, beside Valkey"


def _name_depth(depth: int) -> str:
    return f"depth {depth}"


def _measure_feature(plan: BenchPlan, feature: str, results: Comparison) -> None:
    """Run some mixes with and without `feature` on one node, where a client is subscribed to expiry events."""
    setting, *values = _FEATURES[feature]
    with start_servers([kind for kind in plan.kinds if kind.name == OURS]) as (server,), server.connect() as subscriber:
        subscriber.execute("SUBSCRIBE", "__keyevent@0__:expired")
        for depth, count in mixes.STEPS.items():
            for label, value in plan.take_turns(list(zip((_WITHOUT, OURS), values, strict=True))):
                costs = []
                for mix in map(MIXES.__getitem__, _MIXES):
                    with contextlib.ExitStack() as stack:
                        session = mixes.MixSession(mix, server, [encode(*line.split()) for line in mix.setup()], stack)
                        server.execute("CONFIG", "SET", setting, value)
                        steps = range(plan.scale(count))
                        batches = mixes.encode_batches(mix, steps, depth)
                        with server.measure_usage() as usage:
                            session.run(batches)
                        costs.append(usage.cpu_s / len(steps) * 1e6)
                results.add(feature, _name_depth(depth), label, statistics.geometric_mean(costs))


def _measure_publish(plan: BenchPlan, results: Comparison) -> None:
    """Publish on one node of a cluster to a subscriber on another, and add up the CPU time of all nodes."""
    with contextlib.ExitStack() as stack:
        clusters = [QuietCluster(kind, _CLUSTER_SIZE, stack) for kind in plan.kinds if kind.name in (NAMES["valkey"], OURS)]
        for cluster in clusters:
            cluster.attach_replicas()
        for cluster in clusters:
            cluster.wait_until_formed()
            cluster.clients[1].execute("SUBSCRIBE", "news")
        for depth, count in mixes.STEPS.items():
            batches, requests = plan.scale(count) // depth + 1, [encode("PUBLISH", "news", "x" * 100)] * depth
            for cluster in plan.take_turns(clusters):
                cpu_s = cluster.read_cpu_s()
                for _ in range(batches):
                    cluster.clients[0].execute_batch(requests)
                    messages = cluster.clients[1].read_replies(depth)
                require(messages[-1] == [b"message", b"news", b"x" * 100], f"{cluster.name} delivered {messages[-1]}")
                results.add(
                    _PUBLISH, _name_depth(depth), cluster.name, (cluster.read_cpu_s() - cpu_s) / batches / depth * 1e6
                )


def measure(plan: BenchPlan) -> Comparison:
    """Return the CPU microseconds per step, by feature and pipeline depth."""
    results = Comparison()
    for feature in _FEATURES if plan.select(["settings"]) else ():
        plan.show_status(feature)
        _measure_feature(plan, feature, results)
    if plan.select(["cluster-publish"]):
        plan.show_status(_PUBLISH)
        _measure_publish(plan, results)
    return results


def build_tables(results: Comparison) -> list[ResultTable]:
    metrics = results.list_metrics()
    headings = ["", *[heading for metric in metrics for heading in (f"{metric}: µs", "ratio")]]
    table = ResultTable("Server CPU time per step: without the feature, or Valkey's / hashslot's", headings)
    for name in results.samples:
        cells: list[Cell] = [name]
        for metric in metrics:
            cells += [results.format_pair(name, metric), results.format_ratio(name, metric, TARGET)]
        table.rows.append(cells)
    return [table]
