"""Atomic slot migration: the source's and the target's side of one job, each as a pure state machine.

The protocol, its messages and the stage names are Valkey 9's (CLUSTER SYNCSLOTS). The source sends a snapshot of the
slots, followed by every change to them. The target asks the source to pause writes and, once every replica that could
replace the target has the keys, for a *grant*. Before the grant, the source may resume writes at any time.

Between shards with handover numbers, the grant is a handover (`ownership/handovers.py`) whose number both sides know from
the start. The target serves its copy only under that number. From its request on, and after a restart or a failover, it
cannot know whether the grant will come. So it keeps the copy, and asks the owner to raise the number past the grant's.

With any other shard, the target claims the slots under a new config epoch when it gets the grant, as in Valkey. If the
source has not seen that claim by the end of the pause, it resumes writes, and those may be lost.
"""

from collections.abc import Sequence

from hashslot.cluster.events import Level
from hashslot.cluster.resharding.migration_events import (
    REPLICA_SYNC_TIMEOUT_MS,
    SNAPSHOT_REPLICATION_TIMEOUT_MS,
    BacklogDrained,
    CancelRequested,
    Effect,
    Event,
    GrantRefused,
    ImportAccepted,
    JobAction,
    JobFailure,
    JobLog,
    JobTick,
    KeysRemoved,
    OwnershipStatus,
    PeerMessage,
    ReplicasSynced,
    SendToPeer,
    SnapshotSent,
    Stage,
    StageReached,
    SyncSlotsMessage,
)
from hashslot.cluster.resharding.migration_job import FINAL_STAGES, MigrationJob
from hashslot.cluster.slotmap import SlotGrant
from hashslot.cluster.slots import SlotRange
from hashslot.gossip.ids import NodeId

CANNOT_CLAIM_ERROR = "A failover or slot handover may be in progress on this node: try again"
REPLICAS_BEHIND_ERROR = (
    "A replica of the target did not receive the slots in time: wait until all nodes of its shard are in sync, "
    "or remove the missing one with CLUSTER FORGET. A failed former primary counts too, because it could return and be "
    "elected until cluster-replica-validity-factor rules that out (never, if it is 0)"
)
_PAUSED_STAGES = frozenset((Stage.FAILOVER_PAUSED, Stage.FAILOVER_GRANTED))


