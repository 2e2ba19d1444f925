"""Replies that wait until replicas or the disk have reached a replication offset, as for WAIT. No I/O. Hot path.

The handler returns a `Deferred`, and the connection keeps all later replies in order after it.
"""

from collections.abc import Callable
from functools import partial

from hashslot.node.base.priority_queue import PriorityQueue
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.client import Client
from hashslot.node.state.node_io import NodeIO
from hashslot.node.text.numbers import LLONG_MAX

_NO_OFFSET = -LLONG_MAX
_TIMER_MAX_MS = 60_000
"""Timers cannot be cancelled, so a longer timeout takes several."""


Condition = tuple[int, bool, bool]
"""The requirements of a waiter: its `replicas`, `fsynced` and `on_disk`."""


class OffsetWaiter:
    """One pending reply. That of a WAIT has a `client`, and any other has a function that returns the `reply`."""

    def __init__(
        self,
        offset: int,
        replicas: int,
        deadline_ms: int | None,
        client: Client | None,
        reply: Callable[[], Reply] | None = None,
        *,
        fsynced: bool = False,
        on_disk: bool = False,
    ) -> None:
        """Store the arguments of `ReplyGate.wait` or `ReplyGate.wait_for_replicas`."""
        self.deferred = Deferred(True)
        self.offset, self.replicas, self.deadline_ms, self.client = offset, replicas, deadline_ms, client
        self.reply, self.fsynced, self.on_disk = reply, fsynced, on_disk
        self.number = 0
        """Its position in the order in which all waits began."""


