"""The tables behind client-side caching: which clients must be notified when a key changes. No I/O.

`TrackingTable` records the keys that each client has read. `PrefixTable` serves broadcast mode (BCAST): it records
which clients follow which prefixes, and collects changes until they are sent. Clients are identified by ID.
"""

from collections import OrderedDict
from collections.abc import Collection, Iterable
from typing import Protocol

from hashslot.node.text.literal_index import LiteralIndex


class TrackingFilter(Protocol):
    """The native engine's summary of both tables, by which it decides which changes to report (`native/net/tracking.h`)."""

    def adjust_tracked_count(self, key: bytes, by: int) -> None:
        """Note that clients now cache `key` (`by` is 1) or no longer do (`by` is -1)."""

    def clear_tracked_keys(self) -> None:
        """Note that clients no longer cache any key."""

    def adjust_prefix_count(self, prefix: bytes, by: int, lengths: Iterable[int]) -> None:
        """Note that BCAST clients now follow `prefix` (`by` is 1) or no longer do (-1). `lengths` are those in use."""


class TrackingTable:
    """The keys that clients have read and that have not been invalidated since. As in Redis, the database is ignored.

    Attributes:
        readers: For each key, in order of first read, a client ID or a set of IDs. Most keys have one reader, and an int
            takes a tenth of the memory of a set.
        slots: The tracked keys of each slot. Empty on a standalone node.
    """

    def __init__(self, clustered: bool, native: TrackingFilter | None = None) -> None:
        """Create an empty table of which clients have read which keys. If `clustered`, the keys are also indexed by slot."""
        self.readers: OrderedDict[bytes, int | set[int]] = OrderedDict()
        self.slots: dict[int, set[bytes]] = {}
        self.pair_count = 0
        """The number of (client, key) pairs."""
        self._clustered, self._native = clustered, native

    def add(self, key: bytes, client: int, slot: int) -> None:
        """Record that the client with ID `client` has read `key`."""
        readers = self.readers.get(key)
        if readers is None:
            if self._native is not None:
                self._native.adjust_tracked_count(key, 1)
            self.readers[key] = client
            self.pair_count += 1
            if self._clustered:
                self.slots.setdefault(slot, set()).add(key)
        elif isinstance(readers, set):
            self.pair_count += client not in readers
            readers.add(client)
        elif readers != client:
            self.readers[key] = {readers, client}
            self.pair_count += 1

    def pop_readers(self, key: bytes, slot: int) -> Collection[int]:
        """Stop tracking `key`, which must be tracked, and return the IDs of its readers."""
        readers = self.readers.pop(key)
        if self._native is not None:
            self._native.adjust_tracked_count(key, -1)
        if self._clustered:
            keys = self.slots[slot]
            keys.discard(key)
            if not keys:
                del self.slots[slot]
        client_ids = readers if isinstance(readers, set) else (readers,)
        self.pair_count -= len(client_ids)
        return client_ids

    def clear(self) -> None:
        """Forget all tracked keys and the clients that have read them."""
        self.readers.clear()
        self.slots.clear()
        self.pair_count = 0
        if self._native is not None:
            self._native.clear_tracked_keys()


class PrefixTable:
    """The key prefixes of BCAST clients, their listeners, and the changes not yet sent."""

    def __init__(self, native: TrackingFilter | None = None) -> None:
        """Create an empty table of the key prefixes that CLIENT TRACKING BCAST clients listen to."""
        self._index = LiteralIndex()
        self.listeners: dict[bytes, dict[int, None]] = self._index.items
        self.pending: dict[bytes, dict[bytes, int]] = {}
        """For each prefix, the changed keys and the ID of the client that last changed each (0 for none)."""
        self._native = native

    def add(self, client: int, prefixes: Iterable[bytes]) -> None:
        """Subscribe the client with ID `client` to all keys that start with one of `prefixes`."""
        for prefix in prefixes:
            if self._index.add(prefix, client) and self._native is not None:
                self._native.adjust_prefix_count(prefix, 1, self._index.lengths)

    def remove(self, client: int, prefixes: Iterable[bytes]) -> None:
        """Unsubscribe the client with ID `client` from `prefixes`."""
        for prefix in prefixes:
            if self._index.remove(prefix, client):
                self.pending.pop(prefix, None)
                if self._native is not None:
                    self._native.adjust_prefix_count(prefix, -1, self._index.lengths)

    def record_change(self, key: bytes, client: int) -> bool:
        """Queue an invalidation of `key` under every subscribed prefix that it starts with.

        `client` is the ID of the client that changed the key, or 0. Return True if these are the first queued
        invalidations, so that the caller must schedule sending them.
        """
        had_pending = bool(self.pending)
        for prefix in self._index.list_prefixes(key):
            self.pending.setdefault(prefix, {})[key] = client
        return not had_pending and bool(self.pending)

    def pop_pending(self) -> list[tuple[list[int], dict[bytes, int]]]:
        """Remove and return the queued invalidations, as one pair for each prefix.

        A pair holds the IDs of the clients that listen to the prefix, and a dict from each changed key, in sorted
        order, to the ID of the client that changed it (0 for none).
        """
        changed, self.pending = self.pending, {}
        return [(list(self.listeners[prefix]), dict(sorted(keys.items()))) for prefix, keys in sorted(changed.items())]
