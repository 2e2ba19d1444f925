"""Compare the native keyspace with dicts under random changes, and check its guarantees during scans and snapshots."""

import random
from typing import Any

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.keyspace.database import Database
from hashslot.node.keyspace.lazy_free import LazyFreeQueue
from hashslot.node.native.choice import NATIVE
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from hashslot.node.protocol.resp import encode_request
from hashslot.node.settings.config import Config
from hashslot.node.text.glob import compile_glob
from hashslot.node.text.numbers import INT_MAX
from hashslot.node.types.hash import Hash
from hashslot.node.types.list import List
from hashslot.node.types.set import Set
from hashslot.node.types.zset import ZSet
from tests.support.engines.connections import ServedNode
from tests.support.generators.keyspace_mutator import KeyspaceMutator
from tests.support.seeds import FUZZ_SEED, seeded_random

pytestmark = pytest.mark.skipif(not NATIVE, reason="the native engine is not in use")
if NATIVE:
    from hashslot.node.native.core import Keyspace, KeyspaceSnapshot

CONFIG = Config()


@pytest.fixture
def rng(request: pytest.FixtureRequest) -> random.Random:
    print(f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}")
    return seeded_random(request.node.name)


def random_value(rng: random.Random) -> Any:
    return rng.choice((rng.randrange(-1 << 63, 1 << 63), 1 << 70, b"", rng.randbytes(rng.randrange(300))))


class KeyspaceModel:
    """A native keyspace, and the dicts that it must equal."""

    def __init__(self, slots: int, names: int, rng: random.Random) -> None:
        self.keyspace = Keyspace(slots)
        self.slots = self.keyspace.by_slot
        self.deadlines = self.keyspace.expiry_times
        self.clustered = slots > 1
        self.values: dict[bytes, Any] = {}
        self.times: dict[bytes, int] = {}
        self.names = names
        self.rng = rng

    def change(self, growth: float) -> None:
        """Apply one random change to both. `growth` is the probability of setting a key rather than deleting it."""
        rng = self.rng
        key = b"key:%d" % rng.randrange(self.names)
        keys = self.slots[key_slot(key) if self.clustered else 0]
        assert keys.get(key) == self.values.get(key)
        assert (key in keys) == (key in self.values)
        assert self.deadlines.get(key) == self.times.get(key)
        what = rng.random()
        if what < 0.15 and key in self.values:
            self.deadlines[key] = self.times[key] = rng.randrange(1 << 42)
        elif what < 0.2:
            assert self.deadlines.pop(key, None) == self.times.pop(key, None)
        elif rng.random() < growth:
            keys[key] = self.values[key] = random_value(rng)
        else:
            assert keys.pop(key, None) == self.values.pop(key, None)
            self.times.pop(key, None)

    def compare(self) -> None:
        """Assert that the keyspace equals the dicts through each of its interfaces."""
        keyspace, values = self.keyspace, self.values
        assert len(keyspace) == len(values) == sum(map(len, self.slots))
        assert self.deadlines == self.times
        assert {key: value for keys in self.slots for key, value in keys.items()} == values
        count = len(values)
        places = range(count) if count < 1000 else self.rng.sample(range(count), 500)
        picked = {keyspace.get_key_at(place) for place in places}  # The Python engine may renumber positions between calls.
        assert len(picked) == len(places) if NATIVE or count < 1000 else len(picked) > len(places) * 0.8
        cursor, found = keyspace.scan(0, 10)
        while cursor:
            cursor, more = keyspace.scan(cursor, self.rng.randrange(1, 2000))
            found += more
        assert sorted(found) == sorted(values)
        assert all(keyspace.next_expiry_ms <= time for time in self.times.values())
        assert {key for _ in range(200) for key in keyspace.find_expired(1 << 41, 1 << 20)} == {
            key for key, time in self.times.items() if time <= 1 << 41
        }


