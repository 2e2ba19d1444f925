"""Top-k sketches, using HeavyKeeper.

See Gong et al., "HeavyKeeper: An Accurate Algorithm for Finding Top-k Elephant Flows", 2018. Each bucket holds a
fingerprint and a count. An item that collides with another fingerprint decrements the count with probability
decay^count, and takes over the bucket when it reaches zero, so frequent items stay and rare ones are displaced. The k
items with the highest counts are stored by name. The random generator's state is part of the value, so a replica makes
the same choices.

Buckets and fingerprints match RedisBloom, so servers with that module can read these sketches. So does the layout of
the heap of top items, which decides among items of equal count. A `legacy` sketch was created by a hashslot version that
used a different hash function and did not store that layout, so its ties are decided by name.
"""

import math
from array import array
from collections.abc import Iterable
from operator import itemgetter

from hashslot.node.native.boundary import shared_constant
from hashslot.node.native.choice import prefer_native
from hashslot.node.types.probabilistic.murmur import compute_legacy_hashes, murmur32

DEFAULT_WIDTH = 8
DEFAULT_DEPTH = 7
DEFAULT_DECAY = 0.9
INCREMENT_MAX = 100_000
K_MAX = 1 << 24
CELLS_MAX = 1 << 25
COUNT_MAX = (1 << 32) - 1

_MASK = (1 << 64) - 1
INITIAL_RNG_STATE = 0x9E3779B97F4A7C15
_FINGERPRINT_SEED = shared_constant("TOP_K_FINGERPRINT_SEED", 1919)
_CHANCE_MIN = 1e-15
"""A decay with a lower probability than this is never applied."""


class TopKTooLarge(Exception):
    """A sketch of these dimensions would have too many buckets."""


