"""Atomic slot migration: one job as a pure state machine, on the side that gives slots away and on the side that gets them.

The protocol, its words and the names of the stages are Valkey 9's (CLUSTER SYNCSLOTS): the source sends a snapshot of the
slots and, behind it, every change of them; the target asks it to let no more writes in, takes the slots under a new config
epoch when the source agrees, and tells everybody on the bus.

**Which node owns the slots when one dies in the middle.** Valkey's source lets writes in again when its time is over, and
warns that they may be lost. Here both sides keep to these rules, which need no common clock, only lengths of time:

- The target claims under an epoch that it has reserved: a majority of the primaries, and the source, know of a greater one
  before it asks for permission. So a replica that is elected in the source's place outbids a claim that voters do not know.
- The target takes over at most `TAKE_MS` after it has *sent* its request; a permission that comes later is refused.
- A node whose own permission is open takes no slots, and no greater epoch for another reason: it would outbid the target of
  that one, which may have taken over unheard.
- The source's permission is on disk before it leaves: a source that crashes goes on as here when it comes back
  (`Export.resumed`). It gives none while one of its replicas is to take its place, and agrees to no such thing after it.
- Having given its permission, the source lets writes in again only when it *knows* that the target has not taken over and
  never will: the target says so itself when asked (`Ask`), or the majority holds it for failed, and has had the time to tell
  of a claim that it knows. The source first takes an epoch that no claim of the target can reach (`Reclaim`), and goes on
  when a majority has heard of it: should the target come back, it loses the slots.
- Before it has given its permission the source may go on at any time.
- The target, when it has taken over, lets writes in only when a majority knows of it, and the source has noticed (it ends
  the connection then) or is dead. So a target that is cut off in between has acknowledged nothing when the source takes the
  slots back, or a successor of the source's has them.
- A target that ends in between may come back without the data. So it does not claim the slots then (`Import.resumed`), until
  it has heard the source: if that still claims them, they stay there. Word of the claim may still be on its way, and the
  source would believe it and drop the keys. So the target says that it has not taken over, and keeps its copy until the
  source has outbid the claim.
"""

from __future__ import annotations

from collections.abc import Sequence

from hashslot.cluster.events import Level
from hashslot.cluster.migration_events import (
    REPLICA_SYNC_TIMEOUT_MS,
    BacklogDrained,
    CancelRequested,
    Effect,
    Event,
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
    TakeoverStatus,
)
from hashslot.cluster.migration_job import ACK_INTERVAL_MS, FINAL_STAGES, MigrationJob
from hashslot.cluster.slotmap import SlotGrant
from hashslot.cluster.slots import SlotRange
from hashslot.gossip.ids import NodeId

TAKEOVER_WINDOW_MS = 1000
"""How long after its request the target may take over. Valkey's source keeps writes out for twice that at least."""
QUERY_INTERVAL_MS = 200
"""How often the source asks what became of a migration whose end it does not know."""
RECLAIM_WAIT_MS = 10_000
"""How long a target that has come back waits for the source to outbid its claim: Valkey's never does."""

BEING_REPLACED_ERROR = "This node is being replaced by one of its replicas"
CANNOT_CLAIM_ERROR = "Another node may be taking this one's place, or its slots: try again"
_PAUSED_STAGES = frozenset((Stage.FAILOVER_PAUSED, Stage.FAILOVER_GRANTED))


