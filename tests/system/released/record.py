"""Freeze the names of the checkout as a release: `python -m tests.system.released.record X.Y.Z`.

Of the Python interface, only what the API reference documents is frozen. The names of earlier releases stay frozen.
"""

import importlib
import inspect
import json
import re
import sys
import tempfile
from pathlib import Path

from hashslot.cli.main import main
from hashslot.node.commands import GROUPS, TEST_ONLY_GROUPS
from hashslot.node.settings.config import BY_NAME
from tests.support.processes.ports import find_free_port_range
from tests.support.public_classes import SECTIONS, list_documented_members, load_class
from tests.support.tools import ROOT
from tests.system.released import interface
from tests.system.released.json_fields import collect_fields
from tests.system.released.versions import get_directory


def list_documented_python_entries():
    """Yield the public classes with their documented members, and the documented functions and constants of modules."""
    for name in SECTIONS:
        documented = list_documented_members(name)
        for entry in interface.describe(name, load_class(name)):
            member = re.match(r"\.(\w+)", entry.removeprefix(name))
            if member is None or member[1] in documented:
                yield entry
    page = (ROOT / "docs" / "api.md").read_text(encoding="utf-8")
    for module_name, name in re.findall(r"`(experiment|factories|plan|simulate)\.(\w+)`", page):
        value = getattr(importlib.import_module(f"hashslot.{module_name}"), name)
        if not inspect.isclass(value):
            yield from interface.describe(f"hashslot.{module_name}:{name}", value)


def list_environment_variables():
    """Yield the environment variables that the manual names, apart from its pages on internals."""
    for page in (ROOT / "docs").rglob("*.md"):
        if page.parent.name != "internals":
            yield from re.findall(r"\bHASHSLOT_[A-Z_]+\b", page.read_text(encoding="utf-8"))


def collect_interface():
    """Return the present names of each kind."""
    names = {
        "flags": interface.list_flags(main),
        "commands": interface.list_commands([*GROUPS, *TEST_ONLY_GROUPS]),
        "settings": BY_NAME,
        "pytest_options": interface.list_pytest_options(),
        "fixtures": interface.list_fixtures(),
        "environment": list_environment_variables(),
        "python": list_documented_python_entries(),
    }
    return {kind: sorted(set(entries)) for kind, entries in names.items()}


def add_new_names(version):
    """Add the names that no earlier version has released to `interface.json`."""
    additions = interface.load_additions()
    released = interface.load_released()
    additions[version] = {
        kind: sorted(set(names) - released.get(kind, set())) for kind, names in collect_interface().items()
    }
    _write_json(interface.RELEASED_PATH, additions)


def record(version):
    """Freeze the names and the JSON fields of `version`. Raises: FileExistsError if it is already frozen."""
    if version in interface.load_additions():
        raise FileExistsError(f"{version} is already frozen in {interface.RELEASED_PATH}.")
    with tempfile.TemporaryDirectory() as scratch:
        fields = collect_fields(Path(scratch), find_free_port_range(4))
    directory = get_directory(version)
    directory.mkdir()
    _write_json(directory / "json_fields.json", fields)
    add_new_names(version)


def _write_json(path, contents):
    path.write_text(json.dumps(contents, indent=0) + "\n", encoding="utf-8")


if __name__ == "__main__":
    record(sys.argv[1])
