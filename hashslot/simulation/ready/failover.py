"""How long does a failover take when a primary dies?

p1 is killed at a random moment between two pings. The outage ends when a write to one of its slots is acknowledged
again. With fault=power-off, its peers do not see its connections close. The faults kill-zone, power-off-zone and
partition-zone affect all hosts in the zone of p1, which is one of three unless you set `zones`. The run ends after at most
20 node timeouts: a shard that is still down then has no replica, or no majority that could elect one.
"""

from typing import Any

from hashslot.simulate import Cluster, resolve_name

CHART = {"y": "without_owner_ms", "x": "node_timeout"}
FAULTS = ("kill", "power_off", "partition", "kill_zone", "power_off_zone", "partition_zone")


def select_parameters(values: dict[str, list[Any]], given: set[str]) -> None:
    """Default to three zones if a fault among the parameter `values` affects a zone."""
    if "zones" not in given and any(fault.lower().endswith("zone") for fault in values["fault"]):
        values["zones"] = [3]


def scenario(cluster: Cluster, fault: str = "kill") -> None:
    """Inject `fault` into the primary p1 or its zone at a random moment, and run until all slots are served again."""
    method, is_zone, _ = resolve_name(fault, FAULTS, "fault").partition("_zone")
    cluster.run(1000 + cluster.random.randrange(cluster.timeout_ms))
    getattr(cluster, method)("zone-1" if is_zone else "p1")
    if method == "partition":
        cluster.run(2 * cluster.timeout_ms)  # At first, p1 still counts as serving.
    if cluster.run_until_served() and not cluster.figures().get("recovered", True):
        cluster.run(cluster.timeout_ms)  # On a slow network, the first acknowledgement comes later.
