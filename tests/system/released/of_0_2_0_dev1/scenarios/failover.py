"""How long is a slot without an owner when its primary dies?

p1 is killed at some moment between two pings. Its slots have an owner again when a client's write to one of them is
acknowledged. With fault=power-off nobody is told that its connections are gone. What has no owner after 20 node timeouts
will have none: there is no replica, or no majority that could elect it.
"""

from __future__ import annotations

from node.simulation.cluster import Cluster
from node.simulation.network import below

CHART = {"y": "without_owner_ms", "x": "node_timeout"}


def scenario(cluster: Cluster, fault: str = "kill") -> None:
    cluster.run(1000 + below(cluster.random, cluster.timeout_ms))
    cluster.power_off("p1") if fault == "power-off" else cluster.kill("p1")
    cluster.run_until_served()
