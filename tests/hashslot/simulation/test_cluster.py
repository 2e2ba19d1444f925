"""The simulated cluster's zones, write latency, lagging replicas and partitions that include clients."""

from pathlib import Path

import pytest

from hashslot import simulate
from hashslot.simulation.cluster import SimulatedCluster, get_world
from tests.support.simulated.worlds import is_seen_by_all_as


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
    primary, replica = get_world(cluster).find_hosts("p1, r1")
    cluster.run(500)
    cluster.lag("r1")
    offset = len(replica.writes)
    cluster.run("3s")
    assert len(replica.writes) == offset < len(primary.writes) - 100
    assert is_seen_by_all_as(get_world(cluster), replica, "ok") and replica.replicate()
    cluster.heal()
    cluster.run(200)
    assert len(replica.writes) >= len(primary.writes) - 1


@pytest.mark.parametrize("sync", [0, 1])
def test_lagging_replica_is_elected_and_loses_writes_only_in_asynchronous_mode(sync: int) -> None:
    cluster = SimulatedCluster(node_timeout=500, sync=sync)
    cluster.lag("r1")
    cluster.run("2s")
    cluster.kill("p1")
    is_served = cluster.run_until_served("3s")
    assert is_served != sync
    assert sync or cluster.figures()["lost"] > 80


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


def test_shards_stand_for_the_nodes_of_that_many_primaries_and_their_replicas() -> None:
    hosts = get_world(simulate.Cluster(shards=2, replicas=2, node_timeout=300)).hosts
    assert [host.name for host in hosts] == ["p1", "p2", "r1", "r2", "r3", "r4"]
    rows = simulate.run(lambda cluster: None, shards=[1, 2], replicas=2, node_timeout=300).rows()
    assert [row["nodes"] for row in rows] == [3, 6]


@pytest.mark.parametrize(("sizes", "message"), [({"shards": 3, "nodes": 6}, "not both"), ({"shards": 0}, "at least one")])
def test_invalid_number_of_shards_is_refused(sizes: dict[str, int], message: str) -> None:
    with pytest.raises(simulate.ScenarioError, match=message):
        simulate.Cluster(**sizes)
    with pytest.raises(simulate.ScenarioError, match=message):
        simulate.run("failover", **sizes)


def test_durations_take_every_unit() -> None:
    cluster = simulate.Cluster(shards=1, replicas=0, node_timeout="0.5s", writes=0)
    for duration in "500ms", "2min", "0.1m", 7:
        cluster.run(duration)
    assert cluster.time_ms == 126_507


@pytest.mark.parametrize("arguments", [{"by": 0.2}, {"by": "0.4ms"}, {"lasts": 0.5}])
def test_positive_delay_that_rounds_to_zero_warns_at_the_callers_line(arguments: dict[str, float | str]) -> None:
    cluster = simulate.Cluster(shards=1, node_timeout=300)
    with pytest.warns(UserWarning, match="rounds to 0 ms") as caught:
        cluster.slow("p1", **arguments)
    assert [warning.filename for warning in caught] == [__file__]


@pytest.mark.filterwarnings("error")
def test_zero_delay_and_fractional_latency_do_not_warn() -> None:
    cluster = simulate.Cluster(shards=1, node_timeout=300, latency=0.2)
    cluster.slow("p1", 0)
    assert set(get_world(cluster).network.extra_delay_ms.values()) == {0}


def test_fault_with_an_invalid_duration_is_not_injected() -> None:
    cluster = simulate.Cluster(shards=1, node_timeout=300)
    with pytest.raises(simulate.ScenarioError, match="Invalid duration 'r1'"):
        cluster.partition("p1", "r1")
    assert not get_world(cluster).network.partitioned_pairs
