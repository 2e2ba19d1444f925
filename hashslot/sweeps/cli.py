"""The `hashslot simulate` command: argument parsing and output. Performs I/O: terminal and files."""

import io
import os
import re
import sys
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from hashslot.formats.option_types import COUNTS
from hashslot.formats.printing import echo
from hashslot.node.base.hidden_passwords import mask_url
from hashslot.sweeps.progress import show_runs

if TYPE_CHECKING:
    from hashslot.sweeps.report import Report
    from hashslot.sweeps.scenario import Scenario

_MAX_EVENTS = 40
_MAX_LINE_LENGTH = 500
_MAX_RUNS_WITH_TEXT = 10
"""Text results are printed for at most this many runs."""
_THOUSANDS_SEPARATOR = re.compile(r"\d,0\d\d(,|$)")


class ScenarioCommand(click.Command):
    """A command whose unknown options are probably parameters of the scenario."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the command-line `args` into `ctx`.

        Raises: click.UsageError for an unknown option, with a hint that scenario parameters are written as NAME=VALUE.
        """
        try:
            if set(args) & set(ctx.help_option_names):
                self._show_scenario_help(ctx, args)
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            ctx.fail(
                f"{error.format_message()}\nFor a parameter of the scenario, write {error.option_name.lstrip('-')}=VALUE."
            )

    def _show_scenario_help(self, ctx: click.Context, args: list[str]) -> None:
        """Print the help of the scenario that `args` name, and exit. Does nothing if they name none."""
        name = self.make_parser(ctx).parse_args(list(args))[0].get("scenario")
        if not isinstance(name, str):
            return
        from hashslot.simulation.values import ScenarioError

        try:
            echo(self.format_scenario_help(name, ctx.command_path))
        except ScenarioError as error:
            ctx.fail(str(error))
        ctx.exit()

    def format_scenario_help(self, name: str, command: str) -> str:
        """Return the help of the scenario `name`, which `command` runs."""
        from hashslot.sweeps.scenario import load_scenario
        from hashslot.sweeps.scenario_help import format_scenario_help

        return format_scenario_help(load_scenario(name), command)


_SWEEP_OPTIONS = (
    click.argument("scenario", required=False, metavar="[NAME|FILE]"),
    click.argument("assignments", nargs=-1, metavar="[PARAMETER=VALUE[,VALUE]...]..."),
    click.option("--shards", type=COUNTS, help="The numbers of shards to compare."),
    click.option("--replicas", type=COUNTS, help="Replicas per primary."),
    click.option("--nodes", type=COUNTS, help="Total numbers of nodes, instead of --shards."),
    click.option("--seed", type=click.IntRange(0), default=1, show_default=True, help="The first random seed."),
    click.option(
        "--seeds", type=click.IntRange(1), default=1, show_default=True, help="Number of seeds to run, from --seed up."
    ),
    click.option(
        "--out",
        "-o",
        "files",
        multiple=True,
        type=click.Path(dir_okay=False, path_type=Path),
        metavar="FILE",
        help="Write a chart (.svg), or one record per run (.csv, .jsonl). Repeatable.",
    ),
    click.option("--figure", default="", help="Metric to plot instead of the default one."),
)


def with_sweep_options(function: Callable[..., None]) -> Callable[..., None]:
    """Add the arguments and options that `hashslot simulate` and `hashslot experiment` share to a click command."""
    for option in reversed(_SWEEP_OPTIONS):
        function = option(function)
    return function


