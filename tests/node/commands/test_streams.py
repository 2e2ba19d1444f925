"""Stream commands in process: generated IDs, blocked readers, keyspace events and propagation."""

import random

import pytest

from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.resp import NULL_ARRAY, encode2
from hashslot.node.types.streams.stream import Stream
from tests.support.fakes.fake_clients import BlockingClient
from tests.support.harness import START_MS, Harness, encode_argument, record_events
from tests.support.oracle.oracle import PropagationRecorder
from tests.support.oracle.streams import stream_to_python
from tests.support.streams import list_pending_rows, run_resp3


@pytest.fixture
def redis() -> Harness:
    return Harness()


def get_stream(redis: Harness, key: str = "s") -> Stream:
    found = redis.node.databases[0].get_mapping(key.encode())[key.encode()]
    assert isinstance(found, Stream)
    return found


# IDs ------------------------------------------------------------------------------------------------------------------


def test_ids_follow_the_clock_and_never_go_back(redis: Harness) -> None:
    assert redis.run("XADD", "s", "*", "a", 1) == b"%d-0" % START_MS
    assert redis.run("XADD", "s", "*", "a", 1) == b"%d-1" % START_MS
    redis.advance(5)
    assert redis.run("XADD", "s", "*", "a", 1) == b"%d-0" % (START_MS + 5)
    redis.advance(-100)
    assert redis.run("XADD", "s", "*", "a", 1) == b"%d-1" % (START_MS + 5)
    assert redis.run("XADD", "s", f"{START_MS + 5}-*", "a", 1) == b"%d-2" % (START_MS + 5)
    assert redis.run("XADD", "s", f"{START_MS + 6}-18446744073709551615", "a", 1)
    assert redis.run("XADD", "s", "*", "a", 1) == b"%d-0" % (START_MS + 7)


def test_xread_plus_returns_the_last_entry(redis: Harness) -> None:
    assert redis.run("XREAD", "STREAMS", "s", "+") is NULL_ARRAY
    for number in 1, 2, 3:
        redis.run("XADD", "s", f"{number}-1", "a", "b")
    redis.run("XDEL", "s", "3-1")
    assert run_resp3(redis, "XREAD", "COUNT", 5, "STREAMS", "s", "+") == {"s": [["2-1", ["a", "b"]]]}
    redis.run("XGROUP", "CREATE", "s", "g", 0)
    assert redis.error("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", "+").startswith("ERR The + ID is meaningless")


