"""How much cluster bus traffic does a node send, from 6 to 1,000 nodes?

All nodes are healthy and there are no clients, so the traffic consists of pings and pongs, counted in encoded bytes.
Above 30 nodes, one real node of each role runs among scripted peers that mirror its behavior.
"""

from __future__ import annotations

from typing import Any

from hashslot.gossip.codec import encode
from hashslot.gossip.messages import Message
from hashslot.simulation.cluster import SimulatedCluster
from hashslot.simulation.nodes import SimNode
from hashslot.simulation.scripted_cluster import AveragedCluster
from hashslot.simulation.values import parse_duration_ms

CHART = {"y": "sent_kb", "x": "nodes", "by": "node_timeout"}
MAX_FULLY_SIMULATED_NODES = 30
MEASURED_TIMEOUTS = 2


class TrafficMeter:
    """A `before_send` hook that counts the messages and encoded bytes that hosts send."""

    def __init__(self) -> None:
        """Start counting cluster bus messages (`messages`) and their encoded bytes (`size`) from zero."""
        self.messages = self.size = 0
        self._last: tuple[Message | None, int] = (None, 0)

    def __call__(self, node: SimNode, link: int, message: Message) -> None:
        """Count the bus `message` that a simulated node is about to send, and add its encoded size to the byte total."""
        if self._last[0] is not message:
            self._last = (message, len(encode(message)))
        self.messages += 1
        self.size += self._last[1]


def scenario(
    seed: int,
    nodes: int = (6, 12, 30, 60, 100, 300, 1000),  # type: ignore[assignment]
    node_timeout: int = 15_000,
    replicas: int = 1,
) -> dict[str, Any]:
    """Simulate a healthy, idle cluster of `nodes` nodes, and return the bus traffic that one node sends.

    The metrics are `sent_kb` and `messages`, both per second.
    """
    timeout_ms = parse_duration_ms(node_timeout)
    measured_ms = MEASURED_TIMEOUTS * timeout_ms
    if nodes > MAX_FULLY_SIMULATED_NODES:
        scripted = AveragedCluster(nodes, replicas=replicas, timeout_ms=timeout_ms, seed=seed)
        scripted.run(2 * timeout_ms)
        scripted.reset()
        scripted.run(measured_ms)
        messages, size = float(scripted.messages), float(scripted.size)
    else:
        cluster = SimulatedCluster(seed, nodes=nodes, replicas=replicas, node_timeout=timeout_ms, writes=0, tells=False)
        meter = cluster.before_send = TrafficMeter()
        cluster.run(measured_ms)
        messages, size = meter.messages / nodes, meter.size / nodes
    seconds = measured_ms / 1000
    return {"sent_kb": round(size / seconds / 1000, 3), "messages": round(messages / seconds, 2)}
