"""What `hashslot cluster` prints: tables of nodes, problems and plans, progress bars, JSON. I/O (terminal)."""

from __future__ import annotations

import json
from collections.abc import Sequence
from types import TracebackType
from typing import Any, Self

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn
from rich.table import Table
from rich.text import Text

from hashslot.cluster.admin.checks import KeyCounts, Problem, Severity, format_slots
from hashslot.cluster.admin.layout import PlannedShard
from hashslot.cluster.admin.moves import Move
from hashslot.cluster.admin.observed import ObservedCluster, ObservedNode
from hashslot.cluster.admin.repairs import RepairPlan
from hashslot.cluster.slots import format_range, slots_to_ranges

_PIPE_WIDTH = 110
"""Where the output is no terminal."""


def make_console(*, stderr: bool = False) -> Console:
    """Where things are printed. A pipe gets lines that are long enough for a table."""
    out = Console(stderr=stderr, highlight=False)
    return out if out.is_terminal else Console(stderr=stderr, highlight=False, width=_PIPE_WIDTH)


def print_line(text: str) -> None:
    """A line of plain text, never wrapped or marked up."""
    make_console().print(text, markup=False, soft_wrap=True)


def _make_table(*columns: str, right: Sequence[str] = ()) -> Table:
    table = Table(header_style="bold")
    for column in columns:
        table.add_column(column, justify="right" if column in right else "left", overflow="fold")
    return table


def _add_row(table: Table, *cells: str | Text) -> None:
    """Add a row. A plain text is no markup: [fd00::1] is an address."""
    table.add_row(*(Text(cell) if isinstance(cell, str) else cell for cell in cells))


# The cluster --------------------------------------------------------------------------------------------------------


def _order_by_shard(picture: ObservedCluster) -> list[ObservedNode]:
    """Primaries with their replicas below them."""
    order: list[ObservedNode] = []
    for primary in picture.primaries:
        replicas = sorted(picture.replicas_of(primary.id), key=lambda one: (one.host.name, one.host.port))
        order += [primary, *replicas]
    seen = {one.id for one in order}
    return order + [one for one in picture.members.values() if one.id not in seen]


def _format_node_state(picture: ObservedCluster, one: ObservedNode) -> str:
    if not one.is_reachable:
        return "[red]unreachable[/]"
    flags = picture.reported_flags(one.id) & {"fail", "fail?"}
    if flags:
        return "[red]failed[/]" if "fail" in flags else "[yellow]fail?[/]"
    if not one.is_primary and one.link_status != "up":
        return f"[yellow]link {one.link_status or 'unknown'}[/]"
    return one.state or "unknown"


def print_nodes(picture: ObservedCluster) -> None:
    """One line a node, replicas below their primary."""
    table = _make_table("node", "id", "role", "slots", "keys", "epoch", "server", "state", right=("slots", "keys", "epoch"))
    for one in _order_by_shard(picture):
        role = "primary" if one.is_primary else "replica"
        slots = f"{len(picture.slots.get(one.id, ())):,}" if one.is_primary else ""
        keys = "" if one.keys is None else f"{one.keys:,}"
        name = one.name if one.is_primary else f"└ {one.name}"
        epoch = str(one.entry.config_epoch)
        _add_row(
            table, name, one.id[:8], role, slots, keys, epoch, one.server, Text.from_markup(_format_node_state(picture, one))
        )
    make_console().print(table)


def format_summary(picture: ObservedCluster) -> str:
    """One line about the whole."""
    owning = [one for one in picture.primaries if picture.slots.get(one.id)]
    covered = sum(len(slots) for slots in picture.slots.values())
    keys = sum(one.keys or 0 for one in owning)
    replicas = sum(not one.is_primary for one in picture.members.values())
    return (
        f"{_pluralize(len(owning), 'primary owns', 'primaries own')} {covered:,} of 16,384 slots with "
        f"{_pluralize(keys, 'key', 'keys')}; {_pluralize(replicas, 'replica', 'replicas')}, "
        f"{_pluralize(len(picture.members), 'node', 'nodes')} in all."
    )


def _pluralize(count: int, one: str, many: str) -> str:
    return f"{count:,} {one if count == 1 else many}"


def print_problems(problems: Sequence[Problem]) -> None:
    """Each problem with what to do about it."""
    out = make_console()
    for one in problems:
        mark, colour = ("ERROR", "red") if one.severity is Severity.ERROR else ("warning", "yellow")
        out.print(f"[{colour}]{mark}[/]", end=" ")
        out.print(one.text, markup=False, soft_wrap=True)
        if one.advice:
            out.print(f"        {one.advice}", markup=False, soft_wrap=True, style="dim")


def print_json(value: Any) -> None:
    """For programs."""
    print(json.dumps(value, indent=2))


