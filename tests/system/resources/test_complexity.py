"""No command's instructions grow faster with the data than it declares, or at all with clients that it does not concern."""

import os
import re
from pathlib import Path

import pytest

from tests.support.generators.command_rows import CORE_ROWS, MODULE_ROWS
from tests.support.generators.row_format import Row
from tests.support.processes.command_work import write_work
from tests.support.processes.instruction_counts import count_instructions

SIZES = [int(size) for size in os.environ.get("HASHSLOT_GROWTH_SIZES", "1000 100000").split()]
"""The elements per value for the rows whose cost must not grow: a small and a large size."""

GROWING_SIZES = [SIZES[0] * 3 // 5, SIZES[-1] // 25]
"""The same for the other rows, which valgrind would take many minutes to run at the full size."""

FACTOR, MORE = 2, 30_000
"""A step may cost this many times as much, plus this many instructions, because trees get deeper and memory is moved.

This covers the logarithms in a complexity. A cost of less than one instruction per element goes unnoticed.
"""

PER_REPLY_BYTE = 5
"""The instructions that may copy each byte of a reply. As in Redis, the complexity of GET does not count them."""

CROWD_SIZES = [int(size) for size in os.environ.get("HASHSLOT_CROWD_SIZES", "20 800").split()]
"""The number of clients of each kind, and of users, scripts and other objects: a small and a large size."""

KNOWN = {"native": set[str](), "python": {"hrandfield", "spop"}}
"""On the Python engine, these rebuild the member list of a large hash or set after it has changed."""

SIZED_ROWS = [row for row in (CORE_ROWS | MODULE_ROWS).values() if row.is_sized]


def find_declared_degree(row: Row) -> int:
    """Return the power of the size with which the row's cost may grow, by the `complexity` of its commands."""
    complexities = " ".join(command.complexity for command in row.commands)
    without_logarithms = re.sub(r"log ?(\(\w\)|\w)", "", complexities)
    formulas = re.findall(r"O\(((?:[^()]|\([^()]*\))*)\)(?: per (\w+))?", without_logarithms)
    products = [f"{product} {unit}" for formula, unit in formulas for product in re.split(r"[+-]", formula)]
    return max((sum(name in row.growing for name in re.findall(r"\w+", product)) for product in products), default=0)


def find_excessive_growth(engine: str, rows: list[Row], sizes: list[int], directory: Path) -> str:
    """Return a line for each of `rows` whose cost grows too fast from the first to the second of `sizes`."""
    write_work(directory, rows, sizes)
    reply_sizes, counts = count_instructions(engine, directory, "command_work", directory)
    lines = []
    for row, reply_size in zip(rows, reply_sizes, strict=True):
        small, large = next(counts), next(counts)
        print(f"{row.text}: {small} {large}")
        degree = find_declared_degree(row)
        limit = FACTOR * small * (sizes[1] / sizes[0]) ** degree + MORE + PER_REPLY_BYTE * reply_size
        if large > limit and not any(command.name in KNOWN[engine] for command in row.commands):
            lines.append(f"{row.text}: {small:,} instructions at size {sizes[0]:,}, and {large:,} at {sizes[1]:,}")
    assert not list(counts)
    return "\n".join(lines)


def test_each_row_that_may_grow_has_a_command_that_declares_it() -> None:
    assert [row.text for row in SIZED_ROWS if row.growing and not find_declared_degree(row)] == []


@pytest.mark.real
@pytest.mark.parametrize("engine", ["native", "python"])
def test_cost_of_a_small_result_does_not_grow_with_the_data(engine: str, tmp_path: Path) -> None:
    rows = [row for row in SIZED_ROWS if not row.growing]
    assert not (excess := find_excessive_growth(engine, rows, SIZES, tmp_path)), excess


@pytest.mark.real
def test_cost_of_a_whole_value_grows_no_faster_than_declared(tmp_path: Path) -> None:
    rows = [row for row in SIZED_ROWS if row.growing]
    assert not (excess := find_excessive_growth("native", rows, GROWING_SIZES, tmp_path)), excess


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
