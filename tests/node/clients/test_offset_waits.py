"""`Deferred` and `ReplyGate`: when a waiting reply is resolved, and with what value."""

from collections.abc import Callable

from hashslot.node.clients.offset_waits import ReplyGate
from hashslot.node.protocol.deferred import Deferred
from tests.support.harness import RecordingIO


def create_wait_reply(gate: ReplyGate, offset: int) -> Callable[[], int]:
    """Return a reply function like WAIT's, which counts the replicas that have reached `offset`."""
    return lambda: gate.count_replicas_at(offset)


def test_deferred_calls_its_listener_once() -> None:
    deferred, received = Deferred(), []
    deferred.when_ready(lambda: received.append(deferred.value))
    assert not deferred.ready and received == []
    deferred.resolve(1)
    deferred.resolve(2)
    assert deferred.ready and received == [1] and deferred.value == 1


def test_listener_added_after_resolution_is_called_immediately() -> None:
    deferred, received = Deferred(), []
    deferred.resolve(None)
    deferred.when_ready(lambda: received.append(deferred.value))
    assert received == [None]


def test_wait_for_a_reached_offset_resolves_immediately() -> None:
    gate = ReplyGate(RecordingIO())
    gate.acknowledge(1, 100)
    answered = gate.wait(100, create_wait_reply(gate, 100), replicas=1)
    assert answered.ready and answered.value == 1 and answered.blocks_client
    assert gate.wait(5, lambda: 0).ready


def test_waits_for_as_many_replicas_as_asked() -> None:
    gate = ReplyGate(RecordingIO())
    waiting = gate.wait(100, create_wait_reply(gate, 100), replicas=2)
    gate.acknowledge(1, 100)
    gate.acknowledge(1, 150)
    gate.acknowledge(2, 99)
    assert not waiting.ready
    gate.acknowledge(2, 100)
    assert waiting.ready and waiting.value == 2


def test_disconnected_replica_does_not_count() -> None:
    gate = ReplyGate(RecordingIO())
    gate.acknowledge(1, 100)
    waiting = gate.wait(100, create_wait_reply(gate, 100), replicas=2)
    gate.remove_replica(1)
    gate.remove_replica(77)
    gate.acknowledge(2, 100)
    assert not waiting.ready
    assert gate.count_replicas_at(100) == 1


def test_wait_resolves_at_its_deadline_with_the_current_count() -> None:
    gate = ReplyGate(RecordingIO())
    waiting = gate.wait(100, create_wait_reply(gate, 100), replicas=3, deadline_ms=5_000)
    gate.acknowledge(1, 100)
    gate.tick(4_999)
    assert not waiting.ready
    gate.tick(5_000)
    assert waiting.ready and waiting.value == 1


def test_wait_without_a_deadline_never_times_out() -> None:
    gate = ReplyGate(RecordingIO())
    waiting = gate.wait(100, create_wait_reply(gate, 100), replicas=1)
    gate.tick(2**62)
    assert not waiting.ready


def test_waits_resolve_by_their_own_offset_in_arrival_order() -> None:
    gate, order = ReplyGate(RecordingIO()), []
    for offset in (300, 100, 200):
        waiting = gate.wait(offset, create_wait_reply(gate, offset), replicas=1)
        waiting.when_ready(lambda offset=offset: order.append(offset))  # type: ignore[misc]
    gate.acknowledge(1, 200)
    assert order == [100, 200]
    gate.acknowledge(1, 300)
    assert order == [100, 200, 300]


def test_fsync_and_replicas_are_both_waited_for() -> None:
    gate = ReplyGate(RecordingIO())
    waiting = gate.wait(100, lambda: [1, gate.count_replicas_at(100)], replicas=1, fsynced=True)
    gate.on_fsync(100)
    assert not waiting.ready
    gate.acknowledge(1, 100)
    assert waiting.ready and waiting.value == [1, 1]


def test_wait_for_fsync_ignores_replica_acknowledgements() -> None:
    gate = ReplyGate(RecordingIO())
    waiting = gate.wait(100, lambda: "OK", fsynced=True)
    gate.acknowledge(1, 1000)
    gate.on_fsync(99)
    assert not waiting.ready
    gate.on_fsync(101)
    assert waiting.value == "OK"
    assert gate.wait(101, lambda: "OK", fsynced=True).ready


def test_an_abandoned_wait_is_never_answered() -> None:
    gate = ReplyGate(RecordingIO())
    asked = []
    gone = gate.wait(100, lambda: asked.append("gone"), replicas=1, deadline_ms=10)
    stays = gate.wait(100, lambda: asked.append("stays"), replicas=1)
    gate.cancel(gone)
    gate.cancel(Deferred())
    gate.tick(1_000)
    gate.acknowledge(1, 100)
    assert asked == ["stays"] and stays.ready and not gone.ready


def test_wait_started_by_a_listener_is_not_lost() -> None:
    gate = ReplyGate(RecordingIO())
    second: list[Deferred] = []
    first = gate.wait(100, lambda: 1, replicas=1)
    first.when_ready(lambda: second.append(gate.wait(200, lambda: 2, replicas=1)))
    gate.acknowledge(1, 100)
    assert first.ready and not second[0].ready
    gate.acknowledge(1, 200)
    assert second[0].value == 2


def test_one_timer_ends_each_wait_at_its_own_deadline() -> None:
    io, now_ms = RecordingIO(), 0
    io.clock = lambda: now_ms
    gate = ReplyGate(io)
    waits = [gate.wait(1, int, replicas=1, deadline_ms=deadline_ms) for deadline_ms in (10, 70_000, 30, None)]
    ended_ms = {}
    while io.timers:
        assert len(io.timers) == 1
        now_ms += io.calls[-1][1]
        io.timers.pop()()
        ended_ms = {index: now_ms for index, wait in enumerate(waits) if wait.ready} | ended_ms
    assert ended_ms == {0: 11, 2: 31, 1: 70_001}
