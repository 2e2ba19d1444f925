"""Load a scenario (a question, parameters and a function) from Python or TOML. Performs I/O: reads files.

A Python scenario file has a docstring whose first line is the question, and a function `scenario` that returns metrics
by name. The function's parameters and their defaults are those of the scenario; a tuple default is swept value by
value. Two names are special: `seed` receives the seed, and a first parameter `cluster` receives a `SimulatedCluster`
and adds that class's parameters to the scenario.
"""

from __future__ import annotations

import importlib
import importlib.util
import inspect
import tomllib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from hashslot.simulation.cluster import DEFAULTS, SimulatedCluster
from hashslot.simulation.timeline import Timeline
from hashslot.simulation.values import ScenarioError, coerce_parameter, parse_duration_ms, resolve_name

READY = ("failover", "gossip", "hot-key", "placement", "lost-writes", "what-if")
_EXAMPLE = 'def scenario(cluster):\n    cluster.kill("p1")\n    cluster.run("5s")'
_FAULT_ACTIONS = ("kill", "power_off", "start", "pause", "cut", "slow", "lose", "failover")
_TOP_LEVEL_KEYS = ("question", "lasts", "faults", "chart")


@dataclass(frozen=True, slots=True)
class ChartSpec:
    """What a chart shows: the metric `y` over the parameter `x`, with one series per value of `by`. "" picks a default."""

    y: str = ""
    x: str = ""
    by: str = ""


@dataclass(frozen=True, slots=True)
class ScenarioRun:
    """The parameters, seed and metrics (`figures`) of one run, and its cluster's `timeline` if one was recorded."""

    parameters: dict[str, Any]
    seed: int
    figures: dict[str, Any]
    timeline: Timeline | None = None


@dataclass(frozen=True)
class Scenario:
    """A loaded scenario. `defaults` has the default of every parameter.

    `source` is the name or path from which worker processes can load it, or "" if they cannot.
    """

    source: str
    question: str
    function: Callable[..., Any]
    defaults: dict[str, Any]
    chart: ChartSpec = field(default_factory=ChartSpec)
    in_process: bool = False
    """Whether all runs must be done in the calling process."""

    @property
    def has_cluster(self) -> bool:
        """Whether the scenario's function takes a simulated cluster."""
        return "cluster" in inspect.signature(self.function).parameters

    def resolve_parameters(self, given: Mapping[str, Any]) -> dict[str, list[Any]]:
        """Return the list of values to sweep for every parameter, with `given` overriding the defaults.

        Raises: ScenarioError for an unknown parameter or an invalid value.
        """
        resolved = {name: list(value) if isinstance(value, tuple) else [value] for name, value in self.defaults.items()}
        for given_name, values in given.items():
            name = resolve_name(given_name, list(self.defaults), "parameter")
            default = self.defaults[name]
            example = default[0] if isinstance(default, tuple) else default
            given_values = list(values) if isinstance(values, list | tuple | range) else [values]
            if not given_values:
                raise ScenarioError(f"{given_name} has no value: write {given_name}={example}")
            resolved[name] = [coerce_parameter(name, value, example) for value in given_values]
        return resolved

    def run_once(self, parameters: dict[str, Any], seed: int, *, record_timeline: bool = False) -> ScenarioRun:
        """Run the scenario once with one value for each parameter, and return the result."""
        accepted = inspect.signature(self.function).parameters
        arguments = {name: value for name, value in parameters.items() if name in accepted}
        parameters = {name: value.__name__ if callable(value) else value for name, value in parameters.items()}
        if "seed" in accepted:
            arguments["seed"] = seed
        if not self.has_cluster:
            return ScenarioRun(parameters, seed, _check_metrics(self.function(**arguments)))
        cluster = SimulatedCluster(seed, **{name: parameters[name] for name in DEFAULTS}, tells=record_timeline)
        metrics = _check_metrics(self.function(cluster, **arguments))
        timeline = cluster.recorder.finish() if cluster.recorder is not None else None
        return ScenarioRun(parameters, seed, {**cluster.figures(), **metrics}, timeline)


def _check_metrics(result: Any) -> dict[str, Any]:
    """Return a scenario function's `result` as a dict of metrics; None gives an empty dict.

    Raises: ScenarioError if it is not a mapping with string keys.
    """
    if result is None:
        return {}
    if not isinstance(result, Mapping) or not all(isinstance(name, str) for name in result):
        raise ScenarioError(f"a scenario returns figures by name, as {{'gap_ms': 12}}, or nothing: this one {result!r:.60}")
    return dict(result)


def load_scenario(source: str | Path | Callable[..., Any]) -> Scenario:
    """Load a scenario from a built-in name, the path of a .toml or .py file, or a function.

    Raises: ScenarioError if there is no such scenario or the file is invalid.
    """
    if callable(source):
        return scenario_from_function(source)
    name = str(source)
    if name in READY:
        return _scenario_from_module(importlib.import_module(f"hashslot.simulation.ready.{name.replace('-', '_')}"), name)
    path = Path(name)
    if not path.is_file():
        resolve_name(name, [ready_name.replace("-", "_") for ready_name in READY], "scenario or file")
        raise ScenarioError(f"there is no file {name}")
    if path.suffix.lower() == ".toml":
        return _load_toml_scenario(path)
    if path.suffix.lower() != ".py":
        raise ScenarioError(f"{name} is neither .toml nor .py: its name must say what it is")
    return _load_python_scenario(path)


