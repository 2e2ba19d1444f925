"""The `hashslot experiment` command. Performs I/O: terminal, files and signals.

Heavy modules are imported inside the functions, because `hashslot --help` imports this module.
"""

import json
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from hashslot.admin.options import confirm_plan, with_connection_options
from hashslot.formats.option_types import SETTING
from hashslot.formats.printing import echo
from hashslot.local.launching.cluster_options import CommandWithSettings
from hashslot.sweeps.cli import (
    ScenarioCommand,
    check_inputs_survive,
    check_output_files,
    parse_assignments,
    save_report,
    tolerate_unprintable_text,
    with_sweep_options,
    write_report,
)

if TYPE_CHECKING:
    from hashslot.client.options import ConnectOptions
    from hashslot.experiments.run_plan import ExperimentPlan
    from hashslot.sweeps.report import Report
    from hashslot.sweeps.scenario import Scenario


class _ExperimentCommand(ScenarioCommand, CommandWithSettings):
    """A command that takes an experiment's parameters as NAME=VALUE, and redis.conf settings also as options."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse `args` into `ctx`. Raises: click.UsageError for a parameter that is written as an option."""
        from hashslot.experiments.parameters import DEFAULTS

        own_flags = {flag for parameter in self.params for flag in parameter.opts}
        for flag in (argument.partition("=")[0] for argument in args if argument.startswith("--")):
            if flag not in own_flags and flag[2:].replace("-", "_") in DEFAULTS:
                ctx.fail(f"No such option {flag}. For this parameter, write {flag[2:]}=VALUE.")
        return super().parse_args(ctx, args)

    def format_scenario_help(self, name: str, command: str) -> str:
        """Return the help of the experiment `name`, which `command` runs."""
        from hashslot.experiments.catalog import load_experiment
        from hashslot.experiments.parameters import MEANINGS
        from hashslot.sweeps.scenario_help import format_scenario_help

        text = format_scenario_help(load_experiment(name), command, MEANINGS)
        return f"{text}\nA redis.conf setting is a parameter too, as in appendfsync=everysec,always."


