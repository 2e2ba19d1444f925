"""Count what becomes of the keys of a restore, in memory that does not grow with their number. No I/O."""

from bisect import bisect_left
from collections import Counter
from collections.abc import Collection

from msgspec import Struct, field

from hashslot.node.text.terminal import format_key

_EXAMPLES_MAX = 5
_SIGNIFICANT_BITS = 8


def quote_key(key: bytes) -> str:
    """Return the start of `key` in quotes, with control characters and invalid UTF-8 escaped."""
    return f"'{format_key(key, 100)}'"


class KeyExamples(Struct):
    """A number of keys, and descriptions of the first few."""

    count: int = 0
    examples: list[str] = field(default_factory=list)

    def add(self, key: bytes, reason: str = "") -> None:
        """Count `key` and, if it is among the first few, keep it with its `reason` as an example for messages."""
        self.count += 1
        if len(self.examples) < _EXAMPLES_MAX:
            self.examples.append(f"{quote_key(key)}, because {reason}" if reason else quote_key(key))

    def describe(self) -> list[str]:
        """Return the examples, followed by the number of other keys if there are any."""
        unnamed = self.count - len(self.examples)
        return [*self.examples, f"{unnamed:,} more keys"] if unnamed else list(self.examples)

    def format_names(self) -> str:
        """Join the example keys with commas, adding "..." if more keys were counted."""
        listed = ", ".join(self.examples)
        return f"{listed}, ..." if self.count > len(self.examples) else listed


class LiveKeys:
    """Counts keys by database and expiry time. TTLs from `start_ms` on are rounded down by less than 1%."""

    def __init__(self, start_ms: int) -> None:
        self._start_ms = start_ms
        self._counts: Counter[tuple[int, int | None]] = Counter()

    def add(self, database: int, expiry_times_ms: Collection[int | None]) -> None:
        """Count keys of `database`, given the expiry time of each. None and 0 stand for never."""
        times_ms = sorted(filter(None, expiry_times_ms))
        end = len(times_ms)
        if end < len(expiry_times_ms):
            self._counts[database, None] += len(expiry_times_ms) - end
        while end:
            ttl_ms = max(times_ms[end - 1] - self._start_ms, 0)
            rounded_ms = self._start_ms + (ttl_ms & -1 << max(ttl_ms.bit_length() - _SIGNIFICANT_BITS, 0))
            first = bisect_left(times_ms, rounded_ms, hi=end - 1)
            self._counts[database, rounded_ms] += end - first
            end = first

    def count_at(self, now_ms: int) -> Counter[int]:
        """Return for each database how many of the keys cannot have expired by `now_ms`."""
        counts: Counter[int] = Counter()
        for (database, expire_ms), count in self._counts.items():
            if expire_ms is None or expire_ms > now_ms:
                counts[database] += count
        return counts


class RestoreTally(Struct):
    """The outcome of a restore so far. Each key counts as one of `restored`, `existing`, `expired` and `refused`.

    Attributes:
        restored_keys: The expiry times of the keys that `restored` counts.
        existing_keys: Those of the keys that `existing` counts.
        existing: Keys that the owner already had, and that were kept or replaced.
        refused: Keys that the owner cannot store.
        unreadable: Those of `refused` whose value it rejected only when it was written.
    """

    restored_keys: LiveKeys
    existing_keys: LiveKeys
    restored: int = 0
    existing: KeyExamples = field(default_factory=KeyExamples)
    expired: int = 0
    refused: KeyExamples = field(default_factory=KeyExamples)
    unreadable: KeyExamples = field(default_factory=KeyExamples)
