"""How much memory this node takes, and what happens when that is more than `maxmemory`.

What is counted is the process, as the system sees it. Most of it is known at any moment: the tables of the native engine
and their entries, with every byte that is taken or given back (`native/heap.h`). The rest, which is Python's (the program,
big lists and sorted sets, buffers), is what the system says beyond that, read ten times a second. Python keeps much of what
is freed there for what comes next: so what was evicted counts as gone at once, until the process grows again.

The native engine compares its tables with their share before each write, and evicts by itself. When it can not, or where
there is none, the reason `Unusual.OUT_OF_MEMORY` sends requests the careful way, which asks `make_room`.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

from hashslot.node.engine.choice import NATIVE
from hashslot.node.engine.client import Unusual
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.lazy_free import Remains, takes_long
from hashslot.node.memory.clients import clients_limit
from hashslot.node.memory.eviction import Policy, Sampler
from hashslot.node.memory.process import resident_bytes
from hashslot.node.memory.sizes import is_in_tables, size_in

if NATIVE:
    from hashslot.node.engine.native.core import gather, heap, settle

if TYPE_CHECKING:
    from hashslot.node.memory.interfaces import Node

log = logging.getLogger("hashslot")

NO_LIMIT = (1 << 63) - 1
_GROWS = 8
"""When the process grows by a byte, so many of those that were thought to be free in it are not: they lie in pieces."""
_LOOK_AGAIN_BYTES = 1 << 20
_KEYS_A_LOOK = 16
_GATHERED_WORDS = 1000
_BACKGROUND_NS = 500_000


class Native(Protocol):
    """`Service` of the native engine. unseen: how much clients may send and be sent before it calls `look`."""

    unseen: int

    def limit(self, heap_max: int, policy: int, samples: int, ns: int, lazily: bool, alone: int) -> None: ...
    def evict(self, database: Database, ns: int, all: bool) -> bool: ...


def tenacity_ns(tenacity: int) -> int:
    """How long one request may be busy evicting, by `maxmemory-eviction-tenacity`: 0.5 ms at 10, no bound at 100."""
    if tenacity <= 10:
        return 50_000 * tenacity
    return NO_LIMIT if tenacity >= 100 else int(500_000 * 1.15 ** (tenacity - 10))


class Memory:
    """One per node."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.resident: Callable[[], int] = resident_bytes
        """Bytes that the system says the process has; a test may say something else."""
        self.native: Native | None = None
        """Who evicts where that is quick."""
        self.is_full = False
        """The last request that asked for room got none."""
        self.looks_at = NO_LIMIT
        """At how many bytes received (`Stats.net_input_bytes`) the process is to be looked at again."""
        self.idle = 0
        """Bytes that were evicted and lie free in Python's heap."""
        self.uncounted = 0
        """What `maxmemory` does not limit: the stream that waits for the disk, and for replicas beyond the backlog. To evict
        more keys for it would make it longer still."""
        self._rest = self._leaving = self._peak = self.peak_ms = 0
        self._sampler = Sampler(node)
        self._first = 0
        self._goes_on = self._gathers = False
        self._alone: Database | None = None
        """The only one with keys, where the native engine may evict."""
        self._left = 0
        """How much more than may be was still used when the last one had made room."""
        self._exceeded_since_ns = self._exceeded_ns = 0
        for name in (
            "maxmemory-policy", "maxmemory-samples", "maxmemory-eviction-tenacity", "lazyfree-lazy-eviction",
            "replica-ignore-maxmemory", "import-mode",
        ):  # fmt: skip
            node.config.on_change(name, self._changed)
        node.config.on_change("maxmemory", self._limit_changed)
        node.config.on_change("maxmemory-clients", lambda _: self.look_again())
        self.measure()
        self.look_again()

    # Counting -----------------------------------------------------------------------------------------------------

    @property
    def used(self) -> int:
        """Bytes that this process takes, without what lies free in it for what comes next."""
        live = heap()[0] if NATIVE else 0
        return max(0, live + self._rest - self.idle - self._leaving)

    @property
    def peak(self) -> int:
        """The most that was used."""
        return self._peak

    def measure(self) -> None:
        """Ask the system what the process takes."""
        if NATIVE:
            settle()
        held = heap()[1] if NATIVE else 0
        rest = max(0, self.resident() - held)
        grown, self._rest = rest - self._rest, rest
        self.idle = max(0, self.idle - (grown * _GROWS if grown > 0 else -grown))
        if self._leaving and not self._node.io.is_freeing():
            self._leaving = 0
        if (used := self.used) > self._peak:
            self._peak, self.peak_ms = used, self._node.now_ms
        waiting = sum([client.output_bytes for client in self._node.clients.values() if client.is_replica])
        self.uncounted = max(0, waiting - self._node.config.repl_backlog_size) + self._node.aof.tail.queued

    def drop(self, database: Database) -> None:
        """Drop all keys of a database. They are freed little by little, and count as gone at once."""
        count = len(database)
        others = sum([len(other) for other in self._node.databases if other is not database])
        dropped = database.clear()
        if count:
            self._leaving += heap()[0] * count // (count + others) if NATIVE else 0
            self._node.io.free_later(dropped)
            self._node.stats.freed_later += count

    def free(self, remains: Remains, pieces: int) -> None:
        """Free about so many elements of what was dropped."""
        before = heap()[0] if NATIVE else 0
        remains.free(pieces)
        if self._leaving:
            self._leaving = max(0, self._leaving - before + heap()[0]) if NATIVE and remains else 0
            self._tell_native()

    # The limit ----------------------------------------------------------------------------------------------------

    @property
    def limit(self) -> int:
        """Bytes that may be used; `NO_LIMIT` without one, or where it is the primary's to keep."""
        config = self._node.config
        follows = self._node.unusual & Unusual.REPLICA and config.replica_ignore_maxmemory
        return config.maxmemory if config.maxmemory and not follows else NO_LIMIT

    @property
    def _policy(self) -> Policy:
        """While keys come from another server none is evicted."""
        config = self._node.config
        return Policy.of("noeviction" if config.import_mode else config.maxmemory_policy)

    def tick(self) -> None:
        """Ten times a second."""
        if not self._gathers:
            self._gather()
        self.measure()
        self._tell_native()
        self.look_again()
        if self._excess() > 0:
            self.exceeded()
            self._go_on_soon()
        elif self._node.unusual & Unusual.OUT_OF_MEMORY:
            self._has_room()

    def _gather(self) -> None:
        """Where many keys have gone, move the others together, little by little: so their memory returns to the system."""
        self._gathers = NATIVE and gather(_GATHERED_WORDS)
        if self._gathers:
            self._node.io.call_later(1, self._gather)

    def look_again(self) -> None:
        """`look` comes before the next tick if much is received till then."""
        limits_clients, limited = clients_limit(self._node) > 0, self.limit != NO_LIMIT
        self.looks_at = self._node.stats.net_input_bytes + _LOOK_AGAIN_BYTES if limited or limits_clients else NO_LIMIT
        if self.native is not None:
            self.native.unseen = _LOOK_AGAIN_BYTES if limits_clients else NO_LIMIT

    def look(self) -> None:
        """Much was received since the last tick."""
        self.look_again()
        if clients_limit(self._node):
            self._node.io.look_at_clients()
        self.measure()
        if self._excess() > 0:
            self.exceeded()

    def exceeded(self) -> None:
        """More is used than may be: whoever writes has to ask for room first, unless the native engine sees to that."""
        natively = self.native is not None and self._alone is not None and not self.is_full
        if self.limit != NO_LIMIT and not (natively and self.make_room()):
            self._node.mark(Unusual.OUT_OF_MEMORY, True)

    def _excess(self) -> int:
        limit = self.limit
        return 0 if limit == NO_LIMIT else self.used - self.uncounted - limit

    def _tell_native(self) -> None:
        if self.native is None:
            return
        node, limit = self._node, self.limit
        config = node.config
        held = [database for database in node.databases if len(database.data)]
        self._alone = held[0] if len(held) == 1 and self._may_evict() else None
        self.native.limit(
            NO_LIMIT if limit == NO_LIMIT else max(0, limit + self.uncounted - self._rest + self.idle + self._leaving),
            self._policy.number,
            config.maxmemory_samples,
            min(tenacity_ns(config.maxmemory_eviction_tenacity), 1 << 40),
            config.lazyfree_lazy_eviction,
            -1 if self._alone is None else self._alone.index,
        )

    def _changed(self, _: object) -> None:
        self._left = 0
        self._tell_native()

    def _limit_changed(self, limit: int) -> None:
        self.measure()
        self._tell_native()
        if self._excess() > 0:
            log.warning(
                "maxmemory is %d bytes, and %d are in use already, %d of them by the program itself. Keys will be evicted, "
                "or writes refused, as maxmemory-policy says.",
                limit, self.used, min(self.used, self._rest),
            )  # fmt: skip
            self.exceeded()
            self._go_on_soon()

    # Making room --------------------------------------------------------------------------------------------------

    def make_room(self) -> bool:
        """Evict until no more is used than may be, or than the one before has left: of many who ask in one turn only the
        first takes its time. False when there is nothing to evict: then only those may run who take no more memory."""
        node = self._node
        began_ns = node.io.ticks_ns()
        has_room = self._evict(tenacity_ns(node.config.maxmemory_eviction_tenacity), self._left)
        node.latency.note("eviction-cycle", (node.io.ticks_ns() - began_ns) // 1_000_000)
        return has_room

    def _evict(self, ns_max: int, enough: int) -> bool:
        """enough: so many bytes beyond the limit may stay, for now."""
        node, count = self._node, 0
        if self._excess() <= 0 or not self._may_evict():
            self._has_room()
            return True
        policy, began_ns = self._policy, node.io.ticks_ns()
        if self._excess() > enough:
            self._tell_native()
        while self._excess() > enough:
            alone = self._alone
            natively = self.native is not None and alone is not None and self.native.evict(alone, ns_max, not enough)
            if not natively and not (policy.number and self._evict_one(policy)):
                self.is_full, self._left = True, 0
                self._note_excess()
                return False
            count += 1
            if natively or (count % _KEYS_A_LOOK == 0 and node.io.ticks_ns() - began_ns > ns_max):
                break
        self._left = max(0, self._excess())
        if self._left:
            self.is_full = False
            self._note_excess()
            self._go_on_soon()
        else:
            self._has_room()
        return True

    def _may_evict(self) -> bool:
        """Not while writes stand still, a script runs, or keys are held for another node."""
        node = self._node
        return not node.unusual & (Unusual.PAUSED | Unusual.BUSY | Unusual.LOADING) and not node.migrations.held

    def _evict_one(self, policy: Policy) -> bool:
        """Remove the key that goes first; of several databases with any, that of the one where it is most due."""
        best: tuple[int, bytes, Database] | None = None
        databases = self._node.databases
        self._first = (self._first + 1) % len(databases)
        for database in databases[self._first :] + databases[: self._first]:
            found = self._sampler.choose(database, policy) if len(database.data) else None
            if found is not None and (best is None or found[0] > best[0]):
                best = *found, database
                if policy.is_random:
                    break
        if best is None:
            return False
        self._remove(best[2], best[1])
        return True

    def _remove(self, database: Database, key: bytes) -> None:
        node = self._node
        context, client = node.context, node.context.client
        context.client = node.myself
        context.point_at(database, database.slot_of(key))
        size, value = size_in(database, key), context.keys.get(key)
        if takes_long(value):
            self._leaving += size
        elif not NATIVE or not (type(value) is bytes or is_in_tables(value)):
            self.idle += size
        del value
        context.discard(key)
        node.stats.evicted_keys += 1
        if not node.unusual & Unusual.REPLICA:
            node.propagate(database, [b"UNLINK" if node.config.lazyfree_lazy_eviction else b"DEL", key])
        node.observe(database, "evicted", key)
        context.client = client

    def _go_on_soon(self) -> None:
        """Go on evicting when others have had their turn."""
        if not self._goes_on and self._policy.number:
            self._goes_on = True
            self._node.io.call_later(0, self._go_on)

    def _go_on(self) -> None:
        self._goes_on = False
        if self._excess() > 0:
            self._evict(_BACKGROUND_NS, 0)

    # For how long -------------------------------------------------------------------------------------------------

    def _has_room(self) -> None:
        self.is_full, self._left = False, 0
        if self._node.unusual & Unusual.OUT_OF_MEMORY:
            self._node.mark(Unusual.OUT_OF_MEMORY, False)
            self._tell_native()
        if self._exceeded_since_ns:
            self._exceeded_ns += self._node.io.ticks_ns() - self._exceeded_since_ns
            self._exceeded_since_ns = 0

    def _note_excess(self) -> None:
        if not self._exceeded_since_ns:
            self._exceeded_since_ns = self._node.io.ticks_ns()

    def exceeded_ms(self) -> tuple[int, int]:
        """For how long more was used than may be, in all and since it last began (INFO)."""
        current = self._node.io.ticks_ns() - self._exceeded_since_ns if self._exceeded_since_ns else 0
        return (self._exceeded_ns + current) // 1_000_000, current // 1_000_000

    def forget_counts(self) -> None:
        """CONFIG RESETSTAT."""
        self._exceeded_since_ns = self._exceeded_ns = 0
