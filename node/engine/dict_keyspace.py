"""The keys of a database in plain Python: one dict a slot, and one of the deadlines.

The native engine's `Keyspace` (native/keyspace.pxi) does the same over tables of its own; `keyspace.py` chooses.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import islice
from sys import getsizeof
from typing import Any

from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.engine.scan import DictScanner

_SLOT_BITS = 14
_LINEAR_LOOKUP_MAX = 1024


class DictKeyspace:
    """All keys of a database.

    by_slot: values by key, one dict a slot. deadlines: unix times in ms, for the keys that expire. limits, before: unused.
    """

    __slots__ = ("_key_lists", "_listings", "_unvisited_volatile_keys", "by_slot", "expiry_times", "snapshot_count")

    def __init__(self, count: int, limits: object = None, before: object = None) -> None:
        self.by_slot: list[dict[bytes, Any]] = [{} for _ in range(count)]
        self.expiry_times: dict[bytes, int] = {}
        self.snapshot_count = 0
        """How many walks read it, even after it was dropped."""
        self._listings = DictScanner()
        self._key_lists: dict[int, list[bytes]] = {}
        """By slot: the keys of a big one, as they were when one was last picked."""
        self._unvisited_volatile_keys: list[bytes] = []
        """Keys with a deadline that active expiry has still to look at in this round."""

    def __len__(self) -> int:
        return sum(map(len, self.by_slot))

    def __sizeof__(self) -> int:
        """The dicts alone, without what is in them."""
        return sum(map(getsizeof, self.by_slot)) + getsizeof(self.expiry_times)

    def store(self, key: bytes, slot: int, value: Any, deadline_ms: int | None) -> None:
        """Put a key with its value and its deadline."""
        self.by_slot[slot][key] = value
        if deadline_ms is None:
            self.expiry_times.pop(key, None)
        else:
            self.expiry_times[key] = deadline_ms

    def keys(self, hidden: Collection[int] = ()) -> Iterator[bytes]:
        """All keys, but for those of hidden slots. Nothing must change meanwhile."""
        for slot, keys in enumerate(self.by_slot):
            if slot not in hidden:
                yield from keys

    def get_key_at(self, place: int, hidden: Collection[int] = ()) -> bytes:
        """One of the keys, each at a place of its own from 0 on. O(number of slots); in a big slot, too: its places are
        only counted anew when one is asked for that has changed."""
        for slot, keys in enumerate(self.by_slot):
            if slot in hidden:
                continue
            if place < len(keys):
                return (
                    next(islice(keys, place, None))
                    if len(keys) <= _LINEAR_LOOKUP_MAX
                    else self._get_key_in_large_slot(slot, keys, place)
                )
            place -= len(keys)
        raise IndexError(place)

    def _get_key_in_large_slot(self, slot: int, keys: dict[bytes, Any], place: int) -> bytes:
        """The key at this place of a big slot. The more keys have come or gone, the likelier it is one of them."""
        places = self._key_lists.get(slot, [])
        if place >= len(places) or places[place] not in keys:
            places = self._key_lists[slot] = list(keys)
        return places[place]

    def scan(
        self, cursor: int, count: int, only_slot: int | None = None, hidden: Collection[int] = ()
    ) -> tuple[int, list[bytes]]:
        """About `count` keys from `cursor` on and the next cursor, 0 at the end; `scan.py` tells what is guaranteed.

        A cursor is position * 16384 + slot: slots upwards, within a slot positions downwards, 0 for all of it.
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

    def find_expired(self, now_ms: int, visits_max: int) -> list[bytes]:
        """Keys that are past their deadline among the next `visits_max` that have one: each call goes on behind the last.

        A listing of the keys with a deadline is taken once a round.
        """
        if not self._unvisited_volatile_keys:
            self._unvisited_volatile_keys = list(self.expiry_times)
        batch = self._unvisited_volatile_keys[-visits_max:]
        del self._unvisited_volatile_keys[-visits_max:]
        deadlines = self.expiry_times
        return [key for key in batch if deadlines.get(key, now_ms + 1) <= now_ms]
