"""The server's CPU time for each row of the command table, at each size, in pipelines of 16."""

import contextlib
import statistics
import time
from collections.abc import Sequence
from itertools import batched, chain, product
from typing import Any

from hashslot.cluster.slots import key_slot
from tests.bench.comparison import BenchPlan, Comparison
from tests.bench.errors import BenchError
from tests.bench.servers import OURS, PREVIOUS, BenchServer, find_module_reference, start_empty_server, start_servers
from tests.bench.tables import Cell, ResultTable, rate_against_target
from tests.support.generators.command_rows import CLUSTER_ROWS, CORE_ROWS, DATA_ROWS, MODULE_ROWS, ROWS
from tests.support.generators.row_format import SIZES, Row, RowRun
from tests.support.processes.client import RequestFailed
from tests.support.processes.row_session import RowSession
from tests.support.processes.servers import ServerProgram

DEPTH = 16
_TARGETS = {
    "data commands": (DATA_ROWS.keys(), 0.9, 2.0),
    "other core commands": (CORE_ROWS.keys() - DATA_ROWS.keys() | CLUSTER_ROWS.keys(), 1.3, 4.0),
    "modules": (MODULE_ROWS.keys(), 4.0, 4.0),
}
"""Each kind of row, with the targets for the geometric mean and for the worst ratio."""
_SLOWEST_SHOWN = 8
_RUN_MAX_S = 0.25
_IDLE_INTERVAL_S, _IDLE_CPU_S = 0.005, 0.0002
_SLOT_RANGES = ((0, 5460), (5461, 10922), (10923, 16383))

type Sessions = dict[BenchServer, RowSession]


def _select_able(sessions: Sessions, row: Row) -> Sessions:
    """Return the servers that answer the row's first steps as expected. This also warms them up."""
    able, run = {}, RowRun(row, SIZES[0], 2)
    for server, session in sessions.items():
        try:
            session.prepare(run)
            session.send(run, list(chain(*session.encode_steps(run))))
        except RequestFailed:
            if server.kind.name == OURS:
                raise
        else:
            able[server] = session
    return able


def _wait_until_idle(server: BenchServer) -> None:
    """Wait until `server` has freed the previous row's values."""
    previous_s = 0.0
    while (cpu_s := server.read_cpu_s()) - previous_s > _IDLE_CPU_S:
        previous_s = cpu_s
        time.sleep(_IDLE_INTERVAL_S)


def _time_run(run: RowRun, server: BenchServer, session: RowSession) -> tuple[float, list[Any]]:
    """Return the server's CPU microseconds per step, and the replies to each pipeline. A slow run ends early."""
    session.prepare(run)
    if run.size > SIZES[1]:
        _wait_until_idle(server)
    pipelines = list(batched(session.encode_steps(run), DEPTH, strict=False))
    replies, step_count = [], 0
    cpu_s, end = server.read_cpu_s(), time.monotonic() + _RUN_MAX_S
    for steps in pipelines:
        replies.append(session.send(run, list(chain(*steps))))
        step_count += len(steps)
        if time.monotonic() > end:
            break
    session.execute("PING")  # The system adds a process's CPU time up only when it waits, or at a tick.
    return (server.read_cpu_s() - cpu_s) / step_count * 1e6, replies


def _measure_run(plan: BenchPlan, run: RowRun, sessions: Sessions, results: Comparison) -> None:
    replies, text = {}, run.row.text
    for server in plan.take_turns(list(sessions)):
        cpu_us, replies[server.kind.name] = _time_run(run, server, sessions[server])
        results.add(text, str(run.size), server.kind.name, cpu_us)
    ours = replies.pop(OURS, None)
    replies.pop(PREVIOUS, None)  # Only real servers judge a reply.
    if run.row.varies or ours is None or not replies:
        return
    if not any(theirs[: len(ours)] == ours[: len(theirs)] for theirs in replies.values()):
        raise BenchError(f"{text}: at size {run.size}, no other server replied {ours!r:.300}, but {replies!r:.300}")


def _start_cluster(kind: ServerProgram, stack: contextlib.ExitStack) -> list[BenchServer]:
    """Start three primaries, and introduce them to each other."""
    nodes = [stack.enter_context(start_empty_server(kind)) for _ in _SLOT_RANGES]
    for epoch, (node, slots) in enumerate(zip(nodes, _SLOT_RANGES, strict=True), 1):
        node.execute("CLUSTER", "SET-CONFIG-EPOCH", epoch)
        node.execute("CLUSTER", "ADDSLOTSRANGE", *slots)
    for node in nodes[1:]:
        node.execute("CLUSTER", "MEET", "127.0.0.1", nodes[0].port)
    return nodes


def _start_clusters(kinds: Sequence[ServerProgram], stack: contextlib.ExitStack) -> list[BenchServer]:
    """Start a cluster of each kind as `CLUSTER_ROWS` needs it, and return the first node of each."""
    clusters = [_start_cluster(kind, stack) for kind in kinds]
    for first, second, _ in clusters:
        first.wait_until("serving", first.is_serving)
        first.execute("CLUSTER", "SETSLOT", key_slot(b"moved"), "MIGRATING", second.execute("CLUSTER", "MYID"))
    return [nodes[0] for nodes in clusters]


