"""Load a scenario (a question, parameters and a function) from Python or TOML. Performs I/O: reads files.

A Python scenario file has a docstring whose first line is the question, and a function `scenario` that returns metrics
by name. The function's parameters and their defaults are those of the scenario; a tuple default is swept value by
value. Two names are special: `seed` receives the seed, and a first parameter `cluster` receives a `SimulatedCluster`
and adds that class's parameters to the scenario.
"""

import importlib
import inspect
from annotationlib import Format
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, NoReturn

from hashslot.node.text.terminal import format_command
from hashslot.simulation.cluster import DEFAULTS, SimulatedCluster, get_world
from hashslot.simulation.timeline import Timeline
from hashslot.simulation.user_files import execute_user_file
from hashslot.simulation.values import (
    ScenarioError,
    coerce_parameter,
    convert_from_numpy,
    count_nodes,
    format_name,
    list_values,
    normalize_name,
    parse_duration_ms,
    resolve_name,
)
from hashslot.sweeps.labels import label_value
from hashslot.sweeps.schedule_file import EXPERIMENT_KEYS, TOP_LEVEL_KEYS, ScheduledStep, parse_steps, read_schedule_file

READY = ("failover", "gossip", "hot-key", "placement", "lost-writes", "what-if", "stalls")
_OPTIONS = {"seed": "--seed", "seeds": "--seeds", "repeats": "--seeds", "figure": "--figure", "out": "--out"}
"""Likely guesses for a parameter, with the command's option to suggest instead."""
_EXAMPLE = 'def scenario(cluster):\n    cluster.kill("p1")\n    cluster.run("5s")'


@dataclass(frozen=True, slots=True)
class ChartSpec:
    """The contents of a chart: the metric `y` over the parameter `x`, with one series per value of `by`.

    An empty string picks a default. The metric `below` gets a second chart under the first.
    """

    y: str = ""
    x: str = ""
    by: str = ""
    below: str = ""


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
    select_parameters: Callable[[dict[str, list[Any]], set[str]], None] | None = None
    """Edits the values to simulate, given the names that the user has set: drops parameters that do not apply to them."""
    description: str = ""
    """The rest of the docstring whose first line is the question."""
    shards: tuple[Any, ...] = ()
    """The numbers of shards that a file asks for. They hold for any number of replicas, unless the user gives a size."""

    def __reduce__(self) -> tuple[type[Scenario], tuple[Any, ...]]:
        """Return the data that `pickle` stores for this scenario, leaving out functions that a user has written.

        The process that unpickles it could not import them. An unpickled report therefore has all its results, but can
        be run again only if its scenario is built in.
        """
        function = self.function if self.source in READY else _raise_not_pickled
        defaults = {
            name: tuple(map(label_value, value)) if isinstance(value, tuple) else label_value(value)
            for name, value in self.defaults.items()
        }
        select = self.select_parameters if self.source in READY else None
        fields = (self.source, self.question, function, defaults, self.chart, self.in_process, select, self.description)
        return Scenario, fields

    @property
    def has_cluster(self) -> bool:
        """Whether the scenario's function has a `cluster` parameter, so that each run needs a `SimulatedCluster`."""
        return "cluster" in inspect.signature(self.function, annotation_format=Format.STRING).parameters

    def resolve_parameters(self, given: Mapping[str, Any]) -> dict[str, list[Any]]:
        """Return the list of values to simulate for each scenario parameter, with `given` overriding the defaults.

        Raises: ScenarioError for an unknown parameter or an invalid value.
        """
        given = dict(given)
        shard_counts = self._pop_shard_counts(given)
        resolved = {name: list(value) if isinstance(value, tuple) else [value] for name, value in self.defaults.items()}
        for given_name, values in given.items():
            name = resolve_name(given_name, list(self.defaults), "parameter", _OPTIONS)
            default = self.defaults[name]
            example = default[0] if isinstance(default, tuple) else default
            given_values = list_values(values)
            if not given_values:
                raise ScenarioError(f"{given_name} has no value. Example: {given_name}={example}")
            resolved[name] = [coerce_parameter(name, value, example) for value in given_values]
        given_names = set(map(normalize_name, given))
        if shard_counts:
            resolved["nodes"] = [
                count_nodes(shards, replicas, has_node_count="nodes" in given_names)
                for shards in shard_counts
                for replicas in resolved.get("replicas", [0])
            ]
            given_names.add("nodes")
        if self.select_parameters is not None:
            self.select_parameters(resolved, given_names)
        if shard_counts and len(resolved.get("replicas", ())) > 1:  # Each run then derives its own number of nodes.
            del resolved["nodes"]
            return {"shards": shard_counts, **resolved}
        return resolved

    @property
    def _takes_nodes_for_shards(self) -> bool:
        """Whether a number of shards must be converted to the scenario's parameter `nodes`."""
        return "nodes" in self.defaults and "shards" not in self.defaults

    def _pop_shard_counts(self, given: dict[str, Any]) -> list[int]:
        """Remove the numbers of shards that stand for `nodes` from `given`, and return them, or else those of the file.

        Raises: ScenarioError if they are not numbers.
        """
        if not self._takes_nodes_for_shards:
            return []
        spellings = {normalize_name(name): name for name in given}
        if "shards" not in spellings:
            counts = [] if "nodes" in spellings else list(self.shards)
        elif not (counts := list_values(given.pop(spellings["shards"]))):
            raise ScenarioError("shards has no value. Example: shards=3")
        return [coerce_parameter("shards", count, 3) for count in counts]

    def run_once(self, parameters: dict[str, Any], seed: int, *, record_timeline: bool = False) -> ScenarioRun:
        """Run the scenario once with `parameters` (one value each) and the random `seed`, and return the run's metrics.

        With `record_timeline`, the returned `ScenarioRun` also holds the simulated cluster's events and host states
        over time.
        """
        accepted = inspect.signature(self.function, annotation_format=Format.STRING).parameters
        if self._takes_nodes_for_shards and "shards" in parameters:
            nodes = count_nodes(parameters["shards"], parameters["replicas"], has_node_count=False)
            parameters = parameters | {"nodes": nodes}
        arguments = {name: value for name, value in parameters.items() if name in accepted}
        parameters = {name: label_value(value) for name, value in parameters.items()}
        if "seed" in accepted:
            arguments["seed"] = seed
        if not self.has_cluster:
            return ScenarioRun(parameters, seed, _check_metrics(self.function(**arguments)))
        cluster = SimulatedCluster(seed, **{name: parameters[name] for name in DEFAULTS}, tells=record_timeline)
        if "shards" in accepted and self._takes_nodes_for_shards:
            arguments["shards"] = parameters["nodes"] // (1 + parameters["replicas"])
        metrics = _check_metrics(self.function(cluster, **arguments))
        recorder = get_world(cluster).recorder
        timeline = recorder.finish() if recorder is not None else None
        return ScenarioRun(parameters, seed, {**cluster.figures(), **metrics}, timeline)


