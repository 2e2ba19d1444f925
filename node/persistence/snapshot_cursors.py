"""Snapshot cursors: track which keys of a database a snapshot has yet to write, while the database changes.

The Python engine needs no per-key mark. Slots before the current one are done; a slot with many keys is first split
into buckets by key hash, and only the keys of the current bucket (the batch) are listed individually. In the native
engine, each key has a bit that says whether it was written.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Any

from hashslot.node.keyspace.database import Database, Keys
from hashslot.node.keyspace.dict_keyspace import DictKeyspace
from hashslot.node.native.choice import prefer_native

if TYPE_CHECKING:
    from hashslot.node.native.core import KeyspaceSnapshot

_KeyspaceSnapshot: type[KeyspaceSnapshot] | None = prefer_native("KeyspaceSnapshot", None)

_BATCH_MAX = 1024
"""The most keys in a batch. Larger slots are split into buckets of about this size."""
_BUCKETED_KEYS_PER_COST = 8
"""Putting a key into its bucket costs about an eighth of writing it."""
_LIST_SLICE = 1 << 15
"""Keys of a large slot that are listed in one step, which takes a few tenths of a millisecond."""


class _DictKeyLister:
    """Lists the keys of one large dict in slices, while the dict changes.

    A dict keeps insertion order: the original keys keep their order, deletions shift them towards the start, and new
    keys go at the end. So after at most `changes` deletions, the first unlisted key has moved at most that many
    positions, and the same holds when counting from the end. Some keys are listed twice. Reaching a position in a dict
    means iterating from one of its ends, so the first half is listed from the start and the second from the end, and
    the iterator is reused while nothing changes.
    """

    __slots__ = ("_back", "_from_front", "_front", "_iterator", "changes", "found")

    def __init__(self) -> None:
        """Create a helper that copies the keys of one large dict into the list `found`, a part per call of `list_more`.

        The dict may change between the calls.
        """
        self.found: list[bytes] = []
        self.changes = 0
        """An upper bound on the keys deleted since the last slice."""
        self._front = 0
        self._back = 0
        self._from_front = True
        self._iterator: Iterator[bytes] | None = None

    def list_more(self, keys: Keys) -> bool:
        """Append the next 32,768 or so keys of the dict `keys` to the list `self.found`.

        Return True if more calls are needed, or False once all keys have been listed.
        """
        changes, self.changes = self.changes, 0
        if changes:
            self._iterator = None
            self._front = max(0, self._front - changes)
            self._back = max(0, self._back - changes)
        size = len(keys)
        if self._front + self._back >= size:
            return False
        from_front = self._from_front
        count = _LIST_SLICE + 2 * changes
        if self._iterator is None:
            position = self._front if from_front else self._back
            self._iterator = islice(keys if from_front else reversed(keys), position, None)
        before = len(self.found)
        try:
            self.found += islice(self._iterator, count)
        except RuntimeError:  # DEBUG POPULATE adds keys without notifying snapshots: resume after those found.
            self._iterator = None
        listed = len(self.found) - before
        if from_front:
            self._front += listed
            if self._front >= size // 2:
                self._from_front = False
                self._iterator = None
        else:
            self._back += listed
        return self._front + self._back < size


class _TableKeyLister:
    """Lists the keys of a native table in slices. Its iterators run in hash order and stay valid across changes."""

    __slots__ = ("_iterator", "changes", "found")

    def __init__(self) -> None:
        """Create a lister that collects the keys of one native hash table in `found`, over several calls of `list_more`."""
        self.found: list[bytes] = []
        self.changes = 0
        self._iterator: Iterator[bytes] | None = None

    def list_more(self, keys: Keys) -> bool:
        """Append up to 32,768 more keys of the native hash table `keys` to the list `self.found`.

        Return True if any were appended, or False once all keys have been listed.
        """
        if self._iterator is None:
            self._iterator = iter(keys)
        before = len(self.found)
        self.found += islice(self._iterator, _LIST_SLICE)
        return len(self.found) > before


class BucketCursor:
    """A snapshot's position in one database, without per-key marks.

    `db_index` is the database number written to the RDB; a later SWAPDB does not affect it.
    """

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
        """Create a cursor that tracks which keys of `database` a snapshot has yet to write, starting
        before the first slot.
        """
        self.db_index = database.index
        self.data = database.data
        self.data.snapshot_count += 1
        self.slots: Sequence[Keys] = self.data.by_slot
        self.expires = self.data.expiry_times
        self.detached = False
        """The database was flushed. Only this cursor still holds the old keys, and they cannot change."""
        self.done = not len(self.data)
        self.slot = -1
        self.batch: dict[bytes, None] = {}
        self.lister: _DictKeyLister | _TableKeyLister | None = None
        """Keys of the current slot that have yet to be put into buckets."""
        self.listing_done = False
        self.buckets: list[list[bytes]] = []
        self.bucket = 0
        self.mask = 0
        self.claimed: dict[int, set[bytes]] = {}
        """By slot: keys ahead of the cursor that it must skip, because they were written early or are new."""

    def is_ahead(self, slot: int, key: bytes) -> bool:
        """Return whether the snapshot's pass over the database has yet to reach `key` in `slot`.

        The key need not exist: the answer is then for the position that it would have.
        """
        if self.done or slot != self.slot:
            return not self.done and slot > self.slot
        if self.lister is not None:
            return True
        bucket = hash(key) & self.mask
        return bucket > self.bucket or (bucket == self.bucket and key in self.batch)

    def claim(self, slot: int, key: bytes) -> bool:
        """Mark `key` in `slot` as written to the snapshot, so that the cursor will skip it.

        Used just before the key changes.

        Return True if the snapshot had not written the key yet, in which case the caller must write it now.
        """
        if not self.is_ahead(slot, key):
            return False
        claimed = self.claimed.setdefault(slot, set())
        if key in claimed:
            return False
        claimed.add(key)
        if slot == self.slot:
            self.batch.pop(key, None)
        return True

    def mark_written(self, key: bytes) -> None:
        """Remove `key` from `batch`, the keys that the snapshot writes next, because the caller is writing it now."""
        del self.batch[key]

    def advance(self) -> int:
        """Fill `batch` with the next keys that the snapshot must write, or set `done` if no keys are left.

        For a large slot this takes several calls, during which `batch` stays empty. Return the cost of this call, as an
        equivalent number of keys written.
        """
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
        slot = next((index for index in range(self.slot + 1, len(self.slots)) if self.slots[index]), -1)
        if slot < 0:
            self.done = True
            self.claimed.clear()
            return 1
        for index in range(self.slot + 1, slot):
            self.claimed.pop(index, None)
        self.slot = slot
        keys = self.slots[slot]
        if len(keys) <= _BATCH_MAX:
            self._set_batch(keys)
            return 1
        self.lister = _DictKeyLister() if isinstance(keys, dict) else _TableKeyLister()
        self.listing_done = False
        self.mask = (1 << (len(keys) // _BATCH_MAX).bit_length()) - 1
        self.buckets = [[] for _ in range(self.mask + 1)]
        return 1

    def _fill_buckets(self) -> int:
        """Do part of the work of splitting a slot with too many keys for one batch into buckets, by key hash.

        The first calls list the slot's keys, and later calls put them into the buckets. Return the cost of this call,
        as an equivalent number of keys written.
        """
        assert self.lister is not None
        if not self.listing_done:
            self.listing_done = not self.lister.list_more(self.slots[self.slot])
            return _BATCH_MAX
        buckets, mask, found = self.buckets, self.mask, self.lister.found
        keys = found[-_BATCH_MAX:]
        del found[-_BATCH_MAX:]
        for key in keys:
            buckets[hash(key) & mask].append(key)
        if not found:
            self.lister = None
            self.bucket = -1
        return len(keys) // _BUCKETED_KEYS_PER_COST + 1

    def _set_batch(self, keys: Iterable[bytes]) -> None:
        """Set `batch`, the keys that the snapshot writes next, to `keys`.

        Keys that have changed since the snapshot began are left out: they are new, or their old values were already
        written.
        """
        self.batch = dict.fromkeys(keys)
        if claimed := self.claimed.get(self.slot):
            for key in claimed.intersection(self.batch):
                del self.batch[key]

    def release(self) -> list[Any]:
        """End the cursor, and return the objects that the caller must free incrementally.

        The list holds the old keyspace if the database was flushed during the snapshot, and is otherwise empty.
        """
        to_free = [self.data] if self.detached else []
        self.data.snapshot_count -= 1
        self.data = _EMPTY_KEYSPACE
        self.slots, self.expires, self.done = [], {}, True
        return to_free


_EMPTY_KEYSPACE: Any = DictKeyspace(0)


class TableCursor:
    """A snapshot's position in a database of the native engine, where each key is marked when it is written."""

    __slots__ = ("data", "db_index", "detached", "done", "expires", "slots", "table_snapshot")

    def __init__(self, database: Database, table_snapshot: KeyspaceSnapshot | None) -> None:
        """Create a cursor that tracks which keys of the native engine's `database` a snapshot has yet to write.

        `table_snapshot` holds a "written" mark for each key. It is None for an empty database, and the cursor is then
        done.
        """
        self.db_index = database.index
        self.data: Any = database.data
        self.slots: Sequence[Keys] = database.slots
        self.expires = database.expires
        self.table_snapshot = table_snapshot
        self.detached = False
        self.done = table_snapshot is None

    def claim(self, slot: int, key: bytes) -> bool:
        """Mark `key` in `slot` as written to the snapshot, so that the cursor will skip it.

        Used just before the key changes.

        Return True if the snapshot had not written the key yet, in which case the caller must write it now.
        """
        return self.table_snapshot is not None and self.table_snapshot.claim(slot, key)

    def release(self) -> list[Any]:
        """End the cursor, and return the objects that the caller must free incrementally, if any.

        That is the old keyspace if the database was flushed, or else an unfinished native snapshot whose per-key marks
        must still be reset.
        """
        table_snapshot, self.table_snapshot, self.done = self.table_snapshot, None, True
        if table_snapshot is None or (table_snapshot.end() and not self.detached):
            return []
        return [self.data if self.detached else table_snapshot]


