"""Performs runs: starts a cluster, applies the load and the steps, and cleans up. Performs I/O: through the lab.

A machine's speed drifts within seconds, so runs that follow each other can differ by more than their parameters explain.
Runs with `turns` therefore have their clusters at the same time, and get the load in short turns.
"""

import asyncio
import gc
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AsyncExitStack, closing, contextmanager
from itertools import groupby
from pathlib import Path

from msgspec.structs import replace

from hashslot.admin.restoring.tally import quote_key
from hashslot.client.asynchronous import NoReplyError
from hashslot.client.replies import NodeReplyError
from hashslot.client.waiting import wait_until_async
from hashslot.experiments.event_loop import finish_despite_cancel
from hashslot.experiments.existing import choose_key_prefix, remove_keys
from hashslot.experiments.machine import CpuRecorder
from hashslot.experiments.metrics import CpuUse, RunObservations, SpanMetrics
from hashslot.experiments.permissions import check_permissions
from hashslot.experiments.phases import TimeSpan
from hashslot.experiments.run_plan import MAX_REQUESTS, ExperimentPlan
from hashslot.experiments.schedule import PlannedStep
from hashslot.experiments.testbed import ExperimentCluster
from hashslot.experiments.throttle import CpuThrottle
from hashslot.formats.quantities import format_count
from hashslot.lab.load_spec import LoadSpec
from hashslot.lab.monitor import ClusterNotFoundError
from hashslot.lab.own_nodes import ActionError
from hashslot.lab.sampler import KeyNaming
from hashslot.lab.session import LabOptions, LabParts, open_lab
from hashslot.local.remote_control.messages import NotStarted
from hashslot.node.base.cpu_affinity import count_usable_cpus
from hashslot.simulation.values import ScenarioError
from hashslot.verify.history import Operation

_SWITCH_INTERVAL_S = 0.000_05
"""How long the thread of an operation, such as a move of slots, may keep the load waiting. The default is 5 ms."""
_DRAIN_TIMEOUTS = 1.25
_MIN_DRAIN_S = 0.3
"""The load continues after the measured span until the span's last requests have ended, within these limits."""
_CHECK_TIMEOUT_S = 10.0
_WATCH_INTERVAL_S = 0.1


async def perform_runs(
    plans: Sequence[ExperimentPlan], seed: int, recordings: Sequence[Path | None], show: Callable[[str], None]
) -> list[RunObservations]:
    """Run `plans`, which take turns if there are several, and return what each has observed.

    `recordings` has a file or None for each plan. `show` receives the name of each stage.

    Raises: ScenarioError if a cluster cannot be started, or a step fails.
    """
    machine = asyncio.Lock()  # It is fair, so the runs get it in a fixed rotation.
    if len(plans) == 1:  # A task group would drop the result that a run can return after Ctrl-C.
        return [await _perform_run(plans[0], seed, recordings[0], show, machine)]
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(_perform_run(plan, seed, recording, show, machine))
                for plan, recording in zip(plans, recordings, strict=True)
            ]
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    return [task.result() for task in tasks]


async def _perform_run(
    plan: ExperimentPlan, seed: int, recording: Path | None, show: Callable[[str], None], machine: asyncio.Lock
) -> RunObservations:
    """Run `plan` on a new or a running cluster, and return what was observed. Its start holds `machine`."""
    options = _build_lab_options(plan, seed)
    try:
        async with AsyncExitStack() as exit_stack:
            async with machine:
                show(
                    f"connecting to {plan.existing}"
                    if plan.existing
                    else f"starting {format_count(options.nodes, 'node')} of {plan.server}"
                )
                lab = await open_lab(options, exit_stack, lambda _: None)
                cluster = ExperimentCluster(lab, plan)
                if plan.existing:
                    await check_permissions(lab, plan)
                    removal = remove_keys(lab.generator, cluster.list_written_keys(), options.naming.prefix, show)
                    exit_stack.push_async_callback(finish_despite_cancel, removal)
                await cluster.prepare(show)
                if recording is not None:
                    await lab.monitor.poll_heat()
                    lab.record_frames(exit_stack.enter_context(recording.open("w", encoding="utf-8")))
                throttle = None
                if share := plan.parameters["node_cpu"]:
                    throttle = exit_stack.enter_context(closing(CpuThrottle(share, plan.get_seconds("node_timeout"))))
                    await throttle.set_nodes({})  # Its start must not disturb a turn.
            if gc.isenabled():  # A collection would stall the load, and show as latency.
                gc.disable()
                exit_stack.callback(gc.enable)
            exit_stack.callback(sys.setswitchinterval, sys.getswitchinterval())
            sys.setswitchinterval(_SWITCH_INTERVAL_S)
            with closing(_RunMeasurement(lab, cluster, plan, throttle, show)) as measurement:
                return await measurement.run(machine, is_recorded=recording is not None)
    except (ActionError, NotStarted, ClusterNotFoundError, NoReplyError, NodeReplyError, OSError) as error:
        raise ScenarioError(f"The run on {plan.server} has failed: {error}") from error


