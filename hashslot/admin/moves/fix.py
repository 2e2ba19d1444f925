"""`hashslot cluster fix`: plan repairs, confirm them, run them and check the result. Performs I/O."""

from collections.abc import Callable
from typing import NoReturn

from msgspec.structs import replace

from hashslot.admin import display
from hashslot.admin.moves.key_mover import MigrateOptions, OnConflict
from hashslot.admin.moves.repairer import Repairer, introduce_nodes
from hashslot.admin.remote.connection import AdminError, ErrorReply
from hashslot.admin.remote.health_check import find_unfinished_restore
from hashslot.admin.remote.memory_usage import predict_overflows, require_room
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.admin.remote.results import report_evictions
from hashslot.admin.reporter import TerminalReporter
from hashslot.client.options import ConnectOptions
from hashslot.formats.host_port import HostPort
from hashslot.gossip.detector import quorum
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health.checks import has_errors
from hashslot.health.observed import ObservedCluster, ObservedNode
from hashslot.placement.moves import Move
from hashslot.placement.repairs import (
    RepairPlan,
    describe_surviving_replica,
    find_broken_slots,
    plan_meetings,
    plan_repairs,
)

_SETTLE_S = 15.0


def fix_cluster(
    seed: HostPort,
    connect_options: ConnectOptions,
    *,
    confirm: Callable[[RepairPlan], bool],
    strays: bool,
    unreachable: bool,
    on_conflict: str,
    pipeline: int,
    migrate_timeout: float,
    allow_eviction: bool = False,
) -> None:
    """Run `hashslot cluster fix`: print a repair plan for the cluster at `seed`, and apply it if the user confirms.

    The repair gives each broken slot one owner, moves the slot's keys there, and introduces nodes that do not know each
    other.

    `confirm` returns whether to apply the printed plan. `strays` searches all slots for keys on the wrong
    node. `unreachable` reassigns the slots of dead primaries, whose keys are lost. `on_conflict` says which value to
    keep if two nodes have the same key. `pipeline` is the number of keys per MIGRATE, and `migrate_timeout` its timeout
    in seconds. `allow_eviction` lets a node evict keys to make room for those that it receives.

    Raises: AdminError if errors remain afterward.
    """
    migrate_options = MigrateOptions(pipeline, migrate_timeout, OnConflict(on_conflict))
    # A node whose keys are about to be abandoned gets the whole timeout to show that it is alive.
    with RemoteCluster(seed, connect_options, wait_for_failed=unreachable) as cluster:
        cluster.let_gossip_settle()  # Problems that gossip is about to resolve need no repair.
        plan = _build_plan(cluster, strays, unreachable)
        for line in plan.skipped:
            display.print_line(line)
        if not plan:
            _report_empty_plan(cluster, plan)
            return
        display.print_repairs(cluster.observed, plan)
        if unreachable:
            _warn_about_surviving_replicas(cluster.observed)
        if not allow_eviction:
            _require_no_eviction(cluster, plan)
        if not confirm(plan):
            return
        if plan.meetings:
            introduce_nodes(cluster, plan.meetings)
            cluster.let_gossip_settle(_SETTLE_S)
            plan = _build_plan(cluster, strays, unreachable)  # The nodes that just met may have resolved some problems.
        slots = sum(len(repair.slots) for repair in plan.slots)
        targets = {repair.new_owner for repair in plan.slots if repair.key_sources}
        reporter = TerminalReporter()
        with report_evictions(cluster, targets, reporter.report), reporter.track_moves(slots, 0):
            Repairer(cluster, migrate_options, reporter, reporter.interrupt).run(plan.slots)
        cluster.refresh()
        cluster.let_gossip_settle(_SETTLE_S)
        problems = [*cluster.find_problems(strays=strays), *find_unfinished_restore(cluster)]
        if has_errors(problems):
            display.print_problems(problems)
            raise AdminError("the repairs are done, but the problems above remain")
        display.print_line(
            "Repaired: every slot has one owner, and all nodes agree."
            if _all_slots_covered(cluster.observed)
            else "Repaired."
        )


