"""Which clients have to hear that a key has changed, since they may have cached it. Pure: clients are numbers here.

`ReadKeys` knows what each client has read. `Prefixes` is for those who want to hear of all keys that begin in some way, and
collects what changes until it is told.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Collection, Iterable


class TrackingTable:
    """The keys that clients have read and not heard of since. As in Redis a key is its name, whatever the database.

    readers: by key in the order in which they were first read; the client's id, or a set where there are several. A key that
    is cached mostly has one reader, and a number takes a tenth of a set's memory. slots: the keys of each slot; empty on a
    node without a cluster.
    """

    def __init__(self, clustered: bool) -> None:
        self.readers: OrderedDict[bytes, int | set[int]] = OrderedDict()
        self.slots: dict[int, set[bytes]] = {}
        self.pair_count = 0
        """How many pairs of a client and a key there are."""
        self._clustered = clustered

    def add(self, key: bytes, client: int, slot: int) -> bool:
        """This client has read a key. Returns whether nobody had before."""
        readers = self.readers.get(key)
        self.pair_count += 1
        if readers is None:
            self.readers[key] = client
            if self._clustered:
                self.slots.setdefault(slot, set()).add(key)
            return True
        if isinstance(readers, set):
            self.pair_count -= client in readers
            readers.add(client)
        elif readers != client:
            self.readers[key] = {readers, client}
        else:
            self.pair_count -= 1
        return False

    def pop_readers(self, key: bytes, slot: int) -> Collection[int]:
        """Forget a key that somebody has read. Returns who."""
        readers = self.readers.pop(key)
        if self._clustered:
            keys = self.slots[slot]
            keys.discard(key)
            if not keys:
                del self.slots[slot]
        found = readers if isinstance(readers, set) else (readers,)
        self.pair_count -= len(found)
        return found

    def clear(self) -> None:
        """Forget all."""
        self.readers.clear()
        self.slots.clear()
        self.pair_count = 0


class PrefixTable:
    """Beginnings of keys, who wants to hear of them, and what has changed since that was last told."""

    def __init__(self) -> None:
        self.listeners: dict[bytes, dict[int, None]] = {}
        self.pending: dict[bytes, dict[bytes, int]] = {}
        """By prefix: the keys, and which client changed each last; 0 for none."""
        self._lengths: tuple[int, ...] = ()

    def add(self, client: int, prefixes: Iterable[bytes]) -> None:
        """This client wants to hear of all keys that begin so."""
        for prefix in prefixes:
            self.listeners.setdefault(prefix, {})[client] = None
        self._update_prefix_lengths()

    def remove(self, client: int, prefixes: Iterable[bytes]) -> None:
        """It does not any more."""
        for prefix in prefixes:
            listeners = self.listeners[prefix]
            del listeners[client]
            if not listeners:
                del self.listeners[prefix]
                self.pending.pop(prefix, None)
        self._update_prefix_lengths()

    def _update_prefix_lengths(self) -> None:
        self._lengths = tuple({len(prefix) for prefix in self.listeners})

    def record_change(self, key: bytes, client: int) -> bool:
        """A key was changed by this client. Returns whether there was nothing to tell before, and is now."""
        had = bool(self.pending)
        for length in self._lengths:
            prefix = key[:length]
            if prefix in self.listeners:
                self.pending.setdefault(prefix, {})[key] = client
        return not had and bool(self.pending)

    def pop_pending(self) -> list[tuple[list[int], dict[bytes, int]]]:
        """What is to be told: for each prefix its listeners and, in order, the keys with those who changed them."""
        changed, self.pending = self.pending, {}
        return [(list(self.listeners[prefix]), dict(sorted(keys.items()))) for prefix, keys in sorted(changed.items())]


def find_overlap(prefixes: Iterable[bytes], others: Iterable[bytes]) -> tuple[bytes, bytes] | None:
    """The first of `prefixes` that begins as one of `others` does, or the other way round, and that one."""
    others = tuple(others)
    for one in prefixes:
        for other in others:
            if one.startswith(other) or other.startswith(one):
                return one, other
    return None
