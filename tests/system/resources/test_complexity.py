"""No command takes more instructions on more data, unless it has to traverse all of it."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.processes.command_work import write_setup
from tests.support.processes.instruction_counts import take_counts, valgrind_command
from tests.support.tools import ROOT

SIZES = [int(size) for size in os.environ.get("HASHSLOT_GROWTH_SIZES", "5000 100000").split()]
"""The number of keys, and of elements in one value of each type: a small and a large size."""

FACTOR, MORE = 2, 30_000
"""A request may cost this many times as much, plus this many instructions, because trees get deeper and memory is moved.

A cost of less than one instruction per element goes unnoticed.
"""


KNOWN = {"native": set[str](), "python": {"HRANDFIELD", "SPOP"}}
"""On the Python engine, these rebuild the member list of a large hash or set after it has changed."""


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory of the measured process, with the requests that create its data."""
    path = tmp_path_factory.mktemp("complexity")
    write_setup(path, SIZES)
    return path


@pytest.mark.real
@pytest.mark.parametrize("engine", ["native", "python"])
def test_command_cost_does_not_grow_with_the_data(engine: str, directory: Path) -> None:
    if shutil.which("valgrind") is None:
        text = "valgrind is missing: apt-get install valgrind"
        pytest.fail(text) if os.environ.get("CI") else pytest.skip(text)
    program = [sys.executable, "-m", "tests.support.processes.command_work", str(directory), *map(str, SIZES)]
    environment = {**os.environ, "HASHSLOT_NATIVE": str(int(engine == "native")), "PYTHONHASHSEED": "1"}
    output = subprocess.run(
        valgrind_command(program, directory), cwd=ROOT, env=environment, check=True, stdout=subprocess.PIPE, text=True
    ).stdout
    counts = iter(take_counts(directory))
    found = {name: ([next(counts) for _ in SIZES], replies) for name, replies in json.loads(output).items()}
    assert len(found) > 200 and not list(counts)
    failed = {name: replies for name, (_, replies) in found.items() if replies[-1][:1] in ("", "-")}
    assert not failed
    grown = {
        name: costs
        for name, (costs, _) in found.items()
        if costs[-1] > FACTOR * costs[0] + MORE and name not in KNOWN[engine]
    }
    assert not grown, f"instructions with {SIZES} elements: {grown}"
