"""The queue of replies that may not be sent yet, which both engines and the simulator use. No I/O.

At the end of an event-loop iteration, each connection with output asks `HeldReplies.decide`. The output waits while the
offset that it reveals is beyond the `ReplyTracker`'s, or while the `LeaseGuard` doubts that this node is still the
primary. A connection that waits is not read from, so it holds at most one iteration's replies.

In a synchronous shard, a wait that does not end in a commit ends in an error. But a reply that carries the only copy of
removed data, such as that of LPOP, is kept for as long as it can still become true: an error would lose the data if the
removal were committed later. Such a reply outlasts timeouts, a lost lease and a change of role.
"""

from collections.abc import Callable
from enum import Enum
from typing import Protocol

from hashslot.node.native.shared_fields import HeldRepliesFields
from hashslot.node.replies.commit_timer import CommitTimer
from hashslot.node.replies.gate import FOREVER_NS, GuardVerdict, HeldConnection, LeaseGuard
from hashslot.node.replies.reply_tracker import UNLIMITED, ReplyPolicy, ReplyTracker

UNSENT_STREAM_WAIT_MAX_NS = 500_000_000
"""The longest time that replies wait for a replica that is not reading the replication stream."""


class HoldReason(Enum):
    """Why output was queued."""

    POLICY = "a disk or the in-sync set is behind"
    DOUBT = "the writes may exist only in this process, which may be replaced"


class HeldOutput(HeldConnection, Protocol):
    """The output of one or more connections that waits in `HeldReplies`."""

    carries_removed_data: bool


