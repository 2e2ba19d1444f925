"""What a command does to a long string is no work of its length, not even while a snapshot writes it."""

from __future__ import annotations

import tracemalloc

import pytest

from hashslot.node.engine import resp
from hashslot.node.engine.choice import NATIVE
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from tests.engine.socketless import ClientTransport, SocketlessServer

if NATIVE:
    from hashslot.node.engine.native.core import heap_usage

SIZE = 8 << 20
TEXT = bytes(range(256)) * (SIZE >> 8)


def execute(client: ClientTransport, *words: bytes) -> bytes:
    client.protocol.data_received(resp.encode_request(list(words)))
    return client.take()


def peak_allocation(client: ClientTransport, words: list[bytes]) -> int:
    """How many bytes of memory a request takes at most, but for tables of the native engine, where no long string is."""
    tracemalloc.start()
    try:
        assert execute(client, *words)[:1] not in (b"", b"-")
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("begun", [False, True], ids=["awaited", "being written"])
@pytest.mark.parametrize(
    "request_text",
    [
        "APPEND k x", "SETRANGE k 5000000 x", "SETBIT k 50000000 1", "BITFIELD k INCRBY u8 #6000000 1", "SET k x", "DEL k",
        "EXPIRE k 100", "RENAME k l", "GETRANGE k 5 9", "STRLEN k",
    ],
)  # fmt: skip
def test_it_is_not_copied(request_text: str, begun: bool) -> None:
    stage = SocketlessServer(None, 1_000)
    client, database = ClientTransport(stage), stage.node.databases[0]
    execute(client, b"SET", b"k", TEXT[:-1])
    execute(client, b"APPEND", b"k", TEXT[-1:])  # This makes room for more. In plain Python the first change makes a copy.
    walk = IncrementalSnapshot([database], SaveOptions(compress=False))
    data = walk.step(1, 1)
    while begun and len(data) < 1000:
        data += walk.step(1, 1)
    assert peak_allocation(client, [word.encode() for word in request_text.split()]) < SIZE // 4
    slices = 0
    while not walk.finished:
        data += (piece := walk.step(100, 100_000))
        slices += 1
        assert len(piece) < 300_000
    reader = RdbReader()
    assert [record.value for record in reader.feed(data) if isinstance(record, KeyRecord)] == [TEXT]
    assert slices > 50


@pytest.mark.skipif(not NATIVE, reason="in plain Python the process is measured")
def test_it_counts_as_used_at_once() -> None:
    stage = SocketlessServer(None, 1_000)
    client, memory = ClientTransport(stage), stage.node.memory
    before = memory.used
    execute(client, b"SET", b"k", TEXT)
    assert SIZE <= memory.used - before < 2 * SIZE
    memory.measure()
    live = heap_usage()[0]
    execute(client, b"DEL", b"k")
    assert abs(heap_usage()[0] - live) < 10_000, "it is in no table"


def test_it_is_compressed_in_slices() -> None:
    stage = SocketlessServer(None, 1_000)
    client, database = ClientTransport(stage), stage.node.databases[0]
    execute(client, b"SET", b"k", TEXT)
    walk = IncrementalSnapshot([database], SaveOptions())
    parts = [walk.step(256, 100_000)]
    while not walk.finished:
        parts.append(walk.step(256, 100_000))
    assert sum(map(len, parts)) < SIZE // 10 and len(parts) > SIZE >> 18
    reader = RdbReader()
    assert [record.value for record in reader.feed(b"".join(parts)) if isinstance(record, KeyRecord)] == [TEXT]
