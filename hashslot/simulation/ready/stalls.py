"""How many needless failovers does a short node timeout cause?

No node crashes. Instead, a random node stalls `count` times, as during a slow command or on an overloaded host. The
stalls last `stall` on average, with an exponential distribution, and are the same for every node timeout. A primary
that stalls for longer than the node timeout is replaced, although it would have continued.
"""

from random import Random

from hashslot.simulate import Cluster, ScenarioError

CHART = {"y": "needless_failovers", "x": "node_timeout"}
CALM_MS = 3000
"""The time between the end of one stall and the start of the next."""


def scenario(
    cluster: Cluster,
    seed: int,
    node_timeout: int = (500, 1000, 2000, 5000),  # type: ignore[assignment]
    stall: int = 1000,
    count: int = 30,
    nodes: int = 6,
    replicas: int = 1,
) -> None:
    """Pause random nodes one after another. The runner has already used `node_timeout` to create `cluster`."""
    if stall < 1 or count < 1:
        raise ScenarioError("stall and count must be at least 1. Example: stall=500ms count=20")
    primaries = nodes // (1 + replicas)
    hosts = [f"p{index + 1}" for index in range(primaries)]
    hosts += [f"r{index + 1}" for index in range(nodes - primaries)]
    random = Random(seed)
    for _ in range(count):
        stall_ms = round(random.expovariate(1 / stall))
        cluster.pause(random.choice(hosts), lasts=stall_ms)
        cluster.run(stall_ms + CALM_MS)
