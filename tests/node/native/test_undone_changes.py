"""A native handler for strings, hashes, lists or sets that fails halfway leaves all of its keys unchanged."""

from __future__ import annotations

import mmap
import os
import resource
import sys
from pathlib import Path

import pytest

from tests.node.native.handler_comparison import core, seeded_random
from tests.node.native.strict_comparison import StrictComparison

_KEYS = (b"k", b"other")
_LIMITS = {"list-max-listpack-size": 4, "hash-max-listpack-entries": 4, "set-max-listpack-entries": 4}
_MANY = " ".join(f"e{number}" for number in range(30))
_ENOUGH = 8
"""After this many consecutive successes, the request makes no further allocation that could fail."""
_CASES = """
RPUSH k e1 e2 e3 e4 -> LPUSH k MANY
RPUSH k MANY -> RPUSH k MANY
RPUSH k MANY -> LPOP k 13
RPUSH k MANY -> LTRIM k 13 14
RPUSH k MANY MANY -> LREM k 0 e13
RPUSH k MANY -> LSET k 13 new
RPUSH k MANY; RPUSH other e1 e2 e3 e4 -> LMOVE k other LEFT RIGHT
RPUSH k MANY -> RPOPLPUSH k k
HSET k a b -> HSET k MANY
HSET k a b c d; HEXPIRE k 99 FIELDS 2 a c -> HSET k a 1 MANY
HSET k MANY; HEXPIRE k 99 FIELDS 3 e0 e2 e4 -> HDEL k e0 e2
HSET k e0 1 e2 1 -> HEXPIRE k 99 FIELDS 2 e0 e2
HSET k e0 1 e2 1; HEXPIRE k 99 FIELDS 2 e0 e2 -> HPERSIST k FIELDS 1 e2
HSET k MANY; HEXPIRE k 99 FIELDS 1 e0 -> HGETEX k EX 50 FIELDS 2 e0 e2
SADD k 1 2 -> SADD k MANY
SADD k a\0b -> SADD k new newer
SADD k MANY; SADD other a b c d -> SMOVE k other e1
SADD k MANY; SADD other a -> SUNIONSTORE k k other
RPUSH k MANY; SET other text -> SORT k ALPHA GET # GET other STORE other
SADD k MANY a\0b; ZADD other 1 a -> ZUNIONSTORE other 2 k other
XGROUP CREATE k g 0 MKSTREAM -> XGROUP CREATE k new $
XADD k 1 a b; XGROUP CREATE k g 0 -> XREADGROUP GROUP g new STREAMS k >
XADD k 1 a b; XGROUP CREATE k g 0; XREADGROUP GROUP g old STREAMS k > -> XGROUP DELCONSUMER k g old
SET k text -> SETBIT k 999 1
ARSET k 300 MANY -> ARSET k 320 MANY
ARSET k 5000000000 MANY -> ARDELRANGE k 5000000005 5000000010
PFADD k a -> PFADD k MANY
"""


def _parse(line: str) -> list[bytes]:
    return line.replace("MANY", _MANY).encode().split()


def _prepare(setup: str) -> StrictComparison:
    engines = StrictComparison(seeded_random(setup), _KEYS, _LIMITS)
    for line in setup.split(";"):
        engines.plain.run(*_parse(line))
    engines.copy_to_native()
    assert engines.run(b"EXISTS", b"k")  # The first request loads the command table, which must not fail.
    return engines


@pytest.mark.parametrize("case", _CASES.strip().splitlines(), ids=repr)
@pytest.mark.usefixtures("no_thread_switches")
def test_nothing_changes_whichever_python_allocation_fails(case: str) -> None:
    failing = pytest.importorskip("_testcapi", reason="this Python cannot simulate allocation failures")
    setup, _, line = case.partition("->")
    engines, request = _prepare(setup), _parse(line)
    declined = in_a_row = number = 0
    while in_a_row < _ENOUGH:
        assert number < 1000, "the request is never served"
        engines.copy_to_native()
        failing.set_nomemory(number, number + 1)
        try:
            is_served = core.run_handler(engines.keyspace, request, engines.plain.node.now_ms, 2, engines.limits) is not None
        except MemoryError:  # The allocation was one of `run_handler` itself.
            is_served = None
        finally:
            failing.remove_mem_hooks()
        if is_served is False:
            declined += 1
            engines.compare_all(f"allocation {number} failed")
        in_a_row = in_a_row + 1 if is_served else 0
        number += 1
    assert declined


@pytest.mark.skipif(sys.platform != "linux" or "asan" in os.environ.get("LD_PRELOAD", ""), reason="limits the address space")
@pytest.mark.parametrize(
    "case",
    [
        "HSET k MANY -> HSET k e0 changed new 1 e0 again last",
        "SADD k MANY -> SADD k new e1",
        "SET k 1 -> MSET k 2 other 3 last",
    ],
)
def test_nothing_changes_if_there_is_no_memory_for_the_last_argument(case: str) -> None:
    setup, _, line = case.partition("->")
    engines, request = _prepare(setup), [*_parse(line), bytes(256 << 20)]
    limits = resource.getrlimit(resource.RLIMIT_AS)
    in_use = int(Path("/proc/self/statm").read_text().split()[0]) * mmap.PAGESIZE
    resource.setrlimit(resource.RLIMIT_AS, (in_use + (16 << 20), limits[1]))
    try:
        result = core.run_handler(engines.keyspace, request)
    finally:
        resource.setrlimit(resource.RLIMIT_AS, limits)
    assert result is None
    engines.compare_all()
