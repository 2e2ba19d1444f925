"""Run randomized fault simulations.

Usage: `python -m tests.system.simulation --seeds N --from S [--faults crash,cut] [--shape 3x3] [--by-kind] [--sync]`.

Each seed is one fault run. A failed run is printed with the command that reproduces it. The final table counts what
happened, including lost acknowledged writes. With --by-kind, each kind of fault is run separately. The results do not
depend on the number of processes (--jobs).
"""

import gc
import multiprocessing
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, field

import click
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn, TimeRemainingColumn
from rich.table import Table

from hashslot.node.base.cpu_affinity import count_usable_cpus
from tests.system.simulation import broken_rules, compiled
from tests.system.simulation.fault_schedule import SHAPES, SYNC_SHAPES, FaultRunOutcome, default_shape
from tests.system.simulation.faults import DEFAULT_KINDS, KINDS, SYNC_KINDS

TABLE_WIDTH = 200
"""The table's width in columns when the output is not a terminal."""
COMPARED_EVERY = 200
"""One in this many compiled runs is repeated uncompiled, and must have the same outcome."""


@dataclass(slots=True)
class RunTotals:
    """The summed counters of several fault runs."""

    runs: int = 0
    failed: int = 0
    simulated_ms: int = 0
    acknowledged: int = 0
    unanswered: int = 0
    lost: int = 0
    late: int = 0
    promotions: int = 0
    rivals: int = 0
    votes: int = 0
    crashes: int = 0
    torn: int = 0
    moves: int = 0
    resizes: int = 0
    forgeries: int = 0
    slowest_heal_ms: int = 0
    failures: list[FaultRunOutcome] = field(default_factory=list)

    def add(self, outcome: FaultRunOutcome) -> None:
        counts = outcome.counts
        self.runs += 1
        self.simulated_ms += outcome.simulated_ms
        self.acknowledged += counts.acknowledged
        self.unanswered += counts.unanswered
        self.lost += counts.lost
        self.late += counts.lost_late
        self.promotions += counts.promotions
        self.rivals += counts.with_rivals
        self.votes += counts.votes
        self.crashes += counts.crashes
        self.torn += counts.torn
        self.moves += counts.moves
        self.resizes += counts.resizes
        self.forgeries += counts.forgeries
        self.slowest_heal_ms = max(self.slowest_heal_ms, counts.healed_ms)
        if outcome.error:
            self.failed += 1
            self.failures.append(outcome)


def _iter_outcomes(
    pool: ProcessPoolExecutor, seeds: range, shape: str | None, sync: bool, kinds: tuple[str, ...], rule: str | None
) -> Iterator[FaultRunOutcome]:
    """Yield the outcomes of `seeds` in order.

    Only a few runs are submitted ahead, so that the caller can stop at any time.
    """
    waiting = []
    ahead = 4 * count_usable_cpus()
    for seed in seeds:
        waiting.append(pool.submit(broken_rules.run, seed, shape or default_shape(seed, sync=sync), kinds, rule))
        if len(waiting) >= ahead:
            yield waiting.pop(0).result()
    for pending_run in waiting:
        yield pending_run.result()


def _build_table(sums: dict[str, RunTotals]) -> Table:
    """Return the summary table, with one row for each entry of `sums`."""
    table = Table(title="Fault runs")
    heads = (
        "faults",
        "runs",
        "failed",
        "simulated",
        "acked",
        "unknown",
        "lost",
        "late",
        "crashes",
        "torn",
        "promoted",
        "compared",
        "votes",
        "moved",
        "resized",
        "forged",
        "slowest heal",
    )
    for head in heads:
        table.add_column(head, justify="left" if head == "faults" else "right")
    for name, totals in sums.items():
        table.add_row(
            name,
            str(totals.runs),
            str(totals.failed),
            f"{totals.simulated_ms / 60_000:.1f} min",
            str(totals.acknowledged),
            str(totals.unanswered),
            str(totals.lost),
            str(totals.late),
            str(totals.crashes),
            str(totals.torn),
            str(totals.promotions),
            str(totals.rivals),
            str(totals.votes),
            str(totals.moves),
            str(totals.resizes),
            str(totals.forgeries),
            f"{totals.slowest_heal_ms / 1000:.1f} s",
        )
    return table


