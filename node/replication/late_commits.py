"""Keep a synchronous primary that cannot commit from starting writes, and answer clients before they repeat one. No I/O.

redis-py repeats a request after 5 s without a reply. A primary that is partitioned, or whose disk has stalled, would run
each attempt, and might commit them all later. So new writes wait once a commit is `LATE_NS` old. At `OVERDUE_NS`, the writes
that have run get UNCOMMITTED, and all others are refused until that commit has come. The requests that a manual failover
holds back are refused at the same age, because that pause can last for longer than a client waits.
"""

from enum import Enum

from hashslot.node.replies.held_replies import HeldReplies

LATE_NS = 1_000_000_000
"""A replica that stalls has left the in-sync set by then."""
OVERDUE_NS = 4_000_000_000
_SUSPENSION_NS = 1_500_000_000
"""A longer time between two ticks means that this process has not run, and so has not seen any commit."""
_CATCH_UP_NS = 1_000_000_000
_RESUMING_NS = 100_000_000
"""The writes that have waited for a late commit begin to wait for their own within this time."""


class CommitStage(Enum):
    """How long the oldest commit that a reply has waited for is taking."""

    PROMPT = "writes run"
    LATE = "writes wait"
    OVERDUE = "writes are refused"


class LateCommits:
    """Times the waits in a node's queue of held replies."""

    def __init__(self, held: HeldReplies) -> None:
        """Create the timer for the replies in `held`."""
        self._held = held
        self.stage = CommitStage.PROMPT
        self._awaited_offset = self._awaited_since_ns = 0
        """Unless the stage is PROMPT: the offset whose commit is late, and since when a reply has waited for it."""
        self._last_pause = 0, 0
        """The start and the end of the last time in which writes waited, and then ran."""
        self._ticked_ns = self._patient_until_ns = 0
        self._failover_since_ns: int | None = None
        self.is_failover_overdue = False

    def tick(self, now_ns: int, *, is_primary: bool, is_failing_over: bool) -> None:
        """Update `stage` and `is_failover_overdue`, and end the waits that are overdue.

        `is_failing_over` says whether a manual failover has paused writes.
        """
        held = self._held
        self._time_failover(now_ns, is_paused=is_failing_over and is_primary and held.is_synchronous)
        if now_ns - self._ticked_ns > _SUSPENSION_NS:
            self._patient_until_ns = now_ns + _CATCH_UP_NS
        self._ticked_ns = now_ns
        if not (held.is_synchronous and is_primary) or held.tracker.offset >= self._awaited_offset:
            self._end_stage(now_ns)
        if not held.is_synchronous or now_ns < self._patient_until_ns:
            return
        if is_primary:
            self._advance_stage(now_ns)
        if self.stage is CommitStage.OVERDUE:
            held.give_up()
            return
        overdue_ns = now_ns - OVERDUE_NS
        pause_start_ns, pause_end_ns = self._last_pause
        held.give_up(max(overdue_ns, pause_end_ns + _RESUMING_NS) if pause_start_ns <= overdue_ns else overdue_ns)

    def _time_failover(self, now_ns: int, *, is_paused: bool) -> None:
        """Time the pause of a manual failover. The writes that run after it count as having begun with it."""
        since_ns = now_ns if self._failover_since_ns is None else self._failover_since_ns
        if not is_paused and self._failover_since_ns is not None and not self.is_failover_overdue:
            self._last_pause = since_ns, now_ns
        self._failover_since_ns = since_ns if is_paused else None
        self.is_failover_overdue = is_paused and now_ns - since_ns >= OVERDUE_NS

    def _end_stage(self, now_ns: int) -> None:
        """Let writes run again. Those that have waited count as having begun with the pause."""
        if self.stage is CommitStage.LATE:
            self._last_pause = self._awaited_since_ns + LATE_NS, now_ns
        self.stage = CommitStage.PROMPT

    def _advance_stage(self, now_ns: int) -> None:
        """Make writes wait or fail, if the oldest commit has taken that long."""
        if self.stage is CommitStage.PROMPT:
            oldest = self._held.find_oldest_uncommitted()
            if oldest is None or now_ns - oldest[1] < LATE_NS:
                return
            self._awaited_offset, self._awaited_since_ns = oldest
        self.stage = CommitStage.LATE if now_ns - self._awaited_since_ns < OVERDUE_NS else CommitStage.OVERDUE
