"""Which acknowledged writes are lost in which fault, with and without WAIT?

Clients write to p1 all the time while it fails; then everything heals, and whoever serves the slots is asked for every
write that was acknowledged. `wait=1` counts a write as acknowledged when a replica has confirmed it. With fault="all killed"
p1 dies together with its replica, and all that was in their memory.
"""

from __future__ import annotations

from node.simulation.cluster import Cluster
from node.simulation.network import below
from node.simulation.values import ScenarioError

CHART = {"y": "lost", "x": "fault", "by": "wait"}
FAULTS = ("kill", "power-off", "pause", "cut", "cut with replica")


def scenario(
    cluster: Cluster, fault: str = FAULTS, wait: int = (0, 1), writes: int = 200  # type: ignore[assignment]
) -> None:
    timeout_ms = cluster.timeout_ms
    cluster.run(1000 + below(cluster.random, timeout_ms))
    if fault == "kill":
        cluster.kill("p1")
    elif fault == "power-off":
        cluster.power_off("p1")
    elif fault == "pause":
        cluster.pause("p1", lasts=3 * timeout_ms)
    elif fault == "cut":
        cluster.cut("p1", lasts=3 * timeout_ms)
    elif fault == "cut with replica":
        cluster.cut("p1, r1", lasts=3 * timeout_ms)
    elif fault == "all killed":
        cluster.kill("p1, r1")
    else:
        raise ScenarioError(f"there is no fault {fault!r}: there are {', '.join(FAULTS)}, all killed")
    cluster.run(4 * timeout_ms)
    cluster.heal()
    cluster.run(2 * timeout_ms)
