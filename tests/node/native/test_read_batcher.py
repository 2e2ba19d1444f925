"""A node waits to batch requests only while many clients are taking turns."""

from collections import Counter

import pytest

from hashslot.node.native.choice import NATIVE

pytestmark = pytest.mark.skipif(not NATIVE, reason="the native engine is not in use")

NOW = 1_700_000_000_000
ROUND_ROBIN = [*range(50)] * 4


def batcher_after_reads(clients: list[int], *, at_once: int):
    """Return a batcher that has seen reads from `clients` in order, with at most `at_once` ready at a time."""
    from hashslot.node.native.core import ReadBatcher

    batcher, last = ReadBatcher(), Counter()
    batcher.should_wait(at_once, NOW)
    for client in clients:
        last[client] = batcher.record_read(last[client])
    return batcher


def test_waits_if_few_of_many_clients_are_ready() -> None:
    batcher = batcher_after_reads(ROUND_ROBIN, at_once=50)
    assert [batcher.should_wait(ready, NOW) for ready in (0, 7, 8, 50)] == [True, True, False, False]


@pytest.mark.parametrize(
    ("clients", "at_once"),
    [
        pytest.param([0] * 200, 1, id="one-client"),
        pytest.param([*range(16)] * 20, 16, id="few-clients"),
        pytest.param(ROUND_ROBIN, 4, id="few-callers-that-go-round-a-pool"),
        pytest.param([one for other in ROUND_ROBIN for one in (other, 99)], 50, id="a-quick-client-among-many"),
    ],
)
def test_does_not_wait_if_clients_are_not_taking_turns(clients: list[int], at_once: int) -> None:
    assert not batcher_after_reads(clients, at_once=at_once).should_wait(1, NOW)


def test_stops_waiting_when_the_clients_have_left() -> None:
    batcher = batcher_after_reads(ROUND_ROBIN, at_once=50)
    assert not batcher.should_wait(1, NOW + 1000)
    batcher.record_wait(3)
    assert batcher.should_wait(1, NOW)
    batcher.record_wait(0)
    assert not batcher.should_wait(1, NOW)


@pytest.mark.parametrize(("burst", "poller_waits"), [(1, False), (10, False), (20, True)])
def test_poller_takes_over_the_waiting_only_after_many_close_requests(burst: int, poller_waits: bool) -> None:
    from hashslot.node.native.core import RequestPace

    pace = RequestPace()
    for request in range(30 * burst):
        pace.record_requests(NOW + 1000 * (request // burst))
    assert pace.poller_waits == poller_waits


@pytest.mark.parametrize(("events_per_request", "poller_waits"), [(1, True), (5, False)])
def test_poller_gives_the_waiting_back_if_most_events_are_the_loops(events_per_request: int, poller_waits: bool) -> None:
    from hashslot.node.native.core import RequestPace

    pace = RequestPace()
    while not pace.poller_waits:
        pace.record_requests(NOW)
    for second in range(1, 100):
        pace.record_requests(NOW + 1000 * second)
        for _ in range(events_per_request):
            if pace.poller_waits:
                pace.record_loop_event()
    assert pace.poller_waits == poller_waits


def list_commit_waits(count: int, *, gap_ns: int, missing: int, duration_ns: int = 300_000) -> list[int]:
    """Return the waits before `count` commits, of whose four awaited writers `missing` never return."""
    from hashslot.node.native.core import CommitBatcher

    batcher, waits = CommitBatcher(), []
    for _ in range(count):
        batcher.record_commit(0, duration_ns)
        waits.append(batcher.choose_wait_ns(duration_ns + gap_ns))
        if waits[-1]:
            batcher.record_wait(4, missing)
    return waits


def test_commit_waits_for_returning_writers_as_long_as_an_fsync_takes_but_at_most_a_millisecond() -> None:
    assert list_commit_waits(50, gap_ns=100_000, missing=2) == [300_000] * 50
    assert list_commit_waits(2, gap_ns=100_000, missing=0, duration_ns=4_000_000) == [1_000_000] * 2


def test_commit_does_not_wait_after_a_pause() -> None:
    assert not any(list_commit_waits(50, gap_ns=2_000_000, missing=0))


def test_commit_rarely_waits_for_writers_that_do_not_return() -> None:
    waits = list_commit_waits(2000, gap_ns=100_000, missing=3)
    assert any(waits[-300:]) and sum(map(bool, waits)) < 20
