"""Sorted set commands in process: keyspace events, propagation, payloads, scanning and cross-slot checks."""

import random
import struct
from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hashslot.node.binary import listpack
from hashslot.node.binary.errors import NeedMoreData, PayloadError
from hashslot.node.binary.primitives import RdbCursor, encode_string
from hashslot.node.persistence.encodings import LOADERS, zsets
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.payload import dump, restore
from hashslot.node.types.zset import ZSet
from tests.support.generators import rdb_samples as samples
from tests.support.harness import START_MS, Harness, record_events


@pytest.fixture
def redis() -> Harness:
    return Harness()


@pytest.mark.parametrize(
    ("request_", "expected_events", "changes"),
    [
        (("ZADD", "z", 9, "new"), [("zadd", b"z")], 1),
        (("ZADD", "z", 1, "a"), [], 0),
        (("ZADD", "z", 9, "a", 9, "new", 2, "b"), [("zadd", b"z")], 2),
        (("ZADD", "z", "XX", 9, "new"), [], 0),
        (("ZADD", "z", "INCR", 9, "a"), [("zincr", b"z")], 1),
        (("ZINCRBY", "z", 0, "a"), [], 0),
        (("ZINCRBY", "z", 1, "a"), [("zincr", b"z")], 1),
        (("ZREM", "z", "a", "x"), [("zrem", b"z")], 1),
        (("ZREM", "z", "a", "b", "c"), [("zrem", b"z"), ("del", b"z")], 3),
        (("ZREM", "z", "x"), [], 0),
        (("ZREMRANGEBYRANK", "z", 0, 1), [("zremrangebyrank", b"z")], 2),
        (("ZREMRANGEBYSCORE", "z", 0, 9), [("zremrangebyscore", b"z"), ("del", b"z")], 3),
        (("ZREMRANGEBYLEX", "z", "[a", "[a"), [("zremrangebylex", b"z")], 1),
        (("ZPOPMIN", "z"), [("zpopmin", b"z")], 1),
        (("ZPOPMAX", "z", 2), [("zpopmax", b"z")], 2),
        (("ZPOPMAX", "z", 9), [("zpopmax", b"z"), ("del", b"z")], 3),
        (("ZMPOP", 1, "z", "MIN", "COUNT", 2), [("zpopmin", b"z")], 2),
        (("ZUNIONSTORE", "d", 1, "z"), [("zunionstore", b"d")], 1),
        (("ZINTERSTORE", "z", 2, "z", "nothing"), [("del", b"z")], 1),
        (("ZDIFFSTORE", "d", 2, "z", "z"), [], 0),
        (("ZRANGESTORE", "d", "z", 0, 1), [("zrangestore", b"d")], 1),
        (("ZRANGE", "z", 0, -1), [], 0),
        (("GEOADD", "z", 1, 1, "p", 2, 2, "q"), [("zadd", b"z")], 2),
        (("GEOSEARCHSTORE", "d", "z", "FROMLONLAT", 0, 0, "BYRADIUS", 1, "m"), [], 0),
        (("GEOSEARCHSTORE", "d", "z", "FROMMEMBER", "a", "BYRADIUS", 1, "m"), [("geosearchstore", b"d")], 3),
        (("GEORADIUSBYMEMBER", "z", "a", 1, "m", "STORE", "d"), [("georadiusstore", b"d")], 3),
    ],
)
def test_writes_emit_events_and_count_changes(
    redis: Harness, request_: tuple[object, ...], expected_events: list[tuple[str, bytes]], changes: int
) -> None:
    redis.run("ZADD", "z", 1, "a", 2, "b", 3, "c")
    before = redis.node.rdb_saver.unsaved_changes
    seen = record_events(redis)
    redis.run(*request_)
    assert seen == expected_events
    assert redis.node.rdb_saver.unsaved_changes - before == changes


def test_emptied_sorted_set_loses_its_expiry(redis: Harness) -> None:
    redis.run("ZADD", "z", 1, "a")
    redis.node.databases[0].expires[b"z"] = START_MS + 500
    redis.run("ZPOPMIN", "z")
    assert redis.node.databases[0].expires == {}
    assert len(redis.node.databases[0]) == 0


