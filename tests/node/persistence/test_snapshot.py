"""The incremental snapshot is a point-in-time RDB, whatever commands run between its slices."""

from sys import getrefcount
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hashslot.node.keyspace.database import Database
from hashslot.node.native.choice import NATIVE
from hashslot.node.persistence import snapshot_cursors
from hashslot.node.persistence.encodings import hashes, sets, strings, zsets
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import EndOfFile, KeyRecord
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from hashslot.node.types import copy_value, sizes, string_snapshot
from hashslot.node.types.field_expiries import FieldExpiries
from hashslot.node.types.hash import Hash
from hashslot.node.types.list import List
from hashslot.node.types.set import Set
from hashslot.node.types.zset import ZSet
from tests.support.generators.keyspace_mutator import CONFIG, KeyspaceMutator

Content = dict[tuple[int, bytes], tuple[Any, int | None]]

OPTIONS = SaveOptions(version=12)


def load_content(data: bytes) -> Content:
    """Return the contents of the RDB `data`, asserting that it is complete and has no duplicate keys."""
    reader = RdbReader()
    records = reader.feed(data)
    reader.close()
    assert reader.leftover == b""
    assert isinstance(records[-1], EndOfFile)
    content: Content = {}
    for record in records:
        if isinstance(record, KeyRecord):
            assert (record.db, record.key) not in content, f"{record.key!r} is there twice"
            content[record.db, record.key] = plain(record.value), record.expire_ms
    return content


def plain(value: Any) -> Any:
    if isinstance(value, Hash):
        return dict(value.as_mapping()), {} if value.expiries is None else dict(value.expiries.by_field)
    if isinstance(value, Set):
        return set(value.members())
    if isinstance(value, ZSet):
        return value.list_ascending()
    if isinstance(value, List):
        return value.elements()
    return b"%d" % value if isinstance(value, int) else bytes(value)


def content_of(databases: list[Database]) -> Content:
    return {
        (database.index, key): (plain(copy_value(value)), database.expires.get(key))
        for database in databases
        for keys in database.slots
        for key, value in keys.items()
    }


_KEYS = st.integers(0, 40).map(lambda number: b"key:%d" % number)
_DBS = st.integers(0, 2)
_OPERATIONS = st.one_of(
    st.tuples(st.just("set"), _DBS, _KEYS, st.binary(max_size=8)),
    st.tuples(st.just("extend"), _DBS, _KEYS, st.binary(min_size=1, max_size=8)),
    st.tuples(st.just("delete"), _DBS, _KEYS),
    st.tuples(st.just("expire"), _DBS, _KEYS, st.integers(1, 10**13)),
    st.tuples(st.just("clear"), _DBS),
    st.tuples(st.just("swap"), _DBS, _DBS),
)


