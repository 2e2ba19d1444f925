"""Large values are changed and freed without work in proportion to their size, and stay correct meanwhile."""

import random

import pytest

from hashslot.node.keyspace.lazy_free import LazyFreeQueue
from hashslot.node.native.choice import NATIVE
from hashslot.node.persistence.encodings import hashes
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.rdb import KeyChunks
from hashslot.node.types.vector_graph import BITS
from hashslot.node.types.vector_set import VectorSet
from tests.support.engines.connections import ServedNode
from tests.support.harness import Harness


def record_lazy_frees(redis: Harness) -> list[object]:
    """Return a list that collects what the node frees incrementally from here on."""
    dropped: list[object] = []
    redis.io.free_later = dropped.extend
    return dropped


@pytest.mark.parametrize("native", [False, True])
@pytest.mark.parametrize(("first", "last"), [(0, -1), (3, -3)])
def test_removing_most_of_a_sorted_set_frees_it_incrementally(native: bool, first: int, last: int) -> None:
    served = ServedNode(native=native)
    redis = served.harness
    redis.run("ZADD", "z", *(number for number in range(11_000) for _ in "sm"))
    dropped, kept = record_lazy_frees(redis), [*range(first), *range(11_001 + last, 11_000)]
    assert served.connect().execute(f"ZREMRANGEBYRANK z {first} {last}") == b":%d\r\n" % (11_000 - len(kept))
    assert [len(table) for table in dropped] == [11_000]
    assert redis.run("ZRANGE", "z", 0, -1) == [b"%d" % number for number in kept]
    assert redis.run("EXISTS", "z") == bool(kept)


def test_large_consumer_group_is_freed_incrementally() -> None:
    redis = Harness()
    for _ in range(1100):
        redis.run("XADD", "s", "*", "f", "v")
    redis.run("XGROUP", "CREATE", "s", "g", 0)
    redis.run("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
    dropped = record_lazy_frees(redis)
    assert redis.run("XGROUP", "DESTROY", "s", "g") == 1 and [len(group) for group in dropped] == [1100]


def test_vector_set_deleted_during_a_snapshot_is_saved_and_then_freed_incrementally() -> None:
    value, queue = VectorSet(BITS, 1, 4), LazyFreeQueue()
    for number in range(200):
        value.add(b"%d" % number, bytes(4), 4)
    expected, chunks = b"".join(KeyChunks(b"k", value, None)), KeyChunks(b"k", value, None)
    assert chunks.detach()
    queue.add([value])
    del value
    queue.free(1 << 30)
    assert b"".join(chunks) == expected
    queue.add([chunks.retained])
    del chunks
    queue.free(50)
    assert queue


@pytest.mark.skipif(not NATIVE, reason="only the native engine has tables of expiry times")
def test_many_field_ttls_move_to_a_table_that_both_paths_and_snapshots_share() -> None:
    served, rng = ServedNode(native=True), random.Random(1)
    redis, client, model = served.harness, served.connect(), {}

    def change(field: str, kind: int) -> None:
        expiry_ms = served.now_ms + rng.randrange(1, 10_000)
        requests = f"HSETEX h PXAT {expiry_ms} FIELDS 1 {field} v", f"HPERSIST h FIELDS 1 {field}", f"HSET h {field} w"
        client.execute(requests[kind]) if rng.random() < 0.7 else redis.run(*requests[kind].split())
        model.pop(field.encode(), None) if kind else model.update({field.encode(): expiry_ms})

    for number in range(4500):
        change(f"f{number}", 0)
    value = redis.node.databases[0].slots[0][b"h"]
    assert type(value.expiries.by_field) is not dict
    options = SaveOptions(version=12)
    for is_saving in (False, True):
        before = sorted(b"".join(hashes.save_chunked(value, options)))
        chunks = hashes.save_chunked(value, options) if is_saving else None
        if chunks is not None:
            chunks.detach()
        for _ in range(300):
            change(f"f{rng.randrange(5000)}", rng.randrange(3))
        assert dict(value.expiries.by_field) == model
        assert chunks is None or sorted(b"".join(chunks)) == before  # Changed fields come in another order.
    field, expiry_ms = next(iter(model.items()))
    assert client.execute(f"HPEXPIRETIME h FIELDS 2 {field.decode()} none") == b"*2\r\n:%d\r\n:-2\r\n" % expiry_ms
    assert dict(value.copy().expiries.by_field) == model
    assert {name: ms for ms, names in value.expiries.group_by_time(2) for name in names} == model
    remaining = len(value) - sum(ms <= served.now_ms + 5000 for ms in model.values())
    served.now_ms += 5000
    assert client.execute("HLEN h") == b":%d\r\n" % remaining