def cluster_to_json(picture: ObservedCluster) -> dict[str, Any]:
    """The nodes as `--json` shows them."""
    return {
        "slots_covered": sum(len(slots) for slots in picture.slots.values()),
        "nodes": [
            {
                "id": one.id,
                "host": one.host.name,
                "port": one.host.port,
                "nodename": one.nodename,
                "role": "primary" if one.is_primary else "replica",
                "primary": one.entry.primary,
                "slots": [list(slots) for slots in picture.slot_ranges(one.id)] if one.is_primary else [],
                "slot_count": len(picture.slots.get(one.id, ())) if one.is_primary else 0,
                "keys": one.keys,
                "config_epoch": one.entry.config_epoch,
                "current_epoch": one.current_epoch,
                "server": one.server,
                "reachable": one.is_reachable,
                "trouble": one.error,
                "cluster_state": one.state,
                "link": one.link_status,
                "offset": one.offset,
                "flags": sorted((one.entry.flags | picture.reported_flags(one.id)) - {"myself"}),
            }
            for one in _order_by_shard(picture)
        ],
    }


def problem_to_json(one: Problem) -> dict[str, Any]:
    """One problem as `--json` shows it."""
    return {
        "kind": one.kind,
        "severity": one.severity.value,
        "text": one.text,
        "advice": one.advice,
        "slots": [list(slots) for slots in one.slots],
        "nodes": list(one.nodes),
    }


# Plans --------------------------------------------------------------------------------------------------------------


def print_layout(shards: Sequence[PlannedShard]) -> None:
    """What `create` would make."""
    table = _make_table("slots", "primary", "replicas")
    for shard in shards:
        _add_row(table, format_range(shard.slots), str(shard.primary), ", ".join(map(str, shard.replicas)))
    make_console().print(table)


def print_moves(picture: ObservedCluster, moves: Sequence[Move], ways: Sequence[str], keys: KeyCounts) -> None:
    """What would move, with how many keys, and how."""
    table = _make_table("from", "to", "slots", "which", "keys", "how", right=("slots", "keys"))
    for move, way in zip(moves, ways, strict=True):
        count = sum(keys.get(move.source, {}).get(slot, 0) for slot in move.slots)
        _add_row(
            table,
            picture.display_name(move.source),
            picture.display_name(move.target),
            f"{len(move.slots):,}",
            ", ".join(format_range(one) for one in slots_to_ranges(move.slots)[:6])
            + (", ..." if len(move.ranges) > 6 else ""),
            f"{count:,}",
            way,
        )
    make_console().print(table)


def print_slot_counts(picture: ObservedCluster, moves: Sequence[Move]) -> None:
    """How many slots each primary has before and after."""
    after = {node: len(slots) for node, slots in picture.slots.items()}
    for move in moves:
        after[move.source] -= len(move.slots)
        after[move.target] += len(move.slots)
    table = _make_table("primary", "slots now", "afterwards", right=("slots now", "afterwards"))
    for node, slots in picture.slots.items():
        _add_row(table, picture.display_name(node), f"{len(slots):,}", f"{after[node]:,}")
    make_console().print(table)


def print_repairs(picture: ObservedCluster, plan: RepairPlan) -> None:
    """What `fix` would do."""
    for meeting in plan.meetings:
        print_line(f"{picture.display_name(meeting.initiator)} meets {picture.display_name(meeting.target)}.")
    if plan.slots:
        table = _make_table("what", "why", "owned by", "then by", "keys come from")
        for repair in plan.slots:
            _add_row(
                table,
                format_slots(repair.slots),
                repair.reason,
                picture.display_name(repair.current_owner),
                picture.display_name(repair.new_owner),
                ", ".join(picture.display_name(node) for node in repair.key_sources) or "-",
            )
        make_console().print(table)


# Progress -----------------------------------------------------------------------------------------------------------


class ProgressBars:
    """Progress bars for slots and keys; in a pipe, a line at the end instead. slots, keys: how many there are to move."""

    def __init__(self, slots: int, keys: int) -> None:
        self._console = make_console()
        self._bars = Progress(
            TextColumn("{task.description:5}"),
            BarColumn(),
            MofNCompleteColumn(),
            TimeRemainingColumn(),
            console=self._console,
            disable=not self._console.is_terminal,
        )
        self._slots = self._bars.add_task("slots", total=slots)
        self._keys = self._bars.add_task("keys", total=keys) if keys else None
        self.slots_moved = 0
        self.keys_moved = 0

    def advance(self, slots: int, keys: int) -> None:
        """More slots, or more keys, have arrived."""
        self.slots_moved += slots
        self.keys_moved += keys
        self._bars.advance(self._slots, slots)
        if self._keys is not None:
            self._bars.advance(self._keys, keys)

    def print_line(self, text: str) -> None:
        """A line above the bars."""
        self._console.print(text, markup=False, soft_wrap=True)

    def __enter__(self) -> Self:
        self._bars.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._bars.stop()
        self.print_line(f"{self.slots_moved:,} slots done.")
