"""Set commands in process: keyspace events, propagation, expiry, scans and cross-slot checks."""

import random
from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hashslot.node.commands.sets.commands import _RANDOM_MEMBERS_MAX
from tests.support.harness import START_MS, Harness, record_events
from tests.support.oracle.oracle import PropagationRecorder


@pytest.fixture
def redis() -> Harness:
    return Harness()


@pytest.mark.parametrize(
    ("request_", "expected_events", "changes"),
    [
        (("SADD", "s", "x"), [("sadd", b"s")], 1),
        (("SADD", "s", "a"), [], 0),
        (("SADD", "s", "a", "x", "y"), [("sadd", b"s")], 2),
        (("SREM", "s", "a", "b", "x"), [("srem", b"s")], 2),
        (("SREM", "s", "x"), [], 0),
        (("SREM", "s", "a", "b", "c"), [("srem", b"s"), ("del", b"s")], 3),
        (("SMOVE", "s", "t", "a"), [("srem", b"s"), ("sadd", b"t")], 2),
        (("SMOVE", "one", "s", "a"), [("srem", b"one"), ("del", b"one")], 1),
        (("SMOVE", "s", "t", "x"), [], 0),
        (("SMOVE", "s", "s", "a"), [], 0),
        (("SPOP", "s"), [("spop", b"s")], 1),
        (("SPOP", "one"), [("spop", b"one"), ("del", b"one")], 1),
        (("SPOP", "s", 2), [("spop", b"s")], 2),
        (("SPOP", "s", 3), [("spop", b"s"), ("del", b"s")], 3),
        (("SPOP", "s", 0), [], 0),
        (("SINTERSTORE", "d", "s", "one"), [("sinterstore", b"d")], 1),
        (("SINTERSTORE", "one", "s", "nothing"), [("del", b"one")], 1),
        (("SINTERSTORE", "d", "s", "nothing"), [], 0),
        (("SUNIONSTORE", "d", "s", "one"), [("sunionstore", b"d")], 1),
        (("SDIFFSTORE", "s", "s", "one"), [("sdiffstore", b"s")], 1),
        (("SDIFFSTORE", "s", "s", "s"), [("del", b"s")], 1),
        (("SMEMBERS", "s"), [], 0),
    ],
)
def test_writes_emit_events_and_count_changes(
    redis: Harness, request_: tuple[object, ...], expected_events: list[tuple[str, bytes]], changes: int
) -> None:
    redis.run("SADD", "s", "a", "b", "c")
    redis.run("SADD", "one", "a")
    before = redis.node.rdb_saver.unsaved_changes
    seen = record_events(redis)
    redis.run(*request_)
    assert seen == expected_events
    assert redis.node.rdb_saver.unsaved_changes - before == changes


def test_spop_is_propagated_as_its_effect(redis: Harness) -> None:
    propagated = PropagationRecorder(redis)
    propagated.capture(b"SADD", b"s", *[b"%d" % at for at in range(3000)])
    (removal,) = propagated.capture(b"SPOP", b"s")
    assert removal[:2] == [b"SREM", b"s"]
    assert redis.run("SISMEMBER", "s", removal[2]) == 0
    many = propagated.capture(b"SPOP", b"s", b"2500")
    assert [len(one) for one in many if one[0] == b"SREM"] == [1026, 1026, 454]
    assert propagated.capture(b"SPOP", b"s", b"1000") == [[b"DEL", b"s"]]
    redis.node.config.set_many({"lazyfree-lazy-server-del": "yes"})
    propagated.capture(b"SADD", b"s", b"a")
    assert propagated.capture(b"SPOP", b"s", b"1") == [[b"UNLINK", b"s"]]


def test_replica_has_the_same_set_after_random_pops(redis: Harness) -> None:
    replica = Harness(seed=2)
    propagated = PropagationRecorder(redis)
    rng = random.Random(8)
    for _ in range(300):
        members = [rng.choice((b"%d", b"m%d")) % rng.randrange(300) for _ in range(9)]
        for request in ([b"SADD", b"s", *members], [b"SPOP", b"s"], [b"SPOP", b"s", b"%d" % rng.randrange(9)]):
            for command in propagated.capture(*request):
                if command[0] not in (b"MULTI", b"EXEC"):
                    replica.run(*command)
        assert set(replica.run("SMEMBERS", "s")) == set(redis.run("SMEMBERS", "s"))
    assert redis.run("SCARD", "s") > 100


def test_emptied_set_loses_its_expiry(redis: Harness) -> None:
    for request in (("SPOP", "s"), ("SPOP", "s", 1), ("SREM", "s", "a"), ("SMOVE", "s", "t", "a")):
        redis.run("SADD", "s", "a")
        redis.node.databases[0].expires[b"s"] = START_MS + 500
        redis.run(*request)
        assert redis.run("EXISTS", "s") == 0
        redis.run("SADD", "s", "b")
        assert redis.run("PTTL", "s") == -1
        redis.run("DEL", "s", "t")


def test_expired_destination_is_treated_as_absent(redis: Harness) -> None:
    redis.run("SADD", "s", "a", "b")
    redis.run("SADD", "t", "x")
    redis.run("PEXPIRE", "t", 10)
    redis.advance(11)
    redis.run("SMOVE", "s", "t", "a")
    assert redis.run("SMEMBERS", "t") == [b"a"]
    assert redis.run("PTTL", "t") == -1


