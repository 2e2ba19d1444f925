"""Which key goes when memory is full: of `maxmemory-samples` keys, and the worst that were met before, the one that was used
longest ago, is used least, or expires first.

The native engine chooses in C, by the same rules (`native/eviction.h`); here they are for plain Python.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, NamedTuple

from hashslot.node.engine.choice import NATIVE
from hashslot.node.engine.keyspace import Database
from hashslot.node.memory.sizes import get_native_keyspace

if TYPE_CHECKING:
    from hashslot.node.memory.interfaces import Node

_POOL_SIZE = 16
_ORDERS = {"lru": 1, "lrm": 1, "lfu": 2, "ttl": 3, "random": 4}
"""Under lru and lrm keys are noted for different reasons, and chosen alike."""
_VOLATILE_FLAG = 8


class EvictionPolicy(NamedTuple):
    """A `maxmemory-policy`. number: as the native engine has it; 0 where nothing is evicted. only_due: keys without a
    deadline stay."""

    native_code: int
    order: str
    volatile_only: bool

    @staticmethod
    @cache
    def from_name(name: str) -> EvictionPolicy:
        """By its name."""
        which, _, order = name.partition("-")
        only_due = which == "volatile"
        return EvictionPolicy(_ORDERS[order] + _VOLATILE_FLAG * only_due if order else 0, order, only_due)

    @property
    def is_random(self) -> bool:
        return self.order == "random"


class EvictionSampler:
    """Remembers what it has met, by database."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._pools: dict[int, dict[bytes, int]] = {}
        self._unsampled: dict[int, list[bytes]] = {}
        """Keys that were not drawn yet in this round."""
        self._policy = 0

    def choose_victim(self, database: Database, policy: EvictionPolicy) -> tuple[int, bytes] | None:
        """How much a key is worth removing, and the key; None where none may go."""
        samples = self._node.config.maxmemory_samples
        if NATIVE:
            served = _build_visible_slot_map(database) if database.hidden else None
            return get_native_keyspace(database).choose_eviction_candidate(policy.native_code, samples, served)
        if policy.native_code != self._policy:
            self._pools.clear()
            self._unsampled.clear()
            self._policy = policy.native_code
        found = self._sample_keys(database, policy, 1 if policy.is_random else samples)
        if policy.is_random:
            return (0, found[0]) if found else None
        met = self._pools.setdefault(database.index, {})
        met |= {key: self._compute_score(database, key, policy) for key in found}
        while met:
            key = max(met, key=met.__getitem__)
            worth = met.pop(key)
            if self._is_evictable(database, key, policy) and self._compute_score(database, key, policy) >= worth:
                for least in sorted(met, key=met.__getitem__)[: max(0, len(met) - _POOL_SIZE)]:
                    del met[least]
                return worth, key
        return None

    def _sample_keys(self, database: Database, policy: EvictionPolicy, count: int) -> list[bytes]:
        """So many keys that may go, or all there are: each once a round, which lists them."""
        found: list[bytes] = []
        left, random = self._unsampled.setdefault(database.index, []), self._node.random
        rounds = 0
        while len(found) < count:
            if not left:
                rounds += 1
                left += () if rounds > 1 else database.expires if policy.volatile_only else database.keys()
                if not left:
                    break
            at = random.randrange(len(left))
            left[at], left[-1] = left[-1], left[at]
            key = left.pop()
            if self._is_evictable(database, key, policy):
                found.append(key)
        return found

    def _is_evictable(self, database: Database, key: bytes, policy: EvictionPolicy) -> bool:
        slot = database.get_slot(key)
        return key in database.get_visible_keys(slot) and (not policy.volatile_only or key in database.expires)

    def _compute_score(self, database: Database, key: bytes, policy: EvictionPolicy) -> int:
        if policy.order == "ttl":
            return -database.expires[key]
        access = self._node.key_access
        return -access.get_frequency(database, key) if policy.order == "lfu" else access.get_idle_ms(database, key)


def _build_visible_slot_map(database: Database) -> bytes:
    """One byte a slot, 0 for those whose keys nobody may see."""
    slots = bytearray(b"\x01" * len(database.slots))
    for slot in database.hidden:
        slots[slot] = 0
    return bytes(slots)
