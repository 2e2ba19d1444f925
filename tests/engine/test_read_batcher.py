"""A node waits for more requests only where many clients take turns."""

from __future__ import annotations

from collections import Counter

import pytest

from hashslot.node.engine.choice import NATIVE

pytestmark = pytest.mark.skipif(not NATIVE, reason="the native engine is not in use")

NOW = 1_700_000_000_000
ROUND_ROBIN = [*range(50)] * 4


def batcher_after_reads(clients: list[int], *, at_once: int):
    """These clients were read one after the other, and at most so many were ready at a time."""
    from hashslot.node.engine.native.core import Crowd

    crowd, last = Crowd(), Counter()
    crowd.is_worth_waiting(at_once, NOW)
    for client in clients:
        last[client] = crowd.read(last[client])
    return crowd


def test_a_few_of_many_clients_wait_for_others() -> None:
    crowd = batcher_after_reads(ROUND_ROBIN, at_once=50)
    assert [crowd.is_worth_waiting(ready, NOW) for ready in (0, 7, 8, 50)] == [True, True, False, False]


@pytest.mark.parametrize(
    ("clients", "at_once"),
    [
        pytest.param([0] * 200, 1, id="one-client"),
        pytest.param([*range(16)] * 20, 16, id="few-clients"),
        pytest.param(ROUND_ROBIN, 4, id="few-callers-that-go-round-a-pool"),
        pytest.param([one for other in ROUND_ROBIN for one in (other, 99)], 50, id="a-quick-client-among-many"),
    ],
)
def test_clients_that_wait_for_the_node_alone_are_served_at_once(clients: list[int], at_once: int) -> None:
    assert not batcher_after_reads(clients, at_once=at_once).is_worth_waiting(1, NOW)


def test_a_crowd_that_has_left_is_not_waited_for() -> None:
    crowd = batcher_after_reads(ROUND_ROBIN, at_once=50)
    assert not crowd.is_worth_waiting(1, NOW + 1000)
    crowd.waited(3)
    assert crowd.is_worth_waiting(1, NOW)
    crowd.waited(0)
    assert not crowd.is_worth_waiting(1, NOW)
