"""Queues of waiters give the same replies, in the same order, as trying every waiter after every change."""

import random
from typing import Any
from unittest.mock import Mock

import pytest

from hashslot.node.assembly import node as node_module
from hashslot.node.clients.blocking import BlockedClients
from hashslot.node.clients.offset_waits import ReplyGate
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.resp import encode2
from tests.support.engines.connections import ServedNode
from tests.support.harness import Harness, RecordingIO
from tests.support.seeds import FUZZ_SEED

WAITS = [
    "BLPOP K K T",
    "BRPOP K T",
    "BLMOVE K K LEFT RIGHT T",
    "BLMPOP T 2 K K LEFT COUNT 2",
    "BZPOPMIN K K T",
    "XREAD BLOCK M STREAMS K $",
    "XREAD BLOCK M STREAMS K K $ 9999999999999",
    "XREADGROUP GROUP G C COUNT 1 BLOCK M STREAMS K >",
    "XREADGROUP NOACK BLOCK M GROUP G C STREAMS K K > >",
    "XREADGROUP GROUP G C COUNT 1 CLAIM 30 BLOCK M STREAMS K >",
    "XREADGROUP GROUP G C COUNT 1 BLOCK 0 STREAMS s >",
    "XREADGROUP GROUP G C COUNT 1 BLOCK 0 STREAMS s >",
]
CHANGES = [
    "RPUSH K x",
    "RPUSH K x y z",
    "ZADD K 1 a 2 b",
    "XADD K * f v",
    "XADD s * f v",
    "XADD s * f v",
    "DEL K",
    "PEXPIRE K 5",
    "XGROUP CREATE K G $ MKSTREAM",
    "XGROUP CREATE s G $ MKSTREAM",
    "XGROUP CREATE s G 0 MKSTREAM",
    "XGROUP DESTROY K G",
    "XGROUP SETID K G 0",
    "XGROUP DELCONSUMER K G C",
    "XGROUP CREATECONSUMER K G C",
    "XTRIM K MAXLEN 1",
    "RENAME K K",
    "SWAPDB 0 1",
    "XINFO CONSUMERS K G",
    "XINFO STREAM K FULL",
    "CLIENT UNBLOCK I",
    "ACL SETUSER worker A",
]
CHOICES = {
    "K": ["a", "b", "s"],
    "G": ["g", "h"],
    "C": ["c1", "c2", "c3", "c4", "c5", "c6"],
    "T": ["0", "0.02", "0.1"],
    "M": ["0", "0", "50"],
    "I": list(map(str, range(2, 30))),
    "A": ["+@all", "-@stream"],
}


class TriesEveryWaiter(BlockedClients):
    """The reference."""

    def visit_ready_waiters(self, serve: Any) -> None:
        while self.ready_keys:
            key = self.ready_keys.popleft()
            for waiter in self.list_requests():
                if key in waiter.keys and self.is_blocked(waiter.client):
                    serve(waiter, key)
            self.replaced_keys.discard(key)


def play(seed: int) -> list[tuple[int, bytes]]:
    """Run random requests of 30 clients, and return each reply with its client's ID."""
    rng, redis = random.Random(seed), Harness()
    node, log = redis.node, list[tuple[int, bytes]]()
    redis.run("ACL", "SETUSER", "worker", "on", "nopass", "~*", "+@all")
    workers = [redis.connect() for _ in range(30)]

    def run(client: Any, text: str) -> None:
        reply = node.run(client, [rng.choice(CHOICES.get(token, [token])).encode() for token in text.split()])
        if isinstance(reply, Deferred):
            reply.when_ready(lambda: log.append((client.id, encode2(reply.value))))
        else:
            log.append((client.id, encode2(reply)))

    for worker in workers[::4]:
        run(worker, "AUTH worker x")
    for _ in range(600):
        for worker in rng.sample(workers, 2):
            if not node.blocking.is_blocked(worker):
                run(worker, rng.choice(WAITS))
        for text in ["MULTI", *rng.choices(CHANGES, k=3), "EXEC"] if rng.random() < 0.2 else [rng.choice(CHANGES)]:
            run(redis.client, text)
        waiting, logged = node.blocking.list_requests(), len(log)
        redis.advance(rng.randrange(8))
        late = [each.client.id for each in waiting if (each.deadline_ms or 1 << 62) <= node.timeout_clock.read_ms()]
        assert set(late) <= {client_id for client_id, _ in log[logged:]}
        timed_out = [client_id for client_id, reply in log[logged:] if reply in (b"*-1\r\n", b"$-1\r\n")]
        assert timed_out == [client_id for client_id in late if client_id in timed_out]
        waiting = node.blocking.list_requests()
        assert node.blocking.timeout_count == sum(each.deadline_ms is not None for each in waiting)
        assert node.blocking.key_count == len({key for each in waiting for key in each.keys})
        assert node.blocking.deletable_key_count == len({key for each in waiting if not each.kind for key in each.keys})
    return log


@pytest.mark.parametrize("offset", range(8))
def test_blocked_clients_are_served_as_if_each_were_tried(offset: int, monkeypatch: pytest.MonkeyPatch) -> None:
    replies = play(FUZZ_SEED + offset)
    monkeypatch.setattr(node_module, "BlockedClients", TriesEveryWaiter)
    assert replies == play(FUZZ_SEED + offset)


def test_short_timeouts_leave_no_timers_behind_while_another_client_waits() -> None:
    redis = Harness()
    redis.node.run(redis.connect(), [b"BLPOP", b"a", b"600"])
    for _ in range(10):
        redis.run("BLPOP", "b", 0.001)
        redis.advance(2)
    assert sum(call[0] == "call_later" and call[1] > 1000 for call in redis.io.calls) == 1


