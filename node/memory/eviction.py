"""Choose the key to evict when memory is full.

The candidates are `maxmemory-samples` random keys plus a pool of the best candidates from earlier samples. The one that
is least recently used, least frequently used or first to expire is chosen. The native engine applies the same rules in
C (`eviction.h`); this module implements them for the Python engine.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, NamedTuple

from hashslot.node.engine.choice import NATIVE
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.native.boundary import shared_constant
from hashslot.node.memory.sizes import get_native_keyspace

if TYPE_CHECKING:
    from hashslot.node.memory.interfaces import Node

_POOL_SIZE = 16
_LRU = shared_constant("EVICT_LRU", 1)
_ORDERS = {
    "lru": _LRU,
    "lrm": _LRU,
    "lfu": shared_constant("EVICT_LFU", 2),
    "ttl": shared_constant("EVICT_TTL", 3),
    "random": shared_constant("EVICT_RANDOM", 4),
}
"""LRU and LRM differ in what counts as a use, but choose keys the same way."""
_VOLATILE_FLAG = shared_constant("EVICT_VOLATILE", 8)
_BUCKETS_PER_SEARCH = 1 << 15
"""`SCAN_BUCKETS_MAX` of `eviction.c`."""
_BUCKETS_PER_KEY_MAX, _BUCKETS_PER_SLOT_MAX = 4, 16


class EvictionPolicy(NamedTuple):
    """A parsed `maxmemory-policy`.

    Attributes:
        native_code: The policy's number in the native engine; 0 for `noeviction`.
        order: "lru", "lrm", "lfu", "ttl" or "random".
        volatile_only: Only keys with an expiry time may be evicted.
    """

    native_code: int
    order: str
    volatile_only: bool

    @staticmethod
    @cache
    def from_name(name: str) -> EvictionPolicy:
        """Parse a policy name such as "allkeys-lru"."""
        scope, _, order = name.partition("-")
        volatile_only = scope == "volatile"
        return EvictionPolicy(_ORDERS[order] + _VOLATILE_FLAG * volatile_only if order else 0, order, volatile_only)

    @property
    def is_random(self) -> bool:
        """Whether the policy evicts random keys (allkeys-random or volatile-random)."""
        return self.order == "random"


class EvictionSampler:
    """Samples keys for eviction, keeping a pool of good candidates for each database."""

    def __init__(self, node: Node) -> None:
        """Create the sampler that picks which key to evict, by Redis's approximated LRU, LFU or TTL rule."""
        self._node = node
        self._pools: dict[int, dict[bytes, int]] = {}
        self._unsampled: dict[int, list[bytes]] = {}
        """For each database, the keys not yet sampled in this round."""
        self._policy = 0
        self._misses: dict[int, int] = {}
        """For each database, how many native searches in a row have found no key."""
        self.is_still_searching = False
        """Set when a search has found no key, but has not covered its whole database yet. The caller resets it."""

    def choose_victim(self, database: Database, policy: EvictionPolicy) -> tuple[int, bytes] | None:
        """Sample `database` and return (score, key) for the best key to evict under `policy`, or None if there is none.

        The score lets the caller compare databases: the key with the higher score should be evicted first.
        """
        samples = self._node.config.maxmemory_samples
        if NATIVE:
            return self._choose_natively(database, policy, samples)
        if policy.native_code != self._policy:
            self._pools.clear()
            self._unsampled.clear()
            self._policy = policy.native_code
        sample = self._sample_keys(database, policy, 1 if policy.is_random else samples)
        if policy.is_random:
            return (0, sample[0]) if sample else None
        pool = self._pools.setdefault(database.index, {})
        pool |= {key: self._compute_score(database, key, policy) for key in sample}
        while pool:
            key = max(pool, key=pool.__getitem__)
            score = pool.pop(key)
            if self._is_evictable(database, key, policy) and self._compute_score(database, key, policy) >= score:
                for least in sorted(pool, key=pool.__getitem__)[: max(0, len(pool) - _POOL_SIZE)]:
                    del pool[least]
                return score, key
        return None

    def _choose_natively(self, database: Database, policy: EvictionPolicy, samples: int) -> tuple[int, bytes] | None:
        """Return the native engine's choice for `choose_victim`. It searches only part of a large database per call."""
        served = _build_visible_slot_map(database) if database.hidden else None
        victim: tuple[int, bytes] | None
        victim = get_native_keyspace(database).choose_eviction_candidate(policy.native_code, samples, served)
        misses = self._misses[database.index] = 0 if victim else self._misses.get(database.index, 0) + 1
        if misses:
            buckets_max = _BUCKETS_PER_KEY_MAX * len(database.data) + _BUCKETS_PER_SLOT_MAX * len(database.slots)
            self.is_still_searching |= misses * _BUCKETS_PER_SEARCH <= buckets_max
        return victim

    def _sample_keys(self, database: Database, policy: EvictionPolicy, count: int) -> list[bytes]:
        """Return up to `count` random keys of `database` that `policy` allows to be evicted.

        Keys are drawn without replacement from a cached list, which is refilled when it runs out.
        """
        sample: list[bytes] = []
        unsampled, random = self._unsampled.setdefault(database.index, []), self._node.random
        rounds = 0
        while len(sample) < count:
            if not unsampled:
                rounds += 1
                unsampled += () if rounds > 1 else database.expires if policy.volatile_only else database.keys()
                if not unsampled:
                    break
            index = random.randrange(len(unsampled))
            unsampled[index], unsampled[-1] = unsampled[-1], unsampled[index]
            key = unsampled.pop()
            if self._is_evictable(database, key, policy):
                sample.append(key)
        return sample

    def _is_evictable(self, database: Database, key: bytes, policy: EvictionPolicy) -> bool:
        """Return whether `policy` allows `key` to be evicted.

        The key must exist, and its slot must not be one that a migration is still importing or has already exported.
        Under a volatile policy, the key must also have an expiry time.
        """
        slot = database.get_slot(key)
        return key in database.get_visible_keys(slot) and (not policy.volatile_only or key in database.expires)

    def _compute_score(self, database: Database, key: bytes, policy: EvictionPolicy) -> int:
        """Return the eviction score of `key`; higher scores are evicted first.

        It is the idle time under LRU, the negated frequency under LFU, and the negated expiry time under volatile-ttl.
        """
        if policy.order == "ttl":
            return -database.expires[key]
        access = self._node.key_access
        return -access.get_frequency(database, key) if policy.order == "lfu" else access.get_idle_ms(database, key)


def _build_visible_slot_map(database: Database) -> bytes:
    """Return one byte per slot: 0 if a slot migration hides the slot's keys from clients, otherwise 1."""
    slots = bytearray(b"\x01" * len(database.slots))
    for slot in database.hidden:
        slots[slot] = 0
    return bytes(slots)
