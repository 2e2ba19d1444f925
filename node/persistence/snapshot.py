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
from hashslot.node.persistence.errors import UnsupportedValueError
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.rdb import KeyChunks, RdbWriter, encode_key
from hashslot.node.persistence.snapshot_cursors import BucketCursor, TableCursor, create_cursor
from hashslot.node.types.array import Array
from hashslot.node.types.hash import Hash
from hashslot.node.types.json import Json, count_values_up_to
from hashslot.node.types.list import List
from hashslot.node.types.set import Set
from hashslot.node.types.stream import Stream
from hashslot.node.types.string import STRING_TYPES
from hashslot.node.types.string_snapshot import LONG_STRING_BYTES
from hashslot.node.types.vector_set import VectorSet
from hashslot.node.types.zset import ZSet

EvictionInfoEncoder = Callable[[int, Any, bytes], bytes]

_LARGE_ELEMENTS = 4096
_LARGE_VECTORS = 16
_UNLIMITED = 1 << 62
_EMPTY_CHUNK_COST = 256
"""Pieces are empty while a value is prepared to be written; each takes about half a millisecond."""
_NATIVE_KEYS_PER_COST, _NATIVE_BYTES = 8, 1 << 16
"""So many keys the native engine writes in the time of one that Python writes; and bytes at a time."""
_COLLECTION_COST = 16
"""What a collection costs that is written in Python, in strings."""


def _is_large(value: Value) -> bool:
    """Whether to write `value` takes so long that, when it is about to change, rather what it holds is noted."""
    kind = type(value)
    if kind is Json:
        return count_values_up_to(value.root, _LARGE_ELEMENTS) > _LARGE_ELEMENTS
    if kind is bytes or kind is bytearray:
        return len(value) > LONG_STRING_BYTES
    if kind is VectorSet:
        return len(value) > _LARGE_VECTORS
    return kind in (Hash, List, Set, ZSet, Stream, Array) and len(value) >= _LARGE_ELEMENTS