class ReplyGate:
    """Holds replies until replicas or the disk have reached a replication offset (WAIT, WAITAOF).

    Offsets count bytes of the replication stream, and times come from `NodeIO.monotonic_ms`. `acknowledged` holds the
    last offset acknowledged by each replica, by its client ID.
    """

    def __init__(self, io: NodeIO) -> None:
        """Create the registry of pending WAIT and WAITAOF replies, with no waits and no replica acknowledgements yet."""
        self.acknowledged: dict[int, int] = {}
        self.on_disk: dict[int, int] = {}
        """The last offset that each replica has fsynced to its AOF (WAITAOF)."""
        self.fsynced_offset = 0
        self.next_due_ms = LLONG_MAX
        """When the timer for the timeouts fires."""
        self._io = io
        self._recent: list[OffsetWaiter] = []
        """The newest waiters, in order. Most end with the next acknowledgement, and so never need the tables below."""
        self._waiting: dict[int, OffsetWaiter] = {}
        """The other waiters by number. The queues hold these numbers."""
        self._by_deferred: dict[Deferred, OffsetWaiter] = {}
        self._offsets: dict[Condition, PriorityQueue] = {}
        self._deadlines = PriorityQueue()
        self._last_number = 0
        self._on_progress: Callable[[], None] = lambda: None

    def call_on_progress(self, listener: Callable[[], None]) -> None:
        """Call `listener` after each acknowledgement, fsync and removal of a replica."""
        self._on_progress = listener

    @property
    def has_waiters(self) -> bool:
        """Whether any WAIT or WAITAOF is pending."""
        return bool(self._recent or self._waiting)

    def count_replicas_at(self, offset: int, *, on_disk: bool = False) -> int:
        """Return how many replicas have acknowledged `offset`, or with `on_disk`, have fsynced it."""
        return _count_at(self.on_disk if on_disk else self.acknowledged, offset)

    def wait(
        self,
        offset: int,
        reply: Callable[[], Reply],
        *,
        replicas: int = 0,
        fsynced: bool = False,
        on_disk: bool = False,
        deadline_ms: int | None = None,
    ) -> Deferred:
        """Return a `Deferred` that resolves to `reply()` once `replicas` replicas have acknowledged `offset`.

        With `on_disk`, the replicas must have fsynced up to `offset`. With `fsynced`, this node's own AOF must be
        fsynced that far. At the monotonic time `deadline_ms`, the reply is sent regardless.
        """
        return self._add(OffsetWaiter(offset, replicas, deadline_ms, None, reply, fsynced=fsynced, on_disk=on_disk))

    def wait_for_replicas(self, client: Client, offset: int, replicas: int, deadline_ms: int | None) -> Deferred:
        """Like `wait`, for the WAIT of `client`. The reply is the number of replicas that have acknowledged `offset`."""
        return self._add(OffsetWaiter(offset, replicas, deadline_ms, client))

    def _add(self, waiter: OffsetWaiter) -> Deferred:
        """Start the wait of `waiter` unless it is satisfied already, and return its reply."""
        if self._is_satisfied(waiter):
            self.send_reply(waiter)
        else:
            self._recent.append(waiter)
            self._schedule_tick(waiter.deadline_ms)
        return waiter.deferred

    def _index_recent(self) -> None:
        """Move the `_recent` waiters to the tables."""
        for waiter in self._recent:
            self._last_number += 1
            waiter.number = self._last_number
            self._waiting[waiter.number] = self._by_deferred[waiter.deferred] = waiter
            condition = waiter.replicas, waiter.fsynced, waiter.on_disk
            if condition not in self._offsets:
                self._offsets[condition] = PriorityQueue()
            self._offsets[condition].put(waiter.number, waiter.offset)
            if waiter.deadline_ms is not None:
                self._deadlines.put(waiter.number, waiter.deadline_ms)
        self._recent.clear()

    def _take(self, numbers: list[int]) -> list[OffsetWaiter]:
        """Remove and return the waiters with these `numbers`."""
        waiters = []
        for number in numbers:
            waiter = self._waiting.pop(number)
            waiters.append(waiter)
            del self._by_deferred[waiter.deferred]
            if waiter.deadline_ms is not None:
                self._deadlines.discard(number)
            condition = waiter.replicas, waiter.fsynced, waiter.on_disk
            if (offsets := self._offsets.get(condition)) is not None:
                offsets.discard(number)
                if not offsets:
                    del self._offsets[condition]
        return waiters

    def send_reply(self, waiter: OffsetWaiter) -> None:
        """Resolve the reply of `waiter`, whose wait has ended."""
        waiter.deferred.resolve(self.count_replicas_at(waiter.offset) if waiter.reply is None else waiter.reply())

    def acknowledge(self, replica: int, offset: int, on_disk: int | None = None) -> None:
        """Record that the replica with client ID `replica` has acknowledged the replication `offset`.

        `on_disk` is the offset that it has fsynced to its AOF, if reported. Resolves the WAIT and WAITAOF replies that
        are now satisfied.
        """
        self._on_progress()
        for waiter in self.record_acknowledgement(replica, offset, on_disk):
            self.send_reply(waiter)

    def record_acknowledgement(self, replica: int, offset: int, on_disk: int | None) -> list[OffsetWaiter]:
        """Like `acknowledge`, but notify nothing. Return the waiters that it ends, whose replies the caller must send."""
        self.acknowledged[replica] = offset
        if on_disk is not None:
            self.on_disk[replica] = on_disk
        return self._take_satisfied()

    def remove_replica(self, replica: int) -> None:
        """Stop counting the acknowledgements of a disconnected replica."""
        self.acknowledged.pop(replica, None)
        self.on_disk.pop(replica, None)
        self._on_progress()

    def on_fsync(self, offset: int) -> None:
        """Record that the local AOF is fsynced up to the replication `offset`, and resolve satisfied WAITAOF calls."""
        self.fsynced_offset = offset
        self._on_progress()
        for waiter in self._take_satisfied():
            self.send_reply(waiter)

    def fail_fsync_waits(self, error: Reply) -> None:
        """Reply `error` to each WAITAOF that asks for a local fsync, because the AOF has been turned off."""
        self._index_recent()
        for waiter in self._take([number for number, waiter in self._waiting.items() if waiter.fsynced]):
            waiter.deferred.resolve(error)

    def time_out(self, deferred: Deferred) -> bool:
        """End the WAIT or WAITAOF that `deferred` belongs to as if it had timed out, for CLIENT UNBLOCK.

        Return False if `deferred` belongs to no pending WAIT or WAITAOF.
        """
        self._index_recent()
        waiter = self._by_deferred.get(deferred)
        if waiter is not None:
            self._resolve([waiter.number])
        return waiter is not None

    def cancel(self, deferred: Deferred) -> bool:
        """Forget the pending WAIT or WAITAOF of `deferred` without replying. Return whether there was one."""
        self._index_recent()
        waiter = self._by_deferred.get(deferred)
        if waiter is not None:
            self._take([waiter.number])
        return waiter is not None

    def tick(self, now_ms: int) -> None:
        """Resolve the pending WAIT and WAITAOF replies whose timeout has passed at the monotonic time `now_ms`."""
        self._index_recent()
        self._resolve(self._deadlines.pop_up_to(now_ms))

    def _schedule_tick(self, time_ms: int | None) -> None:
        """Make sure that the timeouts are checked at `time_ms` or earlier, unless that is None."""
        if time_ms is not None and time_ms < self.next_due_ms:
            now_ms = self._io.monotonic_ms()
            self.next_due_ms = min(time_ms, now_ms + _TIMER_MAX_MS)
            # One extra ms, because clocks count whole ms.
            self._io.call_later(max(0, self.next_due_ms - now_ms) + 1, partial(self._on_timer, self.next_due_ms))

    def _on_timer(self, due_ms: int) -> None:
        """Check the timeouts and set the next timer, unless another one has replaced this timer for `due_ms`."""
        if due_ms == self.next_due_ms:
            self.next_due_ms = LLONG_MAX
            self.tick(self._io.monotonic_ms())
            self._index_recent()  # A client whose wait has ended may have begun another.
            self._schedule_tick(self._deadlines.find_lowest())

    def _is_satisfied(self, waiter: OffsetWaiter) -> bool:
        """Return whether enough replicas, and the local AOF if that is required, have reached the offset of `waiter`."""
        on_disk = not waiter.fsynced or self.fsynced_offset >= waiter.offset
        return on_disk and _count_at(self.on_disk if waiter.on_disk else self.acknowledged, waiter.offset) >= waiter.replicas

    def _find_reached_offset(self, condition: Condition) -> int:
        """Return the highest offset that meets `condition`, or `_NO_OFFSET` if there are too few replicas."""
        replicas, fsynced, on_disk = condition
        offsets = self.on_disk if on_disk else self.acknowledged
        if replicas > len(offsets):
            return _NO_OFFSET
        reached = sorted(offsets.values())[-replicas] if replicas > 0 else LLONG_MAX
        return min(reached, self.fsynced_offset) if fsynced else reached

    def _take_satisfied(self) -> list[OffsetWaiter]:
        """Remove and return the waiters whose offset enough replicas (and the disk, if required) have reached."""
        numbers: list[int] = []
        for condition, offsets in self._offsets.items():
            numbers += offsets.pop_up_to(self._find_reached_offset(condition))
        numbers.sort()
        satisfied = self._take(numbers)
        if self._recent:
            recent = self._recent
            self._recent = []
            for waiter in recent:
                (satisfied if self._is_satisfied(waiter) else self._recent).append(waiter)
            self._index_recent()
        return satisfied

    def _resolve(self, numbers: list[int]) -> None:
        """End the waits with these `numbers`, and resolve each one's deferred reply."""
        for waiter in self._take(numbers):
            self.send_reply(waiter)


def _count_at(offsets: dict[int, int], offset: int) -> int:
    """Return how many of the replicas' `offsets` have reached `offset`."""
    count = 0
    for reached in offsets.values():
        if reached >= offset:
            count += 1
    return count
