"""Every flag, Redis command, setting, pytest option and public Python name of the released commits still exists.

Each `interface.json` is what the functions of `interface.py` listed at its commit.
"""

import pytest

from hashslot.cli.main import main
from hashslot.node.commands import GROUPS, TEST_ONLY_GROUPS
from hashslot.node.settings.config import BY_NAME
from tests.system.released import interface


@pytest.fixture(scope="module", params=interface.COMMITS)
def released(request):
    return interface.load_released(request.param)


def test_command_line_flags_still_exist(released):
    assert set(released["flags"]) <= set(interface.list_flags(main))


def test_commands_still_exist(released):
    assert set(released["commands"]) <= set(interface.list_commands([*GROUPS, *TEST_ONLY_GROUPS]))


def test_settings_still_exist(released):
    assert set(released["settings"]) <= set(BY_NAME)


def test_pytest_options_still_exist(released):
    assert set(released["pytest_options"]) <= set(interface.list_pytest_options())


@pytest.mark.parametrize("module_name", [name for name in interface.MODULES if name != interface.CONTAINERS_MODULE])
def test_python_names_members_and_parameters_still_exist(released, module_name):
    assert interface.find_missing_entries(released, module_name) == []


def test_python_names_of_the_planner_still_exist():
    assert interface.find_missing_entries(interface.load_released("3203ee8d"), "hashslot.plan") == []