class IncrementalSnapshot:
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
        eviction_info: EvictionInfoEncoder | None = None,
    ) -> None:
        self.finished = False
        self.keys_written = 0
        """Keys so far, and `total` in all, as far as was known when the walk began."""
        self.keys_total = sum(map(len, databases)) if keys else 0
        self._writer = RdbWriter(options)
        self._writer.write_header(aux)
        for code in functions:
            self._writer.write_function(code)
        self._options = options
        limits = options.limits
        self._native_options = (
            options.compress,
            options.version,
            limits.hash_max_listpack_entries,
            limits.hash_max_listpack_value,
        )
        self._free = free
        self._eviction_info = eviction_info
        self._selected = -1
        self._chunks: KeyChunks | None = None
        """The value that is being written in pieces: whatever else is to be written has to wait for its end."""
        self._chunked_key: tuple[BucketCursor | TableCursor, bytes] | None = None
        self._chunked_slot = -1
        """Where that key is, while native commands leave it to Python because it is not whole yet; else -1."""
        self._deferred_output: list[tuple[int, bytes]] = []
        self._unsupported_error: UnsupportedValueError | None = None
        self._detached_values: deque[tuple[int, bytes, KeyChunks]] = deque()
        """Big values that were about to change, as they were."""
        self._databases = list(databases) if keys else []
        self._cursors = [create_cursor(database) for database in self._databases]
        self._pending_cursors = [cursor for cursor in self._cursors if not cursor.done]
        self._cursor_by_database: dict[int, BucketCursor | TableCursor | None] = {
            database.index: cursor for database, cursor in zip(self._databases, self._cursors, strict=True)
        }
        for cursor in self._pending_cursors:
            if isinstance(cursor, TableCursor) and cursor.table_snapshot is not None:
                cursor.table_snapshot.enable_early_writes(self._native_options, eviction_info is not None)
        self._sizes = {database.index: (len(database), len(database.expires)) for database in self._databases}
        for database in self._databases:
            database.walkers.append(self)

    # What the keyspace tells --------------------------------------------------------------------------------------

    def before_change(self, database: Database, slot: int, key: bytes) -> None:
        """`Walker.before_change`."""
        cursor = self._cursor_by_database[database.index]
        if cursor is None or cursor.done:
            return
        if isinstance(cursor, BucketCursor) and cursor.lister is not None and slot == cursor.slot:
            cursor.lister.changes += 1
        keys = cursor.slots[slot]
        if self._chunked_key is not None and self._chunked_key == (cursor, key):
            if self._chunks is not None and self._chunks.detach():
                self._release_chunked_key()
            else:
                self._write_chunks(_UNLIMITED)
            return
        if not cursor.claim(slot, key):
            return
        value = keys.get(key)
        if value is None or self._unsupported_error is not None:
            return
        if not is_readable(value, self._options):
            self._unsupported_error = UnsupportedValueError(
                cursor.db_index, key
            )  # Whoever changes it has nothing to do with that.
            return
        note = self._encode_eviction_info(cursor, key)
        if _is_large(value):
            pieces = KeyChunks(key, value, cursor.expires.get(key), self._options)
            pieces.detach()
            self.keys_written += 1
            self._detached_values.append((cursor.db_index, note, pieces))
            return
        data = note + encode_key(key, value, cursor.expires.get(key), self._options)
        self.keys_written += 1
        if self._chunks is None:
            self._write_to_database(cursor.db_index, data)
        else:
            self._deferred_output.append((cursor.db_index, data))

    def before_flush(self, database: Database) -> None:
        """`Walker.before_flush`: the walk goes on over what the database was; what it becomes is not ours."""
        cursor = self._cursor_by_database[database.index]
        if cursor is not None and not cursor.done:
            cursor.detached = True
        self._cursor_by_database[database.index] = None

    def before_swap(self, one: Database, other: Database) -> None:
        """`Walker.before_swap`: each cursor follows the keys, which keep their database's number in the RDB."""
        live = self._cursor_by_database
        live[one.index], live[other.index] = live[other.index], live[one.index]

    # Walking ------------------------------------------------------------------------------------------------------

    def step(self, keys_max: int, bytes_max: int) -> bytes:
        """The next bytes of the RDB: about this many keys or bytes, and all that had to be written early."""
        if self._unsupported_error is not None:
            raise self._unsupported_error
        budget = keys_max
        writer = self._writer
        self._collect_native_early_writes()
        while budget > 0 and writer.pending < bytes_max and not self.finished:
            if self._chunks is not None:
                budget -= self._write_chunks(bytes_max)
            elif self._detached_values:
                number, note, self._chunks = self._detached_values.popleft()
                self._write_to_database(number, note)
            elif not self._pending_cursors:
                self.close()
                return writer.finish()
            elif (cursor := self._pending_cursors[0]).done:
                del self._pending_cursors[0]
            elif isinstance(cursor, TableCursor):
                budget -= self._write_native_batch(cursor, min(budget, 64), bytes_max)
            elif cursor.batch:
                budget -= self._write_batch(cursor, min(budget, 64), bytes_max)
            else:
                budget -= cursor.advance()
        return writer.take_output()

    def _collect_native_early_writes(self) -> None:
        """What native commands have changed since the last slice they have written before, as it was."""
        for cursor in self._pending_cursors:
            if (
                isinstance(cursor, TableCursor)
                and cursor.table_snapshot is not None
                and (early := cursor.table_snapshot.take_early_writes())
            ):
                data, keys = early
                self.keys_written += keys
                if self._chunks is None:
                    self._write_to_database(cursor.db_index, data)
                else:
                    self._deferred_output.append((cursor.db_index, data))

    def close(self) -> None:
        """End the walk: commands change keys freely again."""
        self.finished = True
        for database in self._databases:
            if self in database.walkers:
                database.walkers.remove(self)
        dropped = [held for cursor in self._cursors for held in cursor.release()]
        begun = [pieces for _, _, pieces in self._detached_values] + ([] if self._chunks is None else [self._chunks])
        dropped += [pieces.retained for pieces in begun if pieces.retained is not None]
        self._chunks = None
        self._detached_values.clear()
        del begun
        if dropped and self._free is not None:
            self._free(dropped)
        self._databases = []
        self._cursor_by_database = {}
        self._pending_cursors = self._cursors = []

    def _write_batch(self, cursor: BucketCursor, count: int, bytes_max: int) -> int:
        """Write keys of the current unit until something big turns up. Returns the cost."""
        keys = cursor.slots[cursor.slot]
        left = cursor.batch
        self._select_database(cursor.db_index)
        written = 0
        for key in list(islice(left, count)):
            if written >= count:
                break
            del left[key]
            value = keys[key]
            written += 1 if type(value) in STRING_TYPES else _COLLECTION_COST
            self.keys_written += 1
            if self._write_key(cursor, key, value, cursor.expires.get(key), bytes_max):
                break
        return written

    def _write_native_batch(self, cursor: TableCursor, count: int, bytes_max: int) -> int:
        """The same out of a native table, which writes what is usual by itself: much of that costs as a key here."""
        assert cursor.table_snapshot is not None
        self._select_database(cursor.db_index)
        data, written, rest = cursor.table_snapshot.encode_keys(
            self._native_options, count * _NATIVE_KEYS_PER_COST, _NATIVE_BYTES, self._eviction_info is not None
        )
        self.keys_written += written
        self._writer.write_raw(data)
        if rest is None:
            cursor.done = True
        elif rest is True:
            return written // _NATIVE_KEYS_PER_COST + 1
        elif rest:
            self.keys_written += 1
            self._write_key(cursor, *rest, bytes_max)
            return written // _NATIVE_KEYS_PER_COST + _COLLECTION_COST
        else:
            return written // _NATIVE_KEYS_PER_COST + 64  # it looked at many words
        return written // _NATIVE_KEYS_PER_COST + 1

    def _write_key(
        self, cursor: BucketCursor | TableCursor, key: bytes, value: Value, expire_ms: int | None, bytes_max: int
    ) -> bool:
        """Write a key, or begin to. Whether that is enough for this time."""
        if type(value) in STRING_TYPES and not _is_large(value):
            self._writer.write_raw(self._encode_eviction_info(cursor, key))
            self._writer.write_key(key, value, expire_ms)
        else:
            if not is_readable(value, self._options):
                raise UnsupportedValueError(cursor.db_index, key)
            self._writer.write_raw(self._encode_eviction_info(cursor, key))
            self._chunks = KeyChunks(key, value, expire_ms, self._options)
            self._chunked_key = (cursor, key)
            self._write_chunks(bytes_max)
            if self._chunks is not None and isinstance(cursor, TableCursor) and cursor.table_snapshot is not None:
                self._chunked_slot = cursor.table_snapshot.mark_pending(key)
        return self._chunks is not None or self._writer.pending >= bytes_max

    def _encode_eviction_info(self, cursor: BucketCursor | TableCursor, key: bytes) -> bytes:
        return b"" if self._eviction_info is None else self._eviction_info(cursor.db_index, cursor.data, key)

    def _write_chunks(self, bytes_max: int) -> int:
        """Go on with the value that is written in pieces, and at its end with what had to wait for it. The cost in keys."""
        assert self._chunks is not None
        for piece in self._chunks:
            if not piece and bytes_max < _UNLIMITED:
                return _EMPTY_CHUNK_COST
            self._writer.write_raw(piece)
            if self._writer.pending >= bytes_max:
                return 1
        ended, self._chunks = self._chunks.retained, None
        self._release_chunked_key()
        if ended is not None and self._free is not None:
            self._free([ended])  # Its key may have gone meanwhile.
        held, self._deferred_output = self._deferred_output, []
        for number, data in held:
            self._write_to_database(number, data)
        return 1

    def _release_chunked_key(self) -> None:
        """What is left of the value that is written in pieces depends on its key no more."""
        if self._chunked_key is not None and self._chunked_slot >= 0:
            cursor, key = self._chunked_key
            cursor.claim(self._chunked_slot, key)
        self._chunked_key, self._chunked_slot = None, -1

    def _write_to_database(self, number: int, data: bytes) -> None:
        self._select_database(number)
        self._writer.write_raw(data)

    def _select_database(self, number: int) -> None:
        if number == self._selected:
            return
        self._selected = number
        self._writer.write_select(number)
        if sizes := self._sizes.pop(number, None):
            self._writer.write_resize(*sizes)
