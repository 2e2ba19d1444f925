"""The formats of the Redis 7.4 release candidates, Redis 8.6 to 8.12 and Valkey 9.2, assembled from their descriptions."""

import struct

import pytest

from hashslot.node.binary import listpack
from hashslot.node.binary.crc64 import crc64
from hashslot.node.binary.errors import PayloadError, RdbError
from hashslot.node.binary.primitives import encode_length, encode_string
from hashslot.node.persistence.encodings.json import TYPE_NAME
from hashslot.node.persistence.encodings.modules import encode_type_id
from hashslot.node.persistence.options import RDB_VERSION_OLDEST_WRITTEN, SaveOptions
from hashslot.node.persistence.payload import dump, restore
from hashslot.node.persistence.raw_values import RawRdbReader, describe_stand_in
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.types.documents.json import Json
from hashslot.node.types.hash import Hash
from hashslot.node.types.streams.pending_entries import iter_pending_ids
from hashslot.node.types.streams.stream import Stream
from tests.support.generators import rdb_samples as samples
from tests.support.harness import Harness

MS = 1_900_000_000_000


def text(value: bytes) -> bytes:
    return encode_string(value, False)


def packed(*items: bytes) -> bytes:
    return text(listpack.encode(list(items)))


def rdb(body: bytes, magic: bytes = b"REDIS0017") -> bytes:
    data = magic + b"\xfe\x00" + body + b"\xff"
    return data + crc64(data).to_bytes(8, "little")


def values(data: bytes, step: int = 1 << 20, relaxed: bool = False) -> dict[bytes, object]:
    """Return the keys and values of the RDB `data`, fed in chunks of `step` bytes."""
    reader = RdbReader(relaxed=relaxed)
    records = [record for start in range(0, len(data), step) for record in reader.feed(data[start : start + step])]
    reader.close()
    return {record.key: record.value for record in records if isinstance(record, KeyRecord)}


def content(value: object) -> object:
    if isinstance(value, Hash):
        return dict(value.as_mapping()), {} if value.expiries is None else dict(value.expiries.by_field)
    return value.root if isinstance(value, Json) else value


BOTH = {b"a": b"1", b"bc": b"2"}

HASHES = {
    "candidate's table": (22, b"\x02" + encode_length(MS) + text(b"a") + b"\x011" + b"\x00" + text(b"bc") + b"\x012"),
    "candidate's listpack": (23, packed(b"a", b"1", b"%d" % MS, b"bc", b"2", b"0")),
    "template and listpack": (29, b"\x00" + packed(b"a", b"bc") + packed(b"7", b"1", b"2")),
    "plain template and listpack": (29, b"\x01\x02" + text(b"a") + text(b"bc") + packed(b"7", b"1", b"2")),
    "template and table": (31, b"\x01\x02" + text(b"a") + text(b"bc") + b"\x011" + b"\x012"),
}


@pytest.mark.parametrize("name", HASHES)
@pytest.mark.parametrize("step", [1, 1 << 20])
def test_recent_hash_encodings_are_read(name: str, step: int) -> None:
    tag, body = HASHES[name]
    wanted = (BOTH, {b"a": MS} if tag < 24 else {})
    assert content(restore(samples.seal(bytes((tag,)) + body, 17))) == wanted
    assert content(values(rdb(bytes((tag,)) + text(b"k") + body), step)[b"k"]) == wanted


@pytest.mark.parametrize("step", [1, 1 << 20])
def test_hashes_with_a_shared_template_are_read(step: int) -> None:
    body = b"\xf2\x05\x02" + text(b"a") + text(b"bc")
    body += b"\x1e" + text(b"one") + packed(b"5", b"1", b"2") + b"\x20" + text(b"two") + b"\x05" + b"\x01x" + b"\x01y"
    found = values(rdb(body), step)
    assert content(found[b"one"]) == (BOTH, {}) and content(found[b"two"]) == ({b"a": b"x", b"bc": b"y"}, {})
    for wrong in (b"\x1e\x01k" + packed(b"6", b"1", b"2"), b"\x1e\x01k" + packed(b"5", b"1"), b"\x20\x01k\x06\x011\x012"):
        with pytest.raises(RdbError, match="b'k' cannot be read"):
            values(rdb(b"\xf2\x05\x02" + text(b"a") + text(b"bc") + wrong))
    with pytest.raises(PayloadError, match="Bad data format"):
        restore(samples.seal(b"\x20\x05\x011\x012", 17))


def test_valkey_gives_the_same_tags_to_other_types() -> None:
    table = b"\x02" + text(b"a") + b"\x011" + MS.to_bytes(8, "little") + text(b"bc") + b"\x012" + b"\xff" * 8
    assert content(values(rdb(b"\x16\x01k" + table, b"VALKEY081"))[b"k"]) == (BOTH, {b"a": MS})
    assert content(restore(samples.seal(b"\x16" + table, 81))) == (BOTH, {b"a": MS})
    with pytest.raises(RdbError, match=r"b'k' cannot be read: it is a path hash \(type 23\)"):
        values(rdb(b"\x17\x01k" + table, b"VALKEY081"))


