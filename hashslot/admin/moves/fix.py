"""`hashslot cluster fix`: plan repairs, confirm them, run them and check the result. Performs I/O."""

from msgspec.structs import replace

from hashslot.admin.moves.key_mover import MigrateOptions
from hashslot.admin.moves.repairer import Repairer, introduce_nodes
from hashslot.admin.remote.connection import AdminError, ErrorReply
from hashslot.admin.remote.health_check import find_unfinished_restore
from hashslot.admin.remote.memory_usage import predict_overflows, require_room
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.admin.remote.results import report_evictions
from hashslot.admin.reporter import Reporter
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
    migrate_options: MigrateOptions,
    reporter: Reporter,
    *,
    question: str = "Apply these repairs?",
    strays: bool = False,
    unreachable: bool = False,
    allow_eviction: bool = False,
) -> RepairPlan | None:
    """Report a repair plan for the cluster at `seed`, and apply it if `reporter` confirms the `question`.

    The repair gives each broken slot one owner, moves the slot's keys there, and introduces nodes that do not know each
    other. Returns the repairs, which are empty if none was needed, or None if they were not confirmed.

    `strays` searches all slots for keys on the wrong node. `unreachable` reassigns the slots of dead primaries, whose keys
    are lost. `allow_eviction` lets a node evict keys to make room for those that it receives.

    Raises: AdminError if errors remain afterward.
    """
    # A node whose keys are about to be abandoned gets the whole timeout to show that it is alive.
    with RemoteCluster(seed, connect_options, wait_for_failed=unreachable) as cluster:
        cluster.let_gossip_settle()  # Problems that gossip is about to resolve need no repair.
        plan = _build_plan(cluster, strays, unreachable)
        reporter.report(*plan.skipped)
        if not plan:
            failure = "some slots were skipped; see above" if plan.skipped else "`fix` cannot repair the problems above"
            _require_no_errors(cluster, reporter, failure, strays=False)
            reporter.report("Nothing to repair.")
            return plan
        reporter.report_repairs(cluster.observed, plan)
        if unreachable:
            _warn_about_surviving_replicas(cluster.observed, reporter)
        if not allow_eviction:
            _require_no_eviction(cluster, plan)
        if not reporter.confirm(question):
            return None
        if meetings := plan.meetings:
            introduce_nodes(cluster, meetings)
            cluster.let_gossip_settle(_SETTLE_S)
            plan = _build_plan(cluster, strays, unreachable)  # The nodes that just met may have resolved some problems.
        slots = sum(len(repair.slots) for repair in plan.slots)
        targets = {repair.new_owner for repair in plan.slots if repair.key_sources}
        with report_evictions(cluster, targets, reporter.report), reporter.track_moves(slots, 0):
            Repairer(cluster, migrate_options, reporter, reporter.interrupt).run(plan.slots)
        cluster.refresh()
        cluster.let_gossip_settle(_SETTLE_S)
        _require_no_errors(cluster, reporter, "the repairs are done, but the problems above remain", strays=strays)
        is_covered = all(cluster.observed.owners)
        reporter.report("Repaired: every slot has one owner, and all nodes agree." if is_covered else "Repaired.")
        return replace(plan, meetings=meetings)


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


def _warn_about_surviving_replicas(observed: ObservedCluster, reporter: Reporter) -> None:
    """Report a warning for each lost primary whose keys a failover would keep."""
    for primary in _list_lost_primaries(observed):
        if advice := describe_surviving_replica(observed, primary.id):
            reporter.report(f"Warning: you need not abandon the keys of {primary.name}. It {advice}.")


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


def _require_no_errors(cluster: RemoteCluster, reporter: Reporter, failure: str, *, strays: bool) -> None:
    """Check that the cluster has no errors. `strays` searches all slots for keys on the wrong node.

    Raises: AdminError with the text `failure` otherwise, after reporting all problems.
    """
    problems = [*cluster.find_problems(strays=strays), *find_unfinished_restore(cluster)]
    if has_errors(problems):
        reporter.report_problems(problems)
        raise AdminError(failure)
