"""DUMP payloads and RDB files are exchanged with redis-server and valkey-server in both directions."""

import random
from pathlib import Path
from typing import Any

import pytest
import redis

from hashslot.node.binary import lzf
from hashslot.node.binary.errors import PayloadError
from hashslot.node.binary.primitives import encode_string
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.payload import dump, dump_chunks, restore
from hashslot.node.persistence.rdb import RdbReader, RdbWriter, build_aux_fields
from hashslot.node.persistence.records import AuxField, EndOfFile, KeyRecord, RdbRecord, ResizeDb
from hashslot.node.types.hash import Hash
from tests.support.generators import rdb_samples as samples
from tests.support.processes.servers import ServerProcess
from tests.support.rdb_files import start_real

pytestmark = pytest.mark.real

VALUES: list[object] = [*samples.texts(), *samples.EDGE_INTS, *samples.hashes()]
PLAIN_VERSION = {"redis": b"\x0a\x00", "valkey": b"\x50\x00"}


def put(client: Any, key: bytes, value: object) -> None:
    if isinstance(value, Hash):
        for field, text in value.as_mapping().items():
            client.hset(key, field, text)
    elif isinstance(value, int):
        client.set(key, b"%d" % value)
    else:
        assert isinstance(value, bytes)
        client.set(key, value)


def get(client: Any, key: bytes) -> object:
    """Return the value of `key` on a real server."""
    if client.type(key) == b"hash":
        return client.hgetall(key)
    return client.get(key)


def plain(value: object) -> object:
    if isinstance(value, Hash):
        return value.as_mapping()
    return b"%d" % value if isinstance(value, int) else value


def has_lzf(payload: bytes) -> bool:
    """Return whether `payload` may contain LZF data, whose bytes depend on the compressor."""
    return b"\xc3" in payload[:-10]


