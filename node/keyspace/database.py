"""One database: the keys of each slot and their expiry times.

A standalone node has a single slot, so every handler sees the same structure: the mapping of the request's slot holds
all keys that the request may name. Counting, listing, migrating and flushing a slot need no second index.

Value types are defined in `node/types/`. A string is `bytes`, `int` (if that is its canonical decimal form) or
`bytearray` (once modified in place). Every other type has its own class.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Protocol

from hashslot.cluster.slots import key_slot
from hashslot.gossip.ids import RandomSource
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.keyspace.dict_keyspace import DictKeyspace
from hashslot.node.keyspace.field_expiry_schedule import FieldExpirySchedule
from hashslot.node.keyspace.scan import DictScanner
from hashslot.node.native.boundary import shared_constant
from hashslot.node.native.choice import prefer_native
from hashslot.node.native.shared_fields import DatabaseFields
from hashslot.node.text.glob import compile_glob
from hashslot.node.types import EncodingSettings
from hashslot.node.types.hash import Hash
from hashslot.node.types.tables.field_tables import AnyFieldTable
from hashslot.node.types.tables.random_members import draw_index

Keyspace = prefer_native("Keyspace", DictKeyspace)
"""The key store of the engine in use. Its mappings behave like dicts."""

_match_keys: Callable[[Any, int, int, bytes, int], list[bytes]] | None = prefer_native("match_keys", None)
_NATIVE_PATTERN_MAX = shared_constant("NATIVE_PATTERN_MAX", 256)
"""Python matches a longer pattern, because its worst case is better."""

Value = Any
"""`bytes | int | bytearray`, or an instance of a class in `node/types/`."""

Keys = dict[bytes, Value]


_TTL_SAMPLES = 32
_TTL_REUSE_KEYS_MIN, _TTL_REUSE_MS = 64, 1000


def find_pattern_slot(pattern: bytes) -> int | None:
    """Return the slot shared by all keys that the glob `pattern` can match, or None if their slots may differ."""
    start = pattern.find(b"{")
    end = pattern.find(b"}", start + 1)
    has_tag = start >= 0 and end > start + 1  # After an empty tag, the whole key is hashed.
    deciding_part = pattern[:end] if has_tag else pattern
    return None if any(special in deciding_part for special in b"*?[\\") else key_slot(pattern)


class Walker(Protocol):
    """An incremental snapshot of a database, which must see every key as it was when the snapshot began.

    The Python engine's memory accounting is one too, because it must also learn of every change in advance.
    """

    def before_change(self, database: Database, slot: int, key: bytes) -> None:
        """Write the current value of `key` to the incremental snapshot now, unless the snapshot has already passed it.

        Called before the key is modified, created or deleted.
        """

    def before_flush(self, database: Database) -> None:
        """Prepare the incremental snapshot for a flush of `database`, which is about to happen.

        An RDB snapshot keeps the old keys and goes on writing them. A slot migration's snapshot stops.
        """

    def before_swap(self, one: Database, other: Database) -> None:
        """Prepare the incremental snapshot for an exchange of the contents of `one` and `other`, as by SWAPDB.

        An RDB snapshot follows the keys to the other database, and a slot migration's snapshot stops. Called once, if
        the snapshot covers either database.
        """


class Database(DatabaseFields):
    """One numbered database.

    Attributes:
        data: The key store.
        slots: The store's mapping for each slot.
        expires: The expiry time, as Unix time in ms, of each key that has one.
    """

    __slots__ = (
        "_due_hidden_hashes",
        "_field_schedule",
        "_limits",
        "_listings",
        "_ttl_estimate",
        "clustered",
        "expires",
        "hidden",
        "index",
        "slots",
    )  # fmt: skip

    def __init__(
        self, index: int, clustered: bool, limits: EncodingSettings | None = None, before: Database | None = None
    ) -> None:
        """Create the empty database number `index`, with 16,384 slots if `clustered` and otherwise one.

        `limits` holds the size settings for compact encodings. `before` is a database that this one may later replace;
        the native engine copies its LRU and LFU clock settings.
        """
        self.index = index
        self.clustered = clustered
        self._limits = limits
        self._reset_keyspace(None if before is None else before.data)
        self.walkers: list[Walker] = []
        self.hidden: set[int] = set()
        """Slots whose keys must not be seen or counted, because they are still being imported or have been exported."""
        self._listings = DictScanner()
        self._field_schedule = FieldExpirySchedule()
        self._due_hidden_hashes: list[bytes] = []
        """Hashes that came due while their slot was hidden. Nothing expires in hidden slots."""

    def _reset_keyspace(self, before: DictKeyspace | None) -> None:
        """Give this database a new, empty key store, by replacing `data`, `slots` and `expires`.

        The native engine copies the LRU and LFU clock settings from the old store `before`, if given.
        """
        self.data = Keyspace(SLOT_COUNT if self.clustered else 1, self._limits, before)
        self.slots: Sequence[Keys] = self.data.by_slot
        self.expires = self.data.expiry_times
        self._ttl_estimate = (0, 0)
        """When the average TTL was last estimated, as Unix time in ms, and the result."""

    def __len__(self) -> int:
        """Return the number of keys, including expired keys that have not been deleted yet.

        Keys in slots that a migration hides (still being imported, or already exported) are not counted.
        """
        return len(self.data) - sum([len(self.slots[slot]) for slot in self.hidden]) if self.hidden else len(self.data)

    def get_visible_keys(self, slot: int) -> Keys:
        """Return the key-to-value mapping of `slot` as clients may see it.

        It is empty if a slot migration is still importing the slot, or has already exported it.
        """
        return {} if slot in self.hidden else self.slots[slot]

    def get_slot(self, key: bytes) -> int:
        """Return the index into `slots` for `key`: its hash slot in a cluster, otherwise 0."""
        return key_slot(key) if self.clustered else 0

    def has_keys_in(self, slots: Iterable[int]) -> bool:
        """Return whether any of `slots` has a key."""
        return any(map(self.slots.__getitem__, slots))

    def get_mapping(self, key: bytes) -> Keys:
        """Return the key-to-value mapping of the slot that `key` belongs to, whether or not the key exists."""
        return self.slots[self.get_slot(key)]

    def keys(self) -> Iterator[bytes]:
        """Iterate over all keys, except those in slots that a migration is still importing or has already exported.

        The database must not change meanwhile.
        """
        return self.data.keys(self.hidden)

    def find_keys(self, pattern: bytes, cutoff_ms: int) -> list[bytes]:
        """Return the visible keys that match the glob `pattern` and have not expired by `cutoff_ms` (KEYS).

        `*` includes the empty key, which no other pattern with a star matches.
        """
        slot = find_pattern_slot(pattern) if self.clustered else None
        if _match_keys is not None and len(pattern) <= _NATIVE_PATTERN_MAX:
            first, end = (0, SLOT_COUNT) if slot is None else (slot, slot + 1)
            found = _match_keys(self.data, first, end, pattern, cutoff_ms)
            return [key for key in found if self.get_slot(key) not in self.hidden] if self.hidden else found
        candidates = self.keys() if slot is None else self.get_visible_keys(slot)
        matching = candidates if pattern == b"*" else filter(compile_glob(pattern), candidates)
        get_expiry_ms = self.expires.get
        return [key for key in matching if get_expiry_ms(key, cutoff_ms + 1) > cutoff_ms]

    def store(self, key: bytes, value: Value, expire_at_ms: int | None) -> None:
        """Store a key directly, without notifications or propagation. Used for loading data."""
        self.data.store(key, self.get_slot(key), value, expire_at_ms)
        if type(value) is Hash and value.expiries is not None:
            self.schedule_field_expiry(key, value)

    def delete_small_values(self, slot: int, keys: list[bytes]) -> list[bytes]:
        """Delete those `keys` of `slot` that the native engine can simply free, and return the others."""
        data: Any = self.data
        return keys if self.walkers or isinstance(data, DictKeyspace) else list(data.delete_small_values(slot, keys))

    def unhide_slots(self, slots: Iterable[int]) -> None:
        """Make the keys of `slots` visible to clients, after a slot migration had hidden them during their transfer.

        Hash fields whose expiry time passed while their slot was hidden are scheduled for expiry again.
        """
        self.hidden.difference_update(slots)
        due, self._due_hidden_hashes = self._due_hidden_hashes, []
        for key in due:
            value = self.get_mapping(key).get(key)
            if type(value) is Hash:
                self.schedule_field_expiry(key, value)

    # Hash field expiry ------------------------------------------------------------------------------------------------

    def schedule_field_expiry(self, key: bytes, value: Hash) -> int | None:
        """Schedule the hash `value` at `key` to be checked when its next field expires.

        Return that time as Unix time in ms, or None if no field has an expiry time.
        """
        next_ms = None if value.expiries is None else value.expiries.find_next_expiry_ms()
        if next_ms is not None:
            self._field_schedule.add(key, next_ms)
        return next_ms

    def _has_field_ttls(self, key: bytes) -> bool:
        """Return whether `key` holds a hash that has a field with a TTL."""
        value = self.data.get_object(self.get_slot(key), key)
        return type(value) is Hash and value.expiries is not None and value.expiries.find_next_expiry_ms() is not None

    def estimate_expiring_hashes(self) -> int:
        """Return the number of hashes that have field TTLs (`subexpiry` in INFO). Above 500, it is an estimate."""
        return self._field_schedule.estimate_current(self._has_field_ttls)

    def check_field_schedule(self) -> None:
        """Begin a sweep of the schedule of field expiry, if many of its hashes have been deleted. Called periodically."""
        if self._field_schedule.next_ms is not None:
            self._field_schedule.begin_sweep_if_needed(self._has_field_ttls)

    def sweep_field_schedule(self) -> bool:
        """Run one short step of that sweep, if there is one. Return whether there is more to do."""
        return self._field_schedule.sweep_step(self._has_field_ttls)

    def estimate_average_ttl_ms(self, now_ms: int) -> int:
        """Return the average TTL of a sample of the keys that have one (`avg_ttl` in INFO).

        Finding a sample can take a pass over all keys, so that of a large database is used for up to a second.
        """
        if not self.expires:
            return 0
        estimated_ms, average_ms = self._ttl_estimate
        if len(self.data) < _TTL_REUSE_KEYS_MIN or not 0 <= now_ms - estimated_ms < _TTL_REUSE_MS:
            ttls_ms = [max(0, expiry_ms - now_ms) for expiry_ms in islice(self.expires.values(), _TTL_SAMPLES)]
            average_ms = sum(ttls_ms) // len(ttls_ms)
            self._ttl_estimate = (now_ms, average_ms)
        return average_ms

    def is_expired(self, key: bytes, now_ms: int) -> bool:
        """Return whether `key` is still stored although its expiry time is at or before `now_ms`."""
        return self.expires.get(key, now_ms + 1) <= now_ms

    @property
    def next_field_expiry_ms(self) -> int | None:
        """The earliest time at which a hash field may expire, as Unix time in ms; None if nothing is scheduled."""
        return self._field_schedule.next_ms

    def pop_due_hash(self, now_ms: int) -> tuple[bytes, Hash] | None:
        """Return the next (key, hash) that is scheduled for a check of its expired fields by `now_ms`, or None.

        The hash is taken off the schedule until `schedule_field_expiry` is called for it again.
        """
        while (key := self._field_schedule.pop_due(now_ms)) is not None:
            if self._has_field_ttls(key):
                if self.hidden and self.get_slot(key) in self.hidden:
                    self._due_hidden_hashes.append(key)
                    continue
                return key, self.get_mapping(key)[key]
        return None

    def clear(self) -> list[Any]:
        """Remove all keys, and return the old containers so that the caller can decide when to free them."""
        for walker in self.walkers:
            walker.before_flush(self)
        dropped = [self.data, self._field_schedule, *self._listings.clear()]
        self._reset_keyspace(self.data)
        self._field_schedule = FieldExpirySchedule()
        self._due_hidden_hashes = []
        return dropped

    def swap(self, other: Database) -> None:
        """Exchange contents with `other` (SWAPDB). Clients keep their database numbers."""
        for walker in self.walkers + [candidate for candidate in other.walkers if candidate not in self.walkers]:
            walker.before_swap(self, other)
        self.data, other.data = other.data, self.data
        self.slots, other.slots = other.slots, self.slots
        self.expires, other.expires = other.expires, self.expires
        self._field_schedule, other._field_schedule = other._field_schedule, self._field_schedule
        self.hidden, other.hidden = other.hidden, self.hidden
        self._ttl_estimate, other._ttl_estimate = other._ttl_estimate, self._ttl_estimate
        self._listings.clear()
        other._listings.clear()

    def random_key(self, random: RandomSource) -> bytes | None:
        """Return a uniformly random key, or None if the database is empty."""
        total = len(self)
        if not total:
            return None
        return self.data.get_key_at(draw_index(total, random), self.hidden)

    def scan(self, cursor: int, count: int, only_slot: int | None = None) -> tuple[int, list[bytes]]:
        """Return one page for SCAN: the next cursor (0 at the end) and about `count` keys from `cursor` on.

        `only_slot` restricts the scan to one slot. A key that exists from the first call to the last is returned at
        least once.
        """
        return self.data.scan(cursor, count, only_slot, self.hidden)

    def scan_matching(self, cursor: int, count: int, pattern: bytes) -> tuple[int, list[bytes]]:
        """Return a page like `scan`, with only the keys that match the glob `pattern`. `*` includes the empty key."""
        if pattern == b"*":
            return self.scan(cursor, count)
        data: Any = self.data
        if isinstance(data, DictKeyspace) or len(pattern) > _NATIVE_PATTERN_MAX:
            cursor, keys = self.scan(cursor, count)
            return cursor, list(filter(compile_glob(pattern), keys))
        page: tuple[int, list[bytes]] = data.scan(cursor, count, None, self.hidden, pattern)
        return page

    def scan_value(self, key: bytes, entries: AnyFieldTable, position: int, count: int) -> tuple[int, list[bytes]]:
        """Return one page for HSCAN or a related command: the next cursor (0 at the end) and up to `count` names.

        `entries` holds the fields or members of the value at `key`. `position` is the previous cursor, or 0 to start.
        """
        if not isinstance(entries, dict):
            return entries.scan(position, count)
        return self._listings.get_page(key, entries, position, count)
