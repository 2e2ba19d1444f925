"""No application mix takes many more instructions than it did, so one idiomatic line cannot cost a factor unnoticed."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.processes.instruction_counts import count_instructions
from tests.support.processes.mix_work import STEPS

THOUSANDS_PER_STEP = {}
"""The usual count of each mix on the native engine, with a replica. The test prints the current ones."""

TOLERANCE = 1.5
"""This covers other compilers and Python versions."""


@pytest.mark.real
def test_mixes_stay_within_their_instruction_budgets(tmp_path: Path) -> None:
    names, counts = count_instructions("native", tmp_path, "mix_work")
    thousands = {name: max(next(counts), next(counts)) / STEPS / 1000 for name in names}
    print(*(f'"{name}": {count:.1f},' for name, count in thousands.items()), sep="\n")
    assert thousands.keys() == THOUSANDS_PER_STEP.keys() and not list(counts)
    assert not {name: count for name, count in thousands.items() if count > TOLERANCE * THOUSANDS_PER_STEP[name]}
    assert not {name: count for name, count in thousands.items() if count < THOUSANDS_PER_STEP[name] / TOLERANCE}, (
        "these have become cheaper: lower their budgets"
    )