class HeldReplies(HeldRepliesFields):
    """The connections whose output waits, each with the replication offset that its output reveals.

    Attributes:
        guard: The lease guard of a cluster node, or None on a standalone server.
        is_synchronous: The shard replicates synchronously, so output that reveals uncommitted data waits for the commit.
        is_stream_behind: The memory has writes that the replication stream lacks, so no offset stands for them. A script is
            suspended, or the node has diverged (`replication/divergence.py`).
        timer: Measures how long commits take.
        on_wait: Called when output starts to wait, if that is what makes the node ask for progress.
        unsent_since_ns: Since when part of the replication stream has not left this host, or 0 if all of it has.
        waiting: The held connections, each with its offset and the guard's time at which the wait began. The native engine
            adds and releases those that only wait for a policy (`native/net/held_replies.pxi`).
    """

    __slots__ = ("_after_script", "_has_diverged", "guard", "on_wait", "timer", "tracker", "waiting")

    def __init__(self) -> None:
        """Create an empty queue for replies that must wait for the disk or the replicas. At first, none has to."""
        self.tracker = ReplyTracker()
        self.timer = CommitTimer(self.tracker)
        self.guard: LeaseGuard | None = None
        self.is_synchronous = self.is_stream_behind = self._has_diverged = False
        self.on_wait: Callable[[], None] | None = None
        self.unsent_since_ns = 0
        self.waiting: dict[HeldOutput, tuple[int, HoldReason, int]] = {}
        self._after_script: dict[HeldOutput, None] = {}
        """The output that waits for a suspended script to end, and only then gets its offset."""

    def __bool__(self) -> bool:
        """Return whether any output is held."""
        return bool(self.waiting)

    def attach_guard(self, guard: LeaseGuard) -> None:
        """Register the lease `guard`, so that replies are also held while this primary may have been replaced."""
        self.guard = guard

    def time_commits(self, clock_ns: Callable[[], int]) -> None:
        """Give `timer` its clock, which must be the guard's if there is a guard."""
        self.timer.clock_ns = clock_ns

    def read_clock_ns(self) -> int:
        """Return the guard's time, or 0 on a standalone server, whose waits have no limit."""
        return 0 if self.guard is None else self.guard.clock_ns()

    def get_revealed_offset(self, stream_offset: int, write_offset: int) -> int:
        """Return the replication offset that must be safely stored before a client's replies may be sent.

        Normally that is `stream_offset`, the end of the stream, so that no client sees data that could be lost. With
        `ReplyTracker.spares_readers` outside synchronous mode, it is only `write_offset`, that of the client's own last
        write.
        """
        spares_readers = self.tracker.spares_readers and not self.is_synchronous
        return min(stream_offset, write_offset) if spares_readers else stream_offset

    def decide(self, connection: HeldOutput, offset: int) -> GuardVerdict:
        """Decide whether `connection` may send its replies now (PROCEED), must WAIT, or must DROP them.

        `offset` is the replication offset of the data that the replies show, or 0 if they depend on no recent write. After
        WAIT, `connection.on_released` is called when the wait ends.
        """
        if offset and self.is_stream_behind and self.is_synchronous:
            if self._has_diverged:
                return GuardVerdict.DROP
            self._after_script[connection] = None
            return GuardVerdict.WAIT
        tracker = self.tracker
        verdict = GuardVerdict.WAIT if offset > tracker.offset else self._ask_guard(connection, offset)
        if verdict is GuardVerdict.WAIT:
            in_doubt = offset <= tracker.offset or tracker.is_limited_by(ReplyPolicy.SENT, offset)
            self.waiting[connection] = offset, HoldReason.DOUBT if in_doubt else HoldReason.POLICY, self.read_clock_ns()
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

    def remove(self, connection: HeldOutput) -> None:
        """Forget `connection`, which has been closed."""
        self.waiting.pop(connection, None)
        self._after_script.pop(connection, None)

    # Writes that the stream lacks -------------------------------------------------------------------------------------

    def on_script_suspended(self) -> None:
        """Keep the messages and notifications of a script from overtaking its writes, which are propagated at its end."""
        self.is_stream_behind = True

    def on_script_ended(self, offset: int) -> None:
        """Let the output that has waited for a suspended script wait for `offset`, at which that script's writes end."""
        self.is_stream_behind = self._has_diverged
        held, self._after_script = self._after_script, {}
        for connection in held:
            if (verdict := self.decide(connection, offset)) is not GuardVerdict.WAIT:
                connection.on_released(verdict is GuardVerdict.PROCEED)

    def set_diverged(self, has_diverged: bool) -> None:
        """Drop all new output that reveals data while the node `has_diverged` from its replication stream."""
        self.is_stream_behind = self._has_diverged = has_diverged

    # Progress ---------------------------------------------------------------------------------------------------------

    def set_limit(self, policy: ReplyPolicy, offset: int) -> None:
        """Record that the writes up to the replication `offset` meet `policy`, such as being on disk.

        Then release the held replies that wait for nothing else.
        """
        has_grown = self.tracker.set_limit(policy, offset)
        self.timer.on_limit_changed()
        if has_grown and self.waiting:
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
        if offset is None and self.guard is not None and self.is_synchronous and not self.guard.is_serving_primary():
            self.drop_beyond(0)  # Nothing would show any more whether those writes have survived.
        self.is_synchronous = offset is not None
        self.set_limit(ReplyPolicy.COMMITTED, UNLIMITED if offset is None else offset)

    def on_released(self, kept: bool) -> None:
        """Release or drop the held replies, now that this primary knows whether it still owns its slots.

        If it does (`kept`), the replies that wait for nothing else are sent. Otherwise their waits end.
        """
        if kept:
            self._release()
        else:
            self.give_up()

    def find_oldest_uncommitted(self) -> tuple[int, int] | None:
        """Return the offset and the start of the oldest wait for a policy, or None if there is no such wait."""
        for offset, _, since_ns in self.waiting.values():
            if offset > self.tracker.offset:
                return offset, since_ns
        return None

    def give_up(self, before_ns: int = FOREVER_NS) -> None:
        """End the waits that began `before_ns` without sending the output, because its writes may or may not survive.

        Output that carries removed data waits on.
        """
        for connection, (offset, _, since_ns) in list(self.waiting.items()):
            if since_ns < before_ns and not self._must_keep(connection, offset):
                self._drop(connection)

    def drop_beyond(self, shared_offset: int) -> None:
        """Like `give_up`, but also drop the removals beyond `shared_offset`, which the shard's history will not include."""
        self.timer.abandon()
        self.give_up()
        for connection, (offset, _, _) in list(self.waiting.items()):
            if offset > shared_offset:
                self._drop(connection)

    def _must_keep(self, connection: HeldOutput, offset: int) -> bool:
        """Return whether only the fate of the writes up to `offset` may end the wait of `connection`."""
        return self.is_synchronous and offset > 0 and connection.carries_removed_data

    def _drop(self, connection: HeldOutput) -> None:
        """End the wait of `connection` without sending its output, unless ending another wait has already ended it."""
        if self.waiting.pop(connection, None) is not None:
            connection.on_released(False)

    def _release(self) -> None:
        """End the wait of each connection whose output may now be sent, or must be dropped."""
        for connection, (offset, reason, _) in list(self.waiting.items()):
            if offset > self.tracker.offset or connection not in self.waiting:
                continue
            verdict = self._ask_guard(connection, offset)
            if verdict is GuardVerdict.WAIT or self.waiting.pop(connection, None) is None:
                continue
            is_deposed = reason is HoldReason.DOUBT and self.guard is not None and not self.guard.is_serving_primary()
            connection.on_released(verdict is GuardVerdict.PROCEED and not is_deposed)

    def _ask_guard(self, connection: HeldOutput, offset: int) -> GuardVerdict:
        """Return whether this primary's lease lets the output of `connection` be sent now, or it must wait or be dropped.

        `offset` is the replication offset of the data that it reveals, or 0 if it depends on no recent write. A committed
        removal needs no lease, because every possible successor has it.
        """
        guard = self.guard
        if guard is None or guard.clock_ns() < (guard.reply_until_ns if offset else guard.lease_end_ns):
            return GuardVerdict.PROCEED
        return GuardVerdict.PROCEED if self._must_keep(connection, offset) else guard.decide(self, executed=True)


class _HeldAction:
    """A callback that waits in the queue like a connection."""

    carries_removed_data = False

    def __init__(self, action: Callable[[bool], object]) -> None:
        """Wrap `action` so that it waits like a held reply. It is called with True on release, or with False on a drop."""
        self._action = action

    def on_released(self, kept: bool) -> None:
        """Call the held action with `kept`, which is False if the writes that it waited for may have been lost."""
        self._action(kept)