def select_rows(plan: BenchPlan) -> list[Row]:
    """Return the rows whose first word is in `--only`. A name that ends with a dot, such as `JSON.`, is a prefix."""
    prefixes = tuple(name if name.endswith(".") else f"{name} " for name in plan.only)
    return [row for row in ROWS.values() if not prefixes or f"{row.text} ".startswith(prefixes)]


def _measure_on(
    plan: BenchPlan, servers: list[BenchServer], rows: list[Row], sizes: Sequence[int], results: Comparison
) -> None:
    """Measure `rows`. A server after those of the plan runs only the rows that hashslot would otherwise run alone."""
    with contextlib.ExitStack() as stack:
        sessions = [(server, RowSession(stack.enter_context(server.connect()))) for server in servers]
        for _, session in sessions:
            session.execute("CONFIG", "SET", "activedefrag", "no")  # It would close the gaps of one row during the next.
        planned, reserves = dict(sessions[: len(plan.kinds)]), dict(sessions[len(plan.kinds) :])
        able_by_row = {}
        for row in rows:
            plan.show_status(row.text)
            able_by_row[row] = able = _select_able(planned, row)
            if len(able) == 1:
                able |= _select_able(reserves, row)
        for size in sizes:
            for row, able in able_by_row.items():
                is_comparable = len(able) > 1 or len(planned) == 1
                if size == SIZES[0] or (row.is_sized and is_comparable):
                    plan.show_status(f"{size}: {row.text}")
                    _measure_run(plan, RowRun(row, size, plan.scale(row.count_steps(size))), able, results)


def measure_rows(plan: BenchPlan, rows: Sequence[Row], sizes: Sequence[int]) -> Comparison:
    """Return the CPU microseconds per step, by row and size. A row without a sized value counts as the smallest size."""
    results = Comparison()
    if standalone_rows := [row for row in rows if row.text not in CLUSTER_ROWS]:
        references = [found] if (found := find_module_reference()) else []
        with start_servers([*plan.kinds, *references], cluster=False) as servers:
            _measure_on(plan, servers, standalone_rows, sizes, results)
    if SIZES[0] in sizes and (cluster_rows := [row for row in rows if row.text in CLUSTER_ROWS]):
        with contextlib.ExitStack() as stack:
            _measure_on(plan, _start_clusters(plan.kinds, stack), cluster_rows, sizes, results)
    return results


def measure(plan: BenchPlan) -> Comparison:
    """Measure the rows that the plan selects, at all sizes."""
    return measure_rows(plan, select_rows(plan), SIZES)


def _build_summary_row(label: str, ratios: list[float], mean_target: float, worst_target: float) -> list[Cell]:
    mean, worst = statistics.geometric_mean(ratios), max(ratios)
    counts = [str(sum(round(ratio, 2) > limit for ratio in ratios)) for limit in (1, 2)]
    return [
        label,
        str(len(ratios)),
        rate_against_target(mean, mean_target),
        rate_against_target(worst, worst_target),
        *counts,
    ]


def _build_summary(results: Comparison, sizes: list[str]) -> ResultTable:
    title = "Server CPU time per call, relative to the best other server"
    summary = ResultTable(title, ["", "rows", "geometric mean", "worst", "rows above 1", "rows above 2"])
    for kind, (texts, mean_target, worst_target) in _TARGETS.items():
        for size in sizes:
            if ratios := [ratio for text in texts & results.samples.keys() if (ratio := results.compute_ratio(text, size))]:
                summary.rows.append(_build_summary_row(f"{kind}, size {int(size):,}", ratios, mean_target, worst_target))
    changes = [
        medians[OURS] / medians[PREVIOUS]
        for text, size in product(results.samples, sizes)
        if PREVIOUS in (medians := results.get_medians(text, size))
    ]
    if changes:
        summary.rows.append(_build_summary_row(f"all rows, relative to the {PREVIOUS}", changes, 1.0, 1.1))
    alone = [text for text in results.samples if not any(results.compute_ratio(text, size) for size in sizes)]
    if alone:
        summary.note = f"No other server ran these: {', '.join(dict.fromkeys(text.split()[0] for text in alone))}."
    return summary


def build_tables(results: Comparison, shown: int | None = _SLOWEST_SHOWN) -> list[ResultTable]:
    """Return the summary, and the `shown` rows with the worst ratio at any size. None shows all rows."""
    sizes = sorted(results.list_metrics(), key=int)
    headings = [heading for size in sizes for heading in (f"µs at {int(size):,}: best other / {OURS}", "ratio")]
    slowest = ResultTable("The slowest rows", ["", *headings])
    worst_ratios = {text: max(results.compute_ratio(text, size) or 0 for size in sizes) for text in results.samples}
    for text in sorted(worst_ratios, key=lambda text: -worst_ratios[text])[:shown]:
        target = next(worst_target for texts, _, worst_target in _TARGETS.values() if text in texts)
        cells: list[Cell] = ["`" + text.replace(" | ", "`, `") + "`"]
        for size in sizes:
            cells += [results.format_pair(text, size), results.format_ratio(text, size, target)]
        slowest.rows.append(cells)
    return [_build_summary(results, sizes), slowest]
