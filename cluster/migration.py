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
    CONFIRM_MS,
    Answer,
    Broken,
    Cancel,
    Cleaned,
    Confirmed,
    Do,
    Drained,
    Effect,
    Established,
    Event,
    Heard,
    Log,
    Owners,
    Reached,
    Say,
    SnapshotSent,
    Stage,
    Tick,
    Word,
)
from hashslot.cluster.migration_job import ACK_MS, ENDED, Job
from hashslot.cluster.slotmap import Grant
from hashslot.cluster.slots import SlotRange
from hashslot.gossip.ids import NodeId

TAKE_MS = 1000
"""How long after its request the target may take over. Valkey's source keeps writes out for twice that at least."""
ASK_MS = 200
"""How often the source asks what became of a migration whose end it does not know."""
OUTBID_MS = 10_000
"""How long a target that has come back waits for the source to outbid its claim: Valkey's never does."""

REPLACED = "This node is being replaced by one of its replicas"
GIVING = "Another node may be taking this one's place, or its slots: try again"
_HAND_OVER = frozenset((Stage.FAILOVER_PAUSED, Stage.FAILOVER_GRANTED))


class Export(Job):
    """The source's side. pause_ms: how long writes may be kept out; timeout_ms: how long the target may be silent."""

    operation = "EXPORT"

    def __init__(
        self, name: str, source: NodeId, target: NodeId, ranges: Sequence[SlotRange], now_ms: int, *,
        pause_ms: int, timeout_ms: int,
    ) -> None:
        super().__init__(name, source, target, ranges, Stage.CONNECTING, now_ms)
        self._pause_ms = pause_ms
        self._timeout_ms = timeout_ms
        self._pause_ends_ms = 0
        self._linked = True
        self._asked_ms = 0
        self._polled_ms = 0
        self._failing_over = False
        self._reclaims_for = ""

    @classmethod
    def resumed(cls, grant: Grant, source: NodeId, now_ms: int) -> Export:
        """The job of a source that ended after it had given its permission, and has come back. Writes are to be kept out."""
        job = cls(grant.job, source, grant.other, grant.ranges, now_ms, pause_ms=0, timeout_ms=0)
        job.stage = Stage.FAILOVER_GRANTED
        job.paused_ms = now_ms
        job._linked = False
        return job

    def _step(self, event: Event, now_ms: int) -> None:
        match event:
            case Reached(stage):
                self._enter(stage, now_ms)
            case Established():
                self.acked_ms = now_ms
                self._enter(Stage.WAITING_TO_SNAPSHOT, now_ms)
                self._out += [Say(Word.ACK), Do.SNAPSHOT]
                self._enter(Stage.SNAPSHOTTING, now_ms)
            case SnapshotSent():
                self._out.append(Say(Word.SNAPSHOT_EOF))
                self._enter(Stage.REPLICATING, now_ms)
            case Heard(word):
                self._hear(word, now_ms)
            case Drained():
                if self.stage is Stage.WAITING_TO_PAUSE:
                    self._pause(now_ms)
            case Broken(reason, lost):
                self._break(reason, lost, now_ms)
            case Cancel():
                # The permission is given: it is the target's to say how this ends.
                if self.stage is not Stage.FAILOVER_GRANTED:
                    self._give_up(Stage.CANCELLED, "", now_ms)
            case Owners():
                self._look_at_owners(event, now_ms)
            case Answer(taken):
                if self.stage is Stage.FAILOVER_GRANTED and taken is False and not self._reclaims_for:
                    self._reclaim("The target did not take over", now_ms)
            case Tick():
                self._tick(now_ms)

    def _hear(self, word: Word, now_ms: int) -> None:
        self.acked_ms = now_ms
        if word is Word.ACK:
            return
        if word is Word.REQUEST_PAUSE and self.stage is Stage.REPLICATING:
            self._enter(Stage.WAITING_TO_PAUSE, now_ms)
            self._out.append(Do.WATCH_BACKLOG)
        elif word is Word.REQUEST_FAILOVER and self.stage is Stage.FAILOVER_PAUSED:
            if now_ms >= self._pause_ends_ms:
                self._give_up(Stage.FAILED, "Unpaused before failover completed", now_ms)
                return
            if self._failing_over:
                self._give_up(Stage.FAILED, REPLACED, now_ms)
                return
            self._enter(Stage.FAILOVER_GRANTED, now_ms)
            self._asked_ms = now_ms + 2 * TAKE_MS - ASK_MS
            self._out += [Do.GRANT, Say(Word.FAILOVER_GRANTED)]
        elif self.stage is not Stage.FAILOVER_GRANTED:
            self._give_up(Stage.FAILED, "Unexpected state machine transition", now_ms)

    def _pause(self, now_ms: int) -> None:
        self._pause_ends_ms = now_ms + self._pause_ms
        self.paused_ms = now_ms
        self._out += [Do.PAUSE, Say(Word.PAUSED)]
        self._enter(Stage.FAILOVER_PAUSED, now_ms)

    def _break(self, reason: str, lost: bool, now_ms: int) -> None:
        if self.stage is not Stage.FAILOVER_GRANTED:
            self._give_up(Stage.FAILED, reason, now_ms)
        elif lost and self._linked:
            self._linked = False
            self._asked_ms = now_ms - ASK_MS // 2  # The target closes when it has taken over, and says so on the bus first.

    def _look_at_owners(self, seen: Owners, now_ms: int) -> None:
        self._failing_over = seen.failing_over
        if seen.owner == self.target:
            self._end(Stage.SUCCESS, "", now_ms)
        elif seen.owner != self.source or not seen.is_primary:
            self._give_up(Stage.FAILED, "Slots are no longer owned by myself", now_ms)
        elif self._reclaims_for:
            if seen.majority:
                self._give_up(Stage.FAILED, self._reclaims_for, now_ms)
            elif now_ms - self._polled_ms >= ACK_MS:
                self._poll(now_ms)
        elif self.stage is Stage.FAILOVER_GRANTED and now_ms - self.updated_ms >= 2 * TAKE_MS:
            self._consider_reclaim(seen, now_ms)

    def _consider_reclaim(self, seen: Owners, now_ms: int) -> None:
        """The target may be dead. The answers of others, or messages just behind them, tell whether it took the slots."""
        if not seen.other_failed:
            self._polled_ms = 0
        elif self._polled_ms and seen.majority and now_ms - self._polled_ms >= ASK_MS:
            self._reclaim("The target failed before it was known to have taken over", now_ms)
        elif not self._polled_ms or (not seen.majority and now_ms - self._polled_ms >= ACK_MS):
            self._poll(now_ms)

    def _reclaim(self, why: str, now_ms: int) -> None:
        """The slots stay here: outbid any claim of the target, and end the job when a majority knows of that."""
        self._reclaims_for = why
        self._out.append(Do.RECLAIM)
        self._poll(now_ms)

    def _poll(self, now_ms: int) -> None:
        self._polled_ms = now_ms
        self._out.append(Do.POLL)

    def _tick(self, now_ms: int) -> None:
        if self.stage is Stage.FAILOVER_GRANTED:
            if now_ms - self._asked_ms >= ASK_MS:
                self._asked_ms = now_ms
                self._out.append(Do.ASK)
        elif self.stage is Stage.FAILOVER_PAUSED and now_ms >= self._pause_ends_ms:
            self._give_up(Stage.FAILED, "Timed out before streaming completed", now_ms)
        elif now_ms - self.acked_ms > self._timeout_ms:
            self._give_up(Stage.FAILED, "Timed out after too long with no interaction", now_ms)
        elif self.stage in (Stage.SNAPSHOTTING, Stage.REPLICATING, Stage.WAITING_TO_PAUSE, Stage.FAILOVER_PAUSED):
            self._tell_alive(now_ms)

    def _give_up(self, stage: Stage, message: str, now_ms: int) -> None:
        self._end(stage, message, now_ms)

    def _end(self, stage: Stage, message: str, now_ms: int) -> None:
        paused = self.stage in _HAND_OVER
        self.paused_ms = now_ms - self.paused_ms if paused else 0
        self._finish(stage, message, now_ms)
        if paused:
            self._out.append(Do.RESUME)


