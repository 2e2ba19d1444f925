"""Which key goes when memory is full: of `maxmemory-samples` keys, and the worst that were met before, the one that was used
longest ago, is used least, or expires first.

The native engine chooses in C, by the same rules (`native/eviction.h`); here they are for plain Python.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, NamedTuple

from hashslot.node.engine.choice import NATIVE
from hashslot.node.engine.keyspace import Database
from hashslot.node.memory.sizes import tables_of

if TYPE_CHECKING:
    from hashslot.node.memory.interfaces import Node

_REMEMBERED = 16
_ORDERS = {"lru": 1, "lrm": 1, "lfu": 2, "ttl": 3, "random": 4}
"""Under lru and lrm keys are noted for different reasons, and chosen alike."""
_ONLY_DUE = 8


class Policy(NamedTuple):
    """A `maxmemory-policy`. number: as the native engine has it; 0 where nothing is evicted. only_due: keys without a
    deadline stay."""

    number: int
    order: str
    only_due: bool

    @staticmethod
    @cache
    def of(name: str) -> Policy:
        """By its name."""
        which, _, order = name.partition("-")
        only_due = which == "volatile"
        return Policy(_ORDERS[order] + _ONLY_DUE * only_due if order else 0, order, only_due)

    @property
    def is_random(self) -> bool:
        return self.order == "random"


class Sampler:
    """Remembers what it has met, by database."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._met: dict[int, dict[bytes, int]] = {}
        self._left: dict[int, list[bytes]] = {}
        """Keys that were not drawn yet in this round."""
        self._policy = 0

    def choose(self, database: Database, policy: Policy) -> tuple[int, bytes] | None:
        """How much a key is worth removing, and the key; None where none may go."""
        samples = self._node.config.maxmemory_samples
        if NATIVE:
            served = _shown(database) if database.hidden else None
            return tables_of(database).choose(policy.number, samples, served)
        if policy.number != self._policy:
            self._met.clear()
            self._left.clear()
            self._policy = policy.number
        found = self._draw(database, policy, 1 if policy.is_random else samples)
        if policy.is_random:
            return (0, found[0]) if found else None
        met = self._met.setdefault(database.index, {})
        met |= {key: self._worth(database, key, policy) for key in found}
        while met:
            key = max(met, key=met.__getitem__)
            worth = met.pop(key)
            if self._may_go(database, key, policy) and self._worth(database, key, policy) >= worth:
                for least in sorted(met, key=met.__getitem__)[: max(0, len(met) - _REMEMBERED)]:
                    del met[least]
                return worth, key
        return None

    def _draw(self, database: Database, policy: Policy, count: int) -> list[bytes]:
        """So many keys that may go, or all there are: each once a round, which lists them."""
        found: list[bytes] = []
        left, random = self._left.setdefault(database.index, []), self._node.random
        rounds = 0
        while len(found) < count:
            if not left:
                rounds += 1
                left += () if rounds > 1 else database.expires if policy.only_due else database.keys()
                if not left:
                    break
            at = random.randrange(len(left))
            left[at], left[-1] = left[-1], left[at]
            key = left.pop()
            if self._may_go(database, key, policy):
                found.append(key)
        return found

    def _may_go(self, database: Database, key: bytes, policy: Policy) -> bool:
        slot = database.slot_of(key)
        return key in database.shown(slot) and (not policy.only_due or key in database.expires)

    def _worth(self, database: Database, key: bytes, policy: Policy) -> int:
        if policy.order == "ttl":
            return -database.expires[key]
        access = self._node.access
        return -access.frequency(database, key) if policy.order == "lfu" else access.idle_ms(database, key)


def _shown(database: Database) -> bytes:
    """One byte a slot, 0 for those whose keys nobody may see."""
    slots = bytearray(b"\x01" * len(database.slots))
    for slot in database.hidden:
        slots[slot] = 0
    return bytes(slots)
