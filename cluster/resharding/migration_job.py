"""The base class of an atomic slot migration job. The source's and the target's side are in `migration.py`."""

from array import array
from collections.abc import Sequence

from hashslot.cluster.events import Level
from hashslot.cluster.resharding.migration_events import (
    Effect,
    Event,
    JobAction,
    JobLog,
    SendToPeer,
    Stage,
    SyncSlotsMessage,
)
from hashslot.cluster.slotmap import SlotGrant, ranges_to_bits
from hashslot.cluster.slots import SlotRange, expand_ranges
from hashslot.gossip.ids import NodeId

ACK_INTERVAL_MS = 1000
"""How often each side sends a keepalive ACK."""

FINAL_STAGES = frozenset((Stage.SUCCESS, Stage.CANCELLED, Stage.FAILED))


class MigrationJob:
    """The state and behaviour shared by both sides of an atomic slot migration.

    Times are on a monotonic clock that keeps counting while the machine is suspended.
    """

    operation = ""

    def __init__(
        self, name: str, source: NodeId, target: NodeId, ranges: Sequence[SlotRange], stage: Stage, now_ms: int
    ) -> None:
        """Create a job that migrates the slot `ranges` from `source` to `target`, starting in `stage`.

        `name` is the job's ID, which is the same on both nodes.
        """
        self.name = name
        """The job's ID: 40 hexadecimal digits."""
        self.source = source
        self.target = target
        self.ranges = tuple(ranges)
        """The slots, as they were given. `slots` and `bits` hold the same set."""
        self.slots = array("H", expand_ranges(ranges))  # A tuple takes 20 times as much, and finished jobs are retained.
        self.bits = ranges_to_bits(ranges)
        self.stage = stage
        self.message = ""
        self.created_ms = self.updated_ms = self.acked_ms = now_ms
        """`updated_ms` is when the stage last changed, and `acked_ms` when the peer last sent anything."""
        self.paused_ms = 0
        """On the source: when the pause began or, once the job has ended, how long it lasted. 0 if writes were not
        paused."""
        self._ack_sent_ms = now_ms
        self._effects: list[Effect] = []

    @property
    def ranges_text(self) -> str:
        """The slot ranges as text such as "0-99 200-200", the format of CLUSTER GETSLOTMIGRATIONS."""
        return " ".join(f"{first}-{last}" for first, last in self.ranges)

    @property
    def peer(self) -> NodeId:
        """The node at the other end: the target of an export, or the source of an import."""
        return self.target if self.operation == "EXPORT" else self.source

    @property
    def grant(self) -> SlotGrant:
        """A `SlotGrant` that identifies this migration by its name, the node at the other end and its slot ranges."""
        return SlotGrant(self.name, self.peer, self.ranges)

    @property
    def in_progress(self) -> bool:
        """Whether the job has neither ended nor begun deleting its keys after an abort."""
        return self.stage not in FINAL_STAGES and self.stage is not Stage.CLEANING_UP

    @property
    def display_name(self) -> str:
        """The job's name, operation, peer and slots as `{name: ..., operation: ..., ...}`, as in Valkey's log lines."""
        side = "target" if self.operation == "EXPORT" else "source"
        where = f"{side}_node_id: {self.peer}, slots: {self.ranges_text}"
        return f"{{name: {self.name}, operation: {self.operation.lower()}, {where}}}"

    def step(self, event: Event, now_ms: int) -> list[Effect]:
        """Advance the migration by one `event`, and return the resulting effects. A job that has ended
        ignores all events.
        """
        if self.stage not in FINAL_STAGES:
            self._step(event, now_ms)
        effects, self._effects = self._effects, []
        return effects

    def _step(self, event: Event, now_ms: int) -> None:
        """Advance the migration by one `event`, and queue the resulting effects for `step`. Subclasses implement this."""
        raise AssertionError("a job is an export or an import")

    def _enter_stage(self, stage: Stage, now_ms: int) -> None:
        """Switch to `stage` and log the transition. Does nothing if the job is already in that stage."""
        if stage is self.stage:
            return
        self._log(Level.NOTICE, f"state transition: {self.stage} -> {stage}")
        self.stage = stage
        self.updated_ms = now_ms

    def _log(self, level: Level, text: str) -> None:
        """Emit a log line that starts with this job's description."""
        self._effects.append(JobLog(level, f"Slot migration {self.display_name} {text}"))

    def _finish(self, stage: Stage, message: str, now_ms: int) -> None:
        """End the job in the final `stage`, with `message` as any failure's reason.

        Queues the effects that log the outcome and close the connection to the other node.
        """
        self.message = message
        self._enter_stage(stage, now_ms)
        level = Level.WARNING if stage is Stage.FAILED else Level.NOTICE
        self._log(level, f"finished. State: {stage}, Message: {message or 'none'}")
        self._effects += [JobAction.DISCONNECT, JobAction.END]

    def _send_ack_if_due(self, now_ms: int) -> None:
        """Queue a keepalive (CLUSTER SYNCSLOTS ACK) to the other node if none was sent in the last `ACK_INTERVAL_MS`."""
        if now_ms - self._ack_sent_ms >= ACK_INTERVAL_MS:
            self._ack_sent_ms = now_ms
            self._effects.append(SendToPeer(SyncSlotsMessage.ACK))
