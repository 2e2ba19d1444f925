"""Keep a cluster balanced by load, for `rebalance --watch` and the lab. Performs I/O: sockets and a thread.

`WatchPolicy` decides. This module takes the samples, performs the moves and reports both as events.
"""

import threading
import time
from collections.abc import Callable
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from hashslot.admin.balancing.hot_slots import explain_hot_slot
from hashslot.admin.balancing.load_sampler import LoadSampler, require_complete_costs
from hashslot.admin.balancing.stored_data import count_keys, measure_stored_data
from hashslot.admin.interrupt import Interrupted, InterruptHandler
from hashslot.admin.moves.resharding import check_moves
from hashslot.admin.moves.slot_mover import MoveOptions, SlotMover
from hashslot.admin.options import to_command_line_args
from hashslot.admin.remote.connection import AdminError, NodeUnreachable
from hashslot.admin.remote.memory_usage import describe_overflows, predict_overflows, require_room
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.admin.remote.results import require_moved
from hashslot.admin.reporter import Reporter
from hashslot.client.options import ConnectOptions
from hashslot.client.waiting import wait_until
from hashslot.formats.host_port import HostPort
from hashslot.formats.quantities import format_count
from hashslot.health.checks import format_slots
from hashslot.node.text.terminal import format_command
from hashslot.placement.load_plan import LoadPlan
from hashslot.placement.moves import MoveError
from hashslot.placement.slot_loads import COUNTERS, KEYS, MEMORY, METRIC_NOUNS, SlotLoads
from hashslot.placement.watch_policy import WatchDecision, WatchPolicy, WatchSettings, WatchState, find_failing_node

_MEMORY_DUTY_CYCLE = 0.1
"""Measuring memory key by key is expensive, so it may take only this part of the time."""


class BalanceEvent(Struct, frozen=True):
    """Something that the balancer has found or done. A state is reported once, when it begins."""

    kind: str
    """One of "sampling", "idle", "balanced", "moving", "moved", "hot", "limited", "paused" and "error"."""
    text: str
    """One line for the user."""
    slots: tuple[int, ...] = ()
    """The slots that move, or the one that is too hot."""
    key: str = ""
    """The key that makes a slot too hot, if it is known."""
    advice: tuple[str, ...] = ()
    before: float = 0.0
    """The busiest node's share of the load, from 0 to 1."""
    after: float = 0.0
    """Its predicted share after the moves."""


