"""SORT in process: keyspace events, invalid weights, zero bytes and the restrictions in cluster mode."""

import pytest

from hashslot.node.protocol.errors import CommandError
from tests.support.harness import Harness, record_events


@pytest.fixture
def redis() -> Harness:
    return Harness()


def test_writes_emit_events_and_count_changes(redis: Harness) -> None:
    redis.run("RPUSH", "l", 3, 1, 2)
    seen = record_events(redis)
    before = redis.node.rdb_saver.unsaved_changes
    redis.run("SORT", "l")
    assert (seen, redis.node.rdb_saver.unsaved_changes) == ([], before)
    assert redis.run("SORT", "l", "STORE", "r") == 3
    assert (seen, redis.node.rdb_saver.unsaved_changes) == ([("sortstore", b"r")], before + 3)
    assert redis.run("SORT", "nothing", "STORE", "r") == 0
    assert seen[1:] == [("del", b"r")]


@pytest.mark.parametrize("weight", ["1e400", "1e-310", "nan", "x", "1 ", " "])
def test_non_numeric_weights_are_rejected(redis: Harness, weight: str) -> None:
    redis.run("RPUSH", "l", 1, weight)
    assert redis.error("SORT", "l") == "ERR One or more scores can't be converted into double"
    assert redis.run("SORT", "l", "ALPHA", "LIMIT", 0, 1) == [min(b"1", weight.encode())]


def test_strings_are_compared_past_zero_bytes(redis: Harness) -> None:
    """Redis uses `strcoll`, which stops at a zero byte and leaves the order of such strings unspecified."""
    redis.run("RPUSH", "l", b"a\0c", b"a", b"a\0b")
    assert redis.run("SORT", "l", "ALPHA") == [b"a", b"a\0b", b"a\0c"]
    assert redis.run("SORT", "l", "ALPHA", "DESC") == [b"a\0c", b"a\0b", b"a"]


def test_missing_weight_sorts_before_an_empty_one(redis: Harness) -> None:
    redis.run("RPUSH", "l", "a", "b", "c")
    redis.run("MSET", "w_a", "x", "w_b", "")
    assert redis.run("SORT", "l", "BY", "w_*", "ALPHA") == [b"c", b"b", b"a"]
    assert redis.run("SORT", "l", "BY", "w_*", "ALPHA", "DESC") == [b"a", b"b", b"c"]


def test_stored_order_of_equal_weights_does_not_depend_on_the_order_in_a_set(redis: Harness) -> None:
    redis.run("SADD", "s", "c", "a", "b")
    redis.run("SORT", "s", "BY", "w_*", "ALPHA", "STORE", "out")
    assert redis.run("LRANGE", "out", 0, -1) == [b"a", b"b", b"c"]


_DENIED = "ERR {} option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots."


@pytest.mark.parametrize(
    ("words", "denied"),
    [
        ("BY {a}w*", None),
        ("BY w*", "BY"),
        ("BY nosort", None),
        ("GET #", None),
        ("GET {a}x*", None),
        ("GET x*", "GET"),
        ("BY w_{a}*", None),
        ("BY *{a}", "BY"),
        ("BY {*}{a}", "BY"),
        ("GET a", None),
        ("GET b", "GET"),
        ("GET {a}x*->{b}", None),
        ("GET a[{a}*", "GET"),
    ],
)
def test_patterns_in_a_cluster_must_stay_in_the_keys_slot(words: str, denied: str | None) -> None:
    """The expected replies are those of valkey-server 9.1."""
    redis = Harness(clustered=True)
    redis.run("RPUSH", "{a}l", 1)
    if denied is None:
        assert len(redis.run("SORT", "{a}l", *words.split())) == 1
    else:
        assert redis.error("SORT_RO", "{a}l", *words.split()) == _DENIED.format(denied)


def test_keys_in_a_cluster() -> None:
    redis = Harness(clustered=True)
    with pytest.raises(CommandError, match="CROSSSLOT"):
        redis.run("SORT", "{a}l", "STORE", "b")
    redis.run("RPUSH", "{a}l", 1, 2)
    redis.run("SET", "{a}w1", "x")
    assert redis.run("SORT", "{a}l", "GET", "{a}w*", "STORE", "{a}r") == 2
    assert redis.run("LRANGE", "{a}r", 0, -1) == [b"x", b""]


@pytest.mark.parametrize(("count", "pattern", "encoding"), [(2700, "#", b"listpack"), (4090, "none*", b"quicklist")])
def test_stored_list_is_a_listpack_only_if_it_has_filled_one_node(
    redis: Harness, count: int, pattern: str, encoding: bytes
) -> None:
    redis.run("RPUSH", "l", *range(count))
    assert redis.run("SORT", "l", "GET", pattern, "STORE", "r") == count
    assert redis.run("OBJECT", "ENCODING", "r") == encoding
