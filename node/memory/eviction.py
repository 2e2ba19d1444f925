"""Choose the key to evict when memory is full.

The candidates are `maxmemory-samples` random keys plus a pool of the best candidates from earlier samples. The one that
is least recently used, least frequently used or first to expire is chosen. The native engine applies the same rules in
C (`eviction.h`); this module implements them for the Python engine.
"""

from functools import cache
from typing import NamedTuple, Protocol

from hashslot.gossip.ids import RandomSource
from hashslot.node.keyspace.database import Database
from hashslot.node.memory.key_access import KeyAccessTracker
from hashslot.node.native.boundary import shared_constant
from hashslot.node.settings.config import Config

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


class EvictionSampler(Protocol):
    """An engine's way to choose the key to evict."""

    def choose_victim(self, database: Database, policy: EvictionPolicy) -> tuple[int, bytes] | None:
        """Sample `database` and return (score, key) for the best key to evict under `policy`, or None if none was found.

        The score lets the caller compare databases: the key with the higher score should be evicted first.
        """

    @property
    def is_still_searching(self) -> bool:
        """Whether the current search for a key to evict should go on: it has found none, but has not covered a database."""

    def begin_round(self) -> None:
        """Reset the sampler before all databases are searched for the next key to evict."""


class PoolSampler:
    """The Python engine's sampler, which keeps a pool of good candidates for each database."""

    is_still_searching = False

    def __init__(self, config: Config, key_access: KeyAccessTracker, random: RandomSource) -> None:
        """Create the sampler that picks which key to evict, by Redis's approximated LRU, LFU or TTL rule."""
        self._config, self._key_access, self._random = config, key_access, random
        self._pools: dict[int, dict[bytes, int]] = {}
        self._unsampled: dict[int, list[bytes]] = {}
        """For each database, the keys not yet sampled in this round."""
        self._policy = 0

    def begin_round(self) -> None:
        """Do nothing: this sampler needs no reset, because each of its searches for a key to evict is complete."""

    def choose_victim(self, database: Database, policy: EvictionPolicy) -> tuple[int, bytes] | None:
        """Sample `database`, and return (score, key) for the best key to evict under `policy`, or None if there is none.

        The best candidates of earlier samples are kept in a pool, and are considered too.
        """
        samples = self._config.maxmemory_samples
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

    def _sample_keys(self, database: Database, policy: EvictionPolicy, count: int) -> list[bytes]:
        """Return up to `count` random keys of `database` that `policy` allows to be evicted.

        Keys are drawn without replacement from a cached list, which is refilled when it runs out.
        """
        sample: list[bytes] = []
        unsampled, random = self._unsampled.setdefault(database.index, []), self._random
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
        access = self._key_access
        return -access.get_frequency(database, key) if policy.order == "lfu" else access.get_idle_ms(database, key)