@click.command(help=__doc__)
@click.option("--seeds", default=100, show_default=True, help="Number of fault runs (per kind with --by-kind).")
@click.option("--from", "first", default=0, show_default=True, help="The first seed.")
@click.option("--faults", default="", help=f"Comma-separated kinds of fault, from: {', '.join(KINDS)}.")
@click.option(
    "--shape", type=click.Choice([*SHAPES, *SYNC_SHAPES]), help="Primaries x copies; by default each seed has its own."
)
@click.option("--sync", is_flag=True, help="Use synchronous replication, and check the history for linearizability.")
@click.option("--by-kind", is_flag=True, help="Run each kind of fault separately.")
@click.option(
    "--break", "rule", type=click.Choice(list(broken_rules.RULES)), help="Break this safety rule; runs should then fail."
)
@click.option("--minutes", type=float, help="Time limit in minutes.")
@click.option(
    "--jobs", type=click.IntRange(1), default=count_usable_cpus(), show_default=True, help="Number of worker processes."
)
@click.option("--compiled", "is_compiled", is_flag=True, help="Compile with mypyc first: four times as fast.")
def main(
    seeds: int,
    first: int,
    faults: str,
    shape: str | None,
    sync: bool,
    by_kind: bool,
    rule: str | None,
    minutes: float | None,
    jobs: int,
    is_compiled: bool,
) -> None:
    if is_compiled and rule:
        raise click.UsageError("--break cannot patch compiled code. Omit --compiled or --break.")
    kinds = tuple(faults.split(",")) if faults else SYNC_KINDS if sync or shape in SYNC_SHAPES else DEFAULT_KINDS
    unknown = set(kinds) - set(KINDS)
    if unknown:
        raise click.BadParameter(f"unknown: {', '.join(sorted(unknown))}", param_hint="--faults")
    series = {kind: (kind,) for kind in kinds} if by_kind else {faults or "all": kinds}
    console = Console(width=None if sys.stdout.isatty() else TABLE_WIDTH)
    if is_compiled:
        with console.status("compiling"):
            sys.path.insert(0, str(compiled.build()))  # For the workers; this process has already imported the source.
    sums = {name: RunTotals() for name in series}
    ends = time.monotonic() + minutes * 60 if minutes else None
    bars = (
        TextColumn("{task.description}"),
        BarColumn(),
        MofNCompleteColumn(),
        TimeElapsedColumn(),
        TimeRemainingColumn(),
    )
    # A run creates little garbage before it ends, so collect rarely.
    workers = ProcessPoolExecutor(jobs, multiprocessing.get_context("spawn"), gc.set_threshold, (200_000, 20, 100))
    with workers as pool, Progress(*bars, console=console) as progress:
        task = progress.add_task("runs", total=seeds * len(series))
        for name, chosen in series.items():
            for outcome in _iter_outcomes(pool, range(first, first + seeds), shape, sync, chosen, rule):
                is_compared = is_compiled and (outcome.seed - first) % COMPARED_EVERY == 0
                if is_compared and outcome != broken_rules.run(outcome.seed, outcome.shape, chosen, None):
                    outcome.error = f"has a different outcome when compiled. {outcome.error}"
                sums[name].add(outcome)
                if outcome.error:
                    text = f"[red]seed {outcome.seed}[/] {outcome.error}\n  {outcome.rerun_command}"
                    progress.console.print(text, highlight=False)
                failed = sum(totals.failed for totals in sums.values())
                progress.update(task, advance=1, description=f"runs, seed {outcome.seed}, {failed} failed")
                if ends is not None and time.monotonic() > ends:
                    pool.shutdown(wait=False, cancel_futures=True)
                    break
    console.print(_build_table(sums))
    sys.exit(any(totals.failed for totals in sums.values()))


if __name__ == "__main__":
    main()
