"""Whichever allocation fails, a native handler either completes the request or changes nothing.

Python methods that handlers call are not covered. A list starts new blocks with one, so here it only grows within a
block.
"""

from __future__ import annotations

from collections import Counter

import pytest

from tests.node.native.handler_comparison import core, seeded_random
from tests.node.native.ordered_comparison import OrderedValueComparison

failing = pytest.importorskip("_testcapi", reason="this Python cannot simulate allocation failures")

_ENOUGH = 8
"""After this many consecutive successes, the request makes no further allocation that could fail."""
_OBJECTS_MAX = 500
"""Far more allocations than one request makes."""
_SETUPS = {
    "list": [["RPUSH", "k", *("element " * 40).split()]] * 90,
    "stream": [["XADD", "k", f"{at + 1}-1", "a", "b"] for at in range(199)],
    "string": [["SET", "k", "text"], ["APPEND", "k", "more"]],
    "json": [["JSON.SET", "k", "$", '{"a":[1,{"b":0.5}]}']],
    "bloom": [["BF.RESERVE", "k", 0.01, 5000], ["BF.MADD", "k", *range(300)]],
    "cuckoo": [["CF.RESERVE", "k", 5000], ["CF.INSERT", "k", "ITEMS", *range(300)]],
    "count-min": [["CMS.INITBYDIM", "k", 10, 3]],
    "time series": [["TS.CREATE", "k"], *(["TS.ADD", "k", at, at / 7] for at in range(300))],
    "top-k": [["TOPK.RESERVE", "k", 3], ["TOPK.ADD", "k", *"abcabd"]],
    "t-digest": [["TDIGEST.CREATE", "k", "COMPRESSION", 5], ["TDIGEST.ADD", "k", *range(300)]],
}
"""The types whose large values are Python objects. Other types allocate none."""
_REQUESTS = {
    "list": "RPUSH k a|RPUSH k a b c|LPOP k|RPOP k|LINDEX k 3000|LRANGE k 100 110",
    "stream": "XADD k * a b|XADD k * a b c d|XLEN k",
    "string": "APPEND k more|SETEX k 9 text|APPEND k more|GET k",
    "json": "JSON.GET k $.a[1].b|JSON.NUMINCRBY k $.a[1].b 0.25|JSON.MSET k $.a[0] 7 k $.a[1].c 8",
    "bloom": "BF.MADD k NEW NEW|BF.ADD NEW a",
    "cuckoo": "CF.INSERT k ITEMS NEW NEW|CF.DEL k 7|CF.ADD NEW a",
    "count-min": "CMS.INCRBY k a 300 b 1|CMS.MERGE k 1 k|CMS.INITBYDIM NEW 300 2",
    "time series": "TS.MADD k LATER 0.1 k LATER 7.7|TS.INCRBY k 0.3 TIMESTAMP LATER|TS.RANGE k - + AGGREGATION avg 9",
    "top-k": "TOPK.INCRBY k NEW 300 NEW 400 a 500|TOPK.QUERY k NEW",
    "t-digest": "TDIGEST.ADD k 1 -2 3|TDIGEST.CDF k 5|TDIGEST.MERGE k 1 k OVERRIDE|TDIGEST.RESET k",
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
@pytest.mark.usefixtures("no_thread_switches")
def test_request_is_all_or_nothing_when_an_allocation_fails(kind: str) -> None:
    engines, key, seen = OrderedValueComparison(seeded_random(kind)), b"k", Counter[bool]()
    # The first request in a process loads the command table. No allocation may fail during that.
    assert engines.run(b"EXISTS", key)
    for setup in _SETUPS[kind]:
        engines.plain.run(*setup)
    timestamps = iter(range(1000, 1 << 20))
    for line in _REQUESTS[kind].split("|"):
        row = 0
        for number in range(_OBJECTS_MAX):
            request = [b"%d-%d" % (number, at) if arg == b"NEW" else arg for at, arg in enumerate(line.encode().split())]
            request = [b"%d" % next(timestamps) if arg == b"LATER" else arg for arg in request]
            engines.copy_to_native()
            if kind == "json":  # An open document needs orjson, which does not survive a failed allocation.
                engines.keyspace.pack_all()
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
