"""What would a rebalance or a new node change in a running cluster?

`of` is the address of any node (HOST:PORT, redis://USER:PASSWORD@HOST:PORT, or rediss:// for TLS), a backup, or a file
written with save=FILE. The cluster is only queried; nothing is moved. `by` is what counts as load: cpu, requests, memory,
keys or a metric of CLUSTER SLOT-STATS. It defaults to CPU time if the cluster counts that (`cluster-slot-stats-enabled
yes`), and otherwise to the number of keys. Requests and CPU time are measured for the time in `sample`, or taken from the
MONITOR log in `log`. With `max-memory`, such as 4GB, evening out the load leaves no node with more data.

The plans are:
- rebalance: every node gets the same number of slots, as with `hashslot cluster rebalance`.
- even load: as little as possible moves to relieve the busiest node, as with `hashslot cluster rebalance --by`.
- new node: one node is added and gets its share of the slots.
- new node with even load: one node is added and gets its share of the load.

`shards=3,4,5,8` adds or removes nodes to reach each number, with the plans "rebalance" and "even load". `of` may also be any
source of `hashslot plan`, such as a MONITOR log. Each number of shards is then a new cluster with even slot ranges.

The busiest slots that each plan moves, and the commands that carry it out, are printed below the table.
"""

from functools import lru_cache
from itertools import product, starmap
from typing import Any

from hashslot.simulate import ScenarioError, SlotLayout

CHART = {"y": "busiest_percent", "x": "plan"}
HERE = True
"""Run in this process, so that the cluster is queried only once."""
PLANS = ("as it is", "rebalance", "even load", "new node", "new node with even load")
RESIZE_PLANS = ("rebalance", "even load")
DEFAULT_SHARDS = (3, 5, 8)
SOURCE_PARAMETERS = ("of", "by", "save", "log", "sample", "max_memory")


_measure = lru_cache(maxsize=4)(SlotLayout)


def _read_layout(of: str, by: str, save: str, log: str, sample: str, max_memory: str) -> SlotLayout:
    """Return the cluster or file `of`, measured as far as the scenario's other parameters need it."""
    needs_counters = bool(save) or by not in ("keys", "memory")
    return _measure(of, log=log, sample=sample if needs_counters else 0, all_keys=bool(max_memory))


def select_parameters(values: dict[str, list[Any]], given: set[str]) -> None:
    """Choose the shard counts and plans to compare, by updating `shards` and `plan` in `values`.

    `given` names the parameters that the user has set, which stay unchanged. If the user has set neither and no source
    names the slots' owners, `shards` becomes `DEFAULT_SHARDS`. Otherwise `shards` is removed unless the user has set it. If
    there are shard counts, `plan` defaults to `RESIZE_PLANS`.
    """
    _measure.cache_clear()
    if "shards" not in given:
        del values["shards"]
        layouts = starmap(_read_layout, product(*(values[name] for name in SOURCE_PARAMETERS)))
        if "plan" not in given and not any(layout.is_cluster for layout in layouts):
            values["shards"] = list(DEFAULT_SHARDS)
    if "shards" in values and "plan" not in given:
        values["plan"] = list(RESIZE_PLANS)


def scenario(
    of: str = "127.0.0.1:7000",
    by: str = "",
    plan: str = PLANS,  # type: ignore[assignment]
    save: str = "",
    shards: int = 0,
    log: str = "",
    sample: str = "10s",
    max_memory: str = "",
) -> dict[str, Any]:
    """Predict the effect of `plan` (such as "rebalance" or "new node") on a real cluster, without changing it.

    `of` is a node's address or a file, `by` is the metric that counts as load, `save` is a file to store the statistics
    in, and `shards` the number of shards to end with. Returns the busiest node's share of the load, the memory of the
    fullest, what moves, and the commands that carry out the plan.
    """
    _check_plan(plan, shards)
    layout = _read_layout(of, by, save, log, sample, max_memory)
    if save:
        layout.save(save)
    layout = layout.measure_by(by)
    if max_memory:
        layout = layout.limit_memory(max_memory)
    name = f"{shards} shards, {plan}" if shards else plan
    try:
        planned = _apply_plan(layout, plan, shards)
    except ScenarioError as error:
        if not max_memory:
            raise
        return {"problem": f"{name}: {error}"}  # The data may fit with another plan.
    moves, memory = planned.moves, planned.memory
    shares = ", ".join(f"{node} {share:.1%}" for node, share in planned.shares.items())
    return {
        "busiest_percent": round(100 * max(planned.shares.values()), 2),
        "fullest_node_mb": max(memory.values()) / 1e6 if memory else None,
        "slots_moved": len(moves.slots),
        "keys_moved": moves.keys,
        "moved_mb": moves.memory / 1e6 if memory else None,
        "notes": "\n".join(planned.notes),
        "shares": f"{name}, {planned.metric}: {shares}",
        "moves": planned.describe_moves(),
        "commands": "\n".join(planned.commands),
    }


def _check_plan(plan: str, shards: int) -> None:
    """Raise ScenarioError unless `plan` is known, and can be combined with a number of `shards` if there is one."""
    if shards and plan not in RESIZE_PLANS:
        raise ScenarioError(f"Unknown plan {plan!r} for a number of shards. Choose from: {', '.join(RESIZE_PLANS)}.")
    if plan not in PLANS:
        raise ScenarioError(f"Unknown plan {plan!r}. Choose from: {', '.join(PLANS)}.")


def _apply_plan(layout: SlotLayout, plan: str, shards: int) -> SlotLayout:
    """Return what `layout` becomes under `plan`. `shards` is the number of shards to end with, or 0."""
    if plan == "as it is":
        return layout
    by_load = plan.endswith("even load")
    if shards:
        return layout.resize(shards, by_load=by_load)
    if plan.startswith("new node"):
        return layout.rebalance(add=["new"], by_load=by_load)
    return layout.rebalance(by_load=by_load)
