"""The Python engine's memory accounting: a running total of the sizes of a keyspace's keys and values.

Every change to a key is announced first (`Walker.before_change`). The ledger then subtracts the key's size, and adds the
new size when it is next settled, between commands. A string's size is exact. That of any other value is estimated from
samples (`value_size.py`) and recorded, so that exactly as much is subtracted later as was added.
"""

from collections.abc import Sequence
from sys import getsizeof
from typing import Any

from hashslot.node.keyspace.value_size import estimate_value_size
from hashslot.node.types.documents.json import Json

KEY_OVERHEAD_BYTES = 176
"""The cost of a key beyond its name and value: its object header, its share of a dict, and its LRU or LFU record."""
_RECORD_BYTES = 96
"""The cost of a key's entry in one more dict, with an integer as its value."""


class SizeLedger:
    """The bytes that the keys of one `DictKeyspace` take.

    Attributes:
        changed: The slot of each key that may have changed since the last `settle`. These keys are not in the total.
    """

    __slots__ = ("_by_slot", "_expiry_times", "_open_documents", "_recorded", "_total", "changed")

    def __init__(self, by_slot: Sequence[dict[bytes, Any]], expiry_times: dict[bytes, int]) -> None:
        """Create a running total of the memory that a keyspace's keys and values use. The keyspace must be empty."""
        self._by_slot, self._expiry_times = by_slot, expiry_times
        self._total = 0
        self.changed: dict[bytes, int] = {}
        self._recorded: dict[bytes, int] = {}
        """The size that was added for each value that is not an immutable string."""
        self._open_documents: dict[bytes, int] = {}
        """The slot of each JSON document that was measured while open. It shrinks unannounced when it is closed."""

    def subtract(self, slot: int, key: bytes) -> None:
        """Subtract the size of `key`, which is about to change, from the memory total. `settle` adds its new size."""
        if key not in self.changed:
            self.changed[key] = slot
            value = self._by_slot[slot].get(key)
            if value is not None:
                self._total -= KEY_OVERHEAD_BYTES + len(key) + (self._recorded.pop(key, 0) or getsizeof(value))

    def settle(self) -> int:
        """Measure the changed keys, and return the bytes of all keys. Must not be called in the middle of a command."""
        for key, slot in self.changed.items():
            self._add(slot, key)
        self.changed.clear()
        return self._total + _RECORD_BYTES * len(self._expiry_times)

    def settle_key(self, key: bytes) -> None:
        """Measure `key`, which must be one of the changed keys, now."""
        self._add(self.changed.pop(key), key)

    def _add(self, slot: int, key: bytes) -> None:
        """Add the current size of `key` to the total, if the key exists."""
        value = self._by_slot[slot].get(key)
        if value is None:
            return
        if type(value) is bytes or type(value) is int:
            size = getsizeof(value)
        else:
            size = self._recorded[key] = estimate_value_size(value) + _RECORD_BYTES
            if type(value) is Json and value.may_close:
                self._open_documents[key] = slot
        self._total += KEY_OVERHEAD_BYTES + len(key) + size

    def recheck_documents(self) -> None:
        """Have the next `settle` measure again the JSON documents that were parsed when measured, but are now text."""
        for key, slot in list(self._open_documents.items()):
            value = self._by_slot[slot].get(key)
            if type(value) is not Json or not value.may_close:
                del self._open_documents[key]
                self.subtract(slot, key)
