"""The native hash handlers behave like the Python handlers."""

from __future__ import annotations

from random import Random

import pytest

from hashslot.node.text.numbers import LLONG_MAX
from tests.engine.handler_comparison import one_of, random_request, seeded_random, some_of
from tests.engine.value_comparison import ValueComparison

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
    "FIELDS": some_of(*_FIELDS),
    "TEXT": one_of(*_TEXTS),
    "PAIRS": _pairs,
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
HDEL KEY FIELDS
HDEL KEY FIELDS
HDEL KEY FIELD
HGET KEY FIELD
HMGET KEY FIELDS
HEXISTS KEY FIELD
HLEN KEY
HGETALL KEY
HKEYS KEY
HVALS KEY
"""
_RARE = """
HSET KEY FIELD LONG
HSET KEY LONG TEXT
HINCRBY KEY FIELD 1
HRANDFIELD KEY
HPEXPIRE KEY 5000 FIELDS 1 FIELD
HPERSIST KEY FIELDS 1 FIELD
SET KEY TEXT
DEL KEY
"""


@pytest.mark.parametrize(("entries", "rare"), [(0, 0.02), (5, 0.02), (20, 0.02), (128, 0.02), (128, 0), (LLONG_MAX, 0)])
def test_random_requests_match_the_python_handlers(entries: int, rare: float) -> None:
    random = seeded_random(f"hashes {entries}")
    engines = ValueComparison({"hash-max-listpack-entries": entries})
    for _ in range(3000):
        table = _RARE if random.random() < rare else _REQUESTS
        engines.serve(
            *random_request(random, table, _WORDS), protocol=random.choice((2, 3)), compare_value=random.random() < 0.3
        )
    for key in _KEYS:
        engines.compare(key)
    if not rare:
        assert engines.served.total() > 50 * engines.declined.total(), engines.declined