@pytest.mark.parametrize(
    "request_",
    [
        ("ZADD", "z", "x", "a"),
        ("ZADD", "z", 1, "a", "x", "b"),
        ("ZADD", "z", "NX", "XX", 1, "a"),
        ("ZINCRBY", "z", "nan", "a"),
        ("GEOADD", "z", 1, 1, "a", 200, 1, "b"),
        ("ZUNIONSTORE", "z", 1, "a", "BOGUS"),
        ("GEOSEARCHSTORE", "z", "a", "FROMMEMBER", "x", "BYRADIUS", -1, "m"),
    ],
)
def test_rejected_request_creates_no_key(redis: Harness, request_: tuple[object, ...]) -> None:
    assert redis.error(*request_).startswith("ERR ")
    assert len(redis.node.databases[0]) == 0


def test_increment_that_gives_nan_changes_nothing(redis: Harness) -> None:
    redis.run("ZADD", "z", "inf", "a")
    assert redis.error("ZINCRBY", "z", "-inf", "a") == "ERR resulting score is not a number (NaN)"
    assert redis.run("ZSCORE", "z", "a") == float("inf")


def test_excessive_negative_count_is_rejected(redis: Harness) -> None:
    redis.run("ZADD", "z", 1, "a")
    assert redis.error("ZRANDMEMBER", "z", -(1 << 40)) == "ERR value is out of range"
    assert redis.run("ZRANDMEMBER", "nothing", -(1 << 40)) == []


@pytest.mark.parametrize(
    ("request_", "keys"),
    [
        (("ZUNIONSTORE", "d", 2, "a", "b", "WEIGHTS", 1, 2), [b"d", b"a", b"b"]),
        (("ZINTER", 2, "a", "b", "WITHSCORES"), [b"a", b"b"]),
        (("ZMPOP", 1, "a", "MIN"), [b"a"]),
        (("ZRANGESTORE", "d", "a", 0, -1), [b"d", b"a"]),
        (("GEOSEARCHSTORE", "d", "a", "FROMMEMBER", "x", "BYRADIUS", 1, "m"), [b"d", b"a"]),
        (("GEORADIUS", "a", 1, 1, 1, "m", "STORE", "d"), [b"a", b"d"]),
        (("GEORADIUS", "a", 1, 1, 1, "m", "STORE", "d", "STOREDIST", "e"), [b"a", b"e"]),
        (("GEORADIUSBYMEMBER", "a", "STORE", 1, "m", "ASC"), [b"a"]),
        (("GEORADIUS", "a", 1, 1, 1, "m"), [b"a"]),
    ],
)
def test_commands_declare_their_keys(redis: Harness, request_: tuple[object, ...], keys: list[bytes]) -> None:
    assert redis.run("COMMAND", "GETKEYS", *request_) == keys


def test_keys_of_several_slots_are_refused() -> None:
    redis = Harness(clustered=True)
    for request in (
        ("ZUNIONSTORE", "{a}d", 2, "{a}x", "{b}y"),
        ("ZINTERCARD", 2, "{a}x", "{b}y"),
        ("ZRANGESTORE", "{a}d", "{b}x", 0, -1),
        ("GEORADIUS", "{a}x", 1, 1, 1, "m", "STORE", "{b}d"),
    ):
        assert redis.error(*request).startswith("CROSSSLOT")
    assert redis.run("ZADD", "{a}x", 1, "m") == 1
    assert redis.run("ZUNIONSTORE", "{a}d", 2, "{a}x", "{a}y") == 1


def test_zunion_accepts_plain_sets(redis: Harness) -> None:
    redis.run("SADD", "ints", 1, 2, 3)
    redis.run("SADD", "texts", "a", "1")
    redis.run("ZADD", "z", 5, "1", 7, "b")
    assert redis.run("ZUNION", 3, "ints", "texts", "z", "WITHSCORES") == [
        *(b"2", 1.0, b"3", 1.0, b"a", 1.0, b"1", 7.0, b"b", 7.0)
    ]


# Payloads -------------------------------------------------------------------------------------------------------------


def make_zset(size: int) -> ZSet:
    return ZSet.from_loaded({b"member:%d" % at: at / 4 for at in range(size)}, listpack=size <= 128)


@pytest.mark.parametrize("size", [1, 128, 129, 2000])
def test_payloads_round_trip(size: int) -> None:
    value = make_zset(size)
    restored = restore(dump(value))
    assert isinstance(restored, ZSet)
    assert restored.list_ascending() == value.list_ascending()
    assert dump(value)[0] == (17 if size <= 128 else 5)


