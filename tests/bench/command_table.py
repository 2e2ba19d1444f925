"""The server's CPU time for one typical call of every command, in pipelines of 16. `ROWS` has the calls."""

from __future__ import annotations

import contextlib
import hashlib
import statistics
from collections.abc import Sequence
from typing import Any

from hashslot.cluster.slots import key_slot
from tests.bench.comparison import BenchPlan, Comparison, require
from tests.bench.errors import BenchError
from tests.bench.servers import OURS, BenchServer, find_module_reference, start_empty_server, start_servers
from tests.bench.tables import Cell, ResultTable, rate_against_target
from tests.support.generators.command_rows import CLUSTER_ROWS, LIBRARY, MODULE_ROWS, ROWS, SCRIPT, Row
from tests.support.processes.client import BATCH_SIZE, RequestFailed, encode
from tests.support.processes.servers import ServerProgram

DEPTH = 16
CPU = "CPU time"
MEAN_TARGET, WORST_TARGET, MODULE_TARGET = 1.3, 4.0, 4.0
MODULE_FAMILIES = ("JSON", "BF", "CF", "CMS", "TOPK", "TS")
_SLOWEST_SHOWN = 30
_SLOT_RANGES = ((0, 5460), (5461, 10922), (10923, 16383))


class RowSession:
    """A connection that runs rows on one server."""

    def __init__(self, server: BenchServer, stack: contextlib.ExitStack) -> None:
        self.server = server
        self._client = stack.enter_context(server.connect())
        self._client.execute("FUNCTION", "LOAD", "REPLACE", LIBRARY)
        self._client.execute("SCRIPT", "LOAD", SCRIPT)
        self._client.execute("HSET", "{local}", *[part for n in range(20) for part in (f"f{n}", n)])
        self._values = {
            "<sha>": hashlib.sha1(SCRIPT.encode()).hexdigest(),
            "<dump>": self._client.execute("DUMP", "{local}"),
        }

    def encode_pipelines(self, row: Row, steps: int) -> list[list[bytes]]:
        """Return the requests of `steps` steps, in pipelines."""
        requests = [
            [self._values.get(arg, arg) for arg in args] for step in range(steps) for args in row.list_requests(step)
        ]
        size = DEPTH * len(requests) // steps
        return [[encode(*args) for args in requests[first : first + size]] for first in range(0, len(requests), size)]

    def prepare(self, setup: Sequence[bytes]) -> None:
        """Empty the server, and run the requests of `setup`."""
        self._client.execute_batch([encode("FLUSHALL", "SYNC"), encode("CONFIG", "SET", "maxmemory-policy", "noeviction")])
        for first in range(0, len(setup), BATCH_SIZE):
            replies = self._client.execute_batch(setup[first : first + BATCH_SIZE], allow_errors=True)
            errors = [reply for reply in replies if isinstance(reply, Exception)]
            require(not errors, f"{self.server.kind.name}: answered {errors[:1]}")

    def run(self, row: Row, pipelines: Sequence[Sequence[bytes]]) -> list[Any]:
        """Send `pipelines`, and return the replies.

        Raises: BenchError unless they are errors exactly if the row expects that.
        """
        replies = [reply for requests in pipelines for reply in self._client.execute_batch(requests, allow_errors=True)]
        wrong = next((reply for reply in replies if isinstance(reply, Exception) != row.fails), self)
        require(wrong is self, f"{self.server.kind.name}: answered {wrong!r:.200} to {row.text}")
        return [str(reply).split()[0] for reply in replies] if row.fails else replies

    def supports(self, row: Row) -> bool:
        """Return whether the server answers the row's first steps as expected."""
        try:
            self.prepare(_encode_setup(row, DEPTH))
            self.run(row, self.encode_pipelines(row, DEPTH))
        except BenchError, RequestFailed:
            if self.server.kind.name == OURS:
                raise
            return False
        return True