class ExportJob(MigrationJob):
    """The source's side of an atomic slot migration."""

    operation = "EXPORT"

    def __init__(
        self,
        name: str,
        source: NodeId,
        target: NodeId,
        ranges: Sequence[SlotRange],
        now_ms: int,
        *,
        pause_ms: int,
        timeout_ms: int,
    ) -> None:
        """Create the source's side of the migration `name`, which moves the slot `ranges` from `source` to `target`.

        The job starts in stage CONNECTING. It fails if the target is silent for `timeout_ms`, or if writes to the slots
        have been paused for `pause_ms` and no handover has begun.
        """
        super().__init__(name, source, target, ranges, Stage.CONNECTING, now_ms)
        self._pause_ms = pause_ms
        self._timeout_ms = timeout_ms
        self._pause_ends_ms = 0

    def _step(self, event: Event, now_ms: int) -> None:
        """Advance the source's side of an atomic slot migration by one `event`, and queue the resulting effects."""
        match event:
            case OwnershipStatus(taken_bits=taken_bits) if taken_bits:
                self._finish_and_resume(Stage.SUCCESS, "", now_ms)
            case OwnershipStatus():
                if event.owner != self.source or not event.is_primary:
                    self._finish_and_resume(Stage.FAILED, "Slots are no longer owned by myself", now_ms)
                elif event.is_ruled_out:
                    self._finish_and_resume(Stage.FAILED, "The target has given up, or has left its shard", now_ms)
            case GrantRefused(reason):
                self._finish_and_resume(Stage.FAILED, reason, now_ms)
            case JobTick():
                self._tick(now_ms)
            case _ if self.stage is Stage.FAILOVER_GRANTED:
                return  # Only the owner of the slots shows the outcome.
            case StageReached(stage):
                self._enter_stage(stage, now_ms)
            case ImportAccepted():
                self.acked_ms = now_ms
                self._enter_stage(Stage.WAITING_TO_SNAPSHOT, now_ms)
                self._effects += [SendToPeer(SyncSlotsMessage.ACK), JobAction.SNAPSHOT]
                self._enter_stage(Stage.SNAPSHOTTING, now_ms)
            case SnapshotSent():
                self._effects.append(SendToPeer(SyncSlotsMessage.SNAPSHOT_EOF))
                self._enter_stage(Stage.REPLICATING, now_ms)
            case PeerMessage(message):
                self._on_peer_message(message, now_ms)
            case BacklogDrained() if self.stage is Stage.WAITING_TO_PAUSE:
                self._pause_ends_ms = now_ms + self._pause_ms
                self.paused_ms = now_ms
                self._effects += [JobAction.PAUSE, SendToPeer(SyncSlotsMessage.PAUSED)]
                self._enter_stage(Stage.FAILOVER_PAUSED, now_ms)
            case JobFailure(reason):
                self._finish_and_resume(Stage.FAILED, reason, now_ms)
            case CancelRequested():
                self._finish_and_resume(Stage.CANCELLED, "", now_ms)

    def _on_peer_message(self, message: SyncSlotsMessage, now_ms: int) -> None:
        """Act on the target's CLUSTER SYNCSLOTS `message`: pause writes to the slots, or grant them.

        An ACK only resets the timeout. A message that is out of order fails the job.
        """
        self.acked_ms = now_ms
        if message is SyncSlotsMessage.REQUEST_PAUSE and self.stage is Stage.REPLICATING:
            self._enter_stage(Stage.WAITING_TO_PAUSE, now_ms)
            self._effects.append(JobAction.WATCH_BACKLOG)
        elif message is SyncSlotsMessage.REQUEST_FAILOVER and self.stage is Stage.FAILOVER_PAUSED:
            if now_ms >= self._pause_ends_ms:
                self._finish_and_resume(Stage.FAILED, "Unpaused before failover completed", now_ms)
                return
            self._enter_stage(Stage.FAILOVER_GRANTED, now_ms)
            self._effects.append(JobAction.GRANT)
            if not self.grant.number:
                self._effects.append(SendToPeer(SyncSlotsMessage.FAILOVER_GRANTED))
        elif message is not SyncSlotsMessage.ACK:
            self._finish_and_resume(Stage.FAILED, "Unexpected state machine transition", now_ms)

    def _tick(self, now_ms: int) -> None:
        """Fail the export if the target is silent or writes are paused for too long, and otherwise send keepalives."""
        if self.stage is Stage.FAILOVER_GRANTED:
            if now_ms >= self._pause_ends_ms and not self.grant.number:
                self._log(Level.WARNING, "resumes writes, which are lost if the target has taken over unnoticed")
                self._finish_and_resume(Stage.FAILED, "Unpaused before migration completed", now_ms)
        elif self.stage is Stage.FAILOVER_PAUSED and now_ms >= self._pause_ends_ms:
            self._finish_and_resume(Stage.FAILED, "Timed out before streaming completed", now_ms)
        elif now_ms - self.acked_ms > self._timeout_ms:
            self._finish_and_resume(Stage.FAILED, "Timed out after too long with no interaction", now_ms)
        elif self.stage in (Stage.SNAPSHOTTING, Stage.REPLICATING, Stage.WAITING_TO_PAUSE, Stage.FAILOVER_PAUSED):
            self._send_ack_if_due(now_ms)

    def _finish_and_resume(self, stage: Stage, message: str, now_ms: int) -> None:
        """End the export in the final `stage`, with `message` as any failure's reason, and resume any paused writes."""
        paused = self.stage in _PAUSED_STAGES
        self.paused_ms = now_ms - self.paused_ms if paused else 0
        self._finish(stage, message, now_ms)
        if paused:
            self._effects.append(JobAction.RESUME)


