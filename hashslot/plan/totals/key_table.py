"""Count the load and memory of each key, in bounded memory. No I/O.

The table is exact until it is full. It then keeps the hottest and largest keys, and a sample of the others that is
chosen by their hash, so that a key is either always in the sample or never. The requests, bytes and memory of each slot
stay exact. The numbers of keys, and the figures of single keys and hash tags, become estimates.
"""

from array import array
from collections import defaultdict
from collections.abc import Callable, Iterable
from itertools import compress, islice, repeat
from operator import attrgetter, gt

from msgspec import Struct
from xxhash import xxh3_64_intdigest

from hashslot.gossip.messages import SLOT_COUNT

METRICS = ("requests", "bytes", "keys", "memory")
MAX_KEYS = 650_000
_MAX_NAME_BYTES = 32_000_000
_MAX_REPRESENTATIVES = 25_000
_ALL_HASHES = 1 << 64

SlotTotals = dict[str, list[float]]
"""Each of `METRICS` -> its value for each slot."""


def create_slot_totals() -> SlotTotals:
    """Return a dict that maps each load metric to a list of zeros, one per hash slot."""
    return {metric: [0] * SLOT_COUNT for metric in METRICS}


class KeyUsage(Struct, gc=False):
    """The load of one key, or of the number of `keys` that it stands for in a sample.

    `uses` counts the requests of all operations that use it. `requests` and their `bytes` count only for the first key of
    each, so that their sums are the totals.
    """

    uses: float = 0
    requests: float = 0
    bytes: float = 0
    keys: float = 1
    memory: float = 0


def add_to_slots(totals: SlotTotals, usages: Iterable[tuple[bytes, KeyUsage]], find_slot: Callable[[bytes], int]) -> None:
    """Add the usage of each key in `usages` to its slot in `totals`."""
    requests, sizes, keys, memory = (totals[metric] for metric in METRICS)
    for key, usage in usages:
        slot = find_slot(key)
        requests[slot] += usage.requests
        sizes[slot] += usage.bytes
        keys[slot] += usage.keys
        memory[slot] += usage.memory


class SeenKeys:
    """A Bloom filter of 32 MB. It takes a new key for a known one in less than 1 % of cases, up to 20 million keys."""

    _WORD_BITS = 22

    def __init__(self) -> None:
        self._words = array("Q", [0]) * (1 << self._WORD_BITS)

    def add(self, key: bytes) -> bool:
        """Add `key`, and return whether it is new."""
        number = xxh3_64_intdigest(key)
        index, mask = number >> 64 - self._WORD_BITS, 0
        for shift in range(0, 30, 6):
            mask |= 1 << (number >> shift & 63)
        is_new = self._words[index] & mask != mask
        self._words[index] |= mask
        return is_new