def _build_plan(cluster: RemoteCluster, search_all_slots: bool, include_unreachable: bool) -> RepairPlan:
    """Count the keys of the broken slots, or of all slots if `search_all_slots` is true, and return a repair plan.

    If `include_unreachable` is true, the plan also reassigns the slots of primaries that are down.

    Raises: AdminError if keys would have to move to a node that lacks their database, or if a synchronous shard would
        be given up although its replica only lacks the votes to take over.
    """
    slots = list(range(SLOT_COUNT)) if search_all_slots else find_broken_slots(cluster.observed)
    if not slots:
        return RepairPlan(plan_meetings(cluster.observed))
    if include_unreachable and _is_synchronous_minority(cluster.observed):
        _require_no_surviving_replica(cluster.observed)
    try:
        keys = cluster.count_keys(slots)
    except ErrorReply as error:
        if not error.text.startswith(("TRYAGAIN", "CLUSTERDOWN")):
            raise
        if meetings := plan_meetings(cluster.observed):
            return RepairPlan(meetings)
        if not (lost := _list_lost_primaries(cluster.observed)):
            raise
        return _plan_without_key_counts(cluster.observed, lost, include_unreachable)
    plan = plan_repairs(cluster.observed, keys, slots, reassign_unreachable=include_unreachable)
    for repair in plan.slots:
        for source in repair.key_sources:
            cluster.check_transfer(source, repair.new_owner, repair.slots)
    return plan


def _require_no_eviction(cluster: RemoteCluster, plan: RepairPlan) -> None:
    """Raise AdminError if a node would evict keys for those that `plan` moves to it. Any other full node refuses them."""
    moves = [Move(source, repair.new_owner, repair.slots) for repair in plan.slots for source in repair.key_sources]
    overflows = [each for each in predict_overflows(cluster, moves) if not each.memory.refuses_writes_when_full]
    require_room(cluster, overflows, allows_eviction=False)


def _list_lost_primaries(observed: ObservedCluster) -> list[ObservedNode]:
    """Return the primaries that own slots and do not answer."""
    return [member for member in observed.members.values() if not member.is_reachable and observed.slots.get(member.id)]


def _is_synchronous_minority(observed: ObservedCluster) -> bool:
    """Return whether the primaries that answer are synchronous, and too few to elect a replica."""
    owners = [observed.members[node] for node, slots in observed.slots.items() if slots]
    return any(owner.sync_state for owner in owners) and sum(owner.is_reachable for owner in owners) < quorum(len(owners))


def _require_no_surviving_replica(observed: ObservedCluster) -> None:
    """Raise AdminError if a replica of a lost primary answers, because it may have the keys."""
    for primary in _list_lost_primaries(observed):
        if advice := describe_surviving_replica(observed, primary.id):
            raise AdminError(f"{primary.name} {advice}")


def _warn_about_surviving_replicas(observed: ObservedCluster) -> None:
    """Print a warning for each lost primary whose keys a failover would keep."""
    for primary in _list_lost_primaries(observed):
        if advice := describe_surviving_replica(observed, primary.id):
            display.print_line(f"Warning: you need not abandon the keys of {primary.name}. It {advice}.")


def _plan_without_key_counts(observed: ObservedCluster, lost: list[ObservedNode], include_unreachable: bool) -> RepairPlan:
    """Return a plan that only reassigns the slots of the `lost` primaries, preferring a node that is importing the slot.

    This is for a synchronous cluster without a majority, whose primaries neither count keys nor close slots. Assigning
    these slots restores the majority, and the next run of `fix` can then repair any slot that is still open.

    Raises: AdminError if a replica of a lost primary answers, because it may have the keys.
    """
    _require_no_surviving_replica(observed)
    keys = {member.id: dict.fromkeys(member.view.importing, 1) for member in observed.primaries if member.view}
    slots = sorted(slot for primary in lost for slot in observed.slots[primary.id])
    plan = plan_repairs(observed, keys, slots, reassign_unreachable=include_unreachable)
    return replace(plan, slots=[replace(repair, key_sources=(), open_on=()) for repair in plan.slots])


def _all_slots_covered(observed: ObservedCluster) -> bool:
    """Return whether every slot has an owner."""
    return all(observed.owners)


def _report_empty_plan(cluster: RemoteCluster, plan: RepairPlan) -> None:
    """Report the outcome of `fix` when `plan` has no repairs: print "Nothing to repair." or the remaining problems.

    Raises: AdminError if the cluster has errors that `fix` skipped or cannot repair.
    """
    problems = [*cluster.find_problems(), *find_unfinished_restore(cluster)]
    if has_errors(problems):
        display.print_problems(problems)
        _raise_unfixable(plan)
    display.print_line("Nothing to repair.")


def _raise_unfixable(plan: RepairPlan) -> NoReturn:
    """Raise the AdminError that ends `fix` when problems remain.

    The message says that some slots were skipped if `plan` lists any, and otherwise that `fix` cannot repair the
    problems.
    """
    message = "some slots were skipped; see above" if plan.skipped else "`fix` cannot repair the problems above"
    raise AdminError(message)
