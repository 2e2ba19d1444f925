"""The native sorted set handlers behave like the Python handlers."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest
from hiredis import Reader

from tests.node.native.handler_comparison import core, one_of, random_request, seeded_random, some_of
from tests.node.native.ordered_comparison import OrderedValueComparison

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
    assert not engines.declined


_TABLE = """
ZADD KEY ADD_OPTIONS SCORE MEMBER
ZADD KEY ADD_OPTIONS PAIRS
ZADD KEY PAIRS
ZADD KEY PAIRS
ZADD KEY PAIRS
ZADD KEY ADD_OPTIONS INCR SCORE MEMBER
ZINCRBY KEY SCORE MEMBER
ZREM KEY MEMBERS
ZMSCORE KEY MEMBERS
ZRANK KEY MEMBER WITHSCORE
ZREVRANK KEY MEMBER withscore
ZPOPMIN KEY
ZPOPMAX KEY
ZPOPMIN KEY NUMBER
ZPOPMAX KEY NUMBER
BZPOPMIN KEY KEY TIMEOUT
BZPOPMAX KEY TIMEOUT
ZMPOP 2 KEY KEY SIDE
ZMPOP NUMBER KEY SIDE COUNT NUMBER
BZMPOP TIMEOUT 2 KEY KEY SIDE COUNT NUMBER
ZRANDMEMBER KEY 1000 WITHSCORES
ZRANGE KEY NUMBER NUMBER OPTIONS
ZRANGE KEY BOUND BOUND BYSCORE OPTIONS
ZRANGE KEY LEX LEX BYLEX OPTIONS
ZREVRANGE KEY NUMBER NUMBER OPTIONS
ZRANGEBYSCORE KEY BOUND BOUND OPTIONS
ZREVRANGEBYSCORE KEY BOUND BOUND OPTIONS
ZRANGEBYLEX KEY LEX LEX OPTIONS
ZREVRANGEBYLEX KEY LEX LEX OPTIONS
ZCOUNT KEY BOUND BOUND
ZLEXCOUNT KEY LEX LEX
ZREMRANGEBYRANK KEY NUMBER NUMBER
ZREMRANGEBYSCORE KEY BOUND BOUND
ZREMRANGEBYLEX KEY LEX LEX
"""
_NAMES = (*[b"%c" % letter for letter in b"abcdefghijklmnopqrstuvwxyz"], b"ab", b"", b"\xff")
_NUMBERS = (b"0", b"0", b"1", b"1", b"2", b"3", b"9", b"-1", b"-2", b"9223372036854775807", b"-9223372036854775808", b"x")
_LIMITS = [[b"LIMIT", offset, count] for offset in (b"0", b"2", b"-1") for count in (b"0", b"1", b"3", b"-1")]


@pytest.mark.parametrize("scores", [(b"0",), (*_SCORES, b"1e400", b"1e-400", b"+2", b"1.7982375761088438e+9", b"1e", b"-")])
@pytest.mark.parametrize(("entries", "names"), [(128, _NAMES), (128, (*_NAMES, b"a\0b")), (8, _NAMES), (0, _NAMES)])
def test_ranges_and_pops_match_the_python_handlers(
    entries: int, names: tuple[bytes, ...], scores: tuple[bytes, ...]
) -> None:
    random = seeded_random(f"ranges {entries} {len(names)} {len(scores)}")
    generators = {
        "KEY": one_of(b"k", b"k", b"other"),
        "MEMBER": one_of(*names),
        "MEMBERS": some_of(*names),
        "SCORE": one_of(*scores),
        "PAIRS": lambda random: [
            one for _ in range(random.randint(1, 12)) for one in (random.choice(scores[:12]), random.choice(names))
        ],
        "ADD_OPTIONS": lambda random: list(random.choice(_OPTIONS)),
        "NUMBER": one_of(*_NUMBERS),
        "TIMEOUT": one_of(b"0", b"0.5", b"1", b"-1"),
        "SIDE": one_of(b"MIN", b"max", b"MIN", b"left"),
        "BOUND": lambda random: [random.choice((b"", b"(")) + random.choice((*scores, b"-inf", b"+inf", b"1"))],
        "LEX": lambda random: [
            random.choice((b"-", b"+", b"x", *[sign + random.choice(names) for sign in (b"[", b"(") * 3]))
        ],
        "OPTIONS": lambda random: [
            *random.choice(([], [], [b"REV"])),
            *random.choice(([], random.choice(_LIMITS))),
            *random.choice(([], [b"WITHSCORES"])),
        ],
    }
    engines = OrderedValueComparison(random, {"zset-max-listpack-entries": entries})
    for _ in range(1500):
        engines.serve_on_keys(random_request(random, _TABLE, generators), (b"k", b"other"))
    assert engines.served.keys() == {line.split()[0].encode() for line in _TABLE.strip().splitlines()}


_COMMON_REQUESTS = """
ZADD k 1.7982375761088438e+9 job
ZADD k NX CH 5 a 6 b
ZADD k GT INCR 5 a
ZADD new 1 a-member-that-is-too-long-for-a-listpack-because-it-has-more-than-64-bytes
ZREM new a-member-that-is-too-long-for-a-listpack-because-it-has-more-than-64-bytes
ZRANGEBYSCORE k -inf (50 WITHSCORES LIMIT 0 5
ZRANGE k +inf 7365581106159615 BYSCORE REV LIMIT 0 1
ZREVRANGEBYLEX k + [m LIMIT 1 2
ZCOUNT k (1 +inf
ZLEXCOUNT k - +
ZMSCORE k m1 missing
ZRANK k m30 WITHSCORE
ZPOPMIN k
ZPOPMAX k 2
BZPOPMIN missing k 0.5
BZPOPMAX missing 1
ZMPOP 2 missing k MIN COUNT 2
BZMPOP 0 1 k MAX
ZREMRANGEBYSCORE k 0 20
ZREMRANGEBYRANK k 0 -21
ZREMRANGEBYLEX k - +
"""


def _fill(engines: OrderedValueComparison, size: int) -> None:
    for start in range(0, size, 20):
        assert engines.run(b"ZADD", b"k", *[one for at in range(start, start + 20) for one in (b"%d" % at, b"m%d" % at)])


@pytest.mark.parametrize("size", [60, 3000])
def test_common_requests_take_the_fast_path(size: int) -> None:
    engines = OrderedValueComparison(seeded_random("common"))
    _fill(engines, size)
    for request in _COMMON_REQUESTS.strip().splitlines():
        engines.serve_natively(request)


@pytest.mark.parametrize("size", [20, 200])
@pytest.mark.parametrize("count", [None, 1, 15, -30])
def test_random_members_are_uniform_and_distinct_for_a_positive_count(size: int, count: int | None) -> None:
    engines = OrderedValueComparison(seeded_random("random members"))
    _fill(engines, size)
    seen, reader = Counter[bytes](), Reader()
    while seen.total() < 100 * size:
        reader.feed(core.run_handler(engines.keyspace, [b"ZRANDMEMBER", b"k", *([b"%d" % count] if count else [])])[0])
        members = reader.gets() if count else [reader.gets()]
        assert len(members) == abs(count or 1)
        assert (count or 1) < 0 or len(set(members)) == len(members)
        seen.update(members)
    assert seen.keys() == engines.python_value(b"k").as_mapping().keys()
    assert 40 < min(seen.values()) <= max(seen.values()) < 180  # The mean is 100, and the standard deviation at most 10.


@pytest.mark.parametrize("size", [0, 20, 300])
@pytest.mark.parametrize("options", ["", "COUNT 50 MATCH m1*", "NOSCORES"])
def test_every_page_of_a_scan_matches_the_python_handler(size: int, options: str) -> None:
    engines = OrderedValueComparison(seeded_random("scans"))
    _fill(engines, size)
    for at, score in enumerate((*_SCORES[:15], b"1e17", b"1e-7") if size else ()):
        assert engines.run(b"ZADD", b"k", score, b"m1:%d" % at)
    cursor, reader = None, Reader()
    while cursor != b"0":
        request = [b"ZSCAN", b"k", cursor or b"0", *options.encode().split()]
        assert engines.run(*request), request
        reader.feed(engines.propagated.reply)
        cursor = reader.gets()[0]


@pytest.mark.parametrize("request_text", ["ZADD k 0 m0", "ZADD k -0 m1", "ZINCRBY k 1 m1", "ZADD k NX 1 m1"])
def test_update_converts_a_listpack_after_the_limit_is_lowered_to_zero(request_text: str) -> None:
    engines = OrderedValueComparison(seeded_random("lowered limit"))
    _fill(engines, 20)
    engines.plain.run("CONFIG", "SET", "zset-max-listpack-entries", 0)
    engines.limits["zset_entries"] = 0
    engines.serve_natively(request_text)
    assert engines.python_value(b"k").skiplist
