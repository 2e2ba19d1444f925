"""A scenario: a question, its parameters, and a function that plays it. Read from Python, TOML or a function. I/O (files).

A Python file has a docstring, whose first line is the question, and a function `scenario`. Its parameters are those of the
scenario, with their defaults; a tuple of several values is tried one by one. The first may be `cluster`, a simulated one
that can then be told everything that `Cluster` takes, and `seed` gets the seed. What it returns are figures, by name.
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
    """What a chart shows: figure y over parameter x, a line or bar for each value of `by`; "" for the first there is."""

    y: str = ""
    x: str = ""
    by: str = ""


@dataclass(frozen=True, slots=True)
class ScenarioRun:
    """One run: what it was told, its seed, and its figures. tale: of a cluster, when one was asked for."""

    parameters: dict[str, Any]
    seed: int
    figures: dict[str, Any]
    timeline: Timeline | None = None


@dataclass(frozen=True)
class Scenario:
    """source: by which other processes find it, "" when they can not. defaults: of all parameters."""

    source: str
    question: str
    function: Callable[..., Any]
    defaults: dict[str, Any]
    chart: ChartSpec = field(default_factory=ChartSpec)
    in_process: bool = False
    """All runs are done in this process."""

    @property
    def has_cluster(self) -> bool:
        return "cluster" in inspect.signature(self.function).parameters

    def resolve_parameters(self, given: Mapping[str, Any]) -> dict[str, list[Any]]:
        """Every parameter's values, one or several. ScenarioError."""
        chosen = {name: list(one) if isinstance(one, tuple) else [one] for name, one in self.defaults.items()}
        for typed, values in given.items():
            name = resolve_name(typed, list(self.defaults), "parameter")
            default = self.defaults[name]
            kind = default[0] if isinstance(default, tuple) else default
            some = list(values) if isinstance(values, list | tuple | range) else [values]
            if not some:
                raise ScenarioError(f"{typed} has no value: write {typed}={kind}")
            chosen[name] = [coerce_parameter(name, value, kind) for value in some]
        return chosen

    def run_once(self, parameters: dict[str, Any], seed: int, *, record_timeline: bool = False) -> ScenarioRun:
        """One run, of one value for each parameter."""
        wanted = inspect.signature(self.function).parameters
        own = {name: value for name, value in parameters.items() if name in wanted}
        parameters = {name: value.__name__ if callable(value) else value for name, value in parameters.items()}
        if "seed" in wanted:
            own["seed"] = seed
        if not self.has_cluster:
            return ScenarioRun(parameters, seed, _check_metrics(self.function(**own)))
        cluster = SimulatedCluster(seed, **{name: parameters[name] for name in DEFAULTS}, tells=record_timeline)
        found = _check_metrics(self.function(cluster, **own))
        tale = cluster.recorder.finish() if cluster.recorder is not None else None
        return ScenarioRun(parameters, seed, {**cluster.figures(), **found}, tale)


def _check_metrics(found: Any) -> dict[str, Any]:
    if found is None:
        return {}
    if not isinstance(found, Mapping) or not all(isinstance(name, str) for name in found):
        raise ScenarioError(f"a scenario returns figures by name, as {{'gap_ms': 12}}, or nothing: this one {found!r:.60}")
    return dict(found)


def load_scenario(what: str | Path | Callable[..., Any]) -> Scenario:
    """The scenario of this name, in this file, or that this function is. ScenarioError."""
    if callable(what):
        return scenario_from_function(what)
    name = str(what)
    if name in READY:
        return _scenario_from_module(importlib.import_module(f"hashslot.simulation.ready.{name.replace('-', '_')}"), name)
    path = Path(name)
    if not path.is_file():
        resolve_name(name, [one.replace("-", "_") for one in READY], "scenario or file")
        raise ScenarioError(f"there is no file {name}")
    if path.suffix.lower() == ".toml":
        return _load_toml_scenario(path)
    if path.suffix.lower() != ".py":
        raise ScenarioError(f"{name} is neither .toml nor .py: its name must say what it is")
    return _load_python_scenario(path)