def _interrupt_once(*_: object) -> None:
    """Raise KeyboardInterrupt, and ignore any further Ctrl-C, which would break off the cleanup and the report."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    raise KeyboardInterrupt


@contextmanager
def _exit_on_interrupt() -> Iterator[None]:
    """Turn Ctrl-C and SIGTERM into a message and exit status 130, once the enclosed code has cleaned up."""
    previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, _interrupt_once)
    try:
        yield
    except KeyboardInterrupt:
        echo("hashslot experiment: interrupted.", err=True)
        sys.exit(130)
    finally:
        signal.signal(signal.SIGTERM, previous_handler)
        if signal.getsignal(signal.SIGINT) is _interrupt_once:
            signal.signal(signal.SIGINT, signal.default_int_handler)


@click.command(cls=_ExperimentCommand)
@with_sweep_options
@click.option("--setting", "settings", type=SETTING, multiple=True, help="A redis.conf setting for all runs. Repeatable.")
@click.option(
    "--record",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Record for `hashslot lab --replay`. Several runs get numbered files.",
)
@click.option("--show", is_flag=True, help="Print the first run's schedule as TOML instead of running it.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask before loading the running cluster that cluster= names.")
@with_connection_options
@_exit_on_interrupt()
def experiment(access: ConnectOptions, scenario: str | None, assignments: tuple[str, ...], **flags: Any) -> None:
    """Measure scaling, resharding and failures on real servers.

    Each run starts a cluster of hashslot, Redis or Valkey, fills it, applies a load and a schedule, and reports what the
    clients saw before, during and after each event. With cluster=ADDRESS, it measures a running cluster instead.

    \b
      hashslot experiment                                    list the built-in experiments
      hashslot experiment add-shard --help                   list an experiment's parameters
      hashslot experiment capacity shards=1,2,4,6 skew=0,1.2 -o scaling.svg
      hashslot experiment add-shard method=atomic,classic rate=5000 -o latency.svg
      hashslot experiment failover server=hashslot,valkey-server node-timeout=1s,5s --out runs.csv
      hashslot experiment steady appendfsync=everysec,always --seeds 3
      hashslot experiment failover fault=planned cluster=HOST:PORT
      hashslot experiment mine.toml                          run your own (docs/experiments.md)

    Every combination of parameter values is run with every seed. Durations are in ms unless they have a unit.
    """
    from hashslot.experiments.catalog import load_experiment
    from hashslot.experiments.parameters import SETTING_PREFIX, find_setting
    from hashslot.experiments.ready import BUILT_IN
    from hashslot.experiments.sweep import plan_sweep
    from hashslot.simulation.values import ScenarioError, list_values, normalize_name

    tolerate_unprintable_text()
    if scenario is None:
        for name in BUILT_IN:
            echo(f"{name:<14} {load_experiment(name).question}")
        echo("\nRun one with `hashslot experiment NAME`. Add --help to list its parameters.")
        return
    try:
        given = parse_assignments(assignments, flags)
        given |= {find_setting(name) or SETTING_PREFIX + name: [value] for name, value in flags["settings"]}
        loaded = load_experiment(scenario)
        if "cluster" not in map(normalize_name, given) and not any(list_values(loaded.defaults["cluster"])):
            given |= _convert_connection_options(access)
        plans = plan_sweep(loaded, given, access)
        if flags["show"]:
            click.echo(_format_as_toml(loaded, plans[0]))
        else:
            check_inputs_survive(flags["files"], loaded, given)
            _run_and_report(loaded, plans, flags)
    except ScenarioError as error:
        echo(f"hashslot experiment: {error}", err=True)
        sys.exit(2)


def _convert_connection_options(access: ConnectOptions) -> dict[str, list[str]]:
    """Return the parameters that the options in `access` stand for without cluster=, where --timeout is the setting.

    Raises: click.UsageError for another connection option.
    """
    get_source = click.get_current_context().get_parameter_source
    for name in ("password", "user", "askpass", "tls"):
        if get_source(name) is ParameterSource.COMMANDLINE:
            raise click.UsageError(f"--{name} applies only to a running cluster. Name one with cluster=HOST:PORT.")
    return {"timeout": [f"{access.timeout_s:.0f}"]} if get_source("timeout") is ParameterSource.COMMANDLINE else {}


def _run_and_report(scenario: Scenario, plans: list[ExperimentPlan], flags: dict[str, Any]) -> None:
    """Perform `plans` as the command-line `flags` say. The finished runs are reported even after an error or Ctrl-C."""
    from hashslot.experiments.report import ExperimentReport, parse_figure
    from hashslot.experiments.sweep import describe_changes, name_recordings, perform_sweep
    from hashslot.simulation.values import ScenarioError
    from hashslot.sweeps.progress import show_stages

    check_output_files(flags["files"], flags["figure"])
    if figure := flags["figure"] or scenario.chart.y:
        parse_figure(figure)
    seeds = range(flags["seed"], flags["seed"] + flags["seeds"])
    run_count = len(plans) * len(seeds)
    recordings = name_recordings(flags["record"], run_count)
    if set(map(os.path.realpath, recordings)) & set(map(os.path.realpath, flags["files"])):
        raise ScenarioError("--record and --out name the same file. Give each its own.")
    if changes := describe_changes(plans, len(seeds)):
        echo(changes)
        confirm_plan(flags["yes"], dry_run=False)
    report = ExperimentReport(scenario, [])
    try:
        with show_stages() as on_progress:
            for run in perform_sweep(plans, seeds, flags["record"], on_progress):
                report.runs.append(run)
                _save_finished_runs(report, flags["files"], flags["figure"])
    finally:
        if report.runs:
            echo(str(report))
            if len(report.runs) < run_count:
                echo(f"Warning: these results have only {len(report.runs)} of {run_count} runs.", err=True)
            write_report(report, flags["files"], flags["figure"])
    for path in recordings:
        echo(f"Wrote {path}")


def _save_finished_runs(report: Report, files: tuple[Path, ...], figure: str) -> None:
    """Bring `files` up to date, so that the results survive a closed terminal, a broken pipe or SIGKILL."""
    from hashslot.simulation.values import ScenarioError

    for path in files:
        if os.path.isfile(path) or not os.path.exists(path):  # A pipe or a device must get the results only once.
            with suppress(ScenarioError):  # The final write reports it, and a later run may have the chart's metric.
                save_report(report, path, figure)


def _format_as_toml(scenario: Scenario, plan: ExperimentPlan) -> str:
    """Return the text of a schedule file that has the parameters and the steps of `plan`."""
    from hashslot.experiments.parameters import DEFAULTS, OWN_CLUSTER, find_setting
    from hashslot.simulation.values import format_name

    def format_pairs(table: dict[str, Any]) -> list[str]:
        """Return a line of TOML for each item of `table`."""
        return [f"{format_name(name)} = {json.dumps(value, ensure_ascii=False)}" for name, value in table.items()]

    changed = {
        name: value for name, value in plan.parameters.items() if find_setting(name) or value != DEFAULTS.get(name, value)
    }
    if plan.existing:
        changed = {name: value for name, value in changed.items() if name not in OWN_CLUSTER}
    lines = format_pairs({"question": scenario.question, **changed})
    for step in plan.step_tables:
        lines += ["", "[[steps]]", *format_pairs(step)]
    return "\n".join(lines)
