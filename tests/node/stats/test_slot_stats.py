"""CLUSTER SLOT-STATS: what is counted, in process and compared with valkey-server 9.1."""

import socket
from pathlib import Path
from typing import Any

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.resp import encode_request
from hashslot.node.state.client import SlowPathFlags
from tests.support.harness import Harness
from tests.support.processes.polling import until
from tests.support.processes.servers import start

ENABLED = {"cluster-slot-stats-enabled": "yes"}

REQUESTS = """
SLOTSRANGE | SLOTSRANGE 1 | SLOTSRANGE 1 x | SLOTSRANGE x 1 | SLOTSRANGE 3 1 | SLOTSRANGE 0 16384 | SLOTSRANGE -1 5
SLOTSRANGE 1 2 3 | foo | foo 1 | foo 1 2 | ORDERBY | ORDERBY foo | ORDERBY key-count LIMIT | ORDERBY key-count LIMIT 0
ORDERBY key-count LIMIT -1 | ORDERBY key-count LIMIT x | ORDERBY key-count LIMIT 16385 | ORDERBY memory-bytes LIMIT 1
ORDERBY network-bytes-in DESC ASC LIMIT 1 | ORDERBY network-bytes-in LIMIT 1 LIMIT 2 | ORDERBY network-bytes-in foo
ORDERBY key-count LIMIT 1 foo | slotsrange 12538 12540 | ORDERBY key-count LIMIT 5 | ORDERBY KEY-COUNT limit 3 asc
ORDERBY network-bytes-in LIMIT 4 | ORDERBY network-bytes-out LIMIT 4 | ORDERBY network-bytes-in ASC LIMIT 2
"""
"""The arguments after CLUSTER SLOT-STATS."""

LOAD = """
SET a 1 | GET a | SET foo bar | HSET h f v g w | HGETALL h | INCR h | APPEND foo xyz | MGET {a}1 {a}2 | DEL {a}1 | PING
LRANGE nothing 0 -1 | set A.b.c 12 EX 100 | TTL A.b.c | GETRANGE foo 0 1
"""


def split_requests(text: str) -> list[list[str]]:
    return [one.split() for line in text.strip().splitlines() for one in line.split("|")]


def get_slot_stats(redis: Harness, slot: int) -> dict[bytes, int]:
    ((reported, found),) = redis.run("CLUSTER", "SLOT-STATS", "SLOTSRANGE", slot, slot)
    assert reported == slot
    return dict(found)


@pytest.fixture
def redis() -> Harness:
    return Harness(clustered=True, settings=ENABLED)


