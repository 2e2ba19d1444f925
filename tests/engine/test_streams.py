"""The native stream handlers behave like the Python handlers."""

from __future__ import annotations

from random import Random

import pytest

from hashslot.node.text.numbers import LLONG_MAX
from tests.commands.harness import START_MS
from tests.engine.handler_comparison import seeded_random
from tests.engine.ordered_comparison import OrderedValueComparison

_KEYS = (b"a", b"b", b"c")
_VALUES = (
    b"", b"0", b"-1", b"128", b"-5000", b"9223372036854775807", b"007", b"a text", b"b" * 63, b"c" * 64, b"d" * 300,
    b"\0\xff",
)  # fmt: skip
_FIELDS = ((b"f",), (b"f",), (b"f",), (b"g", b"12"), (b"a field", b"f", b"300"))
_IDS = (*[b"*"] * 40, b"0-0", b"1-1", b"0", b"x", b"%d-*" % START_MS, b"%d" % (START_MS + 5), b"%d-7" % (START_MS + 6))
_OPTIONS = (
    *[()] * 12, (b"MAXLEN", b"~", b"10"), (b"maxlen", b"~", b"250"), (b"MAXLEN", b"=", b"40"), (b"MAXLEN", b"500"),
    (b"NOMKSTREAM",), (b"MAXLEN", b"~", b"0"), (b"MINID", b"~", b"%d" % START_MS),
)  # fmt: skip


def _request(random: Random) -> list[bytes]:
    key = random.choice(_KEYS)
    if random.random() < 0.1:
        for_python = [[b"XTRIM", key, b"MAXLEN", b"3"], [b"XDEL", key, b"%d-0" % START_MS], [b"XRANGE", key, b"-", b"+"]]
        return random.choice([[b"XLEN", key], *for_python])
    body = [one for field in random.choice(_FIELDS) for one in (field, random.choice(_VALUES))]
    if random.random() < 0.002:
        body[1] = random.choice((b"e" * 5000, b"g" * 70_000))
    return [b"XADD", key, *random.choice(_OPTIONS), random.choice(_IDS), *body]


_SIZES = (
    (100, 4096), (100, 4096), (0, 4096), (100, 0), (0, 0), (3, 4096), (100, 200), (1000, 100_000), (LLONG_MAX, 200),
    (LLONG_MAX, LLONG_MAX),
)  # fmt: skip
"""The maximum entries and bytes of a stream node."""


def test_random_requests_match_the_python_handlers() -> None:
    random = seeded_random("streams")
    for entries, size in _SIZES:
        engines = OrderedValueComparison(random, {"stream-node-max-entries": entries, "stream-node-max-bytes": size})
        for _ in range(1000):
            engines.serve(*_request(random), protocol=random.choice((2, 3)))
            if random.random() < 0.1:
                engines.plain.advance(random.choice((1, 1, 20, 5000)))


@pytest.mark.parametrize("options", [(), (b"MAXLEN", b"~", b"1000"), (b"MAXLEN", b"1000")])
def test_a_log_is_served_natively_while_it_grows(options: tuple[bytes, ...]) -> None:
    engines = OrderedValueComparison(seeded_random("logs"))
    for turn in range(3000):
        engines.serve(
            b"XADD", b"log", *options, b"*", b"level", b"info", b"turn", b"%d" % turn, compare_value=turn % 500 == 0
        )
        engines.plain.advance(turn % 2)
    assert engines.declined.total() < 3
