"""What would a rebalance or a new node change in a running cluster?

`of` is HOST:PORT of any node of it (redis://USER:PASSWORD@HOST:PORT, rediss:// for TLS), or a file that save=FILE has
written. It is only asked: nothing is moved. `by` is what counts as load, one of the metrics of CLUSTER SLOT-STATS; CPU time
where the cluster counts it (`cluster-slot-stats-enabled yes`), else keys.

- rebalance: as many slots for each node, as `hashslot cluster rebalance` does it.
- even load: slots move from busy nodes to others until all have the same load, as far as single slots allow.
- new node: one more, with its part of the slots. new node with even load: with its part of the load.

The commands that would do it stand below the table.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any

from cluster.admin import moves
from cluster.admin.moves import Move
from gossip.ids import NodeId
from node.simulation.loads import KEYS, Loads, ask, read, write
from node.simulation.values import ScenarioError, known

CHART = {"y": "busiest_percent", "x": "plan"}
HERE = True
"""In this process: the cluster is asked once."""
PLANS = ("as it is", "rebalance", "even load", "new node", "new node with even load")
NEW = NodeId("new")


def scenario(of: str = "127.0.0.1:7000", by: str = "", plan: str = PLANS, save: str = "") -> dict[str, Any]:  # type: ignore[assignment]
    if plan not in PLANS:
        raise ScenarioError(f"there is no plan {plan!r}: there are {'; '.join(PLANS)}")
    loads = _loads(of)
    if save:
        write(Path(save), loads)
    metric = known(by, [name.replace("-", "_") for name in loads.costs], "metric").replace("_", "-") if by else loads.best()
    costs = loads.costs[metric]
    slots = {node: list(own) for node, own in loads.slots.items()}
    if plan.startswith("new"):
        slots[NEW] = []
    planned: Sequence[Move] = ()
    if plan.endswith("even load"):
        planned = evened(slots, costs)
    elif plan != "as it is":
        planned = moves.rebalance(slots, {}, use_empty=True)
    for move in planned:
        slots[move.source] = sorted(set(slots[move.source]) - set(move.slots))
        slots[move.target] = sorted([*slots[move.target], *move.slots])
    total = sum(costs) or 1
    parts = {node: sum(costs[slot] for slot in own) / total for node, own in slots.items()}
    moved = [slot for move in planned for slot in move.slots]
    return {
        "busiest_percent": round(100 * max(parts.values()), 2),
        "slots_moved": len(moved),
        "keys_moved": sum(loads.costs.get(KEYS, costs)[slot] for slot in moved),
        "shares": f"{plan}, {metric}: " + ", ".join(f"{node} {part:.1%}" for node, part in parts.items()),
        "commands": "\n".join(_commands(plan, planned, next(iter(loads.slots)))),
    }


def _commands(plan: str, planned: Sequence[Move], entry: str) -> list[str]:
    """What does it."""
    added = [f"hashslot cluster add-node NEW {entry}"] if plan.startswith("new") else []
    if not plan.endswith("even load"):
        return [*added, f"hashslot cluster rebalance {entry} --use-empty-primaries"] if planned else []
    return added + [
        f"hashslot cluster reshard {entry} --to {'NEW' if move.target == NEW else move.target} --ranges "
        + ",".join(f"{first}-{last}" if first != last else str(first) for first, last in move.ranges)
        for move in planned
    ]


@lru_cache(maxsize=4)
def _loads(of: str) -> Loads:
    return read(Path(of)) if Path(of).is_file() else ask(of)


def evened(slots: dict[NodeId, list[int]], costs: Sequence[int]) -> list[Move]:
    """Moves after which all nodes have the same load, as nearly as whole slots allow: the dearest first."""
    load = {node: sum(costs[slot] for slot in own) for node, own in slots.items()}
    mean = sum(load.values()) / len(load)
    given: dict[tuple[NodeId, NodeId], list[int]] = {}
    for source in sorted(slots, key=lambda node: (-load[node], node)):
        for slot in sorted(slots[source], key=lambda slot: (-costs[slot], slot)):
            target = min(load, key=lambda node: (load[node], node))
            cost = costs[slot]
            if load[source] <= mean or not cost:
                break
            if load[source] - cost >= mean - cost / 2 and load[target] + cost <= mean + cost / 2:
                load[source], load[target] = load[source] - cost, load[target] + cost
                given.setdefault((source, target), []).append(slot)
    return [Move(source, target, tuple(sorted(some))) for (source, target), some in given.items()]
