"""The demos behind the lab's buttons: scripted actions that report what they measured. Performs I/O: through `LabActions`.

The page and the recordings call a demo an experiment. Unlike `hashslot experiment`, it runs once, for a viewer, and pauses
between its steps. It begins and ends with a healthy cluster, and waits for observed states instead of fixed times.
"""

import asyncio
import time
from collections.abc import Callable

from msgspec import Struct
from msgspec.structs import asdict, replace

from hashslot.client.waiting import wait_until_async
from hashslot.lab.actions import LabActions
from hashslot.lab.auto_balance import BalancerSwitch
from hashslot.lab.cache_stats import CacheMeasurement, judge_new_shard
from hashslot.lab.definitions import (
    CACHE_LOAD,
    CACHE_MAXMEMORY,
    CACHE_POLICY,
    HOT_FRACTION,
    MIN_PRIMARIES,
    choose_hot_slot,
    compute_step_timeout_s,
    is_replaced,
)
from hashslot.lab.load import LoadGenerator
from hashslot.lab.load_spec import LoadSpec
from hashslot.lab.lost_writes import LostWriteCounter
from hashslot.lab.metrics import Frame
from hashslot.lab.monitor import ClusterMonitor
from hashslot.lab.own_nodes import FULL_COVERAGE, ActionError

_POLL_INTERVAL_S = 0.1
_VIEWING_S = 3.0
_LAGGING_WRITES = 40
"""The primary of a lagging replica is killed after it has acknowledged this many more checked writes."""
_NOT_COUNTED = "Lost writes are not counted while nodes evict keys."
_FILLING_S, _MEASURING_S = 45, 10
"""The longest wait for the primaries to fill up, and the time over which a hit rate is measured."""


class _ExperimentStoppedError(Exception):
    """The user has stopped the experiment."""


class ExperimentStatus(Struct):
    """The progress of the latest experiment, as frames report it.

    Attributes:
        name: "failover", "lagging-replica", "hot-spot" or "another-shard".
        state: "running", "finished", "stopped" or "failed".
        text: The current step, and in the end the result.
        command: The shell command that is equivalent to the last action.
    """

    name: str
    state: str = "running"
    text: str = ""
    command: str = ""


