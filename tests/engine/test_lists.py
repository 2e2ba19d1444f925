"""The native list handlers behave like the Python handlers."""

from __future__ import annotations

from random import Random

import pytest

from hashslot.node.text.numbers import INT_MAX, INT_MIN
from tests.engine.handler_comparison import seeded_random
from tests.engine.ordered_comparison import OrderedValueComparison

_KEYS = (b"a", b"b", b"c")
_ELEMENTS = (
    b"", b"0", b"-1", b"127", b"128", b"-4097", b"40000", b"9000000", b"3000000000", b"-9223372036854775808", b"007", b"x",
    b"a text", b"x" * 63, b"y" * 64, b"z" * 130, b"long" * 200,
)  # fmt: skip
_ODD = (b"a\0b", b"\0", b"w" * 5000, b"v" * 17000)
_INDICES = (b"0", b"1", b"5", b"-1", b"-3", b"-40", b"99", b"2000", b"-9223372036854775808", b"9223372036854775807", b"none")


def _request(random: Random, key: bytes, grows: bool) -> list[bytes]:
    pushed = [random.choice(_ELEMENTS) for _ in range(random.choice((1, 1, 1, 2, 5, 40)))]
    if random.random() < 0.02:
        pushed.append(random.choice(_ODD))
    index, other, size = random.choice(_INDICES), random.choice(_INDICES), random.randint(0, 3000)
    for_python = [
        [b"LTRIM", key, b"2", b"-3"], [b"DEL", key], [b"LSET", key, b"3", b"three"], [b"LREM", key, b"0", b"x"],
        [b"EXPIRE", key, b"99"],
    ]  # fmt: skip
    writes = [
        [random.choice((b"LPUSH", b"RPUSH", b"LPUSHX", b"RPUSHX")), key, *pushed],
        *[[random.choice((b"LPOP", b"RPOP")), key] for _ in range(1 if grows else 4)],
    ]
    reads = [
        [b"LLEN", key], [b"LINDEX", key, index], [b"LINDEX", key, b"%d" % size], [b"LRANGE", key, index, other],
        [b"LRANGE", key, b"%d" % size, b"%d" % (size + 100)], [b"LRANGE", key, b"-%d" % size, b"%d" % size],
    ]  # fmt: skip
    return random.choice(for_python if random.random() < 0.01 else random.choice((writes, writes, reads)))


def test_random_requests_match_the_python_handlers() -> None:
    random = seeded_random("lists")
    for size in (-2, -2, -1, -5, INT_MIN, 0, 5, 128, INT_MAX):
        engines = OrderedValueComparison(random, {"list-max-listpack-size": size})
        grows = True
        for _ in range(1000):
            grows ^= random.random() < 0.01
            engines.serve(*_request(random, random.choice(_KEYS), grows), protocol=random.choice((2, 3)))


@pytest.mark.parametrize("size", [3, 100, 2000])
def test_a_queue_is_served_natively_while_it_grows_and_shrinks(size: int) -> None:
    engines = OrderedValueComparison(seeded_random("queues"))
    for number in range(3000):
        engines.serve(b"LPUSH", b"queue", b"%d" % number * size, compare_value=number % 500 == 0)
    for number in range(2900):
        engines.serve(b"RPOP", b"queue", compare_value=number % 500 == 0)
        engines.serve(b"LRANGE", b"queue", b"0", b"9", compare_value=False)
    assert engines.declined.total() < 5