@pytest.mark.parametrize("size", [1, 128, 129, 511, 512, 513, 2000])
def test_chunked_and_whole_payloads_are_equal(size: int) -> None:
    value = make_zset(size)
    assert b"".join(zsets.save_chunked(value, SaveOptions())) == b"".join(zsets.save(value, SaveOptions()))


@pytest.mark.parametrize("name", ["text", "binary"])
def test_payload_that_arrives_byte_by_byte_is_parsed_once(name: str) -> None:
    body = OLD[name]
    load = LOADERS[body[0]]
    assert load is not None
    cursor = RdbCursor(body, 1)
    for end in range(1, len(body) + 1):
        cursor.end = end
        cursor.pos = cursor.mark = max(cursor.mark, 1)
        try:
            value = load(cursor)
        except NeedMoreData:
            continue
        assert end == len(body)
        assert isinstance(value, ZSet)
        assert len(value) == body[1]


OLD = {
    "text": b"\x03\x03\x01a\x031.5\x01b\xfe\x01c\xff",
    "binary": b"\x05\x02\x01a" + struct.pack("<d", -2.5) + b"\x01b" + struct.pack("<d", float("inf")),
    "ziplist": b"\x0c" + encode_string(samples.ziplist([b"a", b"1", b"b", b"2.5", b"c", b"inf"]), False),
    "listpack": b"\x11" + encode_string(listpack.encode([b"a", b"1", b"b", b"2.5", b"ccc", b"-70000"]), False),
}


def test_old_encodings_are_read() -> None:
    infinity = float("inf")
    expected = {
        "text": {b"a": 1.5, b"b": infinity, b"c": -infinity},
        "binary": {b"a": -2.5, b"b": infinity},
        "ziplist": {b"a": 1.0, b"b": 2.5, b"c": infinity},
        "listpack": {b"a": 1.0, b"b": 2.5, b"ccc": -70000.0},
    }
    for name, body in OLD.items():
        value = restore(samples.seal(body))
        assert isinstance(value, ZSet)
        assert value.as_mapping() == expected[name]


@pytest.mark.parametrize(
    "body",
    [
        b"\x05\x00",
        b"\x05\x02\x01a" + bytes(8) + b"\x01a" + bytes(8),
        b"\x05\x01\x01a" + struct.pack("<d", float("nan")),
        b"\x05\x01\x01a" + bytes(7),
        b"\x05\x81\x10" + bytes(7) + b"\x01a" + bytes(8),
        b"\x03\x01\x01a\xfd",
        b"\x03\x01\x01a\x03abc",
        b"\x03\x01\x01a\x03nan",
        b"\x11" + encode_string(listpack.encode([]), False),
        b"\x11" + encode_string(listpack.encode([b"a"]), False),
        b"\x11" + encode_string(listpack.encode([b"a", b"1", b"a", b"2"]), False),
        b"\x11" + encode_string(listpack.encode([b"a", b"x"]), False),
        b"\x11" + encode_string(listpack.encode([b"a", b"nan"]), False),
    ],
)
def test_bad_payloads_are_refused(redis: Harness, body: bytes) -> None:
    assert redis.error("RESTORE", "k", 0, samples.seal(body)) == "ERR Bad data format"


@pytest.mark.parametrize("name", OLD)
def test_corrupted_payload_with_a_valid_checksum_is_rejected_or_usable(redis: Harness, name: str) -> None:
    source = random.Random(7)
    accepted = 0
    for _ in range(1500):
        body = bytearray(OLD[name])
        for _ in range(source.randrange(1, 3)):
            body[source.randrange(1, len(body))] = source.randrange(256)
        try:
            value = restore(samples.seal(bytes(body)))
        except PayloadError:
            continue
        assert isinstance(value, ZSet)
        accepted += 1
        redis.run("RESTORE", "k", 0, samples.seal(bytes(body)), "REPLACE")
        redis.run("ZADD", "k", 1, "new")
        members = redis.run("ZRANGE", "k", 0, -1)
        assert [redis.run("ZRANK", "k", member) for member in members] == list(range(len(members)))
        redis.run("ZPOPMAX", "k", 2)
        dump(value)
    assert accepted > 20