def _encode_setup(row: Row, steps: int) -> list[bytes]:
    return [encode(*line.split()) for line in row.list_setup(steps)]


def _measure_row(plan: BenchPlan, row: Row, sessions: list[RowSession], results: Comparison) -> None:
    steps = max(DEPTH, plan.scale(row.steps) // DEPTH * DEPTH)
    setup, replies = _encode_setup(row, steps), {}
    pipelines = {session: session.encode_pipelines(row, steps) for session in sessions}
    for session in plan.take_turns(sessions):
        session.prepare(setup)
        name, cpu_s = session.server.kind.name, session.server.read_cpu_s()
        replies[name] = session.run(row, pipelines[session])
        results.add(row.text, CPU, name, (session.server.read_cpu_s() - cpu_s) / steps * 1e6)
    ours = replies.pop(OURS, None)
    is_equal = row.varies or ours is None or not replies or ours in replies.values()
    require(is_equal, f"{row.text}: no other server gave the replies {ours!r:.300}, but {list(replies.values())!r:.300}")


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


def _select_rows(plan: BenchPlan) -> list[Row]:
    """Return the rows whose first word is in `--only`. A name that ends with a dot, such as `JSON.`, is a prefix."""
    prefixes = tuple(name if name.endswith(".") else f"{name} " for name in plan.only)
    return [row for row in ROWS.values() if not prefixes or f"{row.text} ".startswith(prefixes)]


def measure(plan: BenchPlan) -> Comparison:
    """Return the CPU microseconds per step, by row. The module reference runs only the rows that no other server can."""
    results, rows = Comparison(), _select_rows(plan)
    for is_cluster in (False, True):
        selected = [row for row in rows if (row.text in CLUSTER_ROWS) == is_cluster]
        if not selected:
            continue
        with contextlib.ExitStack() as stack:
            references = [] if is_cluster or not (found := find_module_reference()) else [found]
            if is_cluster:
                servers = _start_clusters(plan.kinds, stack)
            else:
                servers = stack.enter_context(start_servers([*plan.kinds, *references], cluster=False))
            sessions = [RowSession(server, stack) for server in servers]
            for row in selected:
                plan.show_status(row.text)
                able = [session for session in sessions[: len(plan.kinds)] if session.supports(row)]
                if all(session.server.kind.name == OURS for session in able):
                    able += [session for session in sessions[len(plan.kinds) :] if session.supports(row)]
                _measure_row(plan, row, able, results)
    return results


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


def build_tables(results: Comparison) -> list[ResultTable]:
    ratios = {text: ratio for text in results.samples if (ratio := results.compute_ratio(text, CPU))}
    title = "Server CPU time per call, relative to the best other server"
    summary = ResultTable(title, ["", "rows", "geometric mean", "worst", "rows above 1", "rows above 2"])
    if core := [ratio for text, ratio in ratios.items() if text not in MODULE_ROWS]:
        summary.rows.append(_build_summary_row("core commands", core, MEAN_TARGET, WORST_TARGET))
    if modules := [ratio for text, ratio in ratios.items() if text in MODULE_ROWS]:
        measured = [family for family in MODULE_FAMILIES if any(f"{family}." in text for text in ratios)]
        summary.rows.append(_build_summary_row(", ".join(measured), modules, MODULE_TARGET, MODULE_TARGET))
    if alone := [text.split()[0] for text in results.samples if text not in ratios]:
        summary.note = f"No other server ran these: {', '.join(dict.fromkeys(alone))}."
    slowest = ResultTable("The slowest rows", ["", f"µs: best other / {OURS}", "ratio"])
    for text in sorted(ratios, key=lambda text: -ratios[text])[:_SLOWEST_SHOWN]:
        target = MODULE_TARGET if text in MODULE_ROWS else WORST_TARGET
        label = "`" + text.replace(" | ", "`, `") + "`"
        slowest.rows.append([label, results.format_pair(text, CPU), results.format_ratio(text, CPU, target)])
    return [summary, slowest]
