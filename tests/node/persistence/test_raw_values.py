"""`RawRdbReader` finds the same values as `RdbReader`, in chunks of any size."""

import os
import random

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.binary import listpack
from hashslot.node.binary.errors import RdbError
from hashslot.node.binary.primitives import encode_length, encode_string
from hashslot.node.native.choice import NATIVE
from hashslot.node.persistence import raw_values
from hashslot.node.persistence.encodings.modules import encode_type_id
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.payload import dump, restore, wrap_encoded_value
from hashslot.node.persistence.raw_values import RawRdbReader, list_records
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import KeyRecord, RawKeyTable
from tests.support.generators.value_shapes import SHAPES
from tests.support.harness import Harness
from tests.support.rdb_files import save_to_bytes
from tests.support.seeds import FUZZ_SEED


def read_keys(reader, data, step):
    records = [record for start in range(0, len(data), step) for record in reader.feed(data[start : start + step])]
    reader.close()
    return [record for record in records if isinstance(record, KeyRecord)]


def decode(record):
    return restore(wrap_encoded_value(record.value.encoded))


def build_file(body):
    return b"REDIS0017" + body + b"\xff" + bytes(8)


@pytest.mark.parametrize(("version", "step"), [(10, 1 << 20), (12, 7)])
def test_each_value_is_its_bytes_in_the_file(version, step):
    redis = Harness()
    for name, shape in SHAPES.items():
        for request in shape.create(name.encode()):
            redis.run(*request)
    lines = [
        "MSET short 1 medium 1000 long 100000",
        "SADD integers 1 2",
        "HSET h f v",
        "HEXPIRE h 99 FIELDS 1 f",
        "EXPIRE h 999",
    ]
    lines += ["XADD s IDMP producer message * f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"]
    lines += ["XADD released 1 f v", "XGROUP CREATE released g 0", "XREADGROUP GROUP g c STREAMS released >"]
    for line in [*lines, "XNACK released g FAIL IDS 1 1-0", "ARINSERT numbers 1 2.5 x"]:
        redis.run(*line.split())
    data = save_to_bytes(redis, SaveOptions(version=version))
    expected, found = read_keys(RdbReader(), data, 1 << 20), read_keys(RawRdbReader(), data, step)
    assert len(found) == redis.run("DBSIZE") and {26, 27, 28} <= {record.value.encoded[0] for record in found}
    for one, other in zip(expected, found, strict=True):
        assert (one.key, one.expire_ms, type(one.value)) == (other.key, other.expire_ms, type(decode(other)))
        assert other.value.encoded[:1] + encode_string(one.key, True) + other.value.encoded[1:] in data
    assert next(record.value.size for record in found if record.key == b"long string") > 600_000


def test_large_values_come_in_pieces_that_are_values(monkeypatch):
    monkeypatch.setattr(raw_values, "PIECE_BYTES", 20_000)
    redis, noise = Harness(), random.Random(1)
    texts = [noise.randbytes(100) for _ in range(2000)]
    redis.run("SET", "string", b"".join(texts))
    redis.run("SADD", "set", *texts)
    records = read_keys(RawRdbReader(), save_to_bytes(redis, SaveOptions()), 4096)
    string, members = ([record for record in records if record.key == key] for key in (b"string", b"set"))
    assert b"".join(map(decode, string)) == b"".join(texts)
    assert sorted(member for piece in members for member in decode(piece).members()) == sorted(texts)
    for pieces in ([record.value for record in string], [record.value for record in members]):
        assert max(len(piece.encoded) for piece in pieces) < 25_000
        assert [piece for piece in pieces if piece.is_first] == pieces[:1]
        assert [piece for piece in pieces if piece.is_last] == pieces[-1:]


@pytest.mark.parametrize("step", [1, 100])
def test_unknown_module_and_old_encodings_are_passed_on(step):
    module = b"\x07" + encode_length(encode_type_id("unknown-1", 3)) + b"\x02\x07\x05\x02hi\x04" + bytes(8) + b"\x00"
    for encoded in (module, b"\x01\x02\x01a\xc0\x05", b"\x03\x02\x01a\x031.5\x01b\xfe", b"\x0f\x00\x00\x00\x00\x00"):
        [record] = read_keys(RawRdbReader(), build_file(encoded[:1] + b"\x01k" + encoded[1:]), step)
        assert record.value.encoded == encoded


