"""By default, a partition includes a node's clients only in the fixtures. `lab/test_lab.py` checks the lab's default."""

import pytest
import redis

from hashslot.simulation.cluster import SimulatedCluster
from tests.hashslot.testing.checks import ONCE


@pytest.mark.real
def test_partitioned_node_of_the_fixtures_answers_only_after_healing(cluster):
    node = cluster.node("a")
    with redis.Redis(*node.address, socket_timeout=20, single_connection_client=True, **ONCE) as direct:
        cluster.partition(node, failover=False)
        direct.connection.send_command("PING")
        assert not direct.connection.can_read(timeout=0.2)
        cluster.heal()
        assert direct.connection.read_response() == b"PONG"


def test_partitioned_primary_of_the_simulator_acknowledges_writes_that_are_then_lost():
    cluster = SimulatedCluster(node_timeout=500, writes=200)
    cluster.run(500)
    cluster.partition("p1", lasts="2s")
    cluster.run("3s")
    assert cluster.figures()["lost"] > 1  # Without clients, only a write on its way to the replica could be lost.
