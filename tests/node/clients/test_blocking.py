"""Blocking commands in process: which client is served, when, and what is propagated."""

import pytest

from hashslot.cluster.events import Tick
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.resp import NULL_ARRAY
from tests.support.fakes.fake_clients import BlockingClient
from tests.support.harness import Harness, unpack_buffers


@pytest.fixture
def redis() -> Harness:
    return Harness()


def test_available_element_is_popped_without_blocking(redis: Harness) -> None:
    redis.run("RPUSH", "b", 1, 2)
    assert BlockingClient(redis).run("BLPOP", "a", "b", 0) == [b"b", b"1"]
    assert BlockingClient(redis).run("BRPOP", "a", "b", 0) == [b"b", b"2"]


def test_blocked_clients_are_served_in_arrival_order(redis: Harness) -> None:
    first, second = BlockingClient(redis).wait("BLPOP", "k", 0), BlockingClient(redis).wait("BRPOP", "k", 0)
    redis.run("RPUSH", "k", "a", "b", "c")
    assert first.value == [b"k", b"a"]
    assert second.value == [b"k", b"c"]
    assert redis.run("LRANGE", "k", 0, -1) == [b"b"]
    assert redis.node.observers == []


def test_one_element_serves_one_client(redis: Harness) -> None:
    first, second = BlockingClient(redis).wait("BLPOP", "k", 0), BlockingClient(redis).wait("BLPOP", "k", 0)
    assert redis.run("LPUSH", "k", "a") == 1
    assert first.ready
    assert not second.ready
    redis.run("LPUSH", "k", "b")
    assert second.value == [b"k", b"b"]


def test_client_blocked_on_several_keys_is_served_once(redis: Harness) -> None:
    waiting = BlockingClient(redis).wait("BLPOP", "a", "b", "a", 0)
    redis.run("LPUSH", "b", "x")
    assert waiting.value == [b"b", b"x"]
    redis.run("LPUSH", "a", "y")
    assert redis.run("LLEN", "a") == 1


def test_blmove_unblocks_a_client_waiting_on_its_destination(redis: Harness) -> None:
    mover = BlockingClient(redis).wait("BLMOVE", "a", "b", "LEFT", "RIGHT", 0)
    last = BlockingClient(redis).wait("BLMPOP", 0, 1, "b", "LEFT", "COUNT", 5)
    redis.run("RPUSH", "a", "x")
    assert mover.value == b"x"
    assert unpack_buffers(last.value) == [b"b", [b"x"]]
    assert redis.run("EXISTS", "a", "b") == 0


def test_timeout_is_exact_to_the_millisecond(redis: Harness) -> None:
    popping = BlockingClient(redis).wait("BLPOP", "k", "0.1")
    moving = BlockingClient(redis).wait("BLMOVE", "k", "d", "LEFT", "LEFT", "0.1005")
    redis.advance(99)
    assert not popping.ready
    redis.advance(1)
    assert popping.value is NULL_ARRAY
    assert not moving.ready
    redis.advance(1)
    assert moving.ready
    assert moving.value is None


@pytest.mark.parametrize(
    ("seconds", "error"),
    [
        ("x", "ERR timeout is not a float or out of range"),
        ("nan", "ERR timeout is not a float or out of range"),
        ("-1", "ERR timeout is negative"),
        ("1e300", "ERR timeout is out of range"),
    ],
)
def test_invalid_timeouts_are_rejected(redis: Harness, seconds: str, error: str) -> None:
    assert redis.error("BLPOP", "k", seconds) == error


def run_transaction(redis: Harness, *requests: tuple[object, ...]) -> None:
    """Run `requests` between MULTI and EXEC."""
    redis.run("MULTI")
    for request in requests:
        redis.run(*request)
    redis.run("EXEC")


@pytest.mark.parametrize("command", ["BLPOP", "BZPOPMIN"])
@pytest.mark.parametrize("other", [("SET", "k", "text"), ("SADD", "k", "member"), ("XADD", "k", "*", "f", "v")])
def test_key_of_another_type_does_not_unblock(redis: Harness, command: str, other: tuple[object, ...]) -> None:
    waiting = BlockingClient(redis).wait(command, "k", 0)
    redis.run(*other)
    run_transaction(redis, ("DEL", "k"), ("LPUSH", "k", "a"), ("DEL", "k"), ("ZADD", "k", 1, "a"), ("DEL", "k"), other)
    assert not waiting.ready
    run_transaction(redis, ("DEL", "k"), ("LPUSH", "k", "a") if command == "BLPOP" else ("ZADD", "k", 1, "a"))
    assert waiting.value[:2] == [b"k", b"a"]


