"""Reads the options of `--hashslot-explore` from pytest, and builds the command that replays one run."""

import pkgutil
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from math import inf
from typing import Any, NamedTuple

import pytest

from hashslot.formats.units import parse_duration
from hashslot.node.text.terminal import format_command
from hashslot.testing.exploration.faults import ExploreOptions, RunPlan, build_options, read_seconds
from hashslot.testing.exploration.findings.acceptance import AcceptedFile

MARKER = "hashslot_explore"
_SUITE_NAMES = ("accept", "budget", "untried", "update")
"""These options are for a whole session, so no marker has them."""
_DURATION_NAMES = ("timeout", "run_timeout")
_OMITTED_SWITCH = re.compile(
    r"-[xqv]+|--(exitfirst|quiet|verbose|lf|last-failed|ff|failed-first|nf|new-first|sw|stepwise|pyargs|hashslot-explore)"
    r"|--hashslot-explore-(untried|update)"
)
_OMITTED_WITH_VALUE = re.compile(
    r"-[kmnr]|--(numprocesses|dist|maxfail|junit-?xml|deselect|ignore|ignore-glob|tb|durations|basetemp|hashslot-replay)"
    r"|--hashslot-explore-(accept|budget)"
)
"""These and `_OMITTED_SWITCH` select tests, or shape the output. Any other option may decide which server a test uses."""


class PytestOptions(NamedTuple):
    """The options for one test. `body` is None if its whole body is not explored, and `run_timeout_s` by default."""

    body: ExploreOptions | None
    run_timeout_s: float | None


class SuiteOptions(NamedTuple):
    """The options for a whole session. `updates` is whether to write `accepted`."""

    budget_s: float | None
    lists_untried: bool
    accepted: AcceptedFile | None
    updates: bool


def read_suite_options(config: pytest.Config) -> SuiteOptions:
    """Parse the session-wide options of `--hashslot-explore`, such as its time budget and file of accepted findings.

    A path in the ini file is relative to that file.

    Raises: pytest.UsageError if an option is invalid.
    """
    budget_s = None
    accepted = None
    updates = config.getoption(f"{MARKER}_update")
    if config.getoption(MARKER) and (text := config.getoption(f"{MARKER}_budget") or config.getini(f"{MARKER}_budget")):
        budget_s = _parse_budget_s(str(text))
        if updates and not config.getoption("hashslot_gate"):
            budget_s = inf  # Users give such an update their CI job's budget, and rely on a complete file.
    if (lists_untried := config.getoption(f"{MARKER}_untried")) and budget_s is None:
        raise pytest.UsageError("--hashslot-explore-untried lists what a budget leaves out. Add --hashslot-explore-budget.")
    if name := (flag := config.getoption(f"{MARKER}_accept")) or config.getini(f"{MARKER}_accept"):
        directory = config.invocation_params.dir if flag or config.inipath is None else config.inipath.parent
        try:
            accepted = AcceptedFile(directory / name, may_be_missing=updates or not (flag or config.getoption(MARKER)))
        except ValueError as error:
            raise pytest.UsageError(f"--hashslot-explore-accept {name}: {error}") from None
    elif updates:
        raise pytest.UsageError("--hashslot-explore-update needs the file to write. Add --hashslot-explore-accept FILE.")
    return SuiteOptions(budget_s, lists_untried, accepted, updates)


def _parse_budget_s(text: str) -> float:
    """Return the time budget `text` in seconds. Raises: pytest.UsageError unless it is a finite duration above 0."""
    with suppress(ValueError):
        budget_s = parse_duration(text, "s")
        if 0 < budget_s < inf:
            return budget_s
    raise pytest.UsageError(f"--hashslot-explore-budget: {text!r} is not a time above 0, such as 60s or 5min.")


