"""A big value that clients change while a snapshot writes it in pieces is written as it was, whichever engine runs."""

from __future__ import annotations

from typing import Any

import pytest

from hashslot.node.engine import resp
from hashslot.node.engine.choice import NATIVE
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.payload import dump
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from hashslot.node.types.hash import Hash
from hashslot.node.types.set import Set
from tests.engine.socketless import ClientTransport, SocketlessServer

if NATIVE:
    from hashslot.node.engine.native import core

OPTIONS = SaveOptions()
COUNT = 6000
SOME = range(3, COUNT, 70)

CASES: dict[str, tuple[list[str], list[str]]] = {
    "hash": (
        ["HSET k " + " ".join(f"f{at} old" for at in range(COUNT))],
        [f"HSET k f{at} new" for at in SOME] + [f"HDEL k f{at + 1}" for at in SOME],
    ),
    "set": (
        ["SADD k " + " ".join(f"m{at}" for at in range(COUNT))],
        [f"SREM k m{at}" for at in SOME] + [f"SADD k n{at}" for at in SOME],
    ),
    "sorted set": (
        ["ZADD k " + " ".join(f"{at} m{at}" for at in range(COUNT))],
        [f"ZREM k m{at}" for at in SOME] + [f"ZADD k {at} n{at}" for at in SOME],
    ),
    "list": (
        ["RPUSH k " + " ".join(f"e{at}" for at in range(COUNT))],
        ["LPUSH k x", "RPUSH k y"] * 50 + ["RPOP k", "LPOP k"] * 500,
    ),
    "vectors": (
        [f"VADD k VALUES 3 1 {at % 7} {at} m{at} SETATTR {at}" for at in range(900)],
        ["VADD k VALUES 3 1 1 1 n", "VSETATTR k m5 x"] + [f"VREM k m{at * 9}" for at in range(99)],
    ),
    "string": (
        ["SET k " + "x" * 999_999],
        ["APPEND k more", "SETRANGE k 700000 other", "SETBIT k 7200001 1", "BITFIELD k SET u8 #800000 7"] * 2,
    ),
}


def content(value: Any) -> object:
    """What is in a value, in an order that does not depend on when it came."""
    if isinstance(value, Hash):
        return dict(value.as_mapping().items())
    return set(value.members()) if isinstance(value, Set) else dump(value, OPTIONS)


def run(client: ClientTransport, requests: list[str]) -> None:
    for request in requests:
        client.protocol.data_received(resp.encode_request([word.encode() for word in request.split()]))
        assert client.take()[:1] in (b":", b"$", b"+", b"*")


@pytest.mark.parametrize("what", CASES)
def test_it_is_written_as_it_was(what: str) -> None:
    stage = SocketlessServer(None, 1_000)
    client, (making, changes) = ClientTransport(stage), CASES[what]
    run(client, making)
    database = stage.node.databases[0]
    before = content(database.get_mapping(b"k")[b"k"])
    walk = IncrementalSnapshot([database], OPTIONS)
    data = walk.step(1, 1)
    while len(data) < 100 and not walk.finished:
        data += walk.step(1, 1)
    assert not walk.finished
    run(client, changes)
    while not walk.finished:
        data += walk.step(100, 10_000)
    reader = RdbReader()
    [key] = [record for record in reader.feed(data) if isinstance(record, KeyRecord)]
    reader.close()
    assert content(key.value) == before
    assert content(database.get_mapping(b"k")[b"k"]) != before


@pytest.mark.skipif(not NATIVE, reason="it is about tables of the native engine")
def test_a_table_is_read_by_three_at_a_time_and_by_nobody_who_has_gone() -> None:
    fields = core.FieldTable({b"%d" % at: b"old" for at in range(1000)})
    walks = [core.FieldTableSnapshot.begin(fields, bool(at)) for at in range(3)]
    assert core.FieldTableSnapshot.begin(fields, True) is None
    found = [walk.take(10 * at) for at, walk in enumerate(walks) if walk is not None]
    for at in range(0, 1000, 2):
        fields[b"%d" % at] = b"new" * (at % 3)
        del fields[b"%d" % (at + 1)]
        fields[b"more %d" % at] = b""
    for walk, some in zip(walks, found, strict=True):
        assert walk is not None
        while more := walk.take(7):
            some += more
    assert sorted(found[0]) == sorted(b"%d" % at for at in range(1000))
    assert [dict(some) for some in found[1:]] == [dict.fromkeys(found[0], b"old")] * 2
    assert [len(some) for some in found] == [1000] * 3
    for _ in range(5):
        walk = core.FieldTableSnapshot.begin(fields, False)
        assert walk is not None and len(walk.take(2000)) == 1000 and not walk.take(1)
    for _ in range(3):
        walk = core.FieldTableSnapshot.begin(fields, False)
        assert walk is not None and walk.take(1)
        del walk
    assert core.FieldTableSnapshot.begin(fields, False) is None, "marks that were left half way are not used again"
