"""The native table of large sorted sets and pending entries: its order, its memory and its snapshots."""

from __future__ import annotations

import gc
import os
import subprocess
import sys
from random import Random

import pytest

from hashslot.node.binary.primitives import RdbCursor
from hashslot.node.keyspace.lazy_free import LazyFreeQueue
from hashslot.node.persistence import payload
from hashslot.node.persistence.encodings import streams
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.types.zset import ZSet
from tests.node.native.handler_comparison import core, seeded_random
from tests.node.native.ordered_comparison import OrderedValueComparison
from tests.support.harness import Harness


def _fill(size: int, scores: str = "ascending") -> tuple[core.ZsetTable, dict[bytes, float]]:
    random = seeded_random(scores)
    choose = {
        "ascending": float,
        "descending": lambda at: -at,
        "few": lambda at: at % 3,
        "random": lambda _: random.random(),
    }
    table, model = core.ZsetTable(), {b"member:%d" % at: choose[scores](at) for at in range(size)}
    for member, score in model.items():
        table.put(member, score)
    return table, model


def _assert_equal(table: core.ZsetTable, model: dict[bytes, float]) -> None:
    expected = sorted(model, key=lambda member: (model[member], member))
    assert table.slice(0, len(table)) == (expected, [model[member] for member in expected])
    for rank in range(0, len(expected), 7):
        member = expected[rank]
        assert table.rank(member) == table.count_below(model[member], member, False) == rank
        assert table.slice(rank, rank + 1)[0] == [member]


