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
        """Create an empty priority queue of the times at which hashes must be checked for expired fields."""
        self._reviewed: list[Check] = []
        self._unreviewed: list[Check] = []

    def __len__(self) -> int:
        return len(self._reviewed) + len(self._unreviewed)

    def push(self, check: Check, is_current: Callable[[Check], bool]) -> None:
        """Queue `check`, a (Unix time in ms, key) pair that says when to look for expired fields in a hash.

        A few older entries are also tested with `is_current`, and dropped if they are no longer needed.
        """
        if not self._unreviewed:
            self._reviewed, self._unreviewed = [], self._reviewed
        for _ in range(min(_REVIEWS_PER_PUSH, len(self._unreviewed))):
            if is_current(earlier := self._unreviewed.pop()):
                heappush(self._reviewed, earlier)
        heappush(self._reviewed, check)

    def estimate_current(self, is_current: Callable[[Check], bool]) -> int:
        """Return how many queued (time, key) entries satisfy `is_current`. For a long queue, estimate that from a sample."""
        step = len(self) // _SAMPLES + 1
        return min(len(self), step * sum(map(is_current, {*self._reviewed[::step], *self._unreviewed[::step]})))

    def _get_earliest_heap(self) -> list[Check]:
        """Return whichever of the queue's two heaps has the earliest entry. It is empty only if both are."""
        one, other = self._reviewed, self._unreviewed
        return one if not other or (one and one[0] < other[0]) else other

    @property
    def next_ms(self) -> int | None:
        """The earliest Unix time in ms at which a hash must be checked for expired fields; None if nothing is queued."""
        return self._get_earliest_heap()[0][0] if self._reviewed or self._unreviewed else None

    def pop_due(self, now_ms: int) -> Check | None:
        """Remove and return the earliest (time, hash key) entry if it is due by `now_ms`, and otherwise return None."""
        heap = self._get_earliest_heap()
        return heappop(heap) if heap and heap[0][0] <= now_ms else None
