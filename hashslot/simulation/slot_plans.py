"""Choose a measure of load, plan slot moves by it, and format the commands that carry them out. No I/O."""

from collections.abc import Sequence

from hashslot.admin.balancing.load_sampler import BYTES_IN, CPU_USEC, KEY_COUNT, MEMORY_BYTES
from hashslot.cluster.slots import format_range
from hashslot.gossip.ids import NodeId
from hashslot.placement.load_plan import plan_by_load
from hashslot.placement.moves import Move, SlotsByNode, plan_rebalance
from hashslot.plan.totals.layouts import apply_moves, list_moves, plan_resize
from hashslot.simulation.slot_loads import SlotLoads
from hashslot.simulation.values import resolve_name

METRICS = {"cpu": CPU_USEC, "requests": BYTES_IN, "memory": MEMORY_BYTES, "keys": KEY_COUNT}
"""The choices of `rebalance --by`, each with the nearest metric of CLUSTER SLOT-STATS."""


def choose_metric(loads: SlotLoads, by: str) -> str:
    """Resolve the user's metric name `by` to a key of `loads.costs`. An empty `by` selects the default metric."""
    if not by:
        by = loads.choose_default_metric()
    names = [name.replace("-", "_") for name in loads.costs]
    return resolve_name(by if by in loads.costs else METRICS.get(by, by), names, "metric").replace("_", "-")


def plan_balancing(slots: SlotsByNode, costs: Sequence[float] | None) -> Sequence[Move]:
    """Return the moves of `hashslot cluster rebalance` among the nodes of `slots`: by number, or by their `costs`."""
    if costs is None:
        return plan_rebalance(slots, {}, use_empty=True)
    return plan_by_load(slots, costs).moves


def plan_resizing(slots: SlotsByNode, names: Sequence[NodeId], costs: Sequence[float] | None) -> Sequence[Move]:
    """Return the moves after which the nodes in `names` share the `slots` evenly: by number, or by their `costs`."""
    if costs is None:
        return plan_resize(slots, names)
    is_shrinking = any(owned and node not in names for node, owned in slots.items())
    emptied = apply_moves(slots, plan_resize(slots, names) if is_shrinking else ())
    remaining = {node: emptied.get(node, []) for node in names}
    return list_moves(slots, apply_moves(remaining, plan_by_load(remaining, costs).moves))


def format_commands(planned: Sequence[Move], before: SlotsByNode, names: Sequence[NodeId], *, by_load: bool) -> list[str]:
    """Return the `hashslot cluster` command lines for the moves `planned`, from the nodes `before` to those in `names`."""
    entry = names[0]
    added = [f"hashslot cluster add-node {node.upper()} {entry}" for node in names if node not in before]
    removed = [f"hashslot cluster del-node {entry} {node}" for node, owned in before.items() if owned and node not in names]
    if not by_load and not removed:
        return [*added, f"hashslot cluster rebalance {entry} --use-empty-primaries"] if planned else []
    moved = [
        f"hashslot cluster reshard {entry} --to {move.target if move.target in before else move.target.upper()} --ranges "
        + ",".join(map(format_range, move.ranges))
        for move in planned
    ]
    return added + moved + removed
