"""The Python engine's keyspace: one dict per slot, and one dict of expiry times.

The native `Keyspace` has the same interface over its own hash tables. `node/keyspace/database.py` selects between them.
"""

from collections.abc import Collection, Iterator
from itertools import islice
from sys import getsizeof
from typing import Any

from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.keyspace.scan import DictScanner
from hashslot.node.keyspace.size_ledger import KEY_OVERHEAD_BYTES, SizeLedger
from hashslot.node.text.numbers import LLONG_MAX

NO_EXPIRY = -1
MISSING_KEY = KEEP_EXPIRY = -2

_SLOT_BITS = 14
_LINEAR_LOOKUP_MAX = 1024


class DictKeyspace:
    """All keys of one database.

    The constructor takes the number of slots. It ignores `limits` and `before`, which only the native keyspace uses.

    Attributes:
        by_slot: For each slot, the values by key.
        expiry_times: Unix time in ms for each key that expires.
        ledger: The bytes that the keys take.
    """

    __slots__ = (
        "_key_lists",
        "_listings",
        "_unvisited_volatile_keys",
        "by_slot",
        "expiry_times",
        "ledger",
        "snapshot_count",
    )

    def __init__(self, count: int, limits: object = None, before: object = None) -> None:
        """Create an empty keyspace with `count` slots.

        `limits` and `before` are ignored; only the native keyspace uses them.
        """
        self.by_slot: list[dict[bytes, Any]] = [{} for _ in range(count)]
        self.expiry_times: dict[bytes, int] = {}
        self.ledger = SizeLedger(self.by_slot, self.expiry_times)
        self.snapshot_count = 0
        """The number of snapshots that are reading this keyspace, even after it was dropped."""
        self._listings = DictScanner()
        self._key_lists: dict[int, list[bytes]] = {}
        """For each large slot, a cached list of its keys, for access by position."""
        self._unvisited_volatile_keys: list[bytes] = []
        """Keys with an expiry time that active expiry has not yet visited in this round."""

    def __len__(self) -> int:
        return sum(map(len, self.by_slot))

    def __bool__(self) -> bool:
        return any(self.by_slot)

    def __sizeof__(self) -> int:
        """Return the size of the dicts themselves, without their keys and values."""
        return sum(map(getsizeof, self.by_slot)) + getsizeof(self.expiry_times)

    def store(self, key: bytes, slot: int, value: Any, deadline_ms: int | None) -> None:
        """Store `value` at `key` in `slot`, with `deadline_ms` as its expiry time in Unix ms (None for no expiry)."""
        self.ledger.subtract(slot, key)
        self.by_slot[slot][key] = value
        self.ledger.settle_key(key)
        if deadline_ms is None:
            self.expiry_times.pop(key, None)
        else:
            self.expiry_times[key] = deadline_ms

    def seek(self, slot: int, key: bytes, is_access: bool) -> int:
        """Look up `key` in `slot`, and return its expiry time in Unix ms, `NO_EXPIRY` or `MISSING_KEY`.

        One of the methods with "found" in their name may follow, before anything else uses the keyspace. All but
        `replace_found` need a key that exists. The native keyspace records the time of a lookup that `is_access`.
        """
        return self.expiry_times.get(key, NO_EXPIRY) if key in self.by_slot[slot] else MISSING_KEY

    def get_found(self, slot: int, key: bytes) -> Any:
        """Return the value of `key`, for modification in place."""
        return self.by_slot[slot][key]

    read_found = get_found
    """The same for a caller that only reads. The native keyspace returns a copy of a value that is packed in its entry."""

    def get_found_class(self, slot: int, key: bytes) -> type:
        """Return the class of the value of `key`."""
        return type(self.by_slot[slot][key])

    def remove_found(self, slot: int, key: bytes) -> Any:
        """Delete `key`, and return what `get_object` would have returned for it."""
        self.expiry_times.pop(key, None)
        return self.by_slot[slot].pop(key)

    def set_found_expiry(self, slot: int, key: bytes, expiry_ms: int) -> None:
        """Set the expiry time of `key` in Unix ms, or remove it with `NO_EXPIRY`."""
        if expiry_ms == NO_EXPIRY:
            self.expiry_times.pop(key, None)
        else:
            self.expiry_times[key] = expiry_ms

    def replace_found(self, slot: int, key: bytes, value: Any, expiry_ms: int) -> Any:
        """Store `value` at `key`, with an expiry time in Unix ms, `NO_EXPIRY` or `KEEP_EXPIRY`.

        Return what `get_object` would have returned before.
        """
        keys = self.by_slot[slot]
        old, keys[key] = keys.get(key), value
        if expiry_ms != KEEP_EXPIRY:
            self.set_found_expiry(slot, key, expiry_ms)
        return old

    def get_object(self, slot: int, key: bytes) -> Any:
        """Return the value of `key` in `slot`, or None. The native keyspace returns only values that are Python objects."""
        return self.by_slot[slot].get(key)

    def peek(self, key: bytes) -> tuple[Any, int | None, int]:
        """Return the value of `key` or None, its expiry time or None, and its slot. This does not count as an access.

        The value must not be modified.
        """
        slot = key_slot(key) if len(self.by_slot) > 1 else 0
        return self.by_slot[slot].get(key), self.expiry_times.get(key), slot

    def measure_key(self, key: bytes) -> tuple[int, Any]:
        """Return the bytes that `key` takes apart from its value, and the value. Return (0, None) if it does not exist."""
        value = self.by_slot[key_slot(key) if len(self.by_slot) > 1 else 0].get(key)
        return 0 if value is None else KEY_OVERHEAD_BYTES + len(key), value

    def keys(self, hidden: Collection[int] = ()) -> Iterator[bytes]:
        """Iterate over all keys, skipping the slots listed in `hidden`. The keyspace must not change meanwhile."""
        for slot, keys in enumerate(self.by_slot):
            if slot not in hidden:
                yield from keys

    def get_key_at(self, index: int, hidden: Collection[int] = ()) -> bytes:
        """Return the key at position `index`, counting from 0 through all slots except those listed in `hidden`.

        Used to pick a random key. Takes O(number of slots), even with a large slot, whose key list is cached.
        """
        for slot, keys in enumerate(self.by_slot):
            if slot in hidden:
                continue
            if index < len(keys):
                return (
                    next(islice(keys, index, None))
                    if len(keys) <= _LINEAR_LOOKUP_MAX
                    else self._get_key_in_large_slot(slot, keys, index)
                )
            index -= len(keys)
        raise IndexError(index)

    def _get_key_in_large_slot(self, slot: int, keys: dict[bytes, Any], index: int) -> bytes:
        """Return the key at position `index` of `keys`, the dict of `slot`, from a cached list instead of by iterating.

        The list may be slightly out of date. It is rebuilt when the position is out of range or holds a deleted key,
        which gets more likely the more keys have changed.
        """
        key_list = self._key_lists.get(slot, [])
        if index >= len(key_list) or key_list[index] not in keys:
            key_list = self._key_lists[slot] = list(keys)
        return key_list[index]

    def scan(
        self, cursor: int, count: int, only_slot: int | None = None, hidden: Collection[int] = ()
    ) -> tuple[int, list[bytes]]:
        """Return one page for SCAN: the next cursor (0 at the end) and about `count` keys from `cursor` on.

        `only_slot` restricts the scan to one slot, and the slots listed in `hidden` are skipped. A key that exists
        throughout the scan is returned at least once (see `scan.py`).

        A cursor is `position * 16384 + slot`. Slots are visited in ascending order, and positions within a slot in
        descending order; position 0 starts a slot.
        """
        slot = cursor & (SLOT_COUNT - 1)
        position = cursor >> _SLOT_BITS
        if only_slot is not None:
            slot = only_slot
        last = len(self.by_slot) - 1 if only_slot is None else only_slot
        found: list[bytes] = []
        while slot <= last:
            if (keys := self.by_slot[slot]) and slot not in hidden:
                position, page = self._listings.get_page(slot, keys, position, count - len(found))
                found += page
                if position:
                    return position << _SLOT_BITS | slot, found
            position = 0
            slot += 1
            if len(found) >= count and slot <= last:
                return slot, found
        return 0, found

    @property
    def next_expiry_ms(self) -> int:
        """A lower bound for the next key's expiry time: 0 if any key has a TTL, and otherwise `LLONG_MAX`."""
        return 0 if self.expiry_times else LLONG_MAX

    def find_expired(self, now_ms: int, visits_max: int) -> list[bytes]:
        """Check up to `visits_max` keys that have an expiry time, and return those that have expired by `now_ms`.

        Each call continues where the previous one stopped. After the last key, the next call lists the keys again and
        starts over.
        """
        if not self._unvisited_volatile_keys:
            self._unvisited_volatile_keys = list(self.expiry_times)
        batch = self._unvisited_volatile_keys[-visits_max:]
        del self._unvisited_volatile_keys[-visits_max:]
        expiry_times = self.expiry_times
        return [key for key in batch if expiry_times.get(key, now_ms + 1) <= now_ms]