@click.command(cls=ScenarioCommand)
@with_sweep_options
@click.option("--jobs", type=click.IntRange(1), help="Number of worker processes.  [default: one per CPU]")
@click.option("--show", is_flag=True, help="Print the scenario's source instead of running it.")
def simulate(scenario: str | None, assignments: tuple[str, ...], show: bool, **flags: Any) -> None:
    """Simulate failures and rebalancing.

    Runs hashslot's own cluster logic on a simulated clock and network. Failover times and lost writes describe
    hashslot, not Redis or Valkey, which `hashslot experiment` measures. The same seed gives the same results.

    \b
      hashslot simulate                                      list the built-in scenarios
      hashslot simulate failover --help                      list a scenario's parameters
      hashslot simulate failover -o failover.svg             print and draw one run's timeline
      hashslot simulate failover node-timeout=1s,2s,5s loss=0,1% --seeds 10 -o failover.svg
      hashslot simulate mine.toml                            run your own (docs/simulation.md)

    Every combination of parameter values is run with every seed. Durations are in ms unless they have a unit.
    """
    from hashslot.simulation.values import ScenarioError

    tolerate_unprintable_text()
    try:
        if scenario is None:
            _list_scenarios()
        elif show:
            click.echo(_read_scenario_source(scenario), nl=False)
        else:
            _run_and_report(scenario, parse_assignments(assignments, flags), flags)
    except ScenarioError as error:
        echo(f"hashslot simulate: {error}", err=True)
        sys.exit(2)


def _list_scenarios() -> None:
    """Print the name of each built-in simulation scenario, with the one-line question that it answers."""
    from hashslot.sweeps.scenario import READY, load_scenario

    for name in READY:
        echo(f"{name:<12} {load_scenario(name).question}")
    echo("\nRun one with `hashslot simulate NAME`. Add --help to list its parameters, or --show to print its source.")


def _read_scenario_source(name: str) -> str:
    """Return the source text of the scenario `name`, which is a file path or the name of a built-in scenario."""
    from inspect import getsourcefile

    from hashslot.sweeps.scenario import load_scenario
    from hashslot.sweeps.schedule_file import read_scenario_text

    path = name if Path(name).is_file() else getsourcefile(load_scenario(name).function)
    assert path is not None
    return read_scenario_text(Path(path))


def tolerate_unprintable_text() -> None:
    """Make stdout escape what its encoding lacks, because a scenario's text may have any character."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")


def parse_assignments(assignments: Iterable[str], flags: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return the values that the PARAMETER=VALUE `assignments` and the sizes among `flags` give to each parameter.

    Raises: ScenarioError if an assignment is malformed.
    """
    from hashslot.simulation.values import ScenarioError, format_name, normalize_name, split_values

    sizes = [f"{name}={count}" for name in ("shards", "replicas", "nodes") for count in flags[name] or ()]
    parameters: dict[str, list[str]] = {}
    for assignment in (*assignments, *sizes):
        parameter, equals, value = assignment.partition("=")
        if not equals:
            raise ScenarioError(f"Invalid argument {mask_url(assignment)!r}. Use PARAMETER=VALUE.")
        if _THOUSANDS_SEPARATOR.search(mask_url(value)):
            raise ScenarioError(f"In {mask_url(assignment)}, each comma starts another value. Write numbers without commas.")
        parameters.setdefault(format_name(normalize_name(parameter)), []).extend(split_values(value))
    return parameters


def _run_and_report(name: str, parameters: Mapping[str, Any], flags: Mapping[str, Any]) -> None:
    """Run the scenario `name` with `parameters`, print the report, and write the files that the command's `flags` name.

    Raises: ScenarioError for invalid input or an output file that cannot be written.
    """
    from hashslot.sweeps.report import Report
    from hashslot.sweeps.scenario import load_scenario
    from hashslot.sweeps.sweep import run_sweep

    check_output_files(flags["files"], flags["figure"])
    scenario = load_scenario(name)
    check_inputs_survive(flags["files"], scenario, parameters)
    seeds = range(flags["seed"], flags["seed"] + flags["seeds"])
    with show_runs() as on_progress:
        report = Report(scenario, run_sweep(scenario, parameters, seeds, flags["jobs"] or 0, on_progress))
    _print_report(report)
    write_report(report, flags["files"], flags["figure"])


