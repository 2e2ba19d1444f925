"""`hashslot cluster rebalance --by`: balance by load once, or continuously with `--watch`. Performs I/O."""

import time
from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace

from hashslot.admin.balancing.balancer import BalanceEvent, Balancer
from hashslot.admin.balancing.hot_slots import explain_hot_slot
from hashslot.admin.balancing.load_sampler import require_complete_costs, sample_load
from hashslot.admin.balancing.stored_data import ALL_KEYS, measure_stored_data
from hashslot.admin.moves import resharding
from hashslot.admin.moves.resharding import MoveResult
from hashslot.admin.moves.slot_mover import MoveOptions
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.memory_usage import SAMPLE_KEYS
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.admin.reporter import Reporter
from hashslot.client.options import ConnectOptions
from hashslot.formats.host_port import HostPort
from hashslot.formats.sentences import end_sentence
from hashslot.gossip.ids import NodeId
from hashslot.placement.load_history import LoadHistory
from hashslot.placement.load_plan import LoadPlan, select_participants
from hashslot.placement.move_list import format_busiest_slots, format_commands, list_moved_slots
from hashslot.placement.moves import Move
from hashslot.placement.slot_loads import COUNTERS, MEMORY, METRIC_NOUNS, SlotLoads
from hashslot.placement.watch_policy import WatchSettings

_STANDARD_ERRORS = 2.0


def run_rebalance_by_load(
    seed: HostPort,
    connect_options: ConnectOptions,
    by: str,
    settings: WatchSettings,
    move_options: MoveOptions,
    reporter: Reporter,
    *,
    named_weights: Sequence[tuple[str, float]],
    sample_s: float,
    watch: bool,
    max_bytes: int | None = None,
) -> MoveResult | None:
    """Balance the cluster at `seed` by the metric `by`: once, from a sample of `sample_s` seconds, or until Ctrl-C.

    `named_weights` are the values of --weight. With `watch`, `reporter` is not asked to confirm, and
    receives each move as it happens. The result is then None. Otherwise no node is left with more than `max_bytes` of data.

    Raises: AdminError if the cluster is unhealthy, does not report the metric or a move fails; MoveError for a weight of 0,
        or if the data does not fit.
    """
    with RemoteCluster(seed, connect_options) as cluster:
        weights = {resharding.find_primary(cluster.observed, name).id: weight for name, weight in named_weights}
        select_participants(cluster.observed.slots, weights, settings.use_empty)
        settings = replace(settings, weights=weights)
        if not watch:
            return _balance_once(cluster, by, settings, move_options, sample_s, max_bytes, reporter)
    balancer = Balancer(
        seed, connect_options, partial(_report_event, reporter), by, settings, move_options, reporter.dry_run
    )
    with balancer.interrupt:
        balancer.run()
    reporter.report("Stopped.")
    return None


def _report_event(reporter: Reporter, event: BalanceEvent) -> None:
    """Report `event` with the time of day, followed by its advice."""
    reporter.report(f"{time.strftime('%H:%M:%S')} {event.text}")
    for line in event.advice:
        reporter.report(f"         - {line}")


