"""A file of accepted findings that version 0.5.0 wrote still accepts those findings, and no others.

That version wrote `accepted.txt` with `pytest --hashslot-explore-update` in `of_0_5_0/exploration`, and then passed with it.
"""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.real

STORED = Path(__file__).with_name("of_0_5_0") / "exploration"
ENTRIES = (STORED / "accepted.txt").read_text(encoding="utf-8").splitlines()[1:]
ALL_OCCURRED = f"Accepted findings in accepted.txt: {len(ENTRIES)} occurred, 0 gone, and 0 not fully checked."


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.delenv("PYTEST_ADDOPTS", raising=False)  # CI's options need plugins that the project turns off.
    project = shutil.copytree(STORED, tmp_path / "project")
    (project / "tests.py.txt").rename(project / "tests.py")
    return project


def explore(project, *options, status=0):
    """Run pytest in `project`, and return the lines of its output."""
    command = [sys.executable, "-X", "utf8", "-m", "pytest", *options]
    result = subprocess.run(command, cwd=project, capture_output=True, encoding="utf-8", timeout=280, check=False)
    print(result.stdout, result.stderr)
    assert result.returncode == status
    return result.stdout.splitlines()


def edit(path, old, new):
    path.write_text(path.read_text(encoding="utf-8").replace(old, new), encoding="utf-8")


def test_every_finding_occurs_and_is_accepted(project):
    assert ALL_OCCURRED in explore(project)


def test_findings_of_other_statements_and_prefixes_are_not_accepted(project):
    edit(project / "shop.py", "def pay(client):\n", "def pay(client):\n    client.decr('balance')\n")
    edit(project / "shop.py", "def order(client):\n", "def order(client):\n    client.incr('sold')\n")
    edit(project / "tests.py", "views:", "likes:")
    for name in ("shop.py", "tests.py"):
        edit(project / name, "cart:", "basket:")
    lines = explore(project, "--hashslot-explore-faults=lost-reply", status=1)
    assert [line.removeprefix("Not accepted: ") for line in lines if line.startswith("Not accepted: ")] == [
        "shop.py::order | double write | INCRBY | client.incr('sold')",
        "shop.py::pay | double write | DECRBY | client.decr('balance')",
        "shop.py::remove_cart | KeyError after lost-reply | DEL | pipe.delete('basket:ann')",
        "unknown | double write | INCR | key likes:home",
    ]


def test_update_replaces_each_wide_entry_with_an_exact_one(project):
    explore(project, "--hashslot-explore-update")
    lines = explore(project)
    assert ALL_OCCURRED in lines
    assert [line for line in lines if line.startswith("Covers ")] == []
