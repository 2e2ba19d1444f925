"""The native string and key handlers behave like the Python handlers."""

from __future__ import annotations

from random import Random

import pytest

from tests.node.native.handler_comparison import HandlerComparison, one_of, random_request, seeded_random, some_of
from tests.node.native.strict_comparison import StrictComparison, run_native

_KEYS = (b"a", b"b", b"a longer key", b"k" * 300, b"")
_NUMBERS = (b"0", b"1", b"-1", b"10", b"-7", b"100", b"9223372036854775807", b"-9223372036854775808", b"9223372036854775808")
_TEXTS = (*_NUMBERS, b"-0", b"007", b"+1", b"", b"text", b"\r\n\0\xff", b"x" * 44, b"y" * 45, b"z" * 5000)
_OPTIONS = """
EX 5
px 1500
EXAT 1700000009
PXAT 1700000009999
NX
xx
Get
KEEPTTL
EX 0
EX 9223372036854775
IFEQ 1
IFNE text
PERSIST
PXAT 5
"""


def _options(random: Random) -> list[bytes]:
    return [word.encode() for line in random.sample(_OPTIONS.split("\n"), random.randint(1, 3)) for word in line.split()]


def _pairs(random: Random) -> list[bytes]:
    return [random.choice(texts) for _ in range(random.randint(1, 4)) for texts in (_KEYS, _TEXTS)]


_WORDS = {
    "KEY": one_of(*_KEYS),
    "KEYS": some_of(*_KEYS),
    "PAIRS": _pairs,
    "TEXT": one_of(*_TEXTS),
    "NUMBER": one_of(*_NUMBERS),
    "OPTIONS": _options,
    "OPTION": lambda random: random.choice(_OPTIONS.split("\n")).encode().split(),
    "OFFSET": one_of(b"0", b"1", b"50", b"-1", b"9223372036854775807"),
    "CONDITION": one_of(b"NX", b"xx", b"GT", b"LT"),
    "PATTERN": one_of(b"*", b"a*", b"?", b"[a-b]", b"*k*", b""),
}
_REQUESTS = """
GET KEY
SET KEY TEXT
SET KEY NUMBER
SET KEY TEXT
RPUSH KEY TEXT
RPUSH KEY TEXT
SET KEY TEXT OPTIONS
SETNX KEY TEXT
SETEX KEY NUMBER TEXT
PSETEX KEY NUMBER TEXT
MGET KEYS
MSET PAIRS
INCR KEY
DECR KEY
INCRBY KEY NUMBER
DECRBY KEY NUMBER
APPEND KEY TEXT
STRLEN KEY
GETRANGE KEY NUMBER NUMBER
EXISTS KEYS
DEL KEYS
UNLINK KEY
EXPIRE KEY NUMBER
PEXPIRE KEY NUMBER
EXPIREAT KEY 1700000005
PEXPIREAT KEY 1700000005000
TTL KEY
PTTL KEY
TYPE KEY
PERSIST KEY
SET KEY TEXT OPTION
GETSET KEY TEXT
GETDEL KEY
GETEX KEY OPTION
GETEX KEY OPTIONS
DELEX KEY
DELEX KEY IFEQ TEXT
DELEX KEY ifne TEXT
DELIFEQ KEY TEXT
MSETNX PAIRS
MSETEX 2 KEY TEXT KEY TEXT OPTION
MSETEX 1 KEY TEXT OPTIONS
SETRANGE KEY OFFSET TEXT
SUBSTR KEY NUMBER NUMBER
INCRBYFLOAT KEY 0.1
TOUCH KEYS
RENAME KEY KEY
RENAMENX KEY KEY
EXPIRE KEY 10 CONDITION
PEXPIRE KEY 5000 CONDITION CONDITION
PEXPIREAT KEY 1700000005000 CONDITION
EXPIRETIME KEY
PEXPIRETIME KEY
HSET KEY field TEXT
ZADD KEY 1 member
DBSIZE
SCAN 0 MATCH PATTERN
SCAN 0 COUNT 2 TYPE STRING
"""


def _is_left_to_python(engines: StrictComparison, request: list[bytes]) -> bool:
    """Return whether a valid request may be declined: it repeats an option, adds numbers of very different sizes, or
    involves a time that has passed, because without the dispatcher a handler cannot expire keys.
    """
    node = engines.plain.node
    has_expired_key = min(node.databases[0].expires.values(), default=2**63) <= node.now_ms
    sets_absolute_time = request[0] in (b"SET", b"MSETEX") and {b"EXAT", b"PXAT"} & set(map(bytes.upper, request))
    may_be_past = b"EXPIRE" in request[0] or request[0] == b"GETEX" or sets_absolute_time
    is_repeated = request.count(b"PXAT") > 1 or request.count(b"EX") > 1
    return has_expired_key or bool(may_be_past) or is_repeated or request[0] == b"INCRBYFLOAT"


