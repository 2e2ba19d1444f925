"""What does gossip cost a node, from 6 to 1,000 nodes?

All nodes are well and there are no clients: what they send are pings and their answers, counted as the codec writes them.
Beyond 30 nodes one real node stands among scripted ones, which do as it does.
"""

from __future__ import annotations

from typing import Any

from gossip.codec import encode
from gossip.messages import Message
from node.simulation.cluster import Cluster
from node.simulation.crowd import Crowd
from node.simulation.nodes import SimNode
from node.simulation.values import milliseconds

CHART = {"y": "sent_kb", "x": "nodes", "by": "node_timeout"}
WHOLE_MOST = 30
WATCHED_TIMEOUTS = 2


class Meter:
    """Counts what hosts send."""

    def __init__(self) -> None:
        self.messages = self.size = 0
        self._last: tuple[Message | None, int] = (None, 0)

    def __call__(self, node: SimNode, link: int, message: Message) -> None:
        if self._last[0] is not message:
            self._last = (message, len(encode(message)))
        self.messages += 1
        self.size += self._last[1]


def scenario(
    seed: int, nodes: int = (6, 12, 30, 60, 100, 300, 1000), node_timeout: int = 15_000, replicas: int = 1,  # type: ignore[assignment]
) -> dict[str, Any]:
    timeout_ms = milliseconds(node_timeout)
    watched_ms = WATCHED_TIMEOUTS * timeout_ms
    if nodes > WHOLE_MOST:
        crowd = Crowd(nodes, replicas=replicas, timeout_ms=timeout_ms, seed=seed)
        crowd.run(2 * timeout_ms)
        crowd.reset()
        crowd.run(watched_ms)
        messages, size = float(crowd.messages), float(crowd.size)
    else:
        cluster = Cluster(seed, nodes=nodes, replicas=replicas, node_timeout=timeout_ms, writes=0, tells=False)
        meter = cluster.before_send = Meter()
        cluster.run(watched_ms)
        messages, size = meter.messages / nodes, meter.size / nodes
    seconds = watched_ms / 1000
    return {"sent_kb": round(size / seconds / 1000, 3), "messages": round(messages / seconds, 2)}
