"""`hashslot cluster fix`: looks, plans, shows, asks, repairs, and looks again. I/O."""

from __future__ import annotations

from typing import NoReturn

from hashslot.admin import display
from hashslot.admin.connection import AdminError, ConnectOptions
from hashslot.admin.interrupt import InterruptHandler
from hashslot.admin.key_mover import MigrateOptions, OnConflict
from hashslot.admin.options import confirm_plan
from hashslot.admin.remote_cluster import RemoteCluster
from hashslot.admin.repairer import Repairer, introduce_nodes
from hashslot.cluster.admin.checks import find_problems, has_errors
from hashslot.cluster.admin.observed import HostPort, ObservedCluster
from hashslot.cluster.admin.repairs import RepairPlan, find_broken_slots, plan_meetings, plan_repairs
from hashslot.gossip.messages import SLOT_COUNT

_SETTLE_S = 15.0


def fix_cluster(
    entry: HostPort,
    access: ConnectOptions,
    *,
    yes: bool,
    dry_run: bool,
    strays: bool,
    unreachable: bool,
    on_conflict: str,
    pipeline: int,
    migrate_timeout: float,
) -> None:
    """Put right what is wrong with slots, and with nodes that do not know each other. AdminError when something remains."""
    transfer = MigrateOptions(pipeline, migrate_timeout, OnConflict(on_conflict))
    with RemoteCluster(entry, access) as running:
        running.let_gossip_settle()  # What gossip is about to settle needs no repair.
        plan = _build_plan(running, strays, unreachable)
        for line in plan.skipped:
            display.print_line(line)
        if not plan:
            _report_empty_plan(running, plan)
            return
        display.print_repairs(running.observed, plan)
        if not confirm_plan(yes, dry_run, "Repair this?"):
            return
        if plan.meetings:
            introduce_nodes(running, plan.meetings)
            running.let_gossip_settle(_SETTLE_S)
            plan = _build_plan(running, strays, unreachable)  # Nodes that have met may agree by now.
        slots = sum(len(repair.slots) for repair in plan.slots)
        with InterruptHandler(display.print_line) as interrupt, display.ProgressBars(slots, 0) as bars:
            Repairer(running, transfer, bars, interrupt).run(plan.slots)
        running.refresh()
        running.let_gossip_settle(_SETTLE_S)
        found = find_problems(running.observed, running.count_keys(range(SLOT_COUNT)) if strays else None)
        if has_errors(found):
            display.print_problems(found)
            raise AdminError("done what could be done; the problems above remain")
        display.print_line(
            "Repaired: every slot has one owner, and all nodes agree."
            if _all_slots_covered(running.observed)
            else "Repaired."
        )


def _build_plan(running: RemoteCluster, strays: bool, unreachable: bool) -> RepairPlan:
    slots = list(range(SLOT_COUNT)) if strays else find_broken_slots(running.observed)
    if not slots:
        return RepairPlan(plan_meetings(running.observed))
    return plan_repairs(running.observed, running.count_keys(slots), slots, reassign_unreachable=unreachable)


def _all_slots_covered(picture: ObservedCluster) -> bool:
    return all(picture.owners)


def _report_empty_plan(running: RemoteCluster, plan: RepairPlan) -> None:
    found = find_problems(running.observed)
    if has_errors(found):
        display.print_problems(found)
        _raise_unfixable(plan)
    display.print_line("Nothing to repair.")


def _raise_unfixable(plan: RepairPlan) -> NoReturn:
    why = "what is wrong is left alone, see above" if plan.skipped else "what is wrong is nothing that `fix` can put right"
    raise AdminError(why)
