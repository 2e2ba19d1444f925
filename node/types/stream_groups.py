"""Consumer groups of a stream: their consumers and pending entries lists."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator
from heapq import heapify, heappop, heappush

NEVER = -1
"""The `active_ms` of a consumer that has never received an entry."""
UNKNOWN = -1
"""The `entries_read` of a group when it cannot be determined."""

DELIVERIES_MAX = (1 << 63) - 1
"""The maximum delivery count. An entry that a consumer rejects as fatal is given this count at once."""

_CHUNK = 128
_NACKED_BASE_MS = -(1 << 62)


class Delivery:
    """A pending entry: its consumer, its last delivery time in Unix milliseconds, and its delivery count.

    An entry released with XNACK has no owner and is the first to be claimed by idle time. Its `time_ms` is negative,
    and increases with the order of release.
    """

    __slots__ = ("consumer", "count", "time_ms")

    def __init__(self, consumer: Consumer, time_ms: int, count: int) -> None:
        """Record that a stream entry is pending for `consumer`: delivered `count` times, most recently at the Unix time
        `time_ms`.
        """
        self.consumer = consumer
        self.time_ms = time_ms
        self.count = min(count, DELIVERIES_MAX)

    @property
    def consumer_name(self) -> bytes:
        """The name of the entry's consumer."""
        return self.consumer.name

    @property
    def deliveries(self) -> int:
        """The delivery count."""
        return self.count

    @property
    def is_nacked(self) -> bool:
        """Whether the entry was released with XNACK and has no owner."""
        return self.time_ms < 0

    @property
    def reported_ms(self) -> int:
        """The delivery time as it appears in replies and RDB files, which is 0 for an entry released with XNACK."""
        return max(0, self.time_ms)


class PendingEntries:
    """A pending entries list: deliveries keyed and ordered by entry ID.

    Appending, lookup and removal take O(1), and seeking takes O(log N). Removed IDs stay in the sorted list until they
    make up half of it.
    """

    __slots__ = ("_sorted_ids", "_start", "entries")

    def __init__(self) -> None:
        """Create an empty pending entries list (PEL): the entries delivered to a group or consumer but not yet
        acknowledged.
        """
        self.entries: dict[int, Delivery] = {}
        self._sorted_ids: list[int] = []
        self._start = 0
        """All IDs before this index have been removed."""

    def __len__(self) -> int:
        return len(self.entries)

    def get(self, entry_id: int) -> Delivery | None:
        """Return the record of a pending entry (its consumer, delivery time and count), or None if `entry_id` is not
        pending.
        """
        return self.entries.get(entry_id)

    def add(self, entry_id: int, delivery: Delivery) -> None:
        """Make `entry_id` pending with `delivery` (its consumer, delivery time and count), replacing any earlier record."""
        sorted_ids = self._sorted_ids
        if not sorted_ids or entry_id > sorted_ids[-1]:
            sorted_ids.append(entry_id)
        elif entry_id not in self.entries:
            index = bisect_left(sorted_ids, entry_id)
            if sorted_ids[index] != entry_id:
                sorted_ids.insert(index, entry_id)
            self._start = min(self._start, index)
        self.entries[entry_id] = delivery

    def remove(self, entry_id: int) -> None:
        """Remove `entry_id` from this pending entries list.

        Raises: KeyError if it is not pending.
        """
        del self.entries[entry_id]
        sorted_ids, entries = self._sorted_ids, self.entries
        start = self._start
        if sorted_ids[start] == entry_id:
            while start < len(sorted_ids) and sorted_ids[start] not in entries:
                start += 1
            self._start = start
        if len(sorted_ids) > 32 and len(sorted_ids) > 2 * len(entries):
            self._sorted_ids = [pending_id for pending_id in sorted_ids if pending_id in entries]
            self._start = 0

    def iter_ids_from(self, start: int) -> Iterator[int]:
        """Yield the pending IDs from `start` onwards, in order. The caller may remove the IDs that have been yielded."""
        while True:
            sorted_ids, entries = self._sorted_ids, self.entries
            index = bisect_left(sorted_ids, start, self._start)
            chunk = sorted_ids[index : index + _CHUNK]
            for entry_id in chunk:
                if entry_id in entries:
                    yield entry_id
            if len(chunk) < _CHUNK:
                return
            start = chunk[-1] + 1

    def first_id(self) -> int:
        """Return the lowest pending ID.

        Raises: StopIteration if there is none.
        """
        return next(self.iter_ids_from(0))

    def last_id(self) -> int:
        """Return the highest pending ID.

        Raises: IndexError if there is none.
        """
        sorted_ids, entries = self._sorted_ids, self.entries
        while sorted_ids[-1] not in entries:
            sorted_ids.pop()
        return sorted_ids[-1]


class Consumer:
    """A consumer in a group. `seen_ms` is the time of its last request, and `active_ms` of its last delivery, or `NEVER`."""

    __slots__ = ("active_ms", "name", "pending", "seen_ms")

    def __init__(self, name: bytes, seen_ms: int, active_ms: int = NEVER) -> None:
        """Create a consumer of a stream group, with no pending entries.

        `seen_ms` is the Unix time of its last request, and `active_ms` that of the last delivery to it, or `NEVER`.
        """
        self.name = name
        self.seen_ms = seen_ms
        self.active_ms = active_ms
        self.pending = PendingEntries()


