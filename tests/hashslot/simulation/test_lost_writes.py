"""The simulator distinguishes lost from unreachable writes, and an outage that has ended from one that has not."""

import json
from random import Random
from xml.etree import ElementTree

import pytest

from hashslot import simulate
from hashslot.simulation.cluster import get_world

TIMEOUT_MS = 300


def inject_random_faults(seed: int) -> simulate.Cluster:
    random = Random(seed)
    cluster = simulate.Cluster(
        seed, shards=3, replicas=random.choice([1, 1, 2]), zones=random.choice([2, 3]), sync=seed % 2,
        node_timeout=TIMEOUT_MS, writes=40, tells=False,
    )  # fmt: skip
    world = get_world(cluster)
    cluster.run(300)
    for _ in range(random.randint(1, 4)):
        names = [host.name for host in random.sample(world.hosts, random.randint(1, 3))]
        which = random.choice([names, names, random.choice(list(world.zones))])
        fault = random.choice(["kill", "power_off", "restart", "pause", "partition", "lag"])
        if fault != "lag" or any(host.running and host.cluster.myself.is_replica for host in world.find_hosts(which)):
            getattr(cluster, fault)(which)
        cluster.run(random.choice([10, 200, 1000]))
    cluster.run(random.choice([0, 10 * TIMEOUT_MS]))
    return cluster


def heal_and_find_missing(cluster: simulate.Cluster) -> set[int]:
    """End all faults, and return the writes acknowledged until then that no serving primary has afterwards."""
    world = get_world(cluster)
    acknowledged = set(world.acknowledged)
    cluster.heal()
    cluster.run(10 * TIMEOUT_MS)
    if not cluster.run_until_served("10s"):
        return acknowledged.difference(*(host.writes for host in world.hosts))  # The shard waits for an operator.
    return acknowledged.difference(*(host.writes for host in world.hosts if host.cluster.myself.owns_slots))


@pytest.mark.parametrize("seed", range(16))
def test_lost_writes_are_those_that_are_missing_after_all_faults_have_ended(seed: int) -> None:
    cluster = inject_random_faults(seed)
    lost = set(get_world(cluster).find_lost_writes())
    assert cluster.figures()["lost"] == len(lost)
    assert heal_and_find_missing(cluster) == lost


@pytest.mark.parametrize("sync", [0, 1])
def test_only_writes_that_no_replica_has_are_lost_while_no_election_is_possible(sync: int) -> None:
    cluster = simulate.Cluster(node_timeout=TIMEOUT_MS, sync=sync)
    cluster.run("1s")
    cluster.partition("r1")
    cluster.run(200)
    cluster.power_off("p1, p2")
    cluster.run("2s")
    figures = cluster.figures()
    assert (figures["lost"] > 5, figures["recovered"]) == (not sync, False)
    assert figures["lost"] + figures["unreachable"] == figures["acknowledged"]
    assert len(heal_and_find_missing(cluster)) == figures["lost"]


def test_report_of_a_lost_majority_gives_no_outage_and_no_lost_write() -> None:
    report = simulate.run("failover", fault="power-off-zone", zones=2, sync=1, node_timeout=TIMEOUT_MS)
    row = json.loads(report.json_lines().splitlines()[0])
    assert (row["lost"], row["unreachable"], row["recovered"]) == (0, row["acknowledged"], False)
    assert row["shard1_outage_ms"] is None
    assert ["longest write outage, ms", "not recovered"] in report.table()[1]
    assert "had not recovered" in str(report) and "had not recovered" in report.svg() and "lost" not in report.svg()
    assert "had not recovered" in report.svg("without-owner-ms")


def test_chart_leaves_out_the_outage_of_a_run_that_has_not_recovered() -> None:
    report = simulate.run("failover", fault="kill-zone", zones=[2, 3], node_timeout=TIMEOUT_MS)
    texts = [element.text or "" for element in ElementTree.fromstring(report.svg()).iter()]
    assert any("had not recovered" in text and "zones 2" in text for text in texts)
    assert "longest write outage, ms" in texts  # The other run's six seconds would make it an axis in seconds.


def test_outages_are_given_for_each_shard_where_they_differ() -> None:
    report = simulate.run("failover", fault="power-off-zone", node_timeout=TIMEOUT_MS)
    (row,) = report.rows()
    assert (row["zones"], row["recovered"], row["unreachable"]) == (3, True, 0)
    assert row["shard1_outage_ms"] == row["without_owner_ms"] > row["shard2_outage_ms"]
    assert [str(row["shard1_outage_ms"])] == [line.split()[-1] for line in str(report).splitlines() if line.startswith("1 ")]
    assert "shards" not in str(simulate.run(lambda cluster: cluster.run("1s"), node_timeout=TIMEOUT_MS))


def test_primary_that_withholds_its_replies_has_not_recovered() -> None:
    cluster = simulate.Cluster(node_timeout="2s")
    cluster.partition("p1")
    cluster.run("1s")
    assert (cluster.figures()["shard1_outage_ms"], cluster.figures()["shard2_outage_ms"]) == (None, 0)


def test_zone_with_the_primary_loses_no_write_in_synchronous_mode() -> None:
    (row,) = simulate.run("lost-writes", fault="power-off-zone", sync=1, wait=0, node_timeout=TIMEOUT_MS).rows()
    assert (row["zones"], row["lost"], row["recovered"]) == (3, 0, True)