def test_random_requests_match_the_python_handlers() -> None:
    random = seeded_random("strings")
    for _ in range(20):
        engines = StrictComparison(random, _KEYS, compare_rate=0.5)
        for _ in range(400):
            request = random_request(random, _REQUESTS, _WORDS)
            engines.check(*request, may_decline=_is_left_to_python(engines, request))
            if random.random() < 0.05:
                engines.plain.advance(random.randint(1, 3000))
        engines.compare_all()


def _random_decimal(random: Random) -> bytes:
    whole, fraction = (random.randrange(10 ** random.randint(0, size)) for size in (8, 17))
    forms = (b"%d" % whole, b"%d.%d" % (whole, fraction), b".%d" % fraction, b"%d.5e-%02d" % (whole, fraction % 9))
    return random.choice((b"", b"", b"-", b"+")) + random.choice(forms)


def test_float_increments_give_the_same_digits() -> None:
    random = seeded_random("floats")
    engines = StrictComparison(random, (b"k",))
    for _ in range(3000):
        engines.check(b"INCRBYFLOAT", b"k", _random_decimal(random))
        if random.random() < 0.3:
            engines.check(b"SET", b"k", _random_decimal(random))
    for text in (b"1e3", b"0x10", b"1e-30", b"1" * 20, b"9" * 39, b"-0", b"1.", b".", b"", b"1e-", b"1..2", b"inf", b" 1"):
        engines.check(b"SET", b"k", b"0")
        engines.check(b"INCRBYFLOAT", b"k", text, may_decline=True)


def test_a_full_scan_returns_the_same_pages() -> None:
    engines = StrictComparison(seeded_random("scan"), ())
    for number in range(3000):
        engines.check(b"SET" if number % 3 else b"SADD", b"key:%d" % number, b"1")
    for options in ("COUNT 100", "MATCH key:1* COUNT 70", "TYPE set MATCH *[0-4] COUNT 500"):
        cursor = None
        while cursor != b"0":
            engines.check(b"SCAN", cursor or b"0", *options.encode().split())
            cursor = engines.plain.run("SCAN", cursor or b"0", *options.split())[0]


def test_patterns_match_the_same_keys() -> None:
    random = seeded_random("patterns")
    engines = StrictComparison(random, ())
    for _ in range(60):
        engines.check(b"SET", bytes(random.choices(b"aab-]^\\\xff", k=random.randint(0, 4))), b"1")
    for _ in range(2000):
        pattern = bytes(random.choices(b"ab**?[[]^-\\\xff", k=random.randint(0, 7)))
        engines.check(b"SCAN", b"0", b"COUNT", b"99", b"MATCH", pattern)


def test_randomkey_returns_every_key() -> None:
    engines = StrictComparison(seeded_random("random keys"), ())
    engines.check(b"RANDOMKEY")
    engines.check(b"MSET", b"a", b"1", b"b", b"1", b"c", b"1")
    assert {run_native(engines, b"RANDOMKEY") for _ in range(200)} == {b"a", b"b", b"c"}


_FAST_PATH_REQUESTS = """
SET k v | SET k 12 | SET k v EX 10 | SET k v PX 10 NX | SET k v XX KEEPTTL | SET k v GET | SETEX k 10 v | SETNX k v | GET k
GET none | MGET {k}1 {k}2 | MSET {k}1 v {k}2 12 | INCR n | DECR n | INCRBY n 5 | DECRBY n 5 | INCR new | APPEND k v
APPEND long v | APPEND new v | SET long v | GET long | STRLEN k | GETRANGE k 0 -1 | EXISTS k none | DEL k none | UNLINK long
EXPIRE k 10 | EXPIRE none 10 | PEXPIRE k 10 | TTL k | PTTL k | TYPE k | TYPE long | PERSIST k
EXPIRE k 10 NX | PEXPIRE k 10 GT | EXPIREAT k 1800000000 LT | GETEX k | GETEX k EX 10 | GETEX k PERSIST | INCRBYFLOAT n 1.5
"""


@pytest.mark.parametrize("request_text", _FAST_PATH_REQUESTS.strip().replace("\n", " | ").split(" | "))
def test_common_requests_take_the_fast_path(request_text: str) -> None:
    engines = HandlerComparison()
    for before in ("SET k text", "SET n 5", "SET long text", "APPEND long er"):
        assert engines.run(*before.encode().split())
    assert engines.run(*request_text.encode().split())