@pytest.mark.parametrize(("slots", "names"), [(1, 40), (1, 50_000), (16384, 3000)])
def test_keyspace_equals_dicts_after_random_changes(slots: int, names: int, rng: random.Random) -> None:
    model = KeyspaceModel(slots, names, rng)
    for growth in (0.9, 0.5, 0.95, 0.03, 0.6):
        for _ in range(20_000):
            model.change(growth)
        model.compare()


def test_scan_returns_every_key_that_exists_throughout(rng: random.Random) -> None:
    model = KeyspaceModel(1, 20_000, rng)
    staying = {b"stays:%d" % number for number in range(3000)}
    for key in staying:
        model.slots[0][key] = b""
    found: list[bytes] = []
    cursor = -1
    while cursor:
        cursor, more = model.keyspace.scan(max(cursor, 0), 100)
        found += more
        growth = rng.choice((0.05, 0.95))
        for _ in range(1000):
            model.change(growth)
    assert staying <= set(found)


def small_values() -> list[Any]:
    small_hash = Hash({})
    small_hash.put_all([b"field", b"value", b"\xc0", b"\xff"], CONFIG)
    members = Set.create_for(b"a", 1, CONFIG)
    members.update([b"a", b"b"], CONFIG)
    numbers = Set.create_for(b"1", 1, CONFIG)
    numbers.update([b"-5", b"70000"], CONFIG)
    row = List()
    row.push([b"1", b"two"], False, CONFIG)
    scores = ZSet()
    scores.put(b"m", None, 1.5, CONFIG)
    scores.put(b"n", None, -2, CONFIG)
    return [small_hash, members, numbers, row, scores]


def contents(value: Any) -> Any:
    if isinstance(value, Hash):
        return value.flatten()
    if isinstance(value, Set):
        return value.members(), value.current_encoding
    return value.elements() if isinstance(value, List) else value.list_ascending()


def test_small_collection_stays_unpacked_while_it_is_referenced() -> None:
    keyspace = Keyspace(1, CONFIG)
    keys = keyspace.by_slot[0]
    expected = []
    for number, value in enumerate(small_values()):
        keys[b"%d" % number] = value
        expected.append(contents(value))
        assert keys[b"%d" % number] is value
    del value
    keyspace.pack_all()
    held = [keys[b"%d" % number] for number in range(5)]
    assert [contents(value) for value in held] == expected
    held[0].put(b"more", b"text", CONFIG)
    for number in range(300):  # unpacks and packs other values
        keys[b"other:%d" % number] = small_values()[number % 5]
    assert all(keys[b"%d" % number] is value for number, value in enumerate(held))
    held.clear()
    keyspace.pack_all()
    assert keys[b"0"].get(b"more") == b"text"
    assert [contents(keys[b"%d" % number]) for number in range(1, 5)] == expected[1:]


def test_many_snapshots_can_run_at_once_and_be_aborted(rng: random.Random) -> None:
    served = ServedNode(native=False, front=True, clustered=True)
    client, database = served.connect(), served.node.databases[0]
    writer = KeyspaceMutator([database])
    walks: list[tuple[IncrementalSnapshot, dict[bytes, Any], list[bytes]]] = []
    remains = LazyFreeQueue()
    checked = natively = 0
    for _ in range(800):
        for _ in range(10):
            key = b"key:%d" % rng.randrange(3000)
            request = [b"SET", key, rng.randbytes(5) + b"!"] if rng.random() < 0.6 else [b"DEL", key]
            if rng.random() < 0.5 and not database.data.snapshot_count:
                client.send(encode_request(request))
                assert not client.take().startswith(b"-")
                natively += 1
            elif len(request) == 3:
                writer.set(0, key, request[2])
            else:
                writer.delete(0, key)
        if len(walks) < 5 and rng.random() < 0.1:
            now = {key: value for keys in database.slots for key, value in keys.items()} if rng.random() < 0.5 else {}
            walks.append((IncrementalSnapshot([database], SaveOptions(), free=remains.add), now, []))
        for one in list(walks):
            walk, before, data = one
            data.append(walk.step(rng.randrange(1, 200), 1 << 20))
            if walk.finished:
                records = RdbReader().feed(b"".join(data))
                if before:
                    assert {record.key: record.value for record in records if type(record) is KeyRecord} == before
                    checked += 1
            elif not before and rng.random() < 0.1:
                walk.close()
            if walk.finished:
                walks.remove(one)
        remains.free(100)
    assert checked > 3 and natively > 1000
    for walk, _, _ in walks:
        walk.close()
    while remains:
        remains.free(1000)
    assert all(KeyspaceSnapshot.begin(database.data) for _ in range(3))
    assert KeyspaceSnapshot.begin(database.data) is None