def test_request_is_charged_to_its_slot(redis: Harness) -> None:
    slot = key_slot(b"k")
    redis.run("SET", "k", "value")
    assert get_slot_stats(redis, slot) == {
        b"key-count": 1,
        b"cpu-usec": 5,
        b"network-bytes-in": len(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nvalue\r\n"),
        b"network-bytes-out": len(b"+OK\r\n"),
    }
    assert redis.wire("GET", "k") == b"$5\r\nvalue\r\n"
    assert redis.wire("INCR", "k").startswith(b"-ERR ")
    assert get_slot_stats(redis, slot)[b"cpu-usec"] == 15
    assert set(get_slot_stats(redis, slot + 1).values()) == {0}


def test_transaction_is_charged_per_command(redis: Harness) -> None:
    for words in ("MULTI", "SET k value", "GET k"):
        redis.run(*words.split())
    assert redis.wire("EXEC") == b"*2\r\n+OK\r\n$5\r\nvalue\r\n"
    reported = get_slot_stats(redis, key_slot(b"k"))
    assert reported[b"network-bytes-out"] == len(b"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n$5\r\nvalue\r\n")
    asked = (b"MULTI", b"SET k value", b"GET k", b"EXEC")
    assert reported[b"network-bytes-in"] == sum(len(encode_request(words.split())) for words in asked)
    for words in ("MULTI", "PING", "EXEC"):
        redis.run(words)
    assert get_slot_stats(redis, key_slot(b"k")) == reported, "a command without keys has no slot"


def test_disabled_stats_cost_nothing_and_report_only_key_counts() -> None:
    redis = Harness(clustered=True)
    redis.node.slot_stats.record_request = None  # type: ignore[assignment]  # It must not be called.
    redis.run("SET", "k", "value")
    assert not redis.node.flags.mask and get_slot_stats(redis, key_slot(b"k")) == {b"key-count": 1}
    assert redis.error("CLUSTER", "SLOT-STATS", "ORDERBY", "cpu-usec") == "ERR Unrecognized sort metric for ORDERBY."
    del redis.node.slot_stats.record_request
    redis.run("CONFIG", "SET", "cluster-slot-stats-enabled", "yes")
    assert redis.node.flags.mask == SlowPathFlags.MEASURED
    redis.run("GET", "k")
    assert get_slot_stats(redis, key_slot(b"k"))[b"cpu-usec"] == 5
    redis.run("CONFIG", "SET", "cluster-slot-stats-enabled", "no")
    assert not redis.node.flags.mask


def test_a_standalone_server_has_no_slots() -> None:
    redis = Harness(settings=ENABLED)
    assert not redis.node.flags.mask
    assert redis.error("CLUSTER", "SLOT-STATS", "ORDERBY", "key-count") == "ERR This instance has cluster support disabled"


def test_counters_can_be_reset(redis: Harness) -> None:
    slot, other = key_slot(b"a"), key_slot(b"b")
    redis.run("GET", "a")
    redis.run("GET", "b")
    cluster = redis.node.cluster
    assert cluster is not None
    cluster.operations.del_slots([slot], redis.node.now_ms)
    redis.node.on_slots_changed()
    assert redis.run("CLUSTER", "SLOT-STATS", "SLOTSRANGE", slot, slot) == []
    cluster.operations.add_slots([slot], redis.node.now_ms)
    assert get_slot_stats(redis, slot)[b"network-bytes-in"] == 0 and get_slot_stats(redis, other)[b"network-bytes-in"] > 0
    redis.run("CONFIG", "RESETSTAT")
    assert get_slot_stats(redis, other)[b"network-bytes-in"] == 0


@pytest.mark.real
def test_replies_match_valkey(tmp_path: Path) -> None:
    redis = Harness(clustered=True, settings=ENABLED)
    options = ("--cluster-enabled", "yes", "--cluster-slot-stats-enabled", "yes", "--cluster-node-timeout", "1000")
    with start("valkey", tmp_path, *options) as real, real.connect(protocol=2) as client:
        client.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        until(lambda: client.set("ready", 1), "writable")
        client.delete("ready")
        client.config_resetstat()
        for words in split_requests(LOAD):
            try:
                client.execute_command(*words)
            except Exception as error:
                assert "not an integer" in str(error) or "WRONGTYPE" in str(error), error
            redis.wire(*words)
        for words in split_requests(REQUESTS):
            theirs, ours = query_reference(client, words), query_in_process(redis, words)
            assert theirs == ours, words


@pytest.mark.real
def test_traffic_counters_match_valkey(tmp_path: Path) -> None:
    """Covers blocked clients, inline requests and pub/sub messages."""
    options = ("--cluster-enabled", "yes", "--cluster-slot-stats-enabled", "yes")

    def observe(kind: str) -> list[Any]:
        seen = []
        with start(kind, tmp_path, *options) as server, server.connect(protocol=2) as client:

            def read_stats() -> Any:
                ((_, facts),) = client.execute_command("CLUSTER SLOT-STATS", "SLOTSRANGE", slot, slot)
                client.config_resetstat()
                return [facts[at + 1] for at, name in enumerate(facts) if str(name).startswith("b'network")]

            slot = key_slot(b"foo")
            client.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            until(lambda: client.set("ready", 1), "writable")
            read_stats()
            with socket.create_connection(("127.0.0.1", server.port)) as wire:
                wire.sendall(encode_request([b"BLPOP", b"foo", b"0"]))
                until(lambda: client.info("clients")["blocked_clients"], "with a blocked client")
                seen.append(read_stats())
                client.rpush("foo", "x")
                assert wire.recv(100).endswith(b"x\r\n")
                seen.append(read_stats())
                wire.sendall(b"SET  foo 12\r\n")
                assert wire.recv(100) == b"+OK\r\n"
                seen.append(read_stats())
                wire.sendall(encode_request([b"SSUBSCRIBE", b"foo"]))
                assert wire.recv(100)
                seen.append(read_stats())
                assert client.execute_command("SPUBLISH", "foo", "hello") == 1
                seen.append(read_stats())
        return seen

    assert observe("hashslot") == observe("valkey")


def query_reference(client: Any, request: list[str]) -> Any:
    try:
        return drop_cpu_time(client.execute_command("CLUSTER SLOT-STATS", *request))
    except Exception as error:
        return str(error).removeprefix("ERR ")


def query_in_process(redis: Harness, request: list[str]) -> Any:
    try:
        reply: Any = redis.run("CLUSTER", "SLOT-STATS", *request)
    except CommandError as error:
        return error.text.removeprefix("ERR ")
    return drop_cpu_time([[slot, [word for pair in found.items() for word in pair]] for slot, found in reply])


def drop_cpu_time(reply: Any) -> Any:
    """Return `reply` without the CPU time, which differs between servers."""
    plain = []
    for slot, found in reply:
        metrics = dict(zip(found[::2], found[1::2], strict=True))
        assert metrics.pop(b"cpu-usec") >= 0
        plain.append((slot, metrics))
    return plain
