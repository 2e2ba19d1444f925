"""FT.SUGADD, FT.SUGGET, FT.SUGDEL and FT.SUGLEN. The scores and the payload were recorded from Redis Stack 7.4."""

import random

import pytest

from hashslot.node.binary.errors import EmptyValue
from hashslot.node.persistence.encodings.modules import PartReader
from hashslot.node.persistence.encodings.suggestions import MODULES
from hashslot.node.protocol.errors import WRONG_TYPE
from hashslot.node.types import suggestions
from tests.support.harness import Harness
from tests.support.seeds import FUZZ_SEED

REDIS_PAYLOAD = (
    b"\x07\x81\xb6\xb8\x9e\xb7*^\xd0\x01\x02\x02\x05\x06hello\x00\x04\x00\x00\x00\x00\x00\x00\x00@\x05\x03ppK\x05\x05Help\x00"
    b"\x04\x00\x00\x00\x00\x00\x00\xf8?\x05\x01\x00\x00\x0c\x00\xf8\x89\xd7\xd5d\xbb\x03\xe3"
)


@pytest.fixture
def redis():
    harness = Harness()
    assert harness.run("FT.SUGADD", "s", "hello", 2, "PAYLOAD", "pp") == 1
    assert harness.run("FT.SUGADD", "s", "Help", 1.5) == 2
    return harness


@pytest.mark.parametrize(
    ("options", "reply"),
    [
        ("he WITHSCORES WITHPAYLOADS", [b"hello", b"1", b"pp", b"Help", b"0.8660253882408142", None]),
        ("hello WITHSCORES", [b"hello", b"2147483648"]),
        ("HEL WITHSCORES MAX 1", [b"hello", b"1.154700517654419"]),
        ("hal FUZZY WITHSCORES", [b"hello", b"0.15627172589302063", b"Help", b"0.1435447484254837"]),
        ("helloo FUZZY WITHSCORES", [b"hello", b"0.19139298796653748"]),
        ("zz", []),
    ],
)
def test_suggestions_are_ranked_as_in_redis(redis, options, reply):
    assert redis.query("FT.SUGGET", "s", *options.split()) == reply


def test_incr_adds_to_the_score_and_keeps_the_payload(redis):
    assert redis.run("FT.SUGADD", "s", "hello", 3, "INCR") == 2
    assert redis.query("FT.SUGGET", "s", "hell", "WITHSCORES", "WITHPAYLOADS") == [b"hello", b"3.535533905029297", b"pp"]


def test_exact_match_in_any_case_comes_first(redis):
    redis.run("FT.SUGADD", "s", "helper", 1000)
    assert redis.query("FT.SUGGET", "s", "hELP") == [b"Help", b"helper"]


def test_trim_drops_matches_far_below_the_best(redis):
    redis.run("FT.SUGADD", "s", "hello", 100)
    assert redis.query("FT.SUGGET", "s", "he", "TRIM") == [b"hello"]


def test_deleting_needs_the_exact_case_and_the_last_string_takes_the_key_with_it(redis):
    assert [redis.run("FT.SUGDEL", "s", text) for text in ("help", "Help", "hello", "hello")] == [0, 1, 1, 0]
    assert redis.run("FT.SUGADD", "s", "ignored", 0) == 0
    assert (redis.run("EXISTS", "s"), redis.run("FT.SUGLEN", "s"), redis.run("FT.SUGGET", "s", "h")) == (0, 0, None)


def test_invalid_request_changes_nothing(redis):
    redis.run("SET", "string", "x")
    redis.run("FT.SUGADD", "s", "Help", "inf")
    assert redis.error("FT.SUGADD", "string", "a", 1) == redis.error("FT.SUGGET", "string", "a") == WRONG_TYPE
    assert (
        redis.error("FT.SUGADD", "s", "a", "x")
        == redis.error("FT.SUGADD", "s", "Help", "-inf", "INCR")
        == "ERR invalid score"
    )
    assert redis.error("FT.SUGADD", "s", "a", 1, "foo") == "Unknown argument `foo`"
    assert redis.error("FT.SUGGET", "s", "a", "MAX", 0) == "MAX: Value is outside acceptable bounds"
    assert redis.run("FT.SUGLEN", "s") == 2


def test_payload_of_redis_is_restored(redis):
    redis.run("RESTORE", "r", 0, REDIS_PAYLOAD)
    assert redis.run("TYPE", "r") == "trietype0"
    assert redis.run("DUMP", "r") == redis.run("DUMP", "s")
    assert redis.run("DUMP", "s")[:-10] == REDIS_PAYLOAD[:-10].replace(b"ppK", b"pp\0")


def test_empty_dictionary_of_redis_is_skipped():
    with pytest.raises(EmptyValue):
        next(MODULES[0].load(PartReader([0])))


def is_within_one_edit(first, second):
    while first and second and first[0] == second[0]:
        first, second = first[1:], second[1:]
    return first[1:] == second[1:] or first[1:] == second or first == second[1:]


def test_matches_equal_those_of_a_scan_after_random_changes(monkeypatch):
    monkeypatch.setattr(suggestions, "BLOCK_ENTRIES_MAX", 4)
    rng, redis, present = random.Random(FUZZ_SEED), Harness(), set()
    for _ in range(600):
        text, prefix = ("".join(rng.choices("abBé\0", k=rng.randint(1, 4))) for _ in range(2))
        if rng.random() < 0.6:
            present.add(text)
            assert redis.run("FT.SUGADD", "s", text, rng.randint(1, 9)) == len(present)
        else:
            assert redis.run("FT.SUGDEL", "s", text) == (text in present)
            present.discard(text)
        for options, is_match in (((), str.__eq__), (("FUZZY",), is_within_one_edit)):
            expected = [one for one in present if any(is_match(one.lower()[:end], prefix.lower()) for end in range(5))]
            found = redis.query("FT.SUGGET", "s", prefix, "MAX", 1000, *options) or []
            assert sorted(one.decode() for one in found) == sorted(expected)
