"""MULTI, EXEC, DISCARD and WATCH in process: queueing, aborts, what WATCH detects, and propagation."""

import pytest

from hashslot.node.engine.executor import Postponed
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.resp import NULL_ARRAY
from tests.support.harness import Harness, encode_argument


@pytest.fixture
def redis() -> Harness:
    return Harness()


def run_as_other_client(redis: Harness, *args: object) -> None:
    """Run a command as another client, and check that it succeeds."""
    reply = redis.node.run(redis.connect(), [encode_argument(arg) for arg in args])
    assert not isinstance(reply, CommandError), reply


def test_queued_and_executed(redis: Harness) -> None:
    assert redis.run("MULTI") == "OK"
    assert redis.run("SET", "k", 1) == "QUEUED"
    assert redis.run("INCR", "k") == "QUEUED"
    assert redis.run("EXEC") == ["OK", 2]
    assert redis.run("GET", "k") == b"2"


def test_error_during_exec_does_not_stop_later_commands(redis: Harness) -> None:
    redis.run("MULTI")
    redis.run("SET", "k", "x")
    redis.run("INCR", "k")
    redis.run("STRLEN", "k")
    replies = redis.run("EXEC")
    assert replies[0] == "OK"
    assert isinstance(replies[1], CommandError)
    assert replies[2] == 1


@pytest.mark.parametrize("bad", [("NOSUCH",), ("SET", "k"), ("CLIENT", "NOSUCH")])
def test_an_error_while_queueing_aborts(redis: Harness, bad: tuple[object, ...]) -> None:
    redis.run("MULTI")
    redis.error(*bad)
    redis.run("SET", "k", 1)
    assert redis.error("EXEC") == "EXECABORT Transaction discarded because of previous errors."
    assert redis.run("EXISTS", "k") == 0
    assert redis.error("EXEC") == "ERR EXEC without MULTI"


def test_misplaced_transaction_commands_are_rejected(redis: Harness) -> None:
    assert redis.error("EXEC") == "ERR EXEC without MULTI"
    assert redis.error("DISCARD") == "ERR DISCARD without MULTI"
    redis.run("MULTI")
    assert redis.error("MULTI") == "ERR MULTI calls can not be nested"
    assert redis.error("WATCH", "k") == "ERR WATCH inside MULTI is not allowed"
    assert redis.run("PING") == "QUEUED"
    assert redis.run("DISCARD") == "OK"
    assert redis.run("PING") == "PONG"


@pytest.mark.parametrize(
    "change",
    [
        ("SET", "k", 2),
        ("DEL", "k"),
        ("APPEND", "k", "x"),
        ("EXPIRE", "k", 100),
        ("RENAME", "k", "other"),
        ("RENAME", "source", "k"),
        ("FLUSHDB",),
        ("FLUSHALL",),
        ("SWAPDB", 0, 1),
    ],
)
def test_watch_detects_a_change(redis: Harness, change: tuple[object, ...]) -> None:
    redis.run("SET", "k", 1)
    redis.run("SET", "source", 1)
    redis.run("WATCH", "k")
    run_as_other_client(redis, *change)
    redis.run("MULTI")
    redis.run("SET", "done", 1)
    assert redis.run("EXEC") is NULL_ARRAY
    assert redis.run("EXISTS", "done") == 0
    assert redis.node.observers == []


@pytest.mark.parametrize("harmless", [("SET", "other", 1), ("GET", "k"), ("DEL", "nothing"), ("EXPIRE", "nothing", 1)])
def test_watch_ignores_commands_that_do_not_change_the_key(redis: Harness, harmless: tuple[object, ...]) -> None:
    redis.run("SET", "k", 1)
    redis.run("WATCH", "k")
    run_as_other_client(redis, *harmless)
    redis.run("MULTI")
    redis.run("GET", "k")
    assert redis.run("EXEC") == [b"1"]


def test_expiry_of_a_watched_key_counts_as_a_change(redis: Harness) -> None:
    redis.run("SET", "k", 1, "PX", 20)
    redis.run("WATCH", "k")
    redis.advance(21)
    redis.run("MULTI")
    redis.run("PING")
    assert redis.run("EXEC") is NULL_ARRAY


def test_key_that_expired_before_watch_does_not_count_as_changed(redis: Harness) -> None:
    redis.run("SET", "k", 1, "PX", 20)
    redis.advance(21)
    redis.run("WATCH", "k")
    redis.run("GET", "k")
    redis.run("MULTI")
    redis.run("PING")
    assert redis.run("EXEC") == ["PONG"]


