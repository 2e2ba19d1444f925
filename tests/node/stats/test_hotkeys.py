"""HOTKEYS: the reported cost of the hottest keys, in process and compared with redis-server 8.8."""

from pathlib import Path
from typing import Any

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.protocol.resp import encode_request
from hashslot.node.stats.hotkeys import _KEYS_MAX, _KeyTotals
from tests.support.engines.connections import ServedNode
from tests.support.harness import Harness
from tests.support.processes.polling import until
from tests.support.processes.servers import start


def get_report(redis: Harness) -> dict[bytes, Any]:
    (found,) = redis.run("HOTKEYS", "GET")
    assert isinstance(found, dict)
    return found


def test_tracking_reports_keys_between_start_and_stop() -> None:
    redis = Harness()
    assert redis.run("HOTKEYS", "GET") is None and redis.run("HOTKEYS", "STOP") is None
    redis.run("HOTKEYS", "START", "METRICS", 2, "CPU", "NET", "COUNT", 2)
    for _ in range(3):
        redis.run("SET", "hot", "x" * 50)
    redis.run("MGET", "a", "b")
    redis.run("PING")
    redis.advance(700)
    found = get_report(redis)
    size = len(encode_request([b"SET", b"hot", b"x" * 50])) + len(b"+OK\r\n")
    both = len(encode_request([b"MGET", b"a", b"b"])) + len(b"*2\r\n$-1\r\n$-1\r\n")
    assert found[b"by-cpu-time-us"] == [b"hot", 15, b"a", 2]
    assert found[b"by-net-bytes"] == [b"hot", 3 * size, b"a", both // 2]
    assert found[b"all-commands-all-slots-us"] == 20 and found[b"total-net-bytes"] == 3 * size + both
    assert found[b"collection-duration-ms"] == 700 and found[b"tracking-active"] == 1
    assert "in progress" in redis.error("HOTKEYS", "RESET") and "in progress" in redis.error("HOTKEYS", "START")
    assert redis.run("HOTKEYS", "STOP") == "OK" and not redis.node.flags.mask
    redis.run("SET", "hot", "x")
    assert get_report(redis)[b"by-net-bytes"][1] == 3 * size
    assert redis.run("HOTKEYS", "RESET") == "OK" and redis.run("HOTKEYS", "GET") is None


def test_tracking_can_be_limited_by_duration_and_slots() -> None:
    redis = Harness(clustered=True)
    redis.run("HOTKEYS", "START", "METRICS", 1, "NET", "DURATION", 1, "SLOTS", 2, key_slot(b"a"), key_slot(b"a") + 1)
    redis.run("SET", "a", 1)
    redis.run("SET", "b", 1)
    found = get_report(redis)
    assert found[b"selected-slots"] == [[key_slot(b"a"), key_slot(b"a") + 1]] and found[b"by-net-bytes"][::2] == [b"a"]
    assert found[b"net-bytes-all-commands-all-slots"] == 2 * found[b"net-bytes-all-commands-selected-slots"]
    redis.advance(999)
    redis.node.hotkeys.tick()
    assert redis.node.hotkeys.is_active
    redis.advance(1)
    redis.node.hotkeys.tick()
    assert not redis.node.hotkeys.is_active and get_report(redis)[b"collection-duration-ms"] == 1000


def test_hot_key_is_found_among_many_cold_keys() -> None:
    sums = _KeyTotals()
    for number in range(5 * _KEYS_MAX):
        sums.add(b"%d" % number, 1)
        if number % 10 == 0:
            sums.add(b"hot", 1)
    assert sums.get_top(1) == [(b"hot", _KEYS_MAX // 2)]


def test_native_requests_are_counted_while_tracking() -> None:
    served = ServedNode(native=True)
    wire = served.connect()
    wire.execute("HOTKEYS START METRICS 1 NET", "SET k 1", "GET k", "HOTKEYS STOP", "GET k")
    found = served.node.hotkeys.build_reply()
    size = len(encode_request([b"SET", b"k", b"1"]) + b"+OK\r\n" + encode_request([b"GET", b"k"]) + b"$1\r\n1\r\n")
    assert found is not None and found[b"by-net-bytes"] == [b"k", size]


STARTS = """
START | START METRICS | START METRICS 0 | START METRICS 1 | START METRICS 1 FOO | START METRICS 3 CPU NET CPU | STOP | RESET
START METRICS 2 CPU CPU | START METRICS 2 CPU | START METRICS 1 CPU NET | START METRICS x CPU
START METRICS 1 CPU COUNT 0 | START METRICS 1 CPU COUNT 65 | START METRICS 1 CPU COUNT x | START METRICS 1 CPU COUNT
START METRICS 1 CPU DURATION 0 | START METRICS 1 CPU DURATION 1000001 | START METRICS 1 CPU SAMPLE 0
START METRICS 1 CPU FOO 1 | START COUNT 10 METRICS 1 CPU | START METRICS 2 CPU COUNT 3 | START METRICS 2 CPU FOO SAMPLE 1
START METRICS 1 CPU SLOTS 0 | START METRICS 1 CPU SLOTS 2 1 1 | START METRICS 1 CPU SLOTS 1 16384
START METRICS 1 CPU SLOTS 2 1 | START METRICS 1 CPU SLOTS x 1 | START METRICS 1 CPU SLOTS 1 x
STOP | START METRICS 2 cpu NET slots 4 5061 15495 15496 100 SAMPLE 1 | RESET | START
"""


@pytest.mark.real
def test_replies_match_redis_server(tmp_path: Path) -> None:
    def observe(kind: str) -> list[Any]:
        seen: list[Any] = []
        with start(kind, tmp_path, "--cluster-enabled", "yes") as server, server.connect(protocol=2) as client:
            client.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            until(lambda: client.set("ready", 1), "writable")
            for line in STARTS.replace("\n", "|").split("|"):
                if line.strip():
                    try:
                        reply = client.execute_command("HOTKEYS", *line.split())
                    except Exception as error:
                        reply = str(error)
                    seen.append((line, reply))
            for key in ("bar", "foo", "a", "bar"):
                client.set(key, "x" * len(key))
            client.get("bar")
            (flat,) = client.execute_command("HOTKEYS", "GET")
            facts = dict(zip(flat[::2], flat[1::2], strict=True))
            exact = (b"tracking-active", b"sample-ratio", b"selected-slots", b"total-net-bytes", b"by-net-bytes")
            seen += [flat[::2], [facts[name] for name in exact], facts[b"net-bytes-all-commands-all-slots"]]
        return seen

    assert observe("hashslot") == observe("redis8")
