"""An incremental snapshot of some slots, produced as the commands that recreate their keys on another node.

Slots are visited in order. A write to a slot that was already sent is forwarded after it. A write to a slot that is
still ahead is not forwarded, because the snapshot will see its result. In the current slot, an unsent key is sent just
before it changes (`before_change`), and then the write is forwarded.

A large value is sent in chunks, and writes to its slot are paused meanwhile (`paused_slot`): if the value changed
midway, the rest would have to be sent at once, blocking all clients. The large values of a batch are sent first and
back to back, so that none is left when writes resume.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any

from hashslot.node.engine.keyspace import Database
from hashslot.node.migration.value_commands import LARGE_VALUE_ELEMENTS, count_elements, encode_as_commands
from hashslot.node.persistence.encodings import MODULE_CLASSES
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.snapshot_cursors import SlotCursor, create_slot_cursor

_KEYS_PER_MSET = 128
"""Strings without an expiry time are combined into MSET commands of this many keys."""
_COLLECTION_COST = 4
"""The cost of a small collection, measured in small strings."""
_CHUNK_COST, _CHUNK_BYTES_PER_COST = 8, 12
"""The cost of a chunk of a large value: `_CHUNK_COST`, plus 1 per `_CHUNK_BYTES_PER_COST` bytes."""


class SlotSnapshot:
    """Encodes the keys of some slots as commands. Call `step` until `finished`.

    `paused_slot` is the slot whose writes must currently wait, or -1. `free` receives leftover snapshot state, to
    release it incrementally.
    """

    def __init__(
        self, database: Database, slots: Sequence[int], options: SaveOptions, free: Callable[[list[Any]], None]
    ) -> None:
        """Start an incremental snapshot that encodes the keys of `slots` as commands, for a slot migration.

        The snapshot registers with `database` to be notified before keys change. `options` control how values are
        serialized for RESTORE. At the end, `free` is called with the snapshot's leftover bookkeeping, to release it
        incrementally.
        """
        self.finished = False
        self.paused_slot = -1
        self.module_key: bytes | None = None
        """A sent key whose value the target can accept only if it has the module for its type."""
        self._database = database
        self._options = options
        self._free = free
        self._included_slots = bytearray(len(database.slots))
        for slot in slots:
            self._included_slots[slot] = 1
        self._cursor = create_slot_cursor(database, slots)
        self._output: list[bytes] = []
        self._chunks: Iterator[bytes] | None = None
        self._large_keys: list[bytes] = []
        database.walkers.append(self)

    def must_forward_writes(self, slot: int) -> bool:
        """Return whether writes to `slot` must be forwarded to the migration's target.

        That is the case once the snapshot has started or finished copying `slot`, because the copy may miss later
        writes.
        """
        return bool(self._included_slots[slot]) and (self.finished or slot <= self._cursor.slot)

    # Keyspace callbacks -----------------------------------------------------------------------------------------------

    def before_change(self, database: Database, slot: int, key: bytes) -> None:
        """Add the current value of `key` to the snapshot's output, because the key is about to be modified.

        Applies only if the snapshot is currently copying `slot` and has not encoded the key yet.
        """
        cursor = self._cursor
        if self.finished or not self._included_slots[slot]:
            return
        if slot > cursor.slot and isinstance(cursor, SlotCursor):
            cursor.record_if_new(slot, key)
        elif slot == cursor.slot and cursor.claim(slot, key):
            self._encode_key(slot, key)

    def send_keys_early(self, slot: int, keys: Iterable[bytes]) -> None:
        """Add `keys` to the snapshot's output now, ahead of their turn, if `slot` is currently being copied.

        Keys that are already encoded are skipped. Call this before forwarding a command that may read `keys`, so that
        the migration's target has them first.
        """
        if slot == self._cursor.slot and not self.finished:
            for key in keys:
                if self._cursor.claim(slot, key):
                    self._encode_key(slot, key)

    def _encode_key(self, slot: int, key: bytes) -> None:
        """Append the commands that recreate `key` to the output, if the key exists."""
        cursor = self._cursor
        value = cursor.slots[slot].get(key)
        if value is not None:
            self._output += encode_as_commands(key, value, cursor.expires.get(key), self._options)

    def before_flush(self, database: Database) -> None:
        """Stop the snapshot because `database` is about to be flushed, which fails the migration."""
        self.close()

    def before_swap(self, first: Database, other: Database) -> None:
        """Stop the snapshot because its database is about to be swapped. In a cluster, only a full sync does that."""
        self.close()

    # Producing output -------------------------------------------------------------------------------------------------

    def take_output(self) -> list[bytes]:
        """Return the encoded commands produced since the last call."""
        out, self._output = self._output, []
        return out

    def step(self, cost_max: int) -> None:
        """Encode the next keys as commands for `take_output`, and set `finished` after the last one.

        `cost_max` limits the work: one unit is about the time that encoding one small string takes.
        """
        cursor, budget = self._cursor, cost_max
        while budget > 0 and not self.finished:
            if self._chunks is not None:
                budget -= self._write_chunk(self._chunks)
            elif self._large_keys:
                self._start_large_value(self._large_keys.pop())
            elif cursor.batch:
                budget -= self._write_small_keys(min(budget, 1024))
            else:
                budget -= cursor.advance()
                if cursor.done:
                    self.close()
                elif cursor.batch:
                    keys = cursor.slots[cursor.slot]
                    self._large_keys = [key for key in cursor.batch if count_elements(keys[key]) > LARGE_VALUE_ELEMENTS]
        self.paused_slot = cursor.slot if self._chunks is not None or self._large_keys else -1

    def _start_large_value(self, key: bytes) -> None:
        """Begin encoding the large value at `key`; later calls of `step` output it chunk by chunk.

        Does nothing if the snapshot has already encoded the key.
        """
        cursor = self._cursor
        if key not in cursor.batch:
            return
        cursor.mark_written(key)
        value = cursor.slots[cursor.slot][key]
        if type(value) in MODULE_CLASSES:
            self.module_key = key
        self._chunks = encode_as_commands(key, value, cursor.expires.get(key), self._options)

    def _write_chunk(self, chunks: Iterator[bytes]) -> int:
        """Append the next command from `chunks`, the commands that recreate a large value, to the snapshot's output.

        If `chunks` is exhausted, mark the value as finished instead. Returns the work done, where encoding one small
        string counts as 1.
        """
        chunk = next(chunks, None)
        if chunk is None:
            self._chunks = None
            return 1
        self._output.append(chunk)
        return _CHUNK_COST + len(chunk) // _CHUNK_BYTES_PER_COST

    def _write_small_keys(self, budget: int) -> int:
        """Append the commands for the next small keys of the current slot to the output, and return the work done.

        Stops when the work reaches `budget`; one unit is about one small string. Strings without an expiry time are
        combined into MSETs.
        """
        cursor = self._cursor
        keys, batch, expires = cursor.slots[cursor.slot], cursor.batch, cursor.expires
        mset_pairs: list[bytes] = []
        cost = 0
        for key in list(islice(batch, budget)):
            if cost >= budget:
                break
            cursor.mark_written(key)
            value = keys[key]
            kind = type(value)
            if kind is bytes and (not expires or key not in expires):
                mset_pairs.append(b"$%d\r\n%b\r\n$%d\r\n%b\r\n" % (len(key), key, len(value), value))
                cost += 1 + (len(value) >> 8)
            elif kind is int and (not expires or key not in expires):
                text = b"%d" % value
                mset_pairs.append(b"$%d\r\n%b\r\n$%d\r\n%b\r\n" % (len(key), key, len(text), text))
                cost += 1
            else:
                if kind in MODULE_CLASSES:
                    self.module_key = key
                self._output += encode_as_commands(key, value, expires.get(key), self._options)
                cost += _COLLECTION_COST + count_elements(value)
        for start in range(0, len(mset_pairs), _KEYS_PER_MSET):
            pairs = mset_pairs[start : start + _KEYS_PER_MSET]
            self._output.append(b"*%d\r\n$4\r\nMSET\r\n%b" % (2 * len(pairs) + 1, b"".join(pairs)))
        return max(cost, 1)

    def close(self) -> None:
        """End the snapshot and stop observing the keyspace."""
        self.finished = True
        self.paused_slot = -1
        self._chunks, self._large_keys = None, []
        if self in self._database.walkers:
            self._database.walkers.remove(self)
            if leftovers := self._cursor.release():
                self._free(leftovers)
