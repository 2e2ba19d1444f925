"""An incremental snapshot of some slots as RDB data of limited size, for keys that are about to be dropped. No I/O.

No client can write to these slots, so a key changes only in rare cases such as an eviction or a flush. Its old value is
kept then. Commands on other slots stay on the fast path.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Any

from hashslot.cluster.discarded_keys import FOOTER_BYTES
from hashslot.node.keyspace.database import Database
from hashslot.node.persistence.options import RDB_VERSION_FIELD_EXPIRY, SaveOptions
from hashslot.node.persistence.rdb import KeyChunks, RdbWriter, encode_key
from hashslot.node.persistence.snapshot_cursors import BucketCursor, create_slot_cursor
from hashslot.node.types import is_large
from hashslot.node.types.string import STRING_TYPES

_COLLECTION_COST, _EMPTY_CHUNK_COST, _BYTES_PER_COST = 16, 256, 48
"""The unit of cost is the time that encoding a small string takes. An empty chunk stands for preparing a value."""


def _detach(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Return the remaining RDB `chunks` of a value, decoupled from that value so that it may now be modified."""
    return chunks if isinstance(chunks, KeyChunks) and chunks.detach() else iter(list(chunks))


class DiscardSnapshot:
    """Encodes the keys of some slots. Call `step` until `finished`; its results, concatenated, are the RDB data."""

    def __init__(
        self, database: Database, slots: Sequence[int], size_max: int, compress: bool, free: Callable[[list[Any]], None]
    ) -> None:
        """Start an incremental RDB snapshot of the keys in `slots`, which are about to be discarded.

        It is truncated before it exceeds `size_max` bytes. `free` is called to release leftover objects incrementally.
        """
        self.size_max = size_max
        self.finished = False
        self.is_truncated = False
        """Whether `size_max` was reached. The data may then end within a large value, followed by the usual footer."""
        self.keys_written = 0
        self._database, self._slots, self._free = database, frozenset(slots), free
        self._options = SaveOptions(compress=compress, version=RDB_VERSION_FIELD_EXPIRY)
        self._writer = RdbWriter(self._options)
        self._writer.write_header()
        self._writer.write_select(0)
        self._size = self._writer.pending + FOOTER_BYTES
        self._cursor = create_slot_cursor(database, slots)
        self._has_database_keys = True
        """Whether the cursor still reads the keys of `_database`, and not those that a flush or a swap has replaced."""
        self._queue: deque[Iterator[bytes]] = deque()
        """The values that have been taken from the cursor, but are not completely written."""
        self._attached_key: bytes | None = None
        """The key whose value the head of `_queue` still reads."""
        database.walkers.append(self)

    # Keyspace callbacks -----------------------------------------------------------------------------------------------

    def before_change(self, database: Database, slot: int, key: bytes) -> None:
        """Queue the current value of `key` for the snapshot, because the key is about to change.

        Does nothing if the key is not part of the snapshot, or has already been written.
        """
        cursor = self._cursor
        if slot not in self._slots or not self._has_database_keys:
            return
        if isinstance(cursor, BucketCursor) and cursor.lister is not None and slot == cursor.slot:
            cursor.lister.changes += 1
        if key == self._attached_key:
            self._queue[0], self._attached_key = _detach(self._queue[0]), None
        elif cursor.claim(slot, key) and (value := cursor.slots[slot].get(key)) is not None:
            self._queue.append(_detach(KeyChunks(key, value, cursor.expires.get(key), self._options)))

    def before_flush(self, database: Database) -> None:
        """Detach the snapshot from `database`, which is about to be flushed, so that it can still save the old keys."""
        self._cursor.detached |= self._has_database_keys
        self._has_database_keys = False

    def before_swap(self, one: Database, other: Database) -> None:
        """Stop tracking changes, because a full sync is about to swap the snapshot's keys out of the dataset.

        Those keys do not change afterwards, so the snapshot can still save them.
        """
        self._has_database_keys = False

    # Producing output -------------------------------------------------------------------------------------------------

    def lower_size_max(self, size_max: int) -> None:
        """Lower the snapshot's size limit to `size_max` bytes. If the data exceeds that, no more keys are written."""
        self.size_max = size_max

    def step(self, cost_max: int) -> bytes:
        """Encode the next keys, and return the resulting RDB bytes. `cost_max` limits the work; a small string costs 1."""
        cursor, budget = self._cursor, cost_max
        while budget > 0:
            if self.is_truncated or (cursor.done and not self._queue):
                self.close()
                return self._writer.finish()
            if self._queue:
                budget -= self._write_chunk()
            elif cursor.batch:
                budget -= self._write_small_keys(budget)
            else:
                budget -= cursor.advance() + len(cursor.batch) // 8
        return self._writer.take_output()

    def _write_small_keys(self, budget: int) -> int:
        """Write the next few keys to the snapshot until the work `budget` is spent, and return how much was spent.

        A collection or a large string ends the call early, and is queued to be written in chunks.
        """
        cursor, cost = self._cursor, 0
        keys = cursor.slots[cursor.slot]
        for key in list(islice(cursor.batch, min(budget, 64))):
            cursor.mark_written(key)
            value, expiry_ms = keys[key], cursor.expires.get(key)
            if type(value) not in STRING_TYPES or is_large(value):
                self._queue.append(KeyChunks(key, value, expiry_ms, self._options))
                self._attached_key = key
                return cost + _COLLECTION_COST
            cost += self._write(encode_key(key, value, expiry_ms, self._options))
            self.keys_written += not self.is_truncated
            if cost >= budget or self.is_truncated:
                break
        return cost

    def _write_chunk(self) -> int:
        """Write the next chunk of a queued large value to the snapshot, and return how much of the work budget it took."""
        chunk = next(self._queue[0], None)
        if chunk is not None:
            return self._write(chunk) if chunk else _EMPTY_CHUNK_COST
        self.keys_written += 1
        self._pop_queue()
        return 1

    def _write(self, data: bytes) -> int:
        """Append `data` to the snapshot, or mark the snapshot as truncated if that would exceed its size limit.

        Returns how much of the caller's work budget this took.
        """
        self.is_truncated |= self._size + len(data) > self.size_max
        if not self.is_truncated:
            self._size += len(data)
            self._writer.write_raw(data)
        return 1 + len(data) // _BYTES_PER_COST

    def _pop_queue(self) -> None:
        """Remove the first entry of the snapshot's queue, and incrementally free any old value that it was retaining."""
        chunks = self._queue.popleft()
        if self._attached_key is None and isinstance(chunks, KeyChunks) and chunks.retained is not None:
            self._free([chunks.retained])
        self._attached_key = None

    def close(self) -> None:
        """End the snapshot, whether or not it is complete, and stop observing the keyspace."""
        self.finished = True
        while self._queue:
            self._pop_queue()
        if self in self._database.walkers:
            self._database.walkers.remove(self)
            if leftovers := self._cursor.release():
                self._free(leftovers)