def test_hash_that_refers_to_a_template_of_its_file_is_encoded_again():
    data = build_file(b"\xf2\x05\x01\x01f" + b"\x1e\x01k" + encode_string(listpack.encode([b"5", b"v"]), False))
    [expected], [found] = read_keys(RdbReader(), data, 1), read_keys(RawRdbReader(), data, 1)
    assert found.value.encoded[0] == 16 and dump(decode(found)) == dump(expected.value)


@pytest.mark.parametrize("body", [b"\x00\x01k\xc9", b"\x00\x01k\x81" + b"\x7f" * 8, b"\x07\x01k\x01\x09", b"\x63\x01k"])
def test_invalid_framing_is_an_error(body):
    with pytest.raises(RdbError, match="b'k' cannot be read"):
        read_keys(RawRdbReader(), build_file(body), 3)


# Tables of the native engine --------------------------------------------------------------------------------------------

SMALL_VALUES = (
    "SET text value",
    "SET 12345 -70000 PXAT 99999999999999",
    f"SET {{tag}}{'k' * 70} {'compressible' * 9}",
    "HSET packed-hash a 1 b two",
    f"HSET hash a {'long' * 30} b 2",
    "SADD integers 1 2 70000",
    "SADD packed-set a b",
    f"SADD set a {'long' * 30}",
    "ZADD packed-zset 1 a 2.5 b",
    f"ZADD zset 1 a 2.5 {'long' * 30}",
    f"RPUSH list a 7 {'long' * 30}",
    "XADD stream 1 f v",
    "XGROUP CREATE group-in-python g 0 MKSTREAM",
    "JSON.SET json-in-python $ [1]",
    "SELECT 3",
    "SET text other",
)


def save_small_values(version, *settings):
    redis = Harness()
    for line in (*settings, *SMALL_VALUES):
        redis.run(*line.split())
    return save_to_bytes(redis, SaveOptions(version=version))


def read_outcome(data, step, *, uses_tables):
    """Return the keys of `data` in sorted order, or None if it is invalid, and the number of keys that came in tables."""
    reader, keys, in_tables = RawRdbReader(uses_tables=uses_tables), [], 0
    try:
        records = [record for start in range(0, len(data), step) for record in reader.feed(data[start : start + step])]
        reader.close()
    except RdbError:
        return None, 0
    for record in records:
        if isinstance(record, RawKeyTable):
            listed = list_records(record)
            assert record.slots == [key_slot(key) for key in record.keys]
            assert record.payloads == [wrap_encoded_value(each.value.encoded) for each in listed]
            keys += listed
            in_tables += len(listed)
        elif isinstance(record, KeyRecord):
            keys.append(record)
    return sorted(repr((key.db, key.key, key.expire_ms, key.value)) for key in keys), in_tables


@pytest.mark.parametrize("step", [1, 50, 1 << 20])
@pytest.mark.parametrize("version", [10, 12, 80])
@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru", "allkeys-lfu"])
def test_tables_have_the_same_keys_as_records(policy, version, step):
    data = save_small_values(version, f"CONFIG SET maxmemory-policy {policy}")
    keys, in_tables = read_outcome(data, step, uses_tables=True)
    assert (keys, 0) == read_outcome(data, step, uses_tables=False) and len(keys) == 15
    assert in_tables == (13 if NATIVE else 0)


@pytest.mark.parametrize("expire_ms", [0, -5])
def test_key_that_expired_before_1970_keeps_its_expiry_time(expire_ms):
    data = build_file(b"\xfc" + expire_ms.to_bytes(8, "little", signed=True) + b"\x00\x01k\x01v")
    [record] = read_keys(RawRdbReader(uses_tables=True), data, 100)
    assert record.expire_ms == expire_ms


@pytest.mark.skipif(not NATIVE, reason="needs the native engine")
def test_damaged_file_gives_the_same_keys_or_an_error_with_tables():
    noise = random.Random(FUZZ_SEED)
    files = [save_small_values(version)[:-8] + bytes(8) for version in (10, 12, 80)]  # Without a checksum.
    for _ in range(100 * int(os.environ.get("HASHSLOT_FUZZ_ROUNDS", 20))):
        data, step = bytearray(noise.choice(files)), noise.choice((17, 300, 1 << 20))
        for _ in range(noise.randint(1, 3)):
            start = noise.randrange(9, len(data) - 9)
            data[start : start + noise.choice((0, 1, 1, 1, 5))] = noise.randbytes(noise.choice((0, 1, 1, 1, 2)))
        expected, _ = read_outcome(bytes(data), step, uses_tables=False)
        found, _ = read_outcome(bytes(data), step, uses_tables=True)
        assert found == expected, data.hex()
