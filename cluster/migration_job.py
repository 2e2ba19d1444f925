"""The part of an atomic slot migration's job that source and target have in common: `migration.py` has the two sides."""

from __future__ import annotations

from collections.abc import Sequence

from hashslot.cluster.events import Level
from hashslot.cluster.migration_events import Effect, Event, JobAction, JobLog, SendToPeer, Stage, SyncSlotsMessage
from hashslot.cluster.slotmap import SlotGrant, ranges_to_bits
from hashslot.cluster.slots import SlotRange, expand_ranges
from hashslot.gossip.ids import NodeId

ACK_INTERVAL_MS = 1000
"""Both sides tell so often that they are there."""

FINAL_STAGES = frozenset((Stage.SUCCESS, Stage.CANCELLED, Stage.FAILED))


class MigrationJob:
    """The part of a job that source and target have in common. Times are ms of a clock that only goes forwards and counts
    a suspended machine's time.

    name: 40 hex digits. ranges: as they were given; slots, bits: the same. acked_ms: when the other side was last heard.
    paused_ms: how long writes were kept out, so far as it is known.
    """

    operation = ""

    def __init__(
        self, name: str, source: NodeId, target: NodeId, ranges: Sequence[SlotRange], stage: Stage, now_ms: int
    ) -> None:
        self.name = name
        self.source = source
        self.target = target
        self.ranges = tuple(ranges)
        self.slots = tuple(expand_ranges(ranges))
        self.bits = ranges_to_bits(ranges)
        self.stage = stage
        self.message = ""
        self.created_ms = self.updated_ms = self.acked_ms = now_ms
        self.paused_ms = 0
        self._ack_sent_ms = now_ms
        self._effects: list[Effect] = []

    @property
    def ranges_text(self) -> str:
        """As GETSLOTMIGRATIONS writes them."""
        return " ".join(f"{first}-{last}" for first, last in self.ranges)

    @property
    def peer(self) -> NodeId:
        """The node at the other end."""
        return self.target if self.operation == "EXPORT" else self.source

    @property
    def grant(self) -> SlotGrant:
        """The permission that the source gives to the target in the end."""
        return SlotGrant(self.name, self.peer, self.ranges)

    @property
    def in_progress(self) -> bool:
        """Whether it may still succeed."""
        return self.stage not in FINAL_STAGES and self.stage is not Stage.CLEANING_UP

    @property
    def display_name(self) -> str:
        """For the log."""
        side = "target" if self.operation == "EXPORT" else "source"
        where = f"{side}_node_id: {self.peer}, slots: {self.ranges_text}"
        return f"{{name: {self.name}, operation: {self.operation.lower()}, {where}}}"

    def step(self, event: Event, now_ms: int) -> list[Effect]:
        """Take in one event."""
        if self.stage not in FINAL_STAGES:
            self._step(event, now_ms)
        effects, self._effects = self._effects, []
        return effects

    def _step(self, event: Event, now_ms: int) -> None:
        raise AssertionError("a job is an export or an import")

    def _enter_stage(self, stage: Stage, now_ms: int) -> None:
        """updated_ms stays when the job is in that stage already."""
        if stage is self.stage:
            return
        self._log(Level.NOTICE, f"state transition: {self.stage} -> {stage}")
        self.stage = stage
        self.updated_ms = now_ms

    def _log(self, level: Level, text: str) -> None:
        self._effects.append(JobLog(level, f"Slot migration {self.display_name} {text}"))

    def _finish(self, stage: Stage, message: str, now_ms: int) -> None:
        self.message = message
        self._enter_stage(stage, now_ms)
        level = Level.WARNING if stage is Stage.FAILED else Level.NOTICE
        self._log(level, f"finished. State: {stage}, Message: {message or 'none'}")
        self._effects += [JobAction.DISCONNECT, JobAction.END]

    def _send_ack_if_due(self, now_ms: int) -> None:
        if now_ms - self._ack_sent_ms >= ACK_INTERVAL_MS:
            self._ack_sent_ms = now_ms
            self._effects.append(SendToPeer(SyncSlotsMessage.ACK))