@pytest.mark.parametrize("compress", [True, False])
def test_real_servers_restore_chunked_long_strings(real: ServerProcess, compress: bool) -> None:
    real.client.flushall()
    random_text = random.Random(1).randbytes(300_000)
    for text in (b"some text " * 100_000, random_text * 3, b"x" * 200_000 + random_text + b"y" * 300_001):
        payload = b"".join(dump_chunks(text, SaveOptions(compress=compress)))
        assert (len(payload) < len(text) * 2 // 3) == (compress and text[:1] != random_text[:1])
        real.client.restore(b"k", 0, payload, replace=True)
        assert real.client.get(b"k") == text == restore(payload)


@pytest.mark.parametrize("compress", ["yes", "no"])
def test_dump_and_restore_match_real_servers(real: ServerProcess, compress: str) -> None:
    client = real.client
    client.flushall()
    client.config_set("rdbcompression", compress)
    options = SaveOptions(compress=compress == "yes")
    same = packed = 0
    for value in VALUES:
        put(client, b"k", value)
        theirs = client.dump(b"k")
        ours = dump(value, options)
        restored = restore(theirs)
        assert plain(restored) == plain(value)
        table = isinstance(value, Hash) and ours[0] == 4
        if table or (options.compress and has_lzf(theirs)):
            assert ours[0] == theirs[0]
            packed += 1
        else:
            assert ours[:-10] == theirs[:-10]
            same += 1
        assert theirs[-10:-8] == PLAIN_VERSION[real.kind]
        digest = client.execute_command("DEBUG", "DIGEST-VALUE", "k")
        encoding = client.object("encoding", b"k")
        for payload in (ours, dump(restored, options)):
            client.delete(b"k")
            client.restore(b"k", 0, payload)
            assert plain(value) == get(client, b"k")
            assert client.execute_command("DEBUG", "DIGEST-VALUE", "k") == digest
            assert client.object("encoding", b"k") == encoding
        client.delete(b"k")
    client.config_set("rdbcompression", "yes")
    assert same > 100
    assert packed


def test_lzf_output_matches_real_servers(real: ServerProcess) -> None:
    """RESTORE does not need this, but it makes payloads comparable: the library finds the same matches as the servers.

    The two differ only in when they give up, for about one in fifty strings that barely compress.
    """
    if lzf.compress is lzf._no_compression:
        pytest.skip("pip install python-neo-lzf to run this test")
    client = real.client
    client.flushall()
    rng = random.Random(5)
    same = given_up = 0
    for n in range(21, 400):
        text = bytes(rng.choices(b"abcd", k=n))
        client.set(b"k", text)
        theirs, ours = client.dump(b"k")[:-10], dump(text)[:-10]
        if (theirs[1] == 0xC3) == (ours[1] == 0xC3):
            assert ours == theirs
            same += 1
        else:
            assert abs(len(ours) - len(theirs)) < 8
            given_up += 1
    assert same > 20 * given_up


OLD = {
    "ziplist": b"\x0d" + encode_string(samples.ziplist([b"f", b"1", b"g", b"t" * 70, b"h", b"-3000000000"]), True),
    "zipmap": b"\x09" + encode_string(samples.zipmap({b"f": b"1", b"g": b"t" * 70, b"h": b"-5"}), True),
    "table": b"\x04\x02\x01f\xc0\x05\x01g\x03abc",
    "long-lengths": b"\x00\x80\x00\x00\x00\x05hello",
    "longest-lengths": b"\x00\x81\x00\x00\x00\x00\x00\x00\x00\x05hello",
}


@pytest.mark.parametrize("name", OLD)
def test_real_servers_decode_old_encodings_alike(real: ServerProcess, name: str) -> None:
    client = real.client
    client.flushall()
    payload = samples.seal(OLD[name], 6)
    client.restore(b"k", 0, payload)
    assert plain(restore(payload)) == get(client, b"k")


def test_damaged_payloads_are_judged_alike(real: ServerProcess) -> None:
    """We reject what a real server rejects with deep sanitization, and what we accept has the same value there.

    We also reject values that do not fill their payload, and listpacks with inconsistent inner lengths.
    """
    client = real.client
    client.flushall()
    if real.kind == "redis":
        client.config_set("sanitize-dump-payload", "yes")
    rng = random.Random(1234)
    taken = 0
    bodies = [OLD["table"], b"\x00\x05hello", b"\x00\xc2\x01\x02\x03\x04", dump(Hash({b"f": b"1", b"g": b"text"}))[:-10]]
    for _ in range(2000):
        body = bytearray(rng.choice(bodies))
        body[rng.randrange(1, len(body))] = rng.randrange(256)
        payload = samples.seal(bytes(body))
        try:
            ours = plain(restore(payload))
        except PayloadError:
            continue
        client.restore(b"k", 0, payload, replace=True)
        assert get(client, b"k") == ours, bytes(body)
        taken += 1
    assert taken > 200


def read(data: bytes, step: int) -> list[RdbRecord]:
    reader = RdbReader()
    records: list[RdbRecord] = []
    for start in range(0, len(data), step):
        records += reader.feed(data[start : start + step])
    reader.close()
    return records


def test_rdb_file_of_a_real_server_is_read(real: ServerProcess) -> None:
    client = real.client
    client.flushall()
    expected: dict[tuple[int, bytes], tuple[object, int | None]] = {}
    for number, value in enumerate(VALUES):
        key = b"key:%d" % number
        put(client, key, value)
        if number % 3 == 0:
            client.pexpireat(key, 4102444800000 + number)
        expected[0, key] = (plain(value), 4102444800000 + number if number % 3 == 0 else None)
    in_five = redis.Redis(port=client.connection_pool.connection_kwargs["port"], db=5)
    in_five.set(b"other", b"db")
    in_five.close()
    client.function_load("#!lua name=lib\nredis.register_function('f', function() return 1 end)", replace=True)
    client.save()
    data = (real.directory / "dump.rdb").read_bytes()
    for step in (777, 1 << 16):
        records = read(data, step)
        keys = {(r.db, r.key): (plain(r.value), r.expire_ms) for r in records if isinstance(r, KeyRecord) and r.db == 0}
        assert keys == expected
        assert ResizeDb(len(expected), sum(e is not None for _, e in expected.values())) in records
        assert [(r.db, r.key, r.value) for r in records if isinstance(r, KeyRecord) and r.db] == [(5, b"other", b"db")]
        assert records[-1] == EndOfFile(checksum_verified=True)
        assert any(type(r).__name__ == "FunctionRecord" for r in records)
        assert any(isinstance(r, AuxField) and r.name == b"redis-bits" and r.value == b"64" for r in records)


@pytest.mark.parametrize("version", [10, 11])
@pytest.mark.parametrize("name", ["redis", "valkey"])
def test_real_server_loads_our_rdb_file(name: str, version: int, tmp_path: Path) -> None:
    if (name, version) == ("redis", 11):
        with pytest.raises(AssertionError, match="Can't handle RDB format version 11"):
            start_real(name, tmp_path, *_file(tmp_path, 11))
        return
    server = start_real(name, tmp_path, *_file(tmp_path, version))
    try:
        client = server.client
        for number, value in enumerate(VALUES):
            key = b"key:%d" % number
            assert get(client, key) == plain(value)
            assert client.pexpiretime(key) == (4102444800000 if number % 3 == 0 else -1)
        assert client.dbsize() == len(VALUES)
        assert client.info("keyspace")["db2"]["keys"] == 1
        assert client.execute_command("FUNCTION", "LIST")
        loaded = client.execute_command("DEBUG", "DIGEST")
        reference_directory = tmp_path / "reference"
        reference_directory.mkdir()
        reference = start_real(name, reference_directory)
        try:
            for number, value in enumerate(VALUES):
                put(reference.client, b"key:%d" % number, value)
                if number % 3 == 0:
                    reference.client.pexpireat(b"key:%d" % number, 4102444800000)
            in_two = redis.Redis(port=reference.client.connection_pool.connection_kwargs["port"], db=2)
            in_two.set(b"other", b"db")
            in_two.close()
            assert reference.client.execute_command("DEBUG", "DIGEST") == loaded
        finally:
            reference.stop()
    finally:
        server.stop()


def _file(directory: Path, version: int) -> list[str]:
    writer = RdbWriter(SaveOptions(version=version))
    writer.write_header(build_aux_fields("7.2.4", 1700000000, 1 << 20, False, (0, "0123456789" * 4, 1234)))
    writer.write_function(b"#!lua name=lib\nredis.register_function('f', function() return 1 end)")
    writer.write_select(0)
    writer.write_resize(len(VALUES), (len(VALUES) + 2) // 3)
    for number, value in enumerate(VALUES):
        writer.write_key(b"key:%d" % number, value, 4102444800000 if number % 3 == 0 else None)
    writer.write_select(2)
    writer.write_resize(1, 0)
    writer.write_key(b"other", b"db")
    (directory / "ours.rdb").write_bytes(writer.finish())
    return ["--dbfilename", "ours.rdb"]
