"""`used_memory` counts every type of value where it is allocated and freed. Runs in process, on the engine in use."""

import gc
import itertools
import os
import subprocess
import sys
from collections.abc import Iterator

import pytest

from hashslot.node.keyspace.lazy_free import LazyFreeQueue
from hashslot.node.native.choice import NATIVE
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from hashslot.node.types import VALUE_TYPES
from hashslot.node.types.documents.json import OPEN_DOCUMENTS, PACKED_BYTES_MAX
from tests.support.generators.value_shapes import SHAPES
from tests.support.harness import Harness

KEYS = 100


@pytest.fixture(scope="module", autouse=True)
def no_garbage_collection() -> Iterator[None]:
    """Keep other tests' garbage from being freed in the middle of one of these, and make reference cycles leak."""
    gc.collect()
    gc.disable()
    yield
    gc.enable()


def measure_at_rest(redis: Harness) -> int:
    """Return `used_memory` after the node has closed and packed what it can."""
    while OPEN_DOCUMENTS:
        OPEN_DOCUMENTS.close_oldest()
    if NATIVE:
        redis.node.databases[0].data.pack_all()
    else:
        redis.node.databases[0].data.ledger.recheck_documents()
    redis.io.calls.clear()
    redis.io.pending_callbacks.clear()
    return redis.node.memory.used


def test_every_value_type_has_a_shape() -> None:
    assert {shape.type_name for shape in SHAPES.values()} == {value_type.name for value_type in VALUE_TYPES.values()}


@pytest.mark.parametrize("name", SHAPES)
def test_value_is_counted_until_it_is_deleted(name: str) -> None:
    redis, shape = Harness(), SHAPES[name]

    def create(keys: list[bytes]) -> None:
        for key in keys:
            for request in shape.create(key):
                redis.run(*(bytes(bytearray(arg)) for arg in request))  # A client's arguments are never shared.

    keys = [b"key:%d" % number for number in range(20)]
    create(keys)  # Fills the interpreter's caches and free lists.
    assert redis.run("TYPE", keys[0]) == shape.type_name
    redis.run("DEL", *keys)
    empty = measure_at_rest(redis)
    create(keys)
    grown = measure_at_rest(redis) - empty
    estimated = sum(redis.run("MEMORY", "USAGE", key, "SAMPLES", 0) for key in keys)
    assert 0.5 * estimated < grown < 1.6 * estimated + 20_000
    redis.run("DEL", *keys)
    left = measure_at_rest(redis) - empty
    assert left < grown / 20 + 20_000 if NATIVE else left == 0


