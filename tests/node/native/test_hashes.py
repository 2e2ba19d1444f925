"""The native hash handlers behave like the Python handlers."""

from __future__ import annotations

from random import Random

import pytest

from hashslot.node.text.numbers import LLONG_MAX
from tests.node.native.handler_comparison import core, one_of, random_request, seeded_random, some_of
from tests.node.native.strict_comparison import StrictComparison, run_native

_KEYS = (b"a", b"b")
_TEXTS = (
    b"1",
    b"-7",
    b"9223372036854775807",
    b"",
    b"text",
    b"\xc3\xa9t\xc3\xa9",
    b"\0\r\n",
    b"\xc1",
    b"x\xc0y\xff",
    b"\xff\1",
    b"x" * 64,
)
_FIELDS = (*_TEXTS, *(b"field %d" % number for number in range(20)))


def _pairs(random: Random) -> list[bytes]:
    return [random.choice(texts) for _ in range(random.choice((1, 2, 3, 12))) for texts in (_FIELDS, _TEXTS)]


_WORDS = {
    "KEY": one_of(*_KEYS),
    "FIELD": one_of(*_FIELDS),
    "NAMES": some_of(*_FIELDS),
    "TEXT": one_of(*_TEXTS),
    "PAIRS": _pairs,
    "SECONDS": one_of(b"5", b"6", b"7", b"-1", b"99999999999999"),
    "CONDITION": one_of(b"NX", b"xx", b"GT", b"LT"),
    "LONG": one_of(b"x" * 65),
}
_REQUESTS = """
HSET KEY FIELD TEXT
HSET KEY FIELD TEXT
HSET KEY PAIRS
HMSET KEY PAIRS
HSETNX KEY FIELD TEXT
HINCRBY KEY counter 5
HINCRBY KEY counter -100
HINCRBY KEY é 99999999
HDEL KEY NAMES
HDEL KEY NAMES
HDEL KEY FIELD
HGET KEY FIELD
HMGET KEY NAMES
HEXISTS KEY FIELD
HLEN KEY
HGETALL KEY
HKEYS KEY
HVALS KEY
HSTRLEN KEY FIELD
HINCRBYFLOAT KEY float 0.1
HSCAN KEY 0
HSCAN KEY 0 MATCH *1* COUNT 3 NOVALUES
HGETDEL KEY FIELDS 2 FIELD float
HTTL KEY FIELDS 1 FIELD
HPTTL KEY FIELDS 2 FIELD FIELD
HEXPIRETIME KEY FIELDS 1 FIELD
HPEXPIRETIME KEY FIELDS 1 FIELD
"""
_RARE = """
HSET KEY FIELD LONG
HSET KEY LONG TEXT
HINCRBY KEY FIELD 1
RENAME KEY KEY
HPEXPIRE KEY 5500 FIELDS 2 FIELD FIELD
DEL KEY
HPEXPIRE KEY 5000 FIELDS 1 FIELD
HPERSIST KEY FIELDS 1 FIELD
HEXPIRE KEY SECONDS CONDITION FIELDS 2 FIELD counter
HEXPIREAT KEY 1900000000 FIELDS 1 FIELD
HPEXPIREAT KEY 1900000000001 CONDITION FIELDS 1 FIELD
HGETEX KEY FIELDS 1 FIELD
HGETEX KEY EX SECONDS FIELDS 2 FIELD counter
HGETEX KEY PERSIST FIELDS 2 FIELD counter
HSETEX KEY FIELDS 1 FIELD TEXT
HSETEX KEY FNX FIELDS 2 FIELD TEXT counter 1
SET KEY TEXT
DEL KEY
"""


@pytest.mark.parametrize(("entries", "rare"), [(0, 0.02), (5, 0.1), (20, 0.3), (128, 0.1), (128, 0), (LLONG_MAX, 0)])
def test_random_requests_match_the_python_handlers(entries: int, rare: float) -> None:
    random = seeded_random(f"hashes {entries}")
    engines = StrictComparison(random, _KEYS, {"hash-max-listpack-entries": entries})
    for _ in range(2500):
        request = random_request(random, _RARE if random.random() < rare else _REQUESTS, _WORDS)
        engines.check(*request, may_decline=request[0] == b"RENAME" or request[-1] == request[-2])
    engines.compare_all()


def test_expiry_times_match_while_they_outgrow_their_packed_form() -> None:
    random = seeded_random("packed expiry times")
    engines = StrictComparison(random, (b"k",), {"hash-max-listpack-entries": 512})
    names = [*_TEXTS, *(b"field %d" % number for number in range(150))]
    for _ in range(10):
        engines.check(b"DEL", b"k")
        engines.check(b"HSET", b"k", *(text for name in names for text in (name, b"v")))
        for _ in range(30):
            fields = random.sample(names, random.choice((1, 1, 3, 3, 10, 20, 120)))
            command = random.choice(([b"HEXPIRE", b"k", b"%d" % random.randrange(5, 8)], [b"HPERSIST", b"k"]))
            engines.check(*command, b"FIELDS", b"%d" % len(fields), *fields)
            engines.check(b"HPEXPIRETIME", b"k", b"FIELDS", b"%d" % len(names), *names)
    engines.compare_all()


def test_a_hash_with_an_expired_field_is_left_to_python() -> None:
    engines = StrictComparison(seeded_random("expired fields"), (b"k",))
    engines.check(b"HSET", b"k", b"a", b"1", b"b", b"2")
    engines.check(b"HPEXPIRE", b"k", b"100", b"FIELDS", b"1", b"a")
    expiry_ms = engines.plain.node.now_ms + 100
    assert core.run_handler(engines.keyspace, [b"HGET", b"k", b"a"], now_ms=expiry_ms - 1) is not None
    assert core.run_handler(engines.keyspace, [b"HGET", b"k", b"a"], now_ms=expiry_ms) is None


@pytest.mark.parametrize("size", [20, 200])
def test_hrandfield_returns_fields_with_their_values(size: int) -> None:
    engines = StrictComparison(seeded_random("random fields"), (b"k",), {"hash-max-listpack-entries": 128})
    engines.check(b"HRANDFIELD", b"k")
    engines.check(b"HRANDFIELD", b"k", b"-5")
    fields = {b"\xc1%d" % number: b"\xff%d" % number for number in range(size)}
    engines.check(b"HSET", b"k", *[text for pair in fields.items() for text in pair])
    for count in (b"0", b"%d" % size, b"9999"):
        engines.check(b"HRANDFIELD", b"k", count)
        engines.check(b"HRANDFIELD", b"k", count, b"WITHVALUES")
    assert run_native(engines, b"HRANDFIELD", b"k") in fields
    assert set(run_native(engines, b"HRANDFIELD", b"k", b"-9999")) == set(fields)
    for count in (3, size - 1):
        reply = run_native(engines, b"HRANDFIELD", b"k", b"%d" % count, b"WITHVALUES")
        assert len(set(reply[::2])) == count
        assert [fields[name] for name in reply[::2]] == reply[1::2]
