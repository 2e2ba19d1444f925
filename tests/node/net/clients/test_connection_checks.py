"""Which connections get a periodic check, and when."""

from collections import Counter

from hashslot.node.net.clients.connection_checks import CHECKS_PER_STEP, ROUND_MS
from tests.support.engines.connections import ClientConnection, ServedNode


def tick(served: ServedNode, elapsed_ms: int) -> None:
    served.harness.advance(elapsed_ms)
    served.now_ms = served.node.now_ms
    served.checker.tick(served.now_ms)
    while served.harness.io.timers:
        served.harness.io.timers.pop()()


def test_crowd_is_checked_once_per_round_and_only_after_activity(monkeypatch) -> None:
    served = ServedNode(native=False)
    wires = [served.connect() for _ in range(3 * CHECKS_PER_STEP)]
    checked = Counter()
    monkeypatch.setattr(type(wires[0].connection), "tick", lambda connection: checked.update([connection]))
    for expected, elapsed_ms in (1, 100), (1, 100), (2, ROUND_MS - 100):
        for wire in wires:
            wire.execute("PING")
        tick(served, elapsed_ms)
        assert checked == {wire.connection: expected for wire in wires}
    for wire in wires:
        wire.execute("PING")
    tick(served, 100)
    assert set(checked.values()) == {2}
    tick(served, 100)
    assert set(checked.values()) == {3}, "they have fallen silent"
    checked.clear()
    wires[7].execute("PING")
    tick(served, 100)
    tick(served, ROUND_MS)
    assert checked == {wires[7].connection: 1}


def test_timeout_that_is_set_later_closes_the_clients_that_are_already_idle() -> None:
    served = ServedNode(native=False)
    idle, active, subscribed = wires = [served.connect() for _ in range(3)]
    subscribed.execute("SUBSCRIBE c")

    def list_closed() -> list[ClientConnection]:
        return [wire for wire in wires if wire.connection.client.closing]

    tick(served, 100)
    tick(served, 5000)
    active.execute("CONFIG SET timeout 2")
    tick(served, 100)
    assert list_closed() == [idle]
    tick(served, 2000)
    assert list_closed() == [idle]
    tick(served, 1)
    assert list_closed() == [idle, active]
