"""The TOML schedules that `hashslot simulate` and `hashslot experiment` share. Performs I/O: reads files."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hashslot.node.text.encodings import explain_invisible_character, normalize_text
from hashslot.simulation.values import (
    ScenarioError,
    format_name,
    list_values,
    normalize_name,
    parse_duration_ms,
    resolve_name,
)

FAULT_KEYS = ("kill", "power_off", "restart", "pause", "partition", "lag", "slow", "lose", "failover", "heal")
"""The simulator's actions. Each is the name of a method of `SimulatedCluster`."""
EXPERIMENT_KEYS = ("add_shard", "remove_shard", "move_slot", "balance", "load", "command", "call")
"""The actions that only real servers have."""
_ACTIONS = (*FAULT_KEYS, *EXPERIMENT_KEYS)
_RELEASED_ACTIONS = ("cut", "start")
_OPTIONS = ("lasts", "by", "clients", "to")
_SYNONYMS = {"isolate": "partition", "crash": "kill", "loss": "lose", "delay": "slow"}
"""Likely guesses for an action, with the one to suggest instead."""
_COMMANDS = ("simulate", "experiment")
"""A table with one of these names has the parameters that apply only to that command."""
TOP_LEVEL_KEYS = ("question", "chart", "faults", "steps", *_COMMANDS)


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
    document = _read_toml(path)
    parameters = {key: value for key, value in document.items() if normalize_name(key) not in TOP_LEVEL_KEYS}
    document = {normalize_name(key): value for key, value in document.items()}
    own_parameters = document.get(command, {})
    if not isinstance(own_parameters, dict):
        raise ScenarioError(f"{path}: {command} must be a table. Write [{command}], and the parameters below it.")
    return ScheduleFile(
        str(document.get("question", f"What happens in {path.name}?")),
        _parse_chart(document.get("chart", {})),
        parameters | own_parameters,
        [*list_values(document.get("faults", [])), *list_values(document.get("steps", []))],
    )


def _read_toml(path: Path) -> dict[str, Any]:
    """Return the TOML document at `path`. Raises: ScenarioError if it cannot be read."""
    try:
        text = normalize_text(path.read_bytes()).decode()
        return tomllib.loads(text)
    except OSError as error:
        raise ScenarioError(f"Cannot read {path}: {error.strerror}") from None
    except UnicodeDecodeError:
        raise ScenarioError(f"Cannot read {path}: it is not UTF-8. Save it as UTF-8.") from None
    except tomllib.TOMLDecodeError as error:
        line = re.search(r"at line (\d+)", str(error))
        note = _explain_invalid_line(text.split("\n")[int(line[1]) - 1]) if line else ""
        raise ScenarioError(f"{path}: {error}{note}") from None


def _explain_invalid_line(line: str) -> str:
    """Return what to append to the error about a `line` that is not TOML, or "" if it has none of the usual mistakes."""
    if note := explain_invisible_character(line):
        return note
    if "\\" in line:
        return ". Put a path with backslashes in single quotes."
    if re.search(r"=\s*([\d.]+\s*[a-z%]+|[pr]\d+)\s*(#|$)", line):
        return '. Put durations and names in quotes, as in at = "2s".'
    return ""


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


def parse_steps(tables: Any, kind: str = "step") -> list[ScheduledStep]:
    """Parse the `tables` of a schedule, which error messages call by the noun `kind`. Raises: ScenarioError."""
    return [_parse_step(table, number, kind) for number, table in enumerate(list_values(tables), 1)]


def _parse_step(table: Any, number: int, kind: str) -> ScheduledStep:
    """Parse the table at position `number`. Raises: ScenarioError if it is invalid."""
    label = f"{kind.capitalize()} {number}"
    if not isinstance(table, Mapping):
        raise ScenarioError(f'{label} is {table!r}, not a table. Write [[{kind}s]], then at = "2s" and kill = "p1".')
    fields = _resolve_keys(table, label)
    actions = [name for name in fields if name in (*_ACTIONS, *_RELEASED_ACTIONS)]
    if len(actions) != 1:
        choices = ", ".join(map(format_name, _ACTIONS))
        raise ScenarioError(f"{label} has {len(actions) or 'no'} actions. Give it exactly one of: {choices}.")
    (action,) = actions
    _check_value(action, fields[action], label)
    options = {name: fields[name] for name in _OPTIONS if name in fields}
    if not isinstance(options.get("clients", False), bool):
        raise ScenarioError(f"{label}: clients must be true or false, without quotes.")
    standard_action = "partition" if action == "cut" else action
    return ScheduledStep(number, parse_duration_ms(fields.get("at", 0)), standard_action, fields[action], options)


def _resolve_keys(table: Mapping[str, Any], label: str) -> dict[str, Any]:
    """Return `table` with each key in its standard spelling. Raises: ScenarioError for an unknown key."""
    # A former name is accepted, but never suggested.
    released = [key for key in map(str.lower, table) if key in _RELEASED_ACTIONS]
    keys = [*_ACTIONS, *released, "at", *_OPTIONS]
    try:
        return {resolve_name(key, keys, "key", _SYNONYMS): value for key, value in table.items()}
    except ScenarioError as error:
        raise ScenarioError(f"{label}: {error} Parameters belong at the top of the file.") from None


def _check_value(action: str, value: Any, label: str) -> None:
    """Raise ScenarioError if `value` does not fit a fault's line `action = value`."""
    if action == "heal":
        if value is not True and value != "all":
            raise ScenarioError(f'{label}: heal ends all faults. Write heal = "all", or give one fault `lasts`.')
    elif action not in ("lose", *EXPERIMENT_KEYS) and not _are_strings(list_values(value)):
        raise ScenarioError(f'{label}: {action} = {value!r} is not a host name. Use "p1" or "p1, r1".')
