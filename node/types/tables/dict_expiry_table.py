"""The field expiry times of a large hash on the Python engine."""

from heapq import heapify, heappop, heappush
from sys import getsizeof

_STALE_ITEMS_MAX = 64
_ITEM_BYTES = getsizeof((0, b""))


class DictExpiryTable(dict[bytes, int]):
    """The `ExpiryTable` of the Python engine: a dict from fields to Unix ms, beside a heap. Add fields only with `[]`."""

    __slots__ = ("_heap",)

    def __init__(self, by_field: dict[bytes, int]) -> None:
        super().__init__(by_field)
        self._rebuild_heap()

    def _rebuild_heap(self) -> None:
        """Build the heap of (expiry time, field) pairs. Later changes leave outdated pairs in it."""
        heap = [(expiry_ms, field) for field, expiry_ms in self.items()]
        heapify(heap)
        self._heap = heap

    def __setitem__(self, field: bytes, expiry_ms: int) -> None:
        heappush(self._heap, (expiry_ms, field))
        super().__setitem__(field, expiry_ms)
        if len(self._heap) > 2 * len(self) + _STALE_ITEMS_MAX:
            self._rebuild_heap()

    def __sizeof__(self) -> int:
        return super().__sizeof__() + getsizeof(self._heap) + _ITEM_BYTES * len(self._heap)

    def copy(self) -> DictExpiryTable:
        """Return an independent copy."""
        return DictExpiryTable(self)

    def find_earliest(self) -> tuple[bytes, int] | None:
        """Return the field that expires first and its expiry time, or None if the table is empty."""
        heap = self._heap
        while heap and self.get(heap[0][1]) != heap[0][0]:
            heappop(heap)
        return (heap[0][1], heap[0][0]) if heap else None
