"""`history` finds the exact seconds of a burst among steady writes."""

from collections import Counter
from random import Random

import pytest

from hashslot.admin.undo.history import find_periods


def draw_counts(random, rate, since_s, until_s):
    return Counter(random.randrange(since_s, until_s) for _ in range(int(rate * (until_s - since_s))))


@pytest.mark.parametrize("rate", [0.05, 2, 100])
def test_steady_writes_are_one_period_and_a_burst_is_one_of_its_own(rate):
    exact = 0
    for seed in range(20):
        random = Random(seed)
        counts = draw_counts(random, rate, 0, 900)
        assert len(find_periods(counts)) == 1
        counts += draw_counts(random, 20 + rate, 400, 412)
        periods = find_periods(counts)
        assert sum(period.writes for period in periods) == counts.total() and len(periods) == 3
        exact += (periods[1].since_s, periods[1].until_s) == (400, 412)
    assert exact >= 18


def test_single_write_after_a_burst_has_its_own_second():
    periods = find_periods({10: 500, 45: 1})
    assert [(period.since_s, period.until_s) for period in periods] == [(10, 11), (45, 46)]
