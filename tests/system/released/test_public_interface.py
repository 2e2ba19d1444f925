"""Every released flag, Redis command, setting, environment variable, pytest option, fixture and Python name still exists.

Each `interface.json` is what the functions of `interface.py` listed in its version. The environment variables are those of
its manual.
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


@pytest.fixture(scope="module", params=interface.VERSIONS)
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


def test_every_module_is_recorded():
    recorded = {entry.partition(":")[0] for entry in interface.load_released("0.5.0")["python"]}
    assert recorded == {*interface.MODULES, "hashslot.plan", "hashslot.plan.report"}


@pytest.mark.parametrize("module_name", [name for name in interface.MODULES if name != interface.CONTAINERS_MODULE])
def test_python_names_members_and_parameters_still_exist(released, module_name):
    assert interface.find_missing_entries(released, module_name) == []


@pytest.mark.parametrize("version", list_versions_since("0.2.0"))
def test_python_names_of_the_planner_still_exist(version):
    assert interface.find_missing_entries(interface.load_released(version), "hashslot.plan") == []


@pytest.mark.parametrize("version", list_versions_since("0.4.0"))
def test_members_of_the_planners_report_still_exist(version):
    assert interface.find_missing_entries(interface.load_released(version), "hashslot.plan.report") == []


@pytest.mark.parametrize("version", list_versions_since("0.6.0"))
def test_python_names_of_experiments_still_exist(version):
    assert interface.find_missing_entries(interface.load_released(version), "hashslot.experiment") == []


@pytest.mark.parametrize("version", list_versions_since("0.4.0"))
def test_fixtures_still_exist(version):
    assert set(interface.load_released(version)["fixtures"]) <= set(interface.list_fixtures())


def test_environment_variables_are_still_named_in_the_code():
    sources = [
        Source(path) for directory in ("hashslot", "node/native", "deploy") for path in (ROOT / directory).rglob("*.py")
    ]
    for name in {name for version in interface.VERSIONS for name in interface.load_released(version).get("environment", ())}:
        nodes = (node for source in sources if name in source.text for node in ast.walk(source.tree))
        assert any(isinstance(node, ast.Constant) and node.value == name for node in nodes), name
