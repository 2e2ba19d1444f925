"""Simulated hosts that run the real slot migration jobs over a simulated connection.

Subclasses supply the data: a dict in `test_migration.py`, and the replication log of a fault run in
`fault_migrations.py`.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from hashslot.cluster.events import ClusterError
from hashslot.cluster.resharding import migration
from hashslot.cluster.resharding.migration import FINAL_STAGES, ExportJob, ImportJob, JobAction, SendToPeer
from hashslot.cluster.slotmap import bits_to_slots, name_migration, ranges_to_bits
from hashslot.cluster.slots import SlotRange
from hashslot.gossip.ids import NodeId
from hashslot.simulation.nodes import SimNode
from tests.support.checked_world import CheckedWorld

RETRY_MS = 20
TICK_MS = 100


class MigrationConnection:
    """The connection between a migration's source and target, ordered and lossless while it is open.

    As with TCP, data sent across a partition or to a paused host arrives late.
    """

    def __init__(self, world: CheckedWorld, one: MigrationHost, other: MigrationHost) -> None:
        self.world = world
        self.ends = (one, other)
        self.incarnations = (one.node.incarnation, other.node.incarnation)
        self.closed = False
        self.queues: dict[str, deque[Callable[[MigrationHost], None]]] = {one.node.name: deque(), other.node.name: deque()}
        for end in self.ends:
            world.clock.call_later(1, partial(self._pump, end))

    def other(self, end: MigrationHost) -> MigrationHost:
        """Return the host at the opposite end from `end`."""
        return self.ends[1] if end is self.ends[0] else self.ends[0]

    def send(self, source: MigrationHost, act: Callable[[Any], None]) -> None:
        """Queue `act` to be called with the other host when it arrives there."""
        if not self.closed:
            self.queues[self.other(source).node.name].append(act)

    def backlog(self, source: MigrationHost) -> int:
        """Return the number of messages from `source` that have not been delivered yet."""
        return len(self.queues[self.other(source).node.name])

    def _are_both_ends_alive(self) -> bool:
        return all(
            end.node.running and end.node.incarnation == incarnation
            for end, incarnation in zip(self.ends, self.incarnations, strict=True)
        )

    def _pump(self, end: MigrationHost) -> None:
        """Deliver the queued messages to `end` if it is reachable, or report the broken connection, and schedule the
        next attempt.
        """
        world, other = self.world, self.other(end)
        passes = world.network.can_connect(end.node.name, other.node.name) and end.node.paused_events is None
        if passes and (self.closed or not self._are_both_ends_alive()):
            if end.node.running and end.node.incarnation == self.incarnations[self.ends.index(end)]:
                end.on_connection_lost(self)
            return
        queue = self.queues[end.node.name]
        if passes and queue:
            queue.popleft()(end)
        world.clock.call_later(max(1, world.network.draw_delay_ms()) if passes else RETRY_MS, lambda: self._pump(end))


class MigrationHost:
    """The migration jobs of one host. `others` has all hosts by name; `held` counts the pauses of writes on each slot."""

    def __init__(self, world: CheckedWorld, node: SimNode, others: dict[str, MigrationHost]) -> None:
        self.world = world
        self.node = node
        self.others = others
        self.jobs: list[ExportJob | ImportJob] = []
        self.connections: dict[str, MigrationConnection] = {}
        self.held: Counter[int] = Counter()
        self._streaming: dict[str, MigrationConnection] = {}
        others[node.name] = self

    # Data, supplied by subclasses -------------------------------------------------------------------------------------

    def read_slot(self, slot: int) -> Any:
        """Return the current contents of `slot`, in the form that `put` accepts."""
        raise NotImplementedError

    def put(self, slot: int, keys: Any) -> None:
        """Add `keys`, received from a source, to `slot`."""
        raise NotImplementedError

    def drop(self, slots: Sequence[int]) -> None:
        """Delete all keys in `slots`."""
        raise NotImplementedError

    def is_replicated(self) -> bool:
        """Return whether the replicas have all of this host's data."""
        return True

    def before_effect(self, effect: migration.Effect) -> bool:
        """Hook called before a job's `effect` is applied. Return whether the host is still alive."""
        return True

    # Lifecycle --------------------------------------------------------------------------------------------------------

    @property
    def undecided_slots(self) -> int:
        """A bitmap of imported slots whose keys must be retained, although another node owns them, until the handover
        is decided.
        """
        bits = 0
        for job in self.jobs:
            if isinstance(job, ImportJob) and job.stage not in FINAL_STAGES:
                bits |= job.bits
        return bits

    @property
    def is_up(self) -> bool:
        return self.node.running and self.node.paused_events is None

    def on_process_exit(self) -> None:
        """Drop all jobs and write pauses, because the process has exited."""
        self.jobs, self.connections, self._streaming = [], {}, {}
        self.held.clear()

    def resume(self) -> None:
        """Recreate the jobs recorded in nodes.conf after a restart, as `node/migration/jobs.py` does."""
        for grant in self.node.cluster.slotmap.imports.values():
            self.jobs.append(ImportJob.from_saved(grant, self.node.id, self.world.now_ms))

    def forward_write(self, slot: int, keys: Any) -> None:
        """Forward a client's write to the targets of the exports that are streaming `slot`."""
        for name, connection in self._streaming.items():
            if any(job.name == name and job.bits >> slot & 1 for job in self.jobs):
                connection.send(self, lambda to, name=name: to.apply(name, slot, keys))  # type: ignore[misc]

    def apply(self, name: str, slot: int, keys: Any) -> None:
        """Store `keys` from the source of the job `name`, if that import is still in progress."""
        if any(job.name == name and isinstance(job, ImportJob) and job.in_progress for job in self.jobs):
            self.put(slot, keys)

    # Jobs ---------------------------------------------------------------------------------------------------------

    def is_migrating(self, slot: int) -> bool:
        """Return whether an unfinished job includes `slot`."""
        return any(job.stage not in FINAL_STAGES and job.bits >> slot & 1 for job in self.jobs)

    def start_export(self, to: MigrationHost, ranges: Sequence[SlotRange], name: str) -> ExportJob:
        """Start exporting `ranges` to the host `to`, as CLUSTER MIGRATESLOTS does."""
        name = name_migration(name, self.node.cluster.operations.choose_grant_number(ranges_to_bits(ranges), to.node.id))
        job = ExportJob(name, self.node.id, to.node.id, ranges, self.world.now_ms, pause_ms=10_000, timeout_ms=60_000)
        self.jobs.append(job)
        connection = self.connections[job.name] = MigrationConnection(self.world, self, to)
        connection.send(self, lambda other: other.establish(connection, name, self.node.id, ranges))
        return job

    def establish(self, connection: MigrationConnection, name: str, source: NodeId, ranges: Sequence[SlotRange]) -> None:
        """Start the import job `name`, as CLUSTER SYNCSLOTS ESTABLISH does."""
        job = ImportJob(name, source, self.node.id, ranges, self.world.now_ms, timeout_ms=60_000)
        cluster = self.node.cluster
        owns = not job.bits & ~cluster.slotmap.bits(source)
        opened = cluster.slotmap.importing or cluster.slotmap.migrating
        may_import = cluster.myself.is_primary and cluster.is_confirmed
        if not owns or opened or not may_import or any(self.is_migrating(slot) for slot in job.slots):
            connection.closed = True
            return
        self.drop(job.slots)
        self.jobs.append(job)
        self.connections[name] = connection
        self._apply_cluster_effects(cluster.operations.record_import(job.grant, self.world.now_ms))
        if job in self.jobs:  # The node may have crashed while saving.
            connection.send(self, lambda other: other.step_named(name, migration.ImportAccepted()))

    def step_named(self, name: str, event: migration.Event) -> None:
        for job in self.jobs[:]:
            if job.name == name:
                self.step(job, event)

    def step(self, job: ExportJob | ImportJob, event: migration.Event) -> None:
        """Feed `event` to `job` and apply the resulting effects."""
        if job not in self.jobs:
            return
        if isinstance(event, migration.PeerMessage) and isinstance(job, ImportJob):
            job.record_activity(self.world.now_ms)
        incarnation = self.node.incarnation
        for effect in job.step(event, self.world.now_ms):
            if not self.before_effect(effect) or not self.node.running or self.node.incarnation != incarnation:
                return
            self._apply_job_effect(job, effect)
            if not self.node.running or self.node.incarnation != incarnation:
                return

    def on_connection_lost(self, connection: MigrationConnection) -> None:
        for name, open_connection in list(self.connections.items()):
            if open_connection is connection:
                self.step_named(name, migration.JobFailure("connection lost"))

    def refresh_owners(self) -> None:
        """Report the current slot owners and roles to every unfinished job."""
        for job in self.jobs[:]:
            if job.stage not in FINAL_STAGES:
                self.step(job, self.node.cluster.operations.ownership_status(job, self.node.now_ms))

    def tick(self) -> None:
        """Run the periodic work of all jobs. Called ten times a second."""
        self.refresh_owners()
        for job in self.jobs[:]:
            self.step(job, migration.JobTick())

    def _apply_cluster_effects(self, effects: Any) -> None:
        self.node.apply_effects(effects)

    def _apply_job_effect(self, job: ExportJob | ImportJob, effect: migration.Effect) -> None:
        connection = self.connections.get(job.name)
        orders, now_ms = self.node.cluster.operations, self.node.now_ms
        match effect:
            case SendToPeer(word):
                if connection is not None:
                    connection.send(self, lambda to: to.step_named(job.name, migration.PeerMessage(word)))
            case JobAction.SNAPSHOT:
                self._send_snapshot(job)
            case JobAction.WATCH_BACKLOG:
                self._watch_backlog(job)
            case JobAction.PAUSE:
                self.held.update(job.slots)
            case JobAction.RESUME:
                self.held.subtract(job.slots)
            case JobAction.GRANT:
                try:
                    self._apply_cluster_effects(orders.grant_slots(job.grant, now_ms))
                except ClusterError as error:
                    self.step(job, migration.GrantRefused(str(error)))
            case JobAction.SYNC_REPLICAS:
                self._confirm(job, self.node.incarnation)
            case JobAction.TAKE_SLOTS:
                self._apply_cluster_effects(orders.take_slots(job.grant, now_ms))
            case JobAction.REQUEST_CANCELLATION:
                self._apply_cluster_effects(orders.request_cancellation(job.grant, now_ms))
            case JobAction.REMOVE_KEYS:
                assert isinstance(job, ImportJob)
                in_use = self.node.cluster.slotmap.owned_or_importing_bits(self.node.id)
                self.drop(bits_to_slots(job.stale_bits or job.bits & ~in_use))
                self.step(job, migration.KeysRemoved())
            case JobAction.DISCONNECT:
                self._streaming.pop(job.name, None)
                if connection is not None:
                    connection.closed = True
            case JobAction.END:
                self._apply_cluster_effects(orders.end_migration(job.name, now_ms))

    def _send_snapshot(self, job: ExportJob | ImportJob) -> None:
        connection = self.connections[job.name]
        self._streaming[job.name] = connection
        for slot in job.slots:
            keys = self.read_slot(slot)
            if keys:
                connection.send(self, lambda to, slot=slot, keys=keys: to.apply(job.name, slot, keys))  # type: ignore[misc]
        self.step(job, migration.SnapshotSent())

    def _watch_backlog(self, job: ExportJob | ImportJob) -> None:
        connection = self.connections.get(job.name)
        if job not in self.jobs or connection is None:
            return
        if connection.backlog(self):
            self.world.clock.call_later(5, lambda: self._watch_backlog(job))
        else:
            self.step(job, migration.BacklogDrained())

    def _confirm(self, job: ExportJob | ImportJob, incarnation: int) -> None:
        """Notify `job` once the replicas have the data, unless it ends first."""
        if not self.node.running or self.node.incarnation != incarnation or not job.in_progress:
            return
        if self.is_up and self.is_replicated():
            self.step(job, migration.ReplicasSynced())
        else:
            self.world.clock.call_later(10, lambda: self._confirm(job, incarnation))
