"""Find time series by their labels.

The index holds every labelled series of the process weakly, whether or not it is stored at a key. A query keeps those that
its database holds under their own names. So nothing that removes or moves keys, such as expiry, SWAPDB, a full sync or a
slot migration, has to update the index, and none of them leaves the fast path for it.
"""

from collections.abc import Iterable
from typing import Any
from weakref import ref

type Label = tuple[bytes, bytes]
"""A name and its value."""


class _Entry(ref[Any]):
    """A weak reference to a series, which equals any other to the same series. It keeps the labels for its removal."""

    __slots__ = ("labels",)
    labels: tuple[Label, ...]


class LabelIndex:
    """The series that have each label."""

    def __init__(self) -> None:
        """Create an empty index that maps each label (a name and a value) to the time series that have it."""
        self._entries: dict[Label, set[ref[Any]]] = {}
        self._on_freed = self._remove_freed

    def replace(self, series: object, old: Iterable[Label], new: tuple[Label, ...]) -> None:
        """Index `series` by the labels `new` instead of `old`, until the series is garbage collected."""
        self._remove(ref(series), old)
        entry = _Entry(series, self._on_freed)
        entry.labels = new
        for label in new:
            self._entries.setdefault(label, set()).add(entry)

    def _remove_freed(self, entry: _Entry) -> None:
        """Remove the `entry` of a series that is being freed."""
        self._remove(entry, entry.labels)

    def _remove(self, entry: ref[Any], labels: Iterable[Label]) -> None:
        """Remove `entry`, a weak reference to a time series, from the index under each of `labels`."""
        for label in labels:
            if (entries := self._entries.get(label)) is not None:
                entries.discard(entry)
                if not entries:
                    del self._entries[label]

    def count(self, name: bytes, values: Iterable[bytes]) -> int:
        """Return the number of series whose label `name` has one of `values`."""
        return sum([len(self._entries.get((name, value), ())) for value in values])

    def find(self, name: bytes, values: Iterable[bytes]) -> list[ref[Any]]:
        """Return weak references to the series whose label `name` has one of `values`."""
        found: list[ref[Any]] = []
        for value in values:
            found += self._entries.get((name, value), ())
        return found


LABEL_INDEX = LabelIndex()
