"""Whole nodes and clusters that emulate a version: clients, the tools, and the traffic between nodes keep working."""

from pathlib import Path

import pytest
import redis

from hashslot import Cluster
from hashslot.cluster.slots import key_slot
from hashslot.health.observed import get_server_name
from hashslot.node.native.choice import NATIVE
from tests.support import admin_tool
from tests.support.processes.polling import until
from tests.support.processes.servers import start
from tests.support.processes.up import UpProcess

pytestmark = pytest.mark.real

LIBRARY = "#!lua name=library\nredis.register_function('one', function() return 1 end)"


@pytest.mark.parametrize(
    ("server", "version"),
    [*(("redis", each) for each in ("6.2", "7.0", "7.2", "7.4", "8")), ("valkey", "8.0"), ("valkey", "9.1")],
)
def test_redis_cluster_works_while_slots_are_rebalanced(server: str, version: str) -> None:
    with UpProcess(f"--{server}-version", version, nodes=3) as up:
        keys = [f"key{number}" for number in range(3000) if key_slot(b"key%d" % number) % 5461 < 100]
        with redis.RedisCluster("127.0.0.1", up.port) as client:
            for key in keys:
                client.xadd(key, {"a": 1})
                client.xgroup_create(key, "group", "0")
            assert client.object("encoding", keys[0]) == b"stream" and client.memory_usage(keys[0]) > 0
            assert client.eval("return redis.call('XLEN', KEYS[1])", 1, keys[0]) == 1
            address = f"127.0.0.1:{up.port}"
            admin_tool.run("rebalance", address, "--weight", f"{address}=0.97", "--threshold", "0", "--yes")
            admin_tool.run("check", address)
            assert up.connect().execute_command("CLUSTER NODES")[address]["slots"] != [["0", "5460"]]
            assert all(client.xinfo_groups(key)[0]["name"] == b"group" for key in keys)
            assert all(client.xreadgroup("group", "consumer", {key: ">"}) for key in keys)


def test_failover_and_atomic_migration_work_under_the_oldest_version() -> None:
    with UpProcess("--redis-version", "6.2") as up, redis.RedisCluster("127.0.0.1", up.port) as client:
        client.xadd("stream", {"a": 1})
        client.xgroup_create("stream", "group", "0")
        client.xreadgroup("group", "consumer", {"stream": ">"})
        slot, source = key_slot(b"stream"), client.get_node_from_key("stream")
        other_slot = (slot + 8192) % 16384
        nodes = client.nodes_manager
        until(
            lambda: nodes.initialize() or len(nodes.slots_cache[other_slot]) == 2, "the replica's offset has been gossiped"
        )
        target, replica = (up.connect(node.port) for node in nodes.slots_cache[other_slot])
        target_id = target.execute_command("CLUSTER", "MYID")
        source.redis_connection.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target_id)
        until(lambda: replica.dbsize() == 1 and not source.redis_connection.dbsize(), "the slot has moved")
        replica.execute_command("CLUSTER", "FAILOVER")
        until(lambda: replica.info("replication")["role"] == "master", "the replica is promoted")
        assert client.xpending("stream", "group")["pending"] == 1


def test_a_replica_and_its_aof_take_everything_from_a_newer_primary(tmp_path: Path) -> None:
    options = ("--redis-version", "6.2", "--appendonly", "yes", "--appendfsync", "always")
    with start("hashslot", tmp_path) as primary, start("hashslot", tmp_path, *options) as replica:
        replica.client.replicaof("127.0.0.1", primary.port)
        replica.until_in_sync()
        replica.until(lambda: not replica.info("persistence")["aof_rewrite_in_progress"], "the AOF is rewritten")
        primary.execute("FUNCTION", "LOAD", LIBRARY)
        requests = (
            "HSETEX h EX 99 FIELDS 1 f v",
            "JSON.SET j $ 1",
            "XADD s KEEPREF 1-* a b",
            "XGROUP CREATE s g 0 ENTRIESREAD 0",
        )
        for request in (
            *requests,
            "XREADGROUP GROUP g c STREAMS s >",
            "SET a 1 NX GET",
            "BITOP DIFF b a c",
            "EXPIRE a 99 NX",
        ):
            primary.execute(*request.split())
        replica.until_caught_up(primary)
        replica.kill(15)
        with start("hashslot", replica.directory, *options, in_place=True) as restarted:
            assert sorted(restarted.client.keys()) == [b"a", b"b", b"h", b"j", b"s"]
            assert restarted.client.xpending("s", "g")["pending"] == 1 and restarted.client.ttl("a") > 0
            assert restarted.info("memory")["number_of_functions"] == 1


@pytest.mark.skipif(not NATIVE, reason="needs the native engine")
def test_emulated_requests_stay_on_the_fast_path_and_are_still_checked(tmp_path: Path) -> None:
    with start("hashslot", tmp_path, "--redis-version", "6.2") as server:
        for request in (
            "SET k v EX 9",
            "GET k",
            "EXPIRE k 9",
            "XADD s * a b",
            "XREAD STREAMS s 0",
            "ZADD z 1 a",
            "ZRANK z a",
        ):
            server.execute(*request.split())
        server.execute("SET", "k", "v", "GET")
        server.execute("MOVE", "z", 1)
        in_python = server.info("slowpath")
        assert not [name for name in in_python if name.endswith(("_set", "_get", "_expire", "_xadd", "_xread", "_zrank"))]
        assert "slowpath_move" in in_python
        with pytest.raises(redis.ResponseError, match="syntax error"):
            server.execute("SET", "k", "v", "NX", "GET")


def test_test_cluster_emulates_valkey_and_is_still_recognized_by_the_tools() -> None:
    with Cluster(nodes=3, valkey_version="8.1") as cluster, redis.Redis(cluster.host, cluster.port) as client:
        info = client.info("server")
        assert (info["server_name"], info["valkey_version"], get_server_name(info)) == ("valkey", "8.1.0", "hashslot")
        assert client.execute_command("SET", "bar", 1, "IFEQ", 0) is None
        with pytest.raises(redis.ResponseError, match="unknown command"):
            client.httl("bar", "field")
        client.set("bar", 1)
        cluster.reset()
        assert not client.exists("bar")
