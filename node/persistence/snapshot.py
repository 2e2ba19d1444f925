"""A snapshot without fork: a walk over all keys in short slices, which sees each key as it was when the walk began.

A forked child would copy every page that holds a reference count, so the walk shares the loop with the commands
instead: before a command changes a key that the walk has not reached, that key is written out first (`Walker` in
`keyspace.py`), or of a big one it is noted what there is still to write (`KeyPieces.hold`). The result is an RDB of one
moment, with its keys in an order that depends on what happened meanwhile. Files and full syncs are written by it.

What has been reached, `cursors.py` knows. What is usual the native engine writes by itself (`native/rdb.h`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from typing import Any

from hashslot.node.engine.keyspace import Database, Value
from hashslot.node.persistence.encodings import is_readable
from hashslot.node.persistence.errors import Unreadable
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.rdb import KeyPieces, RdbWriter, encode_key
from hashslot.node.persistence.snapshot_cursors import Cursor, TableCursor, cursor_of
from hashslot.node.types.array import Array
from hashslot.node.types.hash import Hash
from hashslot.node.types.json import Json, count_up_to
from hashslot.node.types.list import List
from hashslot.node.types.set import Set
from hashslot.node.types.stream import Stream
from hashslot.node.types.string import STRING_TYPES
from hashslot.node.types.string_snapshot import LONG
from hashslot.node.types.vector_set import VectorSet
from hashslot.node.types.zset import ZSet

Note = Callable[[int, Any, bytes], bytes]

_BIG = 4096
_VECTORS_BIG = 16
_ALL = 1 << 62
_EMPTY_PIECE_COST = 256
"""Pieces are empty while a value is prepared to be written; each takes about half a millisecond."""
_NATIVE_PER_KEY, _NATIVE_BYTES = 8, 1 << 16
"""So many keys the native engine writes in the time of one that Python writes; and bytes at a time."""
_COLLECTION_COST = 16
"""What a collection costs that is written in Python, in strings."""


def _is_big(value: Value) -> bool:
    """Whether to write `value` takes so long that, when it is about to change, rather what it holds is noted."""
    kind = type(value)
    if kind is Json:
        return count_up_to(value.root, _BIG) > _BIG
    if kind is bytes or kind is bytearray:
        return len(value) > LONG
    if kind is VectorSet:
        return len(value) > _VECTORS_BIG
    return kind in (Hash, List, Set, ZSet, Stream, Array) and len(value) >= _BIG


class SnapshotWalk:
    """One walk over `databases`. Call `step` until `finished`; what it returns, put together, is the RDB.

    keys=False leaves the keys out. functions: libraries, which stand before them. free: takes dicts that a flush left to the
    walk, at its end, to free them piece by piece. note: gives what stands before a key, of the number of its database,
    what holds the keys, and its name. Errors of `step`: Unreadable for the first value of a module's type, when the options
    say that the reader has no modules; a value of a class that has no RDB encoding is a TypeError from the writer.
    """

    def __init__(
        self,
        databases: Sequence[Database],
        options: SaveOptions,
        aux: Iterable[tuple[bytes, bytes | int]] = (),
        *,
        keys: bool = True,
        functions: Iterable[bytes] = (),
        free: Callable[[list[Any]], None] | None = None,
        note: Note | None = None,
    ) -> None:
        self.finished = False
        self.written = 0
        """Keys so far, and `total` in all, as far as was known when the walk began."""
        self.total = sum(map(len, databases)) if keys else 0
        self._writer = RdbWriter(options)
        self._writer.header(aux)
        for code in functions:
            self._writer.function(code)
        self._options = options
        limits = options.limits
        self._form = options.compress, options.version, limits.hash_max_listpack_entries, limits.hash_max_listpack_value
        self._free = free
        self._note = note
        self._selected = -1
        self._pieces: KeyPieces | None = None
        """The value that is being written in pieces: whatever else is to be written has to wait for its end."""
        self._pieces_of: tuple[Cursor | TableCursor, bytes] | None = None
        self._pieces_slot = -1
        """Where that key is, while native commands leave it to Python because it is not whole yet; else -1."""
        self._held: list[tuple[int, bytes]] = []
        self._unreadable: Unreadable | None = None
        self._kept: deque[tuple[int, bytes, KeyPieces]] = deque()
        """Big values that were about to change, as they were."""
        self._databases = list(databases) if keys else []
        self._cursors = [cursor_of(database) for database in self._databases]
        self._order = [cursor for cursor in self._cursors if not cursor.done]
        self._live: dict[int, Cursor | TableCursor | None] = {
            database.index: cursor for database, cursor in zip(self._databases, self._cursors, strict=True)
        }
        for cursor in self._order:
            if isinstance(cursor, TableCursor) and cursor.walk is not None:
                cursor.walk.keep_early(self._form, note is not None)
        self._sizes = {database.index: (len(database), len(database.expires)) for database in self._databases}
        for database in self._databases:
            database.walkers.append(self)

    # What the keyspace tells --------------------------------------------------------------------------------------

    def before_change(self, database: Database, slot: int, key: bytes) -> None:
        """`Walker.before_change`."""
        cursor = self._live[database.index]
        if cursor is None or cursor.done:
            return
        if isinstance(cursor, Cursor) and cursor.listing is not None and slot == cursor.slot:
            cursor.listing.changes += 1
        keys = cursor.slots[slot]
        if self._pieces_of is not None and self._pieces_of == (cursor, key):
            if self._pieces is not None and self._pieces.hold():
                self._forget_place()
            else:
                self._write_pieces(_ALL)
            return
        if not cursor.claim(slot, key):
            return
        value = keys.get(key)
        if value is None or self._unreadable is not None:
            return
        if not is_readable(value, self._options):
            self._unreadable = Unreadable(cursor.number, key)  # Whoever changes it has nothing to do with that.
            return
        note = self._noted(cursor, key)
        if _is_big(value):
            pieces = KeyPieces(key, value, cursor.expires.get(key), self._options)
            pieces.hold()
            self.written += 1
            self._kept.append((cursor.number, note, pieces))
            return
        data = note + encode_key(key, value, cursor.expires.get(key), self._options)
        self.written += 1
        if self._pieces is None:
            self._emit(cursor.number, data)
        else:
            self._held.append((cursor.number, data))

    def before_flush(self, database: Database) -> None:
        """`Walker.before_flush`: the walk goes on over what the database was; what it becomes is not ours."""
        cursor = self._live[database.index]
        if cursor is not None and not cursor.done:
            cursor.detached = True
        self._live[database.index] = None

    def before_swap(self, one: Database, other: Database) -> None:
        """`Walker.before_swap`: each cursor follows the keys, which keep their database's number in the RDB."""
        live = self._live
        live[one.index], live[other.index] = live[other.index], live[one.index]

    # Walking ------------------------------------------------------------------------------------------------------

    def step(self, keys_max: int, bytes_max: int) -> bytes:
        """The next bytes of the RDB: about this many keys or bytes, and all that had to be written early."""
        if self._unreadable is not None:
            raise self._unreadable
        budget = keys_max
        writer = self._writer
        self._take_early()
        while budget > 0 and writer.pending < bytes_max and not self.finished:
            if self._pieces is not None:
                budget -= self._write_pieces(bytes_max)
            elif self._kept:
                number, note, self._pieces = self._kept.popleft()
                self._emit(number, note)
            elif not self._order:
                self.close()
                return writer.finish()
            elif (cursor := self._order[0]).done:
                del self._order[0]
            elif isinstance(cursor, TableCursor):
                budget -= self._write_entries(cursor, min(budget, 64), bytes_max)
            elif cursor.left:
                budget -= self._write_keys(cursor, min(budget, 64), bytes_max)
            else:
                budget -= cursor.advance()
        return writer.take()

    def _take_early(self) -> None:
        """What native commands have changed since the last slice they have written before, as it was."""
        for cursor in self._order:
            if isinstance(cursor, TableCursor) and cursor.walk is not None and (early := cursor.walk.take_early()):
                data, keys = early
                self.written += keys
                if self._pieces is None:
                    self._emit(cursor.number, data)
                else:
                    self._held.append((cursor.number, data))

    def close(self) -> None:
        """End the walk: commands change keys freely again."""
        self.finished = True
        for database in self._databases:
            if self in database.walkers:
                database.walkers.remove(self)
        dropped = [held for cursor in self._cursors for held in cursor.release()]
        begun = [pieces for _, _, pieces in self._kept] + ([] if self._pieces is None else [self._pieces])
        dropped += [pieces.held for pieces in begun if pieces.held is not None]
        self._pieces = None
        self._kept.clear()
        del begun
        if dropped and self._free is not None:
            self._free(dropped)
        self._databases = []
        self._live = {}
        self._order = self._cursors = []

    def _write_keys(self, cursor: Cursor, count: int, bytes_max: int) -> int:
        """Write keys of the current unit until something big turns up. Returns the cost."""
        keys = cursor.slots[cursor.slot]
        left = cursor.left
        self._select(cursor.number)
        written = 0
        for key in list(islice(left, count)):
            if written >= count:
                break
            del left[key]
            value = keys[key]
            written += 1 if type(value) in STRING_TYPES else _COLLECTION_COST
            self.written += 1
            if self._write_key(cursor, key, value, cursor.expires.get(key), bytes_max):
                break
        return written

    def _write_entries(self, cursor: TableCursor, count: int, bytes_max: int) -> int:
        """The same out of a native table, which writes what is usual by itself: much of that costs as a key here."""
        assert cursor.walk is not None
        self._select(cursor.number)
        data, written, rest = cursor.walk.write(self._form, count * _NATIVE_PER_KEY, _NATIVE_BYTES, self._note is not None)
        self.written += written
        self._writer.raw(data)
        if rest is None:
            cursor.done = True
        elif rest is True:
            return written // _NATIVE_PER_KEY + 1
        elif rest:
            self.written += 1
            self._write_key(cursor, *rest, bytes_max)
            return written // _NATIVE_PER_KEY + _COLLECTION_COST
        else:
            return written // _NATIVE_PER_KEY + 64  # it looked at many words
        return written // _NATIVE_PER_KEY + 1

    def _write_key(
        self, cursor: Cursor | TableCursor, key: bytes, value: Value, expire_ms: int | None, bytes_max: int
    ) -> bool:
        """Write a key, or begin to. Whether that is enough for this time."""
        if type(value) in STRING_TYPES and not _is_big(value):
            self._writer.raw(self._noted(cursor, key))
            self._writer.key(key, value, expire_ms)
        else:
            if not is_readable(value, self._options):
                raise Unreadable(cursor.number, key)
            self._writer.raw(self._noted(cursor, key))
            self._pieces = KeyPieces(key, value, expire_ms, self._options)
            self._pieces_of = (cursor, key)
            self._write_pieces(bytes_max)
            if self._pieces is not None and isinstance(cursor, TableCursor) and cursor.walk is not None:
                self._pieces_slot = cursor.walk.await_again(key)
        return self._pieces is not None or self._writer.pending >= bytes_max

    def _noted(self, cursor: Cursor | TableCursor, key: bytes) -> bytes:
        return b"" if self._note is None else self._note(cursor.number, cursor.data, key)

    def _write_pieces(self, bytes_max: int) -> int:
        """Go on with the value that is written in pieces, and at its end with what had to wait for it. The cost in keys."""
        assert self._pieces is not None
        for piece in self._pieces:
            if not piece and bytes_max < _ALL:
                return _EMPTY_PIECE_COST
            self._writer.raw(piece)
            if self._writer.pending >= bytes_max:
                return 1
        ended, self._pieces = self._pieces.held, None
        self._forget_place()
        if ended is not None and self._free is not None:
            self._free([ended])  # Its key may have gone meanwhile.
        held, self._held = self._held, []
        for number, data in held:
            self._emit(number, data)
        return 1

    def _forget_place(self) -> None:
        """What is left of the value that is written in pieces depends on its key no more."""
        if self._pieces_of is not None and self._pieces_slot >= 0:
            cursor, key = self._pieces_of
            cursor.claim(self._pieces_slot, key)
        self._pieces_of, self._pieces_slot = None, -1

    def _emit(self, number: int, data: bytes) -> None:
        self._select(number)
        self._writer.raw(data)

    def _select(self, number: int) -> None:
        if number == self._selected:
            return
        self._selected = number
        self._writer.select(number)
        if sizes := self._sizes.pop(number, None):
            self._writer.resize(*sizes)
