"""The output of `hashslot cluster`: tables, problem lists and JSON. Performs I/O: the terminal."""

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

import click

from hashslot.cluster.slots import format_range
from hashslot.formats.host_port import HostPort
from hashslot.formats.quantities import format_bytes, format_count
from hashslot.formats.tables import format_table
from hashslot.health.checks import KeyCounts, Problem, Severity, format_slots
from hashslot.health.observed import ObservedCluster, ObservedNode
from hashslot.node.text.terminal import escape_text
from hashslot.placement.layout import PlannedShard
from hashslot.placement.load_plan import LoadPlan
from hashslot.placement.moves import Move, apply_moves
from hashslot.placement.repairs import RepairPlan
from hashslot.placement.slot_loads import COUNTERS, MEMORY, SlotLoads

_RANGES_SHOWN = 6


def print_line(text: str) -> None:
    """Print `text` with control characters escaped."""
    click.echo(escape_text(text, keep="\n"))


def print_table(headings: Sequence[str], rows: Iterable[Sequence[str]], *, right: Collection[str] = ()) -> None:
    """Print `rows` as a table with a blank line after it. The columns whose headings are in `right` are right-aligned."""
    click.echo(format_table(headings, rows, right=right) + "\n")


# The cluster --------------------------------------------------------------------------------------------------------


def _order_by_shard(observed: ObservedCluster) -> list[ObservedNode]:
    """Return all nodes in display order: each primary followed by its replicas, then any remaining nodes."""
    order: list[ObservedNode] = []
    for primary in observed.primaries:
        replicas = sorted(observed.replicas_of(primary.id), key=lambda member: (member.host.name, member.host.port))
        order += [primary, *replicas]
    listed = {member.id for member in order}
    return order + [member for member in observed.members.values() if member.id not in listed]


def _format_node_state(observed: ObservedCluster, member: ObservedNode) -> str:
    """Return the "state" cell for `member` in the node table, in colour.

    It shows "unreachable", a failure flag or a replication link that is not up, and otherwise the node's
    `cluster_state`, followed by its `sync_state` in a synchronous shard.
    """
    if not member.is_reachable:
        return click.style("unreachable", fg="red")
    flags = observed.reported_flags(member.id) & {"fail", "fail?"}
    if flags:
        return click.style("failed", fg="red") if "fail" in flags else click.style("fail?", fg="yellow")
    if not member.is_primary and member.link_status != "up":
        return click.style(f"link {member.link_status or 'unknown'}", fg="yellow")
    return ", ".join([member.state or "unknown", *filter(None, [member.sync_state])])


def print_nodes(observed: ObservedCluster) -> None:
    """Print a table with one row per node, with replicas below their primary."""
    headings = ["node", "id", "role", "zone", "slots", "keys", "epoch", "server", "state"]
    if not any(member.zone for member in observed.members.values()):
        headings.remove("zone")
    rows = []
    for member in _order_by_shard(observed):
        cells = {
            "node": member.name if member.is_primary else f"  {member.name}",
            "id": member.id[:8],
            "role": "primary" if member.is_primary else "replica",
            "zone": member.zone,
            "slots": f"{len(observed.slots.get(member.id, ())):,}" if member.is_primary else "",
            "keys": "" if member.keys is None else f"{member.keys:,}",
            "epoch": str(member.entry.config_epoch),
            "server": member.server,
        }
        rows.append([*(escape_text(cells[heading]) for heading in headings[:-1]), _format_node_state(observed, member)])
    print_table(headings, rows, right=("slots", "keys", "epoch"))


def format_summary(observed: ObservedCluster) -> str:
    """Return a one-line summary of the cluster: its primaries, covered slots, keys, replicas and nodes."""
    owning = [member for member in observed.members.values() if member.is_primary and observed.slots.get(member.id)]
    covered = sum(len(slots) for slots in observed.slots.values())
    keys = sum(member.keys or 0 for member in owning)
    replicas = sum(not member.is_primary for member in observed.members.values())
    return (
        f"{format_count(len(owning), 'primary owns', 'primaries own')} {covered:,} of 16,384 slots with "
        f"{format_count(keys, 'key')}; {format_count(replicas, 'replica')}, "
        f"{format_count(len(observed.members), 'node')} in all."
    )


def print_problems(problems: Sequence[Problem]) -> None:
    """Print each problem with its severity, followed by its advice."""
    for problem in problems:
        label, colour = ("ERROR", "red") if problem.severity is Severity.ERROR else ("warning", "yellow")
        click.echo(f"{click.style(label, fg=colour)} {escape_text(problem.text)}")
        if problem.advice:
            click.secho(f"        {escape_text(problem.advice)}", dim=True)


def print_json(value: Any) -> None:
    """Print `value` as indented JSON."""
    print(json.dumps(value, indent=2))


