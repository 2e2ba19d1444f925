"""A node timeout below the tick period does not take a healthy cluster down."""

import pytest

from tests.support.fakes.machines import ME, D
from tests.support.simulated.shards import Shards


@pytest.mark.parametrize("sync", ["no", "yes"])
@pytest.mark.parametrize("timeout_ms", [1, 50, 100])
def test_cluster_serves_and_fails_over(timeout_ms, sync) -> None:
    """Liveness rule: A node timeout below 300 ms counts as 300 ms (`settings.py`). Otherwise leases end between two
    ticks, and a healthy cluster is down.
    """
    world = Shards(cluster_node_timeout=str(timeout_ms), sync_eligible=sync)
    world.advance(1500)
    for count in range(1, 100):
        assert world.query(ME, "INCR", "b") == count
        world.advance(17)
    assert world.query(ME, "CONFIG", "GET", "cluster-node-timeout")[1] == b"%d" % timeout_ms
    world.nodes[ME].loop.close()
    world.advance(1500)
    assert world.query(D, "GET", "b") == b"99"


def test_primary_that_stalls_for_a_node_timeout_holds_clients_instead_of_failing() -> None:
    world = Shards(cluster_node_timeout="50", cluster_replica_no_failover="yes")
    world.advance(1500)
    for _ in range(5):
        world.nodes[ME].loop.suspend()
        world.advance(250)
        world.nodes[ME].loop.resume()
        for _ in range(430):
            world.advance(1)
            assert world.nodes[ME].node.cluster.ok
