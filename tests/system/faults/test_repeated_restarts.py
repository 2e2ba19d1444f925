"""The best copy of a shard wins after its real nodes have been killed and started in an unlucky order."""

import signal
from pathlib import Path

import pytest

from tests.support.processes.cluster import ProcessCluster, key_in_shard
from tests.support.processes.polling import until

pytestmark = pytest.mark.real

PRIMARY = 0
VOTERS = (1, 2)
REPLICA = 3
KEY = key_in_shard(0)
VALUES = [b"%d" % number for number in range(20)]


def create_cluster(directory: Path, **settings: str) -> ProcessCluster:
    """Return three primaries, of which the first has a replica."""
    return ProcessCluster(directory, ["hashslot"] * 4, timeout_ms=1000, settings=settings)


def write_values(nodes: ProcessCluster, node: int) -> None:
    until(lambda: nodes.execute(node, "LLEN", KEY) == 0, "served", details=nodes.log_tails)
    assert nodes.execute(node, "RPUSH", KEY, *VALUES) == len(VALUES)


def until_flagged(nodes: ProcessCluster, observer: int, node: int, flag: str) -> None:
    """Wait until `observer` lists `node` with `flag`."""

    def is_flagged() -> bool:
        entries = nodes.nodes[observer].read_cluster_nodes()
        return any(fields[0] == nodes.ids[node] and flag in fields[2].split(",") for fields in entries)

    until(is_flagged, f"flagged as {flag}", details=nodes.log_tails)


def until_replaced(nodes: ProcessCluster) -> None:
    """Wait until the voters know that the replica has been promoted."""
    for voter in VOTERS:
        until_flagged(nodes, voter, REPLICA, "master")


def read_after_recovery(nodes: ProcessCluster) -> list[bytes]:
    """Return the list once the shard's nodes have synced, so that no other copy is left."""
    nodes.until_healthy()
    (values,) = until(lambda: [nodes.execute(nodes.primary_of(0), "LRANGE", KEY, 0, -1)], "served")
    return values


def test_longer_aof_of_a_replaced_primary_does_not_overwrite_the_writes_of_its_successor(tmp_path: Path) -> None:
    with create_cluster(tmp_path, appendonly="yes", appendfsync="always") as nodes:
        nodes.signal(REPLICA, signal.SIGSTOP)
        nodes.execute(PRIMARY, "CLIENT", "KILL", "TYPE", "replica")
        nodes.execute(PRIMARY, "SET", key_in_shard(0, 1), "unreplicated" * 1000)
        nodes.kill(PRIMARY)
        nodes.signal(REPLICA, signal.SIGCONT)
        until_replaced(nodes)
        write_values(nodes, REPLICA)

        nodes.kill(REPLICA)
        nodes.restart(PRIMARY)
        until_flagged(nodes, PRIMARY, PRIMARY, "slave")
        nodes.restart(PRIMARY, REPLICA)
        assert read_after_recovery(nodes) == VALUES


def test_primary_without_a_majority_keeps_waiting_for_a_replica_with_a_newer_snapshot(tmp_path: Path) -> None:
    with create_cluster(tmp_path) as nodes:
        nodes.execute(PRIMARY, "SAVE")
        write_values(nodes, PRIMARY)
        nodes.nodes[REPLICA].until_caught_up(nodes.nodes[PRIMARY])
        nodes.execute(REPLICA, "SAVE")
        nodes.kill(*nodes.all)

        nodes.restart(PRIMARY)
        until_flagged(nodes, PRIMARY, REPLICA, "fail?")
        until(lambda: nodes.info(PRIMARY, "server")["uptime_in_seconds"] > 3, "past its boot delay of 2 s")
        nodes.restart(REPLICA)
        nodes.restart(*VOTERS)
        assert read_after_recovery(nodes) == VALUES


def test_former_primary_with_the_newer_snapshot_replaces_its_restarted_successor(tmp_path: Path) -> None:
    with create_cluster(tmp_path) as nodes:
        nodes.execute(REPLICA, "SAVE")
        write_values(nodes, PRIMARY)
        nodes.nodes[REPLICA].until_caught_up(nodes.nodes[PRIMARY])
        nodes.execute(PRIMARY, "SAVE")
        nodes.kill(PRIMARY)
        until_replaced(nodes)

        nodes.kill(REPLICA)
        nodes.restart(PRIMARY)
        until_flagged(nodes, PRIMARY, PRIMARY, "slave")
        nodes.restart(REPLICA)
        assert read_after_recovery(nodes) == VALUES