def read_options(config: pytest.Config, item: pytest.Item | None = None) -> PytestOptions:
    """Return the options for `item`. Its markers override the command line, which overrides the ini file.

    Raises: pytest.UsageError if an option is unknown or invalid.
    """
    try:
        names = [dest.removeprefix(f"{MARKER}_") for dest in vars(config.option) if dest.startswith(f"{MARKER}_")]
        names = [name for name in names if name not in _SUITE_NAMES]
        given = dict(_read_settings(config, names))
        for marker in reversed(list(item.iter_markers(MARKER))) if item else ():
            if marker.args or not marker.kwargs.keys() <= {*names, "enabled"}:
                raise ValueError(f"The marker takes only these keyword arguments: enabled, {', '.join(names)}.")
            given |= marker.kwargs
        run_timeout_s = read_seconds(given.pop("run_timeout", None), "run_timeout")
        is_enabled = given.pop("enabled", True)
        if run_timeout_s is not None and not run_timeout_s > 0:
            raise ValueError("The time limit of a run must be above 0 seconds.")
        allowed = given.pop("allow", ())  # The project's modules may be importable only once a test has been collected.
        body = replace(build_options(**given), allow=_resolve_exceptions(allowed) if item else ())
    except (TypeError, ValueError) as error:
        raise pytest.UsageError(f"Invalid option of {MARKER}: {error}") from None
    is_explored = is_enabled and config.getoption("hashslot_explore")
    return PytestOptions(replace(body, counts_errors=True) if is_explored else None, run_timeout_s)


def _read_settings(config: pytest.Config, names: Sequence[str]) -> Iterator[tuple[str, Any]]:
    """Yield the name and the value of each option in `names` that the command line or the ini file sets."""
    for name in names:
        value = config.getoption(f"{MARKER}_{name}") or config.getini(f"{MARKER}_{name}")
        if not value:
            continue
        if value is True or name in _DURATION_NAMES:  # A marker can give a duration too, so it is parsed later.
            yield name, value
        elif name == "max_runs":
            try:
                number = int(value)
            except ValueError:
                raise ValueError(f"{name} is {value!r}, which is not a valid number.") from None
            yield name, number
        else:
            lines = value if isinstance(value, list) else value.splitlines()
            parts = lines if name == "ignore" else re.split(r"[,\s]", ",".join(lines))  # A key may contain a comma.
            yield name, [part.strip() for part in parts if part.strip()]


def _resolve_exceptions(given: object) -> tuple[type[BaseException], ...]:
    """Return the exception classes `given`, importing those that are names such as "redis.RedisError".

    Raises: ValueError if one cannot be imported, or is no exception class.
    """
    classes = []
    for each in given if isinstance(given, list | tuple) else [given]:
        try:
            kind = pkgutil.resolve_name(each if "." in each else f"builtins.{each}") if isinstance(each, str) else each
        except (ImportError, AttributeError, ValueError) as error:
            raise ValueError(f"Cannot import {each!r}: {error}. Give a name such as redis.RedisError.") from None
        if not (isinstance(kind, type) and issubclass(kind, BaseException)):
            raise ValueError(f"{each!r} is not an exception class, such as redis.RedisError.")
        classes.append(kind)
    return tuple(classes)


def format_replay(item: pytest.Item, plan: RunPlan) -> str:
    """Return a pytest command line that reruns the test `item` with only the faults of `plan`.

    It repeats this session's options.
    """
    path = item.path
    invocation = item.config.invocation_params
    path = path.relative_to(invocation.dir) if path.is_relative_to(invocation.dir) else path
    test = "".join((str(path), *item.nodeid.partition("::")[1:]))
    options = _list_repeated_options(list(map(str, invocation.args)), item.config.getoption("file_or_dir"))
    flags = [] if plan.block.isdecimal() else ["--hashslot-explore"]
    return format_command("pytest", test, *options, *flags, f"--hashslot-replay={plan}")


def _list_repeated_options(arguments: list[str], paths: Sequence[str]) -> list[str]:
    """Return the pytest `arguments` to keep in a command that replays one failed run. The test `paths` are dropped."""
    kept = list[str]()
    remaining = iter(arguments)
    for argument in remaining:
        if _OMITTED_WITH_VALUE.fullmatch(argument):
            next(remaining, None)
        elif argument != "--" and not _OMITTED_SWITCH.fullmatch(argument):
            name = argument.partition("=")[0] if argument.startswith("--") else argument[:2]
            kept += [] if _OMITTED_WITH_VALUE.fullmatch(name) else [argument]
    for path in paths:
        # The same text can also be the value of an option, as in `--rootdir tests tests`.
        indexes = [index for index, argument in enumerate(kept) if argument == path]
        if indexes:
            del kept[min(indexes, key=lambda index: index > 0 and kept[index - 1].startswith("-"))]
    return kept
