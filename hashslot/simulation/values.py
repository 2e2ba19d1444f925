"""Parse and format scenario values such as `2s`, `500 ms` and `1%`. Durations become milliseconds, percentages fractions."""

import re
import warnings
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from difflib import get_close_matches
from inspect import currentframe
from itertools import takewhile
from math import isfinite
from traceback import walk_stack
from typing import Any

from hashslot.formats.units import has_time_unit, parse_duration, parse_value

_LIST_ITEM = re.compile(r"(?:://(?:(?!://).)*@|[^,])+")
Duration = float | str
"""Milliseconds, or a string with a unit such as "2s"."""

_DURATIONS = ("node_timeout", "latency", "zone_latency", "disk")
_COUNTS = ("shards", "nodes", "replicas", "zones", "writes", "wait", "sync", "count", "keys", "clients", "parts", "vnodes")
"""The built-in parameters that are durations even without a unit, and those that never are."""


class ScenarioError(Exception):
    """A scenario or its parameters are invalid. The message says what is wrong and how to fix it."""


def parse_exact_duration_ms(given: Duration, kind: str = "duration") -> float:
    """Parse a duration such as "0.5ms" or "2s" into milliseconds, the default unit. `kind` names it in the error message.

    Raises: ScenarioError if `given` is not a finite, non-negative duration.
    """
    with suppress(ValueError):
        duration_ms = float(parse_duration(str(given), "ms"))
        if isfinite(duration_ms):
            return int(duration_ms) if duration_ms.is_integer() else duration_ms
    raise ScenarioError(f"Invalid {kind} {given!r}. Use a value such as 500ms, 2s or 1min.")


def parse_duration_ms(given: Duration, kind: str = "duration") -> int:
    """Parse a duration like `parse_exact_duration_ms`, and round it to the simulated clock's whole milliseconds.

    Warns if a positive duration becomes zero, because it was probably meant in seconds.
    """
    exact_ms = parse_exact_duration_ms(given, kind)
    rounded_ms = round(exact_ms)
    if exact_ms and not rounded_ms:
        _warn_at_caller(
            f"The {kind} {given!r} rounds to 0 ms. The simulator counts whole milliseconds, and a bare number is in "
            'milliseconds. Write a longer one with its unit, such as "200ms".'
        )
    return rounded_ms


def _warn_at_caller(message: str) -> None:
    """Issue a warning that points to the line of the user's code that called the simulator."""
    frames = (frame for frame, _ in walk_stack(currentframe()))
    own_frames = takewhile(lambda frame: frame.f_globals.get("__name__", "").startswith("hashslot."), frames)
    warnings.warn(message, stacklevel=1 + len(list(own_frames)))


def count_nodes(shards: int, replicas: int, *, has_node_count: bool) -> int:
    """Return the number of nodes in `shards` shards with `replicas` replicas each.

    Raises: ScenarioError if `shards` is below 1, or if the user has also given a number of nodes (`has_node_count`).
    """
    if has_node_count:
        raise ScenarioError("Give the number of shards or the number of nodes, not both.")
    if shards < 1:
        raise ScenarioError("A cluster needs at least one shard.")
    return shards * (1 + replicas)


def convert_from_numpy(value: Any) -> Any:
    """Return a number or an array of NumPy or pandas as Python's own number or list, and any other `value` unchanged."""
    return value.tolist() if hasattr(value, "tolist") and not callable(value) else value


def is_collection(given: Any) -> bool:
    """Return whether a parameter was `given` several values, as a list, a range, an array or the like."""
    return isinstance(given, Iterable) and not isinstance(given, str | bytes | Mapping) and not callable(given)


def list_values(given: Any) -> list[Any]:
    """Return the values to sweep for a parameter that was `given` as one value or as several."""
    given = convert_from_numpy(given)
    return list(map(convert_from_numpy, given)) if is_collection(given) else [given]


def coerce_parameter(name: str, given: Any, default: Any) -> Any:
    """Convert the value `given` for the parameter `name` to the type of its `default`. Functions are returned unchanged.

    A duration may have a fraction even if its default is an integer.

    Raises: ScenarioError if the value does not fit that type.
    """
    if callable(given):
        return given
    if isinstance(default, str):
        return str(given).strip()
    value = parse_value(given)
    if isinstance(value, str) and name in _DURATIONS and has_time_unit(value):  # Such as "1m", which only durations take.
        value = parse_exact_duration_ms(value)
    if default is None:
        return value
    if isinstance(value, str) or not isfinite(value):
        raise ScenarioError(f"{format_name(name)} must be a number such as {default}, not {given!r}.")
    if isinstance(default, int) and value != int(value):
        if name in _DURATIONS or (name not in _COUNTS and has_time_unit(str(given))):
            return value
        raise ScenarioError(f"{format_name(name)} must be an integer, not {given!r}.")
    return int(value) if isinstance(default, int) else float(value)


