"""Every flag, Redis command, setting, pytest option and public Python name of the released commits still exists.

Each `interface.json` is what the functions of `interface.py` listed at its commit.
"""

import importlib
import json
from pathlib import Path

import pytest

from hashslot.cli.main import main
from hashslot.node.commands import GROUPS, TEST_ONLY_GROUPS
from hashslot.node.settings.config import BY_NAME
from tests.system.released import interface


@pytest.fixture(scope="module", params=["988fe00", "bfa17184"])
def released(request):
    return json.loads((Path(__file__).with_name(f"of_{request.param}") / "interface.json").read_text(encoding="utf-8"))


def test_command_line_flags_still_exist(released):
    assert set(released["flags"]) <= set(interface.list_flags(main))


def test_commands_still_exist(released):
    assert set(released["commands"]) <= set(interface.list_commands([*GROUPS, *TEST_ONLY_GROUPS]))


def test_settings_still_exist(released):
    assert set(released["settings"]) <= set(BY_NAME)


def test_pytest_options_still_exist(released):
    assert set(released["pytest_options"]) <= set(interface.list_pytest_options())


@pytest.mark.parametrize("module_name", interface.MODULES)
def test_python_names_members_and_parameters_still_exist(released, module_name):
    module = importlib.import_module(module_name)
    prefix = f"{module_name}:"
    entries = {entry for entry in released["python"] if entry.startswith(prefix)}
    names = [name for entry in entries if (name := entry.removeprefix(prefix)).isidentifier()]
    current = {entry for name in names for entry in interface.describe(prefix + name, getattr(module, name))}
    assert names
    assert sorted(entries - current) == []
