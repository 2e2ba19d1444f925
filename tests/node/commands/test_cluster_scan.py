"""CLUSTERSCAN returns every key of a cluster exactly once."""

from pathlib import Path
from typing import Any

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.commands.cluster.scan import find_tag_for_slot
from tests.support.harness import Harness
from tests.support.processes.polling import until
from tests.support.processes.servers import start


def scan_all(redis: Harness, *options: object) -> list[bytes]:
    """Return all keys of a complete CLUSTERSCAN iteration."""
    cursor, found, steps = b"0", list[bytes](), 0
    while steps == 0 or cursor != b"0":
        cursor, keys = redis.run("CLUSTERSCAN", cursor, *options)
        found += keys
        steps += 1
        assert steps < 1000
    return found


def test_each_slot_has_a_tag() -> None:
    assert [key_slot(b"x{%b}y" % find_tag_for_slot(slot)) for slot in range(SLOT_COUNT)] == list(range(SLOT_COUNT))


def test_full_scan_returns_every_key_once() -> None:
    redis = Harness(clustered=True)
    keys = sorted([b"k%d" % number for number in range(300)] + [b"{a}%d" % number for number in range(50)])
    for key in keys:
        redis.run("SET", key, 1)
    redis.run("RPUSH", "{a}list", 1)
    assert sorted(scan_all(redis)) == sorted([*keys, b"{a}list"])
    assert sorted(scan_all(redis, "SLOT", key_slot(b"a"), "COUNT", 7, "TYPE", "string")) == keys[-50:]
    assert scan_all(redis, "TYPE", "list") == [b"{a}list"] and len(scan_all(redis, "MATCH", "k1*")) == 111


def test_cursor_from_another_node_restarts_the_slot() -> None:
    redis = Harness(clustered=True)
    for number in range(30):
        redis.run("SET", f"{{a}}{number}", 1)
    slot = key_slot(b"a")
    start, _ = redis.run("CLUSTERSCAN", 0, "SLOT", slot)
    cursor, first = redis.run("CLUSTERSCAN", start, "SLOT", slot)
    assert redis.run("CLUSTERSCAN", cursor, "SLOT", slot)[1] != first
    elsewhere = b"another-" + cursor.partition(b"-")[2]
    assert redis.run("CLUSTERSCAN", elsewhere, "SLOT", slot)[1] == first


REQUESTS = """
0 SLOT 16384 | 0 SLOT x | 0 SLOT -1 | 1 | x | 0 COUNT 0 | 0 COUNT x | 0 FOO | 0 MATCH | 0-{06S}-0 SLOT 5 | 0-{06S}-x
0-{06S}-0-1 | -1 | 0-{a}-0 SLOT 15495 COUNT 1000 | 0-{a}-0 SLOT 15495 COUNT 1000 MATCH *1 | zz-{a}-5 SLOT 15495 COUNT 1000
0-a-0 COUNT 1000 | 0-{a}-0 COUNT 1000 TYPE list
"""


@pytest.mark.real
def test_replies_match_valkey(tmp_path: Path) -> None:
    def observe(kind: str) -> list[Any]:
        seen: list[Any] = []
        with start(kind, tmp_path, "--cluster-enabled", "yes") as server, server.connect(protocol=2) as client:
            client.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            until(lambda: client.set("{a}ready", 1), "writable")
            for number in range(20):
                client.set(f"{{a}}{number}", 1)
            client.rpush("{a}list", 1)
            for line in REQUESTS.replace("\n", "|").split("|"):
                if line.strip():
                    try:
                        cursor, keys = client.execute_command("CLUSTERSCAN", *line.split())
                        seen.append((line, cursor == b"0", sorted(keys)))
                    except Exception as error:
                        seen.append((line, str(error)))
        return seen

    assert observe("hashslot") == observe("valkey")
