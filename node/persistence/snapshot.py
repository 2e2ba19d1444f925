"""A point-in-time snapshot without fork: iterates over all keys in short slices, and writes each as it was at the start.

A forked child would copy every page that holds a reference count, so the snapshot shares the event loop with commands
instead. Before a command changes a key that the snapshot has not reached, the key is written early (`before_change`);
for a large value, only what remains to be written is captured (`KeyChunks.detach`). The result is a consistent RDB
whose key order depends on the concurrent writes. RDB files, AOF bases and full syncs all use it.

`snapshot_cursors.py` tracks which keys have been reached. The native engine encodes common values itself.
"""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from typing import Any

from hashslot.node.binary.errors import UnsupportedValueError
from hashslot.node.keyspace.database import Database, Value
from hashslot.node.persistence.encodings import is_readable
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.rdb import KeyChunks, RdbWriter, encode_key
from hashslot.node.persistence.snapshot_cursors import BucketCursor, TableCursor, create_cursor
from hashslot.node.types import is_large
from hashslot.node.types.string import STRING_TYPES

EvictionInfoEncoder = Callable[[int, Any, bytes], bytes]

_UNLIMITED = 1 << 62
_EMPTY_CHUNK_COST = 256
"""The cost of an empty chunk, which stands for about half a millisecond of preparing a value."""
_NATIVE_KEYS_PER_COST, _NATIVE_BYTES = 8, 1 << 16
"""Keys that the native engine writes in the time that Python needs for one, and the bytes that it writes per call."""
_COLLECTION_COST = 16
"""The cost of a collection that is encoded in Python, measured in strings."""


