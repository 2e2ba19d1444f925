"""`hashslot simulate ...`: what is typed, and what is printed. I/O."""

from __future__ import annotations

import sys
from contextlib import nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

if TYPE_CHECKING:
    from hashslot.simulation.report import Report

_WIDTH = 120
"""Where the output is no terminal."""
_MAX_EVENTS = 40
_MAX_LINE_LENGTH = 500
_MAX_RUNS_WITH_TEXT = 10
"""So many runs at most say more than their figures."""


@click.command()
@click.argument("scenario", required=False, metavar="[NAME|FILE]")
@click.argument("settings", nargs=-1, metavar="[PARAMETER=VALUE[,VALUE]...]...")
@click.option("--seed", type=click.IntRange(0), default=1, show_default=True, help="The same seed gives the same bytes.")
@click.option("--seeds", type=click.IntRange(1), default=1, show_default=True, help="So many runs of each, from --seed on.")
@click.option(
    "--out",
    "-o",
    "files",
    multiple=True,
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE",
    help="Write a chart (.svg), one line a run (.csv) or an object a run (.jsonl). May be given again.",
)
@click.option("--figure", default="", help="Draw this figure in place of the scenario's own.")
@click.option("--jobs", type=click.IntRange(1), help="Processes at a time.  [default: one a processor]")
@click.option("--show", is_flag=True, help="Print the scenario's file, to read or to begin your own with.")
def simulate(
    scenario: str | None,
    settings: tuple[str, ...],
    seed: int,
    seeds: int,
    files: tuple[Path, ...],
    figure: str,
    jobs: int | None,
    show: bool,
) -> None:
    """Play a scenario with the decisions of real nodes, on a simulated clock and network.

    \b
      hashslot simulate                                      the ready scenarios, each a question
      hashslot simulate failover -o failover.svg             one run, its time line and a picture of it
      hashslot simulate failover node-timeout=1s,2s,5s loss=0,1% --seeds 10 -o failover.svg
      hashslot simulate mine.toml                            your own: docs/simulation.md says how

    Several values of a parameter are tried one by one, with every seed. Times are in ms or have a unit.
    """
    from hashslot.simulation.values import ScenarioError

    try:
        if scenario is None:
            _list_scenarios()
        elif show:
            click.echo(_read_scenario_source(scenario), nl=False)
        else:
            _run_and_report(scenario, settings, range(seed, seed + seeds), files, figure, jobs or 0)
    except ScenarioError as error:
        click.echo(f"hashslot simulate: {error}", err=True)
        sys.exit(2)


def _list_scenarios() -> None:
    from hashslot.simulation.scenario import READY, load_scenario

    for name in READY:
        click.echo(f"{name:<12} {load_scenario(name).question}")
    click.echo("\nhashslot simulate NAME plays one, --show prints its file, and --help has the rest.")


def _read_scenario_source(name: str) -> str:
    from inspect import getsourcefile

    from hashslot.simulation.scenario import load_scenario

    path = name if Path(name).is_file() else getsourcefile(load_scenario(name).function)
    assert path is not None
    return Path(path).read_text(encoding="utf-8")


def _run_and_report(
    name: str, settings: tuple[str, ...], seeds: range, files: tuple[Path, ...], figure: str, jobs: int
) -> None:
    from hashslot.simulation.report import Report
    from hashslot.simulation.scenario import load_scenario
    from hashslot.simulation.sweep import run_sweep
    from hashslot.simulation.values import ScenarioError, split_values

    for path in files:
        if path.suffix.lower() not in (".svg", ".csv", ".jsonl"):
            raise ScenarioError(f"{path} can not be written: give a name that ends in .svg, .csv or .jsonl")
    given: dict[str, list[str]] = {}
    for setting in settings:
        word, equals, value = setting.partition("=")
        if not equals:
            raise ScenarioError(f"{setting!r} says nothing: write PARAMETER=VALUE")
        given.setdefault(word, []).extend(split_values(value))
    found = load_scenario(name)
    with _create_progress_bar() as tell:
        report = Report(found, run_sweep(found, given, seeds, jobs, tell))
    _print_report(report)
    for path in files:
        kind = path.suffix.lower()
        text = report.svg(figure) if kind == ".svg" else report.csv() if kind == ".csv" else report.json_lines()
        try:
            path.write_text(text, encoding="utf-8", newline="\n")
        except OSError as error:
            raise ScenarioError(f"{path} can not be written: {error.strerror}") from None
        click.echo(f"{path} is written.")


def _create_progress_bar() -> Any:
    """A bar on the terminal, for as long as there is more than one run to come."""
    if not sys.stderr.isatty():
        return nullcontext()
    from hashslot.simulation.progress import RunProgressBar

    return RunProgressBar()


def _print_report(report: Report) -> None:
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    from hashslot.simulation.values import format_name, format_value

    console = Console(highlight=False, width=None if sys.stdout.isatty() else _WIDTH)

    def say(text: str) -> None:
        console.print(text, markup=False, soft_wrap=True)

    say(report.scenario.question)
    fixed = [name for name in report.runs[0].parameters if name not in report.swept]
    values = {name: format_value(report.runs[0].parameters[name]) for name in fixed}
    told = [f"{format_name(name)}={value}" for name, value in values.items() if value]
    say(" ".join([*told, report.seeds]))
    heads, rows = report.table()
    table = Table(header_style="bold")
    for at, head in enumerate(heads):
        table.add_column(head, justify="left" if at == 0 else "right")
    for row in rows:
        table.add_row(*map(Text, row))
    console.print(table)
    moments = report.timeline()
    for time, host, text in moments[:_MAX_EVENTS]:
        say(f"{time:>10}  {host:<4} {text}")
    if len(moments) > _MAX_EVENTS:
        say(f"... and {len(moments) - _MAX_EVENTS} more: -o FILE.jsonl has all")
    for run in report.runs[:_MAX_RUNS_WITH_TEXT]:
        for line in (line for text in run.figures.values() if isinstance(text, str) for line in text.splitlines()):
            rest = len(line) - _MAX_LINE_LENGTH
            say(line if rest <= 0 else f"{line[:_MAX_LINE_LENGTH]} ... {rest:,} letters more: -o FILE.jsonl has all")
