"""How much does a hot key load the busiest node, and what helps?

Requests to 10,000 keys follow Zipf's law: the key of rank n gets 1/n**skew of the first key's requests. The metric is
the busiest node's share of all requests in percent, which is 100/nodes under even load. `cure` selects a mitigation:

- client caching: clients cache a key until it is written (CLIENT TRACKING). Only a client's first read after a write
  reaches the node.
- replica reads: reads alternate between a primary and its replica. The replica also applies all writes.
- split key: the hottest key is split into `parts` keys, like a hash split by field, and each request uses one of them.
"""

from __future__ import annotations

from typing import Any

from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.simulation.keys import zipf_weights
from hashslot.simulation.values import ScenarioError

CHART = {"y": "busiest_percent", "x": "skew", "by": "cure"}
CURES = ("none", "client caching", "replica reads", "split key")


def scenario(
    seed: int,
    skew: float = (0.0, 0.5, 0.8, 1.0, 1.2, 1.5, 2.0),  # type: ignore[assignment]
    cure: str = CURES,  # type: ignore[assignment]
    nodes: int = 6,
    keys: int = 10_000,
    written: float = 0.01,
    clients: int = 20,
    parts: int = 8,
) -> dict[str, Any]:
    """Compute the load on the busiest node for one Zipf exponent `skew` and one mitigation `cure`.

    A tuple as a default lists the values that the simulator tries, one per call. `cure` is "none", "client caching" (by
    `clients` clients), "replica reads" or "split key" (the hottest key becomes `parts` keys). `written` is the fraction
    of requests that are writes. Returns two percentages of all requests: `busiest_percent` reach the busiest node, and
    `reaching_a_node_percent` are not answered from a client's cache.
    """
    if cure not in CURES:
        raise ScenarioError(f"Unknown cure {cure!r}. Choose from: {', '.join(CURES)}.")
    if not 0 <= written <= 1 or min(nodes, keys, clients, parts) < 1:
        raise ScenarioError("written must be between 0 and 1, and nodes, keys, clients and parts must be at least 1.")
    reads = 1 - written
    uncached_reads = reads
    if cure == "client caching":
        # Among one client's reads and all clients' writes of a key, a read reaches the node if it directly follows a
        # write.
        uncached_reads = reads * written / (written + reads / clients) if reads else 0.0
    loads = [0.0] * nodes
    for rank, share in enumerate(zipf_weights(keys, skew)):
        count = parts if cure == "split key" and rank == 0 else 1
        for part in range(count):
            name = b"key:%d:%d" % (seed, rank) + (b":%d" % part if count > 1 else b"")
            loads[key_slot(name) * nodes // SLOT_COUNT] += share / count
    busiest = max(loads)
    served = busiest * (written + reads / 2) if cure == "replica reads" else busiest * (written + uncached_reads)
    return {"busiest_percent": round(100 * served, 2), "reaching_a_node_percent": round(100 * (written + uncached_reads), 2)}
