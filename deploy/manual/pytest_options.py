"""Generates the reference of the pytest plugin's options from their registration."""

from dataclasses import dataclass, field
from typing import Any, Self, cast

import pytest

from deploy.manual.markup import escape_text, format_code, format_table, join_page
from hashslot import plugin

_INTRODUCTION = """
# Options for pytest

hashslot's pytest plugin adds these options. Most of them can also be set in the ini file, such as `pytest.ini` or the
section `[tool.pytest.ini_options]` of `pyproject.toml`. An option on the command line overrides the ini file, and an
argument of a [fixture factory](../api.md#factories) overrides both. [Test with Redis fixtures](../testing.md) introduces
the fixtures.
"""
_SECTIONS = {
    "The cluster fixtures": ("cluster",),
    "The standalone fixtures": ("node", "env"),
    "The Sentinel fixtures": ("sentinel",),
    "Fault exploration": ("explore", "replay"),
    "Checking a suite for a cluster": ("plan",),
}
"""The heading for each word that follows `--hashslot-`."""
_OTHER_SECTION = "All fixtures"


@dataclass
class _RecordingParser:
    """Takes the place of pytest's parser and of its option groups, and records what is registered."""

    flags: dict[str, dict[str, Any]] = field(default_factory=dict)
    ini_names: set[str] = field(default_factory=set)

    def getgroup(self, *_names: str) -> Self:
        return self

    def addoption(self, flag: str, **details: Any) -> None:
        self.flags[flag] = details

    def addini(self, name: str, *_help: str, **_details: Any) -> None:
        self.ini_names.add(name)


def _describe_option(flag: str, details: dict[str, Any], ini_names: set[str]) -> tuple[str, str, str]:
    """Return the table row of an option."""
    name = details.get("dest") or flag.removeprefix("--").replace("-", "_")
    usage = flag if details.get("action") == "store_true" else f"{flag} {details.get('metavar', 'VALUE')}"
    return format_code(usage), format_code(name) if name in ini_names else "", escape_text(details["help"])


def render_page() -> str:
    """Return the manual's reference page for the pytest plugin's options, as Markdown."""
    parser = _RecordingParser()
    plugin.pytest_addoption(cast(pytest.Parser, parser))
    sections: dict[str, list[tuple[str, str, str]]] = {}
    for flag, details in parser.flags.items():
        word = flag.removeprefix("--hashslot-").partition("-")[0]
        heading = next((heading for heading, words in _SECTIONS.items() if word in words), _OTHER_SECTION)
        sections.setdefault(heading, []).append(_describe_option(flag, details, parser.ini_names))
    tables = {heading: format_table(("Option", "In the ini file", "Meaning"), rows) for heading, rows in sections.items()}
    return join_page(_INTRODUCTION, [f"## {heading}\n\n{table}" for heading, table in tables.items()])