def scenario_from_function(function: Callable[..., Any], module: Any = None, source: str = "") -> Scenario:
    """Wrap `function` as a scenario. If `module` is given, its docstring, `CHART` and `HERE` apply too."""
    docstring = inspect.getdoc(module if module is not None else function) or function.__name__.replace("_", " ")
    parameters = inspect.signature(function).parameters
    defaults = dict(DEFAULTS) if "cluster" in parameters else {}
    for name, parameter in parameters.items():
        if name not in ("cluster", "seed"):
            defaults[name] = None if parameter.default is parameter.empty else parameter.default
    chart, in_process = ChartSpec(**getattr(module, "CHART", {})), getattr(module, "HERE", False)
    return Scenario(source, docstring.split("\n")[0], function, defaults, chart, in_process)


def _scenario_from_module(module: Any, source: str) -> Scenario:
    """Return the scenario that `module` defines.

    Raises: ScenarioError if it has no function `scenario`.
    """
    function = getattr(module, "scenario", None)
    if not callable(function):
        raise ScenarioError(f"{source} has no function `scenario`; the shortest is:\n{_EXAMPLE}")
    return scenario_from_function(function, module, source)


def _load_python_scenario(path: Path) -> Scenario:
    """Execute the Python file at `path` and return the scenario that it defines."""
    spec = importlib.util.spec_from_file_location("scenario", path)
    assert spec is not None and spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    try:
        spec.loader.exec_module(module)
    except SyntaxError as error:
        raise ScenarioError(f"{path}, line {error.lineno}: {error.msg}") from None
    return _scenario_from_module(module, str(path))


# TOML -----------------------------------------------------------------------------------------------------------------


def _load_toml_scenario(path: Path) -> Scenario:
    """Load a TOML scenario: cluster parameters at the top level, followed by `[[faults]]` tables.

    Raises: ScenarioError if the file is invalid.
    """
    try:
        document = tomllib.loads(path.read_bytes().decode("utf-8-sig"))
    except UnicodeDecodeError:
        raise ScenarioError(f"{path} is not UTF-8: save it as that") from None
    except tomllib.TOMLDecodeError as error:
        raise ScenarioError(f"{path}: {error}") from None
    defaults = dict(DEFAULTS)
    for key, value in document.items():
        name = resolve_name(key, [*DEFAULTS, *_TOP_LEVEL_KEYS], "setting")
        if name in defaults:
            values = value if isinstance(value, list) else [value]
            fitted = tuple(coerce_parameter(name, item, DEFAULTS[name]) for item in values)
            if not fitted:
                raise ScenarioError(f"{key} has no value: write {key} = {DEFAULTS[name]}")
            defaults[name] = fitted if len(fitted) > 1 else fitted[0]
    fault_tables = document.get("faults", [])
    faults = [
        _parse_fault(item, index + 1)
        for index, item in enumerate([fault_tables] if isinstance(fault_tables, dict) else fault_tables)
    ]
    lasts_ms = (
        parse_duration_ms(document["lasts"])
        if "lasts" in document
        else max((index for index, _ in faults), default=0) + 10_000
    )

    def scenario(cluster: SimulatedCluster) -> None:
        for at_ms, begin in faults:
            cluster.clock.call_later(at_ms, lambda begin=begin: begin(cluster))  # type: ignore[misc]
        cluster.run(lasts_ms)

    question = str(document.get("question", f"What happens in {path.name}?"))
    return Scenario(str(path), question, scenario, defaults, _parse_chart_spec(document.get("chart", {})))


def _parse_chart_spec(table: Any) -> ChartSpec:
    """Parse the `chart` table of a TOML scenario."""
    if not isinstance(table, dict) or not set(table) <= {"x", "y", "by"} or not _are_strings(list(table.values())):
        raise ScenarioError('a chart is written so: chart = { y = "lost", x = "node-timeout", by = "nodes" }')
    return ChartSpec(**{axis: name.replace("-", "_") for axis, name in table.items()})


def _are_strings(items: list[Any]) -> bool:
    return all(isinstance(item, str) for item in items)


def _parse_fault(table: Any, number: int) -> tuple[int, Callable[[SimulatedCluster], None]]:
    """Parse one `[[faults]]` table into its start time in milliseconds and a function that injects the fault.

    `number` is the fault's position in the file, counted from 1, for error messages.
    """
    if not isinstance(table, dict):
        raise ScenarioError(f'fault {number} is {table!r}: write [[faults]], and below it at = "2s" and kill = "p1"')
    fields = {
        resolve_name(name, [*_FAULT_ACTIONS, "at", "lasts", "by"], f"word of fault {number}"): value
        for name, value in table.items()
    }
    actions = [name for name in fields if name in _FAULT_ACTIONS]
    if len(actions) != 1:
        raise ScenarioError(f"fault {number} does {len(actions) or 'no'} things: give it one of {', '.join(_FAULT_ACTIONS)}")
    options = {name: fields[name] for name in ("lasts", "by") if name in fields}
    who = fields[actions[0]]
    if actions[0] != "lose" and not _are_strings(who if isinstance(who, list) else [who]):
        raise ScenarioError(f'fault {number}: {actions[0]} = {who!r} names no host: write "p1" or "p1, r1"')

    def begin(cluster: SimulatedCluster) -> None:
        try:
            getattr(cluster, actions[0])(who, **options)
        except TypeError:
            raise ScenarioError(f"fault {number}: {actions[0]} takes no {' and no '.join(options)}") from None

    return parse_duration_ms(fields.get("at", 0)), begin
