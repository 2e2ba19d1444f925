"""Atomic slot migration: the source's and the target's side of one job, each as a pure state machine.

The protocol, its messages and the stage names are Valkey 9's (CLUSTER SYNCSLOTS). The source sends a snapshot of the
slots, followed by every change to them. The target asks the source to pause writes and then for a *grant*, the
permission to take over. It then claims the slots under a new config epoch and announces that on the bus.

**Who owns the slots if a node dies midway.** A Valkey source resumes writes when its timeout expires, and warns that
they may be lost. Here both sides follow these rules, which rely on durations but not on synchronized clocks:

- The target claims the slots under a reserved epoch. Before it requests the grant, the source and a majority already
  know a higher epoch. So a replica elected in the source's place overrides any claim that the voters have not seen.
- The target requests the grant only once every replica that could replace it has the slots. Otherwise the migration fails.
- The target takes over at most `TAKEOVER_WINDOW_MS` after it *sent* its request, and refuses a grant that arrives
  later.
- A node with an unresolved grant of its own takes no slots and does not bump its epoch for any other reason. That would
  override the claim of its own target, which may have taken over unnoticed.
- The grant is on disk before it is sent, so a source that crashes continues under these rules when it restarts
  (`ExportJob.from_saved_grant`). The source grants nothing during a manual failover, and refuses a manual failover
  after granting.
- Before the grant, the source may resume writes at any time.
- After the grant, the source resumes writes only when it *knows* that the target has not taken over and never will.
  Either the target says so when queried (`JobAction.QUERY_TARGET`), or a majority considers the target failed and has
  had time to report any claim that it knows of. The source first takes an epoch above any that the target can claim
  (`JobAction.RECLAIM`) and waits until a majority has seen it. If the target comes back, it loses the slots.
- After taking over, the target accepts writes only once a majority knows of its claim and the source has either noticed
  (it then closes the connection) or failed. So a target that is partitioned in between has acknowledged nothing by the
  time the source reclaims the slots or the source's successor gets them.
- A target that crashes in between may restart without the data, so it does not claim the slots
  (`ImportJob.from_saved_grant`) until it has heard from the source. If the source still claims them, they stay there.
  The old claim may still be in flight, and the source would believe it and delete the keys. So the target reports that
  it has not taken over, and keeps its copy until the source has overridden the claim with a higher epoch.
- A replica that replaces the target may have missed the claim, although the source saw it and deleted the keys. So it too
  keeps its copy until the source has answered a ping, and takes the slots if the source has released them.
  If the source still has them, the claim may be in flight, so the copy stays until the source's job has ended
  (`JobAction.QUERY_SOURCE`). Replicas record the import in nodes.conf, so this holds through a restart.
"""

from __future__ import annotations

from collections.abc import Sequence

