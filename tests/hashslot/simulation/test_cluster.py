"""The simulated cluster's zones, write latency, lagging replicas and partitions that include clients."""

from __future__ import annotations

from pathlib import Path

import pytest

from hashslot import simulate
from hashslot.simulation.cluster import SimulatedCluster


@pytest.mark.parametrize("mode", [{"sync": 1}, {"wait": 1}])
def test_write_that_waits_for_a_replica_takes_a_round_trip_between_zones(mode: dict[str, int]) -> None:
    def measure(**parameters: object) -> float:
        cluster = SimulatedCluster(node_timeout=500, latency=0, zone_latency="7ms", tells=False, **parameters)
        cluster.run("1s")
        return cluster.figures()["write_p50_ms"]

    assert (measure(zones=3, **mode), measure(zones=1, **mode), measure(zones=3)) == (14, 0, 0)


def test_slow_host_shows_in_the_p99_but_not_in_the_median() -> None:
    cluster = SimulatedCluster(node_timeout=500, sync=1, latency=0)
    cluster.slow("r1", by="15ms")
    cluster.run("1s")
    assert (cluster.figures()["write_p50_ms"], cluster.figures()["write_p99_ms"]) == (0, 30)


@pytest.mark.parametrize("fault", ["kill-zone", "power-off-zone", "partition-zone"])
def test_cluster_survives_the_death_of_one_of_three_zones_but_not_of_the_larger_of_two(fault: str) -> None:
    two, three = simulate.run("failover", zones=[2, 3], fault=fault, node_timeout=300, jobs=1).rows()
    assert three["without_owner_ms"] < 1000
    assert (two["without_owner_ms"] > 5000) == (fault != "partition-zone"), "a partitioned majority elects its own replica"


@pytest.mark.parametrize("sync", [0, 1])
def test_lagging_replica_keeps_its_link_and_catches_up_when_healed(sync: int) -> None:
    cluster = SimulatedCluster(node_timeout=500, sync=sync)
    primary, replica = cluster.find_hosts("p1, r1")
    cluster.run(500)
    cluster.lag("r1")
    offset = len(replica.writes)
    cluster.run("3s")
    assert len(replica.writes) == offset < len(primary.writes) - 100
    assert cluster.is_seen_by_all_as(replica, "ok") and replica.replicate()
    cluster.heal()
    cluster.run(200)
    assert len(replica.writes) >= len(primary.writes) - 1


@pytest.mark.parametrize("sync", [0, 1])
def test_lagging_replica_is_elected_and_loses_writes_only_in_the_default_mode(sync: int) -> None:
    cluster = SimulatedCluster(node_timeout=500, sync=sync)
    cluster.lag("r1")
    cluster.run("2s")
    cluster.kill("p1")
    is_served = cluster.run_until_served("3s")
    assert is_served != sync
    assert sync or cluster.count_lost_writes() > 80


def test_partition_that_includes_clients_loses_no_write_and_ends_after_its_duration() -> None:
    def run(clients: bool) -> dict[str, float]:
        cluster = SimulatedCluster(node_timeout=500, writes=200)
        cluster.run(500)
        cluster.partition("p1", lasts="2s", clients=clients)
        cluster.run("3s")
        cluster.failover("p1")
        cluster.run("2s")
        return cluster.figures()

    with_clients = run(clients=True)
    assert with_clients["lost"] <= 1 < run(clients=False)["lost"]  # One write may have been on its way to the replica.
    assert with_clients["refused"] > 50 and with_clients["without_owner_ms"] < 1000


def test_toml_scenario_takes_zones_and_the_shared_fault_names(tmp_path: Path) -> None:
    faults = ["lag = 'r2'", "partition = 'Zone-1'\nclients = true", "heal = 'all'", "restart = 'r2'"]
    tables = "\n".join(f"[[faults]]\nat = '{at}s'\n{fault}" for at, fault in enumerate(faults))
    (tmp_path / "a.toml").write_text(f"zones = 3\nzone-latency = '0.5ms'\nnode-timeout = 300\nlasts = '4s'\n{tables}")
    events = [(hosts, text) for _, hosts, text in simulate.run(tmp_path / "a.toml").timeline(major=True)]
    assert [event for event in events if "election" not in event[1] and "lost" not in event[1]] == [
        ("r2", "is lagging"),
        ("p1, r3", "is partitioned from nodes and clients"),
        ("", "all faults are healed"),
        ("r2", "is killed"),
        ("r2", "is started"),
    ]