def _build_lab_options(plan: ExperimentPlan, seed: int) -> LabOptions:
    """Return the options of the lab that performs `plan` with `seed`."""
    options = LabOptions(load=plan.load, seed=seed, request_timeout_s=plan.get_seconds("request_timeout"))
    if plan.existing:
        naming = KeyNaming(choose_key_prefix(), seed, is_confined=True)
        return replace(options, entry=plan.existing.entry, access=plan.existing.access, may_change=True, naming=naming)
    replicas = plan.parameters["replicas"]
    nodes = plan.shard_counts[0] * (1 + replicas)
    return replace(
        options, nodes=nodes, replicas=replicas, settings=plan.settings, server=plan.server, naming=KeyNaming(seed=seed)
    )


class _RunMeasurement:
    """The part of a run that is under load."""

    def __init__(
        self, lab: LabParts, cluster: ExperimentCluster, plan: ExperimentPlan, throttle: CpuThrottle | None,
        show: Callable[[str], None],
    ) -> None:  # fmt: skip
        """Prepare to apply the load and the steps of `plan` to the filled `cluster`."""
        self._lab = lab
        self._cluster = cluster
        self._plan = plan
        self._throttle = throttle
        self._show = show
        self._log = lab.generator.start_log()
        self._cpu = CpuUse(0 if plan.existing else count_usable_cpus())
        self._cpu_recorder = CpuRecorder(self._cpu, map(lab.monitor.get_address, lab.monitor.sample.nodes), lab.access)
        self._notes: list[str] = []
        self._has_recovered = True
        self._replay_error = ""
        self._tasks = asyncio.TaskGroup()

    def close(self) -> None:
        """Close the connections that sample the CPU use."""
        self._cpu_recorder.close()

    async def run(self, machine: asyncio.Lock, *, is_recorded: bool) -> RunObservations:
        """Measure, and return the observations. A turn holds `machine`. If `is_recorded`, the lab's monitor runs."""
        try:
            async with self._tasks:
                watchers = [self._tasks.create_task(self._watch_load())]
                if is_recorded:
                    watchers.append(self._tasks.create_task(self._lab.monitor.run(with_heat=False)))
                    self._notes.append("Recording polls the nodes, which raises the p99. Measure latency without it.")
                if self._plan.turns_s:
                    observed = await self._measure_in_turns(machine)
                else:
                    watchers.append(self._tasks.create_task(self._cpu_recorder.run()))
                    observed = await self._measure()
                for watcher in watchers:
                    watcher.cancel()
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None
        self._notes += self._describe_load()
        if self._plan.existing:  # A write that is cut off could arrive after its key has been deleted.
            self._lab.generator.set_load(LoadSpec(rate=0))
            await self._lab.generator.wait_until_idle()
        await self._lab.generator.close()
        observed.method = " and ".join(sorted(self._cluster.methods))
        observed.totals = self._compute_totals()
        observed.appends = self._lab.writes.list_appends()
        observed.lost = await self._find_lost_writes()
        observed.notes = self._notes
        return observed

    async def _start_load(self) -> None:
        """Throttle the nodes, start the load, and wait until its initial data is loaded."""
        generator = self._lab.generator
        if self._throttle is not None:
            await self._cluster.start_throttle(self._throttle)
        if generator.replay is not None:
            generator.replay.log.resume()
        else:
            generator.set_load(self._plan.load, self._add_replay_event)
        await wait_until_async(self._has_loaded_keys, interval_s=_WATCH_INTERVAL_S)

    def _has_loaded_keys(self) -> bool:
        """Return whether any replay has loaded its initial data. If not, show how far it has come."""
        replay = self._lab.generator.replay
        if replay is None or replay.describe()["state"] != "loading":
            return True
        self._show(f"loading keys: {replay.log.stats.keys_loaded:,}")
        return False

    async def _pause_load(self) -> None:
        """Release the nodes, and wait until they are idle. `_start_load` continues a log from where it is."""
        generator = self._lab.generator
        if self._throttle is not None:
            await self._throttle.set_nodes({})
        if generator.replay is not None:
            await generator.replay.log.pause()
        else:
            generator.set_load(LoadSpec(rate=0))
            await generator.wait_until_idle()

    def _add_replay_event(self, kind: str, text: str) -> None:
        """Pass an event of the log's replay to the timeline, and keep it in case that it explains a failure."""
        self._lab.monitor.add_event(kind, text)
        self._replay_error = text

    async def _watch_load(self) -> None:
        """Raise ActionError once the replay has failed or too many requests are recorded. Runs until cancelled."""
        while len(self._log.records) <= 2 * MAX_REQUESTS:  # Only a slow step, a log or rate=max gets here.
            replay = self._lab.generator.replay
            if replay is not None and replay.describe()["state"] == "failed":
                raise ActionError(self._replay_error)
            self._cluster.check_throttle()
            await asyncio.sleep(_WATCH_INTERVAL_S)
        raise ActionError("it has sent too many requests to record. Shorten it, or lower the load.")

    @contextmanager
    def _send_checked_writes(self) -> Iterator[None]:
        """Send the plan's checked writes, if it has any, until the block ends."""
        lab = self._lab
        parameters = self._plan.parameters
        stop = asyncio.Event()
        if rate := parameters["writes"] * self._plan.shard_counts[0]:
            self._tasks.create_task(lab.writes.write(rate, parameters["wait"], stop, lambda: lab.monitor.sample.owners))
        yield
        stop.set()

    async def _measure(self) -> RunObservations:
        """Warm up, run the schedule under load, and return the observations."""
        await self._start_load()
        self._show("warming up")
        await self._lab.monitor.poll()
        await asyncio.sleep(self._plan.get_seconds("warmup"))
        self._show("measuring")
        start_s = time.monotonic()
        with self._send_checked_writes():
            try:
                events = await self._run_schedule(start_s)
            except asyncio.CancelledError:
                if self._plan.steps or not self._plan.existing:
                    raise
                events = []
                self._end_watch_early(time.monotonic() - start_s)
        span = TimeSpan(start_s, time.monotonic())
        await self._drain(span)
        return replace(await self._collect_observations(span), events=events)

    async def _measure_in_turns(self, machine: asyncio.Lock) -> RunObservations:
        """Apply the load for each turn while holding `machine`, and return the observations."""
        turns = []
        for number, length_s in enumerate(self._plan.turns_s, 1):
            async with machine:
                self._show(f"measuring, turn {number} of {len(self._plan.turns_s)}")
                await self._start_load()
                await asyncio.sleep(self._plan.get_seconds("warmup"))
                await self._cpu_recorder.sample()
                start_s = time.monotonic()
                with self._send_checked_writes():
                    await asyncio.sleep(length_s)
                turns.append(TimeSpan(start_s, time.monotonic()))
                await self._cpu_recorder.sample()
                await self._pause_load()
        async with machine:  # The other runs have their last turns before this one cleans up.
            span = TimeSpan(turns[0].start_s, turns[-1].end_s)
            return replace(await self._collect_observations(span), turns=turns)

    async def _collect_observations(self, span: TimeSpan) -> RunObservations:
        """Return the observations of the run that has measured `span`."""
        await self._lab.monitor.poll()
        cluster = self._cluster  # The last layout shows what a user has moved by hand.
        groups = list(zip(cluster.list_initial_hosts(), *cluster.layouts[1:], self._lab.monitor.sample.owners, strict=True))
        return RunObservations(
            span, self._log, groups, cpu=self._cpu, is_paced=self._plan.is_paced, has_recovered=self._has_recovered,
            clock_offset_s=time.time() - time.monotonic(),
        )  # fmt: skip

    def _end_watch_early(self, elapsed_s: float) -> None:
        """Accept Ctrl-C after `elapsed_s` as the end of a run that only watches a running cluster, and keep its results."""
        task = asyncio.current_task()
        assert task is not None
        task.uncancel()
        self._notes.append(f"The run was interrupted after {elapsed_s:.1f} s.")

    async def _drain(self, span: TimeSpan) -> None:
        """Let the load continue until the requests of `span` have ended, and the CPU time at its end has been sampled."""
        await asyncio.sleep(_MIN_DRAIN_S)
        limit_s = span.end_s + _DRAIN_TIMEOUTS * self._plan.get_seconds("request_timeout") - time.monotonic()
        await wait_until_async(lambda: not self._lab.generator.may_await_reply(span.end_s), limit_s, _WATCH_INTERVAL_S)

    async def _run_schedule(self, start_s: float) -> list[TimeSpan]:
        """Perform each step at its time from `start_s` on, wait until the run's end, and return the events."""
        plan = self._plan
        tasks = []
        for at_ms, steps in groupby(plan.steps, key=lambda step: step.at_ms):
            await asyncio.sleep(start_s + at_ms / 1000 - time.monotonic())
            tasks.append(self._tasks.create_task(self._perform_event(list(steps))))
        events = [await task for task in tasks]
        if events:
            self._has_recovered = await self._cluster.wait_for_recovery()
        if events or not plan.parameters["lasts"]:
            self._show("measuring")
            await asyncio.sleep(plan.get_seconds("settle") + plan.get_seconds("after"))
        await asyncio.sleep(start_s + plan.get_seconds("lasts") - time.monotonic())
        return events

    async def _perform_event(self, steps: Sequence[PlannedStep]) -> TimeSpan:
        """Perform `steps` together, and return the span until all are complete."""
        text = "; ".join(step.text for step in steps)
        self._show(text)
        start_s = time.monotonic()
        await asyncio.wait([self._tasks.create_task(self._cluster.perform(step)) for step in steps])
        return TimeSpan(start_s, time.monotonic(), text)

    def _compute_totals(self) -> SpanMetrics:
        """Return the metrics that only the whole run has."""
        cluster = self._cluster
        frame = self._lab.monitor.frame
        totals: SpanMetrics = {"memory_mb": round(max(node["memory"] for node in frame["nodes"]) / 1e6, 1)}
        if len(cluster.layouts) > 1:
            totals["slots_moved"] = len(cluster.moved_slots)
            if cluster.key_counts and not frame["figures"]["evictions_in_all"]:
                totals["keys_moved"] = sum(cluster.key_counts[slot] for slot in cluster.moved_slots)
        return totals

    async def _find_lost_writes(self) -> list[Operation] | None:
        """Read the checked writes back, after healing a cluster that is down. Return the lost ones, or None if unknown."""
        if not self._plan.parameters["writes"]:
            return None
        monitor = self._lab.monitor
        if monitor.frame["figures"]["evictions_in_all"]:
            self._notes.append("Lost writes are not counted, because an evicted key looks like a lost one.")
            return None
        self._show("checking writes")
        if monitor.frame["unserved"] and not self._plan.existing:
            await self._cluster.heal()
            await self._cluster.wait_for_recovery()
        start_s = time.monotonic()
        if not await wait_until_async(lambda: self._lab.writes.check(start_s), _CHECK_TIMEOUT_S, _WATCH_INTERVAL_S):
            self._notes.append("Lost writes are not counted, because some slots were not served at the end.")
            return None
        await monitor.publish_lost_writes()
        return self._lab.writes.list_lost_appends()

    def _describe_load(self) -> list[str]:
        """Return notes on the error replies, the keys that a move has split, and the rejected requests of a log."""
        notes = []
        replay = self._lab.generator.replay
        codes = set(self._lab.generator.error_codes)
        if replay:
            codes.update(replay.log.error_codes, replay.log.stats.error_replies)
        if codes:
            notes.append(f"Nodes have replied with these errors: {', '.join(sorted(codes))}.")
        if "TRYAGAIN" in codes and "classic" in self._cluster.methods:
            notes.append("TRYAGAIN means that only some of a request's keys had moved. method=atomic avoids that.")
        if split := self._cluster.split_keys:
            notes.append(
                f"The classic move left {format_count(len(split), 'key')} with different values on its two nodes, such as "
                f"{quote_key(min(split))}, and the source's values were dropped. The usual cause is a script that writes a "
                "key that it has not declared. Declare the key, or use method=atomic."
            )
        if replay and (kinds := ", ".join(sorted(replay.log.stats.rejected))):
            notes.append(
                f"The errors include requests of the log that a cluster rejects ({kinds}). `hashslot plan` lists them."
            )
        return notes
