"""How far a walk has come in one database, and which keys are still to come while everything changes.

In plain Python it is known without a note per key: slots before the current one are done. A slot with many keys is dealt
into buckets by the hash of the key first, and only the keys of the current bucket are listed one by one. In the native
engine each key knows whether it was written.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any

from hashslot.node.engine.choice import NATIVE
from hashslot.node.engine.dict_keyspace import DictKeyspace
from hashslot.node.engine.keyspace import Database, Keys

if NATIVE:
    from hashslot.node.engine.native.core import KeyspaceSnapshot

_BATCH_MAX = 1024
"""Keys listed one by one at a time. Bigger slots are dealt into buckets of about this size."""
_BUCKETED_KEYS_PER_COST = 8
"""Dealing a key into its bucket costs about an eighth of writing it."""
_LIST_SLICE = 1 << 15
"""Keys of a big slot that are listed at a time: some tenths of a millisecond."""


class _DictKeyLister:
    """The keys of one big dict, listed slice by slice while it changes.

    A dict keeps insertion order: what was there when the listing began keeps its order, deletions move it towards the
    start, what is new comes behind it. So after `changes` deletions at most, the first key that is not listed yet is at
    most that many places further in front than it was; and likewise seen from the end. Some keys are listed twice. To
    reach a place in a dict takes a walk from one of its ends: the first half is listed from the start, the other from the
    end, and while nothing changes one iterator goes on.
    """

    __slots__ = ("_back", "_from_front", "_front", "_iterator", "changes", "found")

    def __init__(self) -> None:
        self.found: list[bytes] = []
        self.changes = 0
        """How many keys may have been removed since the last slice."""
        self._front = 0
        self._back = 0
        self._from_front = True
        self._iterator: Iterator[bytes] | None = None

    def list_more(self, keys: Keys) -> bool:
        """List some more. False when all were listed."""
        changes, self.changes = self.changes, 0
        if changes:
            self._iterator = None
            self._front = max(0, self._front - changes)
            self._back = max(0, self._back - changes)
        size = len(keys)
        if self._front + self._back >= size:
            return False
        in_front = self._from_front
        count = _LIST_SLICE + 2 * changes
        if self._iterator is None:
            place = self._front if in_front else self._back
            self._iterator = islice(keys if in_front else reversed(keys), place, None)
        before = len(self.found)
        try:
            self.found += islice(self._iterator, count)
        except RuntimeError:  # DEBUG POPULATE adds keys behind everybody's back: go on behind what was found
            self._iterator = None
        listed = len(self.found) - before
        if in_front:
            self._front += listed
            if self._front >= size // 2:
                self._from_front = False
                self._iterator = None
        else:
            self._back += listed
        return self._front + self._back < size


class _TableKeyLister:
    """The same of a native table, whose iterators know where they are, whatever changes: keys come in order of hash."""

    __slots__ = ("_iterator", "changes", "found")

    def __init__(self) -> None:
        self.found: list[bytes] = []
        self.changes = 0
        self._iterator: Iterator[bytes] | None = None

    def list_more(self, keys: Keys) -> bool:
        """List some more. False when all were listed."""
        if self._iterator is None:
            self._iterator = iter(keys)
        before = len(self.found)
        self.found += islice(self._iterator, _LIST_SLICE)
        return len(self.found) > before


class BucketCursor:
    """Where the walk stands in one database. `number` is its name in the RDB, whatever SWAPDB makes of it."""

    __slots__ = (
        "batch",
        "bucket",
        "buckets",
        "claimed",
        "data",
        "db_index",
        "detached",
        "done",
        "expires",
        "lister",
        "listing_done",
        "mask",
        "slot",
        "slots",
    )

    def __init__(self, database: Database) -> None:
        self.db_index = database.index
        self.data = database.data
        self.data.snapshot_count += 1
        self.slots: Sequence[Keys] = self.data.by_slot
        self.expires = self.data.expiry_times
        self.detached = False
        """The database has lost all its keys since: what it had is held by nobody else, and does not change."""
        self.done = not len(self.data)
        self.slot = -1
        self.batch: dict[bytes, None] = {}
        self.lister: _DictKeyLister | _TableKeyLister | None = None
        """Keys of the current slot that are still to be dealt into buckets."""
        self.listing_done = False
        self.buckets: list[list[bytes]] = []
        self.bucket = 0
        self.mask = 0
        self.claimed: dict[int, set[bytes]] = {}
        """By slot: keys ahead of the walk that need no more writing: written before a change, or new."""

    def is_ahead(self, slot: int, key: bytes) -> bool:
        """Whether the walk has still to write `key`, were it there from the start."""
        if self.done or slot != self.slot:
            return not self.done and slot > self.slot
        if self.lister is not None:
            return True
        bucket = hash(key) & self.mask
        return bucket > self.bucket or (bucket == self.bucket and key in self.batch)

    def claim(self, slot: int, key: bytes) -> bool:
        """Whether `key` is the caller's to write now. The walk will leave it out from then on."""
        if not self.is_ahead(slot, key):
            return False
        early = self.claimed.setdefault(slot, set())
        if key in early:
            return False
        early.add(key)
        if slot == self.slot:
            self.batch.pop(key, None)
        return True

    def mark_written(self, key: bytes) -> None:
        """A key in `left` is being written."""
        del self.batch[key]

    def advance(self) -> int:
        """List the next keys to write in `left`. Returns the cost in keys; at the end `done` is set."""
        if self.lister is not None:
            return self._fill_buckets()
        self.bucket += 1
        if self.bucket <= self.mask:
            self._set_batch(self.buckets[self.bucket])
            self.buckets[self.bucket] = []
            return 1
        self.claimed.pop(self.slot, None)
        self.buckets = []
        self.mask = self.bucket = 0
        slot = next((at for at in range(self.slot + 1, len(self.slots)) if self.slots[at]), -1)
        if slot < 0:
            self.done = True
            self.claimed.clear()
            return 1
        for at in range(self.slot + 1, slot):
            self.claimed.pop(at, None)
        self.slot = slot
        keys = self.slots[slot]
        if len(keys) <= _BATCH_MAX:
            self._set_batch(keys)
            return 1
        self.lister = _TableKeyLister() if NATIVE else _DictKeyLister()
        self.listing_done = False
        self.mask = (1 << (len(keys) // _BATCH_MAX).bit_length()) - 1
        self.buckets = [[] for _ in range(self.mask + 1)]
        return 1

    def _fill_buckets(self) -> int:
        assert self.lister is not None
        if not self.listing_done:
            self.listing_done = not self.lister.list_more(self.slots[self.slot])
            return _BATCH_MAX
        buckets, mask, found = self.buckets, self.mask, self.lister.found
        some = found[-_BATCH_MAX:]
        del found[-_BATCH_MAX:]
        for key in some:
            buckets[hash(key) & mask].append(key)
        if not found:
            self.lister = None
            self.bucket = -1
        return len(some) // _BUCKETED_KEYS_PER_COST + 1

    def _set_batch(self, keys: Iterable[bytes]) -> None:
        self.batch = dict.fromkeys(keys)
        if early := self.claimed.get(self.slot):
            for key in early.intersection(self.batch):
                del self.batch[key]

    def release(self) -> list[Any]:
        """What is nobody's but the cursor's, after a flush. It holds it no longer."""
        held = [self.data] if self.detached else []
        self.data.snapshot_count -= 1
        self.data = _EMPTY_KEYSPACE
        self.slots, self.expires, self.done = [], {}, True
        return held


_EMPTY_KEYSPACE: Any = DictKeyspace(0)


class TableCursor:
    """The same in a database of the native engine, where each key knows whether it was written."""

    __slots__ = ("data", "db_index", "detached", "done", "expires", "slots", "table_snapshot")

    def __init__(self, database: Database, walk: KeyspaceSnapshot | None) -> None:
        self.db_index = database.index
        self.data: Any = database.data
        self.slots: Sequence[Keys] = database.slots
        self.expires = database.expires
        self.table_snapshot = walk
        self.detached = False
        self.done = walk is None

    def claim(self, slot: int, key: bytes) -> bool:
        """Whether `key` is the caller's to write now. The walk will leave it out from then on."""
        return self.table_snapshot is not None and self.table_snapshot.claim(slot, key)

    def release(self) -> list[Any]:
        """What there is to free: all data after a flush, or what a walk that broke off has to put in order."""
        walk, self.table_snapshot, self.done = self.table_snapshot, None, True
        if walk is None or (walk.end() and not self.detached):
            return []
        return [self.data if self.detached else walk]


class SlotCursor(TableCursor):
    """The same for a walk over some slots, one after the other, to which what changes in those ahead is no concern."""

    __slots__ = ("_created_keys", "_remaining_slots", "batch", "slot")

    def __init__(self, database: Database, walk: KeyspaceSnapshot, slots: Iterable[int]) -> None:
        super().__init__(database, walk)
        self.slot = -1
        self.batch: dict[bytes, None] = {}
        """Keys of the current slot that were listed and not taken."""
        self._remaining_slots = iter(sorted(slots))
        self._created_keys: dict[int, dict[bytes, None]] = {}
        """By slot ahead: keys that were made there. To the tables all that is made during a walk is dealt with."""

    def record_if_new(self, slot: int, key: bytes) -> None:
        """A key of a slot ahead is about to change, or to be made."""
        if key not in self.slots[slot]:
            self._created_keys.setdefault(slot, {})[key] = None

    def claim(self, slot: int, key: bytes) -> bool:
        listed = slot == self.slot and self.batch.pop(key, self) is None
        new = slot in self._created_keys and self._created_keys[slot].pop(key, self) is None
        return super().claim(slot, key) or listed or new

    def mark_written(self, key: bytes) -> None:
        """A key in `left` is being written."""
        self.claim(self.slot, key)

    def advance(self) -> int:
        """List the next keys to write in `left`. Returns the cost in keys; at the end `done` is set."""
        assert self.table_snapshot is not None
        if self.slot >= 0:
            keys = self.table_snapshot.pending_keys_in_slot(self.slot, _BATCH_MAX)
            if not keys:
                keys = [key for key in self._created_keys.pop(self.slot, ()) if key in self.slots[self.slot]]
            if keys:
                self.batch = dict.fromkeys(keys)
                return 1
        slot = next((slot for slot in self._remaining_slots if self.slots[slot]), None)
        self.done = slot is None
        if slot is not None:
            self.slot = slot
        return 1


def create_cursor(database: Database) -> BucketCursor | TableCursor:
    """A cursor at the beginning. The native engine has marks for three walks at a time; more go without."""
    if not NATIVE:
        return BucketCursor(database)
    walk = KeyspaceSnapshot.begin(database.data) if len(database.data) else None
    return TableCursor(database, walk) if walk is not None or not len(database.data) else BucketCursor(database)


def create_slot_cursor(database: Database, slots: Iterable[int]) -> BucketCursor | SlotCursor:
    """A cursor that goes through these slots alone."""
    walk = KeyspaceSnapshot.begin(database.data) if NATIVE and len(database.data) else None
    if walk is not None:
        return SlotCursor(database, walk, slots)
    cursor, wanted, nothing = BucketCursor(database), set(slots), Keys()
    cursor.slots = [keys if slot in wanted else nothing for slot, keys in enumerate(database.slots)]
    return cursor
