"""The native set handlers behave like the Python handlers."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from hashslot.node.protocol import resp
from tests.node.native.handler_comparison import core, one_of, random_request, seeded_random, some_of
from tests.node.native.strict_comparison import StrictComparison, decode_reply, run_native
from tests.node.native.value_comparison import ValueComparison

_KEYS = (b"a", b"b", b"c")
_NUMBERS = (
    b"0",
    b"1",
    b"-1",
    b"32767",
    b"-32768",
    b"32768",
    b"-2147483648",
    b"2147483648",
    b"-9223372036854775808",
    b"9223372036854775807",
)
_TEXTS = (b"", b"-0", b"07", b"text", b"\xff\xc0", b"x" * 64, *(b"member %d" % number for number in range(20)))


def _members(random: Random) -> list[bytes]:
    return random.choices(random.choice((_NUMBERS, _NUMBERS, _TEXTS + _NUMBERS)), k=random.choice((1, 1, 1, 2, 5, 12)))


_WORDS = {
    "KEY": one_of(*_KEYS),
    "KEYS": some_of(*_KEYS * 3, b"none"),
    "MEMBER": one_of(*_NUMBERS, *_TEXTS[:9], b"\0"),
    "MEMBERS": _members,
    "LONG": one_of(b"x" * 65),
    "ZERO": one_of(b"a\0b", b"\0"),
}
_REQUESTS = """
SADD KEY MEMBERS
SADD KEY MEMBERS
SREM KEY MEMBERS
SREM KEY MEMBERS
SISMEMBER KEY 1
SMISMEMBER KEY MEMBERS
SCARD KEY
SMEMBERS KEY
SREM KEY ZERO
SMISMEMBER KEY ZERO
SADD KEY MEMBERS
SADD KEY MEMBERS
SMOVE KEY KEY MEMBER
SSCAN KEY 0
SSCAN KEY 0 MATCH *1* COUNT 3
SINTER KEYS
SUNION KEYS
SDIFF KEYS
SINTERCARD 2 KEY KEY
SINTERCARD 2 KEY KEY LIMIT 2
"""
_RARE = """
SADD KEY LONG
SADD KEY ZERO
SRANDMEMBER KEY 9999
SPOP KEY 9999
SPOP KEY 0
SINTERSTORE KEY KEYS
SUNIONSTORE KEY KEYS
SDIFFSTORE KEY KEYS
SDIFFSTORE KEY KEYS
EXPIRE KEY 99
SET KEY 1
DEL KEY
DEL KEY
"""


@pytest.mark.parametrize(
    ("numbers", "entries", "rare"), [(0, 5, 0.1), (5, 20, 0.2), (20, 5, 0.2), (512, 128, 0.2), (512, 128, 0)]
)
def test_random_requests_match_the_python_handlers(numbers: int, entries: int, rare: float) -> None:
    random = seeded_random(f"sets {numbers} {entries}")
    engines = StrictComparison(random, _KEYS, {"set-max-intset-entries": numbers, "set-max-listpack-entries": entries})
    for _ in range(3000):
        engines.check(*random_request(random, _RARE if random.random() < rare else _REQUESTS, _WORDS))
    engines.compare_all()


_SIZES = {"numbers": 100, "text": 100, "small table": 100, "big table": 500}


def _make_set(form: str) -> ValueComparison:
    """Return a comparison in which both engines have a set of this `form` at the key `k`."""
    engines = ValueComparison()
    names = [b"%d" % number if form == "numbers" else b"member %d" % number for number in range(_SIZES[form])]
    if form.endswith("table"):
        names[0] = b"x" * 65
    engines.plain.run("SADD", "k", *names)
    engines.copy_to_native()
    return engines


@pytest.mark.parametrize("form", _SIZES)
def test_spop_removes_a_member_and_propagates_srem(form: str) -> None:
    random = seeded_random(f"pops {form}")
    engines = _make_set(form)
    plain = engines.plain.node.databases[0].slots[0]
    while b"k" in plain:
        reply, changes, propagated, *_ = core.run_handler(engines.keyspace, [b"SPOP", b"k"])
        member = reply.partition(b"\r\n")[2][:-2]
        assert member in plain[b"k"]
        assert (changes, propagated) == (1, resp.encode_request([b"SREM", b"k", member]))
        engines.plain.run("SREM", "k", member)
        if random.random() < 0.5:
            one = b"%d" % random.randrange(50)
            engines.serve(
                random.choice((b"SADD", b"SREM", b"SREM")),
                b"k",
                one,
                random.choice(plain[b"k"].members() if b"k" in plain else [one]),
            )
        engines.compare(b"k")
    assert core.run_handler(engines.keyspace, [b"SPOP", b"k"])[0] == b"$-1\r\n"


@pytest.mark.parametrize("form", _SIZES)
def test_each_member_is_equally_likely(form: str) -> None:
    size = _SIZES[form]
    drawn: Counter[bytes] = Counter()
    engines = _make_set(form)
    for _ in range(100 * size):
        member = core.run_handler(engines.keyspace, [b"SPOP", b"k"])[0].partition(b"\r\n")[2][:-2]
        drawn[member] += 1
        core.run_handler(engines.keyspace, [b"SADD", b"k", member])
    assert len(drawn) == size
    assert 40 < min(drawn.values()) <= max(drawn.values()) < 180  # 100 expected; about six standard deviations


@pytest.mark.parametrize("form", _SIZES)
def test_a_count_chooses_distinct_members_unless_it_is_negative(form: str) -> None:
    engines = _make_set(form)
    members = set(engines.plain.run("SMEMBERS", "k"))
    assert set(run_native(engines, b"SRANDMEMBER", b"k", b"-20000")) == members
    for count in (1, 20, 70):
        assert len(set(run_native(engines, b"SRANDMEMBER", b"k", b"%d" % count)) & members) == count
        reply, changes, propagated, *_ = core.run_handler(engines.keyspace, [b"SPOP", b"k", b"%d" % count])
        popped = decode_reply(reply)
        assert (changes, propagated) == (count, resp.encode_request([b"SREM", b"k", *popped]))
        assert engines.plain.run("SREM", "k", *popped) == count
        members -= set(popped)
        engines.compare(b"k")


@pytest.mark.parametrize("sizes", [(15, 16), (16, 16), (100, 40), (40, 128), (512, 513)])
def test_filtering_by_an_indexed_set_matches_the_python_handlers(sizes: tuple[int, int]) -> None:
    random = seeded_random(f"indexed sets {sizes}")
    engines = StrictComparison(random, _KEYS, {"set-max-listpack-entries": 600})
    members = [b"", *(b"m%d" % number for number in range(2 * max(sizes)))]
    for key, size in zip(_KEYS, (*sizes, 20), strict=True):
        engines.check(b"SADD", key, *random.sample(members, size))
    for keys in (b"a b", b"b a", b"a a", b"a b c", b"c a b"):
        engines.check(b"SINTER", *keys.split())
        engines.check(b"SDIFF", *keys.split())
