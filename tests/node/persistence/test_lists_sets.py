"""RDB encodings of lists and sets: every historical encoding, damage with a valid checksum, and real servers both ways."""

import random
from array import array
from struct import pack
from typing import Any

import pytest

from hashslot.node.binary import intset, listpack
from hashslot.node.binary.errors import PayloadError
from hashslot.node.binary.primitives import encode_length, encode_string
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.payload import BAD_DATA, dump, restore
from hashslot.node.persistence.rdb import RdbReader, RdbWriter, build_aux_fields
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.types.list import List
from hashslot.node.types.list_blocks import PLAIN, ListBlock
from hashslot.node.types.set import Set
from tests.support.generators import rdb_samples as samples
from tests.support.harness import Harness
from tests.support.processes.servers import ServerProcess

LIMITS = Harness().node.config


def make_list(elements: list[bytes]) -> List:
    value = List()
    value.push(elements, False, LIMITS)
    return value


def make_set(members: list[bytes]) -> Set:
    value = Set.create_for(members[0], len(members), LIMITS)
    value.update(members, LIMITS)
    return value


EDGES = [b"%d" % number for number in samples.EDGE_INTS]
SHORT = [text for text in samples.texts() if len(text) <= 64]
LISTS: list[Any] = [
    make_list([b""]),
    make_list(EDGES),
    make_list(samples.texts()),
    make_list([b"a\0b", b"\0"]),
    make_list([b"%d" % at for at in range(20_000)]),
    make_list([samples.noise(300, at) for at in range(100)]),
]
SETS: list[Any] = [
    make_set([b""]),
    make_set([b"1"]),
    make_set([b"-32768", b"32767"]),
    make_set([b"70000", b"1"]),
    make_set(EDGES),
    make_set(SHORT[:100]),
    make_set([b"a\0b", b"\0", b"5"]),
    make_set([b"member%d" % at for at in range(1000)]),
    make_set([samples.noise(300, at) for at in range(20)]),
    make_set([b"%d" % at for at in range(2000)]),
]


def plain(value: Any) -> Any:
    return value.elements() if isinstance(value, List) else set(value.members())


@pytest.mark.parametrize("compress", [True, False])
@pytest.mark.parametrize("version", [10, 11])
def test_values_round_trip(compress: bool, version: int) -> None:
    options = SaveOptions(compress=compress, version=version)
    for value in [*LISTS, *SETS]:
        restored: Any = restore(dump(value, options))
        assert type(restored) is type(value)
        assert plain(restored) == plain(value)
        assert restored.encoding(LIMITS) == value.encoding(LIMITS)
        assert dump(restored, SaveOptions(compress=compress)) == dump(value, SaveOptions(compress=compress))


def test_types_and_versions() -> None:
    assert [(dump(value)[0], dump(value)[-10]) for value in (LISTS[0], LISTS[4])] == [(18, 10), (18, 10)]
    assert [(dump(value)[0], dump(value)[-10]) for value in (SETS[1], SETS[0], SETS[7])] == [(11, 6), (20, 11), (2, 6)]
    old = SaveOptions(version=10)
    assert [dump(value, old)[0] for value in (SETS[1], SETS[0], SETS[7])] == [11, 2, 2]
    wide = make_set([b"1", b"70000"])
    wide.remove(b"70000", LIMITS)
    assert dump(wide)[1:-10] == encode_string(pack("<IIi", 4, 1, 1), False)


def _ziplists(*nodes: list[bytes]) -> bytes:
    return encode_length(len(nodes)) + b"".join(encode_string(samples.ziplist(node), False) for node in nodes)


def _listpack(*items: bytes) -> bytes:
    return encode_string(listpack.encode(items), False)


