"""Under `maxmemory`, a real node holds as many keys as Redis, and its process stays close to the limit."""

import sys
from pathlib import Path

import pytest

from hashslot.node.native.choice import NATIVE
from tests.support.generators.value_shapes import SHAPES
from tests.support.processes.client import PipeliningClient
from tests.support.processes.eviction_run import run_eviction
from tests.support.processes.servers import start

pytestmark = [pytest.mark.real, pytest.mark.skipif(sys.platform != "linux", reason="measures resident memory as Linux does")]

MIB = 1 << 20
_LIMITS = {"long string": 40 * MIB} | ({} if NATIVE else dict.fromkeys(("small list", "small set"), 40 * MIB))
"""These shapes need a few megabytes more than their keys, whatever the limit, for temporary copies."""


@pytest.mark.parametrize("name", SHAPES)
def test_process_stays_level_and_close_to_maxmemory_under_steady_eviction(tmp_path: Path, name: str) -> None:
    maxmemory = _LIMITS.get(name, 8 * MIB)
    with start("hashslot", tmp_path) as server:
        first, last = run_eviction(server.port, server.process.pid, SHAPES[name], maxmemory, 2)
    assert 0.5 * maxmemory < last.grown_bytes < 1.25 * maxmemory
    assert last.grown_bytes - first.grown_bytes < 0.15 * maxmemory and abs(last.keys - first.keys) <= 0.03 * first.keys + 1


def test_node_started_with_two_megabytes_holds_as_many_keys_as_redis(tmp_path: Path) -> None:
    """Libraries that are loaded on first use must not count. Redis 7.0 holds 1,018 such keys."""
    with start("hashslot", tmp_path, "--maxmemory", "2mb", "--maxmemory-policy", "allkeys-lru") as server:
        client = PipeliningClient(server.port, allow_errors=True)
        assert client.execute("EVAL", "for i = 1, 2 do end return 1", 0) == 1
        assert client.execute("JSON.SET", "j", "$", "1e3") == b"OK"
        for batch in range(200):
            client.execute_pipeline([b"SET", b"key:%d:%d" % (batch, number), b"v" * 1000] for number in range(20))
        assert 1018 < client.execute("DBSIZE") < 2100


def test_closed_connections_leave_nothing_behind_without_the_garbage_collector(tmp_path: Path) -> None:
    """The large document makes the collector freeze the connections."""
    with start("hashslot", tmp_path) as server:
        client = PipeliningClient(server.port, allow_errors=True)

        def open_and_close() -> int:
            connections = [PipeliningClient(server.port, allow_errors=True) for _ in range(200)]
            for connection in connections:
                connection.execute("CLIENT", "SETNAME", "n" * 5000)
            client.execute("JSON.SET", "j", "$", "[" + "[[]]," * 100_000 + "[]]")
            client.execute("DEL", "j")
            for connection in connections:
                connection.close()
            server.until(lambda: server.info("clients")["connected_clients"] == 2, "rid of the connections")
            server.until(lambda: not client.read_info_number("lazyfree_pending_objects"), "done freeing")
            return client.read_info_number("used_memory")

        used = open_and_close()
        assert open_and_close() - used < 300_000