@pytest.mark.parametrize(
    ("tag", "name"), [(33, "a compressed bitmap"), (35, "a set whose members expire"), (99, "unknown: 99")]
)
def test_unsupported_value_error_names_key_and_type(tag: int, name: str) -> None:
    with pytest.raises(RdbError, match=f"the value of b'cart:7' cannot be read: .*{name}"):
        values(rdb(bytes((tag,)) + text(b"cart:7") + b"\x00"))


def test_key_metadata_is_skipped() -> None:
    metadata = b"\xf3\x01abcd\x02\x07\x05\x02hi\x00"  # Metadata of a module named abcd: a number and a string.
    assert values(rdb(b"\xf1" + metadata + b"\x00\x01k\x01v"), 1) == {b"k": b"v"}
    assert restore(samples.seal(metadata + b"\x00\x01v", 13)) == b"v"


def test_unknown_rdb_version_needs_the_relaxed_check() -> None:
    newer = rdb(b"\x00\x01k\x01v", b"REDIS0025")
    with pytest.raises(RdbError, match=r"Can't handle RDB format version 25 \(with rdb-version-check relaxed"):
        values(newer)
    assert values(newer, relaxed=True) == {b"k": b"v"}
    payload = samples.seal(b"\x00\x01v", 25)
    with pytest.raises(PayloadError, match="version or checksum"):
        restore(payload)
    assert restore(payload, relaxed=True) == b"v"


# Streams --------------------------------------------------------------------------------------------------------------


def stream(tag: int, released: bytes = b"") -> bytes:
    """Return a stream whose two entries a consumer has read. `released` is what type 27 stores after the consumers."""
    redis = Harness()
    for number in ("1-0", "2-0"):
        redis.run("XADD", "s", number, "f", "v")
    head = redis.run("DUMP", "s")[1:-11]  # Without the group count.
    one, two = (number.to_bytes(8, "big") + bytes(8) for number in (1, 2))
    times = MS.to_bytes(8, "little")
    group = text(b"g") + b"\x02\x00\x02" + b"\x02" + one + times + b"\x03" + two + times + b"\x01"
    owned = b"\x01" + two if released else b"\x02" + one + two
    consumer = b"\x01" + text(b"c") + times + times + owned
    producers = b"\x0a\x14\x01" + text(b"p") + b"\x01" + text(b"i") + b"\x01\x00" + b"\x05\x06"
    return bytes((tag,)) + head + b"\x01" + group + consumer + released + producers


@pytest.mark.parametrize("step", [1, 1 << 20])
def test_streams_with_producers(step: int) -> None:
    body = stream(26)
    found = values(rdb(body[:1] + text(b"k") + body[1:]), step)[b"k"]
    assert isinstance(found, Stream) and found.length == 2
    assert list(iter_pending_ids(found.groups[b"g"].consumers[b"c"].pending)) == [1 << 64, 2 << 64]


def test_released_entry_is_pending_without_a_consumer() -> None:
    found = restore(samples.seal(stream(27, b"\x01" + (1).to_bytes(8, "big") + bytes(8)), 14))
    for restored in (found, restore(dump(found)), restore(dump(found, SaveOptions(version=RDB_VERSION_OLDEST_WRITTEN)))):
        assert isinstance(restored, Stream)
        group = restored.groups[b"g"]
        assert group.consumers.keys() == {b"c"} and group.list_nacked_ids() == [1 << 64]
        assert (group.get_delivery(1 << 64).reported_ms, group.get_delivery(1 << 64).deliveries) == (0, 3)
        assert list(iter_pending_ids(group.consumers[b"c"].pending)) == [2 << 64]


def test_producers_are_kept_if_the_rdb_version_supports_them() -> None:
    found = restore(samples.seal(stream(26), 13))
    for restored in (found, restore(dump(found))):
        assert isinstance(restored, Stream) and restored.producers is not None
        producers = restored.producers
        assert (producers.duration_s, producers.messages_max, producers.added, producers.duplicates) == (10, 20, 5, 6)
        assert producers.by_name == {b"p": {b"i": 1 << 64}}
    older = dump(found, SaveOptions(legacy_values=False))
    assert older[0] < 26 and restore(older).producers is None  # type: ignore[attr-defined]


# JSON -----------------------------------------------------------------------------------------------------------------


def document(data: bytes, version: int) -> bytes:
    return b"\x07\x81" + encode_type_id(TYPE_NAME, version).to_bytes(8, "big") + b"\x05" + text(data) + b"\x00"


