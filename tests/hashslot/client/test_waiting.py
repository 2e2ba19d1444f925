"""Waiting for a condition, on simulated time."""

import asyncio

import pytest

from hashslot.client.waiting import Deadline, poll, wait_until, wait_until_async
from tests.support.fakes.waiting_clock import WaitingClock


@pytest.fixture
def clock(monkeypatch):
    return WaitingClock(monkeypatch)


def test_condition_that_holds_is_returned_without_a_pause_even_after_the_deadline(clock):
    assert wait_until(lambda: "done", 0) == "done" and not clock.pauses


def test_pauses_grow_to_the_interval_and_end_with_the_deadline(clock):
    assert wait_until(lambda: 0, 10, interval_s=1) is None
    assert clock.pauses == sorted(clock.pauses) and clock.pauses[0] < clock.pauses[-1] == 1 and 10 <= clock.now_s < 11


def test_condition_is_checked_after_the_last_pause(clock):
    assert wait_until(lambda: clock.now_s >= 10, 10, interval_s=1)


def test_progress_extends_the_deadline_until_it_stops(clock):
    deadline = Deadline(5)
    for _ in poll(deadline, interval_s=1):
        if clock.now_s < 100:
            deadline.extend()
    assert 104 <= deadline.waited_s <= 106 and deadline.has_passed


@pytest.mark.parametrize(("rounds", "limit_s", "has_held"), [(3, 60, True), (3, 0, False), (1, 0, True)])
@pytest.mark.parametrize("is_coroutine", [False, True])
def test_asyncio_wait_takes_either_kind_of_condition(rounds, limit_s, has_held, is_coroutine):
    results = [True, *[False] * (rounds - 1)]

    async def pop():
        return results.pop()

    assert asyncio.run(wait_until_async(pop if is_coroutine else results.pop, limit_s, 0.001)) is has_held
