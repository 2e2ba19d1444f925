"""`python -m tests.bench` without a subcommand: its measurements, as tables and as JSON."""

import os
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from typing import Any

from tests.bench import cluster, load, memory, pauses_requests
from tests.bench.cluster import StartupCost
from tests.bench.comparison import BenchPlan
from tests.bench.load import CLIENTS, Results
from tests.bench.memory import MemoryCost
from tests.bench.requests import KEYS, REPLICATED_TARGETS, REQUESTS, BenchRequest, Targets
from tests.bench.servers import OURS, describe_machine, read_version
from tests.bench.tables import Cell, ResultTable, format_number, rate_against_target

PARTS = ("SPEED", "REPLICA", "MEMORY", "PING", "UP")
_STARTUP_TARGET = StartupCost(seconds=0.6, mib=100.0)
_PING_TARGET_MS = 10.0


@dataclass
class SimpleCommandResults:
    """The results of one run. Parts that were skipped are empty.

    `servers` maps names to versions, `load` is the load average before the run, and `rounds` is the number of
    repetitions.
    """

    servers: dict[str, str]
    load: float
    rounds: int
    machine: str = field(default_factory=describe_machine)
    alone: Results = field(default_factory=dict)
    replicated: Results = field(default_factory=dict)
    memory: list[MemoryCost] = field(default_factory=list)
    pings: dict[str, float] = field(default_factory=dict)
    start: StartupCost | None = None

    def tables(self) -> list[ResultTable]:
        """Return the tables for all parts that were measured."""
        found = []
        if self.alone:
            found += [
                _build_cost_table(self.alone, self._list_server_names(), "CPU time per request, µs"),
                _build_throughput_table(self.alone),
            ]
        if self.replicated:
            title = "CPU time per request on a primary with one replica, µs"
            found.append(_build_cost_table(self.replicated, self._list_server_names(), title, REPLICATED_TARGETS))
        if self.memory:
            found.append(memory.build_table(self.memory, OURS, "Memory per key or collection, bytes"))
        if self.pings:
            found.append(self._build_ping_table())
        if self.start:
            found.append(_build_startup_table(self.start))
        return found

    def caption(self) -> str:
        """Return a description of the servers and the benchmark parameters."""
        servers = ", ".join(f"{name} ({version})" for name, version in self.servers.items())
        rounds = "a single round" if self.rounds == 1 else f"the best of {self.rounds} rounds"
        return f"{servers}; {self.machine}; {CLIENTS} clients, {KEYS:,} keys, {rounds}"

    def as_json(self) -> dict[str, Any]:
        """Return all measurements as JSON data, including individual runs."""
        return {
            "servers": self.servers,
            "load": self.load,
            "rounds": self.rounds,
            "clients": CLIENTS,
            "keys": KEYS,
            "speed": _runs_to_json(self.alone, None),
            "speed_with_replica": _runs_to_json(self.replicated, REPLICATED_TARGETS),
            "memory": [asdict(item) for item in self.memory],
            "longest_ping_ms": self.pings,
            "six_nodes": self.start and asdict(self.start),
        }

    def _list_server_names(self) -> list[str]:
        return list(self.servers)

    def _build_ping_table(self) -> ResultTable:
        table = ResultTable("Longest PING during a pipeline of a million SETs, ms", ["", *self.pings])
        cells: list[Cell] = [
            rate_against_target(longest, _PING_TARGET_MS, ".1f") if server == OURS else format_number(longest)
            for server, longest in self.pings.items()
        ]
        table.rows.append(["PING", *cells])
        return table


def measure_parts(
    parts: Sequence[str],
    plan: BenchPlan,
    requests: Sequence[BenchRequest],
    pipelines: Sequence[int],
    has_collections: bool = True,
) -> SimpleCommandResults:
    """Measure `parts`, which are among `PARTS`. Without `has_collections`, memory is measured for strings alone."""
    versions = {kind.name: read_version(kind) for kind in plan.kinds}
    results = SimpleCommandResults(versions, load=os.getloadavg()[0], rounds=plan.rounds)
    if "SPEED" in parts:
        results.alone = load.measure(plan.kinds, requests, pipelines, plan.rounds, plan.share, plan.show_status)
    if "REPLICA" in parts and (writes := [request for request in requests if request.writes]):
        results.replicated = load.measure(
            plan.kinds, writes, pipelines, plan.rounds, plan.share, plan.show_status, replica=True
        )
    if "MEMORY" in parts:
        datasets = memory.create_string_datasets()
        if has_collections:
            datasets += memory.create_small_collection_datasets()
        results.memory = memory.measure(plan.kinds, datasets, plan.show_status)
    if "PING" in parts:
        results.pings = pauses_requests.measure_during_pipeline(
            plan.kinds, pauses_requests.PIPELINED_SETS, plan.rounds, plan.show_status
        )
    if "UP" in parts:
        results.start = cluster.measure(max(plan.rounds, 3), plan.show_status)
    return results


