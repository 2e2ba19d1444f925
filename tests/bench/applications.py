"""The parts of `python -m tests.bench apps`, and the captions, tables and chart that go with their results."""

import re

from hashslot.formats.charts import draw_bar_chart
from tests.bench import (
    bulk_loading,
    cluster_latency,
    command_table,
    connections,
    crowds,
    idle,
    libraries,
    mixes,
    search,
    synchronous_cost,
    time_series,
    value_sizes,
    whole_cluster,
)
from tests.bench.comparison import BenchPlan, Comparison
from tests.bench.servers import describe_machine, read_version
from tests.bench.tables import ResultTable
from tests.support.generators import command_rows

PARTS = {
    "libraries": libraries,
    "mixes": mixes,
    "commands": command_table,
    "connections": connections,
    "search": search,
    "series": time_series,
    "values": value_sizes,
    "loading": bulk_loading,
    "idle": idle,
    "crowds": crowds,
    **whole_cluster.TABLES,
    "cluster-sync": synchronous_cost,
    "cluster-latency": cluster_latency,
}
WORKLOADS = (
    *libraries.LIBRARIES,
    *mixes.MIXES,
    *crowds.CROWDS,
    *[f"{size}-nodes" for size in idle.SIZES],
    *whole_cluster.ROW_NAMES,
    *search.INDEXES,
    *search.EMBEDDINGS,
    *time_series.WORKLOADS,
    "connections",
    connections.NAME,
    synchronous_cost.NAME,
    synchronous_cost.DURABLE_NAME,
    cluster_latency.PACED,
    cluster_latency.SATURATED,
)
"""The names that --only accepts, besides `COMMANDS`."""
COMMANDS = {name for text in command_rows.ROWS for name in re.findall(r"^\S+", text) + re.findall(r"^\w+\.", text)}
"""The first word of each row of the command table, and prefixes such as `JSON.`."""
_RARE = 0.005
"""Slow-path calls per job or step below which a command is not reported."""


def describe_run(plan: BenchPlan) -> str:
    """Return a caption with the servers' versions, the machine and the number of rounds."""
    servers = ", ".join(f"{kind.name} ({read_version(kind)})" for kind in plan.kinds)
    return f"{servers}; {describe_machine()}; {describe_rounds(plan)}."


def describe_rounds(plan: BenchPlan) -> str:
    """Return the number of rounds, and their length unless it is the default."""
    rounds = "a single round" if plan.rounds == 1 else f"medians of {plan.rounds} rounds"
    return rounds if plan.share == 1 else f"{rounds} of {plan.share:g} times the default length"


def build_slow_path_table(results: Comparison) -> list[ResultTable]:
    """Return a table of the commands that hashslot ran in Python, unless there were none."""
    table = ResultTable("Calls on the slow path, per job or step", ["", "commands"], text_columns=2)
    for workload, rates in results.slow_path.items():
        ranked = sorted(rates.items(), key=lambda item: -item[1])
        if commands := [f"{name.upper().replace('|', ' ')} {rate:.2g}" for name, rate in ranked if rate >= _RARE]:
            table.rows.append([workload, ", ".join(commands)])
    return [table] if table.rows else []


def draw_libraries_chart(results: Comparison) -> str:
    """Return an SVG chart of each standalone server's CPU time, relative to the best real server."""
    bars: dict[str, list[float]] = {server: [] for server in results.list_servers()}
    for name in results.samples:
        best = results.get_best_other(name, "standalone")
        assert best is not None
        for server, median in results.get_medians(name, "standalone").items():
            bars[server].append(round(median / best, 2))
    title = "Server CPU time per job or call (lower is better)"
    return draw_bar_chart(title, "", "relative to the best of Redis and Valkey", list(results.samples), bars)
