"""How long does a failover take when a primary dies?

p1 is killed at a random moment between two pings. The outage ends when a write to one of its slots is acknowledged
again. With fault=power-off, its peers do not see its connections close. The run ends after at most 20 node timeouts: a
shard that is still down then has no replica, or no majority that could elect one.
"""

from __future__ import annotations

from hashslot.simulation.cluster import SimulatedCluster
from hashslot.simulation.network import random_below

CHART = {"y": "without_owner_ms", "x": "node_timeout"}


def scenario(cluster: SimulatedCluster, fault: str = "kill") -> None:
    """Kill the primary p1 at a random moment, and run the simulation until all slots are served again.

    With `fault` "power-off", its power is cut instead, so that its peers do not see the connections close.
    """
    cluster.run(1000 + random_below(cluster.random, cluster.timeout_ms))
    cluster.power_off("p1") if fault == "power-off" else cluster.kill("p1")
    cluster.run_until_served()
