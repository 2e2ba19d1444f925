"""Atomic slot migrations in a fault run: the hosts' jobs, and the operator who starts and cancels them."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from random import Random
from typing import TYPE_CHECKING

from hashslot.cluster.events import ClusterError
from hashslot.cluster.failover import write_confirmation
from hashslot.cluster.resharding import migration
from hashslot.cluster.resharding.migration import FINAL_STAGES, ExportJob, ImportJob, JobAction, Stage
from hashslot.cluster.slotmap import bits_to_slots
from hashslot.cluster.slots import SlotRange, expand_ranges
from hashslot.cluster.synchronous import in_sync_set
from hashslot.gossip.ids import random_id
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.gossip.sync_status import SyncStage
from tests.system.simulation.migration_hosts import MigrationHost

if TYPE_CHECKING:
    from tests.system.simulation.fault_nodes import FaultRunNode
    from tests.system.simulation.fault_run import FaultRun

SLOTS = tuple(range(500, SLOT_COUNT, 1024))
"""The slots that clients write to."""
CANCEL_PROBABILITY = 0.15
ALL_SLOTS_PROBABILITY = 0.1
"""The probability that a migration moves all slots of its source."""


class FaultRunMigrationHost(MigrationHost):
    """The migration jobs of a host whose data is its replication log."""

    node: FaultRunNode
    world: FaultRun

    def read_slot(self, slot: int) -> list[int]:
        return self.node.values(slot) if slot in SLOTS else []

    def put(self, slot: int, keys: list[int]) -> None:
        self.node.writes = self.node.writes + keys

    def drop(self, slots: Sequence[int]) -> None:
        self.node.lost_slots.update(slot for slot in slots if slot in SLOTS and self.node.values(slot))
        self.node.drop_slots()

    def is_replicated(self) -> bool:
        node, cluster = self.node, self.node.cluster
        if in_sync_set.is_synchronous(cluster):
            return node.replies.tracker.offset >= len(node.writes) and cluster.sync.stage is SyncStage.ACTIVE
        candidates = {member.id for member in write_confirmation.failover_candidates(cluster, node.now_ms)}
        return all(
            other.running and other.following[0] == node.id and len(other.writes) >= len(node.writes)
            for other in self.world.hosts
            if other.id in candidates
        )

    def before_effect(self, effect: migration.Effect) -> bool:
        node = self.node
        if effect is JobAction.GRANT:
            self.world.counts.migrated += 1
        return (
            isinstance(effect, migration.JobLog)
            or node.scheduled_crash is None
            or not node.crash_if_due(effect, node.scheduled_crash)
        )

    def mirror_imports(self, primary: FaultRunMigrationHost) -> None:
        """Start and end jobs as the ESTABLISH and FINISH commands would in the stream of `primary`, which it has read."""
        running = {job.name: job for job in primary.jobs if isinstance(job, ImportJob) and job.stage not in FINAL_STAGES}
        for job in [job for job in self.jobs if isinstance(job, ImportJob) and job.tracking]:
            if job.stage not in FINAL_STAGES and job.name not in running:
                for effect in job.finish_on_replica(Stage.CANCELLED, "", self.world.now_ms):
                    self._apply_job_effect(job, effect)
        for name in sorted(running.keys() - {job.name for job in self.jobs}):
            job = running[name]
            self.jobs.append(
                ImportJob(name, job.source, job.target, job.ranges, self.world.now_ms, timeout_ms=0, tracking=True)
            )
            if self.node.running:
                self._apply_cluster_effects(self.node.cluster.operations.record_import(job.grant, self.node.now_ms))

    @property
    def has_active_job(self) -> bool:
        """Whether this host is responsible for a job that has not ended."""
        return any(job.stage not in FINAL_STAGES and not getattr(job, "tracking", False) for job in self.jobs)

    def drop_unowned_slots(self) -> None:
        """Delete the keys of slots that this host does not own, after it has been promoted or has started as a primary."""
        cluster = self.node.cluster
        if cluster.myself.is_primary:
            own = cluster.slotmap.bits(cluster.myself.id) | self.undecided_slots
            self.drop([slot for slot in SLOTS if not own >> slot & 1 and slot not in cluster.slotmap.importing])


def _pick_slot_ranges(host: FaultRunNode, random: Random) -> list[SlotRange]:
    """Return random ranges of the slots of `host`, including some that clients write to, or [] if it owns none."""
    cluster = host.cluster
    own = cluster.slotmap.bits(cluster.myself.id)
    if random.random() < ALL_SLOTS_PROBABILITY:
        return list(cluster.slotmap.ranges_of(cluster.myself.id))
    written = [slot for slot in SLOTS if own >> slot & 1]
    ranges = []
    for slot in random.sample(written, min(len(written), random.randrange(1, 4))):
        low, high = max(0, slot - random.randrange(300)), min(SLOT_COUNT - 1, slot + random.randrange(300))
        inside = bits_to_slots(own >> low << low & (1 << high + 1) - 1)
        if len(inside) == high - low + 1:
            ranges.append((low, high))
        else:
            ranges.append((slot, slot))
    return ranges


def resize(fault_run: FaultRun, random: Random) -> None:
    """Let one primary change the number of shards: give some slots to each empty primary, or all its slots to another.

    Without an empty primary, a spare replica may become one instead.
    """
    up = [host for host in fault_run.hosts if host.running and host.paused_events is None]
    sources = [host for host in up if host.cluster.myself.owns_slots and host.cluster.ok and not host.mover.has_active_job]
    if not sources:
        return
    source = random.choice(sources)
    slotmap, members = source.cluster.slotmap, source.cluster.members
    targets = [host for host in up if host is not source and host.id in members and members[host.id].is_primary]
    empty = [host for host in targets if not members[host.id].slot_count]
    spares = [host for host in up if host.cluster.myself.primary and len(host.cluster.myself.primary.replicas) > 1]
    if slotmap.importing or slotmap.migrating:
        return
    if empty and random.random() < 0.7:
        written = [slot for slot in SLOTS if slotmap.owner_of(slot) == source.id]
        for target, slot in zip(empty, written, strict=False):
            source.mover.start_export(target.mover, [(slot, slot)], random_id(random))
    elif spares and random.random() < 0.6:
        host = random.choice(spares)
        if fault_run.is_last_copy(host):  # It may not have noticed yet that its primary has crashed.
            return
        with suppress(ClusterError):
            effects = host.cluster.operations.leave_shard(host.now_ms)
            host.replica_of = None  # This promotion is not an election.
            host.apply_effects(effects)
    elif targets:
        source.mover.start_export(random.choice(targets).mover, list(slotmap.ranges_of(source.id)), random_id(random))


def move(fault_run: FaultRun, random: Random) -> None:
    """Start an atomic migration to another primary (CLUSTER MIGRATESLOTS), or occasionally cancel migrations."""
    up = [host for host in fault_run.hosts if host.running and host.paused_events is None]
    if random.random() < CANCEL_PROBABILITY:
        for host in up:
            for job in host.mover.jobs[:]:
                if isinstance(job, ExportJob) and job.in_progress:
                    host.mover.step(job, migration.CancelRequested())
        return
    sources = [host for host in up if host.cluster.myself.is_primary and host.cluster.ok and host.cluster.myself.slot_count]
    if not sources:
        return
    source = random.choice(sources)
    others = [host for host in up if host is not source and host.id in source.cluster.members]
    targets = [host for host in others if source.cluster.members[host.id].is_primary]
    slotmap = source.cluster.slotmap
    if not targets or slotmap.importing or slotmap.migrating:
        return
    ranges = _pick_slot_ranges(source, random)
    if ranges and not any(source.mover.is_migrating(slot) for slot in expand_ranges(ranges)):
        source.mover.start_export(random.choice(targets).mover, ranges, random_id(random))
