"""How much cluster bus traffic does a node send, from 6 to 1,000 nodes?

All nodes are healthy and there are no clients, so the traffic consists of pings and pongs, counted in encoded bytes.
Above 30 nodes, one real node of each role runs among scripted peers that mirror its behavior.
"""

from typing import Any

from hashslot.simulate import measure_bus_traffic

CHART = {"y": "sent_kb", "x": "nodes", "by": "node_timeout"}


def scenario(
    seed: int,
    nodes: int = (6, 12, 30, 60, 100, 300, 1000),  # type: ignore[assignment]
    node_timeout: int = 15_000,
    replicas: int = 1,
) -> dict[str, Any]:
    """Simulate a healthy, idle cluster of `nodes` nodes, and return the bus traffic that one node sends.

    The metrics are `sent_kb` and `messages`, both per second.
    """
    messages, size = measure_bus_traffic(nodes, replicas=replicas, node_timeout=node_timeout, seed=seed)
    return {"sent_kb": round(size / 1000, 3), "messages": round(messages, 2)}
