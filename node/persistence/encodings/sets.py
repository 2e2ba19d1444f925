"""Sets: written and read as an intset (RDB type 11), a listpack (20) or a table (2).

A set is written in the encoding that it has in memory, except that RDB version 10 (Redis 7.0) has no listpack sets and
gets a table.
"""

from array import array
from collections.abc import Callable, Iterator

from hashslot.node.binary import intset, listpack
from hashslot.node.binary.errors import EmptyValue, RdbError
from hashslot.node.binary.primitives import RdbCursor, encode_length, encode_string
from hashslot.node.persistence.encodings.base import (
    RdbEncoding,
    RemainingItems,
    ValueChunks,
    join_in_chunks,
    snapshot_native_table,
)
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.types.set import Set
from hashslot.node.types.tables.field_tables import create_table

TAG_SET = 2
TAG_SET_INTSET = 11
TAG_SET_LISTPACK = 20

_VERSION_WITH_LISTPACKS = 11
_CHUNK_MEMBERS = 512
_WIDTHS = {2: "h", 4: "i", 8: "q"}


class _PartialSet:
    """A partly loaded set: the total number of members, and those read so far."""

    __slots__ = ("count", "members")

    def __init__(self, count: int) -> None:
        """Create the empty state for loading a set of `count` members, which is kept while more RDB input is awaited."""
        self.count = count
        self.members = create_table(count)


def load_table(cursor: RdbCursor) -> Set:
    """Read a set of RDB type 2 from `cursor`: a count, then that many members."""
    partial = cursor.partial_value
    if not isinstance(partial, _PartialSet):
        partial = cursor.partial_value = _PartialSet(cursor.read_length())
        if partial.count == 0:
            raise EmptyValue("a set without members")
        cursor.commit()
    members = partial.members
    cursor.read_table_elements(TAG_SET, members, partial.count - len(members))
    read_string = cursor.read_string
    for _ in range(len(members), partial.count):
        member = read_string()
        if member in members:
            raise RdbError("a set has the same member twice")
        members[member] = None
        cursor.mark = cursor.pos
    return Set(members, table=True, loaded=True)


def load_intset(cursor: RdbCursor) -> Set:
    """Read a set of integers that is stored as an intset (RDB type 11) from `cursor`."""
    data = cursor.read_string()
    numbers = intset.decode(data)
    if not numbers:
        raise EmptyValue("a set without members")
    width = int.from_bytes(data[:4], "little")
    return Set(array(_WIDTHS[width], numbers), loaded=True)


def load_listpack(cursor: RdbCursor) -> Set:
    """Read a set that is stored as a listpack (RDB type 20) from `cursor`."""
    items = listpack.decode(cursor.read_string())
    if not items:
        raise EmptyValue("a set without members")
    members = dict.fromkeys(items)
    if len(members) != len(items):
        raise RdbError("a set has the same member twice")
    return Set.from_listpack(items, loaded=True)


def _encode_compact(value: Set, options: SaveOptions) -> tuple[bytes, bytes] | None:
    """Encode the set `value` as an intset or a listpack, and return (RDB type byte, encoded value).

    Return None if the set is stored as a hash table, or needs a listpack and the RDB version in `options` has none for
    sets.
    """
    store = value.store
    if isinstance(store, array):
        return b"\x0b", encode_string(intset.encode(store, store.itemsize), options.compress)
    if value.table or options.version < _VERSION_WITH_LISTPACKS:
        return None
    return b"\x14", encode_string(listpack.encode(value.members()), options.compress)


def save(value: Set, options: SaveOptions) -> tuple[bytes, bytes]:
    """Encode the set `value` for an RDB file or DUMP, and return (type byte, encoded value)."""
    compact = _encode_compact(value, options)
    if compact is not None:
        return compact
    members = value.members()
    compress = options.compress
    return b"\x02", encode_length(len(members)) + b"".join([encode_string(member, compress) for member in members])


def _encode_table_chunks(take: Callable[[int], list[bytes]], count: int, compress: bool) -> Iterator[bytes]:
    """Yield the RDB encoding (type 2) of a set in chunks: the type byte and `count`, then the members.

    `take(n)` must return up to `n` more members, or [] when none are left.
    """
    yield b"\x02" + encode_length(count)
    while members := take(_CHUNK_MEMBERS):
        yield from join_in_chunks(encode_string(member, compress) for member in members)


def save_chunked(value: Set, options: SaveOptions) -> ValueChunks:
    """Return an iterator over the RDB encoding of the set `value` in chunks, type byte first."""
    compact = _encode_compact(value, options)
    if compact is not None:
        return ValueChunks([b"".join(compact)])
    members = value.as_mapping()
    table_snapshot = snapshot_native_table(members, False)
    if table_snapshot is not None:
        return ValueChunks(_encode_table_chunks(table_snapshot.take, len(members), options.compress), retained=members)
    remaining = RemainingItems(members)
    return ValueChunks(_encode_table_chunks(remaining.take, len(members), options.compress), remaining.detach)


ENCODING = RdbEncoding(
    name="set",
    loaders={TAG_SET: load_table, TAG_SET_INTSET: load_intset, TAG_SET_LISTPACK: load_listpack},
    classes=(Set,),
    save=save,
    save_chunked=save_chunked,
)