class IncrementalSnapshot:
    """One snapshot of `databases`. Call `step` until `finished`; its results, concatenated, are the RDB.

    Args:
        keys: If False, only the header and the functions are written.
        functions: The sources of the function libraries, which precede the keys.
        free: Receives data that only the snapshot still held (after a flush, say), to free it incrementally.
        eviction_info: Returns the LRU or LFU prefix of a key, given the database index, the keyspace and the key.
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
        """Start a point-in-time snapshot of `databases` in RDB format, without forking; `step` produces its bytes.

        From now on, a key's old value is written out just before the key changes. `aux` are the header's fields and
        `functions` the sources of the function libraries; with `keys=False`, only those two are written. `free` is
        called with data that the keyspace has dropped and the snapshot no longer needs, to free it incrementally.
        `eviction_info` encodes a key's LRU or LFU data.
        """
        self.finished = False
        self.keys_written = 0
        """The keys written so far. `keys_total` is the number of keys when the snapshot began."""
        self.keys_total = sum(map(len, databases)) if keys else 0
        self._writer = RdbWriter(options)
        self._writer.write_header(aux)
        for source in functions:
            self._writer.write_function(source)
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
        """The value being written in chunks. All other output must wait until it is complete."""
        self._chunked_key: tuple[BucketCursor | TableCursor, bytes] | None = None
        self._chunked_slot = -1
        """The slot of that key while native commands must leave it to Python, otherwise -1."""
        self._deferred_output: list[tuple[int, bytes]] = []
        self._unsupported_error: UnsupportedValueError | None = None
        self._detached_values: deque[tuple[int, bytes, KeyChunks]] = deque()
        """Large values that were detached before a change, and have yet to be written."""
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

    # Keyspace callbacks -----------------------------------------------------------------------------------------------

    def before_change(self, database: Database, slot: int, key: bytes) -> None:
        """Add the current value of `key` to the snapshot now, because a command is about to change or delete the key.

        Does nothing if the snapshot has already written the key.
        """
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
            # Raised by `step`: the writing client is not at fault.
            self._unsupported_error = UnsupportedValueError(cursor.db_index, key)
            return
        eviction_info = self._encode_eviction_info(cursor, key)
        if is_large(value) and (chunks := KeyChunks(key, value, cursor.expires.get(key), self._options)).detach():
            self.keys_written += 1
            self._detached_values.append((cursor.db_index, eviction_info, chunks))
            return
        data = eviction_info + encode_key(key, value, cursor.expires.get(key), self._options)
        self.keys_written += 1
        if self._chunks is None:
            self._write_to_database(cursor.db_index, data)
        else:
            self._deferred_output.append((cursor.db_index, data))

    def before_flush(self, database: Database) -> None:
        """Detach the snapshot from `database`, which is about to be flushed.

        The snapshot goes on to write the old keys, and ignores later changes to the database.
        """
        cursor = self._cursor_by_database[database.index]
        if cursor is not None and not cursor.done:
            cursor.detached = True
        self._cursor_by_database[database.index] = None

    def before_swap(self, first: Database, other: Database) -> None:
        """Keep the snapshot consistent across a SWAPDB of `first` and `other`. Call this before the swap.

        The snapshot's record of which keys it has written moves with the keys. They keep their original database number
        in the RDB.
        """
        cursors = self._cursor_by_database
        cursors[first.index], cursors[other.index] = cursors[other.index], cursors[first.index]

    # Producing output -------------------------------------------------------------------------------------------------

    def step(self, keys_max: int, bytes_max: int) -> bytes:
        """Encode about `keys_max` more keys or `bytes_max` more bytes, and return the next bytes of the RDB.

        The result also has the old values of keys that commands have changed since the previous call. `finished` is set
        when the RDB is complete.

        Raises: UnsupportedValueError for a value that the receiving server cannot load; TypeError for one without an
            RDB encoding.
        """
        if self._unsupported_error is not None:
            raise self._unsupported_error
        budget = keys_max
        writer = self._writer
        self._collect_native_early_writes()
        while budget > 0 and writer.pending < bytes_max and not self.finished:
            if self._chunks is not None:
                budget -= self._write_chunks(bytes_max)
            elif self._detached_values:
                db_index, eviction_info, self._chunks = self._detached_values.popleft()
                self._write_to_database(db_index, eviction_info)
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
        """Move keys that the C code has already encoded for this snapshot from its buffers to the RDB output.

        Before C code modifies a key that the snapshot has not reached, it encodes the old value into such a buffer.
        """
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
        """End the snapshot, whether or not it is complete, and stop observing key changes.

        Data that was kept alive only for the snapshot, such as a flushed database, goes to the `free` callback to be
        freed incrementally.
        """
        self.finished = True
        for database in self._databases:
            if self in database.walkers:
                database.walkers.remove(self)
        to_free = [item for cursor in self._cursors for item in cursor.release()]
        unfinished = [chunks for _, _, chunks in self._detached_values] + ([] if self._chunks is None else [self._chunks])
        to_free += [chunks.retained for chunks in unfinished if chunks.retained is not None]
        self._chunks = None
        self._detached_values.clear()
        del unfinished
        if to_free and self._free is not None:
            self._free(to_free)
        self._databases = []
        self._cursor_by_database = {}
        self._pending_cursors = self._cursors = []

    def _write_batch(self, cursor: BucketCursor, budget: int, bytes_max: int) -> int:
        """Encode the next keys that `cursor` has listed into the RDB output, and return the cost of that work.

        A string costs 1, and any other value 16. Stops when the cost reaches `budget`, or the output buffer has
        `bytes_max` bytes.
        """
        keys = cursor.slots[cursor.slot]
        batch = cursor.batch
        self._select_database(cursor.db_index)
        cost = 0
        for key in list(islice(batch, budget)):
            if cost >= budget:
                break
            del batch[key]
            value = keys[key]
            cost += 1 if type(value) in STRING_TYPES else _COLLECTION_COST
            self.keys_written += 1
            if self._write_key(cursor, key, value, cursor.expires.get(key), bytes_max):
                break
        return cost

    def _write_native_batch(self, cursor: TableCursor, budget: int, bytes_max: int) -> int:
        """Have the native engine encode the next keys of `cursor` into the RDB output, and return the cost of that work.

        A key that the engine cannot encode is encoded in Python. `budget` limits the cost, whose unit is the time to
        encode one string key in Python.
        """
        assert cursor.table_snapshot is not None
        self._select_database(cursor.db_index)
        data, written, stopped_at = cursor.table_snapshot.encode_keys(
            self._native_options, budget * _NATIVE_KEYS_PER_COST, _NATIVE_BYTES, self._eviction_info is not None
        )
        self.keys_written += written
        self._writer.write_raw(data)
        if stopped_at is None:
            cursor.done = True
        elif stopped_at is True:
            return written // _NATIVE_KEYS_PER_COST + 1
        elif stopped_at:
            self.keys_written += 1
            self._write_key(cursor, *stopped_at, bytes_max)
            return written // _NATIVE_KEYS_PER_COST + _COLLECTION_COST
        else:
            return written // _NATIVE_KEYS_PER_COST + 64  # It scanned a long stretch of the table.
        return written // _NATIVE_KEYS_PER_COST + 1

    def _write_key(
        self, cursor: BucketCursor | TableCursor, key: bytes, value: Value, expire_ms: int | None, bytes_max: int
    ) -> bool:
        """Write `key` and its `value` to the RDB output. A large value is only begun; later steps write the rest.

        Return True if the caller must stop writing keys, because the value is unfinished or the output buffer has
        `bytes_max` bytes.
        """
        if type(value) in STRING_TYPES and not is_large(value):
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
        """Return the RDB opcode and value for the LRU idle time or LFU frequency of `key`, or b"" if neither is recorded."""
        return b"" if self._eviction_info is None else self._eviction_info(cursor.db_index, cursor.data, key)

    def _write_chunks(self, bytes_max: int) -> int:
        """Continue writing a partly written large value to the RDB output, until it ends or `bytes_max` bytes are buffered.

        Once the value ends, also write the keys that changed meanwhile, which could not be put in the middle of it.
        Return the cost of the work, as an equivalent number of small keys.
        """
        assert self._chunks is not None
        for chunk in self._chunks:
            if not chunk and bytes_max < _UNLIMITED:
                return _EMPTY_CHUNK_COST
            self._writer.write_raw(chunk)
            if self._writer.pending >= bytes_max:
                return 1
        retained, self._chunks = self._chunks.retained, None
        self._release_chunked_key()
        if retained is not None and self._free is not None:
            self._free([retained])  # Its key may have been deleted meanwhile.
        deferred, self._deferred_output = self._deferred_output, []
        for db_index, data in deferred:
            self._write_to_database(db_index, data)
        return 1

    def _release_chunked_key(self) -> None:
        """Mark the key of the large value that was being written in chunks as done, so that commands may change it freely.

        Call this once the value is completely written, or its unwritten rest has been copied.
        """
        if self._chunked_key is not None and self._chunked_slot >= 0:
            cursor, key = self._chunked_key
            cursor.claim(self._chunked_slot, key)
        self._chunked_key, self._chunked_slot = None, -1

    def _write_to_database(self, db_index: int, data: bytes) -> None:
        """Output the encoded `data` for database `db_index`, selecting that database first if necessary."""
        self._select_database(db_index)
        self._writer.write_raw(data)

    def _select_database(self, db_index: int) -> None:
        """Write a SELECTDB opcode for `db_index` to the RDB output, unless that database is already selected.

        The first time that a database is selected, its size hint (RESIZEDB) follows.
        """
        if db_index == self._selected:
            return
        self._selected = db_index
        self._writer.write_select(db_index)
        if sizes := self._sizes.pop(db_index, None):
            self._writer.write_resize(*sizes)