class Balancer:
    """Balances the cluster at `seed` by the metric `by` until it is stopped. It can run only once.

    Use `start` and `stop` to run it in a thread of its own, in which `on_event` is then called, or call `run`.
    """

    def __init__(
        self,
        seed: HostPort,
        connect_options: ConnectOptions,
        on_event: Callable[[BalanceEvent], None],
        by: str = "requests",
        settings: WatchSettings | None = None,
        move_options: MoveOptions | None = None,
        dry_run: bool = False,
    ) -> None:
        """Create a balancer that moves slots to even out the metric `by` in the cluster of the node `seed`.

        It does not connect yet. `on_event` receives its reports. With `dry_run`, it reports its plans and moves nothing.
        """
        self._seed = seed
        self._connect_options = connect_options
        self._on_event = on_event
        self._by = by
        self._settings = settings or WatchSettings()
        self._move_options = move_options or MoveOptions()
        self._dry_run = dry_run
        self._policy = WatchPolicy(self._settings, by)
        self._thread = threading.Thread(target=self._run_reporting_errors, name="balancer", daemon=True)
        self._state = ""
        """What was last reported: an event's kind or, for a pause, its text."""
        self.interrupt = InterruptHandler(lambda text: on_event(BalanceEvent("paused", text)))
        """Ends `run` when `stop_requested` is set. As a context manager, it lets Ctrl-C do that."""

    @property
    def command(self) -> str:
        """The equivalent `hashslot cluster rebalance --watch` command, without weights and the migration method."""
        settings, defaults = self._settings, WatchSettings()
        args = ["hashslot", "cluster", "rebalance", str(self._seed), "--by", self._by, "--watch"]
        for option, value, default in (
            ("--threshold", settings.threshold, defaults.threshold),
            ("--interval", settings.interval_s, defaults.interval_s),
            ("--cooldown", settings.cooldown_s, defaults.cooldown_s),
            ("--max-slots-per-minute", settings.max_slots_per_minute, defaults.max_slots_per_minute),
        ):
            args += [option, f"{value:g}"] if value != default else []
        args += ["--use-empty-primaries"] if settings.use_empty else []
        return format_command(*args, *to_command_line_args(self._connect_options))

    @property
    def is_running(self) -> bool:
        """Whether the balancer's thread has started and not ended."""
        return self._thread.is_alive()

    def start(self) -> None:
        """Start balancing in a new thread. If that is impossible, it ends with an "error" event."""
        self._thread.start()

    def stop(self) -> None:
        """Stop balancing, and wait for the thread to end. A move in progress is cancelled and leaves no slot open."""
        self.interrupt.stop_requested = True
        if self._thread.is_alive():
            self._thread.join()

    def _run_reporting_errors(self) -> None:
        """Call `run`, and report its failure as an event."""
        try:
            self.run()
        except (AdminError, MoveError) as error:
            self._report(BalanceEvent("error", f"Cannot balance: {error}"))

    def run(self) -> None:
        """Balance until `interrupt.stop_requested` is set. A failure after the first sample only pauses balancing.

        Raises: AdminError if the cluster cannot be sampled at the start, or MoveError if a weight is 0.
        """
        with RemoteCluster(self._seed, self._connect_options) as cluster, suppress(Interrupted):
            sampler = LoadSampler(cluster)
            has_sampled = False
            while not self.interrupt.stop_requested:
                wait_s = self._settings.interval_s
                try:
                    if reason := self._check_health(cluster):
                        self._pause(reason, sampler)
                    else:
                        began_s = time.monotonic()
                        loads = self._measure(cluster, sampler)
                        has_sampled = True
                        if self._by == MEMORY:
                            wait_s = max(wait_s, (time.monotonic() - began_s) / _MEMORY_DUTY_CYCLE)
                        if not self._state or (self._state.startswith("Paused") and loads is not None):
                            self._report(BalanceEvent("sampling", f"Sampling the {METRIC_NOUNS[self._by]} of each slot."))
                        if loads is not None and not self.interrupt.stop_requested:
                            self._act(cluster, sampler, self._decide(cluster, loads))
                except AdminError as error:
                    if not has_sampled and not isinstance(error, NodeUnreachable):
                        raise
                    self._policy.on_failure(time.monotonic())
                    self._pause(str(error), sampler)
                wait_until(lambda: self.interrupt.stop_requested, wait_s)

    def _measure(self, cluster: RemoteCluster, sampler: LoadSampler) -> SlotLoads | None:
        """Return each slot's keys or memory, or its load since the last call. None means that there is no sample yet.

        Raises: AdminError if a node does not answer, or does not measure the metric.
        """
        if self._by in COUNTERS:
            loads = sampler.take_sample()
        else:
            loads = count_keys(cluster) if self._by == KEYS else measure_stored_data(cluster).loads
        if loads is not None:
            require_complete_costs(loads, self._by)
        return loads

    def _decide(self, cluster: RemoteCluster, loads: SlotLoads) -> WatchDecision:
        """Give the policy the `loads` that were just measured, with counters as rates, and return its decision."""
        costs = [cost / (loads.period_s or 1) for cost in loads.costs[self._by]]
        return self._policy.on_sample(cluster.observed.slots, costs, time.monotonic(), loads.costs[KEYS])

    def _check_health(self, cluster: RemoteCluster) -> str:
        """Query all nodes, and return why balancing must pause, or "".

        Raises: NodeUnreachable if the seed node does not answer. The next call then uses another node.
        """
        try:
            observed = cluster.refresh()
        except NodeUnreachable:
            hosts = [member.host for member in cluster.observed.members.values()]
            cluster.seed = hosts[(hosts.index(cluster.seed) + 1) % len(hosts)]
            raise
        return self._policy.check_health(observed, time.monotonic())

    def _pause(self, reason: str, sampler: LoadSampler) -> None:
        """Report that balancing is paused for `reason`, and make `sampler` forget its last reading."""
        sampler.reset()
        self._report_state(BalanceEvent("paused", f"Paused: {reason}."))

    def _report(self, event: BalanceEvent) -> None:
        """Record `event` as the balancer's current state, and pass it to the `on_event` callback."""
        self._state = event.text if event.kind == "paused" else event.kind
        self._on_event(event)

    def _report_state(self, event: BalanceEvent) -> None:
        """Report the state change `event` to the listener, unless it only repeats the balancer's current state."""
        if self._state not in (event.kind, event.text):
            self._report(event)

    def _act(self, cluster: RemoteCluster, sampler: LoadSampler, decision: WatchDecision) -> None:
        """Report the balancing `decision` to the listener, and move slots if the decision calls for that.

        Raises: AdminError if a move fails, or Interrupted if the balancer is stopped during a move.
        """
        noun, plan = METRIC_NOUNS[self._by], decision.plan
        for slot, share in decision.hot_slots.items():
            report = explain_hot_slot(cluster, slot, share, self._by)
            self._on_event(BalanceEvent("hot", report.text, (slot,), report.key, report.advice, decision.busiest))
        if decision.state is WatchState.IDLE:
            self._report_state(BalanceEvent("idle", "Idle: there is too little load to balance."))
        elif decision.state is WatchState.BALANCED:
            text = f"Balanced as far as whole slots allow: the busiest node has {decision.busiest:.1%} of the {noun}."
            self._report_state(BalanceEvent("balanced", text, before=decision.busiest))
        elif decision.state is WatchState.LIMITED:
            text = f"Waiting: at most {self._settings.max_slots_per_minute:,} slots may move per minute."
            self._report_state(BalanceEvent("limited", text, before=decision.busiest))
        elif decision.state is WatchState.MOVING:
            assert plan is not None
            self._move(cluster, plan)
        if decision.hot_slots or decision.state is WatchState.MOVING:
            # Migration and HOTKEYS cause load of their own, which must not be in the next sample.
            sampler.reset()
            if self._by in COUNTERS:
                sampler.take_sample()

    def _move(self, cluster: RemoteCluster, plan: LoadPlan) -> None:
        """Perform the moves of `plan`, checking before each that no node has begun to fail.

        Raises: AdminError if one has, a target cannot take its keys or a move fails; Interrupted if it is stopped.
        """
        slots = plan.slots
        busiest = max(plan.before, key=lambda node: plan.before[node] / plan.weights[node])
        before, after = max(plan.before.values()), max(plan.after.values())
        text = (
            f"{cluster.observed.display_name(busiest)} has {plan.before[busiest]:.1%} of the {METRIC_NOUNS[self._by]}. "
            f"{'Would move' if self._dry_run else 'Moving'} {format_slots(slots)}, "
            f"which leaves the busiest node {after:.1%}."
        )
        check_moves(cluster, plan.moves, self._move_options)
        overflows = predict_overflows(cluster, plan.moves)
        require_room(cluster, overflows, allows_eviction=self._move_options.allows_eviction)
        event = BalanceEvent(
            "moving", text, tuple(slots), advice=describe_overflows(cluster, overflows), before=before, after=after
        )
        if self._dry_run:
            self._report_state(event)
            return
        self._report(event)
        began_s, counter = time.monotonic(), Reporter()
        mover = SlotMover(cluster, self._move_options, counter, self.interrupt)
        try:
            for move in plan.moves:
                if reason := find_failing_node(cluster.refresh()):
                    raise AdminError(reason)
                if any(cluster.observed.owners[slot] != move.source for slot in move.slots):
                    raise AdminError("slots have changed owners since the moves were planned")
                mover.run([move])
            require_moved(cluster, plan.moves)
        finally:
            self._policy.on_moved(counter.slots_moved, time.monotonic())
        text = f"Moved {format_count(len(slots), 'slot')} in {time.monotonic() - began_s:.1f} s."
        self._report(replace(event, kind="moved", text=text))