def test_key_that_expires_within_a_transaction_does_not_unblock(redis: Harness) -> None:
    waiting = BlockingClient(redis).wait("BLPOP", "k", 0)

    def now() -> int:
        redis.node.set_time(redis.node.now_ms + 200)  # The time that the transaction took.
        return redis.node.now_ms

    redis.io.clock_ms = now  # type: ignore[method-assign]
    run_transaction(redis, ("RPUSH", "k", "a"), ("PEXPIRE", "k", 100))
    assert not waiting.ready
    redis.run("RPUSH", "k", "b")
    assert waiting.value == [b"k", b"b"]


@pytest.mark.parametrize(
    "making", [("RENAME", "other", "k"), ("COPY", "other", "k"), ("LMOVE", "other", "k", "LEFT", "LEFT")]
)
def test_rename_copy_and_lmove_unblock_the_destination(redis: Harness, making: tuple[object, ...]) -> None:
    redis.run("RPUSH", "other", "x")
    waiting = BlockingClient(redis).wait("BLPOP", "k", 0)
    redis.run(*making)
    assert waiting.value == [b"k", b"x"]


def test_restore_unblocks_a_waiting_client(redis: Harness) -> None:
    redis.run("RPUSH", "other", "x")
    payload = redis.run("DUMP", "other")
    waiting = BlockingClient(redis).wait("BLPOP", "k", 0)
    redis.run("RESTORE", "k", 0, payload)
    assert waiting.value == [b"k", b"x"]


def test_swapdb_unblocks_a_waiting_client(redis: Harness) -> None:
    redis.run("SELECT", 1)
    redis.run("RPUSH", "k", "x")
    waiting = BlockingClient(redis).wait("BLPOP", "k", 0)
    redis.run("SWAPDB", 0, 1)
    assert waiting.value == [b"k", b"x"]


def test_blocking_commands_do_not_block_in_a_transaction(redis: Harness) -> None:
    redis.run("MULTI")
    redis.run("BLPOP", "k", 0)
    redis.run("BLMOVE", "k", "d", "LEFT", "LEFT", 0)
    assert redis.run("EXEC") == [NULL_ARRAY, None]


def test_blocked_clients_are_served_after_the_transaction_ends(redis: Harness) -> None:
    waiting = BlockingClient(redis).wait("BLPOP", "k", 0)
    redis.run("MULTI")
    redis.run("RPUSH", "k", "a")
    redis.run("DEL", "k")
    redis.run("RPUSH", "k", "b")
    redis.run("EXEC")
    assert waiting.value == [b"k", b"b"]


def test_client_unblock_ends_the_wait(redis: Harness) -> None:
    caller = BlockingClient(redis)
    waiting = caller.wait("BLPOP", "k", 0)
    assert redis.run("CLIENT", "UNBLOCK", caller.client.id) == 1
    assert waiting.value is NULL_ARRAY
    waiting = caller.wait("BLPOP", "k", 0)
    assert redis.run("CLIENT", "UNBLOCK", caller.client.id, "ERROR") == 1
    assert isinstance(waiting.value, CommandError)
    assert waiting.value.text == "UNBLOCKED client unblocked via CLIENT UNBLOCK"
    redis.run("LPUSH", "k", "x")
    assert redis.run("LLEN", "k") == 1


def test_disconnected_client_does_not_consume_an_element(redis: Harness) -> None:
    caller = BlockingClient(redis)
    caller.wait("BLPOP", "k", 0)
    redis.node.remove_client(caller.client)
    redis.run("LPUSH", "k", "x")
    assert redis.run("LLEN", "k") == 1


def test_becoming_a_replica_unblocks_writers_with_an_error(redis: Harness) -> None:
    waiting = BlockingClient(redis).wait("BLPOP", "k", 0)
    redis.run("REPLICAOF", "127.0.0.1", 1)
    assert isinstance(waiting.value, CommandError)
    assert waiting.value.text == (
        "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)"
    )


def test_losing_a_slot_unblocks_its_clients() -> None:
    redis = Harness(clustered=True)
    waiting = BlockingClient(redis).wait("BLPOP", "k", 0)
    cluster = redis.node.cluster
    assert cluster is not None
    redis.run("CLUSTER", "DELSLOTS", redis.run("CLUSTER", "KEYSLOT", "k"))
    redis.node.blocking.recheck_routing()
    assert isinstance(waiting.value, CommandError)
    assert waiting.value.code == "CLUSTERDOWN"


