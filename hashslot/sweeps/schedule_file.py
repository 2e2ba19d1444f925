"""The TOML schedules that `hashslot simulate` and `hashslot experiment` share. Performs I/O: reads files."""

import re
import tomllib
import unicodedata
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hashslot.simulation.values import (
    ScenarioError,
    format_name,
    list_values,
    normalize_name,
    parse_duration_ms,
    resolve_name,
    split_values,
)

FAULT_KEYS = ("kill", "power_off", "restart", "start", "pause", "partition", "lag", "slow", "lose", "failover", "heal")
"""The simulator's actions. Each is the name of a method of `SimulatedCluster`."""
EXPERIMENT_KEYS = ("add_shard", "remove_shard", "move_slot", "balance", "load", "command", "call")
"""The actions that only real servers have."""
_ACTIONS = (*FAULT_KEYS, *EXPERIMENT_KEYS)
_OPTIONS = ("lasts", "by", "clients", "to")
_STORED_KEYS = {"cut": "partition"}
"""Keys that stored files have under an earlier name. They may also have `faults` for `steps`, or beside it."""
_COMMANDS = ("simulate", "experiment")
"""A table with one of these names has the parameters that apply only to that command."""
TOP_LEVEL_KEYS = ("question", "chart", "steps", *_COMMANDS)


@dataclass(frozen=True, slots=True)
class ScheduleFile:
    """The contents of a schedule for one command. Its `parameters` and the tables of its `steps` are not yet checked."""

    question: str
    chart: dict[str, str]
    parameters: dict[str, Any]
    steps: list[Any]


@dataclass(frozen=True, slots=True)
class ScheduledStep:
    """One table of a schedule, with the line `action = value`. `number` is its position, counted from 1."""

    number: int
    at_ms: int
    action: str
    value: Any
    options: dict[str, Any]


def read_schedule_file(path: Path, command: str) -> ScheduleFile:
    """Read the schedule at `path` for `command`, "simulate" or "experiment". Raises: ScenarioError if it is invalid."""
    parameters = _normalize_keys(_read_toml(path), str(path))
    steps = [
        *list_values(parameters.pop("faults", [])),
        *list_values(parameters.pop("steps", [])),
    ]
    document = {key: parameters.pop(key) for key in TOP_LEVEL_KEYS if key in parameters}
    own_parameters = document.get(command, {})
    if not isinstance(own_parameters, dict):
        raise ScenarioError(f"{path}: {command} must be a table. Write [{command}], and the parameters below it.")
    return ScheduleFile(
        str(document.get("question", f"What happens in {path.name}?")),
        _parse_chart(document.get("chart", {})),
        parameters | _normalize_keys(own_parameters, f"{path}, [{command}]"),
        steps,
    )


def read_scenario_text(path: Path) -> str:
    """Return the text of the scenario file at `path`. Raises: ScenarioError if it cannot be read, or is not UTF-8."""
    try:
        text = path.read_text("utf-8-sig")
        if "\0" in text:  # UTF-16 without a byte-order mark can be valid UTF-8.
            raise UnicodeError
    except OSError as error:
        raise ScenarioError(f"Cannot read {path}: {error.strerror}") from None
    except UnicodeError:
        raise ScenarioError(f"Cannot read {path}: it is not UTF-8. Save it as UTF-8.") from None
    return text


def _read_toml(path: Path) -> dict[str, Any]:
    """Return the TOML document at `path`. Raises: ScenarioError if it cannot be read."""
    text = read_scenario_text(path)
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        number = re.search(r"at line (\d+)", str(error))
        line = text.split("\n")[int(number[1]) - 1 if number else -1]
        advice = 'Put durations and names in quotes, as in at = "2s", and a path with backslashes in single quotes.'
        if "overwrite" in str(error):
            advice = "Give each name only once."
        elif symbol := re.search(r"[^\w\t -~]", line):
            name = unicodedata.name(symbol[0], "control character").lower()
            advice = f"The line has a {name} (U+{ord(symbol[0]):04X}). Type plain spaces and straight quotes."
        raise ScenarioError(f"{path}: {error}. {advice}") from None


def _normalize_keys(table: Mapping[str, Any], label: str) -> dict[str, Any]:
    """Return `table` with each key in its standard spelling. Raises: ScenarioError if two keys have the same one."""
    keys: dict[str, str] = {}
    for key in table:
        name = normalize_name(key)
        name = _STORED_KEYS.get(name, name)
        if keys.setdefault(name, key) != key:
            raise ScenarioError(f"{label}: {keys[name]!r} and {key!r} are the same name. Use only one of them.")
    return {name: table[key] for name, key in keys.items()}


def _parse_chart(table: Any) -> dict[str, str]:
    """Parse the `chart` table, which names the metric `y` and the parameters `x` and `by` to plot.

    Raises: ScenarioError if it is not a table, or has other keys or values that are not strings.
    """
    if not isinstance(table, dict) or not set(table) <= {"x", "y", "by"} or not _are_strings(list(table.values())):
        raise ScenarioError('Invalid chart. Example: chart = { y = "lost", x = "node-timeout", by = "nodes" }')
    return {axis: name.replace("-", "_") for axis, name in table.items()}


def _are_strings(items: list[Any]) -> bool:
    """Return whether every one of `items` is a `str`."""
    return all(isinstance(item, str) for item in items)


def parse_steps(tables: Any) -> list[ScheduledStep]:
    """Parse the `tables` of a schedule. Raises: ScenarioError if one is invalid."""
    return [_parse_step(table, number) for number, table in enumerate(list_values(tables), 1)]


def _parse_step(table: Any, number: int) -> ScheduledStep:
    """Parse the table at position `number`. Raises: ScenarioError if it is invalid."""
    label = f"Step {number}"
    if not isinstance(table, Mapping):
        raise ScenarioError(f'{label} is {table!r}, not a table. Write [[steps]], then at = "2s" and kill = "p1".')
    fields = _normalize_keys(table, label)
    try:
        for name in fields:
            resolve_name(format_name(name), [*_ACTIONS, "at", *_OPTIONS], "key")
    except ScenarioError as error:
        raise ScenarioError(f"{label}: {error} Parameters belong at the top of the file.") from None
    actions = [name for name in fields if name in _ACTIONS]
    if len(actions) != 1:
        choices = ", ".join(map(format_name, _ACTIONS))
        raise ScenarioError(f"{label} has {len(actions) or 'no'} actions. Give it exactly one of: {choices}.")
    (action,) = actions
    _check_value(action, fields[action], label)
    options = {name: fields[name] for name in _OPTIONS if name in fields}
    if not isinstance(options.get("clients", False), bool):
        raise ScenarioError(f"{label}: clients must be true or false, without quotes.")
    return ScheduledStep(number, parse_duration_ms(fields.get("at", 0)), action, fields[action], options)


def _check_value(action: str, value: Any, label: str) -> None:
    """Raise ScenarioError if `value` does not fit a fault's line `action = value`."""
    if action == "heal":
        if value is not True and value != "all":
            raise ScenarioError(f'{label}: heal ends all faults. Write heal = "all", or give one fault `lasts`.')
    elif action not in ("lose", *EXPERIMENT_KEYS):
        hosts = list_values(value)
        if not _are_strings(hosts) or not split_values(",".join(hosts)):
            raise ScenarioError(f'{label}: {action} = {value!r} is not a host name. Use "p1" or "p1, r1".')
