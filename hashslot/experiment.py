"""Experiments on real servers, for programs and notebooks. docs/experiments.md has their parameters and metrics.

Example:
    from hashslot import experiment

    report = experiment.run("add-shard", method=["atomic", "classic"])  # a notebook displays the chart
    print(report)
    report.rows()
"""

import os
from pathlib import Path
from typing import Any

from hashslot.client.defaults import AUTH_VARIABLES
from hashslot.client.options import ConnectOptions
from hashslot.experiments.catalog import ExperimentSource, load_experiment
from hashslot.experiments.ready import BUILT_IN
from hashslot.experiments.report import ExperimentReport
from hashslot.experiments.sweep import describe_changes, perform_sweep, plan_sweep
from hashslot.simulation.values import ScenarioError
from hashslot.sweeps.progress import show_stages

__all__ = ["READY", "Report", "ScenarioError", "run"]

READY = tuple(BUILT_IN)
Report = ExperimentReport


def run(
    experiment: ExperimentSource,
    *,
    seed: int = 1,
    seeds: int = 1,
    record: str | Path | None = None,
    yes: bool = False,
    **parameters: Any,
) -> Report:
    """Run an experiment on a new cluster for every combination of parameter values and seeds, and return the results.

    The progress is shown on stderr. Python's garbage collector is turned off while a run measures.

    Args:
        experiment: The name of a built-in experiment (one of `READY`), the path of a .toml file, a list of steps, or a
            function that returns such a list. The function's arguments become parameters.
        seed: The first random seed, which determines the generated requests.
        seeds: The number of runs for each combination.
        record: A file to record to, for `hashslot lab --replay`. Several runs get numbered files.
        yes: Allow the experiment to load the running cluster that the parameter `cluster` names. Its login and TLS options
            come from its URL, or the password from HASHSLOT_AUTH.
        **parameters: Values for parameters or redis.conf settings, such as `shards=6`. A list is swept value by value.

    Raises: ScenarioError if the experiment or a parameter is invalid, a server cannot do a step, or a run fails.
        If any runs have finished, this error or a KeyboardInterrupt has them in its attribute `report`.

    Example:
        report = experiment.run([{"at": "2s", "pause": "p1", "lasts": "200ms"}], server="valkey-server", seeds=3)
        worst_ms = max(row["during_p99_ms"] for row in report.rows())
    """
    if seeds < 1:
        raise ScenarioError("seeds must be at least 1.")
    scenario = load_experiment(experiment)
    password = next(filter(None, map(os.environ.get, AUTH_VARIABLES)), "")
    plans = plan_sweep(scenario, parameters, ConnectOptions(password=password))
    if not yes and (changes := describe_changes(plans, seeds)):
        raise ScenarioError(f"{changes}\nTo allow this, pass yes=True.")
    recording = None if record is None else Path(record)
    report = Report(scenario, [])
    try:
        with show_stages() as on_progress:
            for finished in perform_sweep(plans, range(seed, seed + seeds), recording, on_progress):
                report.runs.append(finished)
    except (ScenarioError, KeyboardInterrupt) as error:
        if report.runs:
            error.report = report  # type: ignore[union-attr]
            error.add_note("This exception's `report` has the finished runs. In a notebook, use sys.last_value.report.")
        raise
    return report