class ExportJob(MigrationJob):
    """The source's side. pause_ms: how long writes may be kept out; timeout_ms: how long the target may be silent."""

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
        super().__init__(name, source, target, ranges, Stage.CONNECTING, now_ms)
        self._pause_ms = pause_ms
        self._timeout_ms = timeout_ms
        self._pause_ends_ms = 0
        self._connected = True
        self._queried_ms = 0
        self._polled_ms = 0
        self._failing_over = False
        self._reclaim_reason = ""

    @classmethod
    def from_saved_grant(cls, grant: SlotGrant, source: NodeId, now_ms: int) -> ExportJob:
        """The job of a source that ended after it had given its permission, and has come back. Writes are to be kept out."""
        job = cls(grant.job, source, grant.peer, grant.ranges, now_ms, pause_ms=0, timeout_ms=0)
        job.stage = Stage.FAILOVER_GRANTED
        job.paused_ms = now_ms
        job._connected = False
        return job

    def _step(self, event: Event, now_ms: int) -> None:
        match event:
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
            case PeerMessage(word):
                self._on_peer_message(word, now_ms)
            case BacklogDrained():
                if self.stage is Stage.WAITING_TO_PAUSE:
                    self._pause_writes(now_ms)
            case JobFailure(reason, lost):
                self._on_failure(reason, lost, now_ms)
            case CancelRequested():
                # The permission is given: it is the target's to say how this ends.
                if self.stage is not Stage.FAILOVER_GRANTED:
                    self._abort(Stage.CANCELLED, "", now_ms)
            case OwnershipStatus():
                self._on_ownership(event, now_ms)
            case TakeoverStatus(taken):
                if self.stage is Stage.FAILOVER_GRANTED and taken is False and not self._reclaim_reason:
                    self._reclaim("The target did not take over", now_ms)
            case JobTick():
                self._tick(now_ms)

    def _on_peer_message(self, word: SyncSlotsMessage, now_ms: int) -> None:
        self.acked_ms = now_ms
        if word is SyncSlotsMessage.ACK:
            return
        if word is SyncSlotsMessage.REQUEST_PAUSE and self.stage is Stage.REPLICATING:
            self._enter_stage(Stage.WAITING_TO_PAUSE, now_ms)
            self._effects.append(JobAction.WATCH_BACKLOG)
        elif word is SyncSlotsMessage.REQUEST_FAILOVER and self.stage is Stage.FAILOVER_PAUSED:
            if now_ms >= self._pause_ends_ms:
                self._abort(Stage.FAILED, "Unpaused before failover completed", now_ms)
                return
            if self._failing_over:
                self._abort(Stage.FAILED, BEING_REPLACED_ERROR, now_ms)
                return
            self._enter_stage(Stage.FAILOVER_GRANTED, now_ms)
            self._queried_ms = now_ms + 2 * TAKEOVER_WINDOW_MS - QUERY_INTERVAL_MS
            self._effects += [JobAction.GRANT, SendToPeer(SyncSlotsMessage.FAILOVER_GRANTED)]
        elif self.stage is not Stage.FAILOVER_GRANTED:
            self._abort(Stage.FAILED, "Unexpected state machine transition", now_ms)

    def _pause_writes(self, now_ms: int) -> None:
        self._pause_ends_ms = now_ms + self._pause_ms
        self.paused_ms = now_ms
        self._effects += [JobAction.PAUSE, SendToPeer(SyncSlotsMessage.PAUSED)]
        self._enter_stage(Stage.FAILOVER_PAUSED, now_ms)

    def _on_failure(self, reason: str, lost: bool, now_ms: int) -> None:
        if self.stage is not Stage.FAILOVER_GRANTED:
            self._abort(Stage.FAILED, reason, now_ms)
        elif lost and self._connected:
            self._connected = False
            self._queried_ms = (
                now_ms - QUERY_INTERVAL_MS // 2
            )  # The target closes when it has taken over, and says so on the bus first.

    def _on_ownership(self, seen: OwnershipStatus, now_ms: int) -> None:
        self._failing_over = seen.failing_over
        if seen.owner == self.target:
            self._finish_and_resume(Stage.SUCCESS, "", now_ms)
        elif seen.owner != self.source or not seen.is_primary:
            self._abort(Stage.FAILED, "Slots are no longer owned by myself", now_ms)
        elif self._reclaim_reason:
            if seen.majority_answered:
                self._abort(Stage.FAILED, self._reclaim_reason, now_ms)
            elif now_ms - self._polled_ms >= ACK_INTERVAL_MS:
                self._poll_primaries(now_ms)
        elif self.stage is Stage.FAILOVER_GRANTED and now_ms - self.updated_ms >= 2 * TAKEOVER_WINDOW_MS:
            self._reclaim_if_target_failed(seen, now_ms)

    def _reclaim_if_target_failed(self, seen: OwnershipStatus, now_ms: int) -> None:
        """The target may be dead. The answers of others, or messages just behind them, tell whether it took the slots."""
        if not seen.peer_failed:
            self._polled_ms = 0
        elif self._polled_ms and seen.majority_answered and now_ms - self._polled_ms >= QUERY_INTERVAL_MS:
            self._reclaim("The target failed before it was known to have taken over", now_ms)
        elif not self._polled_ms or (not seen.majority_answered and now_ms - self._polled_ms >= ACK_INTERVAL_MS):
            self._poll_primaries(now_ms)

    def _reclaim(self, why: str, now_ms: int) -> None:
        """The slots stay here: outbid any claim of the target, and end the job when a majority knows of that."""
        self._reclaim_reason = why
        self._effects.append(JobAction.RECLAIM)
        self._poll_primaries(now_ms)

    def _poll_primaries(self, now_ms: int) -> None:
        self._polled_ms = now_ms
        self._effects.append(JobAction.POLL)

    def _tick(self, now_ms: int) -> None:
        if self.stage is Stage.FAILOVER_GRANTED:
            if now_ms - self._queried_ms >= QUERY_INTERVAL_MS:
                self._queried_ms = now_ms
                self._effects.append(JobAction.QUERY_TARGET)
        elif self.stage is Stage.FAILOVER_PAUSED and now_ms >= self._pause_ends_ms:
            self._abort(Stage.FAILED, "Timed out before streaming completed", now_ms)
        elif now_ms - self.acked_ms > self._timeout_ms:
            self._abort(Stage.FAILED, "Timed out after too long with no interaction", now_ms)
        elif self.stage in (Stage.SNAPSHOTTING, Stage.REPLICATING, Stage.WAITING_TO_PAUSE, Stage.FAILOVER_PAUSED):
            self._send_ack_if_due(now_ms)

    def _abort(self, stage: Stage, message: str, now_ms: int) -> None:
        self._finish_and_resume(stage, message, now_ms)

    def _finish_and_resume(self, stage: Stage, message: str, now_ms: int) -> None:
        paused = self.stage in _PAUSED_STAGES
        self.paused_ms = now_ms - self.paused_ms if paused else 0
        self._finish(stage, message, now_ms)
        if paused:
            self._effects.append(JobAction.RESUME)


