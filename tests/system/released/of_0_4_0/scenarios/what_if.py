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

`shards=3,4,5,8` adds or removes nodes to reach each number, with the plans "rebalance" and "even load". `of` may also be any
source of `hashslot plan`, such as a MONITOR log. Each number of shards is then a new cluster with even slot ranges.

The commands that carry out each plan are printed below the table.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any

from hashslot.admin.load_sampler import BYTES_IN, CPU_USEC, KEY_COUNT, MEMORY_BYTES
from hashslot.cluster.admin.load_plan import plan_by_load
from hashslot.cluster.admin.moves import Move, SlotsByNode, plan_rebalance
from hashslot.cluster.slots import format_range
from hashslot.gossip.ids import NodeId
from hashslot.plan.layouts import apply_moves, divide_evenly, list_moves, plan_resize, sum_costs
from hashslot.plan.options import DEFAULT_SHARDS, MAX_SHARDS
from hashslot.simulation.slot_loads import STANDALONE, SlotLoads, fetch_slot_loads, read_slot_loads, save_slot_loads
from hashslot.simulation.values import ScenarioError, resolve_name

CHART = {"y": "busiest_percent", "x": "plan"}
HERE = True
"""Run in this process, so that the cluster is queried only once."""
PLANS = ("as it is", "rebalance", "even load", "new node", "new node with even load")
RESIZE_PLANS = ("rebalance", "even load")
NEW = NodeId("new")
METRICS = {"cpu": CPU_USEC, "requests": BYTES_IN, "memory": MEMORY_BYTES, "keys": KEY_COUNT}
"""The choices of `rebalance --by`, each with the nearest metric of CLUSTER SLOT-STATS."""


def select_parameters(values: dict[str, list[Any]], given: set[str]) -> None:
    """Adjust `values` to compare numbers of shards if the user has `given` them, or if the sources are no clusters.

    Otherwise the parameter `shards` is removed.
    """
    if "shards" not in given:
        del values["shards"]
        if "plan" not in given and all(STANDALONE in _get_slot_loads(of).slots for of in values["of"]):
            values["shards"] = list(DEFAULT_SHARDS)
    if "shards" in values and "plan" not in given:
        values["plan"] = list(RESIZE_PLANS)


def scenario(
    of: str = "127.0.0.1:7000",
    by: str = "",
    plan: str = PLANS,  # type: ignore[assignment]
    save: str = "",
    shards: int = 0,
) -> dict[str, Any]:
    """Predict the effect of `plan` (such as "rebalance" or "new node") on a real cluster, without changing it.

    `of` is a node's address or a file, `by` is the metric that counts as load, `save` is a file to store the statistics
    in, and `shards` the number of shards to end with. Returns the busiest node's share of the load, the slots and keys
    moved, and the commands that carry out the plan.
    """
    if plan not in (RESIZE_PLANS if shards else PLANS):
        choices = ", ".join(RESIZE_PLANS if shards else PLANS)
        raise ScenarioError(f"Unknown plan {plan!r}{' for a number of shards' if shards else ''}. Choose from: {choices}.")
    if not 0 <= shards <= MAX_SHARDS:
        raise ScenarioError(f"shards must be between 1 and {MAX_SHARDS:,}.")
    loads = _get_slot_loads(of)
    if save:
        save_slot_loads(Path(save), loads)
    metric = _choose_metric(loads, by)
    costs = loads.costs[metric]
    is_cluster = STANDALONE not in loads.slots
    before = loads.slots if is_cluster or not shards else divide_evenly(shards)
    if shards:
        owners = [node for node, owned in before.items() if owned]
        names = [*owners, *(NodeId(f"{NEW}{number}") for number in range(1, shards - len(owners) + 1))][:shards]
        planned = _plan_resize(before, names, costs if plan == "even load" else None)
    else:
        names = [*before, *[NEW] * plan.startswith("new")]
        planned = _plan_moves(plan, {node: before.get(node, []) for node in names}, costs)
    after, total = apply_moves(before, planned), sum(costs) or 1
    shares = {node: sum_costs(after.get(node, ()), costs) / total for node in names}
    moved = [slot for move in planned for slot in move.slots]
    return {
        "busiest_percent": round(100 * max(shares.values()), 2),
        "slots_moved": len(moved),
        "keys_moved": sum(loads.costs.get(KEY_COUNT, costs)[slot] for slot in moved),
        "shares": f"{plan}, {metric}: " + ", ".join(f"{node} {share:.1%}" for node, share in shares.items()),
        "commands": "\n".join(_format_commands(plan, planned, before, names)) if is_cluster else "",
    }


def _choose_metric(loads: SlotLoads, by: str) -> str:
    """Return the name of the metric of `loads` that `by` selects."""
    if not by:
        by = loads.choose_default_metric()
    names = [name.replace("-", "_") for name in loads.costs]
    return resolve_name(by if by in loads.costs else METRICS.get(by, by), names, "metric").replace("_", "-")


def _plan_moves(plan: str, slots: SlotsByNode, costs: Sequence[float]) -> Sequence[Move]:
    """Return the moves of `plan` among the nodes that own `slots`."""
    if plan.endswith("even load"):
        return plan_by_load(slots, costs).moves
    return () if plan == "as it is" else plan_rebalance(slots, {}, use_empty=True)


def _plan_resize(slots: SlotsByNode, names: Sequence[NodeId], costs: Sequence[float] | None) -> Sequence[Move]:
    """Return the moves after which the nodes in `names` share the `slots` evenly: by number, or by their `costs`."""
    if costs is None:
        return plan_resize(slots, names)
    is_shrinking = any(owned and node not in names for node, owned in slots.items())
    emptied = apply_moves(slots, plan_resize(slots, names) if is_shrinking else ())
    remaining = {node: emptied.get(node, []) for node in names}
    return list_moves(slots, apply_moves(remaining, plan_by_load(remaining, costs).moves))


def _format_commands(plan: str, planned: Sequence[Move], before: SlotsByNode, names: Sequence[NodeId]) -> list[str]:
    """Return the `hashslot cluster` command lines that would carry out `plan`, such as "rebalance" or "new node".

    `planned` holds the plan's slot moves, which lead from the nodes `before` to those in `names`.
    """
    entry = names[0]
    added = [f"hashslot cluster add-node {node.upper()} {entry}" for node in names if node not in before]
    removed = [f"hashslot cluster del-node {entry} {node}" for node, owned in before.items() if owned and node not in names]
    if not plan.endswith("even load") and not removed:
        return [*added, f"hashslot cluster rebalance {entry} --use-empty-primaries"] if planned else []
    moved = [
        f"hashslot cluster reshard {entry} --to {move.target if move.target in before else move.target.upper()} --ranges "
        + ",".join(map(format_range, move.ranges))
        for move in planned
    ]
    return added + moved + removed


@lru_cache(maxsize=4)
def _get_slot_loads(source: str) -> SlotLoads:
    """Return the loads from the file or the running server that `source` names, caching the result."""
    return read_slot_loads(Path(source)) if Path(source).exists() else fetch_slot_loads(source)
