"""Hash commands in process: keyspace events, and sampling and scanning of large hashes."""

import random
from collections import Counter
from collections.abc import Iterator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hashslot.node.settings.config import Config
from hashslot.node.types.hash import Hash
from tests.support.harness import START_MS, Harness, record_events


@pytest.fixture
def redis() -> Harness:
    return Harness()


def fill_hash(redis: Harness, size: int) -> Hash:
    """Create and return the hash `h`, whose fields f0, f1, ... have their numbers as values."""
    redis.run("HSET", "h", *[text for at in range(size) for text in (f"f{at}", at)])
    found = redis.node.databases[0].get_mapping(b"h")[b"h"]
    assert isinstance(found, Hash)
    return found


@pytest.mark.parametrize(
    ("request_", "expected_events", "changes"),
    [
        (("HSET", "h", "a", 1), [("hset", b"h")], 1),
        (("HSET", "h", "a", 1, "b", 2, "c", 3), [("hset", b"h")], 3),
        (("HMSET", "h", "a", 1, "b", 2), [("hset", b"h")], 2),
        (("HSETNX", "h", "new", 1), [("hset", b"h")], 1),
        (("HSETNX", "h", "a", 1), [], 0),
        (("HINCRBY", "h", "a", 1), [("hincrby", b"h")], 1),
        (("HINCRBYFLOAT", "h", "a", 1), [("hincrbyfloat", b"h")], 1),
        (("HDEL", "h", "a"), [("hdel", b"h")], 1),
        (("HDEL", "h", "a", "b", "x"), [("hdel", b"h"), ("del", b"h")], 2),
        (("HDEL", "h", "x"), [], 0),
        (("HGETALL", "h"), [], 0),
    ],
)
def test_writes_emit_events_and_count_changes(
    redis: Harness, request_: tuple[object, ...], expected_events: list[tuple[str, bytes]], changes: int
) -> None:
    redis.run("HSET", "h", "a", 1, "b", 2)
    before = redis.node.rdb_saver.unsaved_changes
    seen = record_events(redis)
    redis.run(*request_)
    assert seen == expected_events
    assert redis.node.rdb_saver.unsaved_changes - before == changes


def test_emptied_hash_loses_its_expiry(redis: Harness) -> None:
    redis.run("HSET", "h", "a", 1)
    redis.node.databases[0].expires[b"h"] = START_MS + 500
    redis.run("HSET", "h", "b", 1)
    assert redis.node.databases[0].expires[b"h"] == START_MS + 500
    redis.run("HDEL", "h", "a", "b")
    assert redis.node.databases[0].expires == {}
    assert len(redis.node.databases[0]) == 0


def test_rejected_request_creates_no_key(redis: Harness) -> None:
    for request in (("HINCRBY", "h", "a", "x"), ("HINCRBYFLOAT", "h", "a", "inf"), ("HSET", "h", "a", 1, "b")):
        assert redis.error(*request).startswith("ERR ")
    assert len(redis.node.databases[0]) == 0


def test_replies_are_unaffected_by_later_writes(redis: Harness) -> None:
    redis.run("HSET", "h", "a", 1)
    replies = [redis.run(name, "h") for name in ("HGETALL", "HKEYS", "HVALS")]
    replies.append(redis.run("HSCAN", "h", 0)[1])
    redis.run("HSET", "h", "a", 2, "b", 3)
    assert replies == [{b"a": b"1"}, [b"a"], [b"1"], [b"a", b"1"]]


# Random sampling ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("size", [5, 100, 400])
@pytest.mark.parametrize("disturbed", [False, True])
def test_every_field_is_sampled_equally_often(size: int, disturbed: bool) -> None:
    redis = Harness(seed=7)
    fill_hash(redis, size)
    if disturbed:
        redis.run("HRANDFIELD", "h", -1)
        redis.run("HDEL", "h", *[f"f{at}" for at in range(0, size, 3)])
        redis.run("HSET", "h", *[text for at in range(0, size, 6) for text in (f"f{at}", 1)])
        redis.run("HSET", "h", "new", 1)
    fields = redis.run("HKEYS", "h")
    draws = 200 * len(fields)
    sampled: Counter[bytes] = Counter(redis.run("HRANDFIELD", "h", -draws))
    assert sampled.keys() == set(fields)
    # Chi-squared test: the mean is about len(fields), and 6 standard deviations are allowed.
    surplus = sum((count - 200) ** 2 for count in sampled.values()) / 200
    assert surplus < len(fields) + 6 * (2 * len(fields)) ** 0.5


