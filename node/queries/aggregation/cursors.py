"""The cursors of FT.AGGREGATE. No I/O.

A cursor holds finished rows, so later writes and migrations cannot affect it. Its ID names its node, and is below 2**53, so
that JavaScript can hold it.
"""

from collections import Counter
from typing import TYPE_CHECKING

from msgspec import Struct

from hashslot.node.base.priority_queue import PriorityQueue
from hashslot.node.keyspace.lazy_free import LazyFreeQueue
from hashslot.node.keyspace.memory_accounts import MemoryAccount
from hashslot.node.memory.working import WorkingMemory
from hashslot.node.protocol.errors import CommandError

if TYPE_CHECKING:
    from hashslot.node.queries.aggregation.replies import ResultRows
    from hashslot.node.state.node_io import NodeIO

READ_COUNT_DEFAULT = 1000

_SWEEP_INTERVAL_MS = 1000


class Cursor(Struct):
    """The unread `rows` of a query on the index `index_name`. `count` is the number of rows per read."""

    index_name: bytes
    rows: ResultRows
    account: MemoryAccount
    count: int
    idle_ms: int
    used_ms: int = 0
    is_ending: bool = False
    """Whether its last read has begun."""


class CursorTable:
    """The cursors of one node. A cursor is deleted with its index, or when it has not been read for its `idle_ms`."""

    def __init__(self, io: NodeIO, memory: WorkingMemory) -> None:
        """Create a node's empty table of FT.AGGREGATE cursors."""
        self._io, self._memory = io, memory
        self._cursors: dict[int, Cursor] = {}
        self._counts: Counter[bytes] = Counter()
        """The number of cursors of each index that has any."""
        self._idle_deadlines = PriorityQueue()
        self._is_sweep_scheduled = False

    def __contains__(self, cursor_id: int) -> bool:
        return cursor_id in self._cursors

    def check_capacity(self, index_name: bytes, limit: int) -> None:
        """Raise CommandError if the index has `limit` cursors, or there is no memory for another."""
        self._delete_idle()
        if self._counts[index_name] >= limit:
            raise CommandError("Too many cursors allocated for index")
        self._memory.check_limit()

    def put(self, cursor_id: int, cursor: Cursor) -> None:
        """Store the FT.AGGREGATE `cursor` under `cursor_id`, and restart its idle timeout."""
        cursor.used_ms = self._io.monotonic_ms()
        if cursor_id not in self._cursors:
            self._counts[cursor.index_name] += 1
        self._cursors[cursor_id] = cursor
        self._idle_deadlines.put(cursor_id, cursor.used_ms + cursor.idle_ms)
        self._schedule_sweep()

    def find(self, cursor_id: int, index_name: bytes) -> Cursor | None:
        """Return the cursor, or None if the index has no such cursor or its last rows are being read."""
        cursor = self._cursors.get(cursor_id)
        if cursor is None or cursor.index_name != index_name or cursor.is_ending:
            return None
        return cursor if self._io.monotonic_ms() - cursor.used_ms < cursor.idle_ms else None

    def delete(self, cursor_id: int) -> None:
        """Delete the cursor if it exists, and free its rows incrementally."""
        if (cursor := self._cursors.pop(cursor_id, None)) is not None:
            self._idle_deadlines.discard(cursor_id)
            self._counts[cursor.index_name] -= 1
            if not self._counts[cursor.index_name]:
                del self._counts[cursor.index_name]
            garbage = LazyFreeQueue()
            garbage.add(cursor.rows.take_all())
            self._memory.free_and_close(cursor.account, garbage)

    def delete_all(self, index_name: bytes | None = None) -> None:
        """Delete the cursors of the index `index_name`, or of all indexes."""
        for cursor_id, cursor in list(self._cursors.items()):
            if index_name in (None, cursor.index_name):
                self.delete(cursor_id)

    def _delete_idle(self) -> None:
        """Delete the cursors whose idle time has passed."""
        for cursor_id in self._idle_deadlines.pop_up_to(self._io.monotonic_ms()):
            self.delete(cursor_id)

    def _schedule_sweep(self) -> None:
        """Look for idle cursors in a second, if there are any cursors."""
        if self._cursors and not self._is_sweep_scheduled:
            self._is_sweep_scheduled = True
            self._io.call_later(_SWEEP_INTERVAL_MS, self._sweep)

    def _sweep(self) -> None:
        """Delete the idle cursors, and schedule the next sweep."""
        self._is_sweep_scheduled = False
        self._delete_idle()
        self._schedule_sweep()