def test_offset_waits_end_in_their_order_once_they_are_satisfied_or_late() -> None:
    rng, gate = random.Random(FUZZ_SEED), ReplyGate(RecordingIO())
    waiting: dict[Deferred, dict[str, Any]] = {}
    ended: list[Deferred] = []

    def is_satisfied(offset: int, replicas: int, fsynced: bool, on_disk: bool, deadline_ms: int | None) -> bool:
        return gate.count_replicas_at(offset, on_disk=on_disk) >= replicas and (not fsynced or gate.fsynced_offset >= offset)

    for now in range(3000):
        choice, offset = rng.randrange(8), now + rng.randrange(-20, 20)
        if choice < 3:
            wait = {"offset": offset, "replicas": rng.randrange(-1, 5), "deadline_ms": rng.choice([None, offset + 30])}
            wait |= {"fsynced": rng.random() < 0.3, "on_disk": rng.random() < 0.3}
            deferred = gate.wait(reply=int, **wait)
            waiting[deferred] = wait
            deferred.when_ready(lambda deferred=deferred: ended.append(deferred))
        elif choice < 5:
            gate.acknowledge(rng.randrange(3), offset, rng.choice([None, offset - 5]))
        elif choice == 5:
            gate.on_fsync(offset)
        elif choice == 6:
            gate.tick(now)
        elif waiting:
            deferred = rng.choice(list(waiting))
            assert gate.cancel(deferred) and not gate.cancel(deferred) and waiting.pop(deferred)
        late = [each for each, wait in waiting.items() if choice == 6 and wait["deadline_ms"] and wait["deadline_ms"] <= now]
        assert ended == (late or [each for each, wait in waiting.items() if is_satisfied(**wait)])
        while ended:
            del waiting[ended.pop()]
        assert gate.has_waiters == bool(waiting)


@pytest.mark.parametrize("native", [True, False])
def test_consumers_that_an_entry_has_skipped_are_reported_as_just_seen(native: bool) -> None:
    served = ServedNode(native=native)
    admin, *workers = [served.connect() for _ in range(5)]
    admin.execute("XGROUP CREATE s g $ MKSTREAM")
    for number, worker in enumerate(workers):
        worker.execute(f"XREADGROUP GROUP g c{number} BLOCK 0 STREAMS s >")
    served.now_ms += 5000
    admin.execute("XADD s 1 f v")
    assert [bool(worker.take()) for worker in workers] == [True, False, False, False]
    served.now_ms += 7
    assert admin.execute("XINFO CONSUMERS s g").count(b"idle\r\n:7\r\n") == 4
    for wire in admin, *workers:
        wire.close()


@pytest.mark.parametrize("native", [True, False])
def test_key_of_another_type_does_not_let_a_client_overtake_an_earlier_one(native: bool) -> None:
    served = ServedNode(native=native)
    admin, earlier, later = [served.connect() for _ in range(3)]
    earlier.execute("BZPOPMIN jobs 0")
    later.execute("BZPOPMIN jobs other 0")
    admin.execute("MULTI", "RPUSH other x", "ZADD jobs 1 job", "EXEC")
    assert [bool(wire.take()) for wire in (earlier, later)] == [True, False]
    for wire in admin, earlier, later:
        wire.close()


def count_retries(requests: list[str], change: str, monkeypatch: pytest.MonkeyPatch) -> int:
    """Return how many of 20 consumers run again after `change`. Each has sent `requests`, with its number for `%`."""
    redis = Harness()
    for key in "s", *(f"own{number}" for number in range(20)):
        redis.run("XADD", key, 1, "f", "v")
        redis.run("XGROUP", "CREATE", key, "g", "$")
    for number in range(20):
        client = redis.connect()
        for request in requests:
            redis.node.run(client, request.replace("%", str(number)).encode().split())
        assert redis.node.blocking.is_blocked(client)
    retry = Mock(wraps=redis.node.executor.retry_blocked)
    monkeypatch.setattr(redis.node.executor, "retry_blocked", retry)
    redis.run(*change.split())
    return retry.call_count


@pytest.mark.parametrize(
    "requests",
    [
        ["CLIENT TRACKING ON", "XREADGROUP GROUP g c% BLOCK 0 STREAMS s >"],
        ["XREADGROUP GROUP g c% CLAIM 60000 BLOCK 0 STREAMS s >"],
    ],
)
def test_entry_skips_idle_consumers_that_use_tracking_or_claim(requests: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    assert count_retries(requests, "XADD s 2 f v", monkeypatch) == 2


@pytest.mark.parametrize("change", ["XREADGROUP GROUP g new STREAMS s >", "XDEL s 1", "XTRIM s MAXLEN 0"])
def test_new_consumer_or_removed_entry_wakes_no_reader(change: str, monkeypatch: pytest.MonkeyPatch) -> None:
    assert count_retries(["XREADGROUP GROUP g c% BLOCK 0 STREAMS s own% > >"], change, monkeypatch) == 0


@pytest.mark.parametrize("native", [True, False])
def test_deleted_consumer_that_is_blocked_returns_only_with_the_next_entry(native: bool) -> None:
    served = ServedNode(native=native)
    admin, *workers = [served.connect() for _ in range(5)]
    admin.execute("XGROUP CREATE s g $ MKSTREAM", "XGROUP CREATE t g $ MKSTREAM")
    for number, worker in enumerate(workers):
        worker.execute(f"XREADGROUP GROUP g c{number} BLOCK 0 STREAMS s t > >")
    admin.execute("XGROUP DELCONSUMER s g c3")
    assert b"c3" not in admin.execute("XINFO CONSUMERS s g")
    admin.execute("XADD t 1 f v")
    assert b"c3" in admin.execute("XINFO CONSUMERS s g")
    for wire in admin, *workers:
        wire.close()
