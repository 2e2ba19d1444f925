"""Exactly one script of CI runs each test, only timeouts are retried, and an interrupted run resumes."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.support import tiers
from tests.support.tools import ROOT

GROUPS = {path.name: path.read_text(encoding="utf-8") for path in (ROOT / ".ci/groups").iterdir()}
SCRIPTS = {name: (ROOT / ".ci" / name).read_text(encoding="utf-8") for name in ("first", "sample")} | GROUPS
GROUP_ENTRIES = [entry for entries in tiers.GROUPS.values() for entry in entries]
FILES_WITH_TESTS = [
    path.relative_to(ROOT)
    for path in (ROOT / "tests").rglob("*.py")
    if "node_modules" not in path.parts
    and (path.name.startswith("test_") or re.search(r"^(async )?def test_", path.read_text(encoding="utf-8"), re.MULTILINE))
]


def run_ci(*args, root=ROOT):
    return subprocess.run(["bash", root / ".ci/run", *args], capture_output=True, text=True, check=False)


def test_every_test_file_belongs_to_a_group():
    assert len(FILES_WITH_TESTS) > 400
    assert [str(path) for path in FILES_WITH_TESTS if tiers.find_group(path.as_posix()) is None] == []


def test_file_that_pytest_does_not_collect_by_its_name_is_run_by_a_script():
    names = [path.name for path in FILES_WITH_TESTS if not path.name.startswith("test_")]
    assert [name for name in names if not any(name in script for script in SCRIPTS.values())] == []


def test_every_entry_exists_and_has_one_group():
    entries = [*GROUP_ENTRIES, *tiers.TOO_LONG, *tiers.SAMPLE]
    assert [entry for entry in entries if not (ROOT / "tests" / entry.partition("::")[0]).exists()] == []
    assert [entry for entry in GROUP_ENTRIES if GROUP_ENTRIES.count(entry) > 1] == []


@pytest.mark.parametrize("name", tiers.NAMES)
def test_script_of_the_same_name_runs_the_tests(name):
    assert re.search(rf"^run_tier {name}\b", SCRIPTS[name], re.MULTILINE)


def test_first_tier_runs_the_readmes_test_command():
    assert 'run_tests "$(readme_command test)"' in SCRIPTS["first"]


def test_sample_takes_each_command():
    usage = subprocess.run([sys.executable, "-m", "hashslot", "--help"], capture_output=True, text=True, check=True).stdout
    sampled = {command for commands in tiers.SAMPLE.values() for command in commands}
    without_servers = {"aof", "rdb", "simulate"}  # Their tests are in the first tier.
    assert sampled | without_servers == set(re.findall(r"^  ([a-z]+)  ", usage, re.MULTILINE))


@pytest.mark.parametrize(
    ("test_id", "is_real", "names"),
    [
        ("tests/node/aof/test_faults.py::test_x", False, ["first"]),
        ("tests/node/aof/test_faults.py::test_x", True, ["node"]),
        ("tests/node/commands/test_sets.py::test_x", False, []),
        ("tests/hashslot/testing/test_x.py::test_x", False, ["first"]),
        ("tests/hashslot/testing/test_x.py::test_x", True, ["fixtures"]),
        ("tests/system/oracle/test_generic.py::test_x", True, ["sample", "oracle"]),
        ("tests/system/generated/test_regressions.py::test_x", False, ["generated"]),
        ("tests/deploy/containers/test_x.py::test_x", False, ["containers"]),
    ],
)
def test_mark_decides_the_tier_and_the_most_specific_entry_the_group(test_id, is_real, names):
    assert [name for name in tiers.NAMES if tiers.is_selected(name, test_id, is_real=is_real)] == names
    assert all(tiers.may_select_from(name, test_id.partition("::")[0]) for name in names)


def test_list_describes_every_script_with_its_tier():
    listed = dict(re.findall(r"^(\w+) +(\w+) +[A-Z].*\.$", run_ci("--list").stdout, re.MULTILINE))
    assert listed.keys() == SCRIPTS.keys()
    assert tuple(group for group in tiers.GROUPS if listed[group] == "release") == tiers.RELEASE_GROUPS


@pytest.mark.parametrize("args", [["oracle", "orcale"], ["all", "common.sh"], ["../first"], [""]])
def test_unknown_name_is_refused_before_anything_runs(checkout, args):
    result = run_ci(*args, root=checkout)
    assert (result.returncode, result.stdout) == (2, "")
    assert "There is no tier or group" in result.stderr and "interop" in result.stderr


@pytest.mark.parametrize(
    ("module", "installation"), [("nodejs", "install_node_clients"), ("servers", "install_real_servers")]
)
def test_script_installs_the_tools_that_its_tests_import(module, installation):
    paths = [path for path in FILES_WITH_TESTS if f"processes.{module} import" in (ROOT / path).read_text(encoding="utf-8")]
    groups = {tiers.find_group(path.as_posix()) for path in paths}
    assert groups and [group for group in groups if installation not in SCRIPTS[group]] == []


# Resuming -------------------------------------------------------------------------------------------------------------


@pytest.fixture
def checkout(tmp_path):
    """A repository with the real `.ci/run`. Each script logs its name, and then runs `build/NAME` if that exists."""
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    (tmp_path / ".ci/common.sh").write_text("")
    (tmp_path / ".gitignore").write_text("/build/\n")
    (tmp_path / "build").mkdir()
    for name in SCRIPTS:
        script = tmp_path / ".ci" / ("groups" if name in GROUPS else "") / name
        script.write_text(f"echo {name} >>build/log; [ ! -f build/{name} ] || source build/{name}")
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    return tmp_path


def run_scripts(checkout, *args):
    """Return the exit status of `.ci/run`, the scripts that it ran, and the results in its table."""
    (checkout / "build/log").write_text("")
    result = run_ci(*args, root=checkout)
    table = dict(re.findall(r"^(\w+) +\w+ +\d+:\d\d  (.+)$", result.stdout, re.MULTILINE))
    return result.returncode, (checkout / "build/log").read_text().split(), table


def test_all_resumes_with_what_has_not_passed_until_a_file_changes(checkout):
    (checkout / "build/clients").write_text("false")
    (checkout / "build/engines").write_text('echo FLAKY >>"$flaky_report"')
    (checkout / "build/generated").write_text('kill "$PPID"')
    status, ran, table = run_scripts(checkout, "all")
    assert status != 0 and ran == ["first", "clients", "engines", "faults", "fixtures", "generated"]
    assert list(table.values())[:7] == [
        "passed",
        "FAILED",
        "passed only on a retry",
        "passed",
        "passed",
        "interrupted",
        "not run",
    ]

    for name in ("clients", "engines", "generated"):
        (checkout / "build" / name).unlink()
    status, ran, table = run_scripts(checkout, "all")
    assert status == 0 and sorted(ran) == sorted(GROUPS.keys() - {"faults", "fixtures"})
    assert table["faults"] == "passed earlier"
    assert run_scripts(checkout)[:2] == (0, ["first", "sample"])
    assert run_scripts(checkout, "second", "faults")[:2] == (0, ["faults"])

    (checkout / "uncommitted.py").touch()
    assert len(run_scripts(checkout, "all")[1]) == len(GROUPS) + 1


def test_nothing_is_skipped_if_git_cannot_hash_the_files(checkout):
    subprocess.run(["git", "init", "-q", checkout / "nested"], check=True)
    assert run_scripts(checkout, "release") == run_scripts(checkout, "release")


def test_result_is_not_recorded_if_a_file_changes_meanwhile(checkout):
    (checkout / "build/first").write_text("touch edited.py")
    run_scripts(checkout, "first")
    (checkout / "edited.py").unlink()
    assert "first" in run_scripts(checkout, "all")[1]


# Retries --------------------------------------------------------------------------------------------------------------

FAILING_ONCE = """
import contextlib, pathlib, socket, pytest, pytest_timeout
from tests.support.patience import DeadlineExceeded
from tests.support.processes.polling import until