class KeyTable:
    """The `usage` of each key. Looking a key up there adds it, so the caller must call `trim` from time to time."""

    def __init__(self, find_slot: Callable[[bytes], int], max_keys: int = MAX_KEYS) -> None:
        """Create an empty table of the usage of up to `max_keys` keys. `find_slot` maps a key to its hash slot."""
        self.usage: defaultdict[bytes, KeyUsage] = defaultdict(KeyUsage)
        self._find_slot, self._max_keys = find_slot, max_keys
        self._counted_keys = self._name_bytes = 0
        """The number of keys at the last `trim`, and the bytes of their names."""
        self._hash_limit = _ALL_HASHES
        """The keys with a lower hash are the sample."""
        self._dropped = create_slot_totals()

    @property
    def is_exact(self) -> bool:
        """Whether the table still has every key."""
        return self._hash_limit == _ALL_HASHES

    def trim(self) -> None:
        """Drop keys if the table has too many, or their names take too much memory."""
        self._name_bytes += sum(map(len, islice(reversed(self.usage), len(self.usage) - self._counted_keys)))
        if len(self.usage) > self._max_keys or self._name_bytes > _MAX_NAME_BYTES:
            self._make_room()
        self._counted_keys = len(self.usage)

    def _make_room(self) -> None:
        """Drop about four fifths of the keys, and add their usage to the totals of their slots."""
        kept = self._find_heavy_keys(len(self.usage) // 30)
        self._hash_limit, sample = self._draw_sample(len(self.usage) // 6 + 1)
        kept.update(sample)
        dropped, self.usage = self.usage, defaultdict(KeyUsage, {key: self.usage.pop(key) for key in sorted(kept)})
        add_to_slots(self._dropped, dropped.items(), self._find_slot)
        self._name_bytes = sum(map(len, kept))

    def _find_heavy_keys(self, count: int) -> set[bytes]:
        """Return up to `count` of the most used keys, plus about a tenth as many of the largest keys.

        Keys that tie with the first key beyond a limit are left out.
        """
        heavy: set[bytes] = set()
        for field, limit in (("uses", count), ("memory", count // 10 + 1)):
            values = list(map(attrgetter(field), self.usage.values()))
            lowest = sorted(values, reverse=True)[
                min(limit, len(values) - 1)
            ]  # Most values are equal, so this is faster than a heap.
            heavy.update(compress(self.usage, map(gt, values, repeat(lowest))))
        return heavy

    def _draw_sample(self, max_size: int) -> tuple[int, list[bytes]]:
        """Sample at most `max_size` keys: those whose hash is below a limit. Return that limit and the keys.

        The limit never rises, so that the sample has no key whose earlier uses were dropped.
        """
        limit = _ALL_HASHES * max_size // max(max_size + 1, len(self.usage)) if self.is_exact else self._hash_limit
        sample = [key for key in self.usage if xxh3_64_intdigest(key) < limit]
        while len(sample) > max_size:
            limit = int(limit * 0.95 * max_size / len(sample))
            sample = [key for key in sample if xxh3_64_intdigest(key) < limit]
        return limit, sample

    def sum_slots(self) -> SlotTotals:
        """Return each load metric summed per hash slot, including the keys that this table has had to drop."""
        totals = {metric: list(values) for metric, values in self._dropped.items()}
        add_to_slots(totals, self.usage.items(), self._find_slot)
        if not self.is_exact:  # A key that was dropped may have been added again.
            totals["keys"] = [0] * SLOT_COUNT
            for key in self._draw_sample(len(self.usage))[1]:
                totals["keys"][self._find_slot(key)] += _ALL_HASHES / self._hash_limit
        return totals

    def draw_representatives(self, totals: SlotTotals) -> dict[bytes, KeyUsage]:
        """Return a small set of keys that stands for the whole table, so that many tag rules can be tried quickly.

        A small, exact table is returned whole. Otherwise the result has the hottest and largest keys, and a sample of the
        rest whose usage is scaled so that everything adds up to `totals`.
        """
        if self.is_exact and len(self.usage) <= _MAX_REPRESENTATIVES:
            return self.usage
        heavy = self._find_heavy_keys(min(len(self.usage) // 30, _MAX_REPRESENTATIVES // 4))
        chosen = {key: self.usage[key] for key in sorted(heavy)}
        light = {key: self.usage[key] for key in self._draw_sample(_MAX_REPRESENTATIVES)[1] if key not in heavy}
        requests, size, keys, memory = (
            max(0, sum(totals[metric]) - _sum_metric(chosen, metric)) / (_sum_metric(light, metric) or 1)
            for metric in METRICS
        )
        for key, usage in light.items():
            chosen[key] = KeyUsage(
                0, usage.requests * requests, usage.bytes * size, usage.keys * keys, usage.memory * memory
            )
        return chosen


def _sum_metric(usages: dict[bytes, KeyUsage], metric: str) -> float:
    """Return the sum of `metric` over `usages`."""
    return float(sum(map(attrgetter(metric), usages.values())))