DOCUMENTS = [
    (b"\xa2\x61a\x01\x62bc\x82\xf6\xf5", {"a": 1, "bc": [None, True]}),
    (b"\x84\x20\x39\x01\x00\x1b" + b"\xff" * 8 + b"\xfb" + struct.pack(">d", 1.5), [-1, -257, (1 << 64) - 1, 1.5]),
    (b"\x81\xd8\x4e\x48" + struct.pack("<ii", -5, 70000), [[-5, 70000]]),
    (b"\xd8\x55\x48" + struct.pack("<ff", 0.1, -2.5), [0.1, -2.5]),
    (b"\xd8\x54\x42" + struct.pack("<e", 0.1), [0.1]),
    (b"\xda\x00\x01\x00\x00\x42" + struct.pack("<f", 3.140625)[2:], [3.14]),
    ("\x65h\u00e9y!".encode(), "h\u00e9y!"),
]


@pytest.mark.parametrize(("data", "wanted"), DOCUMENTS)
def test_documents_of_redis_8_8(data: bytes, wanted: object) -> None:
    assert content(restore(samples.seal(document(data, 4), 14))) == wanted
    assert content(restore(samples.seal(document(b"\x00" + data, 5), 15))) == wanted


def test_documents_that_share_strings() -> None:
    def shared(marker: int, base: int, data: bytes) -> bytes:
        return bytes((marker,)) + base.to_bytes(4, "little") + data

    documents = [
        shared(1, 0, b"\x82\xc6\x68abcdefgh\xc7\x00"),
        shared(1, 1, b"\xa1\xc7\x00\xc6\x69something"),
        b"\x03\x82\xc6\x69of itself\xc7\x00",
        shared(2, 2, b"\x82\xc6\x68new ones\xc7\x00"),
    ]
    written = [document(one, 5) for one in documents]
    body = b"".join(value[:1] + text(b"%d" % start) + value[1:] for start, value in enumerate(written))
    found = [content(value) for value in values(rdb(body), 1).values()]
    assert found == [["abcdefgh"] * 2, {"abcdefgh": "something"}, ["of itself"] * 2, ["new ones"] * 2]
    with pytest.raises(PayloadError, match="Bad data format"):
        restore(samples.seal(document(documents[0], 5), 15))
    with pytest.raises(RdbError, match="strings that are missing"):
        values(rdb(body[:1] + text(b"k") + document(documents[1], 5)[1:]))


@pytest.mark.parametrize(
    "data",
    [b"", b"\x82\x01", b"\x01\x01", b"\x41a", b"\xa1\x01\x01", b"\x9f\x01\xff", b"\x61\xff", b"\x81" * 300, b"\xc7\x00"],
)
def test_damaged_documents(data: bytes) -> None:
    with pytest.raises(PayloadError, match="Bad data format"):
        restore(samples.seal(document(data, 4), 14))


@pytest.mark.parametrize("reader_class", [RdbReader, RawRdbReader])
@pytest.mark.parametrize("step", [1, 1 << 20])
def test_opcode_107_of_redis_enterprise_is_skipped(reader_class: type[RdbReader], step: int) -> None:
    opcode = bytes([107]) + encode_length(5_000_000)
    data = rdb(b"\xfc" + struct.pack("<q", MS) + opcode + b"\0\1a\1x" + opcode + b"\0\1b\1y", b"REDIS0012")
    reader = reader_class()
    records = [record for start in range(0, len(data), step) for record in reader.feed(data[start : start + step])]
    reader.close()
    assert {record.key: record.expire_ms for record in records if isinstance(record, KeyRecord)} == {b"a": MS, b"b": None}


def test_file_with_an_unknown_opcode_is_not_called_truncated() -> None:
    with pytest.raises(RdbError, match="unsupported type or opcode: 106"):
        values(rdb(bytes([106]) + encode_length(5_000_000)))


@pytest.mark.parametrize("step", [1, 7, 1 << 20])
def test_raw_reader_moves_past_the_types_of_valkey_that_hashslot_lacks(step: int) -> None:
    path_hash = b"\x17\x01p\x02" + (text(b"/a") + b"\x02" + (text(b"f") + encode_string(b"v" * 500, True)) * 2) * 2
    expiring_set = b"\x18\x01s\x01" + text(b"m") + MS.to_bytes(8, "little")
    data, reader = rdb(path_hash + expiring_set + b"\0\1a\1x", b"VALKEY081"), RawRdbReader()
    records = [record for start in range(0, len(data), step) for record in reader.feed(data[start : start + step])]
    reader.close()
    assert {record.key: describe_stand_in(record.value.encoded) for record in records if isinstance(record, KeyRecord)} == {
        b"p": "it is a path hash (type 23), which is not supported",
        b"s": "it is a set whose members expire (type 24), which is not supported",
        b"a": "",
    }