def _raise_not_pickled() -> NoReturn:
    """Raise ScenarioError, explaining that an unpickled scenario cannot run because its code was not pickled.

    Stands in for the function of a user's scenario after unpickling.
    """
    raise ScenarioError("A pickled report does not include its scenario's code. Pass the scenario to simulate.run again.")


def _check_metrics(result: Any) -> dict[str, Any]:
    """Return a scenario function's `result` as a dict of metrics; None gives an empty dict.

    Raises: ScenarioError if it is not a mapping with string keys.
    """
    if result is None:
        return {}
    if not isinstance(result, Mapping) or not all(isinstance(name, str) for name in result):
        raise ScenarioError(f"A scenario must return None or a dict such as {{'gap_ms': 12}}, not {result!r:.60}")
    return {name: convert_from_numpy(value) for name, value in result.items()}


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
        raise ScenarioError(f"File not found: {name}")
    if path.suffix.lower() == ".toml":
        return _load_toml_scenario(path)
    if path.suffix.lower() != ".py":
        raise ScenarioError(f"Cannot load {name}: a scenario file's name must end in .toml or .py.")
    return _load_python_scenario(path)


def scenario_from_function(function: Callable[..., Any], module: Any = None, source: str = "") -> Scenario:
    """Return a `Scenario` that runs `function`. The function's parameters become the scenario's, with their defaults.

    If `module` is given, its docstring supplies the title, its `CHART` variable the chart's axes, and its `HERE`
    variable whether to run without worker processes. `source` is the name or path from which worker processes can load
    the scenario.
    """
    docstring = inspect.getdoc(module if module is not None else function) or function.__name__.replace("_", " ")
    parameters = inspect.signature(function, annotation_format=Format.STRING).parameters
    defaults = dict(DEFAULTS) if "cluster" in parameters else {}
    for name, parameter in parameters.items():
        if name not in ("cluster", "seed"):
            defaults[name] = None if parameter.default is parameter.empty else parameter.default
    shards: tuple[Any, ...] = ()
    if "cluster" in parameters and "shards" in parameters and "nodes" not in parameters:
        shards = tuple(list_values(defaults.pop("shards") or ()))
    chart = ChartSpec(**getattr(module, "CHART", {}))
    in_process = getattr(module, "HERE", False)
    select = getattr(module, "select_parameters", None)
    question, _, description = docstring.partition("\n")
    return Scenario(source, question, function, defaults, chart, in_process, select, description.strip(), shards)


