"""Every released flag, Redis command, setting, environment variable, pytest option, fixture and Python name still exists.

`interface.json` has what the functions of `interface.py` listed in any version. The environment variables are those of the
manuals.
"""

import ast

import pytest

from hashslot.cli.main import main
from hashslot.node.commands import GROUPS, TEST_ONLY_GROUPS
from hashslot.node.settings.config import BY_NAME
from tests.support.sources import Source
from tests.support.tools import ROOT
from tests.system.released import interface
from tests.system.released.versions import list_versions_since


@pytest.fixture(scope="module")
def released():
    return interface.load_released()


def test_command_line_flags_still_exist(released):
    assert released["flags"] <= set(interface.list_flags(main))


def test_commands_still_exist(released):
    assert released["commands"] <= set(interface.list_commands([*GROUPS, *TEST_ONLY_GROUPS]))


def test_settings_still_exist(released):
    assert released["settings"] <= set(BY_NAME)


def test_pytest_options_still_exist(released):
    assert released["pytest_options"] <= set(interface.list_pytest_options())


def test_every_version_is_recorded():
    assert list(interface.load_additions()) == list_versions_since("0.2.0.dev1")


def test_every_module_is_recorded(released):
    recorded = {entry.partition(":")[0] for entry in released["python"]}
    assert recorded == set(interface.MODULES)


@pytest.mark.parametrize("module_name", [name for name in interface.MODULES if name != interface.CONTAINERS_MODULE])
def test_python_names_members_and_parameters_still_exist(released, module_name):
    assert interface.find_missing_entries(released, module_name) == []


def test_fixtures_still_exist(released):
    assert released["fixtures"] <= set(interface.list_fixtures())


def test_environment_variables_are_still_named_in_the_code(released):
    sources = [
        Source(path) for directory in ("hashslot", "node/native", "deploy") for path in (ROOT / directory).rglob("*.py")
    ]
    for name in released["environment"]:
        nodes = (node for source in sources if name in source.text for node in ast.walk(source.tree))
        assert any(isinstance(node, ast.Constant) and node.value == name for node in nodes), name
