"""A large value that clients change during a snapshot is saved as it was at the start, in either engine."""

from typing import Any

import pytest

from hashslot.node.native.choice import NATIVE
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.payload import dump
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from hashslot.node.protocol import resp
from hashslot.node.types.hash import Hash
from hashslot.node.types.set import Set
from tests.support.engines.socketless import ClientTransport, SocketlessServer

if NATIVE:
    from hashslot.node.native import core

OPTIONS = SaveOptions()
COUNT = 6000
SOME = range(3, COUNT, 70)

CASES: dict[str, tuple[list[str], list[str]]] = {
    "hash": (
        ["HSET k " + " ".join(f"f{index} old" for index in range(COUNT))],
        [f"HSET k f{index} new" for index in SOME] + [f"HDEL k f{index + 1}" for index in SOME],
    ),
    "set": (
        ["SADD k " + " ".join(f"m{index}" for index in range(COUNT))],
        [f"SREM k m{index}" for index in SOME] + [f"SADD k n{index}" for index in SOME],
    ),
    "sorted set": (
        ["ZADD k " + " ".join(f"{index} m{index}" for index in range(COUNT))],
        [f"ZREM k m{index}" for index in SOME] + [f"ZADD k {index} n{index}" for index in SOME],
    ),
    "list": (
        ["RPUSH k " + " ".join(f"e{index}" for index in range(COUNT))],
        ["LPUSH k x", "RPUSH k y"] * 50 + ["RPOP k", "LPOP k"] * 500,
    ),
    "vectors": (
        [f"VADD k VALUES 3 1 {index % 7} {index} m{index} SETATTR {index}" for index in range(900)],
        ["VADD k VALUES 3 1 1 1 n", "VSETATTR k m5 x"] + [f"VREM k m{index * 9}" for index in range(99)],
    ),
    "string": (
        ["SET k " + "x" * 999_999],
        ["APPEND k more", "SETRANGE k 700000 other", "SETBIT k 7200001 1", "BITFIELD k SET u8 #800000 7"] * 2,
    ),
}


def content(value: Any) -> object:
    """Return the contents of `value` in a form that does not depend on insertion order."""
    if isinstance(value, Hash):
        return dict(value.as_mapping().items())
    return set(value.members()) if isinstance(value, Set) else dump(value, OPTIONS)


def run(client: ClientTransport, requests: list[str]) -> None:
    for request in requests:
        client.protocol.data_received(resp.encode_request([arg.encode() for arg in request.split()]))
        assert client.take()[:1] in (b":", b"$", b"+", b"*")


@pytest.mark.parametrize("what", CASES)
def test_value_changed_during_a_snapshot_is_saved_as_it_was(what: str) -> None:
    stage = SocketlessServer(None, 1_000)
    client, (setup, changes) = ClientTransport(stage), CASES[what]
    run(client, setup)
    database = stage.node.databases[0]
    before = content(database.get_mapping(b"k")[b"k"])
    snapshot = IncrementalSnapshot([database], OPTIONS)
    data = snapshot.step(1, 1)
    while len(data) < 100 and not snapshot.finished:
        data += snapshot.step(1, 1)
    assert not snapshot.finished
    run(client, changes)
    while not snapshot.finished:
        data += snapshot.step(100, 10_000)
    reader = RdbReader()
    [key] = [record for record in reader.feed(data) if isinstance(record, KeyRecord)]
    reader.close()
    assert content(key.value) == before
    assert content(database.get_mapping(b"k")[b"k"]) != before


@pytest.mark.skipif(not NATIVE, reason="it is about tables of the native engine")
def test_native_table_allows_three_snapshots_and_releases_dropped_ones() -> None:
    fields = core.FieldTable({b"%d" % index: b"old" for index in range(1000)})
    snapshots = [core.FieldTableSnapshot.begin(fields, bool(index)) for index in range(3)]
    assert core.FieldTableSnapshot.begin(fields, True) is None
    found = [snapshot.take(10 * index) for index, snapshot in enumerate(snapshots) if snapshot is not None]
    for index in range(0, 1000, 2):
        fields[b"%d" % index] = b"new" * (index % 3)
        del fields[b"%d" % (index + 1)]
        fields[b"more %d" % index] = b""
    for snapshot, some in zip(snapshots, found, strict=True):
        assert snapshot is not None
        while more := snapshot.take(7):
            some += more
    assert sorted(found[0]) == sorted(b"%d" % index for index in range(1000))
    assert [dict(some) for some in found[1:]] == [dict.fromkeys(found[0], b"old")] * 2
    assert [len(some) for some in found] == [1000] * 3
    for _ in range(5):
        snapshot = core.FieldTableSnapshot.begin(fields, False)
        assert snapshot is not None and len(snapshot.take(2000)) == 1000 and not snapshot.take(1)
    for _ in range(3):
        snapshot = core.FieldTableSnapshot.begin(fields, False)
        assert snapshot is not None and snapshot.take(1)
        del snapshot
    assert core.FieldTableSnapshot.begin(fields, False) is None, "the marks of an abandoned snapshot are not reused"
