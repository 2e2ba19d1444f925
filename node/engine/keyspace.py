"""The data of one database: the keys of each slot, and what expires when.

A standalone node has one slot, so that every handler works on the same shape: the dict of the request's slot holds all
keys that the request may name. Counting, listing, migrating and flushing a slot need no second index.

Values are what `types/` defines: a string is `bytes`, `int` (when that is its canonical decimal form) or `bytearray`
(changed in place); everything else is an instance of its own class.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Any, Protocol

from hashslot.cluster.slots import key_slot
from hashslot.gossip.ids import RandomSource
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.engine.choice import NATIVE
from hashslot.node.engine.dict_keyspace import DictKeyspace
from hashslot.node.engine.scan import DictScanner
from hashslot.node.types import EncodingSettings
from hashslot.node.types.field_tables import AnyFieldTable
from hashslot.node.types.hash import Hash

if NATIVE and not TYPE_CHECKING:
    from hashslot.node.engine.native.core import Keyspace
else:
    Keyspace = DictKeyspace
"""What holds the keys. Its mappings behave as dicts."""

Value = Any
"""`bytes | int | bytearray` or an instance of a class of `types/`."""

Keys = dict[bytes, Value]


class Walker(Protocol):
    """A walk over the whole database (a snapshot) that must see each key as it was when the walk began."""

    def before_change(self, database: Database, slot: int, key: bytes) -> None:
        """Called before `key` is changed, created or removed: write it out now unless the walk has passed it."""

    def before_flush(self, database: Database) -> None:
        """Called before all keys go: write out everything that the walk has not reached."""

    def before_swap(self, one: Database, other: Database) -> None:
        """Called once before two databases exchange their contents, one of which is walked."""


class Database:
    """One numbered database.

    data: what holds the keys. slots: its mapping of each slot. expires: unix time in ms for the keys that have one. limits:
    the settings that say which collections are small.
    """

    __slots__ = (
        "_due_hidden_hashes",
        "_field_expiry_heap",
        "_limits",
        "_listings",
        "clustered",
        "data",
        "expires",
        "hidden",
        "index",
        "slots",
        "walkers",
    )  # fmt: skip

    def __init__(
        self, index: int, clustered: bool, limits: EncodingSettings | None = None, before: Database | None = None
    ) -> None:
        """before: one whose place this may take."""
        self.index = index
        self.clustered = clustered
        self._limits = limits
        self._reset_keyspace(None if before is None else before.data)
        self.walkers: list[Walker] = []
        self.hidden: set[int] = set()
        """Slots whose keys nobody may see or count: they are just arriving from another node, or have left for one."""
        self._listings = DictScanner()
        self._field_expiry_heap: list[tuple[int, bytes]] = []
        """A heap of (unix time in ms, key): when to look for expired fields in which hash."""
        self._due_hidden_hashes: list[bytes] = []
        """Hashes of hidden slots that were due: nobody expires anything there."""

    def _reset_keyspace(self, before: Keyspace | None) -> None:
        """Begin without a key, where there were others."""
        self.data = Keyspace(SLOT_COUNT if self.clustered else 1, self._limits, before)
        self.slots: Sequence[Keys] = self.data.by_slot
        self.expires = self.data.expiry_times

    def __len__(self) -> int:
        """Number of keys, those that have expired and were not looked at since included."""
        return len(self.data) - sum([len(self.slots[slot]) for slot in self.hidden])

    def get_visible_keys(self, slot: int) -> Keys:
        """The keys of a slot, as far as they may be seen."""
        return {} if slot in self.hidden else self.slots[slot]

    def get_slot(self, key: bytes) -> int:
        """The index into `slots` where `key` lives."""
        return key_slot(key) if self.clustered else 0

    def get_mapping(self, key: bytes) -> Keys:
        """The dict in which `key` lives."""
        return self.slots[self.get_slot(key)]

    def keys(self) -> Iterator[bytes]:
        """All keys. The database must not change meanwhile."""
        return self.data.keys(self.hidden)

    def store(self, key: bytes, value: Value, expire_at_ms: int | None) -> None:
        """Put a key as it is: for loading, where nobody watches and nothing is propagated."""
        self.data.store(key, self.get_slot(key), value, expire_at_ms)
        if type(value) is Hash and value.expiries is not None:
            self.schedule_field_expiry(key, value)

    def unhide_slots(self, slots: Iterable[int]) -> None:
        """The keys of these slots may be seen from now on."""
        self.hidden.difference_update(slots)
        due, self._due_hidden_hashes = self._due_hidden_hashes, []
        for key in due:
            value = self.get_mapping(key).get(key)
            if type(value) is Hash:
                self.schedule_field_expiry(key, value)

    # Fields of hashes that expire -----------------------------------------------------------------------------------

    def schedule_field_expiry(self, key: bytes, value: Hash) -> int | None:
        """Remember when the next field of the hash at `key` expires. Returns that time (unix ms), None for never."""
        deadlines = value.expiries
        next_ms = None if deadlines is None else deadlines.find_next_expiry_ms()
        if deadlines is None or next_ms is None:
            return None
        if deadlines.scheduled_ms is None or next_ms < deadlines.scheduled_ms:
            deadlines.scheduled_ms = next_ms
            heappush(self._field_expiry_heap, (next_ms, key))
        return next_ms

    @property
    def next_field_expiry_ms(self) -> int | None:
        """When there may next be an expired field, in unix ms; None for never."""
        return self._field_expiry_heap[0][0] if self._field_expiry_heap else None

    def pop_due_hash(self, now_ms: int) -> tuple[bytes, Hash] | None:
        """A hash that is said to have an expired field by now; each is said once, until it is tracked again."""
        queue = self._field_expiry_heap
        while queue and queue[0][0] <= now_ms:
            when_ms, key = heappop(queue)
            value = self.get_mapping(key).get(key)
            if type(value) is Hash and value.expiries is not None and value.expiries.scheduled_ms == when_ms:
                value.expiries.scheduled_ms = None
                if self.hidden and self.get_slot(key) in self.hidden:
                    self._due_hidden_hashes.append(key)
                    continue
                return key, value
        return None

    def clear(self) -> list[Any]:
        """Drop everything. Returns what held it, so that the caller decides when to pay for freeing it."""
        for walker in self.walkers:
            walker.before_flush(self)
        dropped = [self.data, *self._listings.clear()]
        self._reset_keyspace(self.data)
        self._field_expiry_heap = []
        self._due_hidden_hashes = []
        return dropped

    def swap(self, other: Database) -> None:
        """Exchange the contents of two databases (SWAPDB); clients keep their numbers."""
        for walker in self.walkers + [one for one in other.walkers if one not in self.walkers]:
            walker.before_swap(self, other)
        self.data, other.data = other.data, self.data
        self.slots, other.slots = other.slots, self.slots
        self.expires, other.expires = other.expires, self.expires
        self._field_expiry_heap, other._field_expiry_heap = other._field_expiry_heap, self._field_expiry_heap
        self.hidden, other.hidden = other.hidden, self.hidden
        self._listings.clear()
        other._listings.clear()

    def random_key(self, random: RandomSource) -> bytes | None:
        """A key, each equally likely; None when there is none."""
        total = len(self)
        if not total:
            return None
        return self.data.get_key_at(random.randrange(total), self.hidden)

    def scan(self, cursor: int, count: int, only_slot: int | None = None) -> tuple[int, list[bytes]]:
        """About `count` keys from `cursor` on and the next cursor, 0 at the end.

        What is there from the first call to the last is returned at least once.
        """
        return self.data.scan(cursor, count, only_slot, self.hidden)

    def scan_value(self, key: bytes, entries: AnyFieldTable, position: int, count: int) -> tuple[int, list[bytes]]:
        """The next `count` names in the value at `key` and the next position, 0 at the end (HSCAN and its kin)."""
        if not isinstance(entries, dict):
            return entries.scan(position, count)
        return self._listings.get_page(key, entries, position, count)