class ImportJob(MigrationJob):
    """The target's side. `tracking`: on a replica of the target, where the job only follows what the primary does."""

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
        stage = Stage.ON_PRIMARY if tracking else Stage.WAITING_FOR_ACK
        super().__init__(name, source, target, ranges, stage, now_ms)
        self.tracking = tracking
        self._timeout_ms = timeout_ms
        self._requested_ms = 0
        self._paused_ms = 0
        self._polled_ms = 0
        self._replicated = False
        self._can_bump_epoch = True
        self._claim_known = False
        """Whether those who have to know of the claim (reserved, or made) do."""
        self._source_released = False
        self._restarted = False
        self._demoted = False
        self._claim_epoch = 0
        """The epoch of the claim that it does not insist on, or a later one."""
        self._final_stage = Stage.FAILED

    @classmethod
    def from_saved_grant(cls, grant: SlotGrant, target: NodeId, now_ms: int, epoch: int) -> ImportJob:
        """The job of a target that ended when it had taken the slots, and has come back. They are the source's again.

        epoch: the target's.
        """
        job = cls(grant.job, grant.peer, target, grant.ranges, now_ms, timeout_ms=0)
        job.stage, job._claim_epoch = Stage.FAILOVER_GRANTED, epoch
        job._restarted = True
        return job

    def record_activity(self, now_ms: int) -> None:
        """Something came from the source."""
        self.acked_ms = now_ms

    def finish_on_replica(self, stage: Stage, message: str, now_ms: int) -> list[Effect]:
        """On a replica: its primary tells how the job ended, and has removed the keys that had to go."""
        self._finish(stage, message, now_ms)
        effects, self._effects = self._effects, []
        return effects

    def _step(self, event: Event, now_ms: int) -> None:
        match event:
            case KeysRemoved():
                if self.stage is Stage.CLEANING_UP:
                    self._finish(self._final_stage, self.message, now_ms)
            case OwnershipStatus():
                self._on_ownership(event, now_ms)
            case _ if self.stage is Stage.CLEANING_UP or self.tracking:
                return
            case PeerMessage(word):
                self._on_peer_message(word, now_ms)
            case ReplicasSynced():
                self._replicated = True
                self._request_failover_if_ready(now_ms)
            case JobFailure(connection_lost=True) if self.stage is Stage.FAILOVER_GRANTED:
                self._source_released = True
                self._resume_writes_if_safe(now_ms)
            case JobFailure() | CancelRequested() if self.stage is Stage.FAILOVER_GRANTED:
                return  # It is done, but for the source's notice.
            case JobFailure(reason):
                self.abort(Stage.FAILED, reason, now_ms)
            case CancelRequested():
                self.abort(Stage.CANCELLED, "", now_ms)
            case JobTick():
                self._tick(now_ms)

    def _on_peer_message(self, word: SyncSlotsMessage, now_ms: int) -> None:
        self.acked_ms = now_ms
        stage = self.stage
        if word is SyncSlotsMessage.ACK:
            if stage is Stage.WAITING_FOR_ACK:
                self._enter_stage(Stage.RECEIVING_SNAPSHOT, now_ms)
        elif word is SyncSlotsMessage.SNAPSHOT_EOF and stage is Stage.RECEIVING_SNAPSHOT:
            self._log(Level.NOTICE, "successfully received slot snapshot. Beginning incremental stream...")
            self._effects.append(SendToPeer(SyncSlotsMessage.REQUEST_PAUSE))
            self._enter_stage(Stage.WAITING_FOR_PAUSED, now_ms)
        elif word is SyncSlotsMessage.PAUSED and stage is Stage.WAITING_FOR_PAUSED:
            self._paused_ms = self._polled_ms = now_ms
            self._effects += [JobAction.RESERVE_EPOCH, JobAction.POLL, JobAction.SYNC_REPLICAS]
        elif word is SyncSlotsMessage.FAILOVER_GRANTED and stage is Stage.FAILOVER_REQUESTED:
            if now_ms - self._requested_ms > TAKEOVER_WINDOW_MS:
                self.abort(Stage.FAILED, "The permission to take over came too late", now_ms)
                return
            if not self._can_bump_epoch:
                self.abort(Stage.FAILED, CANNOT_CLAIM_ERROR, now_ms)
                return
            self._enter_stage(Stage.FAILOVER_GRANTED, now_ms)
            self._claim_known = False
            self._polled_ms = now_ms
            self._log(Level.NOTICE, "completed successfully. This node is now the owner of the slots")
            self._effects += [JobAction.PAUSE, JobAction.TAKE_SLOTS, JobAction.POLL]
        elif stage is not Stage.FAILOVER_GRANTED:
            self.abort(Stage.FAILED, "Unexpected state machine transition", now_ms)

    def _on_ownership(self, seen: OwnershipStatus, now_ms: int) -> None:
        self._can_bump_epoch = seen.can_bump_epoch
        if self.stage is Stage.CLEANING_UP and not self._restarted:
            return
        if self._restarted and seen.is_primary:
            self._resolve_after_restart(seen, now_ms)
        elif self.stage is Stage.FAILOVER_GRANTED and not self._restarted:
            if not seen.polled:
                return  # Do.TAKE is still to come.
            if not seen.owned_by_myself:  # No keys are left to remove: a node that loses slots deletes their keys.
                self._finish_and_resume(Stage.FAILED, "The slots were taken back", now_ms)
            else:
                self._claim_known |= seen.majority_answered
                self._source_released |= seen.peer_failed
                self._resume_writes_if_safe(now_ms)
        elif self.tracking:
            if seen.is_primary:
                self._on_promoted(seen, now_ms)
            elif self._demoted and seen.owner == self.source:
                self._finish(Stage.FAILED, "This node is a primary no more", now_ms)  # So it says when the source asks.
        elif not seen.is_primary:
            self._restarted = False
            self.tracking = self._demoted = True
            self._effects.append(JobAction.DISCONNECT)
            self._enter_stage(Stage.ON_PRIMARY, now_ms)
        elif seen.owned_by_myself:
            self.abort(Stage.FAILED, "Slots were unexpectedly assigned to myself during import", now_ms)
        elif seen.owner != self.source:
            self.abort(Stage.FAILED, "Slots are no longer owned by source node", now_ms)
        elif self._paused_ms:
            self._claim_known |= seen.majority_answered and seen.peer_answered
            self._request_failover_if_ready(now_ms)

    def _resolve_after_restart(self, seen: OwnershipStatus, now_ms: int) -> None:
        """Has the source noticed, before this node ended, that it had taken the slots? Then it claims them no more."""
        if (
            not seen.can_bump_epoch
            or not seen.majority_answered
            or not (seen.peer_answered or (seen.peer_failed and seen.owner != self.source))
        ):
            return
        if seen.holder_silent:
            return  # The source's successor has them in this node's table, and perhaps nowhere else.
        if seen.owner == self.source and seen.epoch <= self._claim_epoch:
            self._enter_stage(Stage.CLEANING_UP, now_ms)
            if now_ms - self.updated_ms < RECLAIM_WAIT_MS:
                return
        self._restarted = False
        if seen.owner is not None:
            self.abort(Stage.FAILED, "This node ended before the source had noticed that it took over", now_ms)
            return
        self._enter_stage(Stage.FAILOVER_GRANTED, now_ms)
        self._source_released = True
        self._polled_ms = now_ms
        self._effects += [JobAction.RESERVE_EPOCH, JobAction.PAUSE, JobAction.TAKE_SLOTS, JobAction.POLL]

    def _request_failover_if_ready(self, now_ms: int) -> None:
        """The source lets no write in: ask for its permission as soon as the replicas and the majority are ready."""
        if self.stage is Stage.WAITING_FOR_PAUSED and self._replicated and self._claim_known:
            self._requested_ms = now_ms
            self._effects.append(SendToPeer(SyncSlotsMessage.REQUEST_FAILOVER))
            self._enter_stage(Stage.FAILOVER_REQUESTED, now_ms)

    def _resume_writes_if_safe(self, now_ms: int) -> None:
        """This node has taken the slots: let writes in as soon as no other node can take writes to them."""
        if self._claim_known and self._source_released:
            self._finish_and_resume(Stage.SUCCESS, "", now_ms)

    def _on_promoted(self, seen: OwnershipStatus, now_ms: int) -> None:
        """This replica takes its primary's place. It keeps the slots if its primary had taken them, else their keys go."""
        self.tracking = False
        if seen.owned_by_myself:
            self._finish(Stage.SUCCESS, "", now_ms)
        else:
            self.abort(Stage.FAILED, "A failover occurred during slot import", now_ms)

    def _tick(self, now_ms: int) -> None:
        if self.stage is Stage.FAILOVER_REQUESTED and now_ms - self._requested_ms > TAKEOVER_WINDOW_MS:
            self.abort(Stage.FAILED, "The source did not give its permission in time", now_ms)
        elif (
            self.stage is Stage.WAITING_FOR_PAUSED and self._paused_ms and now_ms - self._paused_ms > 2 * TAKEOVER_WINDOW_MS
        ):
            self.abort(Stage.FAILED, "No majority of the cluster has answered in time", now_ms)
        elif self.stage is Stage.FAILOVER_GRANTED:
            if not self._claim_known and now_ms - self._polled_ms >= QUERY_INTERVAL_MS:
                self._polled_ms = now_ms
                self._effects.append(JobAction.POLL)
        elif now_ms - self.acked_ms > self._timeout_ms:
            self.abort(Stage.FAILED, "Timed out after too long with no interaction", now_ms)
        elif self.stage is not Stage.WAITING_FOR_ACK:
            self._send_ack_if_due(now_ms)

    def _finish_and_resume(self, stage: Stage, message: str, now_ms: int) -> None:
        self._finish(stage, message, now_ms)
        self._effects.append(JobAction.RESUME)

    def abort(self, stage: Stage, message: str, now_ms: int) -> None:
        """Remove the keys that came, and then end the job."""
        self.message = message
        self._final_stage = stage
        self._enter_stage(Stage.CLEANING_UP, now_ms)
        self._effects += [JobAction.DISCONNECT, JobAction.REMOVE_KEYS]


__all__ = [
    "ACK_INTERVAL_MS",
    "QUERY_INTERVAL_MS",
    "REPLICA_SYNC_TIMEOUT_MS",
    "FINAL_STAGES",
    "RECLAIM_WAIT_MS",
    "TAKEOVER_WINDOW_MS",
    "TakeoverStatus",
    "JobFailure",
    "CancelRequested",
    "KeysRemoved",
    "ReplicasSynced",
    "JobAction",
    "BacklogDrained",
    "Effect",
    "ImportAccepted",
    "Event",
    "ExportJob",
    "PeerMessage",
    "ImportJob",
    "MigrationJob",
    "JobLog",
    "OwnershipStatus",
    "StageReached",
    "SendToPeer",
    "SnapshotSent",
    "Stage",
    "JobTick",
    "SyncSlotsMessage",
]
