"""The server combinations that no other test covers.

These are failovers with redis-server, slot migration between shards whose replicas are other servers, and hash field
expiry over every path between nodes.

For the rest, see `test_mixed_cluster` (MEET, REPLICATE, manual slot moves), `test_failover` and
`test_rolling_replacement` (failovers with Valkey), `test_migration`, `test_pubsub_bus`, and the tests of redis-cli and
`hashslot cluster` in `tests/hashslot/admin`. redis-server 7.0 cannot replicate valkey-server 9, whose RDB version it
does not read.
"""

import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from redis.cluster import RedisCluster

from tests.support.admin_tool import run
from tests.support.processes.cluster import ProcessCluster, key_in_shard
from tests.support.processes.migrating_keys import fill, find_migrating_keys, group_by_slot
from tests.support.processes.polling import until
from tests.support.processes.servers import ServerProcess, start
from tests.system.interop.failover_checks import check_failover, check_manual_failover, count_missing
from tests.system.interop.failover_checks import fill as fill_shard
from tests.system.interop.three_primaries import TAG, ThreePrimaries

pytestmark = pytest.mark.real

REDIS_0, OURS_1, VALKEY_2, OURS_OF_0, REDIS_OF_1, OURS_OF_2 = range(6)


@pytest.fixture(scope="module")
def shards(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    with ProcessCluster(
        tmp_path_factory.mktemp("matrix"),
        ["redis", "hashslot", "valkey", "hashslot", "redis", "hashslot"],
        timeout_ms=1000,
    ) as cluster:
        yield cluster


# Failing over ---------------------------------------------------------------------------------------------------------


def test_automatic_failover_from_redis_to_hashslot_and_back(shards: ProcessCluster) -> None:
    """The votes of both hashslot and Valkey are needed."""
    check_failover(shards, REDIS_0, OURS_OF_0, 0)
    granted = f"Failover auth granted to {shards.ids[OURS_OF_0]}"
    assert all(granted in shards.nodes[voter].log_text() for voter in (OURS_1, VALKEY_2))
    check_failover(shards, OURS_OF_0, REDIS_0, 0)
    granted = f"Failover auth granted to {shards.ids[REDIS_0]}"
    assert all(granted in shards.nodes[voter].log_text() for voter in (OURS_1, VALKEY_2))


@pytest.mark.parametrize("how", [(), ("FORCE",), ("TAKEOVER",)], ids=["agreed", "force", "takeover"])
def test_manual_failover_from_valkey_to_hashslot_and_back(shards: ProcessCluster, how: tuple[str, ...]) -> None:
    check_manual_failover(shards, OURS_OF_2, 2, *how)
    check_manual_failover(shards, VALKEY_2, 2, *how)


def test_valkey_takes_over_from_a_redis_server_by_our_votes(tmp_path: Path) -> None:
    """There is no way back: redis-server 7.0 cannot read Valkey's RDB, and stays a replica with its link down."""
    with ProcessCluster(tmp_path, ["redis", "hashslot", "hashslot", "valkey"], timeout_ms=1000) as cluster:
        keys = fill_shard(cluster, 0, 0)
        cluster.nodes[0].kill(signal.SIGKILL)
        cluster.until_writable(3, key_in_shard(0, 1))
        granted = f"Failover auth granted to {cluster.ids[3]}"
        assert all(granted in cluster.nodes[voter].log_text() for voter in (1, 2))
        assert count_missing(cluster, 3, keys[2:]) == 0


# Slot migration with replicas of other servers on both sides ----------------------------------------------------------


def owned_by(cluster: Any, at: int, key: bytes) -> bool:
    """Assert that the client, after refreshing its slot map, finds the owner of `key` on port `at`."""
    cluster.nodes_manager.initialize()
    node = cluster.get_node_from_key(key)
    assert node is not None and node.port == at, f"{node} has it"
    return True


def test_slots_move_atomically_between_shards_with_replicas_of_other_kinds(shards: ProcessCluster) -> None:
    """The slots move from hashslot (with a Redis 7.0 replica) to Valkey (with a hashslot replica), and back."""
    ours, valkey = shards.nodes[OURS_1], shards.nodes[VALKEY_2]
    key = key_in_shard(1)
    slot = int(ours.client.execute_command("CLUSTER", "KEYSLOT", key))
    names = [b"%b:%d" % (key, number) for number in range(300)]
    client: Any = RedisCluster(host="127.0.0.1", port=ours.port)
    with client as cluster:
        for name in names:
            cluster.set(name, name, ex=1000)
        cluster.hset(key + b"hash", mapping={"f": "v", "g": "w"})
        ours.client.execute_command("HPEXPIRE", key + b"hash", 10**7, "FIELDS", 1, "f")
        deadlines = ours.client.execute_command("HPEXPIRETIME", key + b"hash", "FIELDS", 2, "f", "g")
        for source, target, followers in ((ours, valkey, (OURS_OF_2,)), (valkey, ours, (REDIS_OF_1,))):
            gone = (REDIS_OF_1,) if source is ours else (OURS_OF_2,)
            words = ("SLOTSRANGE", slot, slot, "NODE", target.execute("CLUSTER", "MYID"))
            assert source.client.execute_command("CLUSTER", "MIGRATESLOTS", *words) == b"OK"
            until(lambda target=target: owned_by(cluster, target.port, key), "moved")  # type: ignore[misc]
            assert [cluster.get(name) for name in names] == names
            assert target.client.execute_command("HPEXPIRETIME", key + b"hash", "FIELDS", 2, "f", "g") == deadlines
            all_of_it = target.client.execute_command("CLUSTER", "COUNTKEYSINSLOT", slot)
            assert all_of_it > 300
            for at, count in (*((one, all_of_it) for one in followers), *((one, 0) for one in gone)):
                asked = shards.nodes[at].client
                there = lambda asked=asked: asked.execute_command("CLUSTER", "COUNTKEYSINSLOT", slot)  # noqa: E731
                kind = shards.nodes[at].kind
                until(lambda there=there, count=count: there() == count, f"{count} in {kind}")  # type: ignore[misc]
        assert cluster.delete(*names, key + b"hash") == 301
    shards.until_healthy(30)


def test_replica_that_joins_valkey_during_an_import_hides_the_imported_keys(tmp_path: Path) -> None:
    """Valkey lists its imports in the RDB. The hashslot replica hides those keys until its primary owns them."""
    with ThreePrimaries(tmp_path, ["hashslot", "valkey", "hashslot"]) as cluster:
        source, target, third = cluster.servers
        newcomer = cluster.join("hashslot")
        slots = group_by_slot(find_migrating_keys(30_000))
        fill(source, slots)
        target.client.config_set("repl-diskless-sync-delay", 0)
        for node in cluster.servers:
            node.client.config_set("cluster-node-timeout", 15_000)
        cluster.migrate(0, 1)
        until(lambda: cluster.jobs(1) and cluster.jobs(1)[0][b"state"] == b"receiving-snapshot", "begun", interval_s=0)
        source.process.send_signal(signal.SIGSTOP)
        try:
            newcomer.client.execute_command("CLUSTER", "REPLICATE", cluster.ids[1])
            newcomer.until_in_sync()
            (job,) = cluster.jobs(3)
            assert (job[b"slot_ranges"], job[b"name"]) == (b"0-2730", cluster.jobs(1)[0][b"name"])
            assert newcomer.client.dbsize() == 0 and newcomer.client.keys("*") == []
        finally:
            source.process.send_signal(signal.SIGCONT)
        cluster.until_state(0, b"success")
        until(lambda: newcomer.client.dbsize() == 30_000, "seen")
        assert third.client.ping() and not target.client.exists(TAG + b"no")


# Hash field expiry ----------------------------------------------------------------------------------------------------


def fields(server: ServerProcess) -> Any:
    return server.client.execute_command("HPEXPIRETIME", "hash", "FIELDS", 3, "f", "g", "h")


def test_field_expiry_times_reach_all_replicas_that_support_them(tmp_path: Path) -> None:
    """Three replicas sync at once. redis-server 7.0 has no field expiry, which must not affect the others."""
    options = ("--repl-diskless-sync-delay", "0")
    with (
        start("hashslot", tmp_path, *options) as ours,
        start("valkey", tmp_path, *options) as valkey,
        start("redis", tmp_path) as old,
        start("hashslot", tmp_path) as last,
    ):
        ours.client.hset("hash", mapping={"f": "v", "g": "w", "h": "x"})
        ours.client.execute_command("HPEXPIRE", "hash", 10**7, "FIELDS", 2, "f", "g")
        for primary, replicas in ((ours, (valkey, old, last)), (valkey, (last,))):
            for one in replicas:
                one.client.replicaof("127.0.0.1", primary.port)
            for one in replicas:
                one.until(lambda one=one: one.client.hlen("hash") == 3, "synced")  # type: ignore[misc]
                one.until_in_sync()
            expected = fields(primary)
            assert min(expected[:2]) > 0 and expected[2] == -1
            assert all(fields(one) == expected for one in replicas if one is not old)
            for one in replicas:
                one.client.replicaof("NO", "ONE")
            last.client.flushall()
            valkey.client.replicaof("NO", "ONE")


def test_migrate_preserves_field_expiry_times(tmp_path: Path) -> None:
    """From Valkey to hashslot and back. For Redis 7.0, see `test_unsupported_features`."""
    with start("valkey", tmp_path) as one, start("hashslot", tmp_path) as other:
        one.client.hset("hash", mapping={"f": "v", "g": "w", "h": "x"})
        one.client.execute_command("HPEXPIRE", "hash", 10**7, "FIELDS", 2, "f", "g")
        expected = fields(one)
        for source, target in ((one, other), (other, one)):
            assert source.client.execute_command("MIGRATE", "127.0.0.1", target.port, "hash", 0, 5000) == b"OK"
            assert fields(target) == expected and not source.client.exists("hash")


def test_failover_command_works_between_valkey_and_hashslot(shards: ProcessCluster) -> None:
    """The command prints its plan, executes it, and does nothing for a node that is already a primary."""
    valkey, ours = (f"127.0.0.1:{shards.nodes[at].port}" for at in (VALKEY_2, OURS_OF_2))
    assert f"{ours} replaces {valkey}" in run("failover", valkey, ours, "--dry-run").output
    assert shards.nodes[OURS_OF_2].info()["role"] == "slave"
    for taker in (ours, valkey):
        assert f"Done: {taker} is the primary" in run("failover", valkey, taker, "--yes").output
        assert "is already a primary" in run("failover", ours, taker, "--yes").output