def cluster_to_json(observed: ObservedCluster) -> dict[str, Any]:
    """Return the slot coverage and the nodes of the cluster, as printed by `--json`."""
    return {
        "slots_covered": sum(len(slots) for slots in observed.slots.values()),
        "nodes": [
            {
                "id": member.id,
                "host": member.host.name,
                "port": member.host.port,
                "nodename": member.nodename,
                "zone": member.zone,
                "role": "primary" if member.is_primary else "replica",
                "primary": member.entry.primary,
                "slots": [list(slots) for slots in observed.slot_ranges(member.id)] if member.is_primary else [],
                "slot_count": len(observed.slots.get(member.id, ())) if member.is_primary else 0,
                "keys": member.keys,
                "config_epoch": member.entry.config_epoch,
                "current_epoch": member.current_epoch,
                "server": member.server,
                "reachable": member.is_reachable,
                "trouble": member.error,
                "cluster_state": member.state,
                "down_reason": member.down_reason,
                "waiting_for": list(member.awaited),
                "link": member.link_status,
                "sync_state": member.sync_state,
                "offset": member.offset,
                "flags": sorted((member.entry.flags | observed.reported_flags(member.id)) - {"myself"}),
            }
            for member in _order_by_shard(observed)
        ],
    }


def problem_to_json(problem: Problem) -> dict[str, Any]:
    """Return `problem` as a JSON-serializable dict of its kind, severity, text, advice, slots and nodes."""
    return {
        "kind": problem.kind,
        "severity": problem.severity.value,
        "text": problem.text,
        "advice": problem.advice,
        "slots": [list(slots) for slots in problem.slots],
        "nodes": list(problem.nodes),
    }


# Plans --------------------------------------------------------------------------------------------------------------


def print_layout(shards: Sequence[PlannedShard], zones: Mapping[HostPort, str] | None = None) -> None:
    """Print the shards that `create` would set up, with the availability zone of each node in `zones`."""
    rows = []
    for shard in shards:
        primary, *replicas = (
            f"{node} ({escape_text(zones[node])})" if zones and zones.get(node) else str(node)
            for node in (shard.primary, *shard.replicas)
        )
        rows.append((format_range(shard.slots), primary, ", ".join(replicas)))
    print_table(("slots", "primary", "replicas"), rows)


def print_moves(observed: ObservedCluster, moves: Sequence[Move], protocols: Sequence[str], keys: KeyCounts) -> None:
    """Print a table with each move's source, target, slots, number of keys and migration method.

    `protocols` has the method's name for each of `moves`, and `keys` the key counts per node and slot.
    """
    rows = []
    for move, protocol in zip(moves, protocols, strict=True):
        count = sum(keys.get(move.source, {}).get(slot, 0) for slot in move.slots)
        ranges = ", ".join(map(format_range, move.ranges[:_RANGES_SHOWN]))
        if len(move.ranges) > _RANGES_SHOWN:
            ranges += ", ..."
        source = observed.display_name(move.source)
        target = observed.display_name(move.target)
        rows.append((source, target, f"{len(move.slots):,}", ranges, f"{count:,}", protocol))
    print_table(("from", "to", "slots", "ranges", "keys", "method"), rows, right=("slots", "keys"))


def print_slot_counts(observed: ObservedCluster, moves: Sequence[Move]) -> None:
    """Print each primary's number of slots before and after `moves`."""
    after = {node: len(slots) for node, slots in observed.slots.items()}
    for move in moves:
        after[move.source] -= len(move.slots)
        after[move.target] += len(move.slots)
    rows = [(observed.display_name(node), f"{len(slots):,}", f"{after[node]:,}") for node, slots in observed.slots.items()]
    print_table(("primary", "slots now", "afterwards"), rows, right=("slots now", "afterwards"))


_LOAD_UNITS = {"cpu": "CPU us/s", "requests": "requests/s", "memory": "bytes", "keys": "keys"}


def print_loads(observed: ObservedCluster, loads: SlotLoads, plan: LoadPlan, by: str) -> None:
    """Print each primary's share of the metric `by` of `loads`, and its memory, before and after `plan`."""
    total = sum(plan.before.values())
    seconds = loads.period_s if by in COUNTERS else 1
    columns = {
        _LOAD_UNITS[by]: [f"{load / seconds:,.0f}" for load in plan.before.values()],
        "share now": [f"{load / total:.1%}" for load in plan.before.values()],
    }
    placements = {"memory now": observed.slots}
    if plan.moves:
        columns["afterwards"] = [f"{abs(plan.after[node]) / total:.1%}" for node in plan.before]
        placements["memory afterwards"] = apply_moves(observed.slots, plan.moves)
    if by != MEMORY and loads.has_load(MEMORY):
        for heading, slots in placements.items():
            columns[heading] = [format_bytes(loads.sum_slots(MEMORY, slots[node])) for node in plan.before]
    rows = zip(map(observed.display_name, plan.before), *columns.values(), strict=True)
    print_table(("primary", *columns), rows, right=columns)


def print_repairs(observed: ObservedCluster, plan: RepairPlan) -> None:
    """Print the CLUSTER MEETs and the table of slot repairs in `plan`, which the `fix` command would perform."""
    for meeting in plan.meetings:
        print_line(f"{observed.display_name(meeting.initiator)} meets {observed.display_name(meeting.target)}.")
    if plan.slots:
        rows = [
            (
                format_slots(repair.slots),
                repair.reason,
                observed.display_name(repair.current_owner),
                observed.display_name(repair.new_owner),
                ", ".join(observed.display_name(node) for node in repair.key_sources) or "-",
            )
            for repair in plan.slots
        ]
        print_table(("slots", "problem", "owner", "new owner", "keys from"), rows)
