"""Random sampling from collections. As in SRANDMEMBER, a negative count allows repeats, and a positive one does not.

A dict cannot be indexed by position. So the first sample from a large dict copies its keys to a list, which is then
kept up to date: new keys are appended, removed keys are marked, and the list is dropped once half of it is marked. A
collection that is never sampled pays only one check per change.
"""

from array import array
from collections.abc import Iterable
from typing import Any

from hashslot.gossip.ids import RandomSource
from hashslot.node.kernels.buffers import MAP, PAIRS, ElementBuffer, create_buffer
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.types.tables.field_tables import AnyFieldTable

_SAMPLING_INDEX_ABOVE = 128


def draw_index(size: int, random: RandomSource) -> int:
    """Return a uniformly random index below `size`.

    Scaling a fraction is much faster than `randrange`, and is just as uniform for anything that fits in memory.
    """
    fraction: float = random.random()
    return int(fraction * size)


class IndexDrawer:
    """Draws random indexes below `size` for a sample of `count`.

    A small sample of distinct indexes draws again after a repeat. A large one shuffles all indexes, step by step.
    """

    __slots__ = ("_drawn", "_random", "_shifts", "_size", "_step")

    def __init__(self, size: int, count: int, random: RandomSource) -> None:
        self._size, self._random, self._step = size, random, 0
        self._drawn: set[int] | None = None
        self._shifts: array[int] | None = None
        """For each position of the shuffle, its index minus the position."""
        if count > 1 and count > size // 4:
            self._shifts = array("q", bytes(8 * size))
        elif count > 1:
            self._drawn = set()

    def draw(self) -> int:
        """Return the next index."""
        if self._shifts is not None:
            return self._shuffle_next(self._shifts)
        index = draw_index(self._size, self._random)
        if self._drawn is not None:
            while index in self._drawn:
                index = draw_index(self._size, self._random)
            self._drawn.add(index)
        return index

    def _shuffle_next(self, shifts: array[int]) -> int:
        """Take one step of a Fisher-Yates shuffle, and return the index that it has chosen."""
        step: Int64 = self._step
        position: Int64 = step + draw_index(self._size - step, self._random)
        chosen_shift: Int64 = shifts[position]
        first_shift: Int64 = shifts[step]
        shifts[position] = step + first_shift - position
        self._step += 1
        return position + chosen_shift


def is_small_sample(count: int, size: int) -> bool:
    """Return whether finding each of `count` elements is faster than reading all `size` elements of their collection."""
    return abs(count) < size // 8 or abs(count) == 1


def sample_elements(source: ElementBuffer, count: int, random: RandomSource) -> ElementBuffer:
    """Return `count` random elements or pairs of `source`, or `source` itself if it has no more than a positive `count`."""
    width: Int64 = 2 if source.layout in (MAP, PAIRS) else 1
    if count >= len(source) // width:
        return source
    sample = create_buffer(source.layout)
    indexes = IndexDrawer(len(source) // width, count, random)
    index: Int64
    for _ in range(abs(count)):
        first: Int64 = width * indexes.draw()
        for index in range(first, first + width):
            sample.copy_from(source, index, source.get_score(index))
    return sample


class _SamplingIndex:
    """The keys of a large collection as a list, plus the set of those that have since been removed."""

    __slots__ = ("names", "removed")

    def __init__(self, names: Iterable[bytes]) -> None:
        """Copy a collection's keys (`names`) to a list, so that a random one can be picked in O(1)."""
        self.names = list(names)
        self.removed: set[bytes] = set()

    def add(self, name: bytes) -> None:
        """Add the key `name` to those that can be picked at random.

        A removed key stays in the index's list and is only marked, so adding it again just clears the mark.
        """
        if name in self.removed:
            self.removed.discard(name)
        else:
            self.names.append(name)

    def sample(self, random: RandomSource) -> bytes:
        """Return a uniformly random key, leaving it in the index.

        Keys that are marked as removed are skipped. They are at most half of the list, so this takes at most two tries
        on average.
        """
        names, removed = self.names, self.removed
        while True:
            name = names[draw_index(len(names), random)]
            if name not in removed:
                return name

    def pop_random(self, random: RandomSource) -> bytes:
        """Remove a uniformly random key from the index and return it."""
        names, removed = self.names, self.removed
        while True:
            position = draw_index(len(names), random)
            name = names[position]
            names[position] = names[-1]
            del names[-1]
            if not removed or name not in removed:
                return name
            removed.discard(name)


class RandomSampling:
    """A base class that adds random sampling to a collection of keys.

    While `_sampling_index` is not None, the subclass must call `on_added` and `on_removed`. The table of keys is passed
    to each call, because collections change their representation. A native table can be indexed by position and needs
    no sampling index.
    """

    __slots__ = ("_sampling_index",)

    def __init__(self) -> None:
        """Initialize the mixin that picks a collection's random members. Its list of candidates is built on first use."""
        self._sampling_index: _SamplingIndex | None = None

    def on_added(self, name: bytes) -> None:
        """Add the collection's new key `name` to the list that random keys are picked from, if that list has been built."""
        if self._sampling_index is not None:
            self._sampling_index.add(name)

    def on_removed(self, name: bytes) -> None:
        """Exclude `name`, a key that was removed from the collection, from future random picks.

        The key is only marked in the list of candidates, if there is one. That list is discarded once more than half of
        it is marked.
        """
        index = self._sampling_index
        if index is not None:
            index.removed.add(name)
            if len(index.removed) * 2 > len(index.names):
                self._sampling_index = None

    def _ensure_sampling_index(self, entries: dict[bytes, Any]) -> _SamplingIndex:
        """Return the list of keys that random picks use (`_SamplingIndex`), building it from `entries` if there is none."""
        index = self._sampling_index
        if index is None:
            index = self._sampling_index = _SamplingIndex(entries)
        return index

    def _sample(self, entries: AnyFieldTable, count: int, random: RandomSource) -> list[bytes]:
        """Return a small sample of `count` keys of `entries`. On a large table, each takes O(1) after the first call."""
        indexes = IndexDrawer(len(entries), count, random)
        if not isinstance(entries, dict):
            return [entries.get_key_at(indexes.draw()) for _ in range(abs(count))]
        if len(entries) <= _SAMPLING_INDEX_ABOVE:
            names = list(entries)
            return [names[indexes.draw()] for _ in range(abs(count))]
        index = self._ensure_sampling_index(entries)
        if count < 0:
            return [index.sample(random) for _ in range(-count)]
        sampled: dict[bytes, None] = {}
        while len(sampled) < count:
            sampled[index.sample(random)] = None
        return list(sampled)

    def _pop_random(self, entries: AnyFieldTable, random: RandomSource) -> bytes:
        """Remove a uniformly random key from `entries` and return it."""
        if not isinstance(entries, dict):
            name = entries.get_key_at(draw_index(len(entries), random))
        elif len(entries) <= _SAMPLING_INDEX_ABOVE and self._sampling_index is None:
            names = list(entries)
            name = names[draw_index(len(names), random)]
        else:
            name = (self._sampling_index or self._ensure_sampling_index(entries)).pop_random(random)
        del entries[name]
        return name
