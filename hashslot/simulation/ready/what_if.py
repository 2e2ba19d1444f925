"""What would a rebalance or a new node change in a running cluster?

`of` is the address of any node (HOST:PORT, redis://USER:PASSWORD@HOST:PORT, or rediss:// for TLS), or a file written
with save=FILE. The cluster is only queried; nothing is moved. `by` is what counts as load: cpu, requests, memory,
keys or a metric of CLUSTER SLOT-STATS, each as the nodes have counted it so far. It defaults to CPU time if the cluster
counts that (`cluster-slot-stats-enabled yes`), and otherwise to the number of keys.

The plans are:
- rebalance: every node gets the same number of slots, as with `hashslot cluster rebalance`.
- even load: as few slots as possible move to relieve the busiest node, as with `hashslot cluster rebalance --by`.
- new node: one node is added and gets its share of the slots.
- new node with even load: one node is added and gets its share of the load.

The commands that carry out each plan are printed below the table.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any

from hashslot.admin.load_sampler import BYTES_IN, CPU_USEC, KEY_COUNT, MEMORY_BYTES
from hashslot.cluster.admin import moves
from hashslot.cluster.admin.load_plan import plan_by_load
from hashslot.cluster.admin.moves import Move
from hashslot.gossip.ids import NodeId
from hashslot.simulation.slot_loads import SlotLoads, fetch_slot_loads, read_slot_loads, save_slot_loads
from hashslot.simulation.values import ScenarioError, resolve_name

CHART = {"y": "busiest_percent", "x": "plan"}
HERE = True
"""Run in this process, so that the cluster is queried only once."""
PLANS = ("as it is", "rebalance", "even load", "new node", "new node with even load")
NEW = NodeId("new")
METRICS = {"cpu": CPU_USEC, "requests": BYTES_IN, "memory": MEMORY_BYTES, "keys": KEY_COUNT}
"""The choices of `rebalance --by`, each with the nearest metric of CLUSTER SLOT-STATS."""


def scenario(of: str = "127.0.0.1:7000", by: str = "", plan: str = PLANS, save: str = "") -> dict[str, Any]:  # type: ignore[assignment]
    """Predict the effect of `plan` (such as "rebalance" or "new node") on a real cluster, without changing it.

    `of` is a node's address or a file of slot statistics, `by` is the SLOT-STATS metric that counts as load, and `save`
    is a file to store the statistics in. Returns the busiest node's share of the load, the slots and keys moved, and
    the commands that carry out the plan.
    """
    if plan not in PLANS:
        raise ScenarioError(f"Unknown plan {plan!r}. Choose from: {', '.join(PLANS)}.")
    loads = _get_slot_loads(of)
    if save:
        save_slot_loads(Path(save), loads)
    metric = (
        resolve_name(METRICS.get(by, by), [name.replace("-", "_") for name in loads.costs], "metric").replace("_", "-")
        if by
        else loads.choose_default_metric()
    )
    costs = loads.costs[metric]
    slots = {node: list(owned) for node, owned in loads.slots.items()}
    if plan.startswith("new"):
        slots[NEW] = []
    planned: Sequence[Move] = ()
    if plan.endswith("even load"):
        planned = plan_by_load(slots, costs).moves
    elif plan != "as it is":
        planned = moves.plan_rebalance(slots, {}, use_empty=True)
    for move in planned:
        slots[move.source] = sorted(set(slots[move.source]) - set(move.slots))
        slots[move.target] = sorted([*slots[move.target], *move.slots])
    total = sum(costs) or 1
    shares = {node: sum(costs[slot] for slot in owned) / total for node, owned in slots.items()}
    moved = [slot for move in planned for slot in move.slots]
    return {
        "busiest_percent": round(100 * max(shares.values()), 2),
        "slots_moved": len(moved),
        "keys_moved": sum(loads.costs.get(KEY_COUNT, costs)[slot] for slot in moved),
        "shares": f"{plan}, {metric}: " + ", ".join(f"{node} {share:.1%}" for node, share in shares.items()),
        "commands": "\n".join(_format_commands(plan, planned, next(iter(loads.slots)))),
    }


def _format_commands(plan: str, planned: Sequence[Move], entry: str) -> list[str]:
    """Return the `hashslot cluster` command lines that would carry out `plan`, such as "rebalance" or "new node".

    `planned` holds the plan's slot moves, and `entry` is the address of a node of the cluster.
    """
    added = [f"hashslot cluster add-node NEW {entry}"] if plan.startswith("new") else []
    if not plan.endswith("even load"):
        return [*added, f"hashslot cluster rebalance {entry} --use-empty-primaries"] if planned else []
    return added + [
        f"hashslot cluster reshard {entry} --to {'NEW' if move.target == NEW else move.target} --ranges "
        + ",".join(f"{first}-{last}" if first != last else str(first) for first, last in move.ranges)
        for move in planned
    ]


@lru_cache(maxsize=4)
def _get_slot_loads(source: str) -> SlotLoads:
    """Return the slot statistics from the file or the running cluster that `source` names, caching the result."""
    return read_slot_loads(Path(source)) if Path(source).is_file() else fetch_slot_loads(source)
