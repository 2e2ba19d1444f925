"""The native string and key handlers behave like the Python handlers."""

from __future__ import annotations

from random import Random

import pytest

from tests.engine.handler_comparison import HandlerComparison, one_of, random_request, seeded_random, some_of
from tests.engine.value_comparison import ValueComparison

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
"""


def test_random_requests_match_the_python_handlers() -> None:
    random = seeded_random("strings")
    for _ in range(20):
        engines = ValueComparison()
        for _ in range(300):
            engines.serve(*random_request(random, _REQUESTS, _WORDS), protocol=random.choice((2, 3)))
            if random.random() < 0.05:
                engines.plain.advance(random.randint(1, 3000))
        for key in _KEYS:
            engines.compare(key)


_FAST_PATH_REQUESTS = """
SET k v | SET k 12 | SET k v EX 10 | SET k v PX 10 NX | SET k v XX KEEPTTL | SET k v GET | SETEX k 10 v | SETNX k v | GET k
GET none | MGET {k}1 {k}2 | MSET {k}1 v {k}2 12 | INCR n | DECR n | INCRBY n 5 | DECRBY n 5 | INCR new | APPEND k v
APPEND long v | APPEND new v | SET long v | GET long | STRLEN k | GETRANGE k 0 -1 | EXISTS k none | DEL k none | UNLINK long
EXPIRE k 10 | EXPIRE none 10 | PEXPIRE k 10 | TTL k | PTTL k | TYPE k | TYPE long | PERSIST k
"""


@pytest.mark.parametrize("request_text", _FAST_PATH_REQUESTS.strip().replace("\n", " | ").split(" | "))
def test_common_requests_take_the_fast_path(request_text: str) -> None:
    engines = HandlerComparison()
    for before in ("SET k text", "SET n 5", "SET long text", "APPEND long er"):
        assert engines.run(*before.encode().split())
    assert engines.run(*request_text.encode().split())