def _scenario_from_module(module: Any, source: str) -> Scenario:
    """Return a `Scenario` that runs the function `scenario` of `module`, which was loaded from `source`.

    Raises: ScenarioError if the module has no such function.
    """
    function = getattr(module, "scenario", None)
    if not callable(function):
        raise ScenarioError(f"{source} has no function `scenario`. Example:\n{_EXAMPLE}")
    return scenario_from_function(function, module, source)


def _load_python_scenario(path: Path) -> Scenario:
    """Execute the Python file at `path` and return the scenario that it defines."""
    try:
        module = execute_user_file(path, "scenario")
    except SyntaxError as error:
        raise ScenarioError(f"{path}, line {error.lineno}: {error.msg}") from None
    return _scenario_from_module(module, str(path))


# TOML -----------------------------------------------------------------------------------------------------------------


def _load_toml_scenario(path: Path) -> Scenario:
    """Load a TOML scenario: cluster parameters at the top level, followed by `[[steps]]` tables.

    Raises: ScenarioError if the file is invalid.
    """
    file = read_schedule_file(path, "simulate")
    faults = parse_steps(file.steps)
    for fault in faults:
        if fault.action in EXPERIMENT_KEYS:
            command = format_command("hashslot", "experiment", path)
            raise ScenarioError(f"The simulator has no step {format_name(fault.action)}. Run `{command}`.")
    given = {_resolve_toml_key(format_name(key)): value for key, value in file.parameters.items()}
    lasts_ms = parse_duration_ms(given.pop("lasts", max((fault.at_ms for fault in faults), default=0) + 10_000))
    for fault in faults:
        if fault.at_ms >= lasts_ms:
            raise ScenarioError(
                f"Step {fault.number} would not run: it is at {fault.at_ms} ms, and the scenario lasts {lasts_ms} ms. "
                "Raise `lasts` at the top of the file, or leave that line out."
            )

    def scenario(cluster: SimulatedCluster) -> None:
        """Schedule each fault of the TOML file on `cluster` at its start time, and run for the file's duration."""
        for fault in faults:
            get_world(cluster).clock.call_later(fault.at_ms, partial(_inject_fault, fault, cluster))
        cluster.run(lasts_ms)

    loaded = Scenario(str(path), file.question, scenario, DEFAULTS, ChartSpec(**file.chart))
    values = loaded.resolve_parameters(given)
    defaults = {name: tuple(each) if len(each) > 1 else each[0] for name, each in values.items() if name in DEFAULTS}
    return replace(loaded, defaults=DEFAULTS | defaults, shards=tuple(list_values(given.get("shards", ()))))


def _resolve_toml_key(key: str) -> str:
    """Return the standard spelling of a parameter in a TOML file. Raises: ScenarioError if the simulator lacks it."""
    try:
        return resolve_name(key, [*DEFAULTS, "shards", "lasts", *TOP_LEVEL_KEYS], "key")
    except ScenarioError as error:
        raise ScenarioError(f"{error} Parameters for real servers belong in a table [experiment].") from None


def _inject_fault(fault: ScheduledStep, cluster: SimulatedCluster) -> None:
    """Call the method of `cluster` that injects `fault`. Raises: ScenarioError if it does not accept the options."""
    arguments = [] if fault.action == "heal" else [fault.value]
    try:
        getattr(cluster, fault.action)(*arguments, **fault.options)
    except TypeError:
        names = " with ".join(map(repr, fault.options))
        raise ScenarioError(f"Step {fault.number}: {fault.action} does not accept {names}.") from None