from hashslot.cluster.events import Level
from hashslot.cluster.resharding.migration_events import (
    REPLICA_SYNC_TIMEOUT_MS,
    SNAPSHOT_REPLICATION_TIMEOUT_MS,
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
from hashslot.cluster.resharding.migration_job import ACK_INTERVAL_MS, FINAL_STAGES, MigrationJob
from hashslot.cluster.slotmap import SlotGrant
from hashslot.cluster.slots import SlotRange
from hashslot.gossip.ids import NodeId

TAKEOVER_WINDOW_MS = 1000
"""How long after its request the target may take over. A Valkey source pauses writes for at least twice as long."""
QUERY_INTERVAL_MS = 200
"""How often the source queries the target about a migration whose outcome is unknown."""
RECLAIM_WAIT_MS = 10_000
"""How long a restarted target waits for the source to override its claim. A Valkey source never does."""
SOURCE_ANSWER_WAIT_MS = 60_000
"""How long a promoted replica waits for a live source to end its job. Its client port may be out of reach."""

BEING_REPLACED_ERROR = "This node is being replaced by one of its replicas"
CANNOT_CLAIM_ERROR = "A failover or slot handover may be in progress on this node: try again"
REPLICAS_BEHIND_ERROR = (
    "A replica of the target did not receive the slots in time: wait until it is in sync, or remove it with CLUSTER FORGET"
)
_PAUSED_STAGES = frozenset((Stage.FAILOVER_PAUSED, Stage.FAILOVER_GRANTED))


class ExportJob(MigrationJob):
    """The source's side of an atomic slot migration.

    Args:
        pause_ms: How long writes may be paused before the grant.
        timeout_ms: How long the target may stay silent.
    """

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
        have been paused for `pause_ms` and the target has not yet asked to take over.
        """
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
        """Recreate the export job of a source that restarted after permitting the target to take over the slots.

        `grant` is that permission, as saved in nodes.conf. The job goes on to find out whether the target took them.
        The caller must keep writes to the slots paused.
        """
        job = cls(grant.job, source, grant.peer, grant.ranges, now_ms, pause_ms=0, timeout_ms=0)
        job.stage = Stage.FAILOVER_GRANTED
        job.paused_ms = now_ms
        job._connected = False
        return job

    def _step(self, event: Event, now_ms: int) -> None:
        """Advance the export on one `event`: send the snapshot, pause writes, hand over the slots, or end the job.

        The actions are queued as effects, which `step` returns.
        """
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
            case PeerMessage(message):
                self._on_peer_message(message, now_ms)
            case BacklogDrained():
                if self.stage is Stage.WAITING_TO_PAUSE:
                    self._pause_writes(now_ms)
            case JobFailure(reason, lost):
                self._on_failure(reason, lost, now_ms)
            case CancelRequested():
                # After the grant, only the target can decide the outcome.
                if self.stage is not Stage.FAILOVER_GRANTED:
                    self._abort(Stage.CANCELLED, "", now_ms)
            case OwnershipStatus():
                self._on_ownership(event, now_ms)
            case TakeoverStatus(taken):
                if self.stage is Stage.FAILOVER_GRANTED and taken is False and not self._reclaim_reason:
                    self._reclaim("The target did not take over", now_ms)
            case JobTick():
                self._tick(now_ms)

    def _on_peer_message(self, message: SyncSlotsMessage, now_ms: int) -> None:
        """Act on the target's CLUSTER SYNCSLOTS `message`: pause writes to the slots, or permit the target to take them.

        An ACK only resets the timeout. A message that is out of order fails the job, unless the target already has
        permission to take over.
        """
        self.acked_ms = now_ms
        if message is SyncSlotsMessage.ACK:
            return
        if message is SyncSlotsMessage.REQUEST_PAUSE and self.stage is Stage.REPLICATING:
            self._enter_stage(Stage.WAITING_TO_PAUSE, now_ms)
            self._effects.append(JobAction.WATCH_BACKLOG)
        elif message is SyncSlotsMessage.REQUEST_FAILOVER and self.stage is Stage.FAILOVER_PAUSED:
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
        """Pause writes to the slots and send PAUSED to the target."""
        self._pause_ends_ms = now_ms + self._pause_ms
        self.paused_ms = now_ms
        self._effects += [JobAction.PAUSE, SendToPeer(SyncSlotsMessage.PAUSED)]
        self._enter_stage(Stage.FAILOVER_PAUSED, now_ms)

    def _on_failure(self, reason: str, connection_lost: bool, now_ms: int) -> None:
        """Fail the export with `reason`, unless the target has already been permitted to take over the slots.

        After that permission, the job continues until it knows whether the target took the slots. If `connection_lost`
        is true, it asks the target about that sooner.
        """
        if self.stage is not Stage.FAILOVER_GRANTED:
            self._abort(Stage.FAILED, reason, now_ms)
        elif connection_lost and self._connected:
            self._connected = False
            # A target that has taken over closes the connection, but announces its claim on the bus first. Wait briefly
            # for that.
            self._queried_ms = now_ms - QUERY_INTERVAL_MS // 2

    def _on_ownership(self, status: OwnershipStatus, now_ms: int) -> None:
        """End the export if `status` shows a new owner of the slots: as a success if that is the target, else as a failure.

        The job also fails if this node is no longer a primary. If the target was permitted to take the slots but failed
        without doing so, this source keeps them under a new config epoch, and the job fails once a majority knows that.
        """
        self._failing_over = status.failing_over
        if status.owner == self.target:
            self._finish_and_resume(Stage.SUCCESS, "", now_ms)
        elif status.owner != self.source or not status.is_primary:
            self._finish_and_resume(Stage.FAILED, "Slots are no longer owned by myself", now_ms)
        elif self._reclaim_reason:
            if status.majority_answered:
                self._finish_and_resume(Stage.FAILED, self._reclaim_reason, now_ms)
            elif now_ms - self._polled_ms >= ACK_INTERVAL_MS:
                self._poll_primaries(now_ms)
        elif self.stage is Stage.FAILOVER_GRANTED and now_ms - self.updated_ms >= 2 * TAKEOVER_WINDOW_MS:
            self._reclaim_if_target_failed(status, now_ms)

    def _reclaim_if_target_failed(self, status: OwnershipStatus, now_ms: int) -> None:
        """Keep the slots on this source if `status` shows that the target failed before using its permission to take them.

        This takes several calls: the first pings the primaries, and the slots are reclaimed only shortly after a
        majority has answered. If any of the primaries knew of a claim by the target, this node would have heard of it
        by then.
        """
        if not status.peer_failed:
            self._polled_ms = 0
        elif self._polled_ms and status.majority_answered and now_ms - self._polled_ms >= QUERY_INTERVAL_MS:
            self._reclaim("The target failed before it was known to have taken over", now_ms)
        elif not self._polled_ms or (not status.majority_answered and now_ms - self._polled_ms >= ACK_INTERVAL_MS):
            self._poll_primaries(now_ms)

    def _reclaim(self, reason: str, now_ms: int) -> None:
        """Keep the slots on this source by taking a config epoch that overrides any claim by the target.

        The job fails with `reason` once a majority knows the new epoch.
        """
        self._reclaim_reason = reason
        self._effects.append(JobAction.RECLAIM)
        self._poll_primaries(now_ms)

    def _poll_primaries(self, now_ms: int) -> None:
        """Have this node ping all primaries, whose replies show which slots they claim.

        The job learns from a later `OwnershipStatus` event whether a majority has replied.
        """
        self._polled_ms = now_ms
        self._effects.append(JobAction.POLL)

    def _tick(self, now_ms: int) -> None:
        """Fail the export if the target is silent or writes are paused for too long, and otherwise send keepalives.

        Once the target has permission to take the slots, only ask the target periodically whether it has taken them.
        """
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
        """End the export before its grant, as FAILED or CANCELLED (`stage`) with `message`, and resume any paused writes."""
        assert self.stage is not Stage.FAILOVER_GRANTED, "writes stay paused while the target can claim the slots"
        self._finish_and_resume(stage, message, now_ms)

    def _finish_and_resume(self, stage: Stage, message: str, now_ms: int) -> None:
        """End the export in the final `stage`, with `message` as any failure's reason, and resume any paused writes."""
        paused = self.stage in _PAUSED_STAGES
        self.paused_ms = now_ms - self.paused_ms if paused else 0
        self._finish(stage, message, now_ms)
        if paused:
            self._effects.append(JobAction.RESUME)


class ImportJob(MigrationJob):
    """The target's side of an atomic slot migration.

    Args:
        timeout_ms: How long the source may stay silent.
        tracking: This node is a replica of the target, so the job only mirrors its primary's.
    """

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
        self._timeout_ms = timeout_ms
        self._requested_ms = 0
        self._paused_ms = 0
        self._polled_ms = 0
        self._replicated = False
        self._replicas_due_ms = 0
        """When the wait for this node's replicas fails. 0 if there is no such wait."""
        self._can_bump_epoch = True
        self._claim_known = False
        """Whether the nodes that must know of the claim do: first of its reserved epoch, then of the claim itself."""
        self._source_released = False
        self._doubt = ""
        """If a restart or a failover has left it unknown who owns the slots: the reason to give if the import fails."""
        self.may_have_only_copy = False
        """Whether the import was aborted in such doubt, without the source's word that it has kept the slots."""
        self._demoted = False
        self._is_abandoned = False
        """Whether this node was the target, and restarted before it took the slots."""
        self._claim_epoch = -1
        """After a restart: an epoch at least as high as that of the claim made before it."""
        self._queried_ms = 0
        self._has_source_kept_slots = False
        self._final_stage = Stage.FAILED

    @classmethod
    def from_saved_grant(cls, grant: SlotGrant, target: NodeId, now_ms: int, epoch: int) -> ImportJob:
        """Recreate the import job of a target that restarted just after taking the slots, before the source had noticed.

        `grant` is the source's permission to take the slots, as saved in nodes.conf, and `epoch` is the target's config
        epoch. The slots count as the source's again until the source has answered a ping.
        """
        job = cls(grant.job, grant.peer, target, grant.ranges, now_ms, timeout_ms=0)
        job.stage, job._claim_epoch = Stage.FAILOVER_GRANTED, epoch
        job._doubt = "This node restarted before the source had noticed its takeover"
        return job

    @classmethod
    def from_saved_mirror(cls, mirrored: SlotGrant, target: NodeId, now_ms: int) -> ImportJob:
        """Recreate the import `mirrored` of `target`'s shard. The job will fail if this node was the target itself."""
        job = cls(mirrored.job, mirrored.peer, target, mirrored.ranges, now_ms, timeout_ms=0, tracking=True)
        job._is_abandoned = mirrored.is_own_import
        return job

    @property
    def saved_mirror(self) -> SlotGrant:
        """The record of this new import for nodes.conf, which `from_saved_mirror` reads."""
        return SlotGrant(self.name, self.source, self.ranges, is_own_import=not self.tracking)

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
        """Advance the import on one `event`: ask the source to pause writes, take over the slots, or end the job.

        The actions are queued as effects, which `step` returns.
        """
        match event:
            case KeysRemoved():
                if self.stage is Stage.CLEANING_UP:
                    self._finish(self._final_stage, self.message, now_ms)
            case OwnershipStatus():
                self._on_ownership(event, now_ms)
            case TakeoverStatus(taken):
                self._has_source_kept_slots = taken is False
            case _ if self.stage is Stage.CLEANING_UP or self.tracking:
                return
            case PeerMessage(message):
                self._on_peer_message(message, now_ms)
            case ReplicasSynced():
                self._on_replicas_synced(now_ms)
            case JobFailure(connection_lost=True) if self.stage is Stage.FAILOVER_GRANTED:
                self._source_released = True
                self._resume_writes_if_safe(now_ms)
            case JobFailure() | CancelRequested() if self.stage is Stage.FAILOVER_GRANTED:
                return  # The slots are taken. The job only waits for the source to notice.
            case JobFailure(reason):
                self.abort(Stage.FAILED, reason, now_ms)
            case CancelRequested():
                self.abort(Stage.CANCELLED, "", now_ms)
            case JobTick():
                self._tick(now_ms)

    def _on_peer_message(self, message: SyncSlotsMessage, now_ms: int) -> None:
        """Advance the import on a CLUSTER SYNCSLOTS `message` from the source.

        SNAPSHOT-EOF makes this target wait for its replicas, PAUSED makes it prepare to claim the slots, and
        FAILOVER-GRANTED makes it take them. Until the slots are taken, a message that is out of order aborts the job.
        """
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
            self._paused_ms = self._polled_ms = now_ms
            self._replicas_due_ms = now_ms + REPLICA_SYNC_TIMEOUT_MS
            self._effects += [JobAction.RESERVE_EPOCH, JobAction.POLL, JobAction.SYNC_REPLICAS]
        elif message is SyncSlotsMessage.FAILOVER_GRANTED and stage is Stage.FAILOVER_REQUESTED:
            if now_ms - self._requested_ms > TAKEOVER_WINDOW_MS:
                self.abort(Stage.FAILED, "The source's permission to take over arrived too late", now_ms)
                return
            if not self._can_bump_epoch:
                self.abort(Stage.FAILED, CANNOT_CLAIM_ERROR, now_ms)
                return
            assert self._replicated, "the target takes only slots that its replicas have"
            self._enter_stage(Stage.FAILOVER_GRANTED, now_ms)
            self._claim_known = False
            self._polled_ms = now_ms
            self._log(Level.NOTICE, "completed successfully. This node is now the owner of the slots")
            self._effects += [JobAction.PAUSE, JobAction.TAKE_SLOTS, JobAction.POLL]
        elif stage is not Stage.FAILOVER_GRANTED:
            self.abort(Stage.FAILED, "Unexpected state machine transition", now_ms)

    def _on_replicas_synced(self, now_ms: int) -> None:
        """Ask the source to pause writes if the replicas now have the snapshot, or for the slots if they have all."""
        self._replicas_due_ms = 0
        if self.stage is Stage.RECEIVING_SNAPSHOT:
            self._effects.append(SendToPeer(SyncSlotsMessage.REQUEST_PAUSE))
            self._enter_stage(Stage.WAITING_FOR_PAUSED, now_ms)
        else:
            self._replicated = True
            self._request_failover_if_ready(now_ms)

    def _on_ownership(self, status: OwnershipStatus, now_ms: int) -> None:
        """Advance or abort the import according to `status`: who owns the slots, and which nodes have answered pings.

        The import is aborted if the slots leave the source before this node takes them, and fails if the source
        reclaims them afterward. Once a majority has answered, this node asks the source for the slots or, if it has
        already taken them, accepts writes to them. A job that mirrors a primary's import ends once that primary has the
        slots.
        """
        self._can_bump_epoch = status.can_bump_epoch
        if self.stage is Stage.CLEANING_UP and not self._doubt:
            return
        if self._doubt and status.is_primary:
            self._resolve_doubt(status, now_ms)
        elif self.stage is Stage.FAILOVER_GRANTED and not self._doubt:
            if not status.polled:
                return  # TAKE_SLOTS has not been applied yet.
            if not status.owned_by_myself:  # There is nothing to clean up: a node that loses slots deletes their keys.
                self._finish_and_resume(Stage.FAILED, "The source reclaimed the slots", now_ms)
            else:
                self._claim_known |= status.majority_answered
                self._source_released |= status.peer_failed
                self._resume_writes_if_safe(now_ms)
        elif self.tracking:
            if status.is_primary:
                self._on_promoted(status, now_ms)
            elif status.owned_by_my_primary:
                self._finish(Stage.SUCCESS, "", now_ms)
            elif self._demoted and status.owner == self.source:
                # This is the answer when the source queries.
                self._finish(Stage.FAILED, "This node is no longer a primary", now_ms)
        elif not status.is_primary:
            self._doubt = ""
            self.tracking = self._demoted = True
            self._effects.append(JobAction.DISCONNECT)
            self._enter_stage(Stage.ON_PRIMARY, now_ms)
        elif status.owned_by_myself:
            self.abort(Stage.FAILED, "Slots were unexpectedly assigned to myself during import", now_ms)
        elif status.owner != self.source:
            # The slots of a source that has just been promoted count as unclaimed until its own claim arrives.
            is_settled = status.owner is not None or status.is_split or status.is_released or status.peer_answered
            if is_settled or self._claim_known or status.peer_failed or not status.holder_silent:
                self.abort(Stage.FAILED, "Slots are no longer owned by source node", now_ms)
        elif self._paused_ms:
            self._claim_known |= status.majority_answered and status.peer_answered
            self._request_failover_if_ready(now_ms)

    def _resolve_doubt(self, status: OwnershipStatus, now_ms: int) -> None:
        """Finish or abort an import that a restart or a failover interrupted, perhaps just after the takeover.

        If `status` shows that the source has given up the slots, this node takes them. If another node claims any of
        them, the import is aborted. Does nothing until the source and a majority have answered a ping.
        """
        if (
            not status.can_bump_epoch
            or not status.majority_answered
            or not (status.peer_answered or (status.peer_failed and status.owner != self.source))
        ):
            return
        if status.holder_silent:
            # The source's successor may own the slots only in this node's table, or a third node only in its own.
            return
        is_ownerless = status.owner is None or (self._claim_epoch < 0 and status.owned_by_failed_sibling)
        if self._claim_epoch < 0 and is_ownerless and not (status.is_released or status.is_split):
            return  # A promoted replica may have only part of the keys, and slots also lack an owner during a failover.
        if status.owner == self.source and self._await_source(status, now_ms):
            return
        reason, self._doubt = self._doubt, ""
        # A source that gave up its last slots is now this node's replica, so returning them to its shard changed nothing.
        if status.is_split or not (is_ownerless or status.owned_by_myself):
            self.may_have_only_copy = not self._has_source_kept_slots
            self.abort(Stage.FAILED, reason, now_ms)
            return
        self._enter_stage(Stage.FAILOVER_GRANTED, now_ms)
        self._source_released = True
        self._polled_ms = now_ms
        self._effects += [JobAction.RESERVE_EPOCH, JobAction.PAUSE, JobAction.TAKE_SLOTS, JobAction.POLL]

    def _await_source(self, status: OwnershipStatus, now_ms: int) -> bool:
        """Return whether the keys must stay, because a claim in flight could still make the source delete its own."""
        self._enter_stage(Stage.CLEANING_UP, now_ms)  # A source that asks learns that this node has not taken over.
        waited_ms = now_ms - self.updated_ms
        if self._claim_epoch >= 0:
            return status.epoch <= self._claim_epoch and waited_ms < RECLAIM_WAIT_MS
        if self._has_source_kept_slots or (waited_ms >= SOURCE_ANSWER_WAIT_MS and not status.peer_failed):
            return False
        if now_ms - self._queried_ms >= QUERY_INTERVAL_MS:
            self._queried_ms = now_ms
            self._effects += [JobAction.POLL, JobAction.QUERY_SOURCE]
        return True

    def _request_failover_if_ready(self, now_ms: int) -> None:
        """Ask the source for permission to take over the slots (REQUEST-FAILOVER), if this target is ready.

        The target is ready once the source has paused writes, the target's replicas have the data, and a majority knows
        the config epoch reserved for the takeover.
        """
        if self.stage is Stage.WAITING_FOR_PAUSED and self._replicated and self._claim_known:
            self._requested_ms = now_ms
            self._effects.append(SendToPeer(SyncSlotsMessage.REQUEST_FAILOVER))
            self._enter_stage(Stage.FAILOVER_REQUESTED, now_ms)

    def _resume_writes_if_safe(self, now_ms: int) -> None:
        """Finish the import and accept writes to the slots just taken, if no other node can accept writes to them.

        That is so once a majority knows the new owner, and the source has disconnected or failed.
        """
        if self._claim_known and self._source_released:
            self._finish_and_resume(Stage.SUCCESS, "", now_ms)

    def _on_promoted(self, status: OwnershipStatus, now_ms: int) -> None:
        """Continue the import that this node mirrored as a replica, now that it has been promoted to primary.

        The job succeeds if its former primary is known to have taken the slots. Otherwise it asks who owns them.
        """
        self.tracking = False
        if status.owned_by_myself:
            self._finish(Stage.SUCCESS, "", now_ms)
        elif self._is_abandoned:
            self.abort(Stage.FAILED, "This node restarted during slot import", now_ms)
        else:
            self._doubt = "A failover occurred during slot import"
            self._enter_stage(Stage.FAILOVER_GRANTED, now_ms)
            self._claim_known, self._replicas_due_ms, self._polled_ms = False, 0, now_ms
            self._effects.append(JobAction.POLL)

    def _tick(self, now_ms: int) -> None:
        """Abort the import if the source or a majority has not answered in time, and otherwise send keepalives.

        After taking the slots, instead ping the primaries periodically until a majority knows the new owner.
        """
        if self._replicas_due_ms and now_ms > self._replicas_due_ms:
            self.abort(Stage.FAILED, REPLICAS_BEHIND_ERROR, now_ms)
        elif self.stage is Stage.FAILOVER_REQUESTED and now_ms - self._requested_ms > TAKEOVER_WINDOW_MS:
            self.abort(Stage.FAILED, "The source did not grant the takeover in time", now_ms)
        elif (
            self.stage is Stage.WAITING_FOR_PAUSED and self._paused_ms and now_ms - self._paused_ms > 2 * TAKEOVER_WINDOW_MS
        ):
            self.abort(Stage.FAILED, "No majority of the primaries answered in time", now_ms)
        elif self.stage is Stage.FAILOVER_GRANTED:
            if not self._claim_known and now_ms - self._polled_ms >= QUERY_INTERVAL_MS:
                self._polled_ms = now_ms
                self._effects.append(JobAction.POLL)
        elif now_ms - self.acked_ms > self._timeout_ms:
            self.abort(Stage.FAILED, "Timed out after too long with no interaction", now_ms)
        elif self.stage is not Stage.WAITING_FOR_ACK:
            self._send_ack_if_due(now_ms)

    def _finish_and_resume(self, stage: Stage, message: str, now_ms: int) -> None:
        """End the import in the final `stage`, with `message` as any failure's reason, and resume writes to its slots."""
        self._finish(stage, message, now_ms)
        self._effects.append(JobAction.RESUME)

    def abort(self, stage: Stage, message: str, now_ms: int) -> None:
        """Abort the import: queue the effects that disconnect from the source and delete the imported keys.

        When the keys are gone, the job ends in `stage` (FAILED or CANCELLED) with the reason `message`.
        """
        self.message = message
        self._final_stage = stage
        self._enter_stage(Stage.CLEANING_UP, now_ms)
        self._effects += [JobAction.DISCONNECT, JobAction.REMOVE_KEYS]


def infer_takeover(job: MigrationJob, stage: str | None, owner: str | None) -> bool | None:
    """Return True if the target owns the slots, False if it will never get them through `job`, and None if that is open.

    `stage` is that of the peer's side of the job, or None if it has none. `owner` is the slots' owner in the peer's view.
    """
    if isinstance(job, ImportJob):
        return False if owner == job.source and stage not in _PAUSED_STAGES else None
    if owner == job.target:
        return True
    is_replaced = stage == Stage.ON_PRIMARY and owner == job.source  # Its successor waits for the source to decide.
    return False if is_replaced or stage in (None, Stage.FAILED, Stage.CANCELLED, Stage.CLEANING_UP) else None


__all__ = [
    "infer_takeover",
    "ACK_INTERVAL_MS",
    "QUERY_INTERVAL_MS",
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
