"""Consumer groups of a stream: their consumers and pending entries lists."""

from collections.abc import Callable
from heapq import heapify, heappop, heappush

from hashslot.node.native.compiled_modules import Int64
from hashslot.node.types.streams.pending_entries import Delivery, create_pending_entries, iter_pending_ids

NEVER = -1
"""The `active_ms` of a consumer that has never received an entry."""
UNKNOWN = -1
"""The `entries_read` of a group when it cannot be determined."""

DELIVERIES_MAX = (1 << 63) - 1
"""The maximum delivery count. An entry that a consumer rejects as fatal is given this count at once."""

_STALE_HEAP_ITEMS = 128
_NACKED_BASE_MS = -(1 << 62)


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
        self.pending = create_pending_entries()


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
        self.pending = create_pending_entries()
        self.consumers: dict[bytes, Consumer] = {}
        self.nack_consumer = Consumer(b"", 0)
        self._nack_count = 0
        self._idle_heap: list[tuple[int, int]] | None = None
        """A heap of (delivery time, ID) that may hold stale items. It is built when entries are claimed by idle time."""

    def copy(self) -> ConsumerGroup:
        """Return an independent copy."""
        clone: ConsumerGroup = ConsumerGroup(self.last_id, self.entries_read)
        for name, consumer in self.consumers.items():
            clone.consumers[name] = Consumer(name, consumer.seen_ms, consumer.active_ms)
            clone.consumers[name].pending = consumer.pending.copy()
        clone.pending = self.pending.copy()
        clone.nack_consumer.pending = self.nack_consumer.pending.copy()
        clone._nack_count = self._nack_count
        return clone

    def get_delivery(self, entry_id: int) -> Delivery:
        """Return the consumer, last delivery time and delivery count of `entry_id`, which must be pending."""
        delivery = self.pending.find(entry_id)
        assert delivery is not None
        return delivery

    def _get_owner(self, delivery: Delivery) -> Consumer:
        """Return the consumer whose pending entries include the one with this `delivery`."""
        return self.nack_consumer if delivery.time_ms < 0 else self.consumers[delivery.consumer_name]

    def nack(self, entry_id: int, count: int) -> Delivery:
        """Release the pending entry `entry_id` from its consumer (XNACK), and return the entry's updated `Delivery` record.

        The entry stays pending without an owner, and is claimed before entries that have one. Its delivery count is set
        to `count`.
        """
        self._nack_count += 1
        return self.assign(entry_id, self.nack_consumer, _NACKED_BASE_MS + self._nack_count, count)

    def list_nacked_ids(self) -> list[int]:
        """Return the IDs of the entries released with XNACK, in the order of release."""
        times = [
            (self.get_delivery(entry_id).time_ms, entry_id) for entry_id in iter_pending_ids(self.nack_consumer.pending)
        ]
        return [entry_id for _, entry_id in sorted(times)]

    def assign(self, entry_id: int, consumer: Consumer, time_ms: int, count: int) -> Delivery:
        """Make the entry pending for `consumer`, taking it from any previous owner, and return its `Delivery` record.

        `time_ms` and `count` become its last delivery time and its delivery count. The time is negative only for
        `nack_consumer`.
        """
        delivery = Delivery(consumer.name, time_ms, min(count, DELIVERIES_MAX))
        size: Int64 = len(consumer.pending)
        consumer.pending.add(entry_id)
        try:
            previous = self.pending.add(entry_id, delivery)
        except MemoryError:  # A consumer must not list an entry that the group does not give it.
            if len(consumer.pending) > size:
                consumer.pending.discard(entry_id)
            raise
        if previous is not None and (owner := self._get_owner(previous)) is not consumer:
            owner.pending.discard(entry_id)
        if self._idle_heap is not None:
            heappush(self._idle_heap, (time_ms, entry_id))
            self._drop_heap_if_stale()
        return delivery

    def _drop_heap_if_stale(self) -> None:
        """Drop the heap of idle times if most of its items are stale. No further claim may come that would remove them."""
        if self._idle_heap is not None and len(self._idle_heap) > 2 * len(self.pending) + _STALE_HEAP_ITEMS:
            self._idle_heap = None

    def pop_longest_idle(
        self, latest_ms: int, count: int, exists: Callable[[int], bool], admit: Callable[[int], bool] | None = None
    ) -> tuple[list[int], list[int]]:
        """Return the IDs of up to `count` (0 for all) pending entries delivered at or before `latest_ms`, longest idle
        first.

        The entries among them that have left the stream, for which `exists(its ID)` is false, do not count, and are
        returned in a second list. All stay pending, but are popped off the group's heap of idle times, so the caller must
        `assign` each of the first list to a consumer again. Takes O(log N) each once the heap is built. The lists end
        before the first ID that `admit` refuses.
        """
        ids: list[int] = []
        deleted_ids: list[int] = []
        previous = None
        while (
            (oldest := self.peek_longest_idle()) is not None and oldest[0] <= latest_ms and (not count or len(ids) < count)
        ):
            assert self._idle_heap is not None
            entry_id = oldest[1]
            if oldest != previous:  # An entry assigned twice in one millisecond appears twice.
                if not exists(entry_id):
                    deleted_ids.append(entry_id)
                elif admit is None or admit(entry_id):
                    ids.append(entry_id)
                else:
                    break
            previous = heappop(self._idle_heap)
        return ids, deleted_ids

    def peek_longest_idle(self) -> tuple[int, int] | None:
        """Return (delivery time, ID) of the pending entry that has been idle the longest, or None if there is none."""
        heap = self._idle_heap
        if heap is None:
            heap = self._idle_heap = [
                (self.get_delivery(entry_id).time_ms, entry_id) for entry_id in iter_pending_ids(self.pending)
            ]
            heapify(heap)
        while heap:
            time_ms, entry_id = heap[0]
            delivery = self.pending.find(entry_id)
            if delivery is not None and delivery.time_ms == time_ms:
                return heap[0]
            heappop(heap)
        return None

    def remove_pending(self, entry_id: int) -> bool:
        """Remove the entry from the pending lists of the group and its consumer. Return False if it was not pending."""
        delivery = self.pending.discard(entry_id)
        if delivery is None:
            return False
        self._get_owner(delivery).pending.discard(entry_id)
        self._drop_heap_if_stale()
        return True

    def drop_consumer(self, name: bytes) -> int:
        """Remove the consumer `name` and its pending entries, and return how many it had."""
        consumer = self.consumers.get(name)
        if consumer is None:
            return 0
        count = len(consumer.pending)
        self.pending.discard_all(consumer.pending)
        del self.consumers[name]
        self._drop_heap_if_stale()
        return count

    def __len__(self) -> int:
        """Return the number of the group's pending entries (not of its consumers)."""
        return len(self.pending)
