"""The CLAIM option of XREADGROUP, in process.

The expected results come from Redis's command reference and its own tests.
"""

from typing import Any

import pytest

from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.resp import NULL_ARRAY
from tests.support.engines.connections import ServedNode
from tests.support.harness import Harness
from tests.support.streams import (
    add_entries,
    deliver_to_groups,
    get_test_stream,
    list_pending_ids,
    list_pending_rows,
    run_resp3,
)


@pytest.fixture
def redis() -> Harness:
    return Harness()


def read_with_claim(redis: Harness, idle: object, *options: object, consumer: str = "c2") -> Any:
    """Read `s` with CLAIM, and return the ID, value, idle time and delivery count of each entry, or None."""
    reply = run_resp3(redis, "XREADGROUP", "GROUP", "g", consumer, "CLAIM", idle, *options, "STREAMS", "s", ">")
    return None if reply is None else [(one[0], one[1][1], *one[2:]) for one in reply["s"]]


def test_claimed_entries_come_first_ordered_by_idle_time(redis: Harness) -> None:
    add_entries(redis, 1, 2, 3, 4)
    redis.run("XGROUP", "CREATE", "s", "g", 0)
    redis.run("XREADGROUP", "GROUP", "g", "c1", "COUNT", 3, "STREAMS", "s", ">")
    redis.run("XCLAIM", "s", "g", "c1", 0, 3, "IDLE", 500, "JUSTID")
    redis.advance(100)
    assert read_with_claim(redis, 101, "COUNT", 1) == [("3-0", "v3", 600, 1)]
    assert read_with_claim(redis, 100) == [("1-0", "v1", 100, 1), ("2-0", "v2", 100, 1), ("4-0", "v4", 0, 0)]
    assert read_with_claim(redis, 1) is None
    assert {row[1] for row in list_pending_rows(redis, "g")} == {b"c2"}
    redis.advance(5)
    assert read_with_claim(redis, 5, consumer="c3") == [
        ("1-0", "v1", 5, 2), ("2-0", "v2", 5, 2), ("3-0", "v3", 5, 2), ("4-0", "v4", 5, 1)
    ]  # fmt: skip
    redis.run("XACK", "s", "g", 1, 3)
    redis.run("XDEL", "s", 2)
    redis.advance(5)
    assert read_with_claim(redis, 0) == [("4-0", "v4", 5, 2)], "deleted entries cannot be claimed"
    assert list_pending_ids(redis, "g") == [b"4-0"]


def test_count_limits_claimed_and_new_entries_together(redis: Harness) -> None:
    add_entries(redis, *range(1, 7))
    redis.run("XGROUP", "CREATE", "s", "g", 0)
    redis.run("XREADGROUP", "GROUP", "g", "c1", "COUNT", 2, "STREAMS", "s", ">")
    redis.advance(50)
    assert [one[0] for one in read_with_claim(redis, 50, "COUNT", 3)] == ["1-0", "2-0", "3-0"]
    assert [one[0] for one in read_with_claim(redis, 50, "COUNT", 2)] == ["4-0", "5-0"]


def test_noack_does_not_apply_to_claimed_entries(redis: Harness) -> None:
    add_entries(redis, 1, 2)
    redis.run("XGROUP", "CREATE", "s", "g", 0)
    redis.run("XREADGROUP", "GROUP", "g", "c1", "COUNT", 1, "STREAMS", "s", ">")
    redis.advance(50)
    assert len(read_with_claim(redis, 50, "NOACK")) == 2
    assert list_pending_ids(redis, "g") == [b"1-0"]


def test_claim_is_ignored_when_reading_the_history(redis: Harness) -> None:
    add_entries(redis, 1)
    deliver_to_groups(redis, "g")
    reply = run_resp3(redis, "XREADGROUP", "GROUP", "g", "of-g", "CLAIM", 0, "STREAMS", "s", 0)
    assert reply == {"s": [["1-0", ["f", "v1"]]]}