TEXTS = [b"a", b"-300", b"", b"t" * 70, b"12", b"9999999999"]
OLD: dict[str, tuple[bytes, Any]] = {
    "list": (b"\x01\x03\x01a\xc0\x05\x01a", [b"a", b"5", b"a"]),
    "list of a ziplist": (b"\x0a" + encode_string(samples.ziplist(TEXTS), True), TEXTS),
    "quicklist of ziplists": (b"\x0e" + _ziplists(TEXTS, [], [b"x"]), [*TEXTS, b"x"]),
    "quicklist": (b"\x12\x03\x02" + _listpack(*TEXTS) + b"\x01\x01p\x02" + _listpack(b"z"), [*TEXTS, b"p", b"z"]),
    "set": (b"\x02\x03\x01a\xc0\x05\x01b", {b"a", b"5", b"b"}),
    "set of integers": (b"\x02\x02\xc0\x05\xc0\x06", {b"5", b"6"}),
    "intset": (b"\x0b" + encode_string(intset.encode((-5, 1, 70000)), False), {b"-5", b"1", b"70000"}),
    "intset of 64 bits": (b"\x0b" + encode_string(intset.encode((1, 2), 8), False), {b"1", b"2"}),
}
NEW: dict[str, tuple[bytes, Any]] = {"set of a listpack": (b"\x14" + _listpack(b"a", b"5", b""), {b"a", b"5", b""})}


@pytest.mark.parametrize("name", [*OLD, *NEW])
def test_every_encoding_is_read(name: str) -> None:
    body, expected = (OLD | NEW)[name]
    assert plain(restore(samples.seal(body))) == expected


@pytest.mark.real
@pytest.mark.parametrize("name", [*OLD, *NEW])
def test_real_servers_decode_every_encoding_alike(real: ServerProcess, name: str) -> None:
    body, expected = (OLD | NEW)[name]
    if real.kind == "redis" and name in NEW:
        pytest.skip("Redis 7.0 has no listpacks in sets")
    client = real.client
    client.flushall()
    client.restore(b"k", 0, samples.seal(body, 11 if name in NEW else 10))
    theirs = client.lrange(b"k", 0, -1) if client.type(b"k") == b"list" else client.smembers(b"k")
    assert theirs == expected
    if real.kind == "valkey":
        assert restored_encoding(body) == client.object("encoding", b"k").decode()


def restored_encoding(body: bytes) -> str:
    value: Any = restore(samples.seal(body))
    encoding: str = value.encoding(LIMITS)
    return encoding


@pytest.mark.parametrize(
    "body",
    [
        b"\x01\x00",
        b"\x01\x02\x01a",
        b"\x02\x00",
        b"\x02\x02\x01a\x01a",
        b"\x0a" + encode_string(samples.ziplist([]), False),
        b"\x0e\x01" + encode_string(samples.ziplist([]), False),
        b"\x12\x00",
        b"\x12\x01\x02" + _listpack(),
        b"\x12\x01\x03" + _listpack(b"a"),
        b"\x12\x01\x00\x01a",
        b"\x12\x02\x02" + _listpack(b"a"),
        b"\x12\x81\x10" + bytes(7) + b"\x02" + _listpack(b"a"),
        b"\x02\x81\x10" + bytes(7) + b"\x01a",
        b"\x0b" + encode_string(intset.encode(()), False),
        b"\x0b" + encode_string(pack("<IIhh", 2, 2, 5, 5), False),
        b"\x0b" + encode_string(pack("<IIhh", 2, 3, 5, 6), False),
        b"\x0b" + encode_string(pack("<IIhh", 3, 2, 5, 6), False),
        b"\x14" + _listpack(),
        b"\x14" + _listpack(b"a", b"b", b"a"),
        b"\x14" + _listpack(b"5", b"5"),
    ],
)
def test_invalid_payload_is_rejected(body: bytes) -> None:
    with pytest.raises(PayloadError, match=BAD_DATA):
        restore(samples.seal(body))


@pytest.mark.parametrize("name", [*OLD, *NEW])
def test_damage_with_a_valid_checksum_is_rejected_or_harmless(name: str) -> None:
    """A damaged payload is rejected, or yields a fully usable list or set."""
    body = (OLD | NEW)[name][0]
    bad = 0
    rng = random.Random(3)
    for cut in range(1, len(body)):
        with pytest.raises(PayloadError, match=BAD_DATA):
            restore(samples.seal(body[:cut]))
    for at in range(1, len(body)):
        for byte in {0, 0xFF, 0x80, 0xC3, body[at] ^ 1, *rng.choices(range(256), k=12)} - {body[at]}:
            try:
                value: Any = restore(samples.seal(body[:at] + bytes((byte,)) + body[at + 1 :]))
            except PayloadError as error:
                assert str(error) == BAD_DATA
                bad += 1
            else:
                value.encoding(LIMITS)
                assert len(value) == len(plain(value)) > 0
                assert plain(restore(dump(value))) == plain(value)
    assert bad > 10


