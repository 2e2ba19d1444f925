"""JSON documents in DUMP payloads and RDB files: module values with RedisJSON's ID. Damaged ones are rejected."""

import random
import shutil
import subprocess
from pathlib import Path

import pytest
import redis
from hypothesis import given, settings

from hashslot.node.binary.crc64 import crc64
from hashslot.node.binary.errors import NeedMoreData, PayloadError
from hashslot.node.binary.primitives import RdbCursor, encode_length, encode_string
from hashslot.node.persistence.encodings import LOADERS
from hashslot.node.persistence.encodings.json import TYPE_NAME
from hashslot.node.persistence.encodings.modules import decode_type_id, encode_type_id
from hashslot.node.persistence.payload import dump, restore
from hashslot.node.types.documents.json import DOCUMENT_DEPTH_MAX, Json, is_equal
from tests.support.generators.json_values import VALUES
from tests.support.generators.rdb_samples import seal
from tests.support.processes.servers import start
from tests.support.tools import skip_or_fail


def module_payload(name: str, version: int, *items: bytes) -> bytes:
    return seal(b"\x07" + encode_length(encode_type_id(name, version)) + b"".join(items), 9)


def text_item(text: bytes) -> bytes:
    return b"\x05" + encode_string(text, False)


def restore_document(payload: bytes) -> object:
    value = restore(payload)
    assert isinstance(value, Json)
    return value.root


def test_module_id_encodes_name_and_version() -> None:
    """Nine 6-bit characters and a 10-bit version. The first and last characters are checked explicitly."""
    number = encode_type_id(TYPE_NAME, 3)
    assert number >> 58 == 17  # R
    assert number >> 10 & 63 == 11  # L
    assert number & 1023 == 3
    assert decode_type_id(number) == ("ReJSON-RL", 3)
    assert dump(Json(1))[:10] == b"\x07\x81" + number.to_bytes(8, "big")


@given(VALUES)
@settings(max_examples=200, deadline=None)
def test_documents_round_trip(value: object) -> None:
    assert is_equal(restore_document(dump(Json(value))), value)


def test_payload_holds_the_compact_json_text() -> None:
    document = Json({"a": [1, 2.5, None], "b": "é"})
    assert dump(document)[10:-10] == b"\x05" + b"\x1b" + '{"a":[1,2.5,null],"b":"é"}'.encode() + b"\x00"
    assert dump(Json(5))[10:-10] == b"\x05\xc0\x05\x00"


def test_version_2_with_index_fields_is_read() -> None:
    assert restore_document(module_payload(TYPE_NAME, 2, text_item(b"[1]"), b"\x02\x00", b"\x00")) == [1]
    index = text_item(b"index") + text_item(b"path")
    assert restore_document(module_payload(TYPE_NAME, 2, text_item(b"[1]"), b"\x02\x01", index, b"\x00")) == [1]


@pytest.mark.parametrize(
    "payload",
    [
        module_payload(TYPE_NAME, 0, text_item(b"1"), b"\x00"),
        module_payload(TYPE_NAME, 6, text_item(b"1"), b"\x00"),
        module_payload("ReJSON-RX", 3, text_item(b"1"), b"\x00"),
        module_payload(TYPE_NAME, 3, text_item(b"{"), b"\x00"),
        module_payload(TYPE_NAME, 3, text_item(b""), b"\x00"),
        module_payload(TYPE_NAME, 3, text_item(b"[" * 1000 + b"]" * 1000), b"\x00"),
        module_payload(TYPE_NAME, 3, text_item(b"[" * (DOCUMENT_DEPTH_MAX + 1) + b"]" * (DOCUMENT_DEPTH_MAX + 1)), b"\x00"),
        module_payload(TYPE_NAME, 3, text_item(b"1")),
        module_payload(TYPE_NAME, 3, text_item(b"1"), b"\x05"),
        module_payload(TYPE_NAME, 3, text_item(b"1"), text_item(b"1"), b"\x00"),
        module_payload(TYPE_NAME, 3, b"\x02\x01", b"\x00"),
        module_payload(TYPE_NAME, 3, text_item(b"1"), b"\x00", b"\x00"),
        module_payload(TYPE_NAME, 3, b"\x05\x81\xff\xff\xff\xff\xff\xff\xff\xff", b"\x00"),
        module_payload(TYPE_NAME, 3, b"\x05\xc3\x05\x80\xff\xff\xff\xff12345", b"\x00"),
    ],
)
def test_invalid_payload_is_rejected(payload: bytes) -> None:
    with pytest.raises(PayloadError, match="Bad data format"):
        restore(payload)


def test_damage_is_refused_or_harmless() -> None:
    """Each changed byte or truncation gives an error, or a document that can be dumped again."""
    rng = random.Random(7)
    body = dump(Json({"list": [{"n": number, "s": "text " * 9} for number in range(20)]}))[:-10]
    for _ in range(3000):
        damaged = bytearray(body)
        for _ in range(rng.randrange(1, 4)):
            damaged[rng.randrange(1, len(damaged))] = rng.randrange(256)
        damaged = damaged[: rng.randrange(2, len(damaged) + 1)] if rng.random() < 0.2 else damaged
        try:
            value = restore(seal(bytes(damaged), 9))
        except PayloadError:
            continue
        dump(value)


def test_truncated_document_asks_for_more_data() -> None:
    body = dump(Json({"a": "x" * 300}))[1:-10]
    load = LOADERS[7]
    assert load is not None
    for size in range(len(body)):
        with pytest.raises(NeedMoreData):
            load(RdbCursor(body, size))
    value = load(RdbCursor(body))
    assert isinstance(value, Json) and value.root == {"a": "x" * 300}


@pytest.mark.real
def test_real_server_parses_the_module_name_and_framing(tmp_path: Path) -> None:
    """Redis lacks the module and names it in its error; its RDB checker can skip over the value."""
    payload = dump(Json({"a": [1, 2.5, None], "b": "é" * 100}))
    with start("redis", tmp_path, "--loglevel", "verbose") as real:
        with pytest.raises(redis.ResponseError, match="Bad data format"):
            real.client.restore("k", 0, payload)
        assert real.client.ping()
        real.until(lambda: "'ReJSON-RL'" in real.log_text(), "named in the log")
    checker = shutil.which("redis-check-rdb")
    if checker is None:
        skip_or_fail("redis-check-rdb is missing: apt-get install redis-server")
    body = b"REDIS0010\xfe\x00" + payload[:1] + b"\x01k" + payload[1:-10] + b"\xff"
    file = tmp_path / "json.rdb"
    file.write_bytes(body + crc64(body).to_bytes(8, "little"))
    done = subprocess.run([checker, str(file)], capture_output=True, text=True, timeout=30, check=False)
    assert done.returncode == 0, done.stdout
    assert "RDB looks OK" in done.stdout
    assert "1 keys read" in done.stdout
