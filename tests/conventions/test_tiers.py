"""Every test belongs to a tier, CI runs every tier, and the documentation and the workflows know every group."""

import re
import shutil
import subprocess

import pytest

from tests.support.tiers import TIERS, find_tier
from tests.support.tools import ROOT

GROUPS = {path.name: path.read_text(encoding="utf-8") for path in (ROOT / ".ci/groups").iterdir()}
SCRIPTS = {"short": (ROOT / ".ci/short").read_text(encoding="utf-8"), **GROUPS}
ENTRIES = [entry for entries in TIERS.values() for entry in entries]
FILES_WITH_TESTS = [
    path.relative_to(ROOT)
    for path in (ROOT / "tests").rglob("*.py")
    if "node_modules" not in path.parts
    and (path.name.startswith("test_") or re.search(r"^(async )?def test_", path.read_text(encoding="utf-8"), re.MULTILINE))
]


def run_ci(*args):
    return subprocess.run(["bash", ROOT / ".ci/run", *args], capture_output=True, text=True, check=False)


def test_every_test_file_belongs_to_a_tier():
    assert len(FILES_WITH_TESTS) > 400
    assert [str(path) for path in FILES_WITH_TESTS if find_tier(path.as_posix()) is None] == []


def test_file_that_pytest_does_not_collect_by_its_name_is_run_by_a_script():
    names = [path.name for path in FILES_WITH_TESTS if not path.name.startswith("test_")]
    assert [name for name in names if not any(name in script for script in SCRIPTS.values())] == []


def test_every_entry_exists_and_has_one_tier():
    assert [entry for entry in ENTRIES if not (ROOT / "tests" / entry.partition("::")[0]).exists()] == []
    assert [entry for entry in ENTRIES if ENTRIES.count(entry) > 1] == []


@pytest.mark.parametrize("tier", sorted(TIERS.keys() - {"quick"}))
def test_script_of_the_same_name_runs_the_tier(tier):
    assert re.search(rf"^run_tier {tier}\b", SCRIPTS[tier], re.MULTILINE)


def test_short_tier_runs_the_readmes_test_command():
    assert 'run_tests "$(readme_command test)"' in SCRIPTS["short"]


@pytest.mark.parametrize(
    ("test_id", "tier"),
    [
        ("tests/node/aof/test_faults.py::test_x", "short"),
        ("tests/node/commands/test_sets.py::test_x", "quick"),
        ("tests/hashslot/admin/test_commands.py::test_reshard_with_atomic_migration", "short"),
        ("tests/hashslot/admin/test_commands.py::test_reshard_with_atomic_migration_again", "tools"),
        ("tests/system/new/test_x.py::test_x", None),
        ("tests/nodes/test_x.py::test_x", None),
    ],
)
def test_most_specific_entry_decides(test_id, tier):
    assert find_tier(test_id) == tier


def test_documentation_says_for_every_group_which_changes_need_it():
    page = (ROOT / "docs/internals/tests.md").read_text(encoding="utf-8")
    table = page.partition("### Which groups a change needs")[2].partition("\n#")[0]
    rows = re.findall(r"^\| (`.*) \| (.*) \|$", table, re.MULTILINE)
    assert {name for _, groups in rows for name in re.findall(r"`(.*?)`", groups)} == GROUPS.keys()
    paths = [path for changed, _ in rows for path in re.findall(r"`(.*?)`", changed)]
    assert [path for path in paths if not (ROOT / path).exists()] == []
    packages = [path.parent for top in ("node", "hashslot") for path in (ROOT / top).glob("*/__init__.py")]
    names = [f"{path.relative_to(ROOT)}/" for path in packages if not path.is_symlink()]
    assert [name for name in names if not name.startswith(tuple(paths))] == []


def test_list_describes_every_group():
    assert re.findall(r"^(\w+) +[A-Z].*\.$", run_ci("--list").stdout, re.MULTILINE) == sorted(GROUPS)


@pytest.mark.parametrize("args", [["oracle", "orcale"], ["all", "oracle"], ["../short"]])
def test_unknown_group_is_refused_before_anything_runs(args):
    result = run_ci(*args)
    assert (result.returncode, result.stdout) == (2, "")
    assert "There is no group" in result.stderr and "interop" in result.stderr


@pytest.mark.parametrize(("pytest_status", "expected"), [(1, 0), (2, 1), (3, 1)])
def test_failed_files_are_retried_only_if_pytest_has_reached_every_test(tmp_path, pytest_status, expected):
    retry = tmp_path / ".venv/bin/python"
    retry.parent.mkdir(parents=True)
    retry.symlink_to(shutil.which("true"))
    (tmp_path / "pyproject.toml").touch()
    (tmp_path / "first_run").write_text(f"""
        cache=${{2#cache_dir=}}/v/cache
        mkdir -p "$cache" && echo '{{"test_a.py::test_a": true}}' >"$cache/lastfailed"
        exit {pytest_status}
    """)
    script = 'source "$0"; flaky_report=flaky; run_tests "bash first_run"'
    command = ["bash", "-euo", "pipefail", "-c", script, ROOT / ".ci/common.sh"]
    assert subprocess.run(command, cwd=tmp_path, capture_output=True, check=False).returncode == expected
    assert (tmp_path / "flaky").exists() == (expected == 0)


@pytest.mark.parametrize(
    ("module", "installation"), [("nodejs", "install_node_clients"), ("servers", "install_real_servers")]
)
def test_script_installs_the_tools_that_its_tests_import(module, installation):
    paths = [path for path in FILES_WITH_TESTS if f"processes.{module} import" in (ROOT / path).read_text(encoding="utf-8")]
    tiers = {find_tier(path.as_posix()) for path in paths} - {"quick"}
    assert tiers and [tier for tier in tiers if installation not in SCRIPTS[tier]] == []
