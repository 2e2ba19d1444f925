"""The measurements of the benchmark report, with rounds and lengths that add up to less than an hour."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from tests.bench import (
    applications,
    backups,
    disruption,
    durability,
    encrypted,
    eviction,
    fixtures,
    memory_targets,
    pauses,
    persistence,
    simulator_accuracy,
    synchronous,
    time_to_usable,
)
from tests.bench.comparison import BenchPlan, require
from tests.bench.pauses_plan import PausePlan
from tests.bench.requests import PIPELINES, QUICK, REQUESTS
from tests.bench.servers import NAMES, OURS
from tests.bench.simple_commands import PARTS, measure_parts
from tests.bench.tables import ResultTable
from tests.support.faults.scenarios import SCENARIOS
from tests.support.faults.trial import MODES
from tests.support.generators.command_rows import ROWS
from tests.support.processes.servers import ServerProgram
from tests.support.tools import ROOT

REPORT = ROOT / "docs" / "internals" / "benchmarks.md"
_CHART = REPORT.with_name("benchmarks") / "libraries.svg"


@dataclass(frozen=True)
class Section:
    """The tables between one pair of markers in `page`. `measure` receives `rounds` and `share` in its plan."""

    measure: Callable[[BenchPlan], list[ResultTable]]
    rounds: int = 1
    share: float = 1.0
    page: Path = REPORT
    chart: Path | None = None
    """A file that `measure` writes, which is removed together with the old tables."""


def _select_servers(plan: BenchPlan, *names: str) -> list[ServerProgram]:
    """Return the programs that `--servers` calls `names`, in that order."""
    return [kind for name in names for kind in plan.kinds if kind.name == NAMES.get(name, name)]


def _add_note(tables: list[ResultTable], note: str) -> list[ResultTable]:
    tables[-1].note = f"{note} {tables[-1].note}".strip()
    return tables


def _measure_apps(part: str, plan: BenchPlan) -> list[ResultTable]:
    results = applications.PARTS[part].measure(plan)
    if part == "libraries":
        _CHART.parent.mkdir(exist_ok=True)
        _CHART.write_text(applications.draw_libraries_chart(results), encoding="utf-8")
    return _add_note(applications.PARTS[part].build_tables(results), f"{applications.describe_rounds(plan).capitalize()}.")


def _measure_core_commands(plan: BenchPlan) -> list[ResultTable]:
    """Measure the command table without the modules' commands, which only Redis Stack could be compared with."""
    names = [text.split()[0] for text in ROWS]
    core_names = [name for name in names if "." not in name]  # A module's commands have a prefix, as in JSON.GET.
    return _measure_apps("commands", replace(plan, only=core_names))


def _measure_pauses(name: str, plan: BenchPlan) -> list[ResultTable]:
    part = pauses.PARTS[name]
    kinds = _select_servers(plan, *part.servers.split(","))
    rows = list(part.measure(PausePlan(kinds, list(part.cases), plan.share, False, plan.show_status)))
    return [pauses.build_table(part.title, rows)]


def _measure_simple_commands(plan: BenchPlan) -> list[ResultTable]:
    requests = [REQUESTS[name] for name in QUICK]
    results = measure_parts(PARTS, plan, requests, PIPELINES)
    tables = results.build_page_tables()
    tables[0].note = f"The best of {plan.rounds} rounds of {plan.share:g} times the default length."
    return tables


def _measure_tls(plan: BenchPlan) -> list[ResultTable]:
    return [encrypted.build_table(encrypted.measure(_select_servers(plan, "redis", OURS), plan.rounds, plan.show_status))]


def _measure_synchronous_throughput(plan: BenchPlan) -> list[ResultTable]:
    return [synchronous.build_table(synchronous.measure_all(plan.rounds, seconds=1, appendonly="no"), appendonly="no")]


def _measure_lost_writes(plan: BenchPlan) -> list[ResultTable]:
    table, has_failed = durability.measure(list(SCENARIOS), list(MODES), plan.rounds, jobs=3, timeout_ms=2000, keep=False)
    require(not has_failed, f"a cluster did not recover, or lost writes that it must keep:\n{table.to_markdown()}")
    return [table]


def _measure_disruption(plan: BenchPlan) -> list[ResultTable]:
    programs = _select_servers(plan, "valkey", OURS)
    return [disruption.measure(programs, list(disruption.EVENTS), plan.rounds, disruption.KEYS, plan.show_status)]


def _measure_persistence(plan: BenchPlan) -> list[ResultTable]:
    return persistence.measure(_select_servers(plan, "redis", "valkey", OURS), 1_000_000, plan.show_status).tables()


def _measure_hit_rate(plan: BenchPlan) -> list[ResultTable]:
    return [eviction.build_table(eviction.measure(_select_servers(plan, OURS, "redis"), 200_000, 600_000, plan.show_status))]


def _measure_startup(plan: BenchPlan) -> list[ResultTable]:
    return [time_to_usable.measure_waits(plan.rounds), time_to_usable.measure_first_requests()]


SECTIONS = {
    "cluster-aof": Section(partial(_measure_apps, "cluster-aof"), rounds=3),
    "cluster": Section(partial(_measure_apps, "cluster")),
    "cluster-apps": Section(partial(_measure_apps, "cluster-apps")),
    "cluster-24": Section(partial(_measure_apps, "cluster-24")),
    "idle": Section(partial(_measure_apps, "idle"), rounds=3),
    "crowds": Section(partial(_measure_apps, "crowds"), rounds=3),
    "libraries": Section(partial(_measure_apps, "libraries"), rounds=3, chart=_CHART),
    "mixes": Section(partial(_measure_apps, "mixes"), rounds=3),
    "commands": Section(_measure_core_commands, rounds=3),
    "connections": Section(partial(_measure_apps, "connections"), rounds=3),
    "values": Section(partial(_measure_apps, "values"), rounds=3, share=0.5),
    "loading": Section(partial(_measure_apps, "loading")),
    "cluster-latency": Section(partial(_measure_apps, "cluster-latency"), rounds=3, share=0.5),
    "simple-commands": Section(_measure_simple_commands, rounds=2, share=0.2),
    "tls": Section(_measure_tls),
    "cluster-sync": Section(partial(_measure_apps, "cluster-sync"), rounds=3, share=0.3),
    "sync-throughput": Section(_measure_synchronous_throughput, rounds=3),
    "lost-writes": Section(_measure_lost_writes, page=ROOT / "docs" / "durability.md"),
    "disruption": Section(_measure_disruption, rounds=5),
    "migration": Section(partial(_measure_pauses, "migration")),
    "discard": Section(partial(_measure_pauses, "discard")),
    "backups": Section(lambda plan: [backups.measure(OURS, keys=1_000_000, list_mib=0)]),
    "persistence": Section(_measure_persistence),
    "keys-held": Section(lambda plan: [memory_targets.measure_keys_held([2, 10, 32, 100])]),
    "pauses": Section(partial(_measure_pauses, "memory"), share=0.2),
    "hit-rate": Section(_measure_hit_rate),
    "startup": Section(_measure_startup, rounds=9),
    "fixtures": Section(lambda plan: fixtures.measure(plan.rounds), rounds=3),
    "simulator": Section(lambda plan: [simulator_accuracy.measure([6, 12], [2000], plan.rounds, loss="0")], rounds=3),
}
"""By the name in the section's marker."""
