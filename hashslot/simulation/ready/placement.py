"""How do hash slots compare with other placement schemes?

`scheme` is slots, ring (consistent hashing with `vnodes` virtual nodes per node), rendezvous, jump, modulo, or
FILE.py:FUNCTION, a function that receives a key and the names of all nodes and returns one of the names.
Each seed draws another ring. With few large tags or hot keys, a scheme's balance is mostly luck, so the results include
the range that random placement gives.

`keys` is uniform, zipf, tagged, FILE.py:FUNCTION (a function that returns keys), or a source of `hashslot plan`, such as
a MONITOR log, a list of keys or an RDB file. `count` is the number of keys to generate.

`start` adds the keys that move on the way from that number of nodes. With a source and several `nodes`, it defaults to
the first of them.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from hashslot.simulate import (
    KeySource,
    ScenarioError,
    load_key_weights,
    measure_chance_imbalance,
    place_keys,
    wrap_key_source,
)

CHART = {"y": "largest_over_mean", "x": "keys", "by": "scheme", "below": "moved_by_new_node_percent"}
GENERATED_KEY_SETS = ("uniform", "zipf", "tagged")
SCHEMES = ("slots", "ring", "rendezvous", "jump", "modulo")


def select_parameters(values: dict[str, list[Any]], given: set[str]) -> None:
    """Prepare the scenario's parameter `values` in place, by opening each file or server that `keys` names.

    The parameter `count` is removed if no keys are generated. `start` is removed unless the user has `given` it. However,
    when several numbers of nodes are compared on real keys, `start` defaults to the first number. If the user has given
    `vnodes`, the default is to compare the ring with slots on uniform keys.
    """
    if "vnodes" not in given:
        del values["vnodes"]
    else:
        defaults = {"scheme": ["slots", "ring"], "keys": ["uniform"]}
        values |= {name: default for name, default in defaults.items() if name not in given}
    keys = values["keys"] = list(map(wrap_key_source, values["keys"]))
    if not any(each in GENERATED_KEY_SETS for each in keys):
        del values["count"]
    if "start" not in given:
        del values["start"]
        if len(values["nodes"]) > 1 and all(isinstance(each, KeySource) for each in keys):
            values["start"] = values["nodes"][:1]


def scenario(
    seed: int,
    keys: Any = GENERATED_KEY_SETS,
    scheme: Any = SCHEMES,
    nodes: int = 10,
    count: int = 50_000,
    start: int = 0,
    vnodes: int = 160,
) -> dict[str, Any]:
    """Measure how evenly the placement `scheme` (such as "slots" or "ring") spreads `keys` over `nodes` nodes.

    `keys` names a source, a function or a generated set of `count` keys. Returns the busiest node's load relative to
    the mean, and the percentages of keys that move when a node is added or removed, and on the way from `start` nodes.
    """
    if nodes < 2 or start < 0:
        raise ScenarioError("Placement needs at least two nodes. Use nodes=2 or more.")
    keys = wrap_key_source(keys)
    weights = load_key_weights(keys, count, seed)
    names = [f"node{index + 1}" for index in range(nodes)]
    place = partial(place_keys, weights, scheme, seed=seed, vnodes=vnodes)
    before = place(names)
    loads = dict.fromkeys(names, 0.0)
    for key, node in zip(weights, before, strict=True):
        loads[node] += weights[key]
    grown = place(names, add=["new"])
    shrunk = place(names, remove=[names[nodes // 2]])
    lucky, unlucky = measure_chance_imbalance(weights, nodes)
    metrics: dict[str, Any] = {
        "largest_over_mean": round(max(loads.values()) * nodes / sum(loads.values()), 4),
        "moved_by_new_node_percent": _percent_moved(before, grown),
        "moved_by_lost_node_percent": _percent_moved(before, shrunk),
        "largest_over_mean_by_chance_low": lucky,
        "largest_over_mean_by_chance_high": unlucky,
    }
    if start:
        metrics["moved_from_start_percent"] = _measure_resize(place, start, nodes)
    if isinstance(keys, KeySource):
        total = sum(loads.values())
        shares = " ".join(f"{load / total:.1%}" for load in loads.values())
        metrics |= {"source": keys.description, "shares": f"{getattr(scheme, '__name__', scheme)}, {nodes} nodes: {shares}"}
    return metrics


def _measure_resize(place: Callable[..., list[str]], start: int, nodes: int) -> float:
    """Return the percentage of keys that `place` puts on another node if `start` nodes become `nodes`, one at a time."""
    names = [f"node{index + 1}" for index in range(max(start, nodes))]
    before = place(names[:start])
    after = place(names[:start], add=names[start:], remove=reversed(names[nodes:]))
    return _percent_moved(before, after)


def _percent_moved(before: list[str], after: list[str]) -> float:
    """Return the percentage of keys that changed nodes. `before` and `after` list the node of each key,
    in the same order.
    """
    return round(100 * sum(old != new for old, new in zip(before, after, strict=True)) / len(before), 2)
