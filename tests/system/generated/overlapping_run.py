"""Plays a plan whose faults overlap, lets the cluster recover, and checks what it has kept."""

import itertools
from functools import partial
from random import Random

from greenlet import greenlet

from hashslot.verify.checker import check_history, find_unverified_keys
from hashslot.verify.history import Action, Operation
from tests.support.simulated.actors import Finding
from tests.system.generated.administration import RECOVERY_S
from tests.system.generated.connection import PATIENCE_S
from tests.system.generated.copy_watcher import CopyWatcher
from tests.system.generated.interrupted_operations import BAN_S, InterruptedOperations
from tests.system.generated.operations import Operations
from tests.system.generated.overlapping_faults import OverlappingFaults
from tests.system.generated.plan import QUIET_ROUND, RESTART_SEQUENCES, Plan, Step
from tests.system.generated.progress import ProgressChecker
from tests.system.generated.promises import UNSYNCED_S, FaultRecord, History, Promises, end_at_last_reads
from tests.system.generated.quiet_round import QuietRound
from tests.system.generated.recorded_clients import KEYS, RecordedClient, build_finding
from tests.system.generated.restart_sequences import RestartSequences
from tests.system.generated.round_clients import RoundClients
from tests.system.generated.shard_changes import ShardChanges
from tests.system.generated.world import World

_LONG_OPERATIONS = ("move_slot_back_and_forth", "bump_epoch")
"""These usually get time to finish, because the fault that matters is the one just after them."""


