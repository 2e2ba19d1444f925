"""`hashslot rdb`: valid and damaged files of every kind, with text and JSON output."""

import bz2
import gzip
import json
import lzma
import os
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from hashslot.cli.main import main
from hashslot.node.persistence.options import SaveOptions
from tests.support.harness import Harness
from tests.support.rdb_files import make_filled_node, save_to_bytes, start_real


def run(*args: object, stdin: bytes | None = None) -> Result:
    return CliRunner().invoke(main, ["rdb", *map(os.fspath, map(str, args))], input=stdin)


def sample() -> Harness:
    redis = Harness()
    redis.run("SET", "text", "caf\u00e9")
    redis.run("SET", b"\xff\xfe", b"\0\x80", "PX", 5000)
    redis.run("SET", "number", -17)
    redis.run("HSET", "hash", "f", "v", b"\xc0", "w")
    redis.run("HPEXPIRE", "hash", 1000, "FIELDS", 1, "f")
    redis.run("RPUSH", "list", "a", "b", "a")
    redis.run("SADD", "set", 3, 1, 2)
    redis.run("ZADD", "zset", "-inf", "low", 1.5, "high")
    redis.run("XADD", "stream", "5-1", "f", "v")
    redis.run("XGROUP", "CREATE", "stream", "readers", 0)
    redis.run("XREADGROUP", "GROUP", "readers", "one", "STREAMS", "stream", ">")
    redis.run("JSON.SET", "json", "$", '{"a": [1, null, "\\ud83d\\ude00"]}')
    redis.run("BF.ADD", "filter", "member")
    redis.run("SELECT", 3)
    redis.run("SET", "other", "x" * 1000)
    return redis


def test_json_is_valid_whatever_keys_hold(tmp_path: Path) -> None:
    path = tmp_path / "dump.rdb"
    path.write_bytes(save_to_bytes(sample(), SaveOptions(version=12)))
    result = run("json", path)
    assert result.exit_code == 0, result.output
    found: dict[Any, Any] = {str(entry["key"]): entry for entry in json.loads(result.stdout_bytes)}
    assert found["text"] == {"db": 0, "key": "text", "type": "string", "value": "caf\u00e9"}
    odd = found["{'base64': '//4='}"]
    assert odd["value"] == {"base64": "AIA="} and odd["expires_ms"] > 5000
    assert found["number"]["value"] == "-17" and found["other"]["db"] == 3
    assert [pair[:2] for pair in found["hash"]["value"]] == [["f", "v"], [{"base64": "wA=="}, "w"]]
    assert len(found["hash"]["value"][0]) == 3, "when the field expires"
    assert found["list"]["value"] == ["a", "b", "a"] and found["set"]["value"] == ["1", "2", "3"]
    assert found["zset"]["value"] == [["low", "-inf"], ["high", 1.5]]
    stream = found["stream"]["value"]
    assert stream["entries"] == [["5-1", [["f", "v"]]]] and stream["groups"][0]["pending"][0]["consumer"] == "one"
    assert found["json"]["value"] == {"a": [1, None, "\U0001f600"]} and "base64" in found["filter"]["dump"]
    lines = run("json", "--lines", path).stdout_bytes.splitlines()
    assert len(lines) == len(found) and [json.loads(line) for line in lines] == list(found.values())


def test_values_at_encoding_boundaries_give_valid_json(tmp_path: Path) -> None:
    redis = make_filled_node()
    path = tmp_path / "dump.rdb"
    path.write_bytes(save_to_bytes(redis, SaveOptions()))
    assert len(json.loads(run("json", path).stdout_bytes)) == redis.run("DBSIZE")


def test_info_names_types_and_the_biggest_keys(tmp_path: Path) -> None:
    path = tmp_path / "dump.rdb"
    path.write_bytes(save_to_bytes(sample(), SaveOptions(version=12, compress=False)))
    result = run("info", "--biggest", 2, path)
    assert result.exit_code == 0 and "REDIS 12, 11 keys" in result.output
    rows = [[cell.strip() for cell in line.split(" | ")] for line in result.output.splitlines()]
    assert rows[-2][1:] == ["1", "string", "3", "other"] and ["3", "1", "0"] in rows, result.output


