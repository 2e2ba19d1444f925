"""The native engine's RDB encoder and decoder agree with the Python encodings."""

import os
import random

import pytest

from hashslot.node.binary import listpack
from hashslot.node.binary.errors import RdbError
from hashslot.node.native.choice import NATIVE
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.rdb import RdbReader, encode_key
from hashslot.node.persistence.records import KeyRecord
from tests.support.harness import START_MS, Harness
from tests.support.rdb_files import make_filled_node, save_to_bytes
from tests.support.seeds import FUZZ_SEED

if NATIVE:
    from hashslot.node.native.core import decode_listpack, load_rdb_keys

pytestmark = pytest.mark.skipif(not NATIVE, reason="it is about the native engine")


@pytest.mark.parametrize("version", [10, 11, 12, 80])
@pytest.mark.parametrize("compress", [True, False])
def test_native_writer_matches_the_python_encodings(version: int, compress: bool) -> None:
    redis = make_filled_node()
    options = SaveOptions(version=version, compress=compress)
    data = save_to_bytes(redis, options)
    reader = RdbReader()
    keys = [record.key for record in reader.feed(data) if isinstance(record, KeyRecord)]
    reader.close()
    database = redis.node.databases[0]
    assert sorted(keys) == sorted(database.data.keys())
    at = data.index(b"\xfb") + 1
    for key in keys:
        value = database.get_mapping(key).get(key)
        expected = encode_key(key, value, database.expires.get(key), options)
        at = data.find(expected, at)
        assert at >= 0, f"{key!r} is not there as {expected[:80]!r}"
        at += len(expected)
    assert len(data) - at == 9, "and there is nothing else"


@pytest.mark.parametrize("settings", [{}, {"set_max_listpack_entries": "2", "list_max_listpack_size": "3"}])
def test_native_reader_matches_the_python_loaders(settings: dict[str, str]) -> None:
    """Loads natively with Python as the fallback, and compares with loading everything in Python."""
    data = save_to_bytes(make_filled_node(), SaveOptions())
    both = []
    for native in (True, False):
        redis = Harness(settings={name.replace("_", "-"): value for name, value in settings.items()})
        database, reader, taken = redis.node.databases[0], RdbReader(), 0

        def take(data: bytes, at: int, end: int, number: int, is_valkey: bool, database=database):  # type: ignore[no-untyped-def]
            nonlocal taken
            stopped, keys, is_incomplete = load_rdb_keys(database.data, data, at, end, START_MS, is_valkey)
            taken += keys
            return stopped, is_incomplete

        if native:
            reader.bulk_loader = take
        rng = random.Random(1)
        at = 0
        while at < len(data):
            size = rng.choice((10, 1000, 30_000))
            for record in reader.feed(data[at : at + size]):
                if isinstance(record, KeyRecord):
                    database.store(record.key, record.value, record.expire_ms)
            at += size
        reader.close()
        assert taken > 300 or not native
        keys = sorted(database.data.keys())
        asked = (("OBJECT", "ENCODING"), ("PTTL",), ("DUMP",))
        both.append([(key, *[redis.run(*words, key) for words in asked]) for key in keys])
    assert both[0] == both[1]


def test_existing_or_expired_key_is_left_to_python() -> None:
    redis = Harness()
    redis.run("SET", "there", 1)
    keyspace = redis.node.databases[0].data
    new, there = encode_key(b"new", b"value", None), encode_key(b"there", b"value", None)
    assert load_rdb_keys(keyspace, new + there + new, 0, len(new + there), START_MS) == (len(new), 1, False)
    due = encode_key(b"due", b"value", START_MS)
    assert load_rdb_keys(keyspace, due, 0, len(due), START_MS) == (0, 0, False)
    assert load_rdb_keys(keyspace, due, 0, len(due), None) == (len(due), 1, True), "nothing expires on a replica"
    for size in range(len(due)):
        assert load_rdb_keys(keyspace, encode_key(b"half", b"value", START_MS), 0, size, None) == (0, 0, True)


def test_damaged_bytes_break_nothing() -> None:
    """Damaged bytes are rejected or yield usable keys. HASHSLOT_FUZZ_ROUNDS sets the number of cases."""
    redis = make_filled_node()
    redis.run("DEL", *[key for key in redis.run("KEYS", "*") if len(redis.run("DUMP", key)) > 2000])  # type: ignore
    data = bytearray(save_to_bytes(redis, SaveOptions(compress=False)))
    data += save_to_bytes(redis, SaveOptions())[9:]
    rng = random.Random(FUZZ_SEED)
    print(f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}")
    for _ in range(int(os.environ.get("HASHSLOT_FUZZ_ROUNDS", "5"))):
        harness = Harness()
        keyspace = harness.node.databases[0].data
        damaged = bytearray(data)
        for _ in range(len(data) // 300):
            damaged[rng.randrange(len(data))] = rng.choice((0, 1, 0x7F, 0x80, 0xC3, 0xFF, rng.randrange(256)))
        at, text = 0, bytes(damaged)
        while at < len(text):
            end = min(len(text), at + rng.choice((20, 500, 100_000)))
            stopped, _, _ = load_rdb_keys(keyspace, text, at, end, None)
            assert at <= stopped <= end
            at = stopped + rng.randrange(1, 40)
        for key in list(keyspace.keys()):
            harness.run("DUMP", key)
            harness.run("OBJECT", "ENCODING", key)


@pytest.mark.parametrize(
    ("tag", "producers", "is_valkey", "is_loaded"),
    [
        (21, b"", True, True),
        (26, b"\x40\x64\x40\x64\0\0\0", False, True),
        (27, b"\x40\x64\x40\x64\0\0\0", False, True),
        (27, b"\x40\x64\x40\x64\0\0\0", True, False),
        (27, b"\x40\x64\x05\0\0\0", False, False),
        (27, b"\x40\x64\x40\x64\0\1\0", False, False),
    ],
)
def test_newer_stream_type_is_loaded_natively_unless_it_has_producers(
    tag: int, producers: bytes, is_valkey: bool, is_loaded: bool
) -> None:
    source, target = Harness(), Harness()
    source.run("XADD", "x", "1-1", "field", "value")
    record = bytes([tag]) + encode_key(b"x", source.node.databases[0].slots[0][b"x"], None)[1:] + producers
    assert load_rdb_keys(target.node.databases[0].data, record, 0, len(record), None, is_valkey)[1] == is_loaded
    assert target.run("DUMP", "x") == (source.run("DUMP", "x") if is_loaded else None)


def test_native_listpacks_match_those_of_python() -> None:
    rng = random.Random(FUZZ_SEED)
    print(f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}")
    numbers = [
        b"%d" % (sign * (1 << bits) + step) for bits in (7, 12, 15, 23, 31, 63) for sign in (1, -1) for step in (-1, 0)
    ]
    choices = [*numbers, b"-0", b"01", *[b"x" * size for size in (0, 63, 64, 125, 126, 4095, 4096, 16377, 16378)]]
    for _ in range(500):
        items = rng.choices(choices, k=rng.randint(1, 6))
        data = bytearray(listpack.encode(items))
        assert data == listpack.encode_in_python(items)
        assert decode_listpack(bytes(data)) == items
        data[rng.randrange(min(len(data), 30))] = rng.randrange(256)
        try:
            expected = listpack.decode_in_python(bytes(data))
        except RdbError:
            expected = None
        assert decode_listpack(bytes(data)) == expected