@pytest.mark.parametrize("size", [10, 128, 129, 1000])
@pytest.mark.parametrize("share", [0.01, 0.2, 0.5, 1, 2])
def test_positive_count_returns_distinct_fields(redis: Harness, size: int, share: float) -> None:
    fill_hash(redis, size)
    count = max(1, int(size * share))
    sampled = redis.run("HRANDFIELD", "h", count)
    assert len(sampled) == len(set(sampled)) == min(count, size)
    pairs = redis.run("HRANDFIELD", "h", count, "WITHVALUES")
    assert all(value == name[1:] for name, value in zip(pairs[::2], pairs[1::2], strict=True))


def test_sampling_a_large_hash_builds_its_index_once() -> None:
    """Checked by identity, not by time: the sampling index is built once and survives writes."""
    found = Hash({b"%d" % at: b"" for at in range(200_000)})
    source = random.Random(5)
    found.sample(-1, False, source).to_list()
    index = found._sampling_index
    for at in range(1000):
        found.remove(b"%d" % at)
        assert found.put(b"new%d" % at, b"", Config())
        (sampled,) = found.sample(-1, False, source).to_list()
        assert sampled in found
    assert found._sampling_index is index


@given(st.lists(st.tuples(st.sampled_from("ard"), st.integers(0, 200)), max_size=300), st.integers(0, 1 << 30))
@settings(max_examples=60, deadline=None)
def test_sampled_fields_exist_after_any_additions_and_removals(steps: list[tuple[str, int]], seed: int) -> None:
    found = Hash({b"start%d" % at: b"" for at in range(600)})
    limits = Config()
    source = random.Random(seed)
    for action, number in steps:
        field = b"%d" % number if number > 100 else b"start%d" % number
        if action == "a":
            found.put(field, b"", limits)
        elif action == "r":
            found.remove(field)
        else:
            assert set(found.as_mapping()) >= set(found.sample(-3, False, source).to_list())
    index = found._sampling_index
    if index is not None:
        assert set(index.names) - index.removed == set(found.as_mapping())
        assert len(index.names) == len(set(index.names))


def test_excessive_negative_count_is_rejected(redis: Harness) -> None:
    fill_hash(redis, 3)
    assert redis.error("HRANDFIELD", "h", -(1 << 40)) == "ERR value is out of range"
    assert redis.run("HRANDFIELD", "nothing", -(1 << 40)) == []
    assert redis.run("HRANDFIELD", "h", 1 << 40) == [b"f0", b"f1", b"f2"]
    redis.run("HSET", "h", "f0", "x" * (1 << 20), "f1", "x" * (1 << 20), "f2", "x" * (1 << 20))
    assert len(redis.run("HRANDFIELD", "h", -2000)) == 2000
    assert redis.error("HRANDFIELD", "h", -2000, "WITHVALUES") == "ERR value is out of range"


# Scanning -------------------------------------------------------------------------------------------------------------


def scan_all(redis: Harness, *options: object) -> list[bytes]:
    """Return all fields of `h` in the order in which HSCAN returns them."""
    cursor, names = b"0", []
    while True:
        cursor, texts = redis.run("HSCAN", "h", cursor, *options)
        names += texts[::2]
        if cursor == b"0":
            return names


def test_small_hash_is_scanned_in_one_call(redis: Harness) -> None:
    fill_hash(redis, 512)
    cursor, texts = redis.run("HSCAN", "h", 0, "COUNT", 1)
    assert cursor == b"0"
    assert len(texts) == 1024


@pytest.mark.parametrize("size", [513, 1024, 1025, 5000])
def test_large_hash_is_scanned_in_pages(redis: Harness, size: int) -> None:
    fill_hash(redis, size)
    cursor, texts = redis.run("HSCAN", "h", 0)
    assert cursor != b"0"
    assert len(texts) == 20
    names = scan_all(redis, "COUNT", 100)
    assert sorted(names) == sorted(b"f%d" % at for at in range(size))
    assert redis.run("HSCAN", "h", 0, "COUNT", size, "NOVALUES")[1] == names


