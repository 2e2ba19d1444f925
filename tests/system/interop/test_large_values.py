"""A large value of every type keeps its whole state wherever it is copied to."""

import signal
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest
from redis.crc import key_slot

from hashslot.node.persistence.payload import restore
from hashslot.node.types import VALUE_TYPES, is_large
from tests.support.generators.large_values import (
    FUTURE_MS,
    LARGE_VALUES,
    list_reads,
    migrate_slot,
    read_newest_job,
    send_lines,
)
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until
from tests.support.processes.servers import ServerProcess

pytestmark = pytest.mark.real

KEYS = {name: "{b}" + name.replace(" ", "-") for name in LARGE_VALUES}
SLOT = key_slot(b"b")
REPEATED_XADD = "XADD @ IDMP p1 m1 * f v"
STREAM_READS = ("XRANGE @ - +", "XPENDING @ g", "XINFO GROUPS @", "PEXPIRETIME @")


def start_cluster(directory: Path, kinds: list[str], settings: dict[str, str] | None = None) -> ProcessCluster:
    """Return a cluster of a source, a target, and replicas of the target."""
    slots, primary_keys = ((0, 8000), (8001, 16383)), [1] * (len(kinds) - 2)
    return ProcessCluster(
        directory, kinds, primaries=2, primary_keys=primary_keys, slots=slots, timeout_ms=15_000, settings=settings
    )


def create_values(server: ServerProcess, names: Iterable[str]) -> None:
    for name in names:
        value = LARGE_VALUES[name]
        send_lines(server, [*value.create(value.count), f"PEXPIREAT @ {FUTURE_MS}"], KEYS[name])


def read_states(server: ServerProcess, names: Iterable[str]) -> dict[str, Any]:
    return {name: send_lines(server, list_reads(name), KEYS[name]) for name in names}


def list_changed(server: ServerProcess, expected: dict[str, Any]) -> list[str]:
    server.until(lambda: send_lines(server, ["EXISTS @"], "{b}"), "serving the slot")
    return [name for name, state in read_states(server, expected).items() if state != expected[name]]


def test_every_type_survives_migration_full_sync_aof_rewrite_and_restart(tmp_path: Path) -> None:
    settings = {"appendonly": "yes", "cluster-replica-no-failover": "yes"}
    with start_cluster(tmp_path, ["hashslot"] * 3, settings) as cluster:
        source, target, replica = cluster.servers
        source.execute("FT.CREATE", "index", "PREFIX", 1, KEYS["hash"], "SCHEMA", "f4999", "TAG")
        create_values(source, KEYS)
        values = [restore(source.client.dump(key)) for key in KEYS.values()]
        assert {VALUE_TYPES[type(value)] for value in values} == set(VALUE_TYPES.values())
        assert all(map(is_large, values))
        original_id = send_lines(source, [REPEATED_XADD], KEYS["stream"])
        expected = read_states(source, KEYS)

        migrate_slot(source, target, SLOT)
        assert "cmdstat_restore-chunk" in target.info("commandstats")
        assert not list_changed(target, expected), "migration"
        assert not list_changed(replica, expected), "replication stream"
        found, series = send_lines(target, ["FT.SEARCH index @f4999:{v4999} NOCONTENT", "TS.QUERYINDEX unit=C"], "@")
        assert found[b"total_results"] == len(series) == 1

        cluster.kill(2)
        target = cluster.restart(1)
        assert not list_changed(target, expected), "AOF with the imported chunks"

        cluster.delete_data(2)
        replica = cluster.restart(2)
        replica.until_in_sync()
        assert target.info("stats")["sync_full"] == 1
        assert not list_changed(replica, expected), "full sync"

        target.client.bgrewriteaof()
        target.until(lambda: target.info("persistence")["aof_base_size"] > 1_000_000, "rewritten")
        cluster.until_healthy()
        target = cluster.restart(1)
        assert not list_changed(target, expected), "rewritten AOF"
        assert "cmdstat_restore-chunk" not in target.info("commandstats")
        assert send_lines(target, [REPEATED_XADD], KEYS["stream"]) == original_id


