"""Server commands in process."""

import re
from pathlib import Path

import pytest

from hashslot.node.commands.server.info_sections import format_human_size
from hashslot.node.protocol.resp import NO_REPLY
from hashslot.node.state.client import SlowPathFlags
from tests.support.harness import START_MS, Harness


@pytest.fixture
def redis() -> Harness:
    return Harness()


def get_info_fields(redis: Harness, *sections: str) -> dict[str, str]:
    text = redis.run("INFO", *sections).text.decode()
    return dict(line.split(":", 1) for line in text.splitlines() if line and not line.startswith("#"))


def test_flushing_one_database_and_all(redis: Harness) -> None:
    for number in range(3):
        redis.run("SELECT", number)
        redis.run("SET", "k", "v", "EX", 10)
    redis.run("FLUSHDB")
    assert redis.run("DBSIZE") == 0 and not redis.node.databases[2].expires
    redis.run("SELECT", 0)
    assert redis.run("DBSIZE") == 1
    redis.run("FLUSHALL")
    assert [len(database) for database in redis.node.databases[:3]] == [0, 0, 0]


def test_flush_frees_the_old_keys_lazily() -> None:
    redis = Harness()
    redis.run("MSET", "a", 1, "b", 2)
    redis.run("FLUSHALL")
    redis.run("SET", "a", 1)
    redis.run("FLUSHALL", "SYNC")
    redis.run("FLUSHDB", "ASYNC")
    assert [asked[1] for asked in redis.io.calls if asked[0] == "free_later"] == [2, 1]


def test_flush_of_an_empty_database_is_propagated(redis: Harness) -> None:
    stream: list[list[bytes]] = []
    redis.node.replication.is_feeding = True
    redis.node.replication.feed = lambda database, args: stream.append(list(args))  # type: ignore[method-assign]
    redis.run("FLUSHALL")
    redis.run("FLUSHDB", "ASYNC")
    assert stream == [[b"FLUSHALL"], [b"FLUSHDB", b"ASYNC"]]


def test_swapdb_swaps_keys_and_expiry_times(redis: Harness) -> None:
    redis.run("SET", "k", "zero", "PX", 10)
    redis.run("SWAPDB", 0, 1)
    assert redis.run("GET", "k") is None
    redis.run("SELECT", 1)
    assert redis.run("GET", "k") == b"zero" and redis.run("PTTL", "k") == 10
    redis.advance(10)
    assert redis.run("GET", "k") is None