class ImportJob(MigrationJob):
    """The target's side of an atomic slot migration."""

    operation = "IMPORT"

    def __init__(
        self,
        name: str,
        source: NodeId,
        target: NodeId,
        ranges: Sequence[SlotRange],
        now_ms: int,
        *,
        timeout_ms: int,
        tracking: bool = False,
    ) -> None:
        """Create the target's side of the migration `name` of the slot `ranges` from `source`.

        The job fails if the source is silent for `timeout_ms`. If `tracking` is true, this node is a replica of the
        target, and the job only mirrors its primary's import.
        """
        stage = Stage.ON_PRIMARY if tracking else Stage.WAITING_FOR_ACK
        super().__init__(name, source, target, ranges, stage, now_ms)
        self.tracking = tracking
        self.stale_bits = 0
        """The slots that `JobAction.REMOVE_KEYS` must empty even if this node owns them."""
        self.may_have_only_copy = False
        """Whether the keys that `JobAction.REMOVE_KEYS` deletes may have been granted, so that the source has none."""
        self._timeout_ms = timeout_ms
        self._replicas_due_ms = 0
        """When the wait for this node's replicas fails. 0 if there is no such wait."""
        self._may_claim = True
        self._final_stage = Stage.FAILED
        self._interruption = "A failover occurred during slot import"

    @classmethod
    def from_saved(cls, saved: SlotGrant, target: NodeId, now_ms: int) -> ImportJob:
        """Recreate an import of the shard of `target` from nodes.conf. On a primary, it goes on as after a failover."""
        job = cls(saved.job, saved.peer, target, saved.ranges, now_ms, timeout_ms=0, tracking=True)
        job._interruption = "This node restarted during slot import"
        return job

    def record_activity(self, now_ms: int) -> None:
        """Record that data has arrived from the source, which resets the timeout."""
        self.acked_ms = now_ms

    def finish_on_replica(self, stage: Stage, message: str, now_ms: int) -> list[Effect]:
        """On a replica, end the job that mirrors its primary's slot import, and return the effects.

        `stage` is the outcome that the primary reported, and `message` the reason for a failure. No keys are deleted
        here: the primary has already done that.
        """
        self._finish(stage, message, now_ms)
        effects, self._effects = self._effects, []
        return effects

    def _step(self, event: Event, now_ms: int) -> None:
        """Advance the target's side of an atomic slot migration by one `event`, and queue the resulting effects."""
        match event:
            case KeysRemoved() if self.stage is Stage.CLEANING_UP:
                self._finish(self._final_stage, self.message, now_ms)
            case OwnershipStatus() if self.stage is not Stage.CLEANING_UP:
                self._on_ownership(event, now_ms)
            case _ if self.stage is Stage.CLEANING_UP or self.tracking or self.message:
                return
            case PeerMessage(message):
                self._on_peer_message(message, now_ms)
            case ReplicasSynced():
                self._on_replicas_synced(now_ms)
            case JobFailure(reason):
                self._give_up(Stage.FAILED, reason, now_ms)
            case CancelRequested():
                self._give_up(Stage.CANCELLED, "", now_ms)
            case JobTick():
                self._tick(now_ms)

    def _on_peer_message(self, message: SyncSlotsMessage, now_ms: int) -> None:
        """Advance the import on a CLUSTER SYNCSLOTS `message` from the source. One that is out of order fails the job."""
        self.acked_ms = now_ms
        stage = self.stage
        if message is SyncSlotsMessage.ACK:
            if stage is Stage.WAITING_FOR_ACK:
                self._enter_stage(Stage.RECEIVING_SNAPSHOT, now_ms)
        elif message is SyncSlotsMessage.SNAPSHOT_EOF and stage is Stage.RECEIVING_SNAPSHOT:
            self._log(Level.NOTICE, "successfully received slot snapshot. Beginning incremental stream...")
            self._replicas_due_ms = now_ms + SNAPSHOT_REPLICATION_TIMEOUT_MS
            self._effects.append(JobAction.SYNC_REPLICAS)
        elif message is SyncSlotsMessage.PAUSED and stage is Stage.WAITING_FOR_PAUSED:
            self._replicas_due_ms = now_ms + REPLICA_SYNC_TIMEOUT_MS
            self._effects.append(JobAction.SYNC_REPLICAS)
        elif message is not SyncSlotsMessage.FAILOVER_GRANTED or stage is not Stage.FAILOVER_REQUESTED or self.grant.number:
            self._give_up(Stage.FAILED, "Unexpected state machine transition", now_ms)
        elif self._may_claim:
            self._enter_stage(Stage.FAILOVER_GRANTED, now_ms)
            self._effects.append(JobAction.TAKE_SLOTS)
        else:
            self._give_up(Stage.FAILED, CANNOT_CLAIM_ERROR, now_ms)

    def _on_replicas_synced(self, now_ms: int) -> None:
        """Send the source the next request, now that this node's replicas have caught up.

        After the snapshot, that is the request to pause writes. After the last write, it is the request for the slots.
        """
        self._replicas_due_ms = 0
        if self.stage is Stage.RECEIVING_SNAPSHOT:
            self._effects.append(SendToPeer(SyncSlotsMessage.REQUEST_PAUSE))
            self._enter_stage(Stage.WAITING_FOR_PAUSED, now_ms)
        elif self.stage is Stage.WAITING_FOR_PAUSED:
            self._effects.append(SendToPeer(SyncSlotsMessage.REQUEST_FAILOVER))
            self._enter_stage(Stage.FAILOVER_REQUESTED, now_ms)

    def _on_ownership(self, status: OwnershipStatus, now_ms: int) -> None:
        """Update this slot import from `status`, which has this node's role and the slots' current owner.

        On a replica, the job only mirrors its primary's import. The job ends once `status` shows its outcome.
        """
        self._may_claim = status.may_claim
        if not status.is_primary:
            if not self.tracking:
                self.tracking = True
                self.message = ""
                self._replicas_due_ms = 0
                self._effects.append(JobAction.DISCONNECT)
                self._enter_stage(Stage.ON_PRIMARY, now_ms)
            if status.taken_bits:
                self._finish(Stage.SUCCESS, "", now_ms)
        elif not status.is_confirmed:
            return  # The end of the job is propagated, and would change the offset.
        elif self.tracking:
            self.tracking = False
            self._enter_stage(Stage.FAILOVER_REQUESTED, now_ms)  # The previous process may have come that far.
            self.may_have_only_copy = True
            self._settle(status, now_ms, self._interruption)
        elif self.stage in (Stage.FAILOVER_REQUESTED, Stage.FAILOVER_GRANTED):
            self._settle(status, now_ms)
        elif status.owner != self.source:
            is_own = status.owner == self.target
            reason = "were unexpectedly assigned to myself during import" if is_own else "are no longer owned by source node"
            self._give_up(Stage.FAILED, f"Slots {reason}", now_ms)

    def _settle(self, status: OwnershipStatus, now_ms: int, failure: str = "") -> None:
        """End this slot import if `status` shows that the slots have been handed over, or that they never can be.

        Otherwise the import continues, unless `failure` gives a reason to abort it.
        """
        if status.taken_bits:
            self._log(Level.NOTICE, "completed successfully. This node is now the owner of the slots")
            if stale_bits := self.bits & ~status.taken_bits:  # They have moved on since.
                self.stale_bits = stale_bits
                self.may_have_only_copy = True
                self._effects.append(JobAction.REMOVE_KEYS)
            self._finish(Stage.SUCCESS, "", now_ms)
        elif status.is_ruled_out:
            self.stale_bits = self.bits
            self.may_have_only_copy = not status.is_with_source
            self._remove_keys(self.message or failure or "Slots are no longer owned by source node", now_ms)
        elif failure:
            self._give_up(Stage.FAILED, failure, now_ms)

    def _tick(self, now_ms: int) -> None:
        """Fail the import if the source or a replica has not answered in time, and otherwise send keepalives."""
        if self._replicas_due_ms and now_ms > self._replicas_due_ms:
            self._give_up(Stage.FAILED, REPLICAS_BEHIND_ERROR, now_ms)
        elif now_ms - self.acked_ms > self._timeout_ms:
            self._give_up(Stage.FAILED, "Timed out after too long with no interaction", now_ms)
        elif self.stage is not Stage.WAITING_FOR_ACK:
            self._send_ack_if_due(now_ms)

    def _give_up(self, stage: Stage, message: str, now_ms: int) -> None:
        """Abort this slot import, so that it ends in `stage` with `message` as the reason.

        The imported keys are normally deleted. But if this node has already asked for the slots under a handover number, it
        may still receive them, so the keys stay until the owner has ruled that out.
        """
        self._final_stage = stage
        if self.stage is Stage.FAILOVER_REQUESTED and self.grant.number:
            self.message = message or "Cancelled"
            self._effects += [JobAction.DISCONNECT, JobAction.REQUEST_CANCELLATION]
        else:
            self._remove_keys(message, now_ms)

    def _remove_keys(self, message: str, now_ms: int) -> None:
        """Disconnect from the source and delete the imported keys. When they are gone, the job ends with `message`."""
        self.message = message if self._final_stage is Stage.FAILED else ""
        self._enter_stage(Stage.CLEANING_UP, now_ms)
        self._effects += [JobAction.DISCONNECT, JobAction.REMOVE_KEYS]


__all__ = [
    "FINAL_STAGES",
    "BacklogDrained",
    "CancelRequested",
    "Effect",
    "Event",
    "ExportJob",
    "GrantRefused",
    "ImportAccepted",
    "ImportJob",
    "JobAction",
    "JobFailure",
    "JobLog",
    "JobTick",
    "KeysRemoved",
    "MigrationJob",
    "OwnershipStatus",
    "PeerMessage",
    "ReplicasSynced",
    "SendToPeer",
    "SnapshotSent",
    "Stage",
    "StageReached",
    "SyncSlotsMessage",
]