@contextlib.contextmanager
def timing_out_on_exit():
    try:
        yield
    finally:
        raise TimeoutError

def assert_equal():
    assert 1 == 2

def is_first_run():
    return not pathlib.Path("has_run").exists() and not pathlib.Path("has_run").touch()

{mark}
def test_first():
    if is_first_run():
        {failure}

@pytest.mark.real
def test_second():
    {second}
"""


@pytest.mark.parametrize(
    ("mark", "failure", "second", "options", "is_retried"),
    [
        ("@pytest.mark.real", "raise DeadlineExceeded", "pass", "-p xdist -n 1", True),
        ("@pytest.mark.real", "pytest.fail(pytest_timeout.PYTEST_FAILURE_MESSAGE)", "pass", "", True),
        ("@pytest.mark.real", "assert 1 == 2", "pass", "", False),
        ("@pytest.mark.real", "with timing_out_on_exit(): assert 1 == 2", "pass", "", False),
        ("@pytest.mark.real", "until(lambda: False, 'true', 0)", "pass", "", True),
        ("@pytest.mark.real", "until(assert_equal, 'equal', 0)", "pass", "", False),
        ("@pytest.mark.real", "raise DeadlineExceeded", "assert 1 == 2", "", False),
        ("@pytest.mark.real", "raise DeadlineExceeded", "pass", "--exitfirst", False),
        ("", "raise DeadlineExceeded", "pass", "", False),
        ("", "socket.socket(socket.AF_UNIX).connect('absent')", "pass", "", False),
    ],
)
def test_only_timeouts_of_real_processes_are_retried(tmp_path, mark, failure, second, options, is_retried):
    (tmp_path / ".venv").symlink_to(sys.prefix)
    (tmp_path / "pyproject.toml").touch()
    (tmp_path / ".python-version").touch()
    (tmp_path / "test_a.py").write_text(FAILING_ONCE.format(mark=mark, failure=failure, second=second))
    script = f'source "$0"; flaky_report=flaky; run_tests ".venv/bin/python -m pytest {options} test_a.py"'
    command = ["bash", "-euo", "pipefail", "-c", script, ROOT / ".ci/common.sh"]
    plugins = {"PYTEST_PLUGINS": "tests.support.determinism,_hypothesis_pytestplugin", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    environment = os.environ | plugins | {"PYTHONPATH": str(ROOT)}
    result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert "1 failed" in result.stdout or "2 failed" in result.stdout
    assert ("Retrying" in result.stdout, result.returncode == 0, (tmp_path / "flaky").exists()) == (is_retried,) * 3
    assert ("This test connects to" in result.stdout) == ("connect" in failure)
