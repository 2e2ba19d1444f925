"""Outages and phases, found in logs with known contents."""

import pytest

from hashslot.experiments.phases import TimeSpan, divide_run, find_outages
from tests.hashslot.experiments.observations import GROUPS, make_load, request


def list_outages(records):
    return [(round(span.start_s, 2), round(span.end_s, 2)) for span in find_outages(records, GROUPS)]


@pytest.mark.parametrize(
    ("load", "outages"),
    [
        ({}, []),
        ({"interval_s": 2}, []),
        ({"paused": (3, 3.05)}, []),
        ({"paused": (3, 3.2)}, [(3, 3.2)]),
        ({"dead": (3, 6)}, [(3, 6)]),
        ({"paused": (1, 1.5), "dead": (3, 6)}, [(1, 1.5), (3, 6)]),
        ({"dead": (8, 99)}, [(8, 10.99)]),
        ({"dead": (0, 1), "interval_s": 5}, [(0, 1)]),
    ],
)
def test_outage_is_a_time_in_which_requests_wait_and_none_is_served(load, outages):
    assert list_outages(make_load(**load)) == outages


def test_served_reads_do_not_hide_an_outage_of_writes():
    reads = [request(tick / 100, is_read=True) for tick in range(1000)]
    assert list_outages(make_load(dead=(3, 6)) + reads) == [(3, 6)]


def test_slow_node_has_an_outage_only_until_its_first_reply():
    assert list_outages([request(tick / 100, 0.3) for tick in range(1000)]) == [(0, 0.3)]


def test_requests_that_a_cluster_rejects_are_no_outage():
    assert list_outages([request(tick / 100, is_served=False, node=None) for tick in range(1000)]) == []


@pytest.mark.parametrize(
    ("events", "outages", "failures_s", "ends"),
    [
        ([], [], [], {}),
        ([(3, 4)], [], [], {"before": 2.98, "during": 4.5, "after": 10}),
        ([(3, 3)], [(3, 6)], [], {"before": 2.98, "during": 6.5, "after": 10}),
        ([(3, 3)], [(8, 8.2)], [], {"before": 2.98, "during": 3.5, "after": 10}),
        ([(3, 3)], [(5, 7)], [5, 6], {"before": 2.98, "during": 7.5, "after": 10}),
        ([(3, 3)], [(3, 11)], [], {"before": 2.98, "during": 10}),
        ([(0, 1), (5, 6)], [], [5.5], {"during": 1.5, "after": 4.98, "during2": 6.5, "after2": 10}),
        ([(1, 8), (2, 3)], [], [], {"before": 0.98, "during": 1.98, "during2": 8.5, "after2": 10}),
    ],
)
def test_phase_of_an_event_lasts_until_its_effects_have_ended(events, outages, failures_s, ends):
    phases = divide_run(
        TimeSpan(0, 10), [TimeSpan(*each) for each in events], [TimeSpan(*each) for each in outages], failures_s, 0.5
    )
    assert {phase.name: round(phase.end_s, 2) for phase in phases} == ends
    assert [phase.start_s for phase in phases[1:]] == [phase.end_s for phase in phases[:-1]]
