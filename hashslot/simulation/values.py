"""Values as people type them: `2s`, `500 ms`, `1%`, several by commas. Times become ms, shares numbers from 0 to 1."""

from __future__ import annotations

import re
from collections.abc import Sequence
from difflib import get_close_matches
from math import isfinite
from typing import Any

ParameterValue = int | float | str

_UNITS = {"": 1, "ms": 1, "s": 1000, "min": 60_000, "h": 3_600_000, "%": 0.01}
_NUMBER = re.compile(r"([+-]?(?:\d[\d_]*)?(?:\.\d+)?(?:e[+-]?\d+)?)\s*(ms|s|min|h|%|)", re.IGNORECASE)


class ScenarioError(Exception):
    """Something can not be simulated as it was asked for. The text is one line: what is wrong, and what to do about it."""


def parse_value(given: Any) -> ParameterValue:
    """A number, with its unit or without; anything else is text."""
    if isinstance(given, int | float):
        return given
    text = str(given).strip()
    match = _NUMBER.fullmatch(text)
    if match is None or not match[1].strip("+-"):
        return text
    number = float(match[1]) * _UNITS[match[2].lower()]
    if not isfinite(number):
        return text
    return int(number) if number.is_integer() and "." not in match[1] and match[2] != "%" else round(number, 9)


def parse_duration_ms(given: Any, what: str = "a time") -> int:
    """A duration; without a unit it is in milliseconds. ScenarioError."""
    value = parse_value(given)
    if isinstance(value, str) or value < 0:
        raise ScenarioError(f"{given!r} is not {what}: write 500ms, 2s or 1min")
    return round(value)


def coerce_parameter(name: str, given: Any, default: Any) -> Any:
    """A parameter's value, of the kind that its default has; functions stay as they are. ScenarioError."""
    if callable(given):
        return given
    if isinstance(default, str):
        return str(given).strip()
    value = parse_value(given)
    if default is None:
        return value
    if isinstance(value, str):
        raise ScenarioError(f"{format_name(name)} is a number, as {default}: {given!r} is none")
    if isinstance(default, int) and value != int(value):
        raise ScenarioError(f"{format_name(name)} is a whole number: {given!r} is none")
    return int(value) if isinstance(default, int) else float(value)


def split_values(text: str) -> list[str]:
    """The values in `1s, 2s,5s`."""
    return [part.strip() for part in text.split(",") if part.strip()]


def format_name(name: str) -> str:
    """A parameter's name as it is typed."""
    return name.replace("_", "-")


def resolve_name(name: str, names: Sequence[str], what: str) -> str:
    """The name as programs write it. ScenarioError with the nearest ones when there is none like it."""
    found = name.strip().lower().replace("-", "_").replace(" ", "_")
    if found in names:
        return found
    near = get_close_matches(found, names, 1)
    hint = f"did you mean {format_name(near[0])}?" if near else f"there are {', '.join(map(format_name, names))}"
    raise ScenarioError(f"there is no {what} {name!r}: {hint}")


LABELS = {
    "node_timeout": "node timeout, ms",
    "latency": "latency one way, ms",
    "loss": "packets lost, share",
    "disk": "until nodes.conf is safe, ms",
    "nodes": "nodes",
    "replicas": "replicas of each primary",
    "writes": "writes a second and primary",
    "wait": "replicas that WAIT asks for",
    "skew": "skew of the requests (Zipf's exponent)",
    "sent_kb": "sent by a node, kB a second",
    "messages": "messages of a node a second",
    "largest_over_mean": "load of the fullest node, times the mean",
    "busiest_percent": "load of the busiest node, % of all",
    "lost": "acknowledged writes that are lost",
}
_COLUMN_HEADINGS = {
    "wait": "WAIT",
    "skew": "skew",
    "replicas": "replicas",
    "writes": "writes",
    "loss": "loss",
    "lost": "lost",
    "largest_over_mean": "fullest / mean",
    "busiest_percent": "busiest node, %",
    "sent_kb": "kB a second",
    "messages": "messages a second",
}
_SUFFIXES = {"ms": "ms", "s": "s", "kb": "kB", "percent": "%"}


def format_label(name: str) -> str:
    """A parameter or figure for people, with its unit: `without_owner_ms` is "without owner, ms"."""
    if name in LABELS:
        return LABELS[name]
    words, _, last = name.rpartition("_")
    return f"{words.replace('_', ' ')}, {_SUFFIXES[last]}" if words and last in _SUFFIXES else name.replace("_", " ")


def format_heading(name: str) -> str:
    """The same as the head of a column, which has less room."""
    return _COLUMN_HEADINGS.get(name) or format_label(name)


def format_value(value: Any) -> str:
    """A figure for people: no more digits than mean something."""
    if isinstance(value, float):
        return f"{value:.0f}" if abs(value) >= 1000 else f"{value:.3g}"
    return str(value)