# Observers ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("request_", "expected_events", "changes"),
    [
        (("XADD", "s", "9", "a", 1), [("xadd", b"s")], 1),
        (("XADD", "s", "MAXLEN", 2, "9", "a", 1), [("xadd", b"s"), ("xtrim", b"s")], 1),
        (("XADD", "s", "MAXLEN", 20, "9", "a", 1), [("xadd", b"s")], 1),
        (("XADD", "no", "NOMKSTREAM", "9", "a", 1), [], 0),
        (("XDEL", "s", 1, 2, 7), [("xdel", b"s")], 2),
        (("XDEL", "s", 7), [], 0),
        (("XTRIM", "s", "MAXLEN", 1), [("xtrim", b"s")], 3),
        (("XTRIM", "s", "MAXLEN", 9), [], 0),
        (("XSETID", "s", 9), [("xsetid", b"s")], 1),
        (("XGROUP", "CREATE", "s", "h", 0), [("xgroup-create", b"s")], 1),
        (("XGROUP", "CREATE", "n", "h", 0, "MKSTREAM"), [("xgroup-create", b"n")], 1),
        (("XGROUP", "SETID", "s", "g", 0), [("xgroup-setid", b"s")], 1),
        (("XGROUP", "DESTROY", "s", "g"), [("xgroup-destroy", b"s")], 1),
        (("XGROUP", "DESTROY", "s", "h"), [], 0),
        (("XGROUP", "CREATECONSUMER", "s", "g", "new"), [("xgroup-createconsumer", b"s")], 1),
        (("XGROUP", "CREATECONSUMER", "s", "g", "c"), [], 0),
        (("XGROUP", "DELCONSUMER", "s", "g", "c"), [("xgroup-delconsumer", b"s")], 1),
        (("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">"), [], 1),
        (("XREADGROUP", "GROUP", "g", "new", "STREAMS", "s", ">"), [("xgroup-createconsumer", b"s")], 2),
        (("XACK", "s", "g", 1, 7), [], 1),
        (("XCLAIM", "s", "g", "c", 0, 1), [], 1),
        (("XAUTOCLAIM", "s", "g", "new", 0, 0), [("xgroup-createconsumer", b"s")], 2),
        (("XREAD", "STREAMS", "s", 0), [], 0),
    ],
)
def test_writes_emit_events_and_count_changes(
    redis: Harness, request_: tuple[object, ...], expected_events: list[tuple[str, bytes]], changes: int
) -> None:
    for number in (1, 2, 3, 4):
        redis.run("XADD", "s", number, "a", number)
    redis.run("XGROUP", "CREATE", "s", "g", 0)
    redis.run("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", "s", ">")
    before = redis.node.rdb_saver.unsaved_changes
    seen = record_events(redis)
    redis.run(*request_)
    assert seen == expected_events
    assert redis.node.rdb_saver.unsaved_changes - before == changes


# Blocking -------------------------------------------------------------------------------------------------------------


def test_blocked_reader_receives_new_entries(redis: Harness) -> None:
    redis.run("XADD", "s", 1, "a", 1)
    first, second = (BlockingClient(redis).wait("XREAD", "BLOCK", 0, "STREAMS", "s", "t", "$", 0) for _ in range(2))
    redis.run("XADD", "s", 2, "a", 2)
    assert first.value == second.value == [(b"s", encode2([[b"2-0", [b"a", b"2"]]]))]


def test_dollar_id_is_resolved_when_the_reader_blocks(redis: Harness) -> None:
    waiting = BlockingClient(redis).wait("XREAD", "BLOCK", 0, "STREAMS", "s", "$")
    redis.run("MULTI")
    redis.run("XADD", "s", 1, "a", 1)
    redis.run("XADD", "s", 2, "a", 2)
    redis.run("EXEC")
    assert waiting.value == [(b"s", encode2([[b"1-0", [b"a", b"1"]], [b"2-0", [b"a", b"2"]]]))]


def test_blocked_read_times_out(redis: Harness) -> None:
    waiting = BlockingClient(redis).wait("XREAD", "BLOCK", 100, "STREAMS", "s", 0)
    redis.advance(99)
    assert not waiting.ready
    redis.advance(1)
    assert waiting.value is NULL_ARRAY


def test_read_does_not_block_in_a_transaction_or_without_block(redis: Harness) -> None:
    redis.run("MULTI")
    redis.run("XREAD", "BLOCK", 0, "STREAMS", "s", 0)
    assert redis.run("EXEC") == [NULL_ARRAY]
    assert redis.run("XREAD", "STREAMS", "s", 0) is NULL_ARRAY


def test_each_entry_goes_to_one_waiting_consumer(redis: Harness) -> None:
    redis.run("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
    request = ("XREADGROUP", "GROUP", "g")
    first = BlockingClient(redis).wait(*request, "c", "COUNT", 1, "BLOCK", 0, "STREAMS", "s", ">")
    second = BlockingClient(redis).wait(*request, "d", "COUNT", 1, "BLOCK", 0, "STREAMS", "s", ">")
    redis.run("XADD", "s", 1, "a", 1)
    assert first.value == [(b"s", encode2([[b"1-0", [b"a", b"1"]]]))]
    assert not second.ready
    redis.run("XADD", "s", 2, "a", 2)
    assert second.value == [(b"s", encode2([[b"2-0", [b"a", b"2"]]]))]
    pending = list_pending_rows(redis, "g")
    assert [(row[0], row[1]) for row in pending] == [(b"1-0", b"c"), (b"2-0", b"d")]


@pytest.mark.parametrize(
    ("change", "code"),
    [
        (("XGROUP", "DESTROY", "s", "g"), "NOGROUP"),
        (("DEL", "s"), "NOGROUP"),
        (("SET", "s", "v"), "WRONGTYPE"),
    ],
)
def test_blocked_consumer_gets_an_error_if_its_group_is_removed(redis: Harness, change: tuple[str, ...], code: str) -> None:
    redis.run("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
    waiting = BlockingClient(redis).wait("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">")
    redis.run(*change)
    assert isinstance(waiting.value, CommandError)
    assert waiting.value.code == code


def test_blocked_reader_ignores_other_changes_to_the_key(redis: Harness) -> None:
    waiting = BlockingClient(redis).wait("XREAD", "BLOCK", 0, "STREAMS", "s", 0)
    redis.run("SET", "s", "v")
    redis.run("DEL", "s")
    redis.run("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    assert not waiting.ready
    redis.run("XADD", "other", 1, "a", 1)
    redis.run("RENAME", "other", "s")
    assert waiting.value == [(b"s", encode2([[b"1-0", [b"a", b"1"]]]))]


def test_reading_the_history_never_blocks(redis: Harness) -> None:
    redis.run("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
    assert BlockingClient(redis).run("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", 0) == [(b"s", [])]


# Replicas -------------------------------------------------------------------------------------------------------------


def _generate_request(rng: random.Random) -> list[object]:
    consumer, number = rng.choice("cde"), rng.randrange(1, 40)
    return list(
        rng.choice(
            [
                ("XADD", "s", "*", "a", number),
                ("XADD", "s", "*", "a", number),
                ("XADD", "s", "MAXLEN", "~", number, "*", "b", number),
                ("XADD", "s", "MINID", "~", START_MS + number, "LIMIT", 5, "*", "b", number),
                ("XTRIM", "s", "MAXLEN", "~", number),
                ("XTRIM", "s", "MAXLEN", number),
                ("XDEL", "s", START_MS + number),
                ("XREADGROUP", "GROUP", "g", consumer, "COUNT", 3, "STREAMS", "s", ">"),
                ("XREADGROUP", "GROUP", "g", consumer, "NOACK", "COUNT", 2, "STREAMS", "s", ">"),
                ("XACK", "s", "g", START_MS + number),
                ("XCLAIM", "s", "g", consumer, 0, START_MS + number, START_MS + 1, "FORCE"),
                ("XAUTOCLAIM", "s", "g", consumer, 0, START_MS + number, "COUNT", 2),
                ("XGROUP", "SETID", "s", "g", START_MS + number),
                ("XGROUP", "DELCONSUMER", "s", "g", consumer),
            ]
        )
    )


@pytest.mark.parametrize("seed", range(12))
def test_replica_has_the_same_stream(seed: int) -> None:
    """After any commands, applying what was propagated gives the same stream, node for node."""
    rng = random.Random(seed)
    settings = {"stream-node-max-entries": "4"}
    primary, replica = Harness(settings=settings), Harness(settings=settings)
    replica.client.is_primary = True
    propagated = PropagationRecorder(primary)
    requests: list[list[object]] = [["XGROUP", "CREATE", "s", "g", "0", "MKSTREAM"]]
    requests += [_generate_request(rng) for _ in range(300)]
    for request in requests:
        primary.advance(rng.choice((0, 0, 1)))
        replica.node.set_time(primary.node.now_ms)
        for command in propagated.capture(*map(encode_argument, request)):
            replica.wire(*command)
    ours, theirs = stream_to_python(get_stream(primary)), stream_to_python(get_stream(replica))
    for plain in (ours, theirs):
        last_id, entries_read, pending, consumers = plain["groups"][b"g"]
        plain["groups"] = last_id, entries_read, pending, {name: ids for name, ids in consumers.items() if ids}
    assert ours == theirs


# Bounds ---------------------------------------------------------------------------------------------------------------


def test_huge_counts(redis: Harness) -> None:
    redis.run("XADD", "s", 1, "a", 1)
    redis.run("XGROUP", "CREATE", "s", "g", 0)
    maximum = 9223372036854775807
    assert redis.run("XRANGE", "s", "-", "+", "COUNT", maximum) == encode2([[b"1-0", [b"a", b"1"]]])
    assert redis.run("XREADGROUP", "GROUP", "g", "c", "COUNT", maximum, "STREAMS", "s", ">")
    assert list_pending_rows(redis, "g", maximum)
    assert redis.run("XAUTOCLAIM", "s", "g", "d", 0, 0, "COUNT", maximum // 16)[1] == [encode2([b"1-0", [b"a", b"1"]])]
    assert redis.run("XINFO", "STREAM", "s", "FULL", "COUNT", maximum)[b"length"] == 1


def test_autoclaim_scans_ten_entries_per_requested_entry(redis: Harness) -> None:
    for number in range(1, 31):
        redis.run("XADD", "s", number, "a", 1)
    redis.run("XGROUP", "CREATE", "s", "g", 0)
    redis.run("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
    assert redis.run("XAUTOCLAIM", "s", "g", "d", 1000, 0, "COUNT", 2) == [b"21-0", [], []]


def test_range_of_one_id_returns_only_that_entry(redis: Harness) -> None:
    for number in range(1, 101):
        redis.run("XADD", "s", number, "a", number)
    assert redis.run("XRANGE", "s", 50, 50) == encode2([[b"50-0", [b"a", b"50"]]])
