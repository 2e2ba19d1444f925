"""When to check which hash for expired fields."""

from __future__ import annotations

from collections.abc import Callable
from heapq import heappop, heappush

Check = tuple[int, bytes]
"""Unix time in ms, and the key of a hash."""

_REVIEWS_PER_PUSH = 2
_SAMPLES = 500


class FieldExpiryQueue:
    """A priority queue of checks.

    A check stays in the queue when its hash is deleted or rescheduled. So that such checks cannot pile up until their
    time comes, there are two heaps, and each push moves a few checks from one to the other and drops the obsolete ones.
    """

    __slots__ = ("_reviewed", "_unreviewed")

    def __init__(self) -> None:
        """Create an empty queue."""
        self._reviewed: list[Check] = []
        self._unreviewed: list[Check] = []

    def __len__(self) -> int:
        return len(self._reviewed) + len(self._unreviewed)

    def push(self, check: Check, is_current: Callable[[Check], bool]) -> None:
        """Add `check`. `is_current` says whether an earlier check is still needed."""
        if not self._unreviewed:
            self._reviewed, self._unreviewed = [], self._reviewed
        for _ in range(min(_REVIEWS_PER_PUSH, len(self._unreviewed))):
            if is_current(earlier := self._unreviewed.pop()):
                heappush(self._reviewed, earlier)
        heappush(self._reviewed, check)

    def estimate_current(self, is_current: Callable[[Check], bool]) -> int:
        """Return how many checks are still needed. In a long queue, that is estimated from a sample."""
        step = len(self) // _SAMPLES + 1
        return min(len(self), step * sum(map(is_current, {*self._reviewed[::step], *self._unreviewed[::step]})))

    def _get_earliest_heap(self) -> list[Check]:
        """Return the heap that has the earliest check. It is empty only if the queue is."""
        one, other = self._reviewed, self._unreviewed
        return one if not other or (one and one[0] < other[0]) else other

    @property
    def next_ms(self) -> int | None:
        """The time of the earliest check, or None if the queue is empty."""
        return self._get_earliest_heap()[0][0] if self._reviewed or self._unreviewed else None

    def pop_due(self, now_ms: int) -> Check | None:
        """Remove and return the earliest check if it is due by `now_ms`, otherwise return None."""
        heap = self._get_earliest_heap()
        return heappop(heap) if heap and heap[0][0] <= now_ms else None