class CountedFields(dict[bytes, bytes]):
    """A dict that counts how often it is iterated."""

    iterations = 0

    def __iter__(self) -> Iterator[bytes]:
        self.iterations += 1
        return super().__iter__()


def test_scan_iterates_a_large_hash_once(redis: Harness) -> None:
    found = fill_hash(redis, 5000)
    fields = found.store = CountedFields(found.as_mapping())
    assert len(scan_all(redis, "COUNT", 10)) == 5000
    assert fields.iterations == 1


@given(st.lists(st.tuples(st.booleans(), st.integers(0, 1999)), max_size=400), st.integers(1, 200))
@settings(max_examples=30, deadline=None)
def test_scan_returns_every_field_that_exists_throughout(changes: list[tuple[bool, int]], count: int) -> None:
    redis = Harness()
    fill_hash(redis, 1500)
    kept = {b"f%d" % at for at in range(1500)} - {b"f%d" % at for adds, at in changes if not adds}
    cursor, left = b"0", list(changes)
    names: set[bytes] = set()
    while True:
        cursor, texts = redis.run("HSCAN", "h", cursor, "COUNT", count)
        names |= set(texts[::2])
        if cursor == b"0":
            break
        for adds, at in left[:30]:
            redis.run("HSET", "h", f"f{at}", at) if adds else redis.run("HDEL", "h", f"f{at}")
        del left[:30]
    assert names >= kept


def test_scans_of_two_keys_can_be_interleaved(redis: Harness) -> None:
    fill_hash(redis, 3000)
    redis.run("HSET", "g", *[text for at in range(3000) for text in (f"g{at}", at)])
    cursors = {"h": b"0", "g": b"0"}
    names: dict[str, set[bytes]] = {"h": set(), "g": set()}
    while True:
        for key in cursors:
            cursors[key], texts = redis.run("HSCAN", key, cursors[key], "COUNT", 700, "NOVALUES")
            names[key] |= set(texts)
        if cursors == {"h": b"0", "g": b"0"}:
            break
    assert names == {key: {b"%s%d" % (prefix, at) for at in range(3000)} for key, prefix in (("h", b"f"), ("g", b"g"))}


def test_cached_reply_is_invalidated_by_every_write(redis: Harness) -> None:
    """Tries each way to change a small hash or sorted set between two identical reads."""
    redis.run("HSET", "h", "a", 1, "b", 2)
    redis.run("ZADD", "z", 1, "a", 2, "b")
    for change, fields in (
        ("HSET h a 3", {b"a": b"3", b"b": b"2"}),
        ("HSET h c 1 d 2", {b"a": b"3", b"b": b"2", b"c": b"1", b"d": b"2"}),
        ("HDEL h c d", {b"a": b"3", b"b": b"2"}),
        ("HINCRBY h a 1", {b"a": b"4", b"b": b"2"}),
        ("HINCRBYFLOAT h a 0.5", {b"a": b"4.5", b"b": b"2"}),
        ("HSETNX h e 1", {b"a": b"4.5", b"b": b"2", b"e": b"1"}),
        ("HGETDEL h FIELDS 1 e", {b"a": b"4.5", b"b": b"2"}),
        ("HSETEX h FIELDS 1 a 9", {b"a": b"9", b"b": b"2"}),
        ("HPEXPIRE h 10 FIELDS 1 a", {b"a": b"9", b"b": b"2"}),
    ):
        assert redis.run("HGETALL", "h") == redis.run("HGETALL", "h")
        redis.run(*change.split())
        assert redis.run("HGETALL", "h") == fields, change
    redis.advance(10)
    assert redis.run("HGETALL", "h") == {b"b": b"2"}
    for change, members in (
        ("ZADD z 3 a", [b"b", b"a"]),
        ("ZINCRBY z -5 a", [b"a", b"b"]),
        ("ZADD z 0 c", [b"a", b"c", b"b"]),
        ("ZREM z c", [b"a", b"b"]),
        ("ZPOPMAX z", [b"a"]),
    ):
        assert redis.run("ZRANGE", "z", 0, -1) == redis.run("ZRANGE", "z", 0, -1)
        redis.run(*change.split())
        assert redis.run("ZRANGE", "z", 0, -1) == members, change
