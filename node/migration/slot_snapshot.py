"""An incremental snapshot of some slots, produced as the commands that recreate their keys on another node.

Slots are visited in order. A write to a slot that was already sent is forwarded after it. A write to a slot that is
still ahead is not forwarded, because the snapshot will see its result. In the current slot, an unsent key is sent just
before it changes (`before_change`), and then the write is forwarded.

A large value is sent in steps, and writes to its slot are paused meanwhile (`paused_slot`). The large values of a batch are
sent first and back to back, so that none is left when writes resume. If a write reaches a large value before its batch, the
value is detached as for an RDB file, and the write is queued behind it. One that cannot be detached is encoded at once.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any

from hashslot.node.keyspace.database import Database, Value
from hashslot.node.migration.value_encoder import ValueEncoder
from hashslot.node.persistence.encodings import MODULE_CLASSES
from hashslot.node.persistence.encodings.base import ValueChunks
from hashslot.node.persistence.snapshot_cursors import SlotCursor, create_slot_cursor
from hashslot.node.types import VALUE_TYPES, is_large, sizes

_KEYS_PER_MSET = 128
"""Strings without an expiry time are combined into MSET commands of this many keys."""
_COLLECTION_COST, _SMALL_BYTES_PER_COST = 16, 64
"""The cost of a small value, in small strings: `_COLLECTION_COST`, its size, and 1 per `_SMALL_BYTES_PER_COST` bytes."""
_CHUNK_COST, _CHUNK_BYTES_PER_COST = 8, 12
"""The cost of a chunk of a large value: `_CHUNK_COST`, plus 1 per `_CHUNK_BYTES_PER_COST` bytes."""
_NATIVE_BYTES_PER_COST = 128
_EMPTY_CHUNK_COST = 512
"""The cost of a step of encoding that has no output yet."""


def _detach(requests: Iterator[bytes]) -> Iterator[bytes]:
    """Return the remaining `requests` that recreate a value, decoupled from that value so that it may now be modified."""
    if not isinstance(requests, ValueChunks):
        return iter(list(requests))
    requests.detach()
    return requests


class SlotSnapshot:
    """Encodes the keys of some slots as commands. Call `step` until `finished`.

    `paused_slot` is the slot whose writes must currently wait, or -1. `free` receives leftover snapshot state, to
    release it incrementally.
    """

    def __init__(
        self,
        database: Database,
        slots: Sequence[int],
        encoder: ValueEncoder,
        free: Callable[[list[Any]], None],
        encode_sequel: Callable[[bytes], bytes] | None,
    ) -> None:
        """Start an incremental snapshot that encodes the keys of `slots` as commands, for a slot migration.

        The snapshot registers with `database` to be notified before keys change. At the end, `free` is called with the
        snapshot's leftover bookkeeping, to release it incrementally. `encode_sequel` returns the request to send after a
        key's value, or b"". Small strings have none.
        """
        self.finished = False
        self.paused_slot = -1
        self.module_key: bytes | None = None
        """A sent key whose value the target can accept only if it has the module for its type."""
        self._database = database
        self._encoder = encoder
        self._free, self._encode_sequel = free, encode_sequel
        self._included_slots = bytearray(len(database.slots))
        for slot in slots:
            self._included_slots[slot] = 1
        self._cursor = create_slot_cursor(database, slots)
        self._output: list[bytes] = []
        self._queue: deque[Iterator[bytes]] = deque()
        """The current slot's requests that follow `_output`: unfinished values, and the writes that must wait for them."""
        self._attached_key: bytes | None = None
        """The key whose value the head of `_queue` still reads."""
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
        elif key == self._attached_key:
            self._queue[0], self._attached_key = _detach(self._queue[0]), None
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

    def add_write(self, slot: int, request: bytes) -> None:
        """Output the encoded write `request`, after any unfinished values of its `slot`."""
        if self._queue and slot == self._cursor.slot:
            self._queue.append(iter((request,)))
        else:
            self._output.append(request)

    def _encode_key(self, slot: int, key: bytes) -> None:
        """Output or queue the commands that recreate `key` as it is now, if it exists."""
        value = self._cursor.slots[slot].get(key)
        if is_large(value):
            self._queue.append(_detach(self._encode_value(key, value)))
        elif value is not None:
            self._output += self._encode_value(key, value)
        if value is not None:
            self._add_sequel(key)

    def _add_sequel(self, key: bytes) -> None:
        """Output any extra request that must follow the value of `key`, such as one that keeps it out of search indexes."""
        if self._encode_sequel is not None and (request := self._encode_sequel(key)):
            self.add_write(self._cursor.slot, request)

    def _encode_value(self, key: bytes, value: Value) -> Iterator[bytes]:
        """Return the requests that recreate `key` with its `value` and expiry time."""
        if type(value) in MODULE_CLASSES:
            self.module_key = key
        return self._encoder.encode(key, value, self._cursor.expires.get(key))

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
            if self._queue:
                budget -= self._write_chunk()
            elif self._large_keys:
                self._start_large_value(self._large_keys.pop())
            elif cursor.batch:
                budget -= self._write_small_keys(min(budget, 1024))
            else:
                budget -= cursor.advance()
                if cursor.done:
                    self.close()
                elif cursor.batch:
                    budget -= self._write_strings_natively(budget)
                    keys = cursor.slots[cursor.slot]
                    self._large_keys = [key for key in cursor.batch if is_large(keys[key])]
                    budget -= len(cursor.batch)
        self.paused_slot = cursor.slot if self._queue or self._large_keys else -1

    def _write_strings_natively(self, budget: int) -> int:
        """Encode the small strings of the current batch of keys in the native engine, and append them to the output.

        Returns how much of the work `budget` was spent, or 0 if the native engine is not in use.
        """
        cursor = self._cursor
        if not isinstance(cursor, SlotCursor) or cursor.table_snapshot is None:
            return 0
        size_max, bytes_max = sizes.LARGE_ELEMENTS * sizes.BYTES_PER_ELEMENT, budget * _NATIVE_BYTES_PER_COST
        requests = cursor.table_snapshot.encode_strings(cursor.slot, cursor.batch, size_max, bytes_max, _KEYS_PER_MSET)
        self._output += requests
        return _CHUNK_COST + sum(map(len, requests)) // _NATIVE_BYTES_PER_COST

    def _start_large_value(self, key: bytes) -> None:
        """Begin encoding the large value at `key`; later calls of `step` output it chunk by chunk.

        Does nothing if the snapshot has already encoded the key.
        """
        cursor = self._cursor
        if key not in cursor.batch:
            return
        cursor.mark_written(key)
        self._queue.append(self._encode_value(key, cursor.slots[cursor.slot][key]))
        self._attached_key = key
        self._add_sequel(key)

    def _write_chunk(self) -> int:
        """Move the next queued request to the snapshot's output. Return the work done; a small string counts as 1."""
        chunk = next(self._queue[0], None)
        if chunk is None:
            self._pop_queue()
            return 1
        self._output.append(chunk)
        return _CHUNK_COST + len(chunk) // _CHUNK_BYTES_PER_COST if chunk else _EMPTY_CHUNK_COST

    def _pop_queue(self) -> None:
        """Remove the first entry of the snapshot's queue, and incrementally free any old value that it was retaining."""
        requests = self._queue.popleft()
        if self._attached_key is None and isinstance(requests, ValueChunks) and requests.retained is not None:
            self._free([requests.retained])
        self._attached_key = None

    def _write_small_value(self, key: bytes, value: Value) -> int:
        """Output the commands that recreate `key`, whose `value` has few elements, and return the work done.

        If the commands prove large because the elements are long, the remaining ones are queued for later steps.
        """
        requests, size = self._encode_value(key, value), 0
        for request in requests:
            self._output.append(request)
            size += len(request)
            if size > sizes.LARGE_ELEMENTS * sizes.BYTES_PER_ELEMENT:
                self._queue.append(requests)
                self._attached_key = key
                break
        self._add_sequel(key)
        return _COLLECTION_COST + VALUE_TYPES[type(value)].measure(value) + size // _SMALL_BYTES_PER_COST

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
            if cost >= budget or self._queue:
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
                cost += self._write_small_value(key, value)
        for start in range(0, len(mset_pairs), _KEYS_PER_MSET):
            pairs = mset_pairs[start : start + _KEYS_PER_MSET]
            self._output.append(b"*%d\r\n$4\r\nMSET\r\n%b" % (2 * len(pairs) + 1, b"".join(pairs)))
        return max(cost, 1)

    def close(self) -> None:
        """End the snapshot and stop observing the keyspace."""
        self.finished = True
        self.paused_slot = -1
        self._large_keys = []
        while self._queue:
            self._pop_queue()
        if self in self._database.walkers:
            self._database.walkers.remove(self)
            if leftovers := self._cursor.release():
                self._free(leftovers)
