"""Lazy freeing: everything is freed, in slices of the requested size, except objects that are still referenced."""

import gc
import random
from typing import Any

import pytest

from hashslot.node.keyspace.lazy_free import LAZY_FREE_THRESHOLD, LazyFreeQueue, is_slow_to_free
from hashslot.node.types.hash import Hash
from hashslot.node.types.set import Set
from hashslot.node.types.tables import field_tables, score_tables
from hashslot.node.types.zset import ZSet
from tests.support.harness import Harness

SIZE = 20_000


class FreeCountingBytes(bytes):
    """Bytes that count how many instances have been freed."""

    freed = 0

    def __del__(self) -> None:
        FreeCountingBytes.freed += 1


def make_large_hash() -> Hash:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(field_tables, "_table_class", dict)  # Its strings are Python objects, as in the Python engine.
        value = Hash({FreeCountingBytes(b"%d" % at): b"v%d" % at for at in range(SIZE)})
    value._sample(value.store, -1, random.Random(1))  # Builds a sampling index next to its fields.
    return value


def make_large_set() -> Set:
    return Set({FreeCountingBytes(b"%d" % at): None for at in range(SIZE)}, table=True)


def make_large_zset() -> ZSet:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(score_tables, "_table_class", score_tables.DictScoreTable)
        return ZSet.from_loaded({FreeCountingBytes(b"%d" % at): float(at) for at in range(SIZE)}, listpack=False)


@pytest.mark.parametrize("make", [make_large_hash, make_large_set, make_large_zset])
def test_whole_value_is_freed_in_slices(make: Any) -> None:
    value = make()
    FreeCountingBytes.freed = 0
    queue = LazyFreeQueue()
    queue.add([value])
    del value
    slices = before = 0
    while queue:
        queue.free(1000)
        slices += 1
        assert FreeCountingBytes.freed - before <= 2 * 1000, "a slice frees about as much as it was asked to"
        before = FreeCountingBytes.freed
    assert before == SIZE
    assert slices >= SIZE // 1000


@pytest.mark.parametrize("make", [make_large_hash, make_large_set, make_large_zset])
def test_contents_that_are_still_referenced_stay_intact(make: Any) -> None:
    value = make()
    held = value.as_mapping()
    queue = LazyFreeQueue()
    queue.add([value])
    del value
    while queue:
        queue.free(1000)
    assert len(held) == SIZE
    walker = iter(held)
    assert next(walker) == b"0"


def test_a_table_of_the_native_engine_is_freed_in_slices() -> None:
    core = pytest.importorskip("hashslot.node.native.core", reason="the native engine is not compiled here")
    queue = LazyFreeQueue()
    value = Hash(core.FieldTable({b"%d" % at: b"" for at in range(SIZE)}))
    held = value.as_mapping()
    queue.add([value])
    del value
    while queue:
        queue.free(1000)
    assert len(held) == SIZE and held[b"5"] == b"", "it is still referenced"
    queue.add([Hash(held)])
    del held
    slices = 0
    while queue:
        queue.free(1000)
        slices += 1
    assert slices >= SIZE // 1000


def test_value_that_is_still_referenced_stays_intact() -> None:
    value = make_large_hash()
    queue = LazyFreeQueue()
    queue.add([value])
    while queue:
        queue.free(10)
    assert len(value) == SIZE
    assert value.get(b"5") == b"v5"


@pytest.mark.parametrize("clustered", [False, True])
def test_flushed_keys_are_freed_with_their_values(clustered: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    redis = Harness(clustered=clustered)
    queue = LazyFreeQueue()
    monkeypatch.setattr(redis.io, "free_later", queue.add)
    for at in range(50):
        redis.run("HSET", f"h{at}", *[word for n in range(at * 30 + 1) for word in (f"f{n}", n)])
        redis.run("RPUSH", f"l{at}", *range(at * 30 + 1))
        redis.run("XADD", f"x{at}", "*", "f", "v")
        redis.run("JSON.SET", f"j{at}", "$", '{"a": [[1, 2, {"b": []}]]}')
    redis.run("FLUSHALL", "ASYNC")
    rounds = 0
    while queue:
        queue.free(500)
        rounds += 1
    assert rounds > 50
    gc.collect()
    assert redis.run("DBSIZE") == 0


@pytest.mark.parametrize("way", ["DEL", "UNLINK", "expiry", "RENAME"])
def test_large_values_are_freed_lazily(way: str) -> None:
    redis = Harness()
    redis.run("SADD", "s", *range(LAZY_FREE_THRESHOLD + 1))
    redis.run("SADD", "few", 1, 2)
    if way == "expiry":
        redis.run("PEXPIRE", "s", 1)
        redis.advance(2)
        assert redis.run("GET", "s") is None
    elif way == "RENAME":
        redis.run("RENAME", "few", "s")
        redis.run("SADD", "few", 1, 2)
    else:
        redis.run(way, "s")
    redis.run("DEL", "few")
    assert redis.io.calls == [("free_later", LAZY_FREE_THRESHOLD + 1)]


def test_only_collections_with_many_elements_are_slow_to_free() -> None:
    assert not is_slow_to_free(b"x" * 100_000)
    assert not is_slow_to_free(Hash({b"%d" % at: b"" for at in range(LAZY_FREE_THRESHOLD)}))
    assert is_slow_to_free(Hash({b"%d" % at: b"" for at in range(LAZY_FREE_THRESHOLD + 1)}))
