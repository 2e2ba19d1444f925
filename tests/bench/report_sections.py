"""The measurements of the benchmark report, with their rounds and lengths."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from tests.bench import (
    applications,
    backups,
    disruption,
    durability,
    fixtures,
    memory_targets,
    move_duration,
    simulator_accuracy,
)
from tests.bench.comparison import BenchPlan, require
from tests.bench.servers import NAMES, OURS, PREVIOUS
from tests.bench.tables import ResultTable
from tests.support.faults.trial import MODES
from tests.support.generators.command_rows import ROWS
from tests.support.processes.servers import ServerProgram
from tests.support.tools import ROOT

REPORT = ROOT / "docs" / "internals" / "benchmarks.md"
_CHART = REPORT.with_name("benchmarks") / "libraries.svg"
_SHOWN_FAULTS = (
    "kill-primary", "kill-all", "pause-primary", "paused-replica", "lagging-replica", "migration-to-lagging-shard",
    "isolated-primary", "separated-replica",
)  # fmt: skip
"""The scenarios in the table of docs/durability.md. `python -m tests.bench.durability` runs all of them."""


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


def _measure_lost_writes(plan: BenchPlan) -> list[ResultTable]:
    table, has_failed = durability.measure(_SHOWN_FAULTS, list(MODES), plan.rounds, jobs=3, timeout_ms=2000, keep=False)
    require(not has_failed, f"a cluster did not recover, or lost writes that it must keep:\n{table.to_markdown()}")
    return [table]


def _measure_disruption(plan: BenchPlan) -> list[ResultTable]:
    programs = _select_servers(plan, "valkey", PREVIOUS, OURS)
    return [disruption.measure(programs, list(disruption.EVENTS), plan.rounds, disruption.KEYS, plan.show_status)]


SECTIONS = {
    "cluster-aof": Section(partial(_measure_apps, "cluster-aof"), rounds=3),
    "cluster": Section(partial(_measure_apps, "cluster")),
    "libraries": Section(partial(_measure_apps, "libraries"), rounds=3, chart=_CHART),
    "commands": Section(_measure_core_commands, rounds=3),
    "cluster-latency": Section(partial(_measure_apps, "cluster-latency"), rounds=3, share=0.5),
    "cluster-sync": Section(partial(_measure_apps, "cluster-sync"), rounds=3, share=0.3),
    "lost-writes": Section(_measure_lost_writes, page=ROOT / "docs" / "durability.md"),
    "disruption": Section(_measure_disruption, rounds=5),
    "moves": Section(lambda plan: [move_duration.measure()]),
    "backups": Section(lambda plan: [backups.measure(OURS, keys=1_000_000, list_mib=0)]),
    "keys-held": Section(lambda plan: [memory_targets.measure_keys_held([2, 10, 32, 100])]),
    "fixtures": Section(lambda plan: fixtures.measure(plan.rounds), rounds=3),
    "simulator": Section(lambda plan: [simulator_accuracy.measure([6, 12], [2000], plan.rounds, loss="0")], rounds=3),
}
"""By the name in the section's marker."""
