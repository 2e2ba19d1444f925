"""The pending entries list (PEL) of a stream's consumer group or consumer. The native engine has its own class for it."""

from bisect import bisect_left
from collections.abc import Callable, Iterator
from itertools import batched, filterfalse, islice
from typing import Protocol

from msgspec import Struct

from hashslot.node.binary.primitives import encode_length
from hashslot.node.types.streams.ids import ID_MAX, format_id

ID_BATCH = 128
"""The number of IDs that an iteration reads at a time."""
_IDLE_ROW = b"*4\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n:%d\r\n:%d\r\n"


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

    def discard_all(self, other: PendingEntries, /) -> None:
        """Remove the IDs that are in `other`, which is another list."""

    def select_absent(self, entry_ids: list[int], /) -> list[int]:
        """Return those of `entry_ids` that are not pending."""

    def list_ids(self, start: int, count: int, /) -> list[int]:
        """Return the first `count` pending IDs from `start` onwards, in order."""

    def encode_idle(
        self, among: PendingEntries, low: int, high: int, count: int, now_ms: int, min_idle_ms: int, /
    ) -> tuple[int, bytes]:
        """Return up to `count` entries of a group's list as consecutive arrays in RESP, and before them their number.

        They are the IDs of `among`, this list or a consumer's, from `low` to `high` that have been idle for `min_idle_ms`,
        unless that is 0. Each array has the ID, the consumer, the idle time (-1 after XNACK) and the delivery count.
        """

    def copy(self) -> PendingEntries:
        """Return an independent copy."""

    def last_id(self) -> int:
        """Return the highest pending ID. The list must not be empty."""

    def snapshot_rdb_records(self) -> Iterator[bytes]:
        """Return an iterator over pieces of the current entries as an RDB file has them. Later changes do not affect it.

        An entry is its ID and, in a group's list, its delivery time and count. They come in ID order, except for those
        that change before they are read.
        """


def iter_pending_ids(pending: PendingEntries, start: int = 0) -> Iterator[int]:
    """Yield the IDs of `pending` from `start` onwards, in order. The caller may remove those that have been yielded."""
    while start <= ID_MAX and (entry_ids := pending.list_ids(start, ID_BATCH)):
        yield from entry_ids
        start = entry_ids[-1] + 1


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

    def discard_all(self, other: PendingEntries) -> None:
        for entry_id in iter_pending_ids(other):
            self.discard(entry_id)

    def select_absent(self, entry_ids: list[int]) -> list[int]:
        return list(filterfalse(self._entries.__contains__, entry_ids))

    def list_ids(self, start: int, count: int) -> list[int]:
        indexes = range(bisect_left(self._sorted_ids, start, self._start), len(self._sorted_ids))
        return list(islice(filter(self._entries.__contains__, map(self._sorted_ids.__getitem__, indexes)), count))

    def encode_idle(
        self, among: PendingEntries, low: int, high: int, count: int, now_ms: int, min_idle_ms: int
    ) -> tuple[int, bytes]:
        rows: list[bytes] = []
        for entry_id in iter_pending_ids(among, low):
            if entry_id > high or len(rows) >= count:
                break
            delivery = self._entries[entry_id]
            assert delivery is not None
            if not min_idle_ms or now_ms - delivery.time_ms >= min_idle_ms:
                text, name = format_id(entry_id), delivery.consumer_name
                idle_ms = -1 if delivery.time_ms < 0 else max(0, now_ms - delivery.time_ms)
                rows.append(_IDLE_ROW % (len(text), text, len(name), name, idle_ms, delivery.deliveries))
        return len(rows), b"".join(rows)

    def last_id(self) -> int:
        sorted_ids, entries = self._sorted_ids, self._entries
        while sorted_ids[-1] not in entries:
            sorted_ids.pop()
        return sorted_ids[-1]

    def snapshot_rdb_records(self) -> Iterator[bytes]:
        entries = self._entries.copy()
        entry_ids = filter(entries.__contains__, self._sorted_ids[self._start :])
        records = (_encode_rdb_record(entry_id, entries[entry_id]) for entry_id in entry_ids)
        return map(b"".join, batched(records, ID_BATCH, strict=False))


def _encode_rdb_record(entry_id: int, delivery: Delivery | None) -> bytes:
    """Encode the ID of a pending entry and, in a group's list, its delivery time and count."""
    raw_id = entry_id.to_bytes(16, "big")
    if delivery is None:
        return raw_id
    return raw_id + delivery.reported_ms.to_bytes(8, "little") + encode_length(delivery.deliveries)


_pending_class: Callable[[], PendingEntries] = DictPendingEntries


def set_pending_class(pending_class: Callable[[], PendingEntries]) -> None:
    """Make `pending_class` store the pending entries lists that are created from now on."""
    global _pending_class
    _pending_class = pending_class


def create_pending_entries() -> PendingEntries:
    """Return an empty pending entries list, in the implementation of the engine in use (native or Python)."""
    return _pending_class()
