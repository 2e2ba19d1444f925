"""A replay sends a log to a real cluster, counts what that rejects, and outlasts failovers and slot moves."""

import asyncio
import math
from collections.abc import Iterator
from hashlib import sha1
from pathlib import Path
from typing import Any

import pytest
from redis.cluster import RedisCluster

from hashslot import plan
from hashslot.cluster.slots import key_slot
from hashslot.plan.records import PlanError
from hashslot.plan.replaying.replay import LogReplay, ReplayStats
from tests.hashslot.plan.logs import write_log
from tests.support.processes.cluster import ProcessCluster, key_in_shard
from tests.support.processes.servers import start

pytestmark = pytest.mark.real
NEAR, OTHER_NEAR, FAR = "k2", "k3", "a"  # The first two are in different slots of the first shard.


@pytest.fixture(scope="module", params=["hashslot", "redis8", "valkey"])
def shared_cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    with ProcessCluster(tmp_path_factory.mktemp("cluster"), [request.param] * 3, formed_by="files") as cluster:
        yield cluster


@pytest.fixture
def cluster(shared_cluster: ProcessCluster) -> ProcessCluster:
    for node in shared_cluster.all:
        for command in (["FLUSHALL"], ["SCRIPT", "FLUSH"], ["FUNCTION", "FLUSH"]):
            shared_cluster.execute(node, *command)
    return shared_cluster


@pytest.fixture
def client(cluster: ProcessCluster) -> Iterator[Any]:
    with RedisCluster(*cluster.addresses[0]) as connected:
        yield connected


def replay(cluster: ProcessCluster, log: Path, **options: Any) -> ReplayStats:
    options = {"speed": math.inf, "timeout_s": 20, **options}
    return asyncio.run(LogReplay(log, [cluster.addresses[0]], **options).run())


def test_rejections_are_counted_by_kind_and_the_rest_runs(cluster: ProcessCluster, client: Any, tmp_path: Path) -> None:
    log = write_log(
        tmp_path,
        f"MSET {NEAR} 1 {FAR} 2",
        *("MULTI", f"SET {NEAR} 1", f"SET {FAR} 1", "EXEC"),
        *("MULTI", f"SET {NEAR} 1", f"SET {OTHER_NEAR} 1", "EXEC"),
        f'EVAL \'return redis.call("get", "{FAR}")\' 1 {NEAR}',
        f"[0 lua] get {FAR}",
        "[3 127.0.0.1:1] SET elsewhere 1",
        f"SORT {NEAR} BY weight:*",
        *("WATCH {t}a", "MULTI", "[0 127.0.0.1:2] SET {t}a other", "INCR {t}b", "INCR {t}b", "EXEC"),
        *("BLPOP empty 0", "LPUSH {t}b wrong-type"),
    )
    rejected: dict[int, str] = {}
    stats = replay(cluster, log, on_rejected=rejected.__setitem__)
    assert rejected == {**dict.fromkeys((2, 3, 7, 14), "cross-slot"), 11: "undeclared-keys", 13: "database"}
    assert stats.rejected == {"cross-slot": 4, "undeclared-keys": 1, "database": 1}
    assert (stats.served, stats.errors, stats.error_replies) == (8, 0, {"WRONGTYPE": 1})
    assert [client.get(key) for key in ("{t}a", "{t}b", NEAR, "elsewhere")] == [b"other", b"2", None, None]


def test_administrative_commands_are_skipped(cluster: ProcessCluster, client: Any, tmp_path: Path) -> None:
    skipped = ["FLUSHALL", "SHUTDOWN NOSAVE", "CONFIG SET maxmemory 1", "SUBSCRIBE c", "SSUBSCRIBE c", "HELLO 3", "QUIT"]
    skipped += ["MIGRATE 127.0.0.1 1 kept 0 10", "CLIENT REPLY OFF", "DEBUG SLEEP 100", "NO.SUCH command", "EXEC"]
    stats = replay(cluster, write_log(tmp_path, "SET kept 1", *skipped, "MULTI", "FLUSHDB", "INCR kept", "EXEC"))
    assert (stats.served, stats.skipped, stats.error_replies, client.get("kept")) == (5, len(skipped), {}, b"2")


