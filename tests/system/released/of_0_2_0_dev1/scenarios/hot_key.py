"""What does a hot key do to the busiest node, and what do three cures bring?

Requests to 10,000 keys follow Zipf's law: the key in place n gets 1/n**skew of what the first gets. The figure is what the
busiest node serves, in percent of all requests; with everything even it would be 100/nodes.

- client caching: clients keep what they have read until somebody writes it (CLIENT TRACKING). Of a client's reads those
  reach the node that come first after a write.
- replica reads: reads go to a primary and its replica in turn. Both are nodes here, and the replica does all writes, too.
- split key: the hottest key is divided into `parts`, as a hash by its fields, and each request needs one of them.
"""

from __future__ import annotations

from typing import Any

from cluster.slots import key_slot
from gossip.messages import SLOT_COUNT
from node.simulation.keys import zipf
from node.simulation.values import ScenarioError

CHART = {"y": "busiest_percent", "x": "skew", "by": "cure"}
CURES = ("none", "client caching", "replica reads", "split key")


def scenario(
    seed: int, skew: float = (0.0, 0.5, 0.8, 1.0, 1.2, 1.5, 2.0), cure: str = CURES, nodes: int = 6,  # type: ignore[assignment]
    keys: int = 10_000, written: float = 0.01, clients: int = 20, parts: int = 8,
) -> dict[str, Any]:
    if cure not in CURES:
        raise ScenarioError(f"there is no cure {cure!r}: there are {', '.join(CURES)}")
    if not 0 <= written <= 1 or min(nodes, keys, clients, parts) < 1:
        raise ScenarioError("written is a share from 0 to 1, and of nodes, keys, clients and parts there is at least one")
    reads = 1 - written
    reaching = reads
    if cure == "client caching":
        # Of one client's reads and all clients' writes of a key, a read reaches the node when a write came before it.
        reaching = reads * written / (written + reads / clients) if reads else 0.0
    loads = [0.0] * nodes
    for at, share in enumerate(zipf(keys, skew)):
        count = parts if cure == "split key" and at == 0 else 1
        for part in range(count):
            name = b"key:%d:%d" % (seed, at) + (b":%d" % part if count > 1 else b"")
            loads[key_slot(name) * nodes // SLOT_COUNT] += share / count
    busiest = max(loads)
    served = busiest * (written + reads / 2) if cure == "replica reads" else busiest * (written + reaching)
    return {"busiest_percent": round(100 * served, 2), "reaching_a_node_percent": round(100 * (written + reaching), 2)}
