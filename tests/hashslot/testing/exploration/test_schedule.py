"""The order in which a budget is spent, on simulated time."""

from hashslot.testing.exploration.faults import Fault
from hashslot.testing.exploration.schedule import Candidate, LineFault, Schedule


def build_schedule(*runs, claim=lambda combination: True):
    schedule = Schedule(60, claim)
    schedule.usual_s |= {"quick": 0.1, "slow": 5}
    for test, place, *fault in runs:
        schedule.add(Candidate(test, LineFault(place, "set", *(fault or [Fault.CLOSED])), Fault.CLOSED))
    return schedule


def spend(schedule, remaining_s=60):
    order = []
    while candidate := schedule.choose(remaining_s):
        remaining_s -= schedule.usual_s[candidate.test]
        schedule.record(candidate, schedule.usual_s[candidate.test], has_reached=True)
        order.append((candidate.test, candidate.combination.place))
    return order


def test_each_line_is_tried_by_its_cheapest_test_before_any_is_repeated():
    schedule = build_schedule(("slow", "a"), ("slow", "b"), ("quick", "a"), ("quick", "a"))
    assert spend(schedule) == [("quick", "a"), ("slow", "b"), ("quick", "a"), ("slow", "a")]


def test_new_line_comes_before_a_similar_fault():
    schedule = build_schedule(("slow", "a"), ("slow", "a", Fault.CRASH_BEFORE), ("slow", "b"))
    assert spend(schedule, 11) == [("slow", "a"), ("slow", "b")]


def test_slow_test_has_no_priority_at_a_line_that_a_quick_one_has_reached():
    schedule = build_schedule(("quick", "a"), ("quick", "a", Fault.CRASH_BEFORE), ("slow", "b"))
    schedule.add(Candidate("slow", LineFault("a", "set", Fault.LOST_REPLY), Fault.LOST_REPLY))
    assert spend(schedule) == [("quick", "a"), ("slow", "b"), ("quick", "a"), ("slow", "a")]


def test_combination_of_another_worker_comes_last():
    schedule = build_schedule(("quick", "a"), ("slow", "b"), claim=lambda combination: combination.place != "a")
    assert spend(schedule) == [("slow", "b"), ("quick", "a")]


def test_suspected_hang_waits_until_only_its_time_is_left():
    schedule = build_schedule(("quick", "a"), ("quick", "b"), ("quick", "c"), ("quick", "d"))
    schedule.postponed[schedule.choose(60)] = 16
    assert [schedule.choose(remaining_s).combination.place for remaining_s in (50, 16, 2)] == ["b", "a", "c"]


def test_failed_request_keeps_its_priority_in_a_new_situation_and_while_the_error_is_swallowed():
    schedule = build_schedule()
    schedule.add(Candidate("quick", LineFault("b", "get", Fault.CLOSED), Fault.CLOSED, is_hidden=True))
    for situation in ("raised", "raised", "swallowed", "swallowed"):
        schedule.add(Candidate("quick", LineFault("a", "get", Fault.FAILED_REQUEST), Fault.DOWNTIME, situation=situation))
    order = []
    while candidate := schedule.choose(60):
        schedule.record(candidate, 0.1, has_reached=True, has_passed=candidate.situation != "raised")
        order.append(candidate.situation)
    assert order == ["raised", "swallowed", "swallowed", None, "raised"]
