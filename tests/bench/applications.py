"""The parts of `python -m tests.bench apps`, their stored results, and the sections of the manual that show them."""

from __future__ import annotations

import json
import re
from dataclasses import asdict

from hashslot.formats.charts import draw_bar_chart
from tests.bench import (
    cluster_latency,
    command_rows,
    command_table,
    connections,
    features,
    idle,
    latency,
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
from tests.bench.tables import REPORT, ResultTable, write_page

RESULTS = REPORT.with_name("benchmarks") / "results.json"
CHART = RESULTS.with_name("libraries.svg")
PARTS = {
    "libraries": libraries,
    "mixes": mixes,
    "commands": command_table,
    "connections": connections,
    "features": features,
    "search": search,
    "series": time_series,
    "values": value_sizes,
    "latency": latency,
    "idle": idle,
    **whole_cluster.TABLES,
    "cluster-sync": synchronous_cost,
    "cluster-latency": cluster_latency,
}
WORKLOADS = (
    *libraries.LIBRARIES,
    *mixes.MIXES,
    *[f"{size}-nodes" for size in idle.SIZES],
    *whole_cluster.ROW_NAMES,
    *search.INDEXES,
    *search.EMBEDDINGS,
    *time_series.WORKLOADS,
    "settings",
    "cluster-publish",
    "connections",
    connections.NAME,
    synchronous_cost.NAME,
    cluster_latency.PACED,
    cluster_latency.SATURATED,
)
"""The names that --only accepts, besides `COMMANDS`."""
COMMANDS = {name for text in command_rows.ROWS for name in re.findall(r"^\S+", text) + re.findall(r"^\w+\.", text)}
"""The first word of each row of the command table, and prefixes such as `JSON.`."""
_RARE = 0.005
"""Slow-path calls per job or step below which a command is not reported."""

Results = dict[str, Comparison]
"""By the name of the part."""


def describe_run(plan: BenchPlan) -> str:
    """Return a caption with the servers' versions, the machine and the number of rounds."""
    servers = ", ".join(f"{kind.name} ({read_version(kind)})" for kind in plan.kinds)
    rounds = "a single round" if plan.rounds == 1 else f"medians of {plan.rounds} rounds"
    length = "" if plan.share == 1 else f" of {plan.share:g} times the default length"
    return f"{servers}; {describe_machine()}; {rounds}{length}."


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


def load_results() -> Results:
    stored = json.loads(RESULTS.read_text(encoding="utf-8")) if RESULTS.exists() else {}
    return {part: Comparison(**stored[part]) for part in PARTS if part in stored}


def store_results(part: str, results: Comparison) -> None:
    """Replace the stored results of one part, with one line per workload."""
    stored = {name: asdict(comparison) for name, comparison in {**load_results(), part: results}.items()}
    rounded = json.loads(json.dumps(stored), parse_float=lambda text: float(f"{float(text):.4g}"))
    RESULTS.parent.mkdir(exist_ok=True)
    RESULTS.write_text(re.sub(r"\n {4,}|\n {3}(?=})", "", json.dumps(rounded, indent=1)) + "\n", encoding="utf-8")


def update_page() -> None:
    """Rewrite the chart and the tables of the report from the stored results."""
    results = load_results()
    sections = {
        part: [table.to_markdown() for table in PARTS[part].build_tables(comparison)] for part, comparison in results.items()
    }
    if "libraries" in results:
        CHART.write_text(draw_libraries_chart(results["libraries"]), encoding="utf-8")
        sections["libraries"].insert(
            0, f"![A bar chart of the table below]({CHART.relative_to(REPORT.parent).as_posix()})\n"
        )
    parts_by_caption: dict[str, list[str]] = {}
    for part, comparison in results.items():
        parts_by_caption.setdefault(comparison.caption, []).append(part)
    sections["machine"] = [f"Measured ({', '.join(parts)}) with {caption}\n" for caption, parts in parts_by_caption.items()]
    for name, texts in sections.items():
        write_page(REPORT, "\n".join(texts).strip(), f"python -m tests.bench page ({name})")
