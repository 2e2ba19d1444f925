"""AOF directories, including functions, load in both directions between hashslot and real servers."""

import shutil
import signal
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.support.processes.servers import ServerProcess, start
from tests.support.tools import skip_or_fail

pytestmark = pytest.mark.real

LIBRARY = "#!lua name={0}\nredis.register_function('{0}', function(keys, args) return '{0}' end)"
OPTIONS = ("--appendonly", "yes", "--aof-timestamp-enabled", "yes")


def write_sample_data(client: Any, mark: str) -> None:
    """Write a value of each type, using commands that must be propagated as their effects."""
    with client.pipeline() as transaction:
        transaction.set(f"{mark}:s", mark, ex=1000)
        transaction.incr("count")
        transaction.execute()
    client.rpush(f"{mark}:l", *range(300))
    client.sadd(f"{mark}:set", *range(100))
    client.spop(f"{mark}:set", 10)
    client.zadd(f"{mark}:z", {str(number): number for number in range(200)})
    client.xadd(f"{mark}:x", {"f": "v"}, id="5-1")
    client.hset(f"{mark}:h", mapping={"a": 1, "b": 2})
    client.eval("redis.call('SET', KEYS[1], 'x'); redis.call('APPEND', KEYS[1], 'y')", 1, f"{mark}:script")
    client.function_load(LIBRARY.format(mark))


def read_dataset(client: Any) -> dict[bytes, Any]:
    """Return all keys and values, as read through commands."""
    readers = {
        b"string": client.get, b"list": lambda key: client.lrange(key, 0, -1), b"set": client.smembers,
        b"zset": lambda key: client.zrange(key, 0, -1, withscores=True), b"hash": client.hgetall, b"stream": client.xrange,
    }  # fmt: skip
    found = {key: readers[client.type(key)](key) for key in client.scan_iter(count=1000)}
    return {**found, b"functions": sorted(one[1] for one in client.function_list())}


def rewrite_and_wait(server: ServerProcess) -> None:
    server.client.bgrewriteaof()
    server.until(lambda: not server.info("persistence")["aof_rewrite_in_progress"], "rewritten")


@pytest.mark.parametrize("kind", ["redis", "valkey", "redis8"])
def test_aof_round_trips_through_a_real_server(kind: str, tmp_path: Path) -> None:
    """hashslot, the real server and hashslot again each rewrite the AOF, add data and are killed."""
    expected: dict[bytes, Any] = {}
    for round_number, server_kind in enumerate(("hashslot", kind, "hashslot")):
        with start(server_kind, tmp_path, *OPTIONS, in_place=True) as server:
            if round_number:
                assert read_dataset(server.client) == expected
            write_sample_data(server.client, f"before{round_number}")
            rewrite_and_wait(server)
            write_sample_data(server.client, f"behind{round_number}")
            expected = read_dataset(server.client)
            assert len(expected) == 2 + 14 * (round_number + 1)
            server.kill()


@pytest.mark.parametrize("kind", ["valkey", "redis8"])
def test_real_server_continues_a_file_that_has_had_prepared_space(kind: str, tmp_path: Path) -> None:
    expected: dict[bytes, Any] = {b"functions": []}
    for round_number, server_kind in enumerate(("hashslot", kind, "hashslot", kind)):
        with start(server_kind, tmp_path, *OPTIONS, "--appendfsync", "always", in_place=True) as server:
            assert read_dataset(server.client) == expected
            for number in range(100):
                server.client.set(f"{round_number}:{number}", "v" * 200)
            expected = read_dataset(server.client)
            server.kill(signal.SIGTERM)


def test_redis_check_aof_accepts_our_files(tmp_path: Path) -> None:
    program = shutil.which("redis-check-aof")
    if program is None:
        skip_or_fail("redis-check-aof is missing: apt-get install redis-tools")
    with start("hashslot", tmp_path, *OPTIONS, in_place=True) as server:
        write_sample_data(server.client, "a")
        rewrite_and_wait(server)
        write_sample_data(server.client, "b")
        server.kill()
    manifest = tmp_path / "appendonlydir" / "appendonly.aof.manifest"
    said = subprocess.run([program, str(manifest)], capture_output=True, text=True, check=False)
    assert said.returncode == 0 and "All AOF files and manifest are valid" in said.stdout, said.stdout
