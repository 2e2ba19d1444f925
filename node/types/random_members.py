"""Random members of big collections in O(1): what SPOP, SRANDMEMBER, HRANDFIELD and their kin draw from.

A dict keeps its entries in a row but lets nobody ask for the n-th. So the first draw from a big one lists its names,
and the listing is kept up to date from then on: names that come are appended, names that go are marked, and a listing
of which half is gone is dropped. A collection that nobody draws from pays one test for a change.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from hashslot.gossip.ids import RandomSource
from hashslot.node.types.field_tables import AnyFieldTable

_SAMPLING_INDEX_ABOVE = 128


class _SamplingIndex:
    """The names of a big collection: a list of them, and those in it that are gone from the collection.

    A place is drawn as a fraction of the list: half the time of `randrange`, and no less even for what fits in memory.
    """

    __slots__ = ("names", "removed")

    def __init__(self, names: Iterable[bytes]) -> None:
        self.names = list(names)
        self.removed: set[bytes] = set()

    def add(self, name: bytes) -> None:
        if name in self.removed:
            self.removed.discard(name)
        else:
            self.names.append(name)

    def sample(self, random: RandomSource) -> bytes:
        """Each name equally likely. At most half of the list is gone, so two draws do on average."""
        names, gone = self.names, self.removed
        while True:
            name = names[int(random.random() * len(names))]
            if name not in gone:
                return name

    def pop_random(self, random: RandomSource) -> bytes:
        """Like `draw`, and the name is in the urn no longer: its place goes to the last one."""
        names, gone = self.names, self.removed
        while True:
            at = int(random.random() * len(names))
            name = names[at]
            names[at] = names[-1]
            del names[-1]
            if not gone or name not in gone:
                return name
            gone.discard(name)


class RandomSampling:
    """What a collection of names inherits to be drawn from. It says when a name came or went while `is_drawn_from`.

    What holds the names is passed to each call, since collections change from one form to another. A table of the native
    engine is drawn from as it is.
    """

    __slots__ = ("_sampling_index",)

    def __init__(self) -> None:
        self._sampling_index: _SamplingIndex | None = None

    @property
    def has_sampling_index(self) -> bool:
        """Whether `added` and `removed` want to know of changes."""
        return self._sampling_index is not None

    def on_added(self, name: bytes) -> None:
        """This name is new."""
        if self._sampling_index is not None:
            self._sampling_index.add(name)

    def on_removed(self, name: bytes) -> None:
        """This name was there and is gone."""
        urn = self._sampling_index
        if urn is not None:
            urn.removed.add(name)
            if len(urn.removed) * 2 > len(urn.names):
                self._sampling_index = None

    def _ensure_sampling_index(self, entries: dict[bytes, Any]) -> _SamplingIndex:
        urn = self._sampling_index
        if urn is None:
            urn = self._sampling_index = _SamplingIndex(entries)
        return urn

    def _sample(self, entries: AnyFieldTable, count: int, random: RandomSource) -> list[bytes]:
        """`count` names drawn one by one, so that one may come again. O(1) each, but for the first of many."""
        if not isinstance(entries, dict):
            size = len(entries)
            return [entries.get_key_at(int(random.random() * size)) for _ in range(count)]
        if len(entries) <= _SAMPLING_INDEX_ABOVE:
            names = list(entries)
            size = len(names)
            randrange = random.randrange
            return [names[randrange(size)] for _ in range(count)]
        urn = self._ensure_sampling_index(entries)
        return [urn.sample(random) for _ in range(count)]

    def _sample_distinct(self, entries: AnyFieldTable, count: int, random: RandomSource) -> list[bytes]:
        """`count` different names in any order; all of them, in their order, when there are no more."""
        size = len(entries)
        if count >= size:
            return list(entries)
        if count * 3 < size and size > _SAMPLING_INDEX_ABOVE:
            drawn: dict[bytes, None] = {}
            while len(drawn) < count:
                drawn.update(dict.fromkeys(self._sample(entries, count - len(drawn), random)))
            return list(drawn)
        names = list(entries)
        shuffle_front(names, count, random)
        return names[:count]

    def _pop_random(self, entries: AnyFieldTable, random: RandomSource) -> bytes:
        """Remove one name from `entries`, each equally likely, and return it."""
        if not isinstance(entries, dict):
            name = entries.get_key_at(int(random.random() * len(entries)))
        elif len(entries) <= _SAMPLING_INDEX_ABOVE and self._sampling_index is None:
            names = list(entries)
            name = names[random.randrange(len(names))]
        else:
            name = (self._sampling_index or self._ensure_sampling_index(entries)).pop_random(random)
        del entries[name]
        return name


def shuffle_front(items: list[Any], count: int, random: RandomSource) -> None:
    """Make the first `count` items a random choice of all, in random order. `count` is at most their number."""
    size = len(items)
    fraction = random.random
    for at in range(count):
        other = at + int(fraction() * (size - at))
        items[at], items[other] = items[other], items[at]