class ConsumerGroup:
    """A consumer group.

    Attributes:
        last_id: the ID of the last entry delivered to the group.
        entries_read: the number of entries up to `last_id`, or `UNKNOWN`.
        nack_consumer: a placeholder that owns the entries released with XNACK.
    """

    __slots__ = ("_idle_heap", "_nack_count", "consumers", "entries_read", "last_id", "nack_consumer", "pending")

    def __init__(self, last_id: int, entries_read: int = UNKNOWN) -> None:
        """Create a consumer group without consumers, which will deliver the entries after `last_id`.

        `entries_read` is the number of entries ever added up to `last_id`, or `UNKNOWN`. The group's lag is computed
        from it.
        """
        self.last_id = last_id
        self.entries_read = entries_read
        self.pending = PendingEntries()
        self.consumers: dict[bytes, Consumer] = {}
        self.nack_consumer = Consumer(b"", 0)
        self._nack_count = 0
        self._idle_heap: list[tuple[int, int]] | None = None
        """A heap of (delivery time, ID) that may hold stale items. None until entries are first claimed by idle time."""

    def copy(self) -> ConsumerGroup:
        """Return an independent copy."""
        clone = ConsumerGroup(self.last_id, self.entries_read)
        for name, consumer in self.consumers.items():
            clone.consumers[name] = Consumer(name, consumer.seen_ms, consumer.active_ms)
        for entry_id in self.pending.iter_ids_from(0):
            delivery = self.pending.entries[entry_id]
            consumer = clone.nack_consumer if delivery.is_nacked else clone.consumers[delivery.consumer.name]
            clone.assign(entry_id, consumer, delivery.time_ms, delivery.count)
        clone._nack_count = self._nack_count
        return clone

    def get_delivery(self, entry_id: int) -> Delivery:
        """Return the delivery of `entry_id`, which must be pending."""
        return self.pending.entries[entry_id]

    def nack(self, entry_id: int, count: int) -> Delivery:
        """Release the pending entry `entry_id` from its consumer (XNACK), and return the entry's updated `Delivery` record.

        The entry stays pending without an owner, and is claimed before entries that have one. Its delivery count is set
        to `count`.
        """
        self._nack_count += 1
        return self.assign(entry_id, self.nack_consumer, _NACKED_BASE_MS + self._nack_count, count)

    def list_nacked_ids(self) -> list[int]:
        """Return the IDs of the entries released with XNACK, in the order of release."""
        entries = self.nack_consumer.pending.entries
        return sorted(entries, key=lambda entry_id: entries[entry_id].time_ms)

    def assign(self, entry_id: int, consumer: Consumer, time_ms: int, count: int) -> Delivery:
        """Make the entry pending for `consumer`, taking it from any previous owner, and return its `Delivery` record.

        `time_ms` and `count` become its last delivery time and its delivery count.
        """
        delivery = self.pending.get(entry_id)
        if delivery is None:
            delivery = Delivery(consumer, time_ms, count)
            self.pending.add(entry_id, delivery)
            consumer.pending.add(entry_id, delivery)
            if self._idle_heap is not None:
                heappush(self._idle_heap, (time_ms, entry_id))
            return delivery
        if delivery.consumer is not consumer:
            delivery.consumer.pending.remove(entry_id)
            delivery.consumer = consumer
            consumer.pending.add(entry_id, delivery)
        delivery.time_ms = time_ms
        delivery.count = min(count, DELIVERIES_MAX)
        if self._idle_heap is not None:
            heappush(self._idle_heap, (time_ms, entry_id))
        return delivery

    def pop_longest_idle(self, latest_ms: int, count: int, exists: Callable[[int], bool]) -> list[int]:
        """Return the IDs of up to `count` (0 for all) pending entries delivered at or before `latest_ms`, longest idle
        first.

        An entry is skipped if `exists(its ID)` is false, meaning that it has left the stream. The returned entries stay
        pending, but are popped off the group's heap of idle times, so the caller must `assign` each to a consumer
        again. Takes O(log N) each once the heap is built.
        """
        ids: list[int] = []
        while (
            (oldest := self.peek_longest_idle(exists)) is not None
            and oldest[0] <= latest_ms
            and (not count or len(ids) < count)
        ):
            assert self._idle_heap is not None
            _, entry_id = heappop(self._idle_heap)
            if not ids or ids[-1] != entry_id:  # An entry assigned twice in one millisecond appears twice.
                ids.append(entry_id)
        return ids

    def peek_longest_idle(self, exists: Callable[[int], bool]) -> tuple[int, int] | None:
        """Return (delivery time, ID) of the pending entry that has been idle the longest, or None if there is none.

        An entry is skipped if `exists(its ID)` is false, meaning that it has left the stream.
        """
        heap = self._idle_heap
        if heap is None or len(heap) > 2 * len(self.pending) + _CHUNK:
            heap = self._idle_heap = [(pending.time_ms, entry_id) for entry_id, pending in self.pending.entries.items()]
            heapify(heap)
        while heap:
            time_ms, entry_id = heap[0]
            delivery = self.pending.get(entry_id)
            if delivery is not None and delivery.time_ms == time_ms and exists(entry_id):
                return heap[0]
            heappop(heap)
        return None

    def remove_pending(self, entry_id: int) -> bool:
        """Remove the entry from the pending lists of the group and its consumer. Return False if it was not pending."""
        delivery = self.pending.get(entry_id)
        if delivery is None:
            return False
        self.pending.remove(entry_id)
        delivery.consumer.pending.remove(entry_id)
        return True

    def drop_consumer(self, name: bytes) -> int:
        """Remove the consumer `name` and its pending entries, and return how many it had."""
        consumer = self.consumers.pop(name, None)
        if consumer is None:
            return 0
        for entry_id in consumer.pending.entries:
            self.pending.remove(entry_id)
        return len(consumer.pending)

    def __len__(self) -> int:
        """Return the number of the group's pending entries (not of its consumers)."""
        return len(self.pending)
