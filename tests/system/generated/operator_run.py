"""Plays a plan in which an operator acts between the faults, and repairs the cluster as `check` advises."""

import time
from functools import partial
from random import Random

from hashslot.client.options import ConnectOptions
from hashslot.verify.history import Action, Operation
from tests.support.simulated.actors import Finding
from tests.system.generated.administration import Operator
from tests.system.generated.advice import AdviceFollower, describe_report
from tests.system.generated.copy_watcher import CopyWatcher
from tests.system.generated.deployment import Deployment
from tests.system.generated.operator_promises import RoundPromises
from tests.system.generated.operator_steps import OperatorSteps
from tests.system.generated.plan import RESTART_SEQUENCES, Plan
from tests.system.generated.promises import FaultRecord, History
from tests.system.generated.recorded_clients import KEYS, RecordedClient, build_finding
from tests.system.generated.restart_sequences import RestartSequences
from tests.system.generated.world import World

_KEPT_DATA = ("discarded", "lost-writes")
"""The errors of `check` that only point to data which a node has saved."""


class OperatorRun:
    """One run, which needs the simulated platform."""

    def __init__(self, plan: Plan, world: World) -> None:
        self._plan = plan
        self._world = world
        self._operator = Operator(world)
        self._history = History()
        self._record = FaultRecord()
        self._deployment = Deployment(world, world.platform)
        self._client = self._create_client(plan.seed)
        self._steps = OperatorSteps(world, self._operator, self._deployment, self._client, self._record)
        self._restarts = RestartSequences(world, self._client, self._deployment.stop, self._deployment.start)
        self._copies = CopyWatcher(world, world.platform, self._history, self._deployment.damaged)
        self._follower = AdviceFollower(world, self._operator, self._deployment, self._copies)
        # The tool meets broken clusters here, so its timeouts must pass on simulated time.
        time.monotonic = world.platform.loop.time
        world.admin_timeout_s = ConnectOptions().timeout_s

    def _create_client(self, seed: int) -> RecordedClient:
        return RecordedClient(self._world, self._history, self._record, Random(seed))

    def play(self) -> None:
        random = Random(self._plan.seed)
        self._create_cluster(random)
        for step in self._plan.clients:
            self._world.actors.spawn(getattr(self._create_client(step.seed), step.name))
        is_recovered = True
        for step in self._plan.operations:
            is_recovered = step.name == "follow_advice"
            if is_recovered:
                self._end_round(Random(step.seed))
            elif step.name in RESTART_SEQUENCES:
                self._world.counts[step.name] += self._restarts.take(step.name, Random(step.seed))
            else:
                self._steps.take(step.name, Random(step.seed))
        if not is_recovered:
            self._end_round(random)

    def _create_cluster(self, random: Random) -> None:
        world = self._world
        self._deployment.start_in_any_order(world.hosts, random)
        if not world.features.deployment:
            self._operator.run_tool("create", *world.hosts, "--replicas", world.features.replicas, "--allow-few")
        for host in world.hosts:
            host.is_member = True
        self._begin_round(random)
        self._copies.start()

    def _end_round(self, random: Random) -> None:
        """Follow the advice, require service, and replace the replicas that are gone."""
        self._deployment.heal_partitions()
        self._record.closed_to_writers.clear()
        report = self._follower.follow_advice(random)
        self._retire_outsiders({node["id"] for node in report["nodes"]})
        report = self._follower.follow_advice(random)
        if any(problem["severity"] == "error" and problem["kind"] not in _KEPT_DATA for problem in report["problems"]):
            raise Finding("no advice that helps", describe_report(report))
        with self._world.stop_clients():
            self._attempt_on_all_keys(Action.APPEND)
            self._check_history()
        self._replace_replicas()
        self._begin_round(random)

    def _retire_outsiders(self, listed: set[str]) -> None:
        """Stop the hosts whose IDs are not `listed`, as `check` advises. Each runs first, and must not pass for healthy."""
        world = self._world
        for host in world.hosts:
            if host.is_member and host.node_id not in listed:
                if not host.is_running:
                    self._deployment.start(host)
                    world.actors.sleep(2 + 2 * world.node_timeout_s)
                if self._follower.check(host)["ok"]:
                    raise Finding("healthy outsider", f"No other node knew {host.name}, but `check` passes through it.")
                if self._deployment.damaged:  # The nodes that knew it may have lost their files, so it is as if forgotten.
                    self._deployment.on_forgotten(host)
                self._deployment.retire(host)
                world.actors.sleep(0.1)
        self._deployment.forgotten.clear()

    def _replace_replicas(self) -> None:
        """Give each primary a replica. A node that has restarted with a new ID is added again at its old address."""
        world = self._world
        self._operator.wait_until_healthy()
        spares = [host for host in world.hosts if host.is_running and not host.is_member]
        for primary in self._operator.list_primaries():
            if not self._operator.list_replicas(primary):
                host = spares.pop() if spares else self._deployment.start_new_host({})
                self._operator.run_tool("add-node", host, primary, "--replica-of", primary)
                host.is_member = True
        self._deployment.stop(spares)

    def _begin_round(self, random: Random) -> None:
        """Wait until all nodes of each shard have its values, and start a new history from those."""
        world = self._world
        self._operator.wait_until_healthy()
        self._operator.wait_for_replica_migrations()
        with world.stop_clients():
            for _ in range(3):
                self._attempt_on_all_keys(Action.APPEND)
            reads = self._check_history()
            self._operator.check_replicas()
            world.actors.sleep(0.5)  # A replica writes its files after a full sync.
            self._copies.clear_history()
            self._deployment.begin_round(RoundPromises(reads, is_synchronous=world.is_synchronous))
        world.note("the cluster is healthy")
        self._steps.begin_round(random)

    def _attempt_on_all_keys(self, action: Action) -> list[Operation]:
        """Return an acknowledged operation on each key. The other clients must be stopped."""
        world = self._world
        acknowledged = []
        for key in KEYS:
            world.actors.sleep(0.001)
            if not world.actors.poll(partial(self._client.attempt, action, key), 2 * world.node_timeout_s, 0.1):
                raise Finding("no service", f"{action} {key} fails, although `check` finds no error")
            acknowledged.append(self._history.operations[-1])
        return acknowledged

    def _check_history(self) -> list[Operation]:
        """Read all keys, judge the round's history, and return those reads."""
        reads = self._attempt_on_all_keys(Action.READ_LIST)
        if violations := self._deployment.promises.find_violations(self._history.operations):
            raise build_finding(violations[0])
        return reads
