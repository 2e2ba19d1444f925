"""The interface between the RDB codec and the encoding of each value type."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import islice
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from hashslot.node.binary.primitives import RdbCursor
from hashslot.node.native.choice import prefer_native
from hashslot.node.persistence.options import SaveOptions

if TYPE_CHECKING:
    from hashslot.node.native.core import FieldTable, FieldTableSnapshot

_FieldTable: type[FieldTable] | None = prefer_native("FieldTable", None)
_FieldTableSnapshot: type[FieldTableSnapshot] | None = prefer_native("FieldTableSnapshot", None)

ValueLoader = Callable[[RdbCursor], object]
"""Reads one value whose tag has already been read.

Raises RdbError, EmptyValue or NeedMoreData; after NeedMoreData it is called again at the cursor's mark (see
`RdbCursor`). A loader that reads more than one string commits as it goes, so that a collection of any size is parsed
once, and not from its start for every chunk that arrives.
"""

ValueSaver = Callable[[Any, SaveOptions], tuple[bytes, bytes]]
"""Returns the one-byte type tag and the body of a value."""

ChunkedSaver = Callable[[Any, SaveOptions], Iterator[bytes]]
"""Yields the same bytes, tag first, in chunks of some tens of kilobytes.

The value must not change until the iterator is exhausted or, if it is a `ValueChunks`, until its `detach` has been
called.
"""


_CHUNK_BYTES = 32 * 1024


class ValueChunks:
    """An iterator over the encoded chunks of a value, which can continue after the value changes.

    Call `detach` just before the value changes. The remaining chunks then depend only on `retained`, of which this
    object may be the last owner.
    """

    __slots__ = ("_chunks", "detach", "retained")

    def __init__(self, chunks: Iterable[bytes], detach: Callable[[], None] = lambda: None, retained: object = None) -> None:
        """Wrap `chunks`, the RDB encoding of one value, in an iterator that can continue after the value changes.

        Just before such a change, the caller must call `detach`, which copies the part of the value that is not encoded
        yet. `retained` is internal data of the value, such as its hash table, that the iterator keeps using afterwards.
        """
        self._chunks = iter(chunks)
        self.detach = detach
        self.retained = retained

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        return next(self._chunks)


def transform_chunks(chunks: Iterator[bytes], transform: Callable[[Iterator[bytes]], Iterator[bytes]]) -> Iterator[bytes]:
    """Apply `transform` to the iterator `chunks` of a value's RDB encoding, and return the new iterator.

    If `chunks` is a `ValueChunks`, the result is one too, so that its `detach` can still be called before the value
    changes.
    """
    result = transform(chunks)
    return ValueChunks(result, chunks.detach, chunks.retained) if isinstance(chunks, ValueChunks) else result


def join_in_chunks(parts: Iterable[bytes]) -> Iterator[bytes]:
    """Yield `parts` joined into one chunk, or into several if they are long."""
    gathered, size = [], 0
    for part in parts:
        gathered.append(part)
        size += len(part)
        if size >= _CHUNK_BYTES:
            yield b"".join(gathered)
            gathered, size = [], 0
    yield b"".join(gathered)


def snapshot_native_table(table: object, pairs: bool) -> FieldTableSnapshot | None:
    """Return a point-in-time view of `table`, a hash or set of the native engine, that later changes do not affect.

    With `pairs`, the view gives fields with their values, otherwise only the fields. Return None if `table` is not
    native, or already has the maximum number of such views.
    """
    return (
        _FieldTableSnapshot.begin(table, pairs)
        if _FieldTableSnapshot and _FieldTable and isinstance(table, _FieldTable)
        else None
    )


class RemainingItems[T]:
    """The items of a container that have not been encoded yet. They are copied only if the container is about to change.

    The copy is a list: a list of a dict's keys takes a fifth of the memory of a dict copy (allocation dominates the
    time), and it shrinks as it is consumed. `copy_item` copies an item that is itself mutable.
    """

    __slots__ = ("_copy_item", "_detached_items", "_items")

    def __init__(self, items: Iterable[T], copy_item: Callable[[T], T] | None = None) -> None:
        """Prepare to hand out `items` in batches, without copying them until `detach` is called.

        `copy_item` is then applied to each remaining item; pass it if the items are mutable.
        """
        self._items = iter(items)
        self._copy_item = copy_item
        self._detached_items: list[T] | None = None
        """The remaining items in reverse order, once detached."""

    def take(self, count: int) -> list[T]:
        """Return the next `count` items or fewer, or [] when none are left. The source container is not changed."""
        detached = self._detached_items
        if detached is None:
            return list(islice(self._items, count))
        items = detached[-count:]
        items.reverse()
        del detached[-count:]
        return items

    def detach(self) -> None:
        """Copy the items that `take` has not returned yet, so that their container may change without affecting them."""
        if self._detached_items is None:
            items = list(self._items if self._copy_item is None else map(self._copy_item, self._items))
            items.reverse()
            self._detached_items = items


class RdbEncoding(Struct, frozen=True):
    """How one value type is stored: its loaders by RDB type tag, its Python classes, and its savers."""

    name: str
    loaders: Mapping[int, ValueLoader]
    classes: tuple[type, ...]
    save: ValueSaver
    save_chunked: ChunkedSaver