def _change(table: core.ZsetTable, model: dict[bytes, float], random: Random, size: int) -> None:
    member, action = b"member:%d" % random.randrange(size), random.random()
    if action < 0.4:
        model[member] = random.choice((1, random.random(), random.randrange(-size, size)))
        table.put(member, model[member])
    elif action < 0.99:
        assert table.remove(member) == (model.pop(member, None) is not None)
    else:
        start = random.randrange(len(table) + 1)
        stop = min(len(table), start + random.randrange(size // 40))
        for member in table.slice(start, stop)[0]:
            del model[member]
        table.remove_ranks(start, stop)


@pytest.mark.parametrize("scores", ["ascending", "descending", "few", "random"])
def test_table_behaves_like_a_sorted_list_while_it_grows_and_shrinks(scores: str) -> None:
    random = seeded_random(f"table {scores}")
    table, model = _fill(40_000, scores)  # The tree has three or four levels.
    for _ in range(3):
        _assert_equal(table, model)
        for _ in range(5000):
            _change(table, model, random, 40_000)
    table.remove_ranks(1, len(table))
    _assert_equal(table, dict([min(model.items(), key=lambda item: item[::-1])]))


def test_snapshots_return_the_members_of_their_start_despite_changes() -> None:
    random = seeded_random("table snapshots")
    table, model = _fill(5000, "few")
    running = []
    for turn in range(60):
        if turn < 40 and turn % 4 == 0:
            running.append((core.ZsetTableSnapshot(table, random.choice((1, -1))), sorted(model.items()), []))
        for snapshot, _, found in running:
            found += snapshot.take(False) or []
        for _ in range(100):
            _change(table, model, random, 5000)
    for snapshot, expected, found in running:
        assert snapshot.take(False) is None
        assert sorted(found) == expected


@pytest.mark.parametrize("scores", ["ascending", "random"])
def test_member_takes_at_most_60_bytes_which_its_removal_frees(scores: str) -> None:
    model = _fill(50_000, scores)[1]
    gc.collect()
    empty, table = core.heap_usage()[0], core.ZsetTable()
    for member, score in model.items():
        table.put(member, score)
    full = core.heap_usage()[0] - empty
    assert full < 60 * len(table)
    table.remove_ranks(0, 45_000)
    assert core.heap_usage()[0] - empty < full / 7


def test_order_survives_defragmentation() -> None:
    gc.collect()
    table, model = _fill(200_000, "random")
    while core.defrag_step(10_000):  # The heap is shared: finish any pass that an earlier test's node has left open.
        pass
    for member in list(model):
        if not member.endswith(b"0"):
            del model[member]
            table.remove(member)
    resident = core.heap_usage()[1]
    core.request_defrag()
    while core.defrag_step(10_000):
        pass
    assert core.heap_usage()[1] < resident
    _assert_equal(table, model)


def test_dropped_table_is_freed_in_slices() -> None:
    queue = LazyFreeQueue()
    queue.add([_fill(20_000)[0]])
    slices = 0
    while queue:
        queue.free(1000)
        slices += 1
    assert slices >= 20


def test_stream_is_saved_as_it_was_while_native_handlers_change_it() -> None:
    engines = OrderedValueComparison(seeded_random("stream snapshots"))
    for request in ("XGROUP CREATE k g 0 MKSTREAM", *[f"XADD k {at} f v" for at in range(1, 1950)]):
        engines.serve(*request.encode().split(), compare_value=False)
    for consumer in (b"c", b"d"):
        engines.serve(b"XREADGROUP", b"GROUP", b"g", consumer, b"COUNT", b"900", b"STREAMS", b"k", b">", compare_value=False)
    stream = engines.keyspace.by_slot[0][b"k"]
    expected = payload.dump(stream)
    chunks = streams.save_chunked(stream, SaveOptions())
    chunks.detach()  # As a snapshot does before any write.
    changes = "XADD k * f v|XDEL k 500|XTRIM k MINID 250|XACK k g 7 1700|XCLAIM k g d 0 600|XREADGROUP GROUP g c STREAMS k >"
    for request in changes.split("|"):
        engines.serve_natively(request)
    data = b"".join(chunks)
    assert payload.dump(streams.ENCODING.loaders[data[0]](RdbCursor(data[1:]))) == expected


_EXHAUST_MEMORY = """
import resource
from tests.node.native.handler_comparison import HandlerComparison, core

keyspace = HandlerComparison().keyspace
requests = [
    [b"ZADD", b"k", b"%d" % turn, b"moved", *[one for at in range(20) for one in (b"-1", b"%09000d" % (turn * 20 + at))]]
    for turn in range(300)
]
assert core.run_handler(keyspace, requests[0])
with open("/proc/self/statm") as statm:
    size = int(statm.read().split()[0]) * resource.getpagesize()
limits = resource.getrlimit(resource.RLIMIT_AS)
resource.setrlimit(resource.RLIMIT_AS, (size + (4 << 20), limits[1]))
served = 1
while core.run_handler(keyspace, requests[served]):
    served += 1
resource.setrlimit(resource.RLIMIT_AS, limits)
members, scores = keyspace.by_slot[0][b"k"].list_ascending()
assert members == [*[b"%09000d" % number for number in range(served * 20)], b"moved"]
assert scores[-1] == served - 1
"""


@pytest.mark.skipif(sys.platform != "linux" or "LD_PRELOAD" in os.environ, reason="needs /proc and a limited address space")
def test_native_zadd_that_runs_out_of_memory_changes_nothing() -> None:
    subprocess.run([sys.executable, "-c", _EXHAUST_MEMORY], check=True, timeout=120)


def test_python_zadd_that_runs_out_of_memory_changes_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    redis, put = Harness(), ZSet.put

    def put_or_fail(self, member, *args):
        if member == b"fails":
            raise MemoryError
        put(self, member, *args)

    monkeypatch.setattr(ZSet, "put", put_or_fail)
    redis.run("ZADD", "k", 1, "a")
    for key in ("k", "new"):
        with pytest.raises(MemoryError):
            redis.run("ZADD", key, 2, "a", 3, "b", 4, "fails")
    assert (redis.run("ZCARD", "k"), redis.run("ZCOUNT", "k", 1, 1), redis.run("EXISTS", "new")) == (1, 1, 0)


@pytest.mark.parametrize(
    "line",
    [
        "XADD k MAXLEN 150 * a b",
        "XADD k MAXLEN ~ 0 * c d",
        "XDEL k 1 150",
        "XREADGROUP GROUP g c COUNT 3 STREAMS k >",
        "XCLAIM k g c 0 1 2 300 FORCE LASTID 50",
        "XACKDEL k g IDS 2 1 2",
        "ZADD new 1 a 2 " + "b" * 65,
    ],
)
@pytest.mark.usefixtures("no_thread_switches")
def test_request_is_all_or_nothing_when_a_python_allocation_fails(line: str) -> None:
    failing = pytest.importorskip("_testcapi", reason="this Python cannot simulate allocation failures")
    engines, request, outcomes = OrderedValueComparison(seeded_random(line)), line.encode().split(), []
    setups = ["XGROUP CREATE k g 0 MKSTREAM", *[f"XADD k {at + 1} a b" for at in range(300)]]
    for setup in (*setups, *[f"XREADGROUP GROUP g c{name} COUNT 1 STREAMS k >" for name in ("", *"12345")]):
        engines.plain.run(*setup.split())
    engines.plain.advance(1000)
    engines.copy_to_native()
    now_ms = engines.plain.node.now_ms
    for number in range(200):
        failing.set_nomemory(number, number + 1)
        try:
            served = core.run_handler(engines.keyspace, request, now_ms=now_ms) is not None
        except MemoryError:
            served = None  # The failed allocation was that of `run_handler`, before or after the handler.
        finally:
            failing.remove_mem_hooks()
        if served is None:
            engines.copy_to_native()
            continue
        outcomes.append(served)
        if served:
            break
        engines.compare(b"k", number)
        engines.compare(b"new", number)
    assert outcomes[-1] and not outcomes[0]
