"""How do hash slots compare with other placement schemes in balance and keys moved?

`scheme` is slots, ring (consistent hashing with 160 virtual nodes per node), rendezvous, jump, modulo, or
FILE.py:FUNCTION, a function that receives a key and the names of all nodes and returns one of the names.

`keys` is uniform, zipf, tagged, a file with one key per line, or FILE.py:FUNCTION, a function that returns keys.
"""

from __future__ import annotations

from typing import Any

from hashslot.simulation.keys import load_function, load_key_weights
from hashslot.simulation.placement import SCHEMES, CustomScheme, HashedKeys, PlacementScheme
from hashslot.simulation.values import ScenarioError, resolve_name

CHART = {"y": "largest_over_mean", "x": "keys", "by": "scheme"}


def scenario(
    seed: int, keys: Any = ("uniform", "zipf", "tagged"), scheme: Any = tuple(SCHEMES), nodes: int = 10, count: int = 50_000
) -> dict[str, Any]:
    """Measure how evenly the placement `scheme` (such as "slots" or "ring") spreads `keys` over `nodes` nodes.

    `keys` names a key file, a function or a generated set of `count` keys. Returns the busiest node's load relative to
    the mean, and the percentages of keys that move when a node is added or removed.
    """
    if nodes < 2:
        raise ScenarioError("Placement needs at least two nodes. Use nodes=2 or more.")
    weights = load_key_weights(keys, count, seed)
    names = [f"node{index + 1}" for index in range(nodes)]
    hashed_keys = HashedKeys(list(weights))
    before = _create_scheme(scheme, names).place(hashed_keys)
    loads = dict.fromkeys(names, 0.0)
    for key, node in zip(weights, before, strict=True):
        loads[node] += weights[key]
    grown, shrunk = _create_scheme(scheme, names), _create_scheme(scheme, names)
    grown.add("new")
    shrunk.remove(names[nodes // 2])
    return {
        "largest_over_mean": round(max(loads.values()) * nodes / sum(loads.values()), 4),
        "moved_by_new_node_percent": _percent_moved(before, grown.place(hashed_keys)),
        "moved_by_lost_node_percent": _percent_moved(before, shrunk.place(hashed_keys)),
    }


def _create_scheme(scheme: Any, names: list[str]) -> PlacementScheme:
    """Create the placement `scheme` (a built-in name, a function or `FILE.py:FUNCTION`) for the nodes in `names`."""
    if callable(scheme) or ".py:" in scheme:
        return CustomScheme(names, scheme if callable(scheme) else load_function(scheme))
    return SCHEMES[resolve_name(scheme, list(SCHEMES), "scheme")](names)


def _percent_moved(before: list[str], after: list[str]) -> float:
    """Return the percentage of keys that changed nodes. `before` and `after` list the node of each key,
    in the same order.
    """
    return round(100 * sum(old != new for old, new in zip(before, after, strict=True)) / len(before), 2)
