"""Whichever allocation fails, a native handler either completes the request or changes nothing.

Python methods that handlers call are not covered. A list starts new blocks with one, so here it only grows within a
block.
"""

from __future__ import annotations

from collections import Counter

import pytest

from tests.node.engine.native.handler_comparison import core, seeded_random
from tests.node.engine.native.ordered_comparison import OrderedValueComparison

failing = pytest.importorskip("_testcapi", reason="this Python cannot simulate allocation failures")

_ENOUGH = 8
"""After this many consecutive successes, the request makes no further allocation that could fail."""
_OBJECTS_MAX = 500
"""Far more allocations than one request makes."""
_SETUPS = {
    "list": [["RPUSH", "k", *("element " * 40).split()]] * 90,
    "stream": [["XADD", "k", f"{at + 1}-1", "a", "b"] for at in range(199)],
    "string": [["SET", "k", "text"], ["APPEND", "k", "more"]],
}
"""The types whose large values are Python objects. Other types allocate none."""
_REQUESTS = {
    "list": "RPUSH k a|RPUSH k a b c|LPOP k|RPOP k|LINDEX k 3000|LRANGE k 100 110",
    "stream": "XADD k * a b|XADD k * a b c d|XLEN k",
    "string": "APPEND k more|SETEX k 9 text|APPEND k more|GET k",
}


def _serve_with_failed_allocation(engines: OrderedValueComparison, request: list[bytes], number: int) -> bool | None:
    """Run a request natively with allocation `number` failing, and return whether it was served.

    Return None if the failed allocation was the test's own.
    """
    failing.set_nomemory(number, number + 1)
    try:
        return core.run_handler(engines.keyspace, request, now_ms=engines.plain.node.now_ms) is not None
    except MemoryError:
        return None
    finally:
        failing.remove_mem_hooks()


@pytest.mark.parametrize("kind", _SETUPS)
def test_request_is_all_or_nothing_when_an_allocation_fails(kind: str) -> None:
    engines, key, seen = OrderedValueComparison(seeded_random(kind)), b"k", Counter[bool]()
    # The first request in a process loads the command table. No allocation may fail during that.
    assert engines.run(b"EXISTS", key)
    for setup in _SETUPS[kind]:
        engines.plain.run(*setup)
    for line in _REQUESTS[kind].split("|"):
        request, row = line.encode().split(), 0
        for number in range(_OBJECTS_MAX):
            engines.copy_to_native()
            served = _serve_with_failed_allocation(engines, request, number)
            row = row + 1 if served else 0
            if served is None:
                continue
            seen[served] += 1
            if served:
                engines.plain.wire(*request)
            engines.compare(key, f"{line}, without object {number}: {'served' if served else 'declined'}")
            if row == _ENOUGH:
                break
        assert row == _ENOUGH, f"{line} is never served"
    assert seen[False], "no allocation failure made the handler decline"
