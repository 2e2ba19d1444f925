"""DEBUG LOADAOF, and the other DEBUG subcommands for files."""

import time
from functools import partial
from itertools import count
from pathlib import Path

import pytest

from hashslot.node.protocol.resp import encode_request
from hashslot.node.runtime.configuration import read_config
from hashslot.node.settings.config import SETTINGS
from tests.support.fakes.aof_nodes import dataset, rewrite, start
from tests.support.harness import Harness
from tests.support.simulated.world import follow

LIBRARY = "#!lua name={0}\nredis.register_function('{0}', function() return 1 end)"
DEBUG = {"enable-debug-command": "yes"}
LOAD_FAILED = "ERR Error trying to load the AOF files, check server logs."


def test_loadaof_replaces_the_data_and_propagates_nothing(tmp_path: Path) -> None:
    server = start(tmp_path, save="3600 1", **DEBUG)
    follow(replica := server.world.node(7001), 7000)
    server.run("FUNCTION", "LOAD", LIBRARY.format("old"))
    server.run("INCR", "n")
    rewrite(server)
    server.run("FUNCTION", "LOAD", LIBRARY.format("new"))
    for line in [
        "FLUSHALL",
        "SELECT 2",
        "MULTI",
        "INCR n",
        "RPUSH l a",
        "EXEC",
        "HSET h f v",
        "HPEXPIRE h 90000 FIELDS 1 f",
        "SAVE",
    ]:
        server.run(*line.split())
    server.world.settle()
    expected, offset, snapshot = dataset(server), server.node.replication.offset, (tmp_path / "dump.rdb").read_bytes()
    server.run("DEBUG", "POPULATE", 3)
    assert server.run("DEBUG", "LOADAOF") == "OK"
    assert dataset(server) == expected and server.node.replication.offset == offset
    assert (tmp_path / "dump.rdb").read_bytes() == snapshot
    assert server.run("FCALL", "old", 0) == server.run("FCALL", "new", 0) == 1
    assert server.run("INCR", "n") == 2
    server.world.settle()
    assert dataset(start(tmp_path)) == dataset(replica) == dataset(server)


def test_loadaof_does_not_show_the_history_to_blocked_clients_or_subscribers(tmp_path: Path) -> None:
    server = start(tmp_path, **DEBUG)
    for line in ["RPUSH l a", "PUBLISH c old", "MULTI", "SET a 1", "SET b 1", "EXEC", "LPOP l"]:
        server.run(*line.split())
    received: list[bytes] = []
    subscriber = server.node.new_client()
    subscriber.send = received.append
    server.run("SUBSCRIBE", "c", client=subscriber)
    waiting = server.run("BLPOP", "l", 0, client=server.node.new_client())
    assert server.run("DEBUG", "LOADAOF") == "OK"
    assert not waiting.ready and b"old" not in b"".join(received)
    server.run("RPUSH", "l", "b")
    assert waiting.ready


def test_loadaof_keeps_the_data_if_there_is_no_complete_aof(tmp_path: Path) -> None:
    server = start(tmp_path, appendonly="no", **DEBUG)
    server.run("SET", "k", 1)
    assert server.error("DEBUG", "LOADAOF") == LOAD_FAILED
    server.run("CONFIG", "SET", "appendonly", "yes")
    assert server.error("DEBUG", "LOADAOF") == LOAD_FAILED
    server.world.until(lambda: server.node.aof.current_rewrite is None)
    server.run("MULTI")
    server.run("DEBUG", "LOADAOF")
    assert "not allowed in a transaction" in server.run("EXEC")[0].text
    assert server.run("DEBUG", "LOADAOF") == "OK" and server.run("GET", "k") == b"1"


def test_aof_flush_sleep_delays_each_write(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    server, slept = start(tmp_path, **DEBUG), []
    monkeypatch.setattr(time, "sleep", slept.append)
    for microseconds in (250_000, 0):
        assert server.run("DEBUG", "AOF-FLUSH-SLEEP", microseconds) == "OK"
        server.run("SET", "k", 1)
    assert slept == [0.25]


def test_checksum_validation_can_be_skipped(tmp_path: Path) -> None:
    redis = Harness(settings={"dir": str(tmp_path), **DEBUG})
    redis.run("SET", "k", "v")
    redis.run("SAVE")
    payload, path = redis.run("DUMP", "k")[:-8] + b"checksum", tmp_path / "dump.rdb"
    path.write_bytes(path.read_bytes()[:-8] + b"checksum")
    assert redis.run("DEBUG", "SET-SKIP-CHECKSUM-VALIDATION", 1) == "OK"
    assert redis.run("DEBUG", "RELOAD", "NOSAVE") == redis.run("RESTORE", "l", 0, payload) == "OK"
    assert redis.run("MGET", "k", "l") == [b"v", b"v"]
    redis.run("DEBUG", "SET-SKIP-CHECKSUM-VALIDATION", 0)
    assert "checksum are wrong" in redis.error("RESTORE", "m", 0, payload)
    assert "Error trying to load" in redis.error("DEBUG", "RELOAD", "NOSAVE")


def test_forced_config_rewrite_lists_the_defaults_and_loads_again(tmp_path: Path) -> None:
    redis = Harness(settings={"dir": str(tmp_path), **DEBUG})
    assert redis.error("DEBUG", "CONFIG-REWRITE-FORCE-ALL") == "ERR The server is running without a config file"
    redis.node.config.file = str(tmp_path / "node.conf")
    assert redis.run("DEBUG", "CONFIG-REWRITE-FORCE-ALL") == "OK"
    assert "\nmaxclients 10000\n" in (tmp_path / "node.conf").read_text()
    loaded = read_config([redis.node.config.file])
    assert [setting.name for setting in SETTINGS if loaded.get(setting.name) != redis.node.config.get(setting.name)] == []


def test_loadaof_runs_a_slow_script_to_its_end(tmp_path: Path) -> None:
    server = start(tmp_path, busy_reply_threshold="1", **DEBUG)
    script = b"for i = 1, 1e6 do end redis.call('SET', 'k', 1)"
    directory = server.node.aof.directory
    with directory.file_path(directory.manifest.increments[-1]).open("ab") as file:
        file.write(encode_request([b"EVAL", script, b"0"]) + encode_request([b"INCR", b"k"]))
    server.io.ticks_ns = partial(next, count(step=10**9))
    assert server.run("DEBUG", "LOADAOF") == "OK" and server.run("GET", "k") == b"2"