def test_invalid_claim_arguments_are_rejected(redis: Harness) -> None:
    add_entries(redis, 1)
    deliver_to_groups(redis, "g")
    head = ("XREADGROUP", "GROUP", "g", "c")
    for text in ("x", "5.5", "+10", "-0", "", "STREAMS"):
        assert redis.error(*head, "CLAIM", text, "STREAMS", "s", ">").startswith("ERR min-idle-time is not an integer")
    assert redis.error(*head, "CLAIM", -1, "STREAMS", "s", ">") == "ERR min-idle-time must be a positive integer"
    assert redis.error("XREAD", "CLAIM", 1, "STREAMS", "s", 0).startswith("ERR The CLAIM option is only supported by")
    assert redis.run(*head, "CLAIM", (1 << 63) - 1, "STREAMS", "s", ">") is NULL_ARRAY


def start_blocking_claim(redis: Harness, consumer: str, idle: int, block: int) -> Deferred:
    request = ("XREADGROUP", "GROUP", "g", consumer, "BLOCK", block, "CLAIM", idle, "STREAMS", "s", ">")
    client = redis.connect()
    reply = redis.node.executor.execute(client, [str(word).encode() for word in request])
    assert isinstance(reply, Deferred)
    return reply


def test_blocked_consumer_claims_an_entry_when_it_becomes_idle(redis: Harness) -> None:
    add_entries(redis, 1)
    deliver_to_groups(redis, "g")
    reply = start_blocking_claim(redis, "c2", 1000, 5000)
    assert ("call_later", 1001) in redis.io.calls
    redis.advance(999)
    assert not reply.ready
    redis.advance(1)
    assert reply.ready
    assert list_pending_ids(redis, "g") == [b"1-0"]
    assert list_pending_rows(redis, "g")[0][1:] == [b"c2", 0, 2]


def test_second_blocked_consumer_claims_what_the_first_did_not_acknowledge(redis: Harness) -> None:
    redis.run("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    first, second = start_blocking_claim(redis, "c1", 100, 0), start_blocking_claim(redis, "c2", 100, 0)
    redis.advance(70)
    add_entries(redis, 1)
    assert first.ready
    for _ in range(9):
        redis.advance(10)
        assert not second.ready
    redis.advance(10)
    redis.advance(10)
    assert second.ready


def test_blocked_claim_times_out(redis: Harness) -> None:
    add_entries(redis, 1)
    deliver_to_groups(redis, "g")
    reply = start_blocking_claim(redis, "c2", 500, 100)
    redis.advance(100)
    assert reply.ready
    assert list_pending_ids(redis, "g") == [b"1-0"]
    assert list_pending_rows(redis, "g")[0][1] == b"of-g"


def test_claiming_a_few_entries_examines_only_a_few(redis: Harness) -> None:
    """The work does not grow with the number of pending entries."""
    redis.run("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    for number in range(1, 20_001):
        redis.run("XADD", "s", number, "f", "v")
    redis.run("XREADGROUP", "GROUP", "g", "c1", "STREAMS", "s", ">")
    redis.advance(10)
    group = get_test_stream(redis).groups[b"g"]
    looked: list[int] = []

    def exists(number: int) -> bool:
        looked.append(number)
        return True

    for turn in range(1, 50):
        found, _ = group.pop_longest_idle(redis.node.now_ms - 10, 3, exists)
        assert [number >> 64 for number in found] == [3 * turn - 2, 3 * turn - 1, 3 * turn]
        for number in found:
            group.assign(number, group.consumers[b"c1"], redis.node.now_ms, 2)
    assert len(looked) <= 49 * 4


def test_group_called_streams_must_be_the_first_option(redis: Harness) -> None:
    add_entries(redis, 1)
    redis.run("XGROUP", "CREATE", "s", "streams", 0)
    assert "GROUP as the first option" in redis.error("XREADGROUP", "COUNT", 1, "GROUP", "streams", "c", "STREAMS", "s", ">")
    assert "s" in run_resp3(redis, "XREADGROUP", "GROUP", "streams", "streams", "COUNT", 1, "STREAMS", "s", ">")


@pytest.mark.parametrize("front", [False, True], ids=["python", "native"])
def test_blocked_claim_gets_an_entry_as_soon_as_it_is_idle(front: bool) -> None:
    served = ServedNode(native=False, front=front)
    reader = served.connect()
    served.connect().execute("XADD s 1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >")
    assert reader.execute("XREADGROUP GROUP g d CLAIM 100 BLOCK 0 STREAMS s >") == b""
    served.now_ms += 100
    served.harness.advance(100)
    served.run_pending()
    assert b"1-0" in reader.take()
