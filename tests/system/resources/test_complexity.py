"""No command takes more instructions on more data, or beside more clients, unless it concerns all of them."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.support.processes.command_work import write_setup
from tests.support.processes.instruction_counts import count_instructions

SIZES = [int(size) for size in os.environ.get("HASHSLOT_GROWTH_SIZES", "5000 100000").split()]
"""The number of keys, and of elements in one value of each type: a small and a large size."""

FACTOR, MORE = 2, 30_000
"""A request may cost this many times as much, plus this many instructions, because trees get deeper and memory is moved.

A cost of less than one instruction per element goes unnoticed.
"""

CROWD_SIZES = [int(size) for size in os.environ.get("HASHSLOT_CROWD_SIZES", "20 800").split()]
"""The number of clients of each kind, and of users, scripts and other objects: a small and a large size."""

KNOWN = {"native": set[str](), "python": {"HRANDFIELD", "SPOP"}}
"""On the Python engine, these rebuild the member list of a large hash or set after it has changed."""


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory of the measured process, with the requests that create its data."""
    path = tmp_path_factory.mktemp("complexity")
    write_setup(path, SIZES)
    return path


@pytest.mark.real
@pytest.mark.parametrize("mode", ["standalone", "cluster"])
@pytest.mark.parametrize("engine", ["native", "python"])
def test_cost_does_not_grow_with_the_clients_that_are_not_involved(engine: str, mode: str, tmp_path: Path) -> None:
    replies, counts = count_instructions(engine, tmp_path, "crowd_work", mode, *CROWD_SIZES)
    small, large = ({name: next(counts) for name in replies} for _ in CROWD_SIZES)
    print(*(f"{name}: {small[name]} {large[name]}" for name in replies), sep="\n")
    assert len(replies) > 30 and not list(counts)
    assert not {name: texts for name, texts in replies.items() if any("\r\n-" in f"\r\n{text}" for text in texts)}
    assert int(replies["INFO clients"][-1].partition("blocked_clients:")[2].split()[0]) > 6 * CROWD_SIZES[-1]
    grown = {name: (small[name], large[name]) for name in replies if large[name] > FACTOR * small[name]}
    assert not grown, f"instructions with crowds of {CROWD_SIZES}: {grown}"


@pytest.mark.real
@pytest.mark.parametrize("engine", ["native", "python"])
def test_command_cost_does_not_grow_with_the_data(engine: str, directory: Path) -> None:
    by_name, counts = count_instructions(engine, directory, "command_work", directory, *SIZES)
    found = {name: ([next(counts) for _ in SIZES], replies) for name, replies in by_name.items()}
    assert len(found) > 200 and not list(counts)
    failed = {name: replies for name, (_, replies) in found.items() if replies[-1][:1] in ("", "-")}
    assert not failed
    grown = {
        name: costs
        for name, (costs, _) in found.items()
        if costs[-1] > FACTOR * costs[0] + MORE and name not in KNOWN[engine]
    }
    assert not grown, f"instructions with {SIZES} elements: {grown}"
