"""RESTORE-CHUNK rebuilds a value whatever happens between its chunks, and rejects invalid ones."""

import random
from typing import Any

import hiredis
import pytest

from hashslot.node.binary.errors import PayloadError
from hashslot.node.keyspace.lazy_free import LazyFreeQueue
from hashslot.node.migration import value_chunks
from hashslot.node.persistence.encodings import CHUNKED_SAVERS, modules
from hashslot.node.persistence.encodings.base import ValueChunks
from hashslot.node.persistence.payload import dump, restore
from hashslot.node.protocol.errors import CommandError
from hashslot.node.replication.compatibility import required_level, supported_level
from hashslot.node.replication.connected_replica import ReplicaCapabilities
from hashslot.node.types import VALUE_TYPES
from tests.support.generators.large_values import LARGE_VALUES, list_reads, split_request
from tests.support.harness import Harness
from tests.support.seeds import FUZZ_SEED

WRITES = {
    "stream": ("XGROUP DELCONSUMER @ g c2", "XGROUP DESTROY @ unread", "XADD @ IDMP p1 new * f v"),
    "count-min sketch": ("CMS.INCRBY @ i7 5",),
    "top-k": ("TOPK.INCRBY @ i7 50 new 90",),
    "vector set": ("VREM @ e30",),
}


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(value_chunks, "CHUNK_BYTES", 13)
    monkeypatch.setattr(modules, "_CHUNK_BYTES", 70)


def create_source(name: str) -> Harness:
    source = Harness()
    for line in LARGE_VALUES[name].create(1000 if "filter" in name else 48):
        source.run(*split_request(line, "k"))
    return source


def create_target() -> Harness:
    target = Harness()
    target.client.mark_as_primary()
    return target


def encode(source: Harness) -> Any:
    return value_chunks.encode_as_chunks(b"k", source.node.databases[0].slots[0][b"k"], None)


def parse(requests: Any) -> list[list[bytes]]:
    reader = hiredis.Reader()
    reader.feed(b"".join(requests))
    return list(iter(reader.gets, False))


def read_state(node: Harness, name: str) -> list[Any]:
    node.client = node.connect()
    node.run("HELLO", 3)
    return [node.query(*split_request(line, "k")) for line in list_reads(name) if "@:" not in line]


def test_every_type_has_a_chunked_rdb_encoding() -> None:
    assert CHUNKED_SAVERS.keys() == VALUE_TYPES.keys()


@pytest.mark.parametrize("name", LARGE_VALUES)
def test_node_that_loads_a_snapshot_in_the_middle_of_a_value_completes_it(name: str) -> None:
    source = create_source(name)
    requests = parse(encode(source))
    for position in 1, len(requests) // 2, len(requests) - 1:
        target, restarted = create_target(), create_target()
        for request in requests[:position]:
            target.run(*request)
        restarted.run("RESTORE", "k", 0, target.node.run(target.connect(), [b"DUMP", b"k"]))
        for node in target, restarted:
            for request in requests[position:]:
                node.run(*request)
            assert read_state(node, name) == read_state(source, name)
            assert not node.node.migrations.partial_values


@pytest.mark.parametrize("name", WRITES)
def test_detached_value_is_sent_as_it_was(name: str) -> None:
    for position in 0, 2:
        source = create_source(name)
        expected, requests = parse(encode(source)), encode(source)
        sent = [next(requests) for _ in range(position)]
        assert isinstance(requests, ValueChunks)
        requests.detach()
        for line in WRITES[name]:
            source.run(*split_request(line, "k"))
        assert parse([*sent, *requests]) == expected != parse(encode(source))


@pytest.mark.parametrize("name", LARGE_VALUES)
def test_damaged_payload_is_rejected_and_freed(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    print(f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}")
    rng, target, dropped = random.Random(FUZZ_SEED), create_target(), LazyFreeQueue()
    monkeypatch.setattr(target.io, "free_later", dropped.add)
    payload = b"".join(request[3] for request in parse(encode(create_source(name))))
    for _ in range(30):
        at, split = rng.randrange(rng.choice((40, len(payload)))), rng.randrange(1, 40)
        changed = payload[:at] + bytes([payload[at] ^ rng.randrange(1, 256)]) + payload[at + 1 :]
        damaged = rng.choice((changed, changed, payload[:at], payload + b"x"))
        with pytest.raises(CommandError, match=r"Bad data format|checksum"):
            target.run("RESTORE-CHUNK", "k", 0, damaged[:split])
            target.run("RESTORE-CHUNK", "k", len(damaged[:split]), damaged[split:], "LAST", 0)
        assert not target.node.migrations.partial_values
        while dropped:
            dropped.free(100)


def test_misplaced_chunk_is_rejected() -> None:
    first, second, third, *_ = parse(encode(create_source("list")))
    assert "slot migration clients" in Harness().error(*first)
    target = create_target()
    assert "does not continue" in target.error(*second)
    target.run(*first)
    assert "does not continue" in target.error(*third)
    assert "syntax" in target.error(*second, "LAST")
    assert "TTL" in target.error(*second, "LAST", -1)
    target.client = target.connect()
    assert target.run("GET", "k") == first[3]


def test_partial_value_is_freed_once_an_aborted_import_has_deleted_its_key() -> None:
    target = create_target()
    migrations = target.node.migrations
    target.run(*parse(encode(create_source("vector set")))[0])
    migrations.tick()
    assert migrations.partial_values
    target.run("UNLINK", "k")
    migrations.tick()
    assert not migrations.partial_values


def test_replica_of_another_server_is_not_sent_chunks() -> None:
    foreign, own = ReplicaCapabilities(port=1), ReplicaCapabilities(port=1, is_hashslot=True)
    assert supported_level(foreign, True) < required_level([b"RESTORE-CHUNK", b"k"]) <= supported_level(own, False)


def test_vector_set_is_loaded_only_if_its_links_are_mutual() -> None:
    value = create_source("vector set").node.databases[0].slots[0][b"k"]
    assert restore(dump(value)).graph.has_symmetric_links()
    for element_id, other in (1, 1), (1, 48), (48, 1), (1, value.graph.links(1)[0][0]):
        damaged = value.copy()
        damaged.graph.set_links(element_id, [[other]])
        assert not damaged.graph.has_symmetric_links()
        with pytest.raises(PayloadError):
            restore(dump(damaged))
