"""The estimate of what a session has left out."""

from hashslot.testing.exploration.faults import Fault
from hashslot.testing.exploration.pytest_plugin.pytest_shortfall import FaultCosts, RunTally, describe_shortfall
from hashslot.testing.exploration.schedule import LineFault


def test_many_quick_runs_do_not_lower_the_estimate_for_a_slow_fault():
    costs = FaultCosts()
    for _ in range(100):
        costs.record(LineFault("shop.py:1", "get", Fault.CLOSED), 0)
    costs.record(LineFault("shop.py:1", "get", Fault.LATE_REPLY), 4)
    assert costs.estimate_s([LineFault("shop.py:2", "set", Fault.LATE_REPLY)] * 3) == 12
    assert costs.estimate_s([LineFault("shop.py:2", "set", Fault.LOST_REPLY)]) == 2


def test_share_is_rounded_down_and_the_slowest_worker_decides_the_time():
    tallies = [RunTally(tried=999, planned=1000, total_s=590), RunTally(tried=1000, planned=1000, total_s=10)]
    line = describe_shortfall(tallies, tests_counted=5, tests_collected=5, processes=2)
    assert line.endswith("it tried 1,999 of 2,000 runs (99 %). All would take about 10min.")


def test_tests_that_have_not_run_are_assumed_to_be_like_the_others():
    line = describe_shortfall([RunTally(tried=7, planned=7, total_s=4)], tests_counted=1, tests_collected=10, processes=2)
    assert line.endswith("it tried 7 of 70 runs (10 %), judging by 1 of 10 tests. All would take about 20s.")