def test_unwatch_and_discard_clear_the_watches(redis: Harness) -> None:
    for forget in (("UNWATCH",), ("MULTI", "DISCARD")):
        redis.run("WATCH", "k")
        run_as_other_client(redis, "SET", "k", 1)
        for name in forget:
            redis.run(name)
        redis.run("MULTI")
        redis.run("PING")
        assert redis.run("EXEC") == ["PONG"]


def test_transaction_is_limited_to_one_slot() -> None:
    redis = Harness(clustered=True)
    redis.run("MULTI")
    redis.run("SET", "{a}1", 1)
    redis.run("SET", "{a}2", 1)
    assert redis.run("EXEC") == ["OK", "OK"]
    redis.run("MULTI")
    redis.run("SET", "a", 1)
    redis.run("SET", "b", 1)
    assert redis.error("EXEC") == "CROSSSLOT Keys in request don't hash to the same slot"
    assert redis.run("EXISTS", "a") == 0


def test_exec_is_routed_before_its_watches_are_checked() -> None:
    redis = Harness(clustered=True)
    redis.run("WATCH", "a")
    run_as_other_client(redis, "SET", "a", 1)
    redis.run("MULTI")
    redis.run("SET", "a", 1)
    redis.run("SET", "b", 1)
    assert redis.error("EXEC").startswith("CROSSSLOT")


# State changes between MULTI and EXEC ---------------------------------------------------------------------------------

DISCARDED = "EXECABORT Transaction discarded because of: "
NO_REPLICAS = DISCARDED + "NOREPLICAS Not enough good replicas to write."
READ_ONLY = DISCARDED + "READONLY You can't write against a read only replica."
STALE = DISCARDED + "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'."


@pytest.mark.parametrize(
    ("queued", "changes", "error"),
    [
        ([("GET", "k"), ("SET", "k", 2)], [("CONFIG", "SET", "min-replicas-to-write", 1)], NO_REPLICAS),
        ([("GET", "k")], [("CONFIG", "SET", "min-replicas-to-write", 1)], None),
        ([("GET", "k"), ("SET", "k", 2)], [("REPLICAOF", "127.0.0.1", 1)], READ_ONLY),
        ([("GET", "k")], [("REPLICAOF", "127.0.0.1", 1)], None),
        (
            [("SET", "k", 2)],
            [("CONFIG", "SET", "replica-read-only", "no"), ("REPLICAOF", "127.0.0.1", 1)],
            None,
        ),
        (
            [("INFO",), ("GET", "k")],
            [("CONFIG", "SET", "replica-serve-stale-data", "no"), ("REPLICAOF", "127.0.0.1", 1)],
            STALE,
        ),
        (
            [("INFO",)],
            [("CONFIG", "SET", "replica-serve-stale-data", "no"), ("REPLICAOF", "127.0.0.1", 1)],
            None,
        ),
    ],
)
def test_exec_repeats_the_admission_checks(
    redis: Harness, queued: list[tuple[object, ...]], changes: list[tuple[object, ...]], error: str | None
) -> None:
    redis.run("SET", "k", 1)
    redis.run("WATCH", "other")
    redis.run("MULTI")
    for request in queued:
        redis.run(*request)
    for change in changes:
        run_as_other_client(redis, *change)
    if error is None:
        assert len(redis.run("EXEC")) == len(queued)
    else:
        assert redis.error("EXEC") == error
    assert redis.error("EXEC") == "ERR EXEC without MULTI"
    assert not redis.node.watches.observed_keys


@pytest.mark.parametrize(("queued", "held"), [(("SET", "k", 2), True), (("PUBLISH", "c", "m"), True), (("GET", "k"), False)])
def test_exec_with_writes_waits_during_a_write_pause(redis: Harness, queued: tuple[object, ...], held: bool) -> None:
    redis.run("MULTI")
    redis.run(*queued)
    run_as_other_client(redis, "CLIENT", "PAUSE", 1000, "WRITE")
    if held:
        with pytest.raises(Postponed):
            redis.run("EXEC")
        run_as_other_client(redis, "CLIENT", "UNPAUSE")
    assert len(redis.run("EXEC")) == 1


def test_swapping_in_an_expired_key_does_not_change_a_watched_missing_key(redis: Harness) -> None:
    redis.run("SELECT", 1)
    redis.run("SET", "k", 1, "PX", 10)
    redis.run("SELECT", 0)
    redis.run("WATCH", "k")
    redis.advance(10)
    run_as_other_client(redis, "SWAPDB", 0, 1)
    redis.run("MULTI")
    assert redis.run("EXEC") == []
    run_as_other_client(redis, "SWAPDB", 0, 1)
    redis.run("WATCH", "k")
    run_as_other_client(redis, "SET", "k", 1)
    redis.run("MULTI")
    assert redis.run("EXEC") is NULL_ARRAY