@pytest.mark.parametrize(
    ("add", "remove"),
    [("RPUSH q {}", "LPOP q"), ("ZADD q 1 {}", "ZPOPMIN q"), ("SADD q {}", "SREM q {}"), ("HSET q {} 1", "HDEL q {}")],
)
def test_drained_collection_accepts_writes_at_once(add: str, remove: str) -> None:
    redis = Harness()
    redis.run("CONFIG", "SET", "maxmemory", 1 << 20)
    count = 0
    with pytest.raises(Exception, match="OOM"):
        for count in range(10_000):
            redis.run(*add.format(f"{count:0400}").split())
            redis.node.memory.on_limit_exceeded()
    for number in range(count // 2):
        redis.run(*remove.format(f"{number:0400}").split())
    redis.run(*add.format("again").split())
    assert count > 1000 and redis.node.memory.used < 0.7 * (1 << 20)


def test_deleted_hashes_leave_the_schedule_of_field_expiry() -> None:
    redis = Harness()
    redis.run("HSETEX", "stays", "EX", 1000, "FIELDS", 1, "f", "v")
    for number in range(1000):
        redis.run("HSETEX", number, "EX", 500, "FIELDS", 1, "f", "v")
        redis.run("DEL", number)
    redis.node.memory.tick()
    while redis.io.timers:
        redis.io.timers.pop(0)()
    assert len(redis.node.databases[0]._field_schedule) == 1
    redis.advance(1_000_001)
    assert redis.run("DBSIZE") == 0


@pytest.mark.skipif(not NATIVE, reason="the Python engine only estimates its memory")
def test_hashes_with_field_ttls_are_small_and_leave_nothing_behind() -> None:
    """Redis 8.8 takes about 310 bytes for each of these hashes."""
    redis, count = Harness(), 5000
    empty = measure_at_rest(redis)
    for number in range(count):
        redis.run("HSETEX", f"k:{number}", "EX", 3600, "FIELDS", 1, "a", "v" * 100)
    assert measure_at_rest(redis) - empty < 700 * count
    for number in range(count):
        redis.run("DEL", f"k:{number}")
    redis.node.memory.tick()
    while redis.io.timers:
        redis.io.timers.pop(0)()
    assert measure_at_rest(redis) - empty < 10 * count


def test_script_garbage_evicts_nothing() -> None:
    redis = Harness(settings={"maxmemory-policy": "allkeys-lru"})
    redis.run("EVAL", "return 1", 0)
    redis.run("MSET", *(f"{word}{number}" for number in range(KEYS) for word in "kv"))
    redis.run("CONFIG", "SET", "maxmemory", redis.node.memory.used + 500_000)
    assert redis.run("EVAL", "local t={} for i=1,50000 do t[i]={i,'n'..i} end return #t", 0) == 50_000
    redis.node.memory.tick()
    assert redis.run("SET", "new", 1) == "OK" and redis.run("DBSIZE") == KEYS + 1


def test_json_document_is_open_only_while_it_is_in_use() -> None:
    redis = Harness()
    redis.run("JSON.SET", "j", "$", "[" + ", ".join(["[1, 2]"] * 2000) + "]")
    document = redis.node.databases[0].slots[0][b"j"]
    closed = measure_at_rest(redis)
    assert redis.run("JSON.GET", "j") == document.text, "reading the whole document does not open it"
    for _ in range(4):
        redis.run("JSON.NUMINCRBY", "j", "$[0][0]", 1)
        redis.node.memory.tick()
        assert document.text is None and redis.node.memory.used > closed + 100_000
    redis.node.memory.tick()
    assert document.text.startswith(b"[[5,2],[1,2]") and redis.node.memory.used < closed + 50_000


def test_json_document_that_outgrows_the_packed_size_stays_open() -> None:
    redis = Harness()
    redis.run("JSON.SET", "j", "$", '"a"')
    redis.run("JSON.STRAPPEND", "j", "$", f'"{"a" * PACKED_BYTES_MAX}"')
    for _ in range(3):
        redis.node.memory.tick()
    assert redis.node.databases[0].slots[0][b"j"].text is None and not OPEN_DOCUMENTS
    assert redis.run("JSON.STRLEN", "j") == PACKED_BYTES_MAX + 1


def test_no_write_is_admitted_over_the_limit_while_documents_are_being_closed() -> None:
    redis = Harness(settings={"maxmemory-eviction-tenacity": "0"})
    for number in range(40):
        redis.run("JSON.SET", number, "$", "[" + ",".join(["[1]"] * 100) + "]")
    limit = measure_at_rest(redis) - 1000
    for number in range(40):
        redis.run("JSON.ARRLEN", number, "$")
    ticks = itertools.count(step=1_000_000)
    redis.io.ticks_ns = lambda: next(ticks)
    redis.run("CONFIG", "SET", "maxmemory", limit - 10_000)
    assert redis.error("SET", "new", 1).startswith("OOM") and not OPEN_DOCUMENTS


def test_keys_that_were_flushed_during_a_snapshot_leave_room_at_once() -> None:
    redis = Harness()
    redis.run("MSET", *(text for number in range(KEYS) for text in (number, b"%020000d" % number)))
    full, dropped = redis.node.memory.used, []
    snapshot = IncrementalSnapshot(redis.node.databases, SaveOptions())
    redis.io.free_later, redis.io.is_freeing = dropped.extend, lambda: bool(dropped)
    redis.run("FLUSHALL")
    dropped.clear()  # Freeing skips what the snapshot still reads.
    redis.node.memory.measure()
    assert redis.node.memory.used < full / 4
    snapshot.close()


@pytest.mark.skipif(not NATIVE, reason="only the allocator counts more than the data")
def test_flush_leaves_the_memory_of_an_empty_node_counted() -> None:
    redis = Harness()
    overhead, dropped = bytes(1 << 20), []
    redis.node.memory.measure()
    redis.run("SET", "k", "v")
    redis.io.free_later, redis.io.is_freeing = dropped.extend, lambda: bool(dropped)
    redis.run("FLUSHALL")
    assert redis.node.memory.used > len(overhead) / 2


def test_few_volatile_keys_among_many_are_found_before_a_write_is_refused() -> None:
    redis = Harness(clustered=True, settings={"maxmemory-policy": "volatile-lru", "enable-debug-command": "yes"})
    redis.run("DEBUG", "POPULATE", 30_000)
    for number in range(5):
        redis.run("SET", f"volatile{number}", "v" * 200_000, "EX", 100)
    for number in range(5):
        redis.node.memory.measure()
        redis.run("CONFIG", "SET", "maxmemory", redis.node.memory.used - 100_000)
        assert redis.run("SET", "new", 1) == "OK"
        assert len(redis.node.databases[0].expires) == 4 - number


_COLLECTOR_PROBE = """
import gc
from hashslot.node.memory.collector import CollectorPolicy
CollectorPolicy().install()
data, cycles, visible = [], 0, 0
gc.callbacks.append(lambda phase, info: globals().update(cycles=cycles + info["collected"]))
for batch in range(20):
    data += [[number, []] for number in range(25_000)]
    for _ in range(1000):
        garbage = []
        garbage.append(garbage)
    visible = max(visible, len(gc.get_objects()))
print(visible, cycles)
"""


def test_collector_sees_little_of_the_data_and_still_collects_cycles() -> None:
    visible, cycles = map(int, subprocess.check_output([sys.executable, "-c", _COLLECTOR_PROBE], timeout=60).split())
    assert visible < 300_000, "of a million containers"
    assert cycles > 18_000


@pytest.mark.real
@pytest.mark.skipif(not NATIVE, reason="these tests already run on the Python engine")
def test_python_engine_passes_these_tests_too() -> None:
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-k", "not collector", __file__]
    result = subprocess.run(command, env={**os.environ, "HASHSLOT_NATIVE": "0"}, capture_output=True, text=True, timeout=110)
    assert result.returncode == 0, result.stdout[-4000:]


@pytest.mark.skipif(not NATIVE, reason="the Python engine goes by the size of the process")
def test_lazy_freeing_keeps_up_with_values_that_are_replaced_faster_than_its_budget() -> None:
    redis, queue = Harness(), LazyFreeQueue()
    redis.io.free_later, redis.io.is_freeing = queue.add, queue.__bool__
    redis.run("RPUSH", "list", *(b"\0%d" % number for number in range(20_000)))
    sizes = []
    for _ in range(400):
        redis.run("COPY", "list", "copy", "REPLACE")
        redis.node.memory.free_pending(queue, 4000)
        sizes.append(redis.node.memory.accounting.count_data())
    assert max(sizes[200:]) - max(sizes[:200]) < 1 << 20