def split_values(text: str) -> list[str]:
    """Split a comma-separated list such as `1s, 2s,5s`, dropping empty items. The login of a URL may contain commas."""
    return [part.strip() for part in _LIST_ITEM.findall(text) if part.strip()]


def format_name(name: str) -> str:
    """Return a parameter's name as it is typed on the command line, with hyphens."""
    return name.replace("_", "-")


def normalize_name(name: str) -> str:
    """Return `name` in lower case, with underscores for its hyphens and spaces."""
    return name.strip().lower().replace("-", "_").replace(" ", "_")


def resolve_name(name: str, names: Sequence[str], kind: str, synonyms: Mapping[str, str] | None = None) -> str:
    """Return the entry of `names` that `name` matches, ignoring case and treating hyphens and spaces as underscores.

    Raises: ScenarioError if none matches. The message calls the name a `kind`, such as "parameter", and suggests its
        entry in `synonyms` or the most similar of `names`.
    """
    normalized = normalize_name(name)
    if normalized in names:
        return normalized
    suggestions = [synonyms[normalized]] if synonyms and normalized in synonyms else get_close_matches(normalized, names, 1)
    if suggestions:
        raise ScenarioError(f"Unknown {kind} {name!r}. Did you mean {format_name(suggestions[0])!r}?")
    raise ScenarioError(f"Unknown {kind} {name!r}. Choose from: {', '.join(map(format_name, names))}.")


LABELS = {
    "node_timeout": "node timeout, ms",
    "latency": "one-way latency, ms",
    "zone_latency": "added one-way latency between zones, ms",
    "loss": "packet loss rate",
    "disk": "fsync time of nodes.conf, ms",
    "nodes": "nodes",
    "replicas": "replicas per primary",
    "writes": "writes per second and shard",
    "wait": "replicas required by WAIT",
    "skew": "request skew (Zipf exponent)",
    "vnodes": "virtual nodes per node on the ring",
    "stall": "mean length of a stall, ms",
    "sent_kb": "bus traffic per node, kB/s",
    "messages": "bus messages per node and second",
    "largest_over_mean": "load of the busiest node / mean load",
    "largest_over_mean_by_chance_low": "busiest / mean with random placement, 5th percentile",
    "largest_over_mean_by_chance_high": "busiest / mean with random placement, 95th percentile",
    "busiest_percent": "load of the busiest node, % of total",
    "lost": "acknowledged writes lost",
    "unreachable": "acknowledged writes unreachable",
    "without_owner_ms": "longest write outage, ms",
    "write_p50_ms": "median write latency, ms",
    "write_p99_ms": "p99 write latency, ms",
    "moved_by_new_node_percent": "keys moved by adding a node, %",
    "moved_by_lost_node_percent": "keys moved by removing a node, %",
}
_COLUMN_HEADINGS = {
    "wait": "WAIT",
    "skew": "skew",
    "vnodes": "vnodes",
    "replicas": "replicas",
    "writes": "writes",
    "loss": "loss",
    "lost": "lost",
    "unreachable": "unreachable",
    "largest_over_mean_by_chance_low": "by chance, from",
    "largest_over_mean_by_chance_high": "to",
    "largest_over_mean": "busiest / mean",
    "busiest_percent": "busiest node, %",
    "sent_kb": "kB/s",
    "messages": "messages/s",
    "without_owner_ms": "write outage, ms",
    "zone_latency": "zone latency, ms",
    "write_p50_ms": "write p50, ms",
    "write_p99_ms": "write p99, ms",
}
_SUFFIXES = {"ms": "ms", "s": "s", "kb": "kB", "mb": "MB", "percent": "%"}


def format_label(name: str) -> str:
    """Return the axis label for a parameter or metric, with its unit: `gap_ms` becomes "gap, ms"."""
    if name in LABELS:
        return LABELS[name]
    stem, _, suffix = name.rpartition("_")
    return f"{stem.replace('_', ' ')}, {_SUFFIXES[suffix]}" if stem and suffix in _SUFFIXES else name.replace("_", " ")


def format_heading(name: str) -> str:
    """Return the table heading for the parameter or metric `name`: its short form if it has one, else its axis label."""
    return _COLUMN_HEADINGS.get(name) or format_label(name)


def format_value(value: Any) -> str:
    """Format a metric for display. Floats get three significant digits, or no decimals from 1000 up."""
    if isinstance(value, float):
        return f"{value:.0f}" if abs(value) >= 1000 else f"{value:.3g}"
    return str(value)