def test_info_counts_the_samples_of_a_time_series(tmp_path: Path) -> None:
    redis, path = Harness(), tmp_path / "dump.rdb"
    for timestamp in range(4):
        redis.run("TS.ADD", "series", timestamp, 1)
    path.write_bytes(save_to_bytes(redis, SaveOptions()))
    assert [cell.strip() for cell in run("info", path).output.splitlines()[-1].split(" | ")][1:3] == ["4", "TSDB-TYPE"]


@pytest.mark.parametrize("pack", [bytes, gzip.compress, bz2.compress, lzma.compress])
def test_compressed_files_and_standard_input(pack: Any, tmp_path: Path) -> None:
    """The format is detected from the contents, and the file may have any name."""
    data = pack(save_to_bytes(sample(), SaveOptions()))
    odd = tmp_path / "d\u00fcmp of\n[red]today .gz.rdb"
    odd.write_bytes(data)
    for result in (run("check", odd), run("check", "-", stdin=data)):
        assert result.exit_code == 0 and "is valid: 11 keys, checksum OK" in result.output, result.output
    if pack is not bytes:
        result = run("check", "-", stdin=data[: len(data) // 2])
        assert result.exit_code == 1 and "standard input" in result.output, result.output


def test_any_damage_is_reported_with_its_offset(tmp_path: Path) -> None:
    data = save_to_bytes(sample(), SaveOptions())
    path = tmp_path / "dump.rdb"
    for offset in range(0, len(data), 7):
        damaged = data[:offset] + bytes((data[offset] ^ 0x55,)) + data[offset + 1 :]
        path.write_bytes(damaged)
        result = run("check", path)
        assert result.exit_code == 1 and f"{path} is corrupt at byte " in result.stderr, (offset, result.output)
        assert path.read_bytes() == damaged
        path.write_bytes(data[:offset])
        result = run("json", path)
        assert result.exit_code == 1 and f"{path} is corrupt at byte " in result.stderr
        json.loads(result.stdout_bytes)


def test_keys_before_an_error_are_counted_and_exported(tmp_path: Path) -> None:
    redis = Harness()
    for number in range(57):
        redis.run("SET", number, "value")
    path = tmp_path / "dump.rdb"
    path.write_bytes(save_to_bytes(redis, SaveOptions())[:-9] + b"\x12\x01k\x01\x02\x03bad" + bytes(20))
    result = run("check", path)
    assert "57 keys were read before the error" in result.stderr and "restore --skip-unsupported" in result.stderr
    assert len(json.loads(run("json", path).stdout_bytes)) == 57


def test_input_that_is_not_rdb_is_rejected(tmp_path: Path) -> None:
    assert run("check", tmp_path / "missing").exit_code == 2
    assert "neither REDIS nor VALKEY" in run("check", "-", stdin=b"*2\r\n$6\r\nSELECT\r\n").stderr
    assert "zstd -dc" in run("check", "-", stdin=b"\x28\xb5\x2f\xfd...").stderr


@pytest.mark.real
@pytest.mark.parametrize("kind", ["redis", "redis8", "valkey"])
def test_files_of_real_servers(kind: str, tmp_path: Path) -> None:
    with start_real(kind, tmp_path) as server:
        client = server.client
        client.set("text", "x" * 500)
        client.hset("hash", mapping={f"f{number}": number for number in range(600)})
        client.rpush("list", *range(5000))
        client.sadd("set", *range(100), "word")
        client.zadd("zset", {f"m{number}": number / 4 for number in range(200)})
        client.xadd("stream", {"f": "v"})
        client.save()
    files = list(tmp_path.rglob("dump.rdb"))
    result = run("json", files[0])
    assert result.exit_code == 0, result.output
    found = {entry["key"]: entry["value"] for entry in json.loads(result.stdout_bytes)}
    assert found["text"] == "x" * 500 and sorted(found["hash"])[0] == ["f0", "0"]
    assert found["list"] == [str(number) for number in range(5000)] and len(found["set"]) == 101
    assert found["zset"][-1] == ["m199", 49.75] and found["stream"]["entries"][0][1] == [["f", "v"]]
