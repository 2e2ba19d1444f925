"""The cost of a command on a long string does not grow with its length, even while a snapshot is writing it."""

import tracemalloc

import pytest

from hashslot.node.native.choice import NATIVE
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from hashslot.node.protocol import resp
from tests.support.engines.socketless import ClientTransport, SocketlessServer

if NATIVE:
    from hashslot.node.native.core import heap_usage

SIZE = 8 << 20
TEXT = bytes(range(256)) * (SIZE >> 8)


def execute(client: ClientTransport, *args: bytes) -> bytes:
    client.protocol.data_received(resp.encode_request(list(args)))
    return client.take()


def peak_allocation(client: ClientTransport, args: list[bytes]) -> int:
    """Return the peak Python memory that a request allocates. Native tables are not traced, but hold no long strings."""
    tracemalloc.start()
    try:
        assert execute(client, *args)[:1] not in (b"", b"-")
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
def test_long_string_is_not_copied_during_a_snapshot(request_text: str, begun: bool) -> None:
    stage = SocketlessServer(None, 1_000)
    client, database = ClientTransport(stage), stage.node.databases[0]
    execute(client, b"SET", b"k", TEXT[:-1])
    # Reserves spare capacity. In the Python engine, the first change makes a copy.
    execute(client, b"APPEND", b"k", TEXT[-1:])
    snapshot = IncrementalSnapshot([database], SaveOptions(compress=False))
    data = snapshot.step(1, 1)
    while begun and len(data) < 1000:
        data += snapshot.step(1, 1)
    assert peak_allocation(client, [word.encode() for word in request_text.split()]) < SIZE // 4
    slices = 0
    while not snapshot.finished:
        data += (piece := snapshot.step(100, 100_000))
        slices += 1
        assert len(piece) < 300_000
    reader = RdbReader()
    assert [record.value for record in reader.feed(data) if isinstance(record, KeyRecord)] == [TEXT]
    assert slices > 50


@pytest.mark.skipif(not NATIVE, reason="in plain Python the process is measured")
def test_long_string_counts_as_used_memory_at_once() -> None:
    stage = SocketlessServer(None, 1_000)
    client, memory = ClientTransport(stage), stage.node.memory
    before = memory.used
    execute(client, b"SET", b"k", TEXT)
    assert SIZE <= memory.used - before < 2 * SIZE
    memory.measure()
    live = heap_usage()[0]
    execute(client, b"DEL", b"k")
    assert abs(heap_usage()[0] - live) < 10_000, "it is not stored in a native table"


def test_long_string_is_compressed_in_slices() -> None:
    stage = SocketlessServer(None, 1_000)
    client, database = ClientTransport(stage), stage.node.databases[0]
    execute(client, b"SET", b"k", TEXT)
    snapshot = IncrementalSnapshot([database], SaveOptions())
    parts = [snapshot.step(256, 100_000)]
    while not snapshot.finished:
        parts.append(snapshot.step(256, 100_000))
    assert sum(map(len, parts)) < SIZE // 10 and len(parts) > SIZE >> 18
    reader = RdbReader()
    assert [record.value for record in reader.feed(b"".join(parts)) if isinstance(record, KeyRecord)] == [TEXT]
