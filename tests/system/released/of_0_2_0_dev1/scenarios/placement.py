"""How do slots compare with other ways to place keys: who has most, and how much moves when a node comes or goes?

`scheme`: slots, ring (consistent hashing with 160 virtual nodes each), rendezvous, jump, modulo, or FILE.py:FUNCTION, which
gets a key and the names of all nodes and returns one of them. `keys`: uniform, zipf, tagged, a file with a key a line, or
FILE.py:FUNCTION, which returns keys.
"""

from __future__ import annotations

from typing import Any

from node.simulation.keys import function_in
from node.simulation.keys import keys as keys_of
from node.simulation.placement import SCHEMES, Keys, Own, Scheme
from node.simulation.values import ScenarioError, known

CHART = {"y": "largest_over_mean", "x": "keys", "by": "scheme"}


def scenario(
    seed: int, keys: Any = ("uniform", "zipf", "tagged"), scheme: Any = tuple(SCHEMES), nodes: int = 10, count: int = 50_000
) -> dict[str, Any]:
    if nodes < 2:
        raise ScenarioError("one node has everything: give nodes=2 or more")
    weights = keys_of(keys, count, seed)
    names = [f"node{at + 1}" for at in range(nodes)]
    some = Keys(list(weights))
    before = _made(scheme, names).place(some)
    loads = dict.fromkeys(names, 0.0)
    for key, node in zip(weights, before, strict=True):
        loads[node] += weights[key]
    grown, shrunk = _made(scheme, names), _made(scheme, names)
    grown.add("new")
    shrunk.remove(names[nodes // 2])
    return {
        "largest_over_mean": round(max(loads.values()) * nodes / sum(loads.values()), 4),
        "moved_by_new_node_percent": _moved(before, grown.place(some)),
        "moved_by_lost_node_percent": _moved(before, shrunk.place(some)),
    }


def _made(scheme: Any, names: list[str]) -> Scheme:
    if callable(scheme) or ".py:" in scheme:
        return Own(names, scheme if callable(scheme) else function_in(scheme))
    return SCHEMES[known(scheme, list(SCHEMES), "scheme")](names)


def _moved(before: list[str], after: list[str]) -> float:
    return round(100 * sum(one != other for one, other in zip(before, after, strict=True)) / len(before), 2)