def test_fast_path_updates_the_lru_clock() -> None:
    served = ServedNode(native=False, front=True, settings={"maxmemory-policy": "allkeys-lru"})
    client = served.connect()
    client.execute("MSET a 1 b 2")
    for elapsed_ms, requests in ((5000, ["GET a", "TTL b", "SET c 3"]), (2000, [])):
        served.now_ms += elapsed_ms
        served.harness.advance(elapsed_ms)
        served.node.key_access.tick()
        client.execute(*requests)
    assert [served.harness.run("OBJECT", "IDLETIME", key) for key in "abc"] == [2, 7, 2]


def test_fast_path_updates_lfu_counters_like_python() -> None:
    served = ServedNode(native=False, front=True, settings={"maxmemory-policy": "allkeys-lfu"})
    redis = served.harness
    served.connect().execute("SET k v", *["GET k"] * 300)
    grown = redis.run("OBJECT", "FREQ", "k")
    assert 5 < grown < 40
    redis.advance(3 * 60_000)
    assert redis.run("OBJECT", "FREQ", "k") == grown - 3


@pytest.mark.parametrize("factor", [0, 10, 1_431_655_765, INT_MAX])
def test_lfu_counter_works_with_any_log_factor(factor: int) -> None:
    """Three times one of these factors is 2^32 - 1, so adding one would give a zero divisor in 32 bits."""
    served = ServedNode(
        native=False, front=True, settings={"maxmemory-policy": "allkeys-lfu", "lfu-log-factor": str(factor)}
    )
    redis, client = served.harness, served.connect()
    redis.run("SET", "k", "v")
    for frequency in range(256):
        redis.run("RESTORE", "k", 0, redis.run("DUMP", "k"), "REPLACE", "FREQ", frequency)
        assert client.execute("GET k") == b"$1\r\nv\r\n"
        assert redis.run("OBJECT", "FREQ", "k") in (frequency, min(frequency + 1, 255))


@pytest.mark.parametrize("clustered", [False, True])
def test_native_key_search_agrees_with_the_python_matcher(clustered: bool) -> None:
    database = Database(0, clustered)
    keys = [
        b"",
        b"{a}",
        b"{a}*",
        b"x{a}1",
        b"{}{a}",
        *[b"%s%d" % (tag, n) for tag in (b"k", b"{a}", b"{b}") for n in range(900)],
    ]
    for number, key in enumerate(keys):
        database.store(key, b"value", (None, 10, 11)[number % 3])
    for hidden in (set(), {database.get_slot(b"b")}):
        database.hidden = hidden
        visible = [key for key in keys if database.get_slot(key) not in hidden and not database.is_expired(key, 10)]
        for pattern in (
            b"*",
            b"**",
            b"",
            b"k1",
            b"k?",
            b"{a}*",
            b"x{a}*",
            b"*{a}*",
            b"{[ab]}1*",
            b"{b}*",
            b"{a}" + b"*" * 300,
        ):
            expected = visible if pattern == b"*" else filter(compile_glob(pattern), visible)
            assert sorted(database.find_keys(pattern, 10)) == sorted(expected), pattern


def test_table_shrinks_while_its_keys_are_deleted_in_hash_order() -> None:
    """Slot cleaning, active expiry and SCAN use this order. It leaves keys that would crowd the end of a merged table."""
    keys = Keyspace(1).by_slot[0]
    for number in range(50_000):
        keys[b"%d" % number] = b"v"
    for key in list(keys):
        del keys[key]
        assert len(keys) > 1000 or keys.__sizeof__() < 50_000
    assert keys.__sizeof__() < 100
