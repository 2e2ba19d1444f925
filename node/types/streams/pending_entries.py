"""The pending entries list (PEL) of a stream's consumer group or consumer. The native engine has its own class for it."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator
from typing import Protocol

from msgspec import Struct

ID_BATCH = 128
"""The number of IDs that an iteration reads at a time."""


class Delivery(Struct, frozen=True, gc=False):
    """A pending entry: the name of its consumer, its last delivery time in Unix milliseconds, and its delivery count.

    An entry released with XNACK has no owner and is the first to be claimed by idle time. Its `time_ms` is negative,
    and increases with the order of release.
    """

    consumer_name: bytes
    time_ms: int
    deliveries: int

    @property
    def reported_ms(self) -> int:
        """The delivery time as it appears in replies and RDB files, which is 0 for an entry released with XNACK."""
        return max(0, self.time_ms)


class PendingEntries(Protocol):
    """Entry IDs in order. In a group's list each has a `Delivery`; a consumer's list holds only the IDs."""

    def __len__(self) -> int: ...

    def find(self, entry_id: int, /) -> Delivery | None:
        """Return the delivery of an entry in a group's list, or None if it is not pending."""

    def add(self, entry_id: int, delivery: Delivery | None = None, /) -> Delivery | None:
        """Make `entry_id` pending, and return the earlier delivery that this replaces, if any."""

    def discard(self, entry_id: int, /) -> Delivery | None:
        """Remove `entry_id` if it is pending, and return its delivery, if any."""

    def iter_ids_from(self, start: int, /) -> Iterator[int]:
        """Yield the pending IDs from `start` onwards, in order. The caller may remove the IDs that have been yielded."""

    def copy(self) -> PendingEntries:
        """Return an independent copy."""

    def first_id(self) -> int:
        """Return the lowest pending ID. The list must not be empty."""

    def last_id(self) -> int:
        """Return the highest pending ID. The list must not be empty."""

    def snapshot(self) -> Iterator[tuple[int, Delivery | None]]:
        """Return an iterator over the current (ID, delivery) pairs that later changes do not affect.

        They come in ID order, except for those that change before they are read.
        """


class DictPendingEntries:
    """The `PendingEntries` of the Python engine.

    Appending, lookup and removal take O(1), and seeking takes O(log N). Removed IDs stay in the sorted list until they
    make up half of it.
    """

    __slots__ = ("_entries", "_sorted_ids", "_start")

    def __init__(self) -> None:
        """Create an empty pending entries list that is stored in a Python dict."""
        self._entries: dict[int, Delivery | None] = {}
        self._sorted_ids: list[int] = []
        self._start = 0
        """All IDs before this index have been removed."""

    def __len__(self) -> int:
        return len(self._entries)

    def find(self, entry_id: int) -> Delivery | None:
        return self._entries.get(entry_id)

    def add(self, entry_id: int, delivery: Delivery | None = None) -> Delivery | None:
        sorted_ids = self._sorted_ids
        if not sorted_ids or entry_id > sorted_ids[-1]:
            sorted_ids.append(entry_id)
        elif entry_id not in self._entries:
            index = bisect_left(sorted_ids, entry_id)
            if sorted_ids[index] != entry_id:
                sorted_ids.insert(index, entry_id)
            self._start = min(self._start, index)
        previous = self._entries.get(entry_id)
        self._entries[entry_id] = delivery
        return previous

    def copy(self) -> DictPendingEntries:
        clone = DictPendingEntries()
        clone._entries = self._entries.copy()
        clone._sorted_ids = self._sorted_ids[self._start :]
        return clone

    def discard(self, entry_id: int) -> Delivery | None:
        if entry_id not in self._entries:
            return None
        delivery = self._entries.pop(entry_id)
        sorted_ids, entries = self._sorted_ids, self._entries
        start = self._start
        if sorted_ids[start] == entry_id:
            while start < len(sorted_ids) and sorted_ids[start] not in entries:
                start += 1
            self._start = start
        if len(sorted_ids) > 32 and len(sorted_ids) > 2 * len(entries):
            self._sorted_ids = [pending_id for pending_id in sorted_ids if pending_id in entries]
            self._start = 0
        return delivery

    def iter_ids_from(self, start: int) -> Iterator[int]:
        while True:
            sorted_ids, entries = self._sorted_ids, self._entries
            index = bisect_left(sorted_ids, start, self._start)
            chunk = sorted_ids[index : index + ID_BATCH]
            for entry_id in chunk:
                if entry_id in entries:
                    yield entry_id
            if len(chunk) < ID_BATCH:
                return
            start = chunk[-1] + 1

    def first_id(self) -> int:
        return next(self.iter_ids_from(0))

    def last_id(self) -> int:
        sorted_ids, entries = self._sorted_ids, self._entries
        while sorted_ids[-1] not in entries:
            sorted_ids.pop()
        return sorted_ids[-1]

    def snapshot(self) -> Iterator[tuple[int, Delivery | None]]:
        entries = self._entries.copy()
        return ((entry_id, entries[entry_id]) for entry_id in self._sorted_ids[self._start :] if entry_id in entries)


_pending_class: Callable[[], PendingEntries] = DictPendingEntries


def set_pending_class(pending_class: Callable[[], PendingEntries]) -> None:
    """Make `pending_class` store the pending entries lists that are created from now on."""
    global _pending_class
    _pending_class = pending_class


def create_pending_entries() -> PendingEntries:
    """Return an empty pending entries list, in the implementation of the engine in use (native or Python)."""
    return _pending_class()
