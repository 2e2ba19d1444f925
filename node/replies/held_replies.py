"""The queue of replies that may not be sent yet, which both engines and the simulator use. No I/O.

At the end of an event-loop iteration, each connection with output asks `HeldReplies.decide`. The output waits while the
offset that it reveals is beyond the `ReplyTracker`'s, or while the `LeaseGuard` doubts that this node is still the
primary. A connection that waits is not read from, so it holds at most one iteration's replies.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum

from hashslot.node.native.shared_fields import HeldRepliesFields
from hashslot.node.replies.gate import GuardVerdict, HeldConnection, LeaseGuard
from hashslot.node.replies.reply_tracker import UNLIMITED, ReplyPolicy, ReplyTracker

UNSENT_STREAM_WAIT_MAX_NS = 500_000_000
"""The longest time that replies wait for a replica that is not reading the replication stream."""


class HoldReason(Enum):
    """Why output was queued."""

    POLICY = "a disk or the in-sync set is behind"
    DOUBT = "the writes may exist only in this process, which may be replaced"


class HeldReplies(HeldRepliesFields):
    """The connections whose output waits, each with the replication offset that its output reveals.

    Attributes:
        guard: The lease guard of a cluster node, or None on a standalone server.
        is_synchronous: The shard replicates synchronously, so output that reveals uncommitted data waits for the commit.
        on_wait: Called when output starts to wait, if that is what makes the node ask for progress.
        unsent_since_ns: Since when part of the replication stream has not left this host, or 0 if all of it has.
        waiting: The held connections, each with its offset. The native engine adds and releases those that only wait
            for a policy (`native/net/held_replies.pxi`).
        ticks_stalled: For how many ticks no held output has been released.
    """

    __slots__ = ("guard", "on_wait", "ticks_stalled", "tracker", "waiting")

    def __init__(self) -> None:
        """Create an empty queue for replies that must wait for the disk or the replicas. At first, none has to."""
        self.tracker = ReplyTracker()
        self.guard: LeaseGuard | None = None
        self.is_synchronous = False
        self.on_wait: Callable[[], None] | None = None
        self.unsent_since_ns = 0
        self.waiting: dict[HeldConnection, tuple[int, HoldReason]] = {}
        self.ticks_stalled = 0

    def __bool__(self) -> bool:
        """Return whether any output is held."""
        return bool(self.waiting)

    def attach_guard(self, guard: LeaseGuard) -> None:
        """Register the lease `guard`, so that replies are also held while this primary may have been replaced."""
        self.guard = guard

    def get_revealed_offset(self, stream_offset: int, write_offset: int) -> int:
        """Return the replication offset that must be safely stored before a client's replies may be sent.

        Normally that is `stream_offset`, the end of the stream, so that no client sees data that could be lost. With
        `ReplyTracker.spares_readers` outside synchronous mode, it is only `write_offset`, that of the client's own last
        write.
        """
        spares_readers = self.tracker.spares_readers and not self.is_synchronous
        return min(stream_offset, write_offset) if spares_readers else stream_offset

    def decide(self, connection: HeldConnection, offset: int) -> GuardVerdict:
        """Decide whether `connection` may send its replies now (PROCEED), must WAIT, or must DROP them.

        `offset` is the replication offset of the data that the replies show, or 0 if they depend on no recent write. After
        WAIT, `connection.on_released` is called when the wait ends.
        """
        tracker = self.tracker
        verdict = GuardVerdict.WAIT if offset > tracker.offset else self._ask_guard(offset)
        if verdict is GuardVerdict.WAIT:
            in_doubt = offset <= tracker.offset or tracker.is_limited_by(ReplyPolicy.SENT, offset)
            self.waiting[connection] = offset, HoldReason.DOUBT if in_doubt else HoldReason.POLICY
            if in_doubt and self.guard is not None:
                self.guard.recheck_while(lambda: bool(self.waiting and self.unsent_since_ns))
            if self.on_wait is not None:
                self.on_wait()
        return verdict

    def call_when_released(self, offset: int, action: Callable[[bool], object]) -> None:
        """Call `action(True)` once the writes up to the replication `offset` are safe to show to clients, possibly now.

        Calls `action(False)` instead if those writes may be lost.
        """
        verdict = self.decide(_HeldAction(action), offset)
        if verdict is not GuardVerdict.WAIT:
            action(verdict is GuardVerdict.PROCEED)

    def remove(self, connection: HeldConnection) -> None:
        """Forget `connection`, which has been closed."""
        self.waiting.pop(connection, None)

    # Progress ---------------------------------------------------------------------------------------------------------

    def set_limit(self, policy: ReplyPolicy, offset: int) -> None:
        """Record that the writes up to the replication `offset` meet `policy`, such as being on disk.

        Then release the held replies that wait for nothing else.
        """
        if self.tracker.set_limit(policy, offset) and self.waiting:
            self._release()

    def set_on_disk(self, offset: int, *, spares_readers: bool) -> None:
        """Record that the writes up to the replication `offset` are on disk, and release the replies that may now be sent.

        With `spares_readers`, a client waits only until its own writes are on disk, unless the shard is synchronous.
        """
        self.tracker.spares_readers = spares_readers
        self.set_limit(ReplyPolicy.ON_DISK, offset)

    def set_stream_sent(self, *, sent: bool) -> None:
        """Hold replies to writes while part of the replication stream is unsent (`sent` is False), or release them.

        Data that has not left this host is lost if the process is killed. The wait is bounded, so that a stalled replica
        cannot stop its primary.
        """
        assert self.guard is not None, "only a cluster node waits for its replicas' sockets"
        if sent or self.is_synchronous:
            self.unsent_since_ns = 0
            self.set_limit(ReplyPolicy.SENT, UNLIMITED)
            return
        now_ns = self.guard.clock_ns()
        self.unsent_since_ns = self.unsent_since_ns or now_ns
        self.set_limit(ReplyPolicy.SENT, 0 if now_ns - self.unsent_since_ns < UNSENT_STREAM_WAIT_MAX_NS else UNLIMITED)

    def set_committed(self, offset: int | None) -> None:
        """Record that writes are committed up to the replication `offset`, so that replies need not wait for their commit.

        None means that the shard does not replicate synchronously, so no reply waits for a commit.
        """
        self.is_synchronous = offset is not None
        self.set_limit(ReplyPolicy.COMMITTED, UNLIMITED if offset is None else offset)

    def tick(self, ticks_max: int) -> None:
        """Count one timer tick, and drop all held replies if none has been released for more than `ticks_max` ticks.

        This applies only to synchronous replication.
        """
        self.ticks_stalled = self.ticks_stalled + 1 if self.waiting and self.is_synchronous else 0
        if self.ticks_stalled > ticks_max:
            self.drop_all()

    def on_released(self, kept: bool) -> None:
        """Release or drop the held replies, now that this primary knows whether it still owns its slots.

        If it does (`kept`), the replies that wait for nothing else are sent. Otherwise all are dropped.
        """
        if kept:
            self._release()
        else:
            self.drop_all()

    def drop_all(self) -> None:
        """End all waits without sending the output, because the writes that it reveals may be lost."""
        held, self.waiting, self.ticks_stalled = self.waiting, {}, 0
        for connection in held:
            connection.on_released(False)

    def _release(self) -> None:
        """End the wait of each connection whose output may now be sent, or must be dropped."""
        for connection, (offset, reason) in list(self.waiting.items()):
            if offset > self.tracker.offset or connection not in self.waiting:
                continue
            verdict = self._ask_guard(offset)
            if verdict is GuardVerdict.WAIT or self.waiting.pop(connection, None) is None:
                continue
            self.ticks_stalled = 0
            is_deposed = reason is HoldReason.DOUBT and self.guard is not None and not self.guard.is_serving_primary()
            connection.on_released(verdict is GuardVerdict.PROCEED and not is_deposed)

    def _ask_guard(self, offset: int) -> GuardVerdict:
        """Return whether this primary's lease lets a reply be sent now, or the reply must wait or be dropped.

        `offset` is the replication offset of the data that the reply reveals, or 0 if it depends on no recent write.
        """
        guard = self.guard
        if guard is None or guard.clock_ns() < (guard.reply_until_ns if offset else guard.lease_end_ns):
            return GuardVerdict.PROCEED
        return guard.decide(self, executed=True)


class _HeldAction:
    """A callback that waits in the queue like a connection."""

    def __init__(self, action: Callable[[bool], object]) -> None:
        """Wrap `action` so that it waits like a held reply. It is called with True on release, or with False on a drop."""
        self._action = action

    def on_released(self, kept: bool) -> None:
        """Call the held action with `kept`, which is False if the writes that it waited for may have been lost."""
        self._action(kept)