@pytest.fixture(autouse=True)
def small_units(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lower the size thresholds, so that small datasets exercise the code for large slots and values."""
    monkeypatch.setattr(snapshot_cursors, "_BATCH_MAX", 4)
    monkeypatch.setattr(snapshot_cursors, "_LIST_SLICE", 3)
    monkeypatch.setattr(sizes, "LARGE_ELEMENTS", 5)
    monkeypatch.setattr(sizes, "BYTES_PER_ELEMENT", 1)
    monkeypatch.setattr(strings, "LONG_STRING_BYTES", 5)
    monkeypatch.setattr(string_snapshot, "CHUNK_BYTES", 2)
    monkeypatch.setattr(hashes, "_CHUNK_BYTES", 300)
    monkeypatch.setattr(hashes, "_CHUNK_FIELDS", 4)
    monkeypatch.setattr(sets, "_CHUNK_MEMBERS", 10)
    monkeypatch.setattr(zsets, "_CHUNK_MEMBERS", 10)


def values() -> list[Any]:
    """Return one value of each type. The collections exceed the lowered size threshold."""
    names = [b"%d" % number for number in range(60)]
    expiring, plainly = Hash({}), Hash({})
    for value in (expiring, plainly):
        value.put_all([text for name in names for text in (name, b"v" * 70)], CONFIG)
    expiring.expiries = FieldExpiries({name: 10**12 + at for at, name in enumerate(names) if at % 3})
    listed, scored, table = List(), ZSet(), Set({}, table=True)
    listed.push([name * 400 for name in names], False, CONFIG)
    scored.convert_to_skiplist()
    for at, name in enumerate(names):
        scored.put(name, None, float(at % 7), CONFIG)
    table.update(names, CONFIG)
    return [b"value", 12345, bytearray(b"changes"), plainly, expiring, listed, scored, table]


def make_databases(clustered: bool, sizes: list[int]) -> list[Database]:
    databases = [Database(number, clustered) for number in range(3)]
    kinds: list[Any] = []
    for database, size in zip(databases, sizes, strict=True):
        for number in range(size):
            key = b"key:%d" % number
            kinds = values() if not number % 8 else kinds
            database.store(key, kinds[number % 8], 10**12 + number if number % 3 == 0 else None)
    return databases


@settings(max_examples=150, deadline=None)
@given(
    clustered=st.booleans(),
    sizes=st.lists(st.integers(0, 40), min_size=3, max_size=3),
    turns=st.lists(st.lists(_OPERATIONS, max_size=4), max_size=40),
    keys_max=st.integers(1, 9),
    bytes_max=st.sampled_from([1, 100, 100_000]),
)
def test_snapshot_holds_the_data_from_its_start(
    clustered: bool, sizes: list[int], turns: list[list[tuple[Any, ...]]], keys_max: int, bytes_max: int
) -> None:
    databases = make_databases(clustered, sizes)
    expected = content_of(databases)
    walk = IncrementalSnapshot(databases, OPTIONS)
    writer = KeyspaceMutator(databases)
    data = b""
    for turn in turns:
        if not walk.finished:
            data += walk.step(keys_max, bytes_max)
        for name, *args in turn:
            getattr(writer, name)(*args)
    while not walk.finished:
        data += walk.step(keys_max, bytes_max)
    assert load_content(data) == expected
    assert all(not database.walkers for database in databases)


def test_concurrent_snapshots_are_independent() -> None:
    databases = make_databases(False, [40, 10, 0])
    writer = KeyspaceMutator(databases)
    first_expected = content_of(databases)
    first = IncrementalSnapshot(databases, OPTIONS)
    first_data = first.step(5, 1000)
    writer.set(0, b"key:39", b"changed")
    writer.delete(1, b"key:3")
    second_expected = content_of(databases)
    second = IncrementalSnapshot(databases, OPTIONS)
    second_data = second.step(5, 1000)
    writer.clear(0)
    while not first.finished:
        first_data += first.step(5, 1000)
    while not second.finished:
        second_data += second.step(5, 1000)
    assert load_content(first_data) == first_expected
    assert load_content(second_data) == second_expected


def test_a_slice_is_bounded() -> None:
    databases = make_databases(False, [40, 0, 0])
    walk = IncrementalSnapshot(databases, OPTIONS)
    sizes = []
    while not walk.finished:
        sizes.append(len(walk.step(2, 1 << 20)))
    assert len(sizes) > 20
    assert max(sizes) < 12_000


def test_closing_frees_the_databases() -> None:
    databases = make_databases(False, [10, 0, 0])
    walk = IncrementalSnapshot(databases, OPTIONS)
    walk.step(1, 1)
    walk.close()
    assert all(not database.walkers for database in databases)


def test_snapshot_without_keys_is_a_valid_empty_rdb() -> None:
    databases = make_databases(False, [10, 0, 0])
    walk = IncrementalSnapshot(databases, OPTIONS, [(b"redis-ver", b"7.2.0")], keys=False)
    assert load_content(walk.step(10, 1000)) == {}


@pytest.mark.parametrize("kind", [Hash, List, Set, ZSet])
@pytest.mark.parametrize("steps", [0, 1, 3])
def test_changed_large_value_is_neither_written_at_once_nor_replaced(kind: type, steps: int) -> None:
    """Before or while it is being written, its remaining contents are captured, and the value keeps its identity."""
    for value in values():
        if type(value) is not kind:
            continue
        database = Database(0, False)
        database.store(b"big", value, None)
        expected = content_of([database])
        walk = IncrementalSnapshot([database], OPTIONS)
        data = b"".join(walk.step(1, 1) for _ in range(steps))
        writer = KeyspaceMutator([database])
        for more in (b"x", b"yy", b"z" * 8):
            writer.extend(0, b"big", more)
        assert database.slots[0][b"big"] is value
        assert content_of([database]) != expected
        sizes = []
        while not walk.finished:
            sizes.append(len(part := walk.step(1, 1)))
            data += part
        assert len(sizes) > 3
        assert load_content(data) == expected


def test_flush_copies_nothing_and_old_data_is_freed_incrementally() -> None:
    databases = make_databases(False, [40, 30, 0])
    expected = content_of(databases)
    freed: list[Any] = []
    held = [databases[0].data, databases[1].data]
    kind = type(held[0])  # The tables of values that were written are passed to `free` too.
    walk = IncrementalSnapshot(databases, OPTIONS, free=lambda all: freed.extend(one for one in all if type(one) is kind))
    data = walk.step(3, 1000)
    writer = KeyspaceMutator(databases)
    writer.clear(0)
    writer.clear(1)
    writer.set(0, b"key:1", b"new")
    assert [len(keys) for keys in held] == [40, 30]
    while not walk.finished:
        assert not freed
        data += walk.step(3, 1000)
    assert load_content(data) == expected
    assert all(any(one is keys for one in freed) for keys in held)


@pytest.mark.parametrize("kind", [Hash, List, Set, ZSet])
def test_value_deleted_while_being_written_is_not_retained(kind: type) -> None:
    """A value is freed incrementally only if nothing else refers to it."""
    value = next(one for one in values() if type(one) is kind)
    store = {Hash: "store", Set: "store", List: "blocks", ZSet: "_table"}[kind]
    database = Database(0, False)
    database.store(b"big", value, None)
    freed: list[Any] = []
    walk = IncrementalSnapshot([database], OPTIONS, free=freed.extend)
    walk.step(1, 1)
    assert not walk.finished
    KeyspaceMutator([database]).delete(0, b"big")
    held = getattr(value, store)
    is_read = NATIVE and kind in (Hash, ZSet)  # A native table is read in place, and passed to `free` at the end.
    references = getrefcount(held)
    assert is_read or references == 2  # From the value and from `held`.
    while not walk.finished:
        walk.step(1, 1)
    assert [one for one in freed if one is held] == [held] * is_read
    freed.clear()
    references = getrefcount(held)
    assert references == 2