def scenario_from_function(function: Callable[..., Any], module: Any = None, source: str = "") -> Scenario:
    """A function as a scenario; what the module says beside it counts, too."""
    told = inspect.getdoc(module if module is not None else function) or function.__name__.replace("_", " ")
    taken = inspect.signature(function).parameters
    defaults = dict(DEFAULTS) if "cluster" in taken else {}
    for name, one in taken.items():
        if name not in ("cluster", "seed"):
            defaults[name] = None if one.default is one.empty else one.default
    chart, here = ChartSpec(**getattr(module, "CHART", {})), getattr(module, "HERE", False)
    return Scenario(source, told.split("\n")[0], function, defaults, chart, here)


def _scenario_from_module(module: Any, source: str) -> Scenario:
    function = getattr(module, "scenario", None)
    if not callable(function):
        raise ScenarioError(f"{source} has no function `scenario`; the shortest is:\n{_EXAMPLE}")
    return scenario_from_function(function, module, source)


def _load_python_scenario(path: Path) -> Scenario:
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
    """The file of a cluster, its parameters on top, then [[faults]]: `at`, what, to whom, and for how long."""
    try:
        told = tomllib.loads(path.read_bytes().decode("utf-8-sig"))
    except UnicodeDecodeError:
        raise ScenarioError(f"{path} is not UTF-8: save it as that") from None
    except tomllib.TOMLDecodeError as error:
        raise ScenarioError(f"{path}: {error}") from None
    defaults = dict(DEFAULTS)
    for typed, value in told.items():
        name = resolve_name(typed, [*DEFAULTS, *_TOP_LEVEL_KEYS], "setting")
        if name in defaults:
            values = value if isinstance(value, list) else [value]
            fitted = tuple(coerce_parameter(name, one, DEFAULTS[name]) for one in values)
            if not fitted:
                raise ScenarioError(f"{typed} has no value: write {typed} = {DEFAULTS[name]}")
            defaults[name] = fitted if len(fitted) > 1 else fitted[0]
    given = told.get("faults", [])
    faults = [_parse_fault(one, at + 1) for at, one in enumerate([given] if isinstance(given, dict) else given)]
    lasts_ms = parse_duration_ms(told["lasts"]) if "lasts" in told else max((at for at, _ in faults), default=0) + 10_000

    def scenario(cluster: SimulatedCluster) -> None:
        for at_ms, begin in faults:
            cluster.clock.call_later(at_ms, lambda begin=begin: begin(cluster))  # type: ignore[misc]
        cluster.run(lasts_ms)

    question = str(told.get("question", f"What happens in {path.name}?"))
    return Scenario(str(path), question, scenario, defaults, _parse_chart_spec(told.get("chart", {})))


def _parse_chart_spec(told: Any) -> ChartSpec:
    if not isinstance(told, dict) or not set(told) <= {"x", "y", "by"} or not _are_strings(list(told.values())):
        raise ScenarioError('a chart is written so: chart = { y = "lost", x = "node-timeout", by = "nodes" }')
    return ChartSpec(**{axis: name.replace("-", "_") for axis, name in told.items()})


def _are_strings(given: list[Any]) -> bool:
    return all(isinstance(one, str) for one in given)


def _parse_fault(told: Any, place: int) -> tuple[int, Callable[[SimulatedCluster], None]]:
    if not isinstance(told, dict):
        raise ScenarioError(f'fault {place} is {told!r}: write [[faults]], and below it at = "2s" and kill = "p1"')
    given = {
        resolve_name(name, [*_FAULT_ACTIONS, "at", "lasts", "by"], f"word of fault {place}"): value
        for name, value in told.items()
    }
    actions = [name for name in given if name in _FAULT_ACTIONS]
    if len(actions) != 1:
        raise ScenarioError(f"fault {place} does {len(actions) or 'no'} things: give it one of {', '.join(_FAULT_ACTIONS)}")
    more = {name: given[name] for name in ("lasts", "by") if name in given}
    who = given[actions[0]]
    if actions[0] != "lose" and not _are_strings(who if isinstance(who, list) else [who]):
        raise ScenarioError(f'fault {place}: {actions[0]} = {who!r} names no host: write "p1" or "p1, r1"')

    def begin(cluster: SimulatedCluster) -> None:
        try:
            getattr(cluster, actions[0])(who, **more)
        except TypeError:
            raise ScenarioError(f"fault {place}: {actions[0]} takes no {' and no '.join(more)}") from None

    return parse_duration_ms(given.get("at", 0)), begin
