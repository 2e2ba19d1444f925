"""The native sorted set handlers behave like the Python handlers."""

from __future__ import annotations

from random import Random

import pytest

from tests.engine.handler_comparison import seeded_random
from tests.engine.ordered_comparison import OrderedValueComparison

_MEMBERS = {b"small": 20, b"odd": 140, b"big": 4000}
"""The number of distinct members that each key may have."""
_SCORES = (
    b"0", b"-0", b"1", b"2", b"3", b"-7", b"1.5", b"0.1", b"-0.30000000000000004", b"1700000000.1234567", b"inf", b"-inf",
    b"1e5", b"9007199254740993", b"123456789012345678901234567890", b"0x10", b"952.19144", b".5", b"5.", b"nan", b"none",
    b"4611686018427387905",
)  # fmt: skip
_ODD = (b"", b"a\0b", b"m" * 64, b"n" * 65, b"\xff\xfe", b"l" * 9000)
_OPTIONS = (
    (), (), (), (b"NX",), (b"xx",), (b"GT",), (b"lt",), (b"CH",), (b"XX", b"CH"), (b"LT", b"CH"), (b"NX", b"GT"), (b"INCR",),
)  # fmt: skip
_RANGE_OPTIONS = ((), (), (b"WITHSCORES",), (b"REV",), (b"withscores", b"REV"), (b"BYLEX",))
_INDICES = (b"0", b"1", b"5", b"-1", b"-3", b"-40", b"99", b"2000", b"-9223372036854775808", b"9223372036854775807", b"none")


def _member(random: Random, key: bytes) -> bytes:
    if key == b"odd" and random.random() < 0.1:
        return random.choice(_ODD)
    return b"%d" % random.randrange(_MEMBERS[key])


def _request(random: Random, key: bytes) -> list[bytes]:
    member, score = _member(random, key), random.choice((*_SCORES, *[b"%d" % random.randrange(1000)] * 20))
    count = random.choice((1, 1, 1, 2, 9))
    pairs = [one for _ in range(count) for one in (random.choice(_SCORES[:12]), _member(random, key))]
    members = [_member(random, key) for _ in range(random.choice((1, 1, 3)))]
    read, place, options = random.choice((b"ZRANGE", b"ZREVRANGE")), random.randrange(4000), random.choice(_RANGE_OPTIONS)
    return random.choice(
        [
            [b"ZADD", key, score, member], [b"ZADD", key, score, member], [b"ZADD", key, *random.choice(_OPTIONS), *pairs],
            [b"ZADD", key, *random.choice(_OPTIONS), score, member], [b"ZINCRBY", key, score, member],
            [b"ZREM", key, *members], [b"ZSCORE", key, member], [b"ZCARD", key],
            [random.choice((b"ZRANK", b"ZREVRANK")), key, member],
            [read, key, random.choice(_INDICES), random.choice(_INDICES), *options],
            [read, key, b"%d" % place, b"%d" % (place + 50), *options],
        ]
    )  # fmt: skip


def test_random_requests_match_the_python_handlers() -> None:
    random = seeded_random("sorted sets")
    for entries, size in ((128, 64), (128, 64), (128, 64), (0, 64), (5, 64), (128, 1), (300, 10000), (100, 0)):
        engines = OrderedValueComparison(random, {"zset-max-listpack-entries": entries, "zset-max-listpack-value": size})
        for _ in range(500):
            engines.serve(*_request(random, b"small"), protocol=random.choice((2, 3)))
            engines.serve(*_request(random, b"odd"), protocol=random.choice((2, 3)))


@pytest.mark.parametrize("scores", [1, 5, 100, 100_000])
def test_large_sorted_set_stays_in_order(scores: int) -> None:
    random = seeded_random("big sorted sets")
    engines = OrderedValueComparison(random)
    pairs = [one for member in range(0, 4000, 3) for one in (b"%d" % random.randrange(scores), b"%d" % member)]
    for at in range(0, len(pairs), 60):
        engines.serve(b"ZADD", b"big", *pairs[at : at + 60], compare_value=False)
    for turn in range(2000):
        request = _request(random, b"big")
        if random.random() < 0.6:
            request = [b"ZADD", b"big", b"%d" % random.randrange(scores), _member(random, b"big")]
        engines.serve(*request, protocol=random.choice((2, 3)), compare_value=turn % 100 == 0)
    members = list(engines.python_value(b"big").as_mapping())
    random.shuffle(members)
    while members:
        engines.serve(b"ZREM", b"big", *members[:9], compare_value=len(members) % 100 == 0)
        engines.serve(b"ZRANK", b"big", members[-1], compare_value=False)
        del members[:9]
    engines.compare(b"big", "all are gone")


def test_a_leaderboard_is_served_natively_while_it_grows() -> None:
    random = seeded_random("leaderboards")
    engines = OrderedValueComparison(random)
    for turn in range(6000):
        player = b"player:%d" % random.randrange(3000)
        engines.serve(b"ZINCRBY", b"board", b"%d" % random.randrange(50), player, compare_value=turn % 1000 == 0)
        engines.serve(b"ZREVRANGE", b"board", b"0", b"9", b"WITHSCORES", compare_value=False)
    assert engines.declined.total() < 20