def check_output_files(files: Collection[Path], figure: str) -> None:
    """Check `files` so that no run is wasted, and warn if none of them is a chart for the chosen `figure`.

    Raises: ScenarioError if a file has no known format or cannot be written.
    """
    from hashslot.simulation.values import ScenarioError

    for path in files:
        if path.suffix.lower() not in (".svg", ".csv", ".jsonl"):
            raise ScenarioError(f"Cannot write {path}: the name must end in .svg, .csv or .jsonl.")
        check_writable(path)
    if figure and not any(path.suffix.lower() == ".svg" for path in files):
        echo("Warning: --figure has no effect without a chart. To draw one, add -o FILE.svg.", err=True)


def check_inputs_survive(files: Collection[Path], scenario: Scenario, parameters: Mapping[str, Any]) -> None:
    """Raise ScenarioError if one of the output `files` is named by the `parameters` or the defaults of `scenario`."""
    from hashslot.simulation.values import ScenarioError, list_values

    for name, values in (*scenario.defaults.items(), *parameters.items()):
        for value, path in product(list_values(values), files):
            with suppress(OSError, ValueError):
                if isinstance(value, str | Path) and path.samefile(value):
                    raise ScenarioError(f"--out would replace {path}, which is the input of {name}. Choose another name.")


def check_writable(path: Path) -> None:
    """Raise ScenarioError if the file `path` has no directory, or this user may not write it."""
    from hashslot.simulation.values import ScenarioError

    if not os.path.isdir(path.parent):
        raise ScenarioError(f"Cannot write {path}: No such file or directory")
    if not os.access(path if os.path.exists(path) else path.parent, os.W_OK):
        raise ScenarioError(f"Cannot write {path}: Permission denied")


def write_report(report: Report, files: Iterable[Path], figure: str) -> None:
    """Save `report` in each of `files`, and print their names. `figure` names the metric to plot.

    Raises: ScenarioError if a file cannot be written, or the chart cannot be drawn. The data is written first.
    """
    for path in sorted(files, key=lambda path: path.suffix.lower() == ".svg"):
        save_report(report, path, figure)
        echo(f"Wrote {path}")


def save_report(report: Report, path: Path, figure: str) -> None:
    """Write `report` to `path`, whose suffix selects a chart of `figure`, CSV or JSON Lines. Raises: ScenarioError."""
    from hashslot.formats.output_file import write_output_file
    from hashslot.simulation.values import ScenarioError

    suffix = path.suffix.lower()
    text = report.svg(figure) if suffix == ".svg" else report.csv() if suffix == ".csv" else report.json_lines()
    try:
        write_output_file(path, [text.encode(errors="backslashreplace")])
    except OSError as error:
        raise ScenarioError(f"Cannot write {path}: {error.strerror}") from None


def _format_events(report: Report) -> list[str]:
    """Return the lines of a single run's timeline. A long one is shortened, but keeps all faults and elections."""

    def format_lines(major: bool | None) -> list[str]:
        """Format timeline events as lines: major ones if `major` is True, minor ones if False, and all if None."""
        return [f"{time:>10}  {host:<4} {text}" for time, host, text in report.timeline(major)]

    if len(lines := format_lines(None)) <= _MAX_EVENTS:
        return lines
    major, others = format_lines(True), format_lines(False)
    lines = ["Faults, elections and lost writes:", *major, "Other events:", *others[:_MAX_EVENTS]]
    if len(others) > _MAX_EVENTS:
        lines.append(f"... and {len(others) - _MAX_EVENTS} more events (-o FILE.jsonl writes all)")
    return lines


def _print_report(report: Report) -> None:
    """Print a simulation's `report`: its title, fixed parameters, results table, timeline and text results."""
    echo(str(report))
    for line in _format_events(report):
        echo(line)
    texts = [text for run in report.runs[:_MAX_RUNS_WITH_TEXT] for text in run.figures.values() if isinstance(text, str)]
    for text in dict.fromkeys(texts):
        for line in text.splitlines():
            excess = len(line) - _MAX_LINE_LENGTH
            echo(
                line if excess <= 0 else f"{line[:_MAX_LINE_LENGTH]} ... {excess:,} more characters (-o FILE.jsonl has all)"
            )