def test_multi_key_commands_declare_their_keys(redis: Harness) -> None:
    redis = Harness(clustered=True)
    assert redis.run("COMMAND", "GETKEYS", "SINTERCARD", 2, "a", "b", "LIMIT", 3) == [b"a", b"b"]
    assert redis.run("COMMAND", "GETKEYS", "SUNIONSTORE", "d", "a", "b") == [b"d", b"a", b"b"]
    for request in ("SINTERCARD 2 a b", "SUNIONSTORE a b", "SINTER a b", "SMOVE a b 1"):
        assert redis.error(*request.split()).startswith("CROSSSLOT")
    redis.run("SADD", "{x}a", 1, 2)
    assert redis.run("SUNIONSTORE", "{x}d", "{x}a", "{x}nothing") == 2


def test_excessive_negative_count_is_rejected(redis: Harness) -> None:
    redis.run("SADD", "s", "a")
    for count in (-_RANDOM_MEMBERS_MAX - 1, -(1 << 62)):
        assert redis.error("SRANDMEMBER", "s", count) == "ERR value is out of range"
    assert redis.run("SRANDMEMBER", "nothing", -(1 << 62)) == []


@given(st.lists(st.tuples(st.sampled_from("ard"), st.integers(0, 400)), max_size=200), st.integers(1, 40))
@settings(max_examples=60, deadline=None)
def test_scan_returns_every_member_that_exists_throughout(steps: list[tuple[str, int]], count: int) -> None:
    redis = Harness()
    always = {b"always%d" % at for at in range(1100)}
    redis.run("SADD", "s", *always)
    cursor, found = b"0", set()
    pending = list(steps)
    while True:
        cursor, page = redis.run("SSCAN", "s", cursor, "COUNT", count)
        found.update(page)
        if cursor == b"0":
            break
        for action, number in pending[:5]:
            if action == "a":
                redis.run("SADD", "s", f"other{number}")
            elif action == "r":
                redis.run("SREM", "s", f"other{number}")
            else:
                redis.run("SRANDMEMBER", "s", 2)
        del pending[:5]
    assert always <= found


def test_scan_of_a_large_set_is_not_quadratic(redis: Harness) -> None:
    """Measured by counts, not by time: the members returned, and that the set is listed only once."""
    redis.run("SADD", "s", *[f"m{at}" for at in range(50_000)])
    cursor, seen, calls = b"0", 0, 0
    while True:
        cursor, page = redis.run("SSCAN", "s", cursor, "COUNT", 100)
        seen += len(page)
        calls += 1
        if cursor == b"0":
            break
    assert (seen, calls) == (50_000, 500)


def test_copies_are_independent(redis: Harness) -> None:
    for members in (range(5), [f"m{at}" for at in range(5)], [f"m{at}" for at in range(500)]):
        redis.run("DEL", "s")
        redis.run("SADD", "s", *members)
        redis.run("COPY", "s", "t", "REPLACE")
        redis.run("SPOP", "t", 3)
        redis.run("SADD", "s", "new")
        assert redis.run("SCARD", "s") == len(members) + 1
        assert redis.run("SCARD", "t") == len(members) - 3
        assert redis.run("SISMEMBER", "t", "new") == 0


def test_same_seed_gives_the_same_random_members(redis: Harness) -> None:
    draws = []
    for _ in range(2):
        harness = Harness(seed=77)
        harness.run("SADD", "s", *range(1000))
        draws.append([harness.run("SPOP", "s"), harness.run("SPOP", "s", 5), harness.run("SRANDMEMBER", "s", -5)])
    assert draws[0] == draws[1]


_FORMS = {
    "intset": [b"%d" % number for number in range(100)],
    "listpack": [b"m%d" % number for number in range(100)],
    "listpack with zero bytes": [b"\0%d" % number for number in range(100)],
    "hashtable": [b"m%d" % number for number in range(300)],
}


@pytest.mark.parametrize("form", _FORMS)
def test_each_member_is_equally_likely_to_be_popped(redis: Harness, form: str) -> None:
    redis.run("SADD", "k", *_FORMS[form])
    drawn: Counter[bytes] = Counter()
    for _ in range(100 * len(_FORMS[form])):
        member = redis.run("SPOP", "k")
        drawn[member] += 1
        redis.run("SADD", "k", member)
    assert drawn.keys() == set(_FORMS[form])
    assert 40 < min(drawn.values()) <= max(drawn.values()) < 180  # 100 expected; about six standard deviations


@pytest.mark.parametrize("form", _FORMS)
def test_a_count_chooses_distinct_members_unless_it_is_negative(redis: Harness, form: str) -> None:
    members = set(_FORMS[form])
    redis.run("SADD", "k", *_FORMS[form])
    assert set(redis.run("SRANDMEMBER", "k", -20_000)) == members
    for count in (1, 20, 70):
        assert len(set(redis.run("SRANDMEMBER", "k", count)) & members) == count
        popped = set(redis.run("SPOP", "k", count))
        assert len(popped & members) == count
        members -= popped
        assert set(redis.run("SMEMBERS", "k")) == members