def test_time_and_lastsave_use_the_nodes_clock(redis: Harness) -> None:
    redis.advance(1234)
    assert redis.run("TIME") == [b"%d" % (START_MS // 1000 + 1), b"234000"]
    assert redis.run("LASTSAVE") == START_MS // 1000


def test_info_reports_counters(redis: Harness) -> None:
    redis.run("CONFIG", "RESETSTAT")
    redis.run("SET", "a", 1, "PX", 500)
    redis.run("SET", "b", 1)
    redis.run("GET", "a")
    redis.run("GET", "none")
    redis.node.run(redis.client, [b"INCR", b"a", b"x"])
    redis.wire("HSET", "b", "f", "v")
    redis.advance(61_000)
    redis.run("GET", "a")
    propagated = get_info_fields(redis, "everything")
    assert propagated["keyspace_hits"] == "1" and propagated["keyspace_misses"] == "2" and propagated["expired_keys"] == "1"
    assert propagated["db0"] == "keys=1,expires=0,avg_ttl=0,subexpiry=0"
    assert propagated["uptime_in_seconds"] == "61" and propagated["redis_mode"] == "standalone"
    assert propagated["errorstat_WRONGTYPE"] == "count=1" and propagated["errorstat_ERR"] == "count=1"
    assert re.fullmatch(r"calls=3,usec=\d+,usec_per_call=[\d.]+,rejected_calls=0,failed_calls=0", propagated["cmdstat_get"])
    assert propagated["cmdstat_incr"].endswith("rejected_calls=1,failed_calls=0")
    assert propagated["cmdstat_hset"].endswith("rejected_calls=0,failed_calls=1")
    assert 0 < int(propagated["used_memory"]) < int(propagated["used_memory_rss"]) <= int(propagated["total_system_memory"])


def test_info_average_ttl(redis: Harness) -> None:
    redis.run("SET", "a", 1, "PX", 1000)
    redis.run("SET", "b", 1, "PX", 3000)
    assert get_info_fields(redis, "keyspace") == {"db0": "keys=2,expires=2,avg_ttl=2000,subexpiry=0"}
    redis.run("HSETEX", "hash", "EX", 100, "FIELDS", 1, "f", "v")
    assert get_info_fields(redis, "keyspace")["db0"].endswith(",subexpiry=1")


def test_info_takes_sections_in_any_case_and_number(redis: Harness) -> None:
    assert get_info_fields(redis, "nosuch") == {}
    assert get_info_fields(redis, "CLUSTER", "keyspace") == {"cluster_enabled": "0"}
    assert "cmdstat_info" not in get_info_fields(redis) and "cmdstat_info" in get_info_fields(redis, "all")


@pytest.mark.parametrize(("size", "shown"), [(0, "0B"), (1023, "1023B"), (1024, "1.00K"), (1572864, "1.50M")])
def test_sizes_are_formatted_for_humans(size: int, shown: str) -> None:
    assert format_human_size(size) == shown


def test_monitor_shows_requests_quoted_and_no_passwords(redis: Harness) -> None:
    watcher = redis.connect()
    seen: list[bytes] = []
    watcher.send = seen.append
    redis.client.address = "127.0.0.1:5000"
    assert redis.node.executor.execute(watcher, [b"MONITOR"]) == "OK"
    redis.advance(7)
    redis.run("SET", b'k"\\\n\r\t\a\b', b"\x00\xff ~")
    redis.run("AUTH", "default", "secret")
    redis.run("HELLO", 2, "AUTH", "default", "secret", "SETNAME", "x")
    redis.run("CONFIG", "GET", "port")
    head = b"+%d.007000 [0 127.0.0.1:5000] " % (START_MS // 1000)
    assert seen == [
        head + rb'"SET" "k\"\\\n\r\t\a\b" "\x00\xff ~"' + b"\r\n",
        head + b'"AUTH" "(redacted)" "(redacted)"\r\n',
        head + b'"HELLO" "2" "AUTH" "(redacted)" "(redacted)" "SETNAME" "x"\r\n',
    ]
    redis.node.remove_client(watcher)
    assert not redis.node.flags.mask & SlowPathFlags.MONITORED


@pytest.mark.parametrize(
    ("words", "points", "saved"),
    [
        ((), "", False),
        ((), "3600 1", True),
        (("NOSAVE",), "3600 1", False),
        (("SAVE", "NOW", "FORCE"), "", True),
    ],
)
def test_shutdown_at_once_when_no_replica_lags(words: tuple[str, ...], points: str, saved: bool, tmp_path: Path) -> None:
    redis = Harness()
    redis.node.config.load("save", points.split() or [""])
    redis.node.config.load("dir", [str(tmp_path)])
    assert redis.run("SHUTDOWN", *words) is NO_REPLY
    assert redis.io.calls == [("shut_down", False)]
    assert (tmp_path / "dump.rdb").exists() is saved


def test_shutdown_is_cancelled_if_the_save_fails(tmp_path: Path) -> None:
    redis = Harness(settings={"save": ""})
    redis.node.config.load("dir", [str(tmp_path)])
    (tmp_path / "dump.rdb").mkdir()
    assert redis.error("SHUTDOWN", "SAVE") == "ERR Errors trying to SHUTDOWN. Check logs."
    assert redis.run("SET", "k", "v") == "OK" and redis.io.calls == []
    assert redis.run("SHUTDOWN", "SAVE", "FORCE") is NO_REPLY
    assert redis.io.calls == [("shut_down", False)]
    assert [path.name for path in tmp_path.iterdir()] == ["dump.rdb"]


def test_shutdown_safe_is_rejected_if_the_node_owns_slots() -> None:
    redis = Harness(clustered=True, settings={"save": ""})
    assert redis.error("SHUTDOWN", "SAFE", "FAILOVER") == "ERR Errors trying to SHUTDOWN. Check logs."
    assert redis.io.calls == []
    assert redis.run("SHUTDOWN", "FAILOVER") is NO_REPLY  # There is no replica that could take over.
    assert redis.io.calls == [("shut_down", False)]
    assert Harness().error("SHUTDOWN", "FAILOVER") == "ERR SHUTDOWN FAILOVER is only supported in cluster mode."
    assert Harness(clustered=True, settings={"save": ""}).run("SHUTDOWN", "SAFE", "FORCE") is NO_REPLY


def test_shutdown_waits_for_replicas_and_can_be_aborted() -> None:
    redis = Harness(settings={"shutdown-timeout": "5", "save": ""})
    redis.node.replication.offset = 100
    redis.node.reply_gate.acknowledge(7, 50)
    waiting = redis.run("SHUTDOWN")
    assert not waiting.ready and redis.io.calls == [("call_later", 0)]
    assert redis.run("SHUTDOWN", "ABORT") == "OK"
    assert waiting.value.text == "ERR Errors trying to SHUTDOWN. Check logs."
    assert redis.error("SHUTDOWN", "ABORT") == "ERR No shutdown in progress."
    redis.io.calls.clear()
    redis.run("SHUTDOWN")
    redis.node.reply_gate.acknowledge(7, 100)
    redis.io.timers.pop()()
    assert redis.io.calls == [("shut_down", False)]
    redis = Harness(settings={"shutdown-timeout": "5", "save": ""})
    redis.node.replication.offset = 100
    redis.node.reply_gate.acknowledge(7, 50)
    redis.run("SHUTDOWN")
    redis.node.shutdown.tick(redis.node.now_ms + 4999)
    redis.io.timers.pop()()
    assert redis.io.calls == [("call_later", 0)]
    redis.node.shutdown.tick(redis.node.now_ms + 5000)
    assert redis.io.calls[1:] == [("shut_down", False)]


def test_memory_usage_grows_with_the_value(redis: Harness) -> None:
    redis.run("SET", "small", "x")
    redis.run("SET", "big", "x" * 10_000)
    redis.run("HSET", "h", *(f"field{number}" for number in range(200)))
    small, big = redis.run("MEMORY", "USAGE", "small"), redis.run("MEMORY", "USAGE", "big")
    assert 20 < small < 300 and big - small > 9_000
    assert redis.run("MEMORY", "USAGE", "h", "SAMPLES", 0) > 200 * 8
    assert redis.run("MEMORY", "USAGE", "none") is None
    stats = redis.run("MEMORY", "STATS")
    assert stats[b"keys.count"] == 3 and b"db.0" in stats


def test_lolwut_is_a_picture_and_a_version(redis: Harness) -> None:
    square = redis.run("LOLWUT", "VERSION", 5, 10, 2, 2).text.decode().splitlines()
    assert square[:5] == ["⠀⡤⠤⠤⠤⡤⠤⠤⠤⡄", "⠀⡇⠀⠀⠀⡇⠀⠀⠀⡇", "⠀⡧⠤⠤⠤⡧⠤⠤⠤⡇", "⠀⡇⠀⠀⠀⡇⠀⠀⠀⡇", "⠀⠧⠤⠤⠤⠧⠤⠤⠤⠇"]
    for arguments in ((), ("VERSION", 7), ("VERSION", 5), (12, 20), ("VERSION", 5, 0, -1, 99999)):
        text = redis.run("LOLWUT", *arguments).text.decode()
        assert "Redis ver. " in text and any("\u2801" <= dot <= "\u28ff" for dot in text)


def test_memory_usage_of_a_stream_with_deliveries() -> None:
    """A delivery and its consumer refer to each other, and are counted once."""
    redis = Harness()
    redis.run("XADD", "x", "1-1", "a", "b")
    redis.run("XADD", "x", "2-1", "a", "b")
    redis.run("XGROUP", "CREATE", "x", "g", 0)
    redis.run("XREADGROUP", "GROUP", "g", "bob", "COUNT", 1, "STREAMS", "x", ">")  # Allocates the group's own table.
    before = redis.run("MEMORY", "USAGE", "x")
    redis.run("XREADGROUP", "GROUP", "g", "ann", "STREAMS", "x", ">")
    after = redis.run("MEMORY", "USAGE", "x")
    assert isinstance(before, int) and isinstance(after, int) and before < after < before + 2000


def test_save_and_bgsave_succeed_right_after_a_flush(tmp_path: Path) -> None:
    redis = Harness(settings={"dir": str(tmp_path)})
    redis.run("CONFIG", "SET", "save", "3600 1")
    redis.run("SET", "k", 1)
    redis.run("FLUSHALL")
    assert redis.run("SAVE") == "OK"
    redis.run("FLUSHALL")
    assert redis.run("BGSAVE") == "Background saving started"
    assert redis.error("SAVE") == redis.error("BGSAVE") == "ERR Background save already in progress"
