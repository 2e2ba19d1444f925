"""Plays a plan whose faults strike inside commands and scripts, and checks what an overlapping run does, and more:

- A history and an offset stand for the same data on the primary, on its replicas and in their AOFs.
- Scripts and transactions take effect whole, and no message or notification names a write that was lost.
- A write that takes effect is answered before redis-py would repeat it, unless its node could not run.
- A job is delivered once or stays queued, unless its worker's connection was closed.
- A flipped bit or stale sectors in one copy of a shard lose nothing, also if all its nodes lose power during a write.
"""

from random import Random

from greenlet import greenlet

from hashslot.node.state.client import SlowPathFlags
from hashslot.verify.history import Operation, Outcome
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.system.generated.inner_clients import QUEUES, REDIS_PY_TIMEOUT_S, InnerClient, Observations, get_twin
from tests.system.generated.inner_faults import InnerFaults
from tests.system.generated.overlapping_run import OverlappingRun
from tests.system.generated.plan import Plan, Step
from tests.system.generated.recorded_clients import KEYS
from tests.system.generated.world import World

_NOT_SERVING = SlowPathFlags.LOADING | SlowPathFlags.STALE | SlowPathFlags.BUSY
_Content = dict[str, list[bytes]]


class InnerRun(OverlappingRun):
    """One run, which needs the simulated platform."""

    def __init__(self, plan: Plan, world: World) -> None:
        super().__init__(plan, world)
        self._inner_faults = InnerFaults(world, world.platform, self._faults)
        self._step_kinds.append(self._inner_faults)
        self._seen = Observations()
        self._contents: dict[tuple[int, int], tuple[str, int]] = {}
        """By history and offset: the host that was first seen there, and a hash of its data."""

    def play(self) -> None:
        super().play()
        if not self._world.counts["shards that wait for an operator"]:
            self._check_scripts()
            self._check_answers()
            self._check_jobs()

    def _create_cluster(self) -> None:
        super()._create_cluster()
        self._world.actors.spawn(self._compare_copies)

    def _start_client(self, step: Step) -> greenlet:
        client = InnerClient(self._world, self._history, self._record, Random(step.seed), self._seen)
        return self._world.actors.spawn(getattr(client, step.name))

    def _take_step(self, step: Step) -> bool:
        if step.name == "reload_all_files":
            return self._reload_all_files(Random(step.seed))
        if step.name == "damage_one_copy":
            self._world.counts[step.name] += self._inner_faults.damage_one_copy(Random(step.seed))
            return True
        return super()._take_step(step)

    # Copies -----------------------------------------------------------------------------------------------------------

    def _read_content(self, host: Host) -> _Content:
        """Return the libraries and lists of `host`, except those that move, which a source hides before it deletes them."""
        platform, lists = self._world.platform, KEYS[self._world.features.moving_keys :]
        content = {key: platform.read_list(host, key.encode()) for key in (*lists, *map(get_twin, lists), *QUEUES)}
        return content | {"libraries": platform.get_node(host).libraries.list_sources()}

    def _sample_copies(self) -> dict[Host, tuple[int, int, int]]:
        """Return the history, the offset and a hash of the data of each node that would serve its data."""
        platform, samples = self._world.platform, {}
        for host in self._world.list_members():
            node = platform.get_node(host)
            if not (platform.has_exited(host) or platform.is_paused(host) or node.flags.mask & _NOT_SERVING):
                samples[host] = node.replication.history, node.replication.offset, hash(repr(self._read_content(host)))
        return samples

    def _compare_copies(self) -> None:
        """Keep checking that equal offsets have equal data. A node's offset follows its data within one iteration."""
        world = self._world
        while True:
            samples = self._sample_copies()
            world.actors.sleep(0.002)
            for host, (history, offset, digest) in samples.items() & self._sample_copies().items():
                other, expected = self._contents.setdefault((history, offset), (host.name, digest))
                if history and digest != expected:
                    raise Finding("different copies", f"{host.name} and {other} at the offset {offset}")
                world.counts["comparisons of copies"] += other != host.name
            self._check_offsets(samples)
            world.actors.sleep(0.1)

    def _check_offsets(self, samples: dict[Host, tuple[int, int, int]]) -> None:
        platform = self._world.platform
        for host in samples:
            replication = platform.get_node(host).replication
            for replica in replication.primary_side.online_replicas:
                if replica.acked_offset > replication.offset:
                    raise Finding("offset beyond the stream", f"{replica.address} is ahead of {host.name}")

    def _reload_all_files(self, random: Random) -> bool:
        """Require each AOF to give the data of its node, after a power loss of all. Return as `_recover`."""
        world, faults = self._world, self._faults
        with world.stop_clients():
            self._operator.check_replicas()
            world.actors.sleep(0.2)
            before = {host: self._read_content(host) for host in world.list_members()}
            faults.kill(list(before), loses_power=True)
            for host in random.sample(list(before), len(before)):
                faults.start(host)
                world.actors.poll(lambda host=host: not world.platform.is_loading(host), 60, 0.001)
                if self._read_content(host) != before[host]:
                    raise Finding("different AOF", f"{host.name} has loaded other data than it had")
            world.counts["reload_all_files"] += 1
        return self._recover()

    # The end ----------------------------------------------------------------------------------------------------------

    def _read_final(self, key: str) -> list[int]:
        lists = [self._world.platform.read_list(host, key.encode()) for host in self._operator.list_primaries()]
        return [int(element) for elements in lists for element in elements]

    def _was_refused_memory(self, start_s: float, end_s: float) -> bool:
        return any(start_s <= at_s <= end_s + 0.1 for at_s in self._inner_faults.refusals_s)

    def _check_scripts(self) -> None:
        first = {value for key in KEYS for value in self._read_final(key)}
        second = {value for key in KEYS for value in self._read_final(get_twin(key))}
        if phantoms := self._seen.announced_values - first:
            raise Finding("announcement of a lost write", str(sorted(phantoms)))
        halves = (first & self._seen.paired_values) ^ second
        for each in self._history.operations:
            if each.value in halves and (each.outcome is Outcome.OK or not self._was_refused_memory(each.start_s, 1e9)):
                raise Finding("half of a script or transaction", str(each))

    def _check_answers(self) -> None:
        kept = {value for key in KEYS for value in self._read_final(key)}
        for each in self._history.operations:
            is_late = each.outcome is Outcome.UNKNOWN and each.end_s - each.start_s >= REDIS_PY_TIMEOUT_S
            if is_late and each.value in kept and not self._could_not_answer(each):
                raise Finding("write without an answer in time", str(each))

    def _could_not_answer(self, write: Operation) -> bool:
        halts = [(name, at_s, at_s + 4 * self._world.node_timeout_s + 3) for at_s, name in self._record.halts]
        return any(
            name == write.node and start_s <= write.end_s and write.start_s <= end_s
            for name, start_s, end_s in (*halts, *self._inner_faults.silences)
        )

    def _check_jobs(self) -> None:
        seen = self._seen
        found = seen.delivered_jobs.copy()
        found.update(job for queue in QUEUES for job in self._read_final(queue))
        if repeated := [job for job, count in found.items() if count > 1]:
            raise Finding("repeated job", str(repeated))
        lost = seen.acknowledged_jobs - found.keys()
        excuses = len(seen.unanswered_pops) + sum(self._was_refused_memory(*period_s) for period_s in seen.failed_pops)
        if len(lost) > excuses:
            raise Finding("lost job", f"{sorted(lost)}; unanswered: {seen.unanswered_pops}; failed: {seen.failed_pops}")
        self._world.counts["jobs"] = seen.delivered_jobs.total()
