"""Subprocesses run the copy of hashslot that started them, whatever is in the working directory."""

import json
import subprocess

import pytest

from hashslot import Server, simulate
from hashslot.node.base import subprocesses
from hashslot.node.base.subprocesses import IMPORT_ROOT, build_hashslot_command, build_python_command
from hashslot.node.native.choice import NATIVE
from tests.support.sources import sources

pytestmark = pytest.mark.real


@pytest.fixture
def project(tmp_path, monkeypatch):
    """A working directory with modules named like standard ones, and another `hashslot`. None of them can be imported."""
    (tmp_path / "hashslot").mkdir()
    for name in ("queue.py", "random.py", "logging.py", "hashslot/__init__.py"):
        (tmp_path / name).write_text(f"raise SystemExit('{name} was imported from the working directory')\n")
    monkeypatch.chdir(tmp_path)
    return tmp_path


def test_fixtures_start_beside_modules_with_standard_names(project):
    with Server() as server, server.get_client() as client:
        assert client.info("server")["engine"].startswith("native" if NATIVE else "python")


def test_lab_starts_beside_modules_with_standard_names(project):
    command, environment = build_hashslot_command(["lab", "--json", "--nodes", "3", "--port", "0"])
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE) as lab:
        try:
            assert len(json.loads(lab.stdout.readline())["nodes"]) == 3
        finally:
            lab.terminate()
            lab.stdout.read()


def test_simulator_workers_start_beside_modules_with_standard_names(project):
    assert len(simulate.run("failover", seeds=2, jobs=2).runs) == 2


def test_scenario_in_a_worker_imports_from_the_working_directory(tmp_path, monkeypatch):
    (tmp_path / "scenario_constants.py").write_text("ANSWER = 42\n")
    (tmp_path / "scenario.py").write_text(
        "from scenario_constants import ANSWER\n\ndef scenario():\n    return {'n': ANSWER}\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.chdir(tmp_path)
    report = simulate.run(str(tmp_path / "scenario.py"), seeds=2, jobs=2)
    assert [run.figures["n"] for run in report.runs] == [42, 42]


def test_subprocesses_inherit_pythonpath(monkeypatch):
    for given, found in (("/a:/b", [IMPORT_ROOT, "/a", "/b"]), ("", [IMPORT_ROOT])):
        monkeypatch.setenv("PYTHONPATH", given)
        assert build_hashslot_command([])[1]["PYTHONPATH"].split(":") == found


def test_site_packages_do_not_come_before_the_standard_library(monkeypatch):
    monkeypatch.delenv("PYTHONPATH", raising=False)
    monkeypatch.setattr(subprocesses.site, "getsitepackages", lambda: [IMPORT_ROOT])
    assert build_hashslot_command([])[1]["PYTHONPATH"] == ""
    assert build_python_command(["-S", "-c", ""])[1]["PYTHONPATH"] == IMPORT_ROOT


def test_only_one_module_builds_a_python_command_line():
    lines = [(source.name, line.strip()) for source in sources() for line in source.text.splitlines()]
    uses = {name for name, line in lines if "sys.executable" in line and line != "executable=sys.executable,"}
    assert uses == {subprocesses.__name__}
