"""`hashslot cluster rebalance --by`: balance by load once, or continuously with `--watch`. Performs I/O."""

import time
from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace

from hashslot.admin.balancing.balancer import BalanceEvent, Balancer
from hashslot.admin.balancing.hot_slots import METRIC_NOUNS, explain_hot_slot
from hashslot.admin.balancing.load_sampler import RATE_COUNTERS, LoadSampler
from hashslot.admin.moves import resharding
from hashslot.admin.moves.resharding import MoveResult
from hashslot.admin.moves.slot_mover import MoveOptions
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.admin.reporter import Reporter
from hashslot.client.options import ConnectOptions
from hashslot.formats.host_port import HostPort
from hashslot.placement.load_history import MIN_RATE, LoadHistory
from hashslot.placement.load_plan import plan_by_load, select_participants
from hashslot.placement.watch_policy import WatchSettings

_INTERVALS = 5
"""The sampling time is divided into this many samples, whose differences show the noise."""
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
) -> MoveResult | None:
    """Balance the cluster at `seed` by the metric `by`: once, from a sample of `sample_s` seconds, or until Ctrl-C.

    `named_weights` are the values of --weight. With `watch`, `reporter` is not asked to confirm, and
    receives each move as it happens. The result is then None.

    Raises: AdminError if the cluster is unhealthy, does not report the metric or a move fails; MoveError for a weight of 0.
    """
    with RemoteCluster(seed, connect_options) as cluster:
        weights = {resharding.find_primary(cluster.observed, name).id: weight for name, weight in named_weights}
        select_participants(cluster.observed.slots, weights, settings.use_empty)
        settings = replace(settings, weights=weights)
        if not watch:
            return _balance_once(cluster, by, settings, move_options, sample_s, reporter)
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
    cluster: RemoteCluster, by: str, settings: WatchSettings, move_options: MoveOptions, sample_s: float, reporter: Reporter
) -> MoveResult:
    """Sample the load, report it with the plan, and move the slots if `reporter` confirms."""
    resharding.require_healthy(cluster)
    history, total = _sample_load(cluster, by, sample_s, reporter)
    if total < (MIN_RATE if by in RATE_COUNTERS else 1):
        reporter.report("There is too little load to balance." if by in RATE_COUNTERS else "The cluster has no keys.")
        return MoveResult()
    costs = history.estimate_costs()
    plan = plan_by_load(
        cluster.observed.slots, costs, settings.weights, threshold=settings.threshold, use_empty=settings.use_empty
    )
    excess = plan.compute_excess(plan.before)
    is_noise = plan.moves and plan.compute_excess(history.discount_noise(plan.before, _STANDARD_ERRORS)) == 0
    if is_noise:
        plan = replace(plan, moves=(), after=plan.before)
    reporter.report_loads(cluster.observed, plan, by, total)
    outcome = f", and {plan.compute_excess(plan.after):.1f}% afterwards" if plan.moves else ""
    reporter.report(f"By {METRIC_NOUNS[by]}, the busiest node is {excess:.1f}% above the best possible placement{outcome}.")
    for slot in plan.hot_slots:
        report = explain_hot_slot(cluster, slot, costs[slot], by)
        reporter.report("\n  - ".join([report.text, *report.advice]))
    if is_noise:
        reporter.report("That is within the noise of the sample, so no slots are moved. Try a longer --sample.")
    elif not plan.moves:
        reporter.report("No slots need to move.")
    elif result := resharding.confirm_and_move(cluster, plan.moves, move_options, reporter):
        reporter.report("Done: all nodes agree.")
        return result
    return MoveResult()


def _sample_load(cluster: RemoteCluster, by: str, sample_s: float, reporter: Reporter) -> tuple[LoadHistory, float]:
    """Return the samples of the metric `by` and the cluster's total load. A rate is sampled for `sample_s` seconds.

    Raises: AdminError if a node does not report the metric, or the cluster changes meanwhile.
    """
    sampler, history, slots = LoadSampler(cluster, by), LoadHistory(_INTERVALS), cluster.observed.slots
    if (amounts := sampler.take_sample()) is not None:
        history.add(slots, amounts)
        return history, sum(amounts)
    reporter.report(f"Sampling the {METRIC_NOUNS[by]} of each slot for {sample_s:g} s ...")
    total = 0.0
    for _ in range(_INTERVALS):
        time.sleep(sample_s / _INTERVALS)
        cluster.refresh()
        if (rates := sampler.take_sample()) is None:
            raise AdminError("slots changed owners, or statistics were reset, during the sample: run the command again")
        history.add(slots, rates)
        total += sum(rates) / _INTERVALS
    resharding.require_healthy(cluster)
    return history, total