class OverlappingRun:
    """One run, which needs the simulated platform."""

    def __init__(self, plan: Plan, world: World) -> None:
        self._plan, self._world, self._operator = plan, world, Operations(world)
        self._history, self._record = History(), FaultRecord()
        self._promises = Promises(plan.features, self._record, self._history)
        self._faults = OverlappingFaults(world, world.platform, self._record)
        self._operations = InterruptedOperations(world, world.platform, self._record, self._faults)
        self._shard_changes = ShardChanges(world, world.platform, self._record, self._faults, self._operations)
        self._round_clients = RoundClients(world, world.platform, self._faults, self._history, self._record)
        self._client = RecordedClient(world, self._history, self._record, Random(plan.seed))
        self._checker = ProgressChecker(world, world.platform, self._faults, self._history, self._record)
        self._restarts = RestartSequences(world, self._client, self._faults.kill, self._faults.start)
        self._step_kinds = [self._operations, self._shard_changes, self._faults, self._round_clients]
        self._steps: list[greenlet] = []
        self._previous = ""

    def play(self) -> None:
        world = self._world
        self._create_cluster()
        clients = list(map(self._start_client, self._plan.clients))
        world.actors.sleep(0.5)
        self._faults.begin_round(Random(self._plan.seed))
        is_serving = all(map(self._take_step, self._plan.operations))
        world.actors.join(self._steps, 4 * PATIENCE_S)
        world.note("all faults have ended")
        world.actors.sleep(2 * world.node_timeout_s)
        world.is_ending = True
        world.actors.join(clients, PATIENCE_S)
        if is_serving and self._recover():
            self._attempt_on_all_keys(Action.APPEND)
            self._attempt_on_all_keys(Action.READ_LIST)
            assert not find_unverified_keys(self._history.operations)
            self._check_history(self._history.operations)
            self._check_indexes()
            self._operator.wait_until_healthy()
            self._operator.check_replicas()
            self._checker.check_redirects()
            self._checker.check_rest()
        else:
            world.counts["shards that wait for an operator"] += 1
            self._check_history(end_at_last_reads(self._history.operations))

    def _create_cluster(self) -> None:
        """Create a cluster with lists and an index that are on all disks."""
        world, operator, record, features = self._world, self._operator, self._record, self._plan.features
        world.settings["cluster-allow-replica-migration"] = "yes" if features.replica_migration else "no"
        world.settings["cluster-blacklist-ttl"] = str(BAN_S)
        operator.create_cluster()
        for _ in range(features.spare_shards):
            operator.add_empty_shard()
        if features.replica_migration:
            operator.add_spare_replica()
        if features.unequal_timeouts:
            self._vary_timeouts(Random(f"timeouts {self._plan.seed}"))
        self._shard_changes.update_record()
        world.actors.spawn(self._shard_changes.keep_record_current)
        self._attempt_on_all_keys(Action.APPEND)
        if not world.actors.poll(partial(self._client.create_index, "first"), PATIENCE_S):
            raise Finding("no service", "FT.CREATE fails")
        world.actors.sleep(UNSYNCED_S)
        record.began_s = world.now_s
        world.platform.log_listeners.append(self._record_promotion)
        CopyWatcher(world, world.platform, self._history).start()

    def _record_promotion(self, name: str, line: str) -> None:
        if "Failover election won" in line:
            self._record.promotions.append((self._world.now_s, name))

    def _vary_timeouts(self, random: Random) -> None:
        """Leave one primary the longest timeout, and give all other hosts a random one, or all the same."""
        world, common_ms = self._world, random.choice((0, self._world.choose_timeout_ms(random)))
        unchanged = random.choice(self._operator.list_primaries())
        for host in world.hosts:
            if host is not unchanged:
                world.timeouts_ms[host] = common_ms or world.choose_timeout_ms(random)
                world.call(host, "CONFIG", "SET", "cluster-node-timeout", world.timeouts_ms[host])
        world.note(f"the shorter timeouts are { ({host.name: ms for host, ms in world.timeouts_ms.items()}) }")

    def _start_client(self, step: Step) -> greenlet:
        client = RecordedClient(self._world, self._history, self._record, Random(step.seed))
        return self._world.actors.spawn(getattr(client if hasattr(client, step.name) else self._operations, step.name))

    def _take_step(self, step: Step) -> bool:
        """Start `step`, and return when the next one is due. That is soon after an operation, to interrupt it.

        Return False if the plan cannot go on, because a shard waits for an operator.
        """
        world, random = self._world, Random(step.seed)
        if step.name == "check_progress":
            self._steps += self._checker.check_progress()
        elif step.name == "wait_for_recovery":
            return self._end_round(random)
        elif step.name == QUIET_ROUND:
            world.counts[step.name] += QuietRound(world, self._faults, self._client, random).play()
        elif step.name in RESTART_SEQUENCES:
            with self._faults.record_outage():
                world.counts[step.name] += self._restarts.take(step.name, random)
        else:
            kind = next(each for each in self._step_kinds if hasattr(each, step.name))
            act, is_operation = getattr(kind, step.name), kind in (self._operations, self._shard_changes)
            self._steps.append(actor := world.actors.spawn(lambda: world.counts.update({step.name: int(act(random))})))
            gaps_s = (0.01, 0.05, 0.3, 1) if is_operation else (0.02, 0.5, 2)
            gaps_s = (0.01, 0.05, 0.2) if world.features.is_focused else gaps_s
            pause_s = random.random() * random.choice(gaps_s) * (1 if is_operation else world.node_timeout_s)
            if step.name in _LONG_OPERATIONS and random.random() < 0.75:
                world.actors.poll(lambda: actor.dead, 1.5 if world.features.is_focused else 5)
            world.actors.sleep(pause_s)
        self._previous = step.name
        return True

    def _end_round(self, random: Random) -> bool:
        """End all faults, recover, and judge the history before later faults can excuse a loss. Return as `_recover`."""
        world = self._world
        world.actors.sleep(random.choice((0.3, 1, 2)) * world.node_timeout_s * (self._previous != "check_progress"))
        self._faults.end_round()
        world.actors.join(self._steps, 4 * PATIENCE_S)
        if not self._recover(closes_slots=random.random() < 0.7):
            return False
        with world.stop_clients():
            for key in KEYS:  # The key of an open slot may be out of reach. The checker then skips it.
                world.actors.sleep(0.001)
                self._client.attempt(Action.READ_LIST, key)
            self._check_history(self._history.operations)
            self._checker.check_strays(RECOVERY_S)  # A restart in a later round would delete them.
        self._faults.begin_round(random)
        return True

    def _recover(self, *, closes_slots: bool = True) -> bool:
        """Wait for the cluster to recover, and close open slots. Return False if a shard waits as the manual says."""
        world, operator = self._world, self._operator
        try:
            operator.wait_until_healthy(first_wait_s := 4 * world.node_timeout_s + 8)
        except Finding:
            fenced = [host for host in world.hosts if world.read_info(host, "replication").get("sync_state") == "fenced"]
            if fenced and all(self._promises.may_wait_for_operator(host.name) for host in fenced):
                return False
            operator.wait_until_healthy(RECOVERY_S - first_wait_s)
        if self._checker.has_manual_failover():  # A node that was paused has only now received the command.
            self._checker.wait_for_manual_failovers()
            operator.wait_until_healthy()
        self._checker.check_redirects()
        if closes_slots and self._checker.has_open_slots():
            operator.run_tool("fix", world.hosts[0], "--on-conflict", "source")
            operator.wait_until_healthy()
        recovered_s = world.now_s
        for primary in operator.list_primaries():
            operator.wait_for_replicas(primary)
        self._record.recoveries_s.append(recovered_s)
        if not self._checker.has_open_slots():
            for move in itertools.chain(*self._record.key_migrations.values()):
                move.end_s = min(move.end_s, recovered_s)
        world.note("the cluster has recovered")
        return True

    def _attempt_on_all_keys(self, action: Action) -> None:
        for key in KEYS:
            self._world.actors.sleep(0.001)
            if not self._world.actors.poll(partial(self._client.attempt, action, key), PATIENCE_S, 0.2):
                raise Finding("no service", f"{action} {key} fails on a healthy cluster")

    def _check_history(self, operations: list[Operation]) -> None:
        violations = check_history(operations)
        for violation in violations:
            if not self._promises.allows(violation):
                raise build_finding(violation)
        self._world.counts["losses that the manual allows"] = len(violations)

    def _check_indexes(self) -> None:
        for host in self._world.hosts:
            listed = {name.decode() for name in self._world.call(host, "FT._LIST")}
            if wrong := self._promises.list_wrong_indexes(listed):
                changes = {name: self._history.indexes[name] for name in wrong}
                raise Finding("lost change of an index", f"{host.name} lacks these (exists, start, end): {changes}")
