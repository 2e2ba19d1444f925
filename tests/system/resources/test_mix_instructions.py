"""No application mix takes many more instructions than it did, so one idiomatic line cannot cost a factor unnoticed."""

from pathlib import Path

import pytest

from tests.support.processes.instruction_counts import count_instructions
from tests.support.processes.mix_work import STEPS

THOUSANDS_PER_STEP = {
    "cache": 8.7,
    "cache-16k": 123.7,
    "client-cache": 15.9,
    "session": 20.2,
    "metrics": 21.4,
    "multi-counter": 9.4,
    "watch": 16.4,
    "sliding-window": 20.9,
    "lock": 19.6,
    "lua-bucket": 39.3,
    "lua-loop": 127.8,
    "lua-cjson": 51.0,
    "lua-cmsgpack": 35.4,
    "function": 17.7,
    "queue": 21.4,
    "delayed-jobs": 17.9,
    "stream-group": 52.9,
    "leaderboard": 25.5,
    "feed": 13.9,
    "tags": 104.7,
    "geo": 61.4,
    "visitors": 23.9,
    "weekly-visitors": 128.2,
    "merge-visitors": 124.5,
    "scan": 43.9,
}
"""The usual count of each mix on the native engine, without or with a replica, whichever is higher. The test prints
the current ones.
"""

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