def compute_cpu_ratio(results: Results, case: tuple[str, int]) -> float | None:
    """Return hashslot's CPU per request divided by that of the best other server, or None if either is missing."""
    costs = {server: runs.best_cpu_us() for (item, server), runs in results.items() if item == case}
    ours = costs.pop(OURS, None)
    return None if ours is None or not costs else ours / min(costs.values())


def _list_cases(results: Results) -> tuple[list[str], list[int]]:
    """Return the request names and pipeline depths that occur in `results`."""
    return list(dict.fromkeys(name for (name, _), _ in results)), list(dict.fromkeys(item for (_, item), _ in results))


def _build_cost_table(results: Results, servers: Sequence[str], title: str, targets: Targets | None = None) -> ResultTable:
    """Return a table with one row per request: its CPU cost on each server, and hashslot's ratio rated
    against its target.
    """
    names, pipelines = _list_cases(results)
    headings = ["", *servers, *[f"P={pipeline}" for pipeline in pipelines]]
    table = ResultTable(f"{title}, at pipeline depth {' / '.join(map(str, pipelines))}", headings)
    for name in names:
        costs = [
            " / ".join(format_number(results[(name, item), server].best_cpu_us()) for item in pipelines)
            for server in servers
        ]
        table.rows.append([name, *costs, *[_format_ratio(results, (name, item), targets) for item in pipelines]])
    if targets is None:  # The first cost table explains the columns for both.
        table.note = f"P=N: {OURS}'s CPU time relative to the fastest other server at pipeline depth N. Lower is better."
    return table


def _format_ratio(results: Results, case: tuple[str, int], targets: Targets | None) -> Cell:
    """Return the table cell with hashslot's CPU ratio for `case`, rated against its target if there is one."""
    part, target = compute_cpu_ratio(results, case), (targets or REQUESTS[case[0]].targets).get(case[1])
    if part is None:
        return "-"
    return f"{part:.2f}" if target is None else rate_against_target(part, target)


def _build_throughput_table(results: Results) -> ResultTable:
    """Return a table of hashslot's requests per second, also as a multiple of the best other server's."""
    names, pipelines = _list_cases(results)
    title = f"Throughput of {OURS}, requests per second (relative to the fastest other server)"
    table = ResultTable(title, ["", *[f"P={pipeline}" for pipeline in pipelines]])
    for name in names:
        table.rows.append([name, *[_format_throughput(results, (name, pipeline)) for pipeline in pipelines]])
    return table


def _compute_throughput_ratio(results: Results, case: tuple[str, int]) -> float | None:
    rates = {server: runs.best_rps() for (item, server), runs in results.items() if item == case}
    ours = rates.pop(OURS, None)
    return None if ours is None or not rates else ours / max(rates.values())


def _format_throughput(results: Results, case: tuple[str, int]) -> str:
    if (case, OURS) not in results:
        return "-"
    rate, ratio = results[case, OURS].best_rps(), _compute_throughput_ratio(results, case)
    return f"{rate:,.0f} ({ratio:.1f}x)" if ratio else f"{rate:,.0f}"


def _build_startup_table(start: StartupCost) -> ResultTable:
    table = ResultTable("Six nodes of `hashslot up`", ["", "measured"])
    table.rows.append(["seconds until usable", rate_against_target(start.seconds, _STARTUP_TARGET.seconds)])
    table.rows.append(["MiB of all processes (PSS)", rate_against_target(start.mib, _STARTUP_TARGET.mib, ".0f")])
    return table


def _runs_to_json(results: Results, targets: Targets | None) -> list[dict[str, Any]]:
    """Return one JSON record per request, pipeline depth and server."""
    return [
        {
            "request": name,
            "pipeline": pipeline,
            "server": server,
            "requests_per_second": runs.rps,
            "cpu_us": runs.cpu_us,
            "part_of_best": compute_cpu_ratio(results, (name, pipeline)) if server == OURS else None,
            "bar": (targets or REQUESTS[name].targets).get(pipeline) if server == OURS else None,
        }
        for ((name, pipeline), server), runs in results.items()
    ]
