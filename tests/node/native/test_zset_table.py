"""The native table of large sorted sets and pending entries: its order, its memory and its snapshots."""

import gc
import os
import subprocess
import sys
from random import Random

import pytest

from hashslot.node.binary.primitives import RdbCursor
from hashslot.node.kernels.buffers import SCORED, create_buffer
from hashslot.node.keyspace.lazy_free import LazyFreeQueue
from hashslot.node.persistence import payload
from hashslot.node.persistence.encodings import streams
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.types.tables import score_tables
from tests.support.harness import Harness, unpack_buffers
from tests.support.seeds import FUZZ_SEED

core = pytest.importorskip("hashslot.node.native.core", reason="the native engine is not compiled here")


def _fill(size: int, scores: str = "ascending") -> tuple[core.ZsetTable, dict[bytes, float]]:
    random = Random(f"{FUZZ_SEED} {scores}")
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
    for start, reverse in ((0, False), (1, True)):
        members = create_buffer(SCORED)
        table.read_into(members, start, len(table), reverse)
        ordered = expected[start:][:: -1 if reverse else 1]
        assert unpack_buffers(members) == [one for member in ordered for one in (member, model[member])]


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
    random = Random(f"{FUZZ_SEED} table {scores}")
    table, model = _fill(40_000, scores)  # The tree has three or four levels.
    for _ in range(3):
        _assert_equal(table, model)
        for _ in range(5000):
            _change(table, model, random, 40_000)
    table.remove_ranks(1, len(table))
    _assert_equal(table, dict([min(model.items(), key=lambda item: item[::-1])]))


def test_snapshots_return_the_members_of_their_start_despite_changes() -> None:
    random = Random(FUZZ_SEED)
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


def test_stream_is_saved_as_it_was_while_commands_change_it() -> None:
    redis = Harness()
    for request in ("XGROUP CREATE k g 0 MKSTREAM", *[f"XADD k {at} f v" for at in range(1, 1950)]):
        redis.run(*request.split())
    for consumer in ("c", "d"):
        redis.run("XREADGROUP", "GROUP", "g", consumer, "COUNT", 900, "STREAMS", "k", ">")
    stream = redis.node.context.read(b"k")
    expected = payload.dump(stream)
    chunks = streams.save_chunked(stream, SaveOptions())
    chunks.detach()  # As a snapshot does before any write.
    changes = "XADD k * f v|XDEL k 500|XTRIM k MINID 250|XACK k g 7 1700|XCLAIM k g d 0 600|XREADGROUP GROUP g c STREAMS k >"
    for request in changes.split("|"):
        redis.run(*request.split())
    data = b"".join(chunks)
    assert payload.dump(streams.ENCODING.loaders[data[0]](RdbCursor(data[1:]))) == expected


_EXHAUST_MEMORY = """
import resource
from tests.support.harness import Harness

redis = Harness()
requests = [
    [b"ZADD", b"k", b"%d" % turn, b"moved", *[one for at in range(20) for one in (b"-1", b"%09000d" % (turn * 20 + at))]]
    for turn in range(300)
]
assert redis.run(*requests[0])
with open("/proc/self/statm") as statm:
    size = int(statm.read().split()[0]) * resource.getpagesize()
limits = resource.getrlimit(resource.RLIMIT_AS)
resource.setrlimit(resource.RLIMIT_AS, (size + (4 << 20), limits[1]))
served = 1
try:
    while redis.run(*requests[served]):
        served += 1
except MemoryError:
    resource.setrlimit(resource.RLIMIT_AS, limits)
members, scores = redis.node.context.read(b"k").list_ascending()
assert members == [*[b"%09000d" % number for number in range(served * 20)], b"moved"]
assert scores[-1] == served - 1
"""


@pytest.mark.skipif(sys.platform != "linux" or "LD_PRELOAD" in os.environ, reason="needs /proc and a limited address space")
def test_zadd_that_runs_out_of_memory_changes_nothing() -> None:
    subprocess.run([sys.executable, "-c", _EXHAUST_MEMORY], check=True, timeout=120)


class _FailingTable(score_tables.DictScoreTable):
    def put(self, member: bytes, score: float) -> None:
        if member == b"fails":
            raise MemoryError
        super().put(member, score)


def test_zadd_whose_last_member_cannot_be_stored_changes_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    redis = Harness(settings={"zset-max-listpack-entries": "0"})
    monkeypatch.setattr(score_tables, "_table_class", _FailingTable)
    redis.run("ZADD", "k", 1, "a")
    for key in ("k", "new"):
        with pytest.raises(MemoryError):
            redis.run("ZADD", key, 2, "a", 3, "b", 4, "fails")
    assert (redis.run("ZCARD", "k"), redis.run("ZCOUNT", "k", 1, 1), redis.run("EXISTS", "new")) == (1, 1, 0)