def _balance_once(
    cluster: RemoteCluster,
    by: str,
    settings: WatchSettings,
    move_options: MoveOptions,
    sample_s: float,
    max_bytes: int | None,
    reporter: Reporter,
) -> MoveResult:
    """Measure the load, report it with the plan, and move the slots if `reporter` confirms."""
    resharding.require_healthy(cluster)
    counters, history = _sample_counters(cluster, by, sample_s, reporter)
    if counters.is_idle(by):
        if max_bytes is not None:
            raise AdminError("there is too little load to balance. To apply --max-memory all the same, use --by memory")
        reporter.report("There is too little load to balance.")
        return MoveResult()
    if max_bytes is not None:
        reporter.report("Measuring the keys of each slot ...")
    loads = measure_stored_data(cluster, SAMPLE_KEYS if max_bytes is None else ALL_KEYS).loads.with_counters(counters)
    costs = require_complete_costs(loads, by)
    if not any(costs):
        reporter.report("The cluster has no keys.")
        return MoveResult()
    slots = cluster.observed.slots
    plan = loads.plan_moves(
        slots, by, max_bytes, weights=settings.weights, threshold=settings.threshold, use_empty=settings.use_empty
    )
    is_too_full = max_bytes is not None and any(loads.sum_slots(MEMORY, owned) > max_bytes for owned in slots.values())
    is_noise = bool(plan.moves) and not is_too_full and history is not None and _is_within_noise(plan, history)
    if is_noise:
        plan = replace(plan, moves=(), after=plan.before)
    _report_plan(cluster, loads, plan, by, reporter)
    if is_noise:
        reporter.report("That is within the noise of the sample, so no slots are moved. Try a longer --sample.")
    elif not plan.moves:
        reporter.report("No slots need to move.")
    elif result := resharding.confirm_and_move(cluster, plan.moves, move_options, reporter, loads=loads):
        reporter.report("Done: all nodes agree.")
        return result
    return MoveResult()


def _sample_counters(
    cluster: RemoteCluster, by: str, sample_s: float, reporter: Reporter
) -> tuple[SlotLoads, LoadHistory | None]:
    """Return the counters in `sample_s` seconds and the samples of the metric `by`, or neither if that is no counter.

    Raises: AdminError if the cluster changes meanwhile.
    """
    if by not in COUNTERS:
        return SlotLoads(), None
    announce = partial(reporter.report, f"Sampling the {METRIC_NOUNS[by]} of each slot for {sample_s:g} s ...")
    counters, histories = sample_load(cluster, sample_s, announce)
    resharding.require_healthy(cluster)
    return counters, histories.get(by)


def _is_within_noise(plan: LoadPlan, history: LoadHistory) -> bool:
    """Return whether the variation between the samples in `history` explains the imbalance before `plan`."""
    total = sum(plan.before.values())
    shares = history.discount_noise({node: load / total for node, load in plan.before.items()}, _STANDARD_ERRORS)
    return plan.compute_excess({node: share * total for node, share in shares.items()}) == 0


def _report_plan(cluster: RemoteCluster, loads: SlotLoads, plan: LoadPlan, by: str, reporter: Reporter) -> None:
    """Report each node's `loads` before and after `plan`, the slots that are too hot, and those that move."""
    reporter.report_loads(cluster.observed, loads, plan, by)
    reporter.report(*(f"Note: {end_sentence(text)}" for text in loads.list_blind_spots(by, MEMORY)))
    if empty := [cluster.observed.display_name(node) for node in cluster.observed.slots if node not in plan.weights]:
        reporter.report(f"Note: without --use-empty-primaries, no slots go to {', '.join(empty)}.")
    excess = plan.compute_excess(plan.before)
    outcome = f", and {plan.compute_excess(plan.after):.1f}% afterwards" if plan.moves else ""
    reporter.report(f"By {METRIC_NOUNS[by]}, the busiest node is {excess:.1f}% above the best possible placement{outcome}.")
    total = sum(plan.before.values())
    for slot in plan.hot_slots:
        report = explain_hot_slot(cluster, slot, loads.costs[by][slot] / total, by)
        reporter.report("\n  - ".join([report.text, *report.advice]))
    if plan.moves:
        addresses = {node: NodeId(str(member.host)) for node, member in cluster.observed.members.items()}
        moves = [Move(addresses[move.source], addresses[move.target], move.slots) for move in plan.moves]
        moved = list_moved_slots(loads, by, moves, format_commands(moves, loads.slots, list(loads.slots), by_load=True))
        reporter.report("", *format_busiest_slots(moved, by), "")
        if reporter.dry_run:
            reporter.report("To make exactly these moves later, run:", *moved.commands, "")