class SlotCursor(TableCursor):
    """A native cursor over selected slots, in order. It takes each slot as it is on arrival, not as it was at the start."""

    __slots__ = ("_created_keys", "_remaining_slots", "batch", "slot")

    def __init__(self, database: Database, table_snapshot: KeyspaceSnapshot, slots: Iterable[int]) -> None:
        """Create a cursor that visits the keys of `slots` in `database`, in slot order, for a slot migration.

        `table_snapshot` holds the native engine's "written" mark for each key.
        """
        super().__init__(database, table_snapshot)
        self.slot = -1
        self.batch: dict[bytes, None] = {}
        """Keys of the current slot that were listed but not yet written."""
        self._remaining_slots = iter(sorted(slots))
        self._created_keys: dict[int, dict[bytes, None]] = {}
        """Keys created in slots ahead, by slot. The native tables treat keys created during a snapshot
        as already written.
        """

    def record_if_new(self, slot: int, key: bytes) -> None:
        """If `key` does not exist yet, remember it so that the slot migration also sends it when it reaches `slot`.

        Call this before a write to a slot that the cursor has not reached. The native engine would otherwise treat a
        new key as already sent.
        """
        if key not in self.slots[slot]:
            self._created_keys.setdefault(slot, {})[key] = None

    def claim(self, slot: int, key: bytes) -> bool:
        """Mark `key` in `slot` as sent by the slot migration, so that the cursor will skip it. Used before the key changes.

        Return True if the key had not been sent yet, in which case the caller must send it now.
        """
        listed = slot == self.slot and self.batch.pop(key, self) is None
        new = slot in self._created_keys and self._created_keys[slot].pop(key, self) is None
        return super().claim(slot, key) or listed or new

    def mark_written(self, key: bytes) -> None:
        """Mark `key`, in the cursor's current slot, as sent by the slot migration, so that the cursor will skip it."""
        self.claim(self.slot, key)

    def advance(self) -> int:
        """Fill `batch` with the next keys that the slot migration must send from the slot that the cursor is at.

        If that slot has none left, move to the next slot, or set `done` after the last. Always returns 1, the cost of
        the call as an equivalent number of keys written.
        """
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
    """Return a cursor that tracks which keys of `database` a new snapshot has yet to write.

    It is a `TableCursor`, which uses the native engine's per-key marks, or a `BucketCursor` on the Python engine or
    when three snapshots already use the marks.
    """
    if _KeyspaceSnapshot is None:
        return BucketCursor(database)
    table_snapshot = _KeyspaceSnapshot.begin(database.data) if len(database.data) else None
    return (
        TableCursor(database, table_snapshot)
        if table_snapshot is not None or not len(database.data)
        else BucketCursor(database)
    )


def create_slot_cursor(database: Database, slots: Iterable[int]) -> BucketCursor | SlotCursor:
    """Return a cursor that tracks which keys in `slots` of `database` a slot migration has yet to send."""
    table_snapshot = _KeyspaceSnapshot.begin(database.data) if _KeyspaceSnapshot and len(database.data) else None
    if table_snapshot is not None:
        return SlotCursor(database, table_snapshot, slots)
    cursor, wanted, no_keys = BucketCursor(database), set(slots), Keys()
    cursor.slots = [keys if slot in wanted else no_keys for slot, keys in enumerate(database.slots)]
    return cursor