class ExperimentRunner:
    """Runs one experiment at a time on a cluster that the lab started."""

    def __init__(
        self, monitor: ClusterMonitor, actions: LabActions, generator: LoadGenerator, writes: LostWriteCounter,
        balancer: BalancerSwitch,
    ) -> None:  # fmt: skip
        """Prepare to run the lab's scripted experiments, such as a failover, which change the cluster through `actions`."""
        self._monitor = monitor
        assert actions.own_nodes is not None
        self._actions, self._nodes = actions, actions.own_nodes
        self._generator = generator
        self._writes = writes
        self._balancer = balancer
        self._scripts = {
            "failover": self._run_failover,
            "lagging-replica": self._run_lagging_replica,
            "hot-spot": self._run_hot_spot,
            "another-shard": self._run_another_shard,
        }
        self._status = ExperimentStatus("")
        self._task: asyncio.Task[None] | None = None
        self._should_stop = False
        self._node_timeout_s = 0.0

    def describe(self) -> Frame:
        """Return the experiment's status as the "experiment" field of the lab's cluster snapshot.

        The status is None until an experiment has been started.
        """
        return {"experiment": asdict(self._status) if self._status.name else None}

    def start(self, name: str) -> None:
        """Start the experiment `name` in the background.

        Raises: ActionError if it is unknown, or if another one is running.
        """
        if name not in self._scripts:
            raise ActionError(f"Unknown experiment {name!r}. Choose one of: {', '.join(self._scripts)}.")
        if self._task is not None and not self._task.done():
            raise ActionError("An experiment is already running. Stop it, or wait until it has finished.")
        self._status, self._should_stop = ExperimentStatus(name), False
        self._task = asyncio.create_task(self._run())

    def stop(self) -> None:
        """Ask the running experiment to undo its faults and end. An action that has begun is completed first."""
        self._should_stop = True

    async def close(self) -> None:
        """Cancel the running experiment without undoing anything, because the cluster is about to stop."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])

    async def _run(self) -> None:
        """Run the experiment in `self._status`, undo its faults, and publish the outcome."""
        was_synchronous, was_balancing = self._nodes.is_synchronous, self._balancer.is_on
        try:
            await self._prepare()
            state, text = "finished", await self._scripts[self._status.name]()
        except _ExperimentStoppedError:
            state, text = "stopped", "Stopped."
        except ActionError as error:
            state, text = "failed", str(error)
        try:
            await self._undo_faults()
            await self._set_synchronous(was_synchronous)
            if was_balancing and not self._balancer.is_on:
                await self._perform("balance", state="on")
        except ActionError as error:
            state, text = "failed", f"{text} The cluster could not be restored: {error}"
        self._status.state, self._status.text = state, text
        self._monitor.add_event("result", f"experiment: {text}")

    async def _prepare(self) -> None:
        """Get ready for an experiment: stop the balancer, start a load, undo all faults and wait for a healthy cluster."""
        self._status.text = "Preparing a healthy cluster."
        if self._balancer.is_on:
            await self._perform("balance", state="off")
        if not self._generator.load.rate:
            await self._perform("load", load=str(LoadSpec()))
        await self._undo_faults()
        await self._wait_until_healthy()
        self._node_timeout_s = await self._actions.fetch_node_timeout_s()

    # The experiments --------------------------------------------------------------------------------------------------

    async def _run_failover(self) -> str:
        """Kill a primary, wait for its replica's promotion, and restart it. Return the result."""
        primary, _ = self._choose_shard()
        lost_before = await self._count_lost_writes()
        await self._kill_primary(primary, "")
        await self._wait_for_failover(primary)
        outage_s = self._monitor.frame["figures"]["last_outage_s"]
        await self._show("Its replica was elected and serves the slots.")
        self._status.text = "The old primary restarts, and rejoins as a replica."
        await self._perform("restart", node=primary)
        await self._wait_until_healthy()
        lost = await self._count_lost_writes() - lost_before
        writes = _NOT_COUNTED if self._monitor.evicting else f"Acknowledged writes lost: {lost}."
        return f"The slots were unserved for {outage_s:.1f} s. {writes}"

    async def _run_lagging_replica(self) -> str:
        """Kill the primary of a lagging replica, first in asynchronous mode and then in synchronous mode."""
        self._choose_shard()  # Refuse an unsuitable cluster before its mode is changed.
        if self._monitor.evicting:
            raise ActionError(f"{_NOT_COUNTED} Choose a load with fewer keys, or start the lab without --maxmemory.")
        lost_in_asynchronous_mode = await self._kill_primary_of_lagging_replicas(is_synchronous=False)
        lost_in_synchronous_mode = await self._kill_primary_of_lagging_replicas(is_synchronous=True)
        stopped = f"All slots stopped meanwhile ({FULL_COVERAGE})." if self._nodes.requires_full_coverage else ""
        return (
            f"Acknowledged writes lost: {lost_in_asynchronous_mode} in asynchronous mode, {lost_in_synchronous_mode} in "
            f"synchronous mode, where the shard waited for its primary. {stopped or 'The other shards kept serving.'}"
        )

    async def _kill_primary_of_lagging_replicas(self, is_synchronous: bool) -> int:
        """Let a primary acknowledge writes that its replicas lack, kill it, and return the number of writes lost."""
        mode = "Synchronous mode: " if is_synchronous else "Asynchronous mode: "
        self._status.text = f"{mode}waiting until the replicas are up to date."
        await self._set_synchronous(is_synchronous)
        await self._wait_until_healthy()
        lost_before = await self._count_lost_writes()
        primary, replicas = self._choose_shard()
        self._status.text = f"{mode}the replica's link is cut, but its primary keeps acknowledging writes."
        for replica in replicas:
            await self._perform("cut-link", node=replica)
        address = self._monitor.get_address(primary)
        goal = self._writes.acknowledged[address] + _LAGGING_WRITES
        await self._wait_until(lambda: self._writes.acknowledged[address] >= goal, "the primary to acknowledge writes")
        await self._kill_primary(primary, mode)
        if is_synchronous:
            await self._wait_while_killed(
                primary, lambda: self._get_node(primary)["state"] == "failed", "the failure to be detected"
            )
            slots = "all slots" if self._nodes.requires_full_coverage else "its slots"
            await self._show(f"{mode}the replica is out of sync, so it cannot be elected. Clients get errors for {slots}.")
            await self._heal(f"{mode}the primary restarts with its data.")
        else:
            await self._wait_for_failover(primary)
            await self._show(f"{mode}the replica was elected without the latest writes.")
            await self._heal(f"{mode}the old primary rejoins as a replica, and discards those writes.")
        return await self._count_lost_writes() - lost_before

    async def _run_hot_spot(self) -> str:
        """Aim most requests at one primary, and then turn on the balancer. Return the result.

        Both stay on if the experiment finishes.
        """
        sample = self._monitor.sample
        if self._generator.load.replay is not None:
            raise ActionError("This experiment generates its own load. To balance your log's, turn on automatic balancing.")
        if len(sample.slot_counts) < 2:
            raise ActionError("This experiment needs two primaries with slots. Add a node and rebalance.")
        start, end, _ = max(sample.ranges, key=lambda item: item[1] - item[0])
        first_slot = choose_hot_slot(start, end)
        self._status.text = f"{HOT_FRACTION * 100:.0f} % of the requests now go to a few slots of one primary."
        rate = max(self._generator.load.rate, LoadSpec().rate)  # Fewer requests are too few to sample quickly.
        load = self._generator.load
        await self._perform("load", load=str(replace(load, rate=rate, hot=HOT_FRACTION, hotslot=first_slot)))
        try:
            return await self._balance_hot_spot()
        except _ExperimentStoppedError, ActionError:
            await self._perform("load", load=str(load))
            if self._balancer.is_on:
                await self._perform("balance", state="off")
            raise

    async def _balance_hot_spot(self) -> str:
        """Show the hot spot, and run the balancer until it has finished. Return the result."""
        await self._refresh_heat()
        await self._sleep(_VIEWING_S)
        moved_before, errors_before = self._balancer.moved_slot_count, self._generator.error_count
        owners_before = len(self._monitor.sample.slot_counts)
        self._status.text = "The balancer samples the load, and moves as few slots as it can."
        await self._perform("balance", state="on")
        await self._wait_until(lambda: self._balancer.has_finished, "the balancer")
        if self._balancer.has_failed:
            raise ActionError(self._balancer.text)
        # The nodes' own request rates would include the lab's polls, and be stale on a busy machine.
        share_before, share_after = self._balancer.first_share, self._balancer.latest_share
        self._status.text = "The balancer has finished."
        await self._refresh_heat()
        # As on the page, the mean is that of the primaries with slots.
        before, after = share_before * owners_before, share_after * len(self._monitor.sample.slot_counts)
        moved, errors = self._balancer.moved_slot_count - moved_before, self._generator.error_count - errors_before
        return (
            f"The busiest primary went from {before:.1f} to {after:.1f} times the mean load in the balancer's samples. "
            f"Slots moved: {moved}. Client errors: {errors}. The hot spot and the balancer stay on."
        )

    async def _run_another_shard(self) -> str:
        """Measure the hit rate of a full cache before and after a shard is added. The shard stays. Return the result.

        If the nodes are evicting keys, the user's load and limit are measured. Otherwise it sets its own for the duration.
        """
        load, node = self._generator.load, self._monitor.frame["nodes"][0]
        if load.replay is not None:
            raise ActionError("This experiment generates its own load. For your log, add a shard and even out the slots.")
        if self._monitor.evicting:
            return await self._compare_hit_rates("your load and maxmemory")
        try:
            self._status.command = await self._nodes.set_memory_limit(CACHE_MAXMEMORY, CACHE_POLICY)
            await self._perform("load", load=str(CACHE_LOAD))
            return await self._compare_hit_rates(f"a sample load and {CACHE_MAXMEMORY >> 20} MiB per node")
        finally:
            if self._task is not None and not self._task.cancelling():
                await self._perform("load", load=str(load))
                await self._nodes.set_memory_limit(node["maxmemory"], node["maxmemory_policy"])

    async def _compare_hit_rates(self, conditions: str) -> str:
        """Measure the cache's hit rate before and after adding a shard, and return a summary for the user.

        `conditions` is a phrase for the summary that describes how the cache was set up.
        """
        before = await self._measure_cache("")
        self._status.text = f"The hit rate is {before}. A shard is added, and gets its share of the slots."
        await self._perform("add-shard")
        await self._perform("rebalance")
        await self._wait_until_healthy()
        after = await self._measure_cache(f"The hit rate was {before}. ")
        return (
            f"{judge_new_shard(before, after)} With {conditions}, the hit rate went from {before} to {after}, and the keys "
            f"from {before.keys:,} to {after.keys:,}. The shard stays."
        )

    async def _measure_cache(self, preface: str) -> CacheMeasurement:
        """Wait until all primaries evict keys or a time limit passes, and then measure the cache's hit rate.

        `preface` is put before each status message that the user sees.

        Raises: ActionError if the load reads nothing.
        """
        monitor, generator = self._monitor, self._generator
        self._status.text = f"{preface}The cache fills until every primary evicts keys."
        full: set[str] = set()
        end_s = time.monotonic() + _FILLING_S

        def are_all_full() -> bool:
            """Return whether every primary has evicted a key since this step began."""
            full.update(node["id"] for node in monitor.frame["nodes"] if node["evictions"])
            return full >= monitor.sample.slot_counts.keys()

        await self._wait_until(lambda: are_all_full() or time.monotonic() > end_s, "the cache to fill")
        is_full = are_all_full()
        await self._sleep(_VIEWING_S)
        self._status.text = f"{preface}The hit rate is measured for {_MEASURING_S} s."
        hits, misses, errors, is_behind = generator.hit_count, generator.miss_count, generator.error_count, False
        for _ in range(_MEASURING_S):
            await self._sleep(1.0)
            is_behind |= bool(monitor.frame["client"].get("behind"))
        # Waiting requests take memory from the keys, and a key is missed again while its write waits.
        is_overloaded = is_behind or generator.error_count > errors
        hits, misses = generator.hit_count - hits, generator.miss_count - misses
        if not hits + misses:
            raise ActionError("The load has read nothing, so it has no hit rate. Raise its read ratio.")
        keys = sum(node["keys"] for node in monitor.frame["nodes"] if node["slots"])
        return CacheMeasurement(len(monitor.sample.slot_counts), hits, hits + misses, keys, is_full, is_overloaded)

    # Steps ------------------------------------------------------------------------------------------------------------

    async def _perform(self, action: str, **arguments: str) -> None:
        """Perform the lab action `action`, such as "kill", and show the equivalent shell command in the status."""
        self._status.command = await self._actions.perform(action, arguments, actor="experiment")

    async def _set_synchronous(self, is_synchronous: bool) -> None:
        """Turn synchronous replication on or off according to `is_synchronous`, unless it is already in that mode."""
        if self._nodes.is_synchronous != is_synchronous:
            await self._perform("sync", state="on" if is_synchronous else "off")

    async def _undo_faults(self) -> None:
        """Heal the cluster if it has a fault or a silent node, whoever has caused that."""
        await self._nodes.refresh()
        has_silent_node = not all(node["answers"] for node in self._monitor.frame["nodes"])
        if has_silent_node or any(self._nodes.list_faults().values()):
            await self._perform("heal")

    async def _kill_primary(self, primary: str, mode: str) -> None:
        """Kill the node with ID `primary`, and show a status message about that, prefixed with the text `mode`."""
        text = f"the primary is killed. The others notice after the node timeout of {self._node_timeout_s:g} s."
        self._status.text = mode + text if mode else text[0].upper() + text[1:]
        await self._perform("kill", node=primary)

    async def _wait_for_failover(self, primary: str) -> None:
        """Wait until the node with ID `primary` has lost its slots, and all slots are served."""
        await self._wait_while_killed(primary, lambda: is_replaced(self._monitor.frame, primary), "a replica to be elected")

    async def _wait_while_killed(self, primary: str, condition: Callable[[], bool], what: str) -> None:
        """Wait as `_wait_until` does. Raises: ActionError if the node with ID `primary` is started first."""
        await self._wait_until(lambda: condition() or primary not in self._nodes.list_faults()["killed"], what)
        if not condition():
            raise ActionError(f"The primary was started again while the experiment waited for {what}. Run it again.")

    async def _heal(self, text: str) -> None:
        """Show `text`, undo all faults, and wait until the cluster has recovered."""
        self._status.text = text
        await self._perform("heal")
        await self._wait_until_healthy()

    async def _count_lost_writes(self) -> int:
        """Wait until the acknowledged writes have been read back once more, and return how many are lost in total.

        The wait ends early if a node is evicting keys, because the check is then paused.
        """
        now_s = time.monotonic()
        await self._wait_until(
            lambda: self._writes.checked_s > now_s or bool(self._monitor.evicting), "the writes to be checked"
        )
        return self._writes.lost

    async def _refresh_heat(self) -> None:
        """Poll the slot statistics twice, two seconds apart, so that the heat map shows only the current load."""
        self._monitor.refresh_heat()
        await self._sleep(2.0)
        self._monitor.refresh_heat()

    # Observing and waiting --------------------------------------------------------------------------------------------

    def _get_node(self, node: str) -> Frame:
        """Return the latest frame's description of the node with ID `node`.

        Raises: ActionError if it has left the cluster.
        """
        found: Frame | None = next((item for item in self._monitor.frame["nodes"] if item["id"] == node), None)
        if found is None:
            raise ActionError("A node that the experiment needs was removed.")
        return found

    def _choose_shard(self) -> tuple[str, list[str]]:
        """Return the IDs of the primary and the replicas of the largest shard that has a replica.

        Raises: ActionError if no failover is possible in this cluster.
        """
        counts = self._monitor.sample.slot_counts
        shards = [shard["nodes"] for shard in self._monitor.frame["shards"] if shard["nodes"][0] in counts]
        replicated = [nodes for nodes in shards if len(nodes) > 1]
        if len(shards) < MIN_PRIMARIES or not replicated:
            raise ActionError("This experiment needs three primaries and a replica. Run `hashslot lab --nodes 6`.")
        primary, *replicas = max(replicated, key=lambda nodes: counts[nodes[0]])
        return primary, replicas

    async def _wait_until_healthy(self) -> None:
        """Wait until the cluster has been ready for a second, in which the statistics of every node are refreshed."""
        unhealthy_s = time.monotonic()

        def has_settled() -> bool:
            """Return whether the cluster has been healthy for long enough."""
            nonlocal unhealthy_s
            if self._monitor.find_obstacle(self._nodes.is_synchronous):
                unhealthy_s = time.monotonic()
            return time.monotonic() - unhealthy_s > 1.0

        try:
            await self._wait_until(has_settled, "a healthy cluster")
        except ActionError as error:
            obstacle = self._monitor.find_obstacle(self._nodes.is_synchronous) or "it does not stay healthy"
            raise ActionError(f"{error} The cause: {obstacle}.") from None

    async def _show(self, text: str) -> None:
        """Show `text` as the experiment's status, and pause so that the user can look at the cluster."""
        self._status.text = text
        await self._sleep(_VIEWING_S)

    async def _sleep(self, duration_s: float) -> None:
        """Wait for `duration_s`, unless the user stops the experiment."""
        end_s = time.monotonic() + duration_s
        await self._wait_until(lambda: time.monotonic() >= end_s, "the end of a pause")

    async def _wait_until(self, condition: Callable[[], bool], what: str) -> None:
        """Wait until `condition()` is true. `what` completes the sentence "Gave up waiting for".

        Raises: ActionError after the timeout of a step; _ExperimentStoppedError if the user stops the experiment.
        """
        limit_s = compute_step_timeout_s(self._node_timeout_s)
        if not await wait_until_async(lambda: self._should_stop or condition(), limit_s, _POLL_INTERVAL_S):
            raise ActionError(f"Gave up waiting for {what}. The event log shows what happened instead.")
        if self._should_stop:
            raise _ExperimentStoppedError
