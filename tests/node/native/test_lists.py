"""The native list handlers behave like the Python handlers."""

from __future__ import annotations

from random import Random

import pytest

from hashslot.node.text.numbers import INT_MAX, INT_MIN
from tests.node.native.handler_comparison import one_of, random_request, seeded_random, some_of
from tests.node.native.strict_comparison import StrictComparison

_KEYS = (b"a", b"b", b"c")
_ELEMENTS = (
    b"", b"0", b"-1", b"127", b"128", b"-4097", b"40000", b"9000000", b"3000000000", b"-9223372036854775808", b"007", b"x",
    b"a text", b"x" * 63, b"y" * 64, b"z" * 130, b"long" * 200,
)  # fmt: skip
_ODD = (b"a\0b", b"\0", b"w" * 5000, b"v" * 17000)
_INDICES = (b"0", b"1", b"5", b"-1", b"-3", b"-40", b"99", b"2000", b"-9223372036854775808", b"9223372036854775807", b"none")


def _pushed(random: Random) -> list[bytes]:
    pushed = random.choices(_ELEMENTS, k=random.choice((1, 1, 1, 2, 5, 40)))
    return pushed + [random.choice(_ODD)] * (random.random() < 0.02)


_WORDS = {
    "KEY": one_of(*_KEYS),
    "KEYS": some_of(*_KEYS, b"none"),
    "PUSHED": _pushed,
    "ELEMENT": one_of(*_ELEMENTS * 5, *_ODD),
    "INDEX": one_of(*_INDICES),
    "SIZE": lambda random: [b"%d" % random.randint(0, 300)],
    "FEW": one_of(b"0", b"1", b"1", b"2", b"7"),
    "SIGNED": one_of(b"0", b"1", b"1", b"-1", b"-1", b"2", b"-3", b"9223372036854775807", b"-9223372036854775808"),
    "END": one_of(b"LEFT", b"right"),
    "SIDE": one_of(b"BEFORE", b"after"),
    "TIMEOUT": one_of(b"0", b"1", b"0.25", b"-1"),
}
_GROWING = """
LPUSH KEY PUSHED
RPUSH KEY PUSHED
LPUSHX KEY PUSHED
RPUSHX KEY PUSHED
"""
_SHRINKING = """
LPOP KEY SIZE
RPOP KEY SIZE
LTRIM KEY INDEX INDEX
LTRIM KEY 0 SIZE
LMPOP 2 KEY KEY END COUNT SIZE
"""
_REQUESTS = """
LPOP KEY
RPOP KEY
LPOP KEY FEW
RPOP KEY FEW
BLPOP KEYS TIMEOUT
BRPOP KEYS TIMEOUT
LMPOP 1 KEY END
BLMPOP TIMEOUT 2 KEY KEY END COUNT FEW
LMOVE KEY KEY END END
BLMOVE KEY KEY END END TIMEOUT
RPOPLPUSH KEY KEY
BRPOPLPUSH KEY KEY TIMEOUT
LTRIM KEY FEW -2
LTRIM KEY 0 -1
LREM KEY SIGNED ELEMENT
LSET KEY INDEX ELEMENT
LSET KEY SIZE ELEMENT
LINSERT KEY SIDE ELEMENT ELEMENT
LLEN KEY
LINDEX KEY INDEX
LINDEX KEY SIZE
LRANGE KEY INDEX INDEX
LRANGE KEY SIZE SIZE
LPOS KEY ELEMENT
LPOS KEY ELEMENT RANK SIGNED
LPOS KEY ELEMENT RANK SIGNED COUNT FEW MAXLEN SIZE
EXPIRE KEY 99
"""


@pytest.mark.parametrize("size", [-2, -1, -5, INT_MIN, 0, 5, 128, INT_MAX])
def test_random_requests_match_the_python_handlers(size: int) -> None:
    random = seeded_random(f"lists {size}")
    engines = StrictComparison(random, _KEYS, {"list-max-listpack-size": size})
    mix = [_GROWING, _REQUESTS]
    for _ in range(1200):
        if random.random() < 0.02:
            mix = random.choice(([_GROWING, _REQUESTS], [_GROWING, _REQUESTS, _REQUESTS, _SHRINKING]))
        request = random_request(random, random.choice(mix), _WORDS)
        # Python splits full blocks, replaces the only element of a block, and finds an index among hundreds of blocks.
        engines.check(*request, may_decline=request[0] in (b"LINSERT", b"LSET") or size == 0)
    engines.compare_all()
    assert engines.served[b"LINSERT"]
    assert engines.served[b"LSET"] or size == 0


@pytest.mark.parametrize("element", [b"job", b"job" * 30, b"job" * 700, b"\0pickle" * 20])
def test_a_queue_is_served_natively_while_it_grows_and_drains(element: bytes) -> None:
    engines = StrictComparison(seeded_random("queues"), (b"queue", b"busy"), compare_rate=0.002)
    for number in range(1500):
        engines.check(b"LPUSH", b"queue", b"%b%d" % (element, number))
    for number in range(1500):
        engines.check(b"BLMOVE", b"queue", b"busy", b"RIGHT", b"LEFT", b"1")
        engines.check(b"LREM", b"busy", b"-1", b"%b%d" % (element, number))
    assert not engines.declined
    assert not engines.keyspace


@pytest.mark.parametrize("is_native", [False, True])
def test_a_trimmed_block_is_freed_although_it_was_edited_last(is_native: bool) -> None:
    engines = StrictComparison(seeded_random("trims"), (), {"list-max-listpack-size": 4})
    for request in ([b"RPUSH", b"k", *[b"element"] * 40], [b"LSET", b"k", b"20", b"edited"], [b"LTRIM", b"k", b"0", b"9"]):
        engines.check(*request)
        value = (engines.keyspace.by_slot if is_native else engines.plain.node.databases[0].slots)[0][b"k"]
        assert (value._open_inner_block is not None) == (request[0] == b"LSET")
