"""Large streams and JSON documents that are saved in chunks are a point-in-time copy, whenever they change."""

from collections.abc import Callable
from typing import Any
from unittest.mock import patch

import orjson
import pytest

from hashslot.node.keyspace.database import Database
from hashslot.node.persistence.encodings import json as json_encoding
from hashslot.node.persistence.encodings import streams
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.payload import dump, dump_chunks, restore
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from hashslot.node.types import sizes
from hashslot.node.types.documents import json as json_types
from tests.support.harness import Harness

OPTIONS = SaveOptions(version=11)
DOCUMENT = {
    "numbers": [{"a": number, "b": None, "c": [1.0, "x"]} for number in range(300)],
    "names": {f"name{number}": number for number in range(300)},
    "": {},
    'é"\\': [[], [[]]],
    "last": True,
}


def make_stream() -> tuple[Harness, Any]:
    node = Harness(settings={"stream-node-max-entries": "10"})
    for number in range(1, 300):
        node.run("XADD", "k", f"{number}-1", "f", f"value {number}")
    node.run("XDEL", "k", "17-1")
    node.run("XGROUP", "CREATE", "k", "g", "0")
    node.run("XREADGROUP", "GROUP", "g", "c", "COUNT", "40", "STREAMS", "k", ">")
    return node, node.node.databases[0].slots[0][b"k"]


def make_document() -> tuple[Harness, Any]:
    node = Harness()
    node.run("JSON.SET", "k", "$", orjson.dumps(DOCUMENT))
    return node, node.node.databases[0].slots[0][b"k"]


def load_single_value(data: bytes) -> Any:
    """Return the only value in the RDB `data`."""
    reader = RdbReader()
    records = reader.feed(data)
    reader.close()
    (value,) = [record.value for record in records if isinstance(record, KeyRecord)]
    return value


CHANGES: dict[str, tuple[Callable[[], tuple[Harness, Any]], list[tuple[object, ...]], tuple[object, ...]]] = {
    "stream": (
        make_stream,
        [("XADD", "k", "*", "f", "new"), ("XDEL", "k", "250-1"), ("XTRIM", "k", "MAXLEN", "20"), ("XACK", "k", "g", "3-1")],
        ("XRANGE", "k", "-", "+"),
    ),
    "document": (
        make_document,
        [("JSON.SET", "k", "$.last", "1"), ("JSON.DEL", "k", "$.numbers"), ("JSON.SET", "k", "$", "[]")],
        ("JSON.GET", "k"),
    ),
}


@pytest.fixture(autouse=True)
def small_pieces() -> Any:
    with (
        patch.object(json_types, "PACKED_BYTES_MAX", 100),
        patch.object(json_types, "_CHUNK_VALUES", 7),
        patch.object(json_encoding, "_PLAIN_VALUES", 10),
        patch.object(json_encoding, "_HELD_BYTES", 500),
        patch.object(sizes, "LARGE_ELEMENTS", 30),
        patch.object(streams, "_CHUNK_BYTES", 300),
    ):
        yield


@pytest.mark.parametrize("what", CHANGES)
@pytest.mark.parametrize("steps", [0, 1, 2, 5, 20, 10_000])
def test_value_changed_midway_is_saved_as_it_was(what: str, steps: int) -> None:
    make, changes, read = CHANGES[what]
    node, value = make()
    before, expected = dump(value, OPTIONS), node.run(*read)
    if steps > 1000:
        changes = []
    database: Database = node.node.databases[0]
    walk = IncrementalSnapshot([database], OPTIONS)
    data = b""
    sizes: list[int] = []
    while len(sizes) < steps and not walk.finished:
        sizes.append(len(part := walk.step(1, 1)))
        data += part
    for change in changes:
        node.run(*change)
    assert (node.run(*read) != expected) == bool(changes)
    while not walk.finished:
        sizes.append(len(part := walk.step(1, 1)))
        data += part
    assert dump(load_single_value(data), OPTIONS) == before
    assert len(sizes) > 10 and max(sizes) < 3000


@pytest.mark.parametrize("what", CHANGES)
def test_chunked_dump_restores_the_same_value(what: str) -> None:
    """This is what MIGRATE sends. It leaves a document's text uncompressed."""
    _, value = CHANGES[what][0]()
    assert dump(restore(b"".join(dump_chunks(value, OPTIONS))), OPTIONS) == dump(value, OPTIONS)


@pytest.mark.parametrize("steps", [0, 3])
@pytest.mark.parametrize(
    ("setup", "changes"),
    [
        ("ARSET k 0" + " value" * 10_000, ["ARSET k 9000 new", "ARDEL k 5000", "ARDELRANGE k 100 8500", "ARSET k 4200 new"]),
        ("BF.RESERVE k 0.01 1000000", ["BF.MADD k a b c"]),
        ("CF.RESERVE k 1000000", ["CF.INSERT k ITEMS a b c d e f"]),
    ],
    ids=["array", "bloom", "cuckoo"],
)
def test_large_value_that_changes_is_still_written_in_chunks(setup: str, changes: list[str], steps: int) -> None:
    node = Harness()
    node.run(*setup.split())
    before = node.run("DUMP", "k")
    walk = IncrementalSnapshot(node.node.databases[:1], OPTIONS)
    parts = [walk.step(1, 1) for _ in range(steps)]
    for change in changes:
        node.run(*change.split())
    while not walk.finished:
        parts.append(walk.step(1, 1))
    assert node.run("DUMP", "k") != before
    assert dump(load_single_value(b"".join(parts)), OPTIONS) == dump(restore(before), OPTIONS)
    assert max(map(len, parts)) < 40_000


def test_json_text_chunks_join_to_the_full_text() -> None:
    _, value = make_document()
    chunks = list(json_types.serialize_chunks(value.root))
    assert b"".join(chunks) == json_types.serialize(value.root) and len(chunks) > 100