class Import(Job):
    """The target's side. `tracking`: on a replica of the target, where the job only follows what the primary does."""

    operation = "IMPORT"

    def __init__(
        self, name: str, source: NodeId, target: NodeId, ranges: Sequence[SlotRange], now_ms: int, *,
        timeout_ms: int, tracking: bool = False,
    ) -> None:
        stage = Stage.ON_PRIMARY if tracking else Stage.WAITING_FOR_ACK
        super().__init__(name, source, target, ranges, stage, now_ms)
        self.tracking = tracking
        self._timeout_ms = timeout_ms
        self._requested_ms = 0
        self._paused_ms = 0
        self._polled_ms = 0
        self._replicated = False
        self._may_outbid = True
        self._known = False
        """Whether those who have to know of the claim (reserved, or made) do."""
        self._noticed = False
        self._comes_back = False
        self._demoted = False
        self._claimed_in = 0
        """The epoch of the claim that it does not insist on, or a later one."""
        self._ends_as = Stage.FAILED

    @classmethod
    def resumed(cls, grant: Grant, target: NodeId, now_ms: int, epoch: int) -> Import:
        """The job of a target that ended when it had taken the slots, and has come back. They are the source's again.

        epoch: the target's.
        """
        job = cls(grant.job, grant.other, target, grant.ranges, now_ms, timeout_ms=0)
        job.stage, job._claimed_in = Stage.FAILOVER_GRANTED, epoch
        job._comes_back = True
        return job

    def interaction(self, now_ms: int) -> None:
        """Something came from the source."""
        self.acked_ms = now_ms

    def finished_elsewhere(self, stage: Stage, message: str, now_ms: int) -> list[Effect]:
        """On a replica: its primary tells how the job ended, and has removed the keys that had to go."""
        self._finish(stage, message, now_ms)
        effects, self._out = self._out, []
        return effects

    def _step(self, event: Event, now_ms: int) -> None:
        match event:
            case Cleaned():
                if self.stage is Stage.CLEANING_UP:
                    self._finish(self._ends_as, self.message, now_ms)
            case Owners():
                self._look_at_owners(event, now_ms)
            case _ if self.stage is Stage.CLEANING_UP or self.tracking:
                return
            case Heard(word):
                self._hear(word, now_ms)
            case Confirmed():
                self._replicated = True
                self._may_request(now_ms)
            case Broken(lost=True) if self.stage is Stage.FAILOVER_GRANTED:
                self._noticed = True
                self._may_open(now_ms)
            case Broken() | Cancel() if self.stage is Stage.FAILOVER_GRANTED:
                return  # It is done, but for the source's notice.
            case Broken(reason):
                self.give_up(Stage.FAILED, reason, now_ms)
            case Cancel():
                self.give_up(Stage.CANCELLED, "", now_ms)
            case Tick():
                self._tick(now_ms)

    def _hear(self, word: Word, now_ms: int) -> None:
        self.acked_ms = now_ms
        stage = self.stage
        if word is Word.ACK:
            if stage is Stage.WAITING_FOR_ACK:
                self._enter(Stage.RECEIVING_SNAPSHOT, now_ms)
        elif word is Word.SNAPSHOT_EOF and stage is Stage.RECEIVING_SNAPSHOT:
            self._log(Level.NOTICE, "successfully received slot snapshot. Beginning incremental stream...")
            self._out.append(Say(Word.REQUEST_PAUSE))
            self._enter(Stage.WAITING_FOR_PAUSED, now_ms)
        elif word is Word.PAUSED and stage is Stage.WAITING_FOR_PAUSED:
            self._paused_ms = self._polled_ms = now_ms
            self._out += [Do.RESERVE, Do.POLL, Do.CONFIRM]
        elif word is Word.FAILOVER_GRANTED and stage is Stage.FAILOVER_REQUESTED:
            if now_ms - self._requested_ms > TAKE_MS:
                self.give_up(Stage.FAILED, "The permission to take over came too late", now_ms)
                return
            if not self._may_outbid:
                self.give_up(Stage.FAILED, GIVING, now_ms)
                return
            self._enter(Stage.FAILOVER_GRANTED, now_ms)
            self._known = False
            self._polled_ms = now_ms
            self._log(Level.NOTICE, "completed successfully. This node is now the owner of the slots")
            self._out += [Do.PAUSE, Do.TAKE, Do.POLL]
        elif stage is not Stage.FAILOVER_GRANTED:
            self.give_up(Stage.FAILED, "Unexpected state machine transition", now_ms)

    def _look_at_owners(self, seen: Owners, now_ms: int) -> None:
        self._may_outbid = seen.may_outbid
        if self.stage is Stage.CLEANING_UP and not self._comes_back:
            return
        if self._comes_back and seen.is_primary:
            self._look_back(seen, now_ms)
        elif self.stage is Stage.FAILOVER_GRANTED and not self._comes_back:
            if not seen.polled:
                return  # Do.TAKE is still to come.
            if not seen.mine:  # No keys are left to remove: a node that loses slots deletes their keys.
                self._over(Stage.FAILED, "The slots were taken back", now_ms)
            else:
                self._known |= seen.majority
                self._noticed |= seen.other_failed
                self._may_open(now_ms)
        elif self.tracking:
            if seen.is_primary:
                self._promoted(seen, now_ms)
            elif self._demoted and seen.owner == self.source:
                self._finish(Stage.FAILED, "This node is a primary no more", now_ms)  # So it says when the source asks.
        elif not seen.is_primary:
            self._comes_back = False
            self.tracking = self._demoted = True
            self._out.append(Do.UNLINK)
            self._enter(Stage.ON_PRIMARY, now_ms)
        elif seen.mine:
            self.give_up(Stage.FAILED, "Slots were unexpectedly assigned to myself during import", now_ms)
        elif seen.owner != self.source:
            self.give_up(Stage.FAILED, "Slots are no longer owned by source node", now_ms)
        elif self._paused_ms:
            self._known |= seen.majority and seen.other
            self._may_request(now_ms)

    def _look_back(self, seen: Owners, now_ms: int) -> None:
        """Has the source noticed, before this node ended, that it had taken the slots? Then it claims them no more."""
        if not seen.may_outbid or not seen.majority or not (seen.other or (seen.other_failed and seen.owner != self.source)):
            return
        if seen.unheard:
            return  # The source's successor has them in this node's table, and perhaps nowhere else.
        if seen.owner == self.source and seen.epoch <= self._claimed_in:
            self._enter(Stage.CLEANING_UP, now_ms)
            if now_ms - self.updated_ms < OUTBID_MS:
                return
        self._comes_back = False
        if seen.owner is not None:
            self.give_up(Stage.FAILED, "This node ended before the source had noticed that it took over", now_ms)
            return
        self._enter(Stage.FAILOVER_GRANTED, now_ms)
        self._noticed = True
        self._polled_ms = now_ms
        self._out += [Do.RESERVE, Do.PAUSE, Do.TAKE, Do.POLL]

    def _may_request(self, now_ms: int) -> None:
        """The source lets no write in: ask for its permission as soon as the replicas and the majority are ready."""
        if self.stage is Stage.WAITING_FOR_PAUSED and self._replicated and self._known:
            self._requested_ms = now_ms
            self._out.append(Say(Word.REQUEST_FAILOVER))
            self._enter(Stage.FAILOVER_REQUESTED, now_ms)

    def _may_open(self, now_ms: int) -> None:
        """This node has taken the slots: let writes in as soon as no other node can take writes to them."""
        if self._known and self._noticed:
            self._over(Stage.SUCCESS, "", now_ms)

    def _promoted(self, seen: Owners, now_ms: int) -> None:
        """This replica takes its primary's place. It keeps the slots if its primary had taken them, else their keys go."""
        self.tracking = False
        if seen.mine:
            self._finish(Stage.SUCCESS, "", now_ms)
        else:
            self.give_up(Stage.FAILED, "A failover occurred during slot import", now_ms)

    def _tick(self, now_ms: int) -> None:
        if self.stage is Stage.FAILOVER_REQUESTED and now_ms - self._requested_ms > TAKE_MS:
            self.give_up(Stage.FAILED, "The source did not give its permission in time", now_ms)
        elif self.stage is Stage.WAITING_FOR_PAUSED and self._paused_ms and now_ms - self._paused_ms > 2 * TAKE_MS:
            self.give_up(Stage.FAILED, "No majority of the cluster has answered in time", now_ms)
        elif self.stage is Stage.FAILOVER_GRANTED:
            if not self._known and now_ms - self._polled_ms >= ASK_MS:
                self._polled_ms = now_ms
                self._out.append(Do.POLL)
        elif now_ms - self.acked_ms > self._timeout_ms:
            self.give_up(Stage.FAILED, "Timed out after too long with no interaction", now_ms)
        elif self.stage is not Stage.WAITING_FOR_ACK:
            self._tell_alive(now_ms)

    def _over(self, stage: Stage, message: str, now_ms: int) -> None:
        self._finish(stage, message, now_ms)
        self._out.append(Do.RESUME)

    def give_up(self, stage: Stage, message: str, now_ms: int) -> None:
        """Remove the keys that came, and then end the job."""
        self.message = message
        self._ends_as = stage
        self._enter(Stage.CLEANING_UP, now_ms)
        self._out += [Do.UNLINK, Do.CLEAN]


__all__ = [
    "ACK_MS", "ASK_MS", "CONFIRM_MS", "ENDED", "OUTBID_MS", "TAKE_MS", "Answer", "Broken", "Cancel", "Cleaned", "Confirmed",
    "Do", "Drained", "Effect", "Established", "Event", "Export", "Heard", "Import", "Job", "Log", "Owners", "Reached", "Say",
    "SnapshotSent", "Stage", "Tick", "Word",
]
