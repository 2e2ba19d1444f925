"""Measure the traffic on the cluster bus of a healthy, idle cluster."""

from hashslot.gossip.codec import encode
from hashslot.gossip.messages import Message
from hashslot.simulation.cluster import SimulatedCluster, get_world
from hashslot.simulation.nodes import SimNode
from hashslot.simulation.scripted_cluster import AveragedCluster
from hashslot.simulation.values import Duration, parse_duration_ms

MAX_FULLY_SIMULATED_NODES = 30
MEASURED_TIMEOUTS = 2


class TrafficMeter:
    """A `before_send` hook that counts the messages and encoded bytes that hosts send."""

    def __init__(self) -> None:
        """Start counting cluster bus messages (`messages`) and their encoded bytes (`size`) from zero."""
        self.messages = 0
        self.size = 0
        self._last: tuple[Message | None, int] = (None, 0)

    def __call__(self, node: SimNode, link: int, message: Message) -> None:
        """Count the bus `message` that a simulated node is about to send, and add its encoded size to the byte total."""
        if self._last[0] is not message:
            self._last = (message, len(encode(message)))
        self.messages += 1
        self.size += self._last[1]


def measure_bus_traffic(
    nodes: int, *, replicas: int = 1, node_timeout: Duration = 15_000, seed: int = 1
) -> tuple[float, float]:
    """Return the messages and the bytes that one of `nodes` nodes sends per second in a healthy, idle cluster.

    Above 30 nodes, one real node of each role runs among scripted peers that mirror its behavior.

    Raises: ScenarioError if a parameter is invalid.
    """
    timeout_ms = parse_duration_ms(node_timeout)
    measured_ms = MEASURED_TIMEOUTS * timeout_ms
    seconds = measured_ms / 1000
    if nodes > MAX_FULLY_SIMULATED_NODES:
        scripted = AveragedCluster(nodes, replicas=replicas, timeout_ms=timeout_ms, seed=seed)
        scripted.run(2 * timeout_ms)
        scripted.reset()
        scripted.run(measured_ms)
        return scripted.messages / seconds, scripted.size / seconds
    cluster = SimulatedCluster(seed, nodes=nodes, replicas=replicas, node_timeout=timeout_ms, writes=0, tells=False)
    meter = TrafficMeter()
    get_world(cluster).before_send = meter
    cluster.run(measured_ms)
    return meter.messages / nodes / seconds, meter.size / nodes / seconds
