"""The cluster of one run: prepares it, and performs steps with the lab's actions. Performs I/O: through the lab.

The nodes are polled only when a step needs their state, because a poll delays the load that is being measured.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Any

from hashslot.admin.members.shard_commands import run_del_shard
from hashslot.admin.moves.key_mover import MigrateOptions, OnConflict
from hashslot.admin.moves.resharding import parse_slot_list, run_rebalance, run_reshard
from hashslot.admin.moves.slot_mover import MoveOptions
from hashslot.client.replies import NodeReplyError, Request
from hashslot.client.waiting import Deadline, wait_until_async
from hashslot.cluster.slots import key_slot
from hashslot.experiments.event_loop import finish_despite_cancel
from hashslot.experiments.existing import list_shards
from hashslot.experiments.run_plan import ExperimentPlan
from hashslot.experiments.schedule import MOVING_ACTIONS, PlannedStep
from hashslot.experiments.throttle import CpuThrottle
from hashslot.lab.definitions import compute_step_timeout_s, is_replaced
from hashslot.lab.own_nodes import ActionError, OwnNodes
from hashslot.lab.sampler import RequestSampler
from hashslot.lab.session import LabParts
from hashslot.lab.timeline import find_owner_changes
from hashslot.local.remote_control.fault_table import FAULTS
from hashslot.simulation.values import format_name

_PROCESS_ACTIONS = ("heal", *(name for name, fault in FAULTS.items() if fault.record is None))
_POLL_INTERVAL_S = 0.25
_REQUEST_TIMEOUT_S = 60.0
_FILL_BATCH_KEYS = 2000
_FILL_BATCH_BYTES = 1 << 20
_RECOVERY_TIMEOUTS = 5
_RECOVERY_MARGIN_S = 5.0
"""A cluster gets this long, and `_RECOVERY_TIMEOUTS` node timeouts, to recover. That allows for a second election."""


class ExperimentCluster:
    """The nodes of a run, under the host names of its plan.

    Attributes:
        layouts: The ID of each slot's owner at the start, and after each step that has moved slots.
        moved_slots: The slots that those steps have moved.
        key_counts: The number of keys that were written before the run to each slot. With a log, those that each moved
            slot had after its move.
        split_keys: The keys that had different values on the two nodes of a classic move.
        methods: How slots have moved: "atomic", "classic" or both.
    """

    def __init__(self, lab: LabParts, plan: ExperimentPlan) -> None:
        """Take control of the cluster that `lab` has started or attached to for `plan`."""
        self._lab = lab
        self._monitor = lab.monitor
        self._plan = plan
        self._ids: dict[str, str] = {}
        self._spare_primaries = [shard[0] for shard in plan.shards[plan.shard_counts[0] :]]
        self._moving = asyncio.Lock()
        self._throttle: CpuThrottle | None = None
        self._signalling = asyncio.Lock()
        """Held during a step that signals or starts processes, which the throttle must leave alone meanwhile."""
        self._step_timeout_s = compute_step_timeout_s(plan.get_seconds("node_timeout"))
        self.layouts: list[Sequence[str]] = []
        self.moved_slots: list[int] = []
        self.key_counts = Counter[int]()
        self.split_keys: set[bytes] = set()
        self.methods: set[str] = set()
        self._written: set[str | bytes] = set()

    @property
    def _nodes(self) -> OwnNodes:
        """The nodes of a cluster that the run has started."""
        assert self._lab.actions.own_nodes is not None
        return self._lab.actions.own_nodes

    # Preparing --------------------------------------------------------------------------------------------------------

    async def prepare(self, show: Callable[[str], None]) -> None:
        """Make the cluster ready for the load, and pass each stage to `show`. A running cluster only gets the keys."""
        if self._plan.existing:
            self._name_existing_hosts()
        else:
            await self._name_hosts()
            if any(load.replica_reads for load in self._plan.loads):
                show("waiting for the replicas")
                await self._announce_replicas()
        await self._fill(lambda count: show(f"writing keys: {count:,}"))
        if not self._plan.existing:
            await self._wait_until_healthy()
            await self._apply_delays()

    def _name_existing_hosts(self) -> None:
        """Name the nodes of a running cluster by their present roles. Raises: ActionError if its shape has changed."""
        shards = list_shards(self._monitor)
        if list(map(len, shards)) != list(map(len, self._plan.shards)):
            raise ActionError("the cluster's shards have changed since the command began. Run it again.")
        for hosts, nodes in zip(self._plan.shards, shards, strict=True):
            self._ids.update(zip(hosts, nodes, strict=True))
        self.layouts.append(self._monitor.sample.owners)

    def list_initial_hosts(self) -> list[str]:
        """Return the name of the host that has owned each slot at the start."""
        hosts = {node: host for host, node in self._ids.items()}
        return [hosts.get(owner, "no host") for owner in self.layouts[0]]

    def list_written_keys(self) -> Iterator[str | bytes]:
        """Yield every key that the run may have written so far."""
        yield from self._written
        for load in self._plan.loads:
            if load.fill:
                yield from self._lab.generator.create_sampler(load).list_keys()
        yield from self._lab.writes.list_keys()

    async def _name_hosts(self) -> None:
        """Name the nodes, and start the shards that the schedule adds, so that their start does not disturb the load."""
        await self._wait_until_healthy()
        primaries = [owner for _, _, owner in self._monitor.sample.ranges]
        for _ in self._spare_primaries:
            await self._lab.actions.add_nodes(len(self._plan.shards[0]))
            await self._wait_until_healthy()
            primaries += [shard["nodes"][0] for shard in self._monitor.frame["shards"] if shard["nodes"][0] not in primaries]
        shards = {shard["nodes"][0]: shard["nodes"] for shard in self._monitor.frame["shards"]}
        for hosts, primary in zip(self._plan.shards, primaries, strict=True):
            self._ids.update(zip(hosts, shards[primary], strict=True))
        self.layouts.append(self._monitor.sample.owners)

    async def _announce_replicas(self) -> None:
        """Wait until every node of the empty cluster lists all replicas, so that clients find them. Raises: ActionError.

        CLUSTER SLOTS leaves out a replica until gossip has reported that it has replicated something.
        """
        await asyncio.gather(*(self._send(self._ids[shard[0]], [("FLUSHALL",)]) for shard in self._plan.shards))
        deadline = Deadline(self._step_timeout_s)
        for node in self._ids.values():
            if not await wait_until_async(partial(self._lists_all_replicas, node), deadline, _POLL_INTERVAL_S):
                raise ActionError("the nodes do not list all replicas. Lower node-timeout, so that they gossip sooner.")

    async def _lists_all_replicas(self, node: str) -> bool:
        """Return whether CLUSTER SLOTS on the node with ID `node` has the whole shard for each range."""
        connection = self._lab.connections.get_connection(self._monitor.get_address(node))
        ranges = await connection.execute([("CLUSTER", "SLOTS")], _REQUEST_TIMEOUT_S)
        return all(len(members) == len(self._plan.shards[0]) for _, _, *members in ranges)

    async def _fill(self, on_progress: Callable[[int], None]) -> None:
        """Write the keys of all generated loads, except a cache's."""
        written = self._written
        for load in self._plan.loads:
            if load.replay is not None or load.fill:
                continue
            sampler = self._lab.generator.create_sampler(load)
            keys = (key for key in sampler.list_keys() if key not in written)
            while batch := list(islice(keys, min(_FILL_BATCH_KEYS, 1 + _FILL_BATCH_BYTES // (load.size + 1)))):
                written.update(batch)
                await finish_despite_cancel(self._write_keys(sampler, batch))  # Or a late write would outlive the clean-up.
                on_progress(len(written))

    async def _write_keys(self, sampler: RequestSampler, keys: Iterable[str | bytes]) -> None:
        """Write the initial values of `keys`, with one pipeline per primary."""
        requests = defaultdict[str, list[Request]](list)
        for key in keys:
            slot = key_slot(key if isinstance(key, bytes) else key.encode())
            self.key_counts[slot] += 1
            requests[self._monitor.sample.owners[slot]].append(sampler.build_write(key))
        await asyncio.gather(*(self._send(node, pipeline) for node, pipeline in requests.items()))

    async def _send(self, node: str, requests: Sequence[Request]) -> list[Any]:
        """Send `requests` to the node with ID `node`, and return the replies. Raises: ActionError if one is an error."""
        connection = self._lab.connections.get_connection(self._monitor.get_address(node))
        replies = await connection.execute_all(requests, _REQUEST_TIMEOUT_S)
        for reply in replies:
            if isinstance(reply, NodeReplyError):
                raise ActionError(f"a node has refused {requests[0][0]}: {reply}")
        return replies

    async def _apply_delays(self) -> None:
        """Give all nodes the `lag` and the `latency` of the plan's parameters."""
        for action in ("lag", "slow"):
            self._reset_delay(action, list(self._ids.values()))
        await self._nodes.cluster.update_nodes()

    def _reset_delay(self, action: str, nodes: Sequence[str]) -> None:
        """If `action` is "lag" or "slow", set that fault of `nodes` back to what the plan's parameters ask for."""
        if action == "lag":
            self._nodes.cluster.faults.lag(nodes, self._plan.parameters["lag"])
        elif action == "slow":
            self._nodes.cluster.faults.slow(nodes, self._plan.parameters["latency"], clients=False)

    async def start_throttle(self, throttle: CpuThrottle) -> None:
        """Let `throttle` limit all nodes from now on, except for those that a step has paused or killed."""
        self._throttle = throttle
        await self._update_throttle()

    async def _update_throttle(self, spared: Sequence[str] = ()) -> None:
        """Throttle the nodes that are running, if the run has a throttle, except for those with the IDs `spared`."""
        cluster = self._lab.cluster
        if self._throttle is not None and cluster is not None:
            running = [node for node in cluster.nodes if node.pid and not cluster.is_paused(node)]
            await self._throttle.set_nodes({node.pid: node.port for node in running if node.id not in spared})

    def check_throttle(self) -> None:
        """Raise ActionError if the run has a throttle, and its process has ended."""
        if self._throttle is not None and not self._throttle.is_running:
            raise ActionError("the process that applies node-cpu has ended.")

    # Steps ------------------------------------------------------------------------------------------------------------

    async def perform(self, step: PlannedStep) -> None:
        """Perform `step`, and return when it is complete or, if it has a duration, undone. Raises: ActionError."""
        nodes = [self._ids[host] for host in step.hosts]
        if step.action in ("load", "command", "call", *MOVING_ACTIONS):  # The lab logs its own actions.
            self._monitor.add_event("done", f"experiment: {step.text}")
        if step.action in MOVING_ACTIONS:
            await self._move_slots(step, nodes)
        elif step.action == "load":
            self._lab.generator.set_load(step.value, self._monitor.add_event)
        elif step.action == "command":
            await asyncio.gather(*(self._send(node, [step.value]) for node in nodes))
        elif step.action == "call":
            await asyncio.to_thread(step.value, self._list_handles())
        elif step.action == "heal":
            await self.heal()
        elif step.action == "failover":
            await self._monitor.poll()
            for node in nodes:
                await self._perform_action("failover", node=node)
        else:
            await self._inject_fault(step, nodes)

    def _list_handles(self) -> dict[str, Any]:
        """Return the `NodeHandle` of each host."""
        assert self._lab.cluster is not None
        handles = {node.id: node for node in self._lab.cluster.nodes}
        return {host: handles[node] for host, node in self._ids.items()}

    async def _perform_action(self, action: str, **arguments: str) -> None:
        """Perform the lab's `action`, such as "kill"."""
        if self._throttle is None or action not in _PROCESS_ACTIONS:
            await self._lab.actions.perform(action, arguments, actor="experiment")
            return
        async with self._signalling:
            await self._update_throttle(spared=arguments.get("node", "").split(","))
            await self._lab.actions.perform(action, arguments, actor="experiment")
            await self._update_throttle()

    async def heal(self) -> None:
        """End the faults of all steps, and bring back all nodes."""
        await self._perform_action("heal")
        await self._apply_delays()

    async def _inject_fault(self, step: PlannedStep, nodes: Sequence[str]) -> None:
        """Inject the fault of `step` into `nodes`, and undo it after its duration, if it has one."""
        name = format_name(step.action)
        if FAULTS[name].is_for_replicas:
            await self._monitor.poll()  # Only the current replicas get it.
        await self._perform_action(name, node=",".join(nodes), **step.arguments)
        if step.lasts_ms is not None:
            await asyncio.sleep(step.lasts_ms / 1000)
            await self._undo_fault(step, nodes)
        if step.action in ("kill", "restart"):  # A lag ends with its process.
            self._reset_delay("lag", nodes)
            await self._nodes.cluster.update_nodes()

    async def _undo_fault(self, step: PlannedStep, nodes: Sequence[str]) -> None:
        """End the fault that `step` has injected into `nodes`, and leave their other faults alone."""
        if (undo := FAULTS[format_name(step.action)].undo) is None:
            await self._perform_action("start", node=",".join(nodes))
            return
        self._monitor.add_event("done", f"experiment: end of {step.text}")
        undo(self._nodes.cluster.faults, list(nodes))
        self._reset_delay(step.action, nodes)
        await self._nodes.cluster.update_nodes()

    async def _move_slots(self, step: PlannedStep, nodes: Sequence[str]) -> None:
        """Perform `step`, which moves slots, after any earlier such step, and note the slots that have moved."""
        async with self._moving:
            await self._monitor.poll()
            before = self._monitor.sample
            if step.action in ("add_shard", "remove_shard", "move_slot"):
                await self._run_move_operation(step, nodes)
            else:
                await self._balance()
            await self._monitor.poll()
            self.layouts.append(self._monitor.sample.owners)
            for (_, owner), slots in find_owner_changes(before, self._monitor.sample).items():
                self.moved_slots += slots
                if owner and self._lab.generator.replay is not None:
                    counts = await self._send(owner, [("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in slots])
                    for slot, count in zip(slots, counts, strict=True):
                        self.key_counts[slot] = count

    async def _run_move_operation(self, step: PlannedStep, nodes: Sequence[str]) -> None:
        """Move slots with the operation of `hashslot cluster` that `step` stands for, and note the methods that it used."""
        actions, access, parameters = self._lab.actions, self._lab.access, self._plan.parameters
        transfer = MigrateOptions(parameters["pipeline"]) if "pipeline" in parameters else MigrateOptions()
        owns_data = not self._plan.existing
        if owns_data:
            transfer = replace(transfer, on_conflict=OnConflict.TARGET, on_split=self.split_keys.add)
        options = MoveOptions(parameters["method"].lower(), transfer, allows_eviction=owns_data)
        if step.action == "add_shard":
            self._spare_primaries = [host for host in self._spare_primaries if host not in step.hosts]
            weights = [(self._ids[host], 0.0) for host in self._spare_primaries]
            operation = partial(run_rebalance, actions.find_entry_node(), access, options, weights=weights)
        elif step.action == "remove_shard":
            operation = partial(run_del_shard, actions.find_entry_node(*nodes), nodes, access, options)
        else:
            slots = parse_slot_list(step.value)
            operation = partial(run_reshard, actions.find_entry_node(), access, options, target=nodes[0], slots=slots)
        self.methods |= (await actions.operate(operation)).methods

    async def _balance(self) -> None:
        """Run the lab's balancer until it has finished. Raises: ActionError if it fails or takes too long."""
        balancer = self._lab.balancer
        await self._perform_action("balance", state="on")
        await wait_until_async(lambda: balancer.has_finished, self._step_timeout_s, _POLL_INTERVAL_S)
        if balancer.has_failed or not balancer.has_finished:
            raise ActionError(f"the balancer has not finished: {balancer.text}")
        await self._perform_action("balance", state="off")
        if balancer.moved_slot_count:
            self.methods.add("atomic" if self._plan.server.has_atomic_migration else "classic")

    # Waiting ----------------------------------------------------------------------------------------------------------

    async def wait_for_recovery(self) -> bool:
        """Wait until all slots are served, and none by a node that is still down. Return whether that has happened."""
        faults = self._lab.actions.describe()["faults"]
        down = [*faults["killed"], *faults["paused"], *faults["partitioned"]]

        def has_recovered() -> bool:
            """Return whether the latest poll shows the recovery."""
            frame = self._monitor.frame
            return not frame["unserved"] and all(is_replaced(frame, node) for node in down)

        limit_s = _RECOVERY_TIMEOUTS * self._plan.get_seconds("node_timeout") + _RECOVERY_MARGIN_S
        return await self._poll_until(has_recovered, limit_s)

    async def _wait_until_healthy(self) -> None:
        """Wait until all nodes are up, and all replicas have all data. Raises: ActionError if that takes too long."""

        def is_ready() -> bool:
            """Return whether the latest poll shows that."""
            has_lag = any(node["lag"] for node in self._monitor.frame["nodes"])
            return not has_lag and not self._monitor.find_obstacle(self._nodes.is_synchronous)

        if not await self._poll_until(is_ready, self._step_timeout_s):
            obstacle = self._monitor.find_obstacle(self._nodes.is_synchronous) or "a replica lags"
            raise ActionError(f"the new cluster has not become healthy: {obstacle}. On a busy machine, raise node-timeout.")

    async def _poll_until(self, condition: Callable[[], bool], limit_s: float) -> bool:
        """Poll the nodes until `condition()` is true or `limit_s` has passed, and return whether it is true."""

        async def check() -> bool:
            """Poll the nodes once, and evaluate `condition`."""
            await self._monitor.poll()
            return condition()

        return await wait_until_async(check, limit_s, _POLL_INTERVAL_S)