def test_scripts_run_whether_or_not_the_log_has_their_source(cluster: ProcessCluster, client: Any, tmp_path: Path) -> None:
    source = "return redis.call('incrby', KEYS[1], 5)"
    library = "#!lua name=lib\nredis.register_function('add', function(keys) return redis.call('incrby', keys[1], 7) end)"
    log = write_log(
        tmp_path,
        f'SCRIPT LOAD "{source}"',
        *(f"EVALSHA {sha1(source.encode()).hexdigest()} 1 {key}" for key in (NEAR, FAR)),
        *(f'FUNCTION LOAD "{library}"', "FCALL add 1 function"),
        *(f"EVALSHA {'0' * 40} 1 unknown", "[0 lua] set unknown 1", "[0 lua] incr unknown"),
    )
    assert replay(cluster, log).error_replies == {}
    assert [client.get(key) for key in (NEAR, FAR, "function", "unknown")] == [b"5", b"5", b"7", b"2"]


def test_rdb_file_is_loaded_first_and_tags_rename_keys(cluster: ProcessCluster, client: Any, tmp_path: Path) -> None:
    with start("redis", tmp_path) as server:
        server.client.set("user:1:visits", 41, ex=1000)
        server.client.rpush("user:1:cart", "book")
        server.execute("SAVE")
    log = write_log(tmp_path, "MULTI", "INCR user:1:visits", "RPUSH user:1:cart pen", "EXEC")
    stats = replay(cluster, log, rdb=server.directory / "dump.rdb", tags=["user:{*}:*"])
    assert (stats.keys_loaded, stats.served, stats.rejected) == (2, 4, {})
    assert client.get("user:{1}:visits") == b"42" and 0 < client.ttl("user:{1}:visits") <= 1001
    assert client.lrange("user:{1}:cart", 0, -1) == [b"book", b"pen"]


def test_added_prefix_reaches_sort_patterns_and_keys_that_scripts_build(
    cluster: ProcessCluster, client: Any, tmp_path: Path
) -> None:
    script = [f"EVAL \"return redis.call('incr', ARGV[1])\" 2 '' {FAR} {FAR}", f"[0 lua] incr {FAR}"]
    log = write_log(tmp_path, *script, f"RPUSH ids {FAR}", "SORT ids ALPHA GET * STORE sorted")
    stats = replay(cluster, log, tags=["+{app}*"])
    assert (stats.rejected, stats.error_replies, client.lrange("{app}sorted", 0, -1)) == ({}, {}, [b"1"])


@pytest.mark.parametrize("shared_cluster", ["hashslot"], indirect=True)
def test_queries_in_transactions_are_rejected_as_planned(cluster: ProcessCluster, tmp_path: Path) -> None:
    cluster.execute(0, "FT.CREATE", "i", "SCHEMA", "t", "TEXT", "g", "TAG")
    queries = ["FT.SEARCH i x", "FT.AGGREGATE i x", "FT.INFO i", "FT.TAGVALS i g", "TS.MGET FILTER a=b", "TS.QUERYINDEX a=b"]
    log = write_log(tmp_path, *(request for query in queries for request in ("MULTI", query, "EXEC")))
    assert replay(cluster, log).rejected == {"cross-shard-query": len(queries)}
    assert [problem.kind for problem in plan.run(log, shards=1).problems] == ["cross-shard-query"] * len(queries)


def test_sets_and_streams_of_an_rdb_file_are_loaded_into_redis_7_0(tmp_path: Path) -> None:
    with start("valkey", tmp_path) as server:
        server.client.sadd("set", "member")
        server.client.xadd("stream", {"field": "value"})
        server.execute("SAVE")
    with ProcessCluster(tmp_path, ["redis"] * 3, formed_by="files") as cluster:
        stats = replay(cluster, write_log(tmp_path, "SCARD set"), rdb=server.directory / "dump.rdb")
    assert (stats.keys_loaded, stats.error_replies) == (2, {})


