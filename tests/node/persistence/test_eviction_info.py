"""RDB files store LRU idle times or LFU frequencies as real servers do, if the eviction policy uses them."""

import time
from pathlib import Path

import pytest

from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import KeyRecord
from tests.support.harness import Harness
from tests.support.processes.servers import start

MINUTE_MS = 60_000


def make_filled_node(policy: str, directory: Path) -> Harness:
    """Return a node with a string, a large list and a key with a TTL, accessed one after the other."""
    redis = Harness(settings={"maxmemory-policy": policy, "dir": str(directory), "save": ""})
    redis.node.set_time(time.time_ns() // 1_000_000 - 10 * MINUTE_MS)
    redis.node.key_access.tick()
    redis.run("SET", "text", "x")
    redis.run("RPUSH", "list", *range(6000))
    redis.advance(5 * MINUTE_MS)
    redis.run("SET", "due", "x", "EX", 100_000)
    for _ in range(100):
        redis.run("GET", "text") if policy.endswith("lfu") else None
    redis.advance(5 * MINUTE_MS)
    redis.node.key_access.tick()
    return redis


def read_key_records(path: Path) -> dict[bytes, KeyRecord]:
    return {record.key: record for record in RdbReader().feed(path.read_bytes()) if type(record) is KeyRecord}


def test_idle_times_are_written_and_read(tmp_path: Path) -> None:
    redis = make_filled_node("allkeys-lru", tmp_path)
    assert redis.run("SAVE") == "OK"
    found = read_key_records(tmp_path / "dump.rdb")
    assert {key: record.idle_s for key, record in found.items()} == {b"text": 600, b"list": 600, b"due": 300}
    assert all(record.freq is None for record in found.values())
    again = Harness(settings={"maxmemory-policy": "allkeys-lru"})
    again.node.set_time(redis.node.now_ms)
    for record in found.values():
        again.node.key_access.store_loaded_key(again.node.databases[0], record)
    assert [again.run("OBJECT", "IDLETIME", key) for key in ("text", "list", "due")] == [600, 600, 300]


def test_no_eviction_info_is_written_without_an_lru_or_lfu_policy(tmp_path: Path) -> None:
    redis = make_filled_node("noeviction", tmp_path)
    assert redis.run("SAVE") == "OK"
    assert all(record.idle_s is None and record.freq is None for record in read_key_records(tmp_path / "dump.rdb").values())


@pytest.mark.real
@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu"])
def test_eviction_info_round_trips_through_a_real_server(tmp_path: Path, policy: str) -> None:
    command = ("OBJECT", "IDLETIME" if policy.endswith("lru") else "FREQ")
    redis = make_filled_node(policy, tmp_path)
    ours = [redis.run(*command, key) for key in ("text", "list", "due")]
    redis.run("SAVE")
    options = ("--maxmemory-policy", policy, "--dbfilename", "dump.rdb")
    with start("valkey", tmp_path, *options, in_place=True) as real:
        theirs = [real.client.execute_command(*command, key) for key in ("text", "list", "due")]
        assert all(abs(one - other) <= 2 for one, other in zip(ours, theirs, strict=True)), (ours, theirs)
        real.client.execute_command("SAVE")
    with start("hashslot", tmp_path, *options, in_place=True) as again:
        back = [again.client.execute_command(*command, key) for key in ("text", "list", "due")]
        assert all(abs(one - other) <= 30 for one, other in zip(ours, back, strict=True)), (ours, back)
