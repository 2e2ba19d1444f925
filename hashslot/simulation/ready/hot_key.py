"""How much does a hot key load the busiest node, and what helps?

Requests to 10,000 keys follow Zipf's law: the key of rank n gets 1/n**skew of the first key's requests. `keys` is
another number of keys, or a source of `hashslot plan`, such as a MONITOR log, whose requests are used instead. The metric
is the busiest node's share of all requests in percent, which is 100/nodes under even load. `written` is the fraction of
writes. `cure` selects a mitigation, and each gets the same `nodes` machines:

- client caching: `clients` clients cache a key until it is written (CLIENT TRACKING). Only a client's first read after a
  write reaches the node.
- replica reads: reads alternate between a primary and its replicas, which also apply all writes. With replicas=0, half of
  the nodes become replicas for this, so there are fewer primaries.
- split key: the hottest key is split into `parts` keys, like a hash split by field, and each request uses one of them.
"""

from collections.abc import Callable, Iterable
from typing import Any

from hashslot.simulate import SLOT_COUNT, KeySource, ScenarioError, key_slot, load_key_weights

CHART = {"y": "busiest_percent", "x": "skew", "by": "cure"}
CURES = ("none", "client caching", "replica reads", "split key")
DEFAULT_KEYS = 10_000
Keys = int | Callable[[], Iterable[str | bytes]]
"""A number of keys to generate, or a `KeySource` or function that returns keys."""


def select_parameters(values: dict[str, list[Any]], _given: set[str]) -> None:
    """Prepare the scenario's parameter `values` in place, by opening each file or server that `keys` names.

    The parameter `skew` is removed if no keys are generated.
    """
    values["keys"] = list(map(_resolve_keys, values["keys"]))
    if all(map(callable, values["keys"])):
        del values["skew"]


def _resolve_keys(keys: Any) -> Keys:
    """Convert the scenario parameter `keys` to a `KeySource` if it names a file or server, or else to a key count."""
    if keys is None:
        return DEFAULT_KEYS
    if callable(keys):
        return keys  # type: ignore[no-any-return]
    if isinstance(keys, str):
        return KeySource(keys)
    if not isinstance(keys, int | float) or keys % 1:
        raise ScenarioError(f"keys must be an integer, not {keys!r}.")
    return int(keys)


def scenario(
    seed: int,
    skew: float = (0.0, 0.5, 0.8, 1.0, 1.2, 1.5, 2.0),  # type: ignore[assignment]
    cure: str = CURES,  # type: ignore[assignment]
    nodes: int = 6,
    keys: Any = None,
    written: float = 0.01,
    clients: int = 20,
    parts: int = 8,
    replicas: int = 0,
) -> dict[str, Any]:
    """Compute the load on the busiest node for one Zipf exponent `skew` and one mitigation `cure`.

    A tuple as a default lists the values that the simulator tries, one per call. `cure` is "none", "client caching" (by
    `clients` clients), "replica reads" or "split key" (the hottest key becomes `parts` keys). `written` is the fraction
    of requests that are writes. Returns two percentages of all requests: `busiest_percent` reach the busiest node, and
    `reaching_a_node_percent` are not answered from a client's cache. Also returns the number of `primaries`.
    """
    if cure not in CURES:
        raise ScenarioError(f"Unknown cure {cure!r}. Choose from: {', '.join(CURES)}.")
    keys = _resolve_keys(keys)
    if not 0 <= written <= 1 or min(nodes, keys if isinstance(keys, int) else 1, clients, parts) < 1:
        raise ScenarioError("written must be between 0 and 1, and nodes, keys, clients and parts must be at least 1.")
    reads = 1 - written
    uncached_reads = reads
    if cure == "client caching":
        # Among one client's reads and all clients' writes of a key, a read reaches the node if it directly follows a
        # write.
        uncached_reads = reads * written / (written + reads / clients) if reads else 0.0
    readers = _count_readers(nodes, replicas, cure)
    primaries = len(readers)
    loads = [0.0] * primaries
    shares = _compute_shares(keys, seed, skew)
    hottest = max(shares, key=shares.__getitem__)
    for key, share in shares.items():
        count = parts if cure == "split key" and key == hottest else 1
        for part in range(count):
            # The parts lose the key's hash tag, which would keep them in one slot.
            name = b"%b:%d" % (key.translate(None, b"{}"), part) if count > 1 else key
            loads[key_slot(name) * primaries // SLOT_COUNT] += share / count
    served = max(load * (written + uncached_reads / count) for load, count in zip(loads, readers, strict=True))
    return {
        "busiest_percent": round(100 * served, 2),
        "reaching_a_node_percent": round(100 * (written + uncached_reads), 2),
        "primaries": primaries,
        **({"source": keys.description} if isinstance(keys, KeySource) else {}),
    }


def _count_readers(nodes: int, replicas: int, cure: str) -> list[int]:
    """Divide `nodes` nodes into shards, and return for each shard how many of its nodes serve reads."""
    if not 0 <= replicas < nodes:
        raise ScenarioError(f"replicas={replicas} is out of range. With {nodes} nodes, set it from 0 to {nodes - 1}.")
    if cure != "replica reads":
        return [1] * (nodes // (1 + replicas))
    shards = max(1, nodes // (1 + max(1, replicas)))
    return [len(range(shard, nodes, shards)) for shard in range(shards)]


def _compute_shares(keys: Keys, seed: int, skew: float) -> dict[bytes, float]:
    """Return each key's share of all requests.

    `keys` is either a source of real keys, or the number of keys to generate with the Zipf exponent `skew`.
    """
    if isinstance(keys, int):
        weights = {b"key:%d:%d" % (seed, index): (index + 1) ** -skew for index in range(keys)}
    else:
        weights = dict(load_key_weights(keys, 0, seed))
    total = sum(weights.values())
    return {key: weight / total for key, weight in weights.items()}
