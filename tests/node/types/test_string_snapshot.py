"""Snapshots of long strings that are read in chunks while the string changes."""

import random

import pytest

from hashslot.node.types import string_snapshot
from hashslot.node.types.string_snapshot import StringSnapshot, before_overwrite
from tests.support.seeds import FUZZ_SEED


@pytest.fixture(autouse=True)
def short_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(string_snapshot, "CHUNK_BYTES", 8)


def overwrite(text: bytearray, at: int, data: bytes) -> None:
    before_overwrite(text, at, at + len(data))
    text[at : at + len(data)] = data


def read_and_change(source: random.Random) -> None:
    text = bytearray(source.randbytes(source.randrange(60)))
    readers: list[tuple[StringSnapshot, bytes, list[bytes]]] = []
    for _ in range(source.randrange(40)):
        action = source.randrange(6)
        if action == 0:
            readers.append((StringSnapshot(text), bytes(text), []))
        elif action == 1:
            text += source.randbytes(source.randrange(20))
        elif action == 2:
            overwrite(text, source.randrange(len(text) + 1), source.randbytes(source.randrange(20)))
        elif readers:
            reader, _, pieces = source.choice(readers)
            pieces.append(reader.read_chunk())
    for reader, expected, pieces in readers:
        while piece := reader.read_chunk():
            pieces.append(piece)
        assert b"".join(pieces) == expected and len(reader) == len(expected)


def test_each_snapshot_reads_the_contents_at_its_creation() -> None:
    source = random.Random(FUZZ_SEED)
    for _ in range(300):
        read_and_change(source)
        assert not string_snapshot._snapshots, "collected snapshots are unregistered"


def test_only_what_changes_is_copied_and_only_once() -> None:
    text = bytearray(800)
    reader = StringSnapshot(text)
    assert reader.read_chunk() == bytes(8)
    for at in (0, 7, 100, 103, 104, 100, 799):
        overwrite(text, at, b"x")
    assert sorted(reader._saved_chunks) == [96, 104, 792]
