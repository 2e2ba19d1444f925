"""The cursors of FT.AGGREGATE. No I/O.

A cursor holds finished rows, so later writes and migrations cannot affect it. Its ID names its node, and is below 2**53, so
that JavaScript can hold it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from hashslot.node.engine.errors import CommandError

if TYPE_CHECKING:
    from hashslot.node.engine.node_io import NodeIO
    from hashslot.node.search.aggregation.replies import ResultRows

CURSORS_PER_INDEX_MAX = 128
IDLE_MS_MAX = 300_000
READ_COUNT_DEFAULT = 1000

_SWEEP_INTERVAL_MS = 1000


class Cursor(Struct):
    """The unread `rows` of a query on the index `index_name`. `count` is the number of rows per read."""

    index_name: bytes
    rows: ResultRows
    count: int
    idle_ms: int
    used_ms: int = 0


class CursorTable:
    """The cursors of one node. A cursor is deleted when it has not been read for its `idle_ms`."""

    def __init__(self, io: NodeIO) -> None:
        """Start without cursors."""
        self._io = io
        self._cursors: dict[int, Cursor] = {}
        self._is_sweep_scheduled = False

    def __contains__(self, cursor_id: int) -> bool:
        return cursor_id in self._cursors

    def check_capacity(self, index_name: bytes) -> None:
        """Raise CommandError if the index cannot have another cursor."""
        self._delete_idle()
        if sum(cursor.index_name == index_name for cursor in self._cursors.values()) >= CURSORS_PER_INDEX_MAX:
            raise CommandError("Too many cursors allocated for index")

    def put(self, cursor_id: int, cursor: Cursor) -> None:
        """Store `cursor`, and start its idle time."""
        cursor.used_ms = self._io.monotonic_ms()
        self._cursors[cursor_id] = cursor
        self._schedule_sweep()

    def take(self, cursor_id: int, index_name: bytes) -> Cursor | None:
        """Remove and return the cursor, or return None if the index has no such cursor."""
        cursor = self._cursors.get(cursor_id)
        if cursor is None or cursor.index_name != index_name:
            return None
        del self._cursors[cursor_id]
        return cursor if self._io.monotonic_ms() - cursor.used_ms < cursor.idle_ms else None

    def _delete_idle(self) -> None:
        """Delete the cursors whose idle time has passed."""
        now_ms = self._io.monotonic_ms()
        idle = [number for number, cursor in self._cursors.items() if now_ms - cursor.used_ms >= cursor.idle_ms]
        if idle:
            self._io.free_later([[self._cursors.pop(number) for number in idle]])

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