def put(client: Any, key: bytes, value: Any) -> None:
    """Create `value` at `key` on a real server, using commands."""
    client.delete(key)
    if isinstance(value, List):
        client.rpush(key, *value.elements())
    else:
        client.sadd(key, *value.members())


@pytest.mark.real
def test_dump_and_restore_match_real_servers(real: ServerProcess) -> None:
    client = real.client
    client.config_set("rdbcompression", "no")
    plain_options = SaveOptions(compress=False)
    same = 0
    for value in [*LISTS, *SETS]:
        put(client, b"k", value)
        theirs = client.dump(b"k")
        assert plain(restore(theirs)) == plain(value)
        digest = client.execute_command("DEBUG", "DIGEST-VALUE", "k")
        assert our_digest(value) == digest[0].decode()
        options = plain_options if real.kind == "valkey" else SaveOptions(compress=False, version=10)
        ours = dump(value, options)
        same += ours[:-10] == theirs[:-10]
        client.restore(b"k", 0, ours, replace=True)
        assert client.execute_command("DEBUG", "DIGEST-VALUE", "k") == digest
        if real.kind == "valkey":
            assert client.object("encoding", b"k").decode() == value.encoding(LIMITS)
    client.config_set("rdbcompression", "yes")
    assert same >= (10 if real.kind == "valkey" else 7)


def our_digest(value: Any) -> str:
    redis = Harness(settings={"enable-debug-command": "yes"})
    redis.node.databases[0].store(b"k", value, None)
    digest: str = redis.run("DEBUG", "DIGEST-VALUE", "k")[0]
    return digest


@pytest.mark.parametrize("step", [1, 777, 1 << 20])
def test_rdb_file_is_read_in_chunks_of_any_size(step: int) -> None:
    writer = RdbWriter(SaveOptions())
    writer.write_header(build_aux_fields("7.2.4", 1700000000, 1 << 20, False, (0, "0123456789" * 4, 1234)))
    writer.write_select(0)
    values = [value for value in [*LISTS, *SETS] if step > 1 or len(value) < 200]
    for number, value in enumerate(values):
        writer.write_key(b"%d" % number, value, None)
    data = writer.finish()
    reader = RdbReader()
    keys = [
        record
        for at in range(0, len(data), step)
        for record in reader.feed(data[at : at + step])
        if isinstance(record, KeyRecord)
    ]
    assert [plain(record.value) for record in keys] == [plain(value) for value in values]


def test_snapshot_keeps_lists_and_sets_as_they_were() -> None:
    """A command changes each value during the snapshot, which still holds the values from its start."""
    from hashslot.node.persistence.snapshot import IncrementalSnapshot

    redis = Harness()
    expected: dict[bytes, Any] = {}
    for number in range(60):
        name = b"k%d" % number
        if number % 2:
            redis.run("RPUSH", name, *range(number * 40))
        else:
            redis.run("SADD", name, *(f"m{at}" if number % 4 else at for at in range(number * 30 + 1)))
        value: Any = redis.node.databases[0].get_mapping(name)[name]
        expected[name] = plain(value)
    snapshot = IncrementalSnapshot(redis.node.databases, SaveOptions())
    data = b""
    number = 59
    while not snapshot.finished:
        data += snapshot.step(1, 2000)
        key = f"k{number % 60}"
        redis.run(*(("LPUSH", key, "late") if number % 2 else ("SADD", key, "late")))
        redis.run(*(("LREM", key, 0, 3) if number % 2 else ("SPOP", key)))
        number -= 1
    reader = RdbReader()
    keys = {record.key: plain(record.value) for record in reader.feed(data) if isinstance(record, KeyRecord)}
    assert keys == expected


def test_plain_nodes_stay_plain() -> None:
    value = List.from_nodes([ListBlock([b"p"], PLAIN), ListBlock([b"q"])])
    assert value.encoding(LIMITS) == "quicklist"
    assert dump(value)[:6] == b"\x12\x02\x01\x01p\x02"
    assert isinstance(make_set([b"5"]).store, array)
