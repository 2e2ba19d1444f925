"""Which faults lose acknowledged writes, with and without WAIT?

Clients write continuously while p1 fails. Then all faults are healed, and every acknowledged write is looked up on the
current owner of its slot. With `wait=1`, a write counts as acknowledged only once a replica has confirmed it. With
fault="all killed", p1 dies together with its replica, and all data in their memory is lost. With
fault=power-off-zone, the zone of p1 loses power. It is one of three, unless you set `zones`.
"""

from typing import Any

from hashslot.simulate import Cluster, ScenarioError

CHART = {"y": "lost", "x": "fault", "by": "wait"}
FAULTS = ("kill", "power-off", "pause", "partition", "partition with replica")


def select_parameters(values: dict[str, list[Any]], given: set[str]) -> None:
    """Default to three zones if a fault among the parameter `values` affects a zone."""
    if "zones" not in given and "power-off-zone" in values["fault"]:
        values["zones"] = [3]


def scenario(
    cluster: Cluster,
    fault: str = FAULTS,  # type: ignore[assignment]
    wait: int = (0, 1),  # type: ignore[assignment]
    writes: int = 200,
) -> None:
    """Simulate `fault` (such as "kill" or "pause") on the primary p1 while clients write, then heal the cluster.

    `cluster` counts the acknowledged writes that were lost. The runner has already used `writes` and `wait` to create
    it: its clients send `writes` writes per second to each shard, and WAIT for `wait` replicas.
    """
    timeout_ms = cluster.timeout_ms
    cluster.run(1000 + cluster.random.randrange(timeout_ms))
    if fault == "kill":
        cluster.kill("p1")
    elif fault == "power-off":
        cluster.power_off("p1")
    elif fault == "pause":
        cluster.pause("p1", lasts=3 * timeout_ms)
    elif fault == "partition":
        cluster.partition(["p1"], lasts=3 * timeout_ms, clients=False)
    elif fault == "partition with replica":
        cluster.partition(["p1", "r1"], lasts=3 * timeout_ms, clients=False)
    elif fault == "power-off-zone":
        cluster.power_off("zone-1")
    elif fault == "all killed":
        cluster.kill("p1, r1")
    else:
        raise ScenarioError(f"Unknown fault {fault!r}. Choose from: {', '.join(FAULTS)}, power-off-zone, all killed.")
    cluster.run(4 * timeout_ms)
    cluster.heal()
    cluster.run(2 * timeout_ms)