def test_key_list_is_sent_as_reads(cluster: ProcessCluster, tmp_path: Path) -> None:
    (tmp_path / "keys.csv").write_text(f"key,count\n{NEAR},900\n{FAR},100\n")
    stats = replay(cluster, tmp_path / "keys.csv")
    assert stats.served == 1000 and 850 < stats.by_node[cluster.addresses[0]] < 950


def test_trace_is_sent_in_order_with_its_operations_and_sizes(cluster: ProcessCluster, tmp_path: Path) -> None:
    rows = ["op,key,size,op_count", f"set,{FAR},5,1", f"set,{NEAR},70,1", f"get,{NEAR},70,3", f"delete,{FAR},0,1"]
    (tmp_path / "trace.csv").write_text("\n".join(rows))
    assert replay(cluster, tmp_path / "trace.csv").served == 6
    assert cluster.execute(0, "STRLEN", NEAR) == 70 and cluster.execute(2, "EXISTS", FAR) == 0


def test_replay_follows_a_slot_move_and_outlasts_a_failover(tmp_path: Path) -> None:
    moving, failing = key_in_shard(0).decode(), key_in_shard(1).decode()
    log = write_log(tmp_path, "MULTI", f"INCR {moving}", "EXEC", f"INCR {failing}", gap_s=0.005)

    async def run(cluster: ProcessCluster) -> None:
        replayed = LogReplay(log, [cluster.addresses[0]], repeat=True, timeout_s=0.3)
        task, stats, slot = asyncio.create_task(replayed.run()), replayed.stats, key_slot(moving.encode())
        cluster.execute(2, "CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.ids[0])
        cluster.execute(0, "CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.ids[2])
        while not (stats.ask and stats.by_node[cluster.addresses[2]]):
            await asyncio.sleep(0.01)
        cluster.kill(1)
        while not stats.by_node[cluster.addresses[4]]:
            await asyncio.sleep(0.01)
        replayed.repeat = False
        await task
        assert stats.errors and not stats.rejected and stats.served + stats.errors == 4 * stats.passes
        assert len(replayed.take_latencies()) == 2 * stats.passes

    with ProcessCluster(tmp_path, formed_by="files", timeout_ms=1000) as cluster:
        asyncio.run(run(cluster))


def test_nothing_is_sent_before_it_is_due_and_the_speed_can_change(cluster: ProcessCluster, tmp_path: Path) -> None:
    async def run() -> None:
        replayed = LogReplay(write_log(tmp_path, "GET a", "GET b", gap_s=3600), [cluster.addresses[0]], timeout_s=20)
        task = asyncio.create_task(replayed.run())
        while not replayed.stats.served:
            await asyncio.sleep(0.01)
        assert replayed.stats.served == 1
        replayed.speed = 1e6
        assert (await task).served == 2

    asyncio.run(run())


def test_file_that_cannot_be_replayed_is_refused(tmp_path: Path) -> None:
    log = write_log(tmp_path, "GET a")
    with pytest.raises(PlanError, match="not an RDB file"):
        LogReplay(log, [], rdb=log)
    with pytest.raises(PlanError, match="only a file"):
        LogReplay("127.0.0.1:1", [])
    with pytest.raises(PlanError, match="no requests"):
        LogReplay(write_log(tmp_path), [])


def test_script_with_the_flag_no_cluster_is_counted_as_rejected(cluster: ProcessCluster, tmp_path: Path) -> None:
    log = write_log(tmp_path, f"EVAL '#!lua flags=no-cluster\nreturn 1' 1 {NEAR}")
    assert replay(cluster, log).rejected == {"no-cluster": 1}


def test_flushall_in_a_script_is_skipped_too(cluster: ProcessCluster, client: Any, tmp_path: Path) -> None:
    script = 'redis.call("flushall"); redis.call("incr", KEYS[1])'
    log = write_log(tmp_path, f"SET {NEAR} 5", f"EVAL '{script}' 1 {NEAR}", "[0 lua] flushall", f"[0 lua] incr {NEAR}")
    assert replay(cluster, log).served == 2 and client.get(NEAR) == b"6"