@pytest.mark.parametrize("kinds", [["hashslot", "valkey"], ["hashslot", "hashslot", "redis8"]], ids="-".join)
def test_other_servers_get_commands(tmp_path: Path, kinds: list[str]) -> None:
    names, key = ["string", "list", "set", "sorted set", "hash"], KEYS["stream"]
    with start_cluster(tmp_path, kinds) as cluster:
        source, target, other = *cluster.servers[:2], cluster.servers[-1]
        create_values(source, [*names, "stream"])
        send_lines(source, [f"XACK @ g {FUTURE_MS}-6 {FUTURE_MS}-7"], key)  # Released entries would get a consumer.
        source.execute("XADD", "{b}small", "IDMP", "p", "m", "*", "f", "v")
        expected, (*stream, info) = read_states(source, names), send_lines(source, [*STREAM_READS, "XINFO STREAM @"], key)
        full_syncs = target.info("stats")["sync_full"]
        migrate_slot(source, target, SLOT)
        assert not list_changed(other, expected)
        *its_stream, its_info, length = send_lines(other, [*STREAM_READS, "XINFO STREAM @", "XLEN {b}small"], key)
        assert its_stream == stream and length == 1
        fields = [b"max-deleted-entry-id", b"entries-added", b"recorded-first-entry-id"]
        fields += [b"idmp-duration", b"idmp-maxsize", b"iids-tracked"] if other.kind == "redis8" else []
        assert [its_info[field] for field in fields] == [info[field] for field in fields]
        assert target.info("stats")["sync_full"] == full_syncs


def suspend_in_the_middle_of_a_value(cluster: ProcessCluster) -> None:
    """Start the migration of `SLOT`, and suspend the source once the target has received a chunk."""
    source, target = cluster.servers[:2]
    target.client.config_resetstat()
    source.execute("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", cluster.ids[1])
    until(lambda: "cmdstat_restore-chunk" in target.info("commandstats"), "receiving", interval_s=0.001)
    cluster.signal(0, signal.SIGSTOP)


def test_target_may_fail_rewrite_its_aof_and_sync_a_replica_in_the_middle_of_a_value(tmp_path: Path) -> None:
    name, settings = "Bloom filter", {"appendonly": "yes", "cluster-replica-no-failover": "yes"}
    with start_cluster(tmp_path, ["hashslot"] * 3, settings) as cluster:
        source, target, _ = cluster.servers
        send_lines(source, LARGE_VALUES[name].create(12_000_000), KEYS[name])
        expected = read_states(source, [name])

        def until_nothing_is_left() -> None:
            source.until(lambda: read_newest_job(source)[b"state"] == b"failed", "failed")
            for server in cluster.servers[1:]:
                server.until(lambda server=server: not server.info("keyspace"), "empty")
                server.until(lambda server=server: read_newest_job(server)[b"state"] == b"failed", "failed")
            cluster.until_healthy()

        target.client.config_set("maxmemory", target.info("memory")["used_memory"] + 3_000_000)
        source.execute("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", cluster.ids[1])
        until_nothing_is_left()
        assert b"OOM" in read_newest_job(target)[b"message"]
        target.client.config_set("maxmemory", 0)

        suspend_in_the_middle_of_a_value(cluster)
        target = cluster.restart(1)
        cluster.signal(0, signal.SIGCONT)
        until_nothing_is_left()

        suspend_in_the_middle_of_a_value(cluster)
        target.client.bgrewriteaof()
        cluster.kill(2)
        cluster.delete_data(2)
        cluster.restart(2).until_in_sync()
        target.until(lambda: not target.info("persistence")["aof_rewrite_in_progress"], "rewritten")
        assert read_newest_job(target)[b"state"] == b"receiving-snapshot"
        cluster.signal(0, signal.SIGCONT)
        target.until(lambda: read_newest_job(target)[b"state"] == b"success", "migrated")
        assert not list_changed(cluster.nodes[2], expected)
        assert not list_changed(cluster.restart(1), expected)


def test_value_that_fits_once_evicts_nothing_on_the_target(tmp_path: Path) -> None:
    with start_cluster(tmp_path, ["hashslot"] * 2, {"maxmemory-policy": "allkeys-lru"}) as cluster:
        source, target = cluster.servers
        source.execute("CMS.INITBYDIM", "{b}", 500_000, 4)
        target.client.set("a", "own")
        target.client.config_set("maxmemory", target.info("memory")["used_memory"] + 12_000_000)
        migrate_slot(source, target, SLOT)
        assert target.client.dbsize() == 2 and not target.info("stats")["evicted_keys"]
        assert target.info("memory")["mem_not_counted_for_evict"] < 1_000_000


def test_full_target_evicts_its_own_keys_and_never_part_of_a_value_that_is_arriving(tmp_path: Path) -> None:
    with start_cluster(tmp_path, ["hashslot"] * 2, {"maxmemory-policy": "allkeys-random"}) as cluster:
        source, target = cluster.servers
        for number in range(8):
            source.client.rpush(f"{{b}}{number}", *[b"x" * 1000] * 500)
            target.client.set(f"{{a}}{number}", b"y" * 1_000_000)
        target.client.config_set("maxmemory", target.info("memory")["used_memory"])
        migrate_slot(source, target, SLOT)
        assert target.info("stats")["evicted_keys"]
        assert {target.client.llen(f"{{b}}{number}") for number in range(8)} - {0} == {500}