class TopK:
    """A HeavyKeeper sketch and its current top `k` items.

    Raises: TopKTooLarge if `k` or `width * depth` exceeds its limit.
    """

    __slots__ = ("counts", "decay", "depth", "fingerprints", "heap", "k", "legacy", "positions", "rng_state", "top", "width")

    def __init__(self, k: int, width: int, depth: int, decay: float) -> None:
        """Create an empty sketch that tracks the `k` most frequent items with `depth` rows of `width` counters
        (TOPK.RESERVE).

        When an item hashes to another item's counter, it decrements that counter with the probability `decay` **
        (counter value).

        Raises: TopKTooLarge if `k` or `width * depth` exceeds its limit.
        """
        if k > K_MAX or width * depth > CELLS_MAX:
            raise TopKTooLarge
        self.k = k
        self.width = width
        self.depth = depth
        self.decay = decay
        self.fingerprints = array("I", bytes(width * depth * 4))
        self.counts = array("I", bytes(width * depth * 4))
        """The buckets, row by row: their fingerprints and their counts. A count of 0 is an empty bucket."""
        self.top: dict[bytes, int] = {}
        self.heap: dict[int, bytes] = {}
        """The items of `top` by their position in a binary min-heap of size `k`. A vacant position has the count 0."""
        self.positions: dict[bytes, int] = {}
        self.rng_state = INITIAL_RNG_STATE
        self.legacy = False

    def set_top(self, top: dict[bytes, int]) -> None:
        """Replace the most frequent items with `top`, a mapping from item to count that has no heap positions."""
        ascending = sorted(top, key=lambda item: (top[item], item))  # After the vacant positions, this is a valid min-heap.
        self.set_heap((position, item, top[item]) for position, item in enumerate(ascending, self.k - len(top)))

    def set_heap(self, entries: Iterable[tuple[int, bytes, int]]) -> None:
        """Replace the most frequent items with `entries` of (heap position, item, count), as when loading a dump."""
        self.top, self.heap, self.positions = {}, {}, {}
        for position, item, count in entries:
            self.add_heap_entry(position, item, count)

    def add_heap_entry(self, position: int, item: bytes, count: int) -> None:
        """Make `item` a top item, at the free `position` of the heap."""
        self.top[item] = count
        self._place(item, position)

    def _next_random(self) -> float:
        """Return the next pseudo-random number in (0, 1], using xorshift64* (Vigna, 2016)."""
        state = self.rng_state
        state ^= state >> 12
        state = (state ^ state << 25) & _MASK
        state ^= state >> 27
        self.rng_state = state
        return ((state * 0x2545F4914F6CDD1D & _MASK) >> 11) * 2.0**-53 + 2.0**-53

    @staticmethod
    def compute_fingerprint(item: bytes) -> int:
        """Return the 32-bit hash of `item` that a counter stores to identify the item that it counts, as in RedisBloom.

        Sketches saved by early hashslot versions (`legacy`) use a different hash.
        """
        return murmur32(item, _FINGERPRINT_SEED)

    def _find_buckets(self, item: bytes) -> tuple[int, list[int]]:
        """Return the fingerprint of `item` and the index of its bucket in each row."""
        width = self.width
        if not self.legacy:
            buckets = [row * width + murmur32(item, row) % width for row in range(self.depth)]
            return self.compute_fingerprint(item), buckets
        start, step = compute_legacy_hashes(item)
        return start >> 32, [row * width + (start + row * step) % width for row in range(self.depth)]

    def add(self, item: bytes, count: int = 1) -> bytes | None:
        """Increase the count of `item` by `count`, which may be 0.

        Return the item that it displaced from the top k, or None.
        """
        highest = (TopK._add_to_buckets if self.legacy else _add_to_buckets)(self, item, count)
        return self._update_top(item, highest) if count and highest else None

    def _add_to_buckets(self, item: bytes, count: int) -> int:
        """Add `count` occurrences of `item`, or none, to its buckets. Return the highest count among those that it owns."""
        fingerprint, buckets = self._find_buckets(item)
        fingerprints, counts = self.fingerprints, self.counts
        highest = 0
        for bucket in buckets:
            if counts[bucket] and fingerprints[bucket] != fingerprint:
                new_count = self._decay_bucket(bucket, count) if count else 0
            else:
                new_count = counts[bucket] + count
            if new_count:
                fingerprints[bucket] = fingerprint
                counts[bucket] = min(new_count, COUNT_MAX)
                highest = max(highest, counts[bucket])
        return highest

    def _decay_bucket(self, bucket: int, count: int) -> int:
        """Let `count` occurrences of a new item wear down the counter at index `bucket`, which belongs to another item.

        Each occurrence decrements the counter with the probability `decay` ** (counter value). For speed, the number of
        occurrences until the next decrement is drawn at once from the geometric distribution.

        Returns: 0 if the old item keeps the counter. If it is worn down to zero, the count with which the new item
            takes over.
        """
        current = self.counts[bucket]
        while current:
            chance = self.decay**current
            if chance < _CHANCE_MIN:
                break
            collisions = 1 if chance == 1 else 1 + int(math.log(self._next_random()) / math.log1p(-chance))
            if collisions > count:
                break
            count -= collisions
            current -= 1
            if not current:
                return count + 1
        self.counts[bucket] = current
        return 0

    def _update_top(self, item: bytes, count: int) -> bytes | None:
        """Enter `item` with its estimated `count` in the list of the k most frequent items, or raise its count there.

        If the list is full, a new item displaces the least frequent one, unless `count` is lower than that one's.
        Return the displaced item, or None.
        """
        if self.legacy:
            count = max(count, self.top.get(item, 0))
        if count < self._get_rank(0)[0]:
            return None
        position = self.positions.get(item)
        expelled = self.heap.get(0) if position is None else None
        if expelled is not None:
            del self.top[expelled], self.positions[expelled]
        self.top[item] = count
        self._place(item, position or 0)
        self._sink(item)
        return expelled

    def _get_rank(self, position: int) -> tuple[int, bytes]:
        """Return the value by which the heap orders the entry at `position`."""
        item = self.heap.get(position)
        return (0, b"") if item is None else (self.top[item], item if self.legacy else b"")

    def _place(self, item: bytes | None, position: int) -> None:
        """Put `item` at `position` of the heap. None makes the position vacant."""
        if item is None:
            del self.heap[position]
        else:
            self.heap[position], self.positions[item] = item, position

    def _sink(self, item: bytes) -> None:
        """Sift `item` down the min-heap of top items, by swapping it with children that have lower counts.

        Only the first swap may also be with a child that has an equal count.
        """
        start = position = self.positions[item]
        rank = self._get_rank(position)
        while (child := 2 * position + 1) < self.k:
            child_rank = self._get_rank(child)
            if child + 1 < self.k and (sibling_rank := self._get_rank(child + 1)) < child_rank:
                child, child_rank = child + 1, sibling_rank
            if child_rank > rank or (child_rank == rank and position != start):
                break
            self._place(self.heap.get(child), position)
            self._place(item, child)
            position = child

    def query(self, item: bytes) -> int:
        """Return the estimated count of `item`."""
        return (TopK._add_to_buckets if self.legacy else _add_to_buckets)(self, item, 0)

    def ranking(self) -> list[tuple[bytes, int]]:
        """Return the top items and their counts, most frequent first."""
        items = sorted(self.top) if self.legacy else sorted(self.top, key=self.positions.__getitem__)
        return sorted(zip(items, map(self.top.__getitem__, items), strict=True), key=itemgetter(1), reverse=True)

    def copy(self) -> TopK:
        """Return an independent copy."""
        clone = TopK.__new__(TopK)
        clone.k, clone.width, clone.depth, clone.decay, clone.rng_state = (
            self.k,
            self.width,
            self.depth,
            self.decay,
            self.rng_state,
        )
        clone.fingerprints, clone.counts = self.fingerprints[:], self.counts[:]
        clone.top, clone.heap, clone.positions = dict(self.top), dict(self.heap), dict(self.positions)
        clone.legacy = self.legacy
        return clone


# The kernel. Its native form does not support a legacy sketch.
_add_to_buckets = prefer_native("add_to_top_k", TopK._add_to_buckets)
