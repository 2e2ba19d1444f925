"""List everything that a user's program can depend on, as sets of names that can be compared between releases."""

import importlib
import inspect
import json
from pathlib import Path

import click
import pytest
from _pytest.fixtures import FixtureFunctionMarker, getfixturemarker

from tests.support.public_classes import is_ours, list_public_members

RELEASED_PATH = Path(__file__).with_name("interface.json")
"""The names that each version has added, by kind. The oldest version comes first."""
CONTAINERS_MODULE = "hashslot.containers"
MODULES = (
    "hashslot",
    "hashslot.clients",
    "hashslot.cluster",
    CONTAINERS_MODULE,
    "hashslot.directed",
    "hashslot.experiment",
    "hashslot.factories",
    "hashslot.links",
    "hashslot.plan",
    "hashslot.plan.report",
    "hashslot.plugin",
    "hashslot.running",
    "hashslot.servers",
    "hashslot.simulate",
)


def list_flags(command, path="hashslot"):
    """Yield each subcommand and option of a click command, as it is typed."""
    yield path
    context = click.Context(command)
    for parameter in command.params:
        if isinstance(parameter, click.Option):
            yield from (f"{path} {flag}" for flag in (*parameter.opts, *parameter.secondary_opts))
    if path == "hashslot cli":  # It parses its own options.
        yield from (f"{path} {flag}" for flag in importlib.import_module("hashslot.cli.console.arguments").OPTION_NAMES)
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            yield from list_flags(command.get_command(context, name), f"{path} {name}")


def list_commands(groups):
    """Yield the name of each Redis command and subcommand."""
    for group in groups:
        for command in group.commands:
            yield command.name
            yield from (subcommand.name for subcommand in command.subcommands.values())


def list_pytest_options():
    """Yield the command-line options and ini keys that the pytest plugin adds."""
    parser = pytest.Parser(_ispytest=True)
    plugin = importlib.import_module("hashslot.plugin")
    plugin.pytest_addoption(parser)
    if hasattr(plugin, "add_released_options"):  # It runs after the project's conftest.py, which may define the same names.
        plugin.add_released_options(parser, None)
    for group in parser._groups:
        for option in group.options:
            yield from option.names()
    yield from parser._inidict


def list_fixtures():
    """Yield the names of the pytest plugin's fixtures."""
    for name, value in vars(importlib.import_module("hashslot.plugin")).items():
        if not name.startswith("_") and isinstance(marker := getfixturemarker(value), FixtureFunctionMarker):
            yield marker.name or name


def describe(name, value):
    """Yield `name`, and the public members and parameters of the class or function `value`."""
    yield name
    if inspect.isclass(value) and is_ours(value):
        yield from _list_parameters(name, value)
        for member in list_public_members(value):
            yield from describe(f"{name}.{member}", inspect.getattr_static(value, member, None))
    elif inspect.isfunction(value):
        yield from _list_parameters(name, value)


def _list_parameters(name, function):
    try:
        parameters = inspect.signature(function).parameters.values()
    except ValueError:  # Exception classes have no signature.
        return
    for parameter in parameters:
        if parameter.kind in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY) and parameter.name != "self":
            yield f"{name}({parameter.name})"
    for keyword in getattr(function, "released_keywords", ()):
        yield f"{name}({keyword})"


def load_additions():
    """Return the contents of `RELEASED_PATH`."""
    return json.loads(RELEASED_PATH.read_text(encoding="utf-8"))


def load_released():
    """Return the set of released names of each kind, from all versions."""
    released = {}
    for additions in load_additions().values():
        for kind, names in additions.items():
            released.setdefault(kind, set()).update(names)
    return released


def find_missing_entries(released, module_name):
    """Return the names, members and parameters of a module that are in `released` and no longer exist."""
    module = importlib.import_module(module_name)
    prefix = f"{module_name}:"
    entries = {entry for entry in released["python"] if entry.startswith(prefix)}
    names = [name for entry in entries if (name := entry.removeprefix(prefix)).isidentifier()]
    return sorted(entries - {entry for name in names for entry in describe(prefix + name, getattr(module, name))})