def test_cluster_down_unblocks_all_clients() -> None:
    redis = Harness(clustered=True)
    reading, popping = (
        BlockingClient(redis).wait("XREAD", "BLOCK", 0, "STREAMS", "s", "$"),
        BlockingClient(redis).wait("BLPOP", "k", 0),
    )
    cluster = redis.node.cluster
    assert cluster is not None
    redis.run("CLUSTER", "DELSLOTS", redis.run("CLUSTER", "KEYSLOT", "another"))
    cluster.step(Tick(), redis.node.now_ms + 1)
    assert not cluster.ok
    redis.node.blocking.recheck_routing()
    for waiting in reading, popping:
        assert isinstance(waiting.value, CommandError)
        assert waiting.value.text == "CLUSTERDOWN The cluster is down"


GONE = "NOGROUP No such key 's' or consumer group 'g' in XREADGROUP with GROUP option"
LOST = "UNBLOCKED the stream key no longer exists"


@pytest.mark.parametrize(
    ("change", "error"),
    [
        (("DEL", "s"), GONE),
        (("FLUSHALL",), LOST),
        (("FLUSHDB", "ASYNC"), LOST),
        (("SWAPDB", 0, 1), LOST),
        (("MOVE", "s", 1), GONE),
        (("RENAME", "s", "t"), GONE),
        (("XGROUP", "DESTROY", "s", "g"), GONE),
        (("SET", "s", "text"), "WRONGTYPE Operation against a key holding the wrong kind of value"),
    ],
)
def test_removing_the_group_unblocks_its_consumer_with_an_error(
    redis: Harness, change: tuple[object, ...], error: str
) -> None:
    redis.run("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
    waiting = BlockingClient(redis).wait("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">")
    redis.run(*change)
    assert isinstance(waiting.value, CommandError)
    assert waiting.value.text == error


def test_consumer_stays_blocked_if_a_transaction_recreates_its_group(redis: Harness) -> None:
    create = "XGROUP", "CREATE", "s", "g", "$", "MKSTREAM"
    redis.run(*create)
    waiting = BlockingClient(redis).wait("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">")
    for request in ("MULTI",), ("FLUSHALL",), create, ("EXEC",):
        redis.run(*request)
    assert not waiting.ready
    redis.run("DEL", "s")
    assert waiting.value.text == GONE


@pytest.mark.parametrize("looked_at", [True, False])
def test_stream_expiry_unblocks_its_consumer(redis: Harness, looked_at: bool) -> None:
    redis.run("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
    redis.run("PEXPIRE", "s", 10)
    waiting = BlockingClient(redis).wait("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">")
    redis.advance(10)
    if looked_at:
        redis.run("GET", "s")
    else:
        redis.node.expiry.expire_keys(10)
    assert redis.io.calls[-1] == ("call_later", 0)
    redis.advance(0)
    assert isinstance(waiting.value, CommandError)
    assert waiting.value.text == GONE


def test_blocked_request_counts_as_one_call(redis: Harness) -> None:
    command, errors = redis.node.commands.resolve([b"BLPOP"]), redis.node.stats.errors
    calls, failed = command.calls, command.failed
    caller = BlockingClient(redis)
    caller.wait("BLPOP", "k", 0)
    redis.run("LPUSH", "k", "a")
    assert (command.calls - calls, command.failed - failed) == (1, 0)
    caller.wait("BLPOP", "k", 0)
    redis.run("CLIENT", "UNBLOCK", caller.client.id, "ERROR")
    assert (command.calls - calls, command.failed - failed) == (2, 1)
    assert errors == {"UNBLOCKED": 1}


def test_sorted_set_pops_block_until_members_arrive(redis: Harness) -> None:
    lowest = BlockingClient(redis).wait("BZPOPMIN", "a", "z", 0)
    highest = BlockingClient(redis).wait("BZPOPMAX", "z", 0)
    several = BlockingClient(redis).wait("BZMPOP", 0, 1, "z", "MIN", "COUNT", 5)
    redis.run("ZADD", "z", 1, "one", 2, "two", 3, "three", 4, "four")
    assert lowest.value == [b"z", b"one", 1.0]
    assert highest.value == [b"z", b"four", 4.0]
    assert several.value == [b"z", [[b"two", 2.0], [b"three", 3.0]]]
    assert redis.run("EXISTS", "z") == 0


def test_stream_reads_block_until_entries_arrive(redis: Harness) -> None:
    reading = BlockingClient(redis).wait("XREAD", "BLOCK", 0, "STREAMS", "s", "$")
    redis.run("XADD", "s", "1-1", "f", "v")
    assert redis.node.run(redis.client, [b"XLEN", b"s"]) == 1
    assert reading.ready
    redis.run("XGROUP", "CREATE", "s", "g", "$")
    grouped = BlockingClient(redis).wait("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">")
    redis.run("XADD", "s", "2-1", "f", "v")
    assert grouped.ready
    assert redis.run("XPENDING", "s", "g")[0] == 1