def test_copy_and_rename(redis: Harness) -> None:
    redis.run("ZADD", "z", *[text for at in range(300) for text in (at, f"m{at}")])
    redis.run("COPY", "z", "clone")
    redis.run("ZREM", "z", "m5")
    redis.run("RENAME", "z", "other")
    assert redis.run("ZCARD", "clone") == 300
    assert redis.run("ZRANK", "other", "m6") == 5
    assert redis.run("TYPE", "clone") == "zset"
    assert redis.run("OBJECT", "ENCODING", "clone") == b"skiplist"


# Scanning -------------------------------------------------------------------------------------------------------------


@given(st.lists(st.tuples(st.booleans(), st.integers(0, 1999)), max_size=400), st.integers(1, 200))
@settings(max_examples=20, deadline=None)
def test_scan_returns_every_member_that_exists_throughout(changes: list[tuple[bool, int]], count: int) -> None:
    redis = Harness()
    redis.run("ZADD", "z", *[text for at in range(1500) for text in (at, f"m{at}")])
    kept = {b"m%d" % at for at in range(1500)} - {b"m%d" % at for adds, at in changes if not adds}
    cursor, left = b"0", list(changes)
    names: set[bytes] = set()
    while True:
        cursor, texts = redis.run("ZSCAN", "z", cursor, "COUNT", count)
        names |= set(texts[::2])
        if cursor == b"0":
            break
        for adds, at in left[:30]:
            redis.run("ZADD", "z", -at, f"m{at}") if adds else redis.run("ZREM", "z", f"m{at}")
        del left[:30]
    assert names >= kept


def test_scanning_without_scores(redis: Harness) -> None:
    redis.run("ZADD", "z", 1, "a", 2, "b")
    assert redis.run("ZSCAN", "z", 0, "NOSCORES") == [b"0", [b"a", b"b"]]


def _fill(redis: Harness, size: int) -> None:
    redis.run("ZADD", "k", *[one for at in range(size) for one in (at, f"m{at}")])


@pytest.mark.parametrize("size", [20, 200])
@pytest.mark.parametrize("count", [None, 1, 15, -30])
def test_random_members_are_uniform_and_distinct_for_a_positive_count(redis: Harness, size: int, count: int | None) -> None:
    _fill(redis, size)
    seen = Counter[bytes]()
    while seen.total() < 100 * size:
        members = redis.run("ZRANDMEMBER", "k", count) if count else [redis.run("ZRANDMEMBER", "k")]
        assert len(members) == abs(count or 1)
        assert (count or 1) < 0 or len(set(members)) == len(members)
        seen.update(members)
    assert len(seen) == size
    assert 40 < min(seen.values()) <= max(seen.values()) < 180  # The mean is 100, and the standard deviation at most 10.


@pytest.mark.parametrize("line", ["ZADD k 0 m0", "ZADD k -0 m1", "ZINCRBY k 1 m1", "ZADD k NX 1 m1"])
def test_update_converts_a_listpack_after_the_limit_is_lowered_to_zero(redis: Harness, line: str) -> None:
    _fill(redis, 20)
    redis.run("CONFIG", "SET", "zset-max-listpack-entries", 0)
    redis.run(*line.split())
    assert redis.run("OBJECT", "ENCODING", "k") == b"skiplist"


@pytest.mark.parametrize("size", [3, 200])
def test_extreme_indexes_and_counts_do_not_wrap(redis: Harness, size: int) -> None:
    low, high = -(2**63), 2**63 - 1
    _fill(redis, size)
    members = [b"m%d" % at for at in range(size)]
    assert redis.run("ZRANGE", "k", low, high) == members
    assert redis.run("ZREVRANGE", "k", low, high) == members[::-1]
    assert redis.run("ZRANGE", "k", high, high) == redis.run("ZRANGE", "k", low, low) == []
    assert redis.run("ZRANGEBYSCORE", "k", 1, "inf", "LIMIT", 1, high) == members[2:]
    assert redis.run("ZREVRANGEBYSCORE", "k", "inf", 1, "LIMIT", 1, high) == members[-2:0:-1]
    assert redis.run("ZRANGEBYSCORE", "k", 1, "inf", "LIMIT", high, low) == []
    assert redis.error("ZMPOP", high, "k", "MIN") == "ERR syntax error"
    assert len(redis.run("ZRANDMEMBER", "k", high)) == size
    assert len(redis.run("ZPOPMAX", "k", high)) == 2 * size
