"""What a type tells the RDB codec about itself."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import islice
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from msgspec import Struct

from hashslot.node.engine.choice import NATIVE
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.primitives import RdbCursor

if NATIVE or TYPE_CHECKING:
    from hashslot.node.engine.native.core import FieldTable, FieldTableSnapshot

ValueLoader = Callable[[RdbCursor], object]
"""Reads one value, the tag already read. Raises RdbError, EmptyValue or NeedMore; after NeedMore it is called again at
the cursor's mark (see Cursor). A loader that may read more than one string commits as it goes, so that a collection of
any size is read once and not from its start for every chunk that arrives."""

ValueSaver = Callable[[Any, SaveOptions], tuple[bytes, bytes]]
"""The tag, as one byte, and the value's bytes."""

ChunkedSaver = Callable[[Any, SaveOptions], Iterator[bytes]]
"""The same bytes, tag first, in pieces of some tens of kilobytes. The value must not change until it is exhausted; if what
is returned is `Pieces`, until its `hold` was called."""

T = TypeVar("T")


class ValueChunks:
    """Pieces of a value's bytes. hold: the value is about to change; from here on the pieces are made without it, but for
    `held`, which nobody else may have at their end."""

    __slots__ = ("_chunks", "detach", "retained")

    def __init__(self, pieces: Iterable[bytes], detach: Callable[[], None] = lambda: None, retained: object = None) -> None:
        self._chunks = iter(pieces)
        self.detach = detach
        self.retained = retained

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        return next(self._chunks)


def snapshot_native_table(table: object, pairs: bool) -> FieldTableSnapshot | None:
    """Goes through a table of the native engine as it is now, whatever changes meanwhile. None for another one, or where
    many do so already. pairs: whether its values are of interest."""
    return FieldTableSnapshot.begin(table, pairs) if NATIVE and isinstance(table, FieldTable) else None


class RemainingItems(Generic[T]):
    """What is left of a container while it is gone through. Nothing is copied unless it changes meanwhile.

    A list of a dict's names takes a fifth of the memory of a copy of the dict, which is what the time goes into, and gets
    shorter as it is gone through. copied: how to copy an item that may change itself.
    """

    __slots__ = ("_copy_item", "_detached_items", "_items")

    def __init__(self, items: Iterable[T], copied: Callable[[T], T] | None = None) -> None:
        self._items = iter(items)
        self._copy_item = copied
        self._detached_items: list[T] | None = None
        """What is left, backwards, once it is held."""

    def take(self, count: int) -> list[T]:
        """The next items; [] when there are no more."""
        held = self._detached_items
        if held is None:
            return list(islice(self._items, count))
        some = held[-count:]
        some.reverse()
        del held[-count:]
        return some

    def detach(self) -> None:
        """The container is about to change: keep what is left of it."""
        if self._detached_items is None:
            held = list(self._items if self._copy_item is None else map(self._copy_item, self._items))
            held.reverse()
            self._detached_items = held


class RdbEncoding(Struct, frozen=True):
    """One type of value: the RDB type tags that load as it, the Python classes it is in memory, and how they are saved."""

    name: str
    loaders: Mapping[int, ValueLoader]
    classes: tuple[type, ...]
    save: ValueSaver
    save_chunked: ChunkedSaver | None = None
    """For types whose values may be large; None: `save` is good enough."""
