"""A walk over the keys of some slots, in slices, that gives the commands which make them elsewhere.

Slots are walked in order. A change of a slot that has been passed is sent behind what was sent of it; a change of a slot
that is still ahead is not sent at all, since the walk will find its outcome. In the one slot in between, a key that is
ahead is sent before it changes (`Walker.before_change`), and then the change is.

A big value goes in pieces. While that lasts, writes to its slot have to wait (`held`): were it changed in between, the rest
would have to go at once, and everybody would wait for that. The big values of a unit go first, one right behind the other,
so that none of them is ahead when the slot is open again.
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
"""Strings that one MSET makes."""
_COLLECTION_COST = 4
"""What a small collection costs, in strings."""
_CHUNK_COST, _CHUNK_BYTES_PER_COST = 8, 12
"""And a piece of a big value: so much, and one for so many bytes."""


class SlotSnapshot:
    """Call `step` until `finished`. held: the slot whose writers have to wait just now, -1 for none.

    free: takes what the walk leaves behind, to put it in order piece by piece."""

    def __init__(
        self, database: Database, slots: Sequence[int], options: SaveOptions, free: Callable[[list[Any]], None]
    ) -> None:
        self.finished = False
        self.paused_slot = -1
        self.module_key: bytes | None = None
        """One whose value only a target with the module for it can take."""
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
        """Whether a change of this slot has to be sent on, since the walk will not come by again."""
        return bool(self._included_slots[slot]) and (self.finished or slot <= self._cursor.slot)

    # Walker ---------------------------------------------------------------------------------------------------------

    def before_change(self, database: Database, slot: int, key: bytes) -> None:
        """`Walker.before_change`: send a key of the current slot that is ahead before it is another."""
        cursor = self._cursor
        if self.finished or not self._included_slots[slot]:
            return
        if slot > cursor.slot and isinstance(cursor, SlotCursor):
            cursor.record_if_new(slot, key)
        elif slot == cursor.slot and cursor.claim(slot, key):
            self._encode_key(slot, key)

    def send_keys_early(self, slot: int, keys: Iterable[bytes]) -> None:
        """A command that may read these keys is about to be sent: those that are ahead go before it."""
        if slot == self._cursor.slot and not self.finished:
            for key in keys:
                if self._cursor.claim(slot, key):
                    self._encode_key(slot, key)

    def _encode_key(self, slot: int, key: bytes) -> None:
        cursor = self._cursor
        value = cursor.slots[slot].get(key)
        if value is not None:
            self._output += encode_as_commands(key, value, cursor.expires.get(key), self._options)

    def before_flush(self, database: Database) -> None:
        """`Walker.before_flush`: the migration ends with that."""
        self.close()

    def before_swap(self, one: Database, other: Database) -> None:
        """`Walker.before_swap`: so does it here; a node of a cluster has one database, which only a full sync swaps."""
        self.close()

    # Walking --------------------------------------------------------------------------------------------------------

    def take_output(self) -> list[bytes]:
        """The commands since the last call."""
        out, self._output = self._output, []
        return out

    def step(self, cost_max: int) -> None:
        """Go on for about as much as so many small strings cost."""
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
        cursor = self._cursor
        if key not in cursor.batch:
            return
        cursor.mark_written(key)
        value = cursor.slots[cursor.slot][key]
        if type(value) in MODULE_CLASSES:
            self.module_key = key
        self._chunks = encode_as_commands(key, value, cursor.expires.get(key), self._options)

    def _write_chunk(self, pieces: Iterator[bytes]) -> int:
        piece = next(pieces, None)
        if piece is None:
            self._chunks = None
            return 1
        self._output.append(piece)
        return _CHUNK_COST + len(piece) // _CHUNK_BYTES_PER_COST

    def _write_small_keys(self, count: int) -> int:
        """Send keys of the current unit, strings that do not expire many at a time. Returns the cost."""
        cursor = self._cursor
        keys, left, expires = cursor.slots[cursor.slot], cursor.batch, cursor.expires
        plain: list[bytes] = []
        cost = 0
        for key in list(islice(left, count)):
            if cost >= count:
                break
            cursor.mark_written(key)
            value = keys[key]
            kind = type(value)
            if kind is bytes and (not expires or key not in expires):
                plain.append(b"$%d\r\n%b\r\n$%d\r\n%b\r\n" % (len(key), key, len(value), value))
                cost += 1 + (len(value) >> 8)
            elif kind is int and (not expires or key not in expires):
                text = b"%d" % value
                plain.append(b"$%d\r\n%b\r\n$%d\r\n%b\r\n" % (len(key), key, len(text), text))
                cost += 1
            else:
                if kind in MODULE_CLASSES:
                    self.module_key = key
                self._output += encode_as_commands(key, value, expires.get(key), self._options)
                cost += _COLLECTION_COST + count_elements(value)
        for at in range(0, len(plain), _KEYS_PER_MSET):
            some = plain[at : at + _KEYS_PER_MSET]
            self._output.append(b"*%d\r\n$4\r\nMSET\r\n%b" % (2 * len(some) + 1, b"".join(some)))
        return max(cost, 1)

    def close(self) -> None:
        """End: keys are changed freely again."""
        self.finished = True
        self.paused_slot = -1
        self._chunks, self._large_keys = None, []
        if self in self._database.walkers:
            self._database.walkers.remove(self)
            if left := self._cursor.release():
                self._free(left)
