"""What a server has after a restart, with the same expectations for hashslot and Redis."""

from pathlib import Path

import pytest
import redis

from tests.support.processes.servers import start

pytestmark = pytest.mark.real

AOF = ("--appendonly", "yes")
RENAMES = [
    word
    for pair in ("FLUSHDB WIPE", "FLUSHALL ERASE", "DEL DROP", "SET PUT", "LPUSH spare", "RPUSH LPUSH", "spare RPUSH")
    for word in ("--rename-command", *pair.split())
]
"""LPUSH and RPUSH are swapped."""
TAIL = b"*3\r\n$3\r\nSET\r\n$x\r\nb\r\n$1\r\n1\r\n*3\r\n$3\r\nSET\r\n$1\r\nc\r\n$1\r\n1\r\n"


@pytest.mark.parametrize(("writer", "reader"), [("hashslot", "hashslot"), ("hashslot", "redis8"), ("redis8", "hashslot")])
def test_set_repl_chooses_what_is_in_the_aof(writer: str, reader: str, tmp_path: Path) -> None:
    script = """
        redis.call('set', 'all', 1)
        redis.set_repl(redis.REPL_AOF) redis.call('set', 'a', 1)
        redis.set_repl(redis.REPL_REPLICA) redis.call('set', 'r', 1)
    """
    with start(writer, tmp_path, *AOF, in_place=True) as server:
        if writer != "hashslot":  # With everysec, Redis postpones writes during a slow fsync, and the kill loses them.
            server.client.config_set("appendfsync", "always")
        server.client.eval(script, 0)
        server.client.set("after", 1)
        server.kill()
    with start(reader, tmp_path, *AOF, in_place=True) as server:
        assert server.client.mget("all", "a", "r", "after") == [b"1", b"1", None, b"1"]


@pytest.mark.parametrize("writer", ["hashslot", "redis8"])
def test_renamed_commands_reach_the_aof_and_a_replica(writer: str, tmp_path: Path) -> None:
    expected = {b"b", b"l"}
    with (
        start(writer, tmp_path, *AOF, *RENAMES, "--repl-diskless-sync-delay", "0", in_place=True) as server,
        start("hashslot", tmp_path, *RENAMES, "--replicaof", f"127.0.0.1 {server.port}") as replica,
    ):
        replica.until_in_sync()
        for line in "PUT a 1", "ERASE", "PUT a 2", "WIPE", "PUT b 1", "PUT c 1", "DROP c", "LPUSH l x y":
            server.client.execute_command(*line.split())
        replica.until_caught_up(server)
        assert set(replica.client.keys()) == expected
        server.kill()
    with start("hashslot", tmp_path, *AOF, *RENAMES, in_place=True) as server:
        assert set(server.client.keys()) == expected and server.client.lrange("l", 0, -1) == [b"x", b"y"]
    if writer != "hashslot":
        with pytest.raises(AssertionError, match=r"'PUT' is unknown.*add the same lines"):
            start("hashslot", tmp_path, *AOF, in_place=True)


@pytest.mark.parametrize("kind", ["hashslot", "redis8"])
def test_flushall_survives_an_immediate_crash(kind: str, tmp_path: Path) -> None:
    with start(kind, tmp_path, "--save", "3600 1", in_place=True) as server:
        server.client.set("a", 1)
        server.client.save()
        server.client.flushall()
        server.kill()
    with start(kind, tmp_path, in_place=True) as server:
        assert server.client.dbsize() == 0


@pytest.mark.parametrize("kind", ["hashslot", "redis8"])
def test_corrupt_tail_is_cut_off_if_it_is_below_the_limit(kind: str, tmp_path: Path) -> None:
    with start(kind, tmp_path, *AOF, in_place=True) as server:
        server.client.set("a", 1)
    (path,) = tmp_path.glob("appendonlydir/*.incr.aof")
    valid = path.read_bytes()
    path.write_bytes(valid + TAIL)
    with pytest.raises(AssertionError, match="aof-load-corrupt-tail-max-size"):
        start(kind, tmp_path, *AOF, "--aof-load-corrupt-tail-max-size", str(len(TAIL)), in_place=True)
    assert path.read_bytes() == valid + TAIL
    with start(kind, tmp_path, *AOF, "--aof-load-corrupt-tail-max-size", str(len(TAIL) + 1), in_place=True) as server:
        assert server.client.keys() == [b"a"]
        server.client.set("d", 1)
    with start(kind, tmp_path, *AOF, in_place=True) as server:
        assert set(server.client.keys()) == {b"a", b"d"}
    if kind == "hashslot":
        assert path.with_name(f"{path.name}.from-{len(valid)}").read_bytes() == TAIL


@pytest.mark.parametrize("kind", ["hashslot", "redis8"])
def test_debug_loadaof_drops_what_the_aof_lacks(kind: str, tmp_path: Path) -> None:
    with start(kind, tmp_path, "--enable-debug-command", "yes") as server:
        run = server.client.execute_command
        with pytest.raises(redis.ResponseError, match="Error trying to load the AOF files"):
            run("DEBUG", "LOADAOF")
        server.client.config_set("appendonly", "yes")
        server.until(lambda: not server.info("persistence")["aof_rewrite_in_progress"], "rewritten")
        run("INCR", "n")
        run("DEBUG", "POPULATE", 3)
        assert run("DEBUG", "LOADAOF") == b"OK"
        assert run("INCR", "n") == 2 and server.client.keys() == [b"n"]


@pytest.mark.parametrize(("kind", "loads"), [("redis", False), ("redis8", True), ("valkey", True)])
def test_dump_rdb_needs_redis_7_2_or_valkey(kind: str, loads: bool, tmp_path: Path) -> None:
    with start("hashslot", tmp_path, in_place=True) as server:
        server.client.set("k", "v")
        server.client.save()
    if loads:
        with start(kind, tmp_path, in_place=True) as server:
            assert server.client.get("k") == b"v"
    else:
        with pytest.raises(AssertionError, match="RDB format version 11"):
            start(kind, tmp_path, in_place=True)
