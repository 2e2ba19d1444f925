"""Loads an experiment from a built-in name, a TOML file, a list of steps or a function. Performs I/O: reads files.

An experiment is a `Scenario` whose function returns the steps, instead of performing them.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from hashslot.experiments.parameters import DEFAULTS, resolve_values
from hashslot.experiments.ready import BUILT_IN
from hashslot.simulation.values import ScenarioError, format_name, normalize_name, resolve_name
from hashslot.sweeps.scenario import ChartSpec, Scenario, scenario_from_function
from hashslot.sweeps.schedule_file import read_schedule_file

Schedule = Sequence[Mapping[str, Any]]
ExperimentSource = str | Path | Schedule | Callable[..., Schedule]
_DEFAULT_QUESTION = "What do the clients see?"


def load_experiment(source: ExperimentSource) -> Scenario:
    """Return the experiment that `source` names or is. Raises: ScenarioError if there is none, or its file is invalid."""
    if callable(source):
        scenario = scenario_from_function(source)
        question = _DEFAULT_QUESTION if scenario.question == "<lambda>" else scenario.question
        return replace(scenario, question=question, defaults=DEFAULTS | scenario.defaults)
    if not isinstance(source, str | Path):
        return Scenario("", _DEFAULT_QUESTION, lambda: source, DEFAULTS)
    path = Path(source)
    if path.suffix.lower() == ".toml":
        return _load_file(path)
    if path.suffix:
        raise ScenarioError(f"Cannot load {path}: a schedule's name must end in .toml. In Python, call experiment.run.")
    name = format_name(resolve_name(str(source), list(map(normalize_name, BUILT_IN)), "experiment"))
    function, figure = BUILT_IN[name]
    return replace(load_experiment(function), source=name, chart=ChartSpec(figure))


def _load_file(path: Path) -> Scenario:
    """Return the experiment of the TOML file at `path`, whose parameters become the defaults."""
    file = read_schedule_file(path, "experiment")
    scenario = Scenario(str(path), file.question, lambda: file.steps, DEFAULTS, ChartSpec(**file.chart))
    try:
        values = resolve_values(scenario, file.parameters)
    except ScenarioError as error:
        raise ScenarioError(f"{path}: {error}") from None
    return replace(scenario, defaults=DEFAULTS | {name: tuple(each) for name, each in values.items()})
