"""When to check which hash for expired fields."""

from collections.abc import Callable

from hashslot.node.types.tables.score_tables import create_score_table

_LATEST_MS = 1 << 53
"""Scores are exact up to this time. A later check is scheduled for this one."""
_SAMPLES = 500
_SWEEP_SAMPLES, _SWEEP_OBSOLETE_MIN = 32, 1 / 8
"""A sweep begins when at least this share of this many sampled keys is obsolete."""
_SWEEP_STEP_KEYS = 100


class FieldExpirySchedule:
    """The keys of hashes, ordered by the time of their next check.

    Deleting a hash does not update the schedule, which would slow down every deletion. Its key becomes obsolete, and
    stays until its time comes or a sweep removes it.

    Attributes:
        next_ms: The earliest Unix time in ms at which a hash must be checked; None if nothing is scheduled.
    """

    __slots__ = ("_sample_offset", "_sweep_rank", "_times", "next_ms")

    def __init__(self) -> None:
        """Create an empty schedule."""
        self._times = create_score_table({})
        self.next_ms: int | None = None
        self._sample_offset = 0
        self._sweep_rank = 0
        """The running sweep has yet to review the keys below this rank."""

    def __len__(self) -> int:
        return len(self._times)

    def add(self, key: bytes, when_ms: int) -> None:
        """Schedule a check of `key` for the Unix time `when_ms`, unless it has an earlier one."""
        when_ms = min(when_ms, _LATEST_MS)
        scheduled_ms = self._times.get(key)
        if scheduled_ms is None or when_ms < scheduled_ms:
            self._times.put(key, float(when_ms))
            if self.next_ms is None or when_ms < self.next_ms:
                self.next_ms = when_ms

    def pop_due(self, now_ms: int) -> bytes | None:
        """Remove and return the earliest key if it is due by `now_ms`, and otherwise return None."""
        if self.next_ms is None or self.next_ms > now_ms:
            return None
        (key,), _ = self._times.slice(0, 1)
        self._times.remove(key)
        self._update_next_ms()
        return key

    def _update_next_ms(self) -> None:
        """Recompute `next_ms` after keys were removed."""
        self.next_ms = int(self._times.slice(0, 1)[1][0]) if self._times else None

    def estimate_current(self, is_current: Callable[[bytes], bool], samples: int = _SAMPLES, offset: int = 0) -> int:
        """Return how many keys satisfy `is_current`. If there are more than `samples` keys, estimate that from as many.

        The samples are evenly spaced, from the rank `offset` on and around the end.
        """
        total = len(self)
        count = min(total, samples)
        ranks = ((offset + total * index // count) % total for index in range(count))
        current = sum(is_current(self._times.slice(rank, rank + 1)[0][0]) for rank in ranks)
        return total * current // count if count else 0

    def begin_sweep_if_needed(self, is_current: Callable[[bytes], bool]) -> None:
        """Begin a sweep, unless one is running or few keys fail `is_current`."""
        if self._sweep_rank:
            return
        self._sample_offset += 1  # Fixed ranks could miss a regular pattern of deletions forever.
        obsolete = len(self) - self.estimate_current(is_current, _SWEEP_SAMPLES, self._sample_offset)
        if obsolete >= len(self) * _SWEEP_OBSOLETE_MIN:
            self._sweep_rank = len(self)

    def sweep_step(self, is_current: Callable[[bytes], bool]) -> bool:
        """Review a few keys of a running sweep, and remove those that fail `is_current`. Return whether more remain."""
        if not self._sweep_rank:
            return False
        stop = min(self._sweep_rank, len(self))
        self._sweep_rank = max(0, stop - _SWEEP_STEP_KEYS)
        for key in self._times.slice(self._sweep_rank, stop)[0] if stop else ():
            if not is_current(key):
                self._times.remove(key)
        self._update_next_ms()
        return self._sweep_rank > 0
