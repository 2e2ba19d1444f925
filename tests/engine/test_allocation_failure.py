"""Without memory a native handler does all of a request or leaves everything as it was, whichever object can not be made.

What Python's own methods do is not looked at: a list begins new blocks with them, so here it grows where there is room.
"""

from __future__ import annotations

from collections import Counter

import pytest

from tests.engine.handler_comparison import core, seeded_random
from tests.engine.ordered_comparison import OrderedValueComparison

failing = pytest.importorskip("_testcapi", reason="this Python can not be told to have no memory")

_ENOUGH = 8
"""Once so many in a row were served, there is no object left that could be missing."""
_OBJECTS_MAX = 500
"""Far more than one request makes."""
_SETUPS = {
    "list": [["RPUSH", "k", *("element " * 40).split()]] * 90,
    "zset": [["ZADD", "k", f"{at % 700}", f"m{at}"] for at in range(2500)],
    "stream": [["XADD", "k", f"{at + 1}-1", "a", "b"] for at in range(199)],
    "string": [["SET", "k", "text"], ["APPEND", "k", "more"]],
}
"""Values that are Python objects when they are big: others need none."""
_REQUESTS = {
    "list": "RPUSH k a|RPUSH k a b c|LPOP k|RPOP k|LINDEX k 3000|LRANGE k 100 110",
    "zset": "ZADD k 600 m4|ZADD k 300 new|ZADD k 9 n1 9 n2|ZINCRBY k 2.5 m7|ZREM k m4 m5|ZRANK k m1500|ZRANGE k 900 910",
    "stream": "XADD k * a b|XADD k * a b c d|XLEN k",
    "string": "APPEND k more|SETEX k 9 text|APPEND k more|GET k",
}


def _serve_with_failed_allocation(twins: OrderedValueComparison, request: list[bytes], number: int) -> bool | None:
    """Serve a request natively that can not make the object of this number. None when that was one of the test's."""
    failing.set_nomemory(number, number + 1)
    try:
        return core.run_handler(twins.keyspace, request, now_ms=twins.plain.node.now_ms) is not None
    except MemoryError:
        return None
    finally:
        failing.remove_mem_hooks()


@pytest.mark.parametrize("kind", _SETUPS)
def test_all_or_nothing(kind: str) -> None:
    twins, key, seen = OrderedValueComparison(seeded_random(kind)), b"k", Counter[bool]()
    for setup in _SETUPS[kind]:
        twins.plain.run(*setup)
    for line in _REQUESTS[kind].split("|"):
        request, row = line.encode().split(), 0
        for number in range(_OBJECTS_MAX):
            twins.copy_to_native()
            served = _serve_with_failed_allocation(twins, request, number)
            row = row + 1 if served else 0
            if served is None:
                continue
            seen[served] += 1
            if served:
                twins.plain.wire(*request)
            twins.compare(key, f"{line}, without object {number}: {'served' if served else 'declined'}")
            if row == _ENOUGH:
                break
        assert row == _ENOUGH, f"{line} is never served"
    assert seen[False], "is there anything that fails?"
