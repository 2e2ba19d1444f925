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
from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.lazy_free import LazyFreeQueue, is_slow_to_free
from hashslot.node.memory.clients import get_client_memory_limit
from hashslot.node.memory.eviction import EvictionPolicy, EvictionSampler
from hashslot.node.memory.process import read_resident_bytes
from hashslot.node.memory.sizes import estimate_key_size, is_stored_natively

if NATIVE:
    from hashslot.node.engine.native.core import defrag_step, heap_usage, reset_external_usage

if TYPE_CHECKING:
    from hashslot.node.memory.interfaces import Node

log = logging.getLogger("hashslot")

NO_LIMIT = (1 << 63) - 1
_FRAGMENTATION_FACTOR = 8
"""When the process grows by a byte, so many of those that were thought to be free in it are not: they lie in pieces."""
_CHECK_INTERVAL_BYTES = 1 << 20
_KEYS_PER_CLOCK_CHECK = 16
_DEFRAG_STEP_WORDS = 1000
_BACKGROUND_NS = 500_000


class NativeEviction(Protocol):
    """`Service` of the native engine. unseen: how much clients may send and be sent before it calls `look`."""

    check_after_bytes: int

    def set_memory_limit(self, heap_max: int, policy: int, samples: int, ns: int, lazily: bool, alone: int) -> None: ...
    def evict(self, database: Database, ns: int, all: bool) -> bool: ...


def compute_eviction_budget_ns(tenacity: int) -> int:
    """How long one request may be busy evicting, by `maxmemory-eviction-tenacity`: 0.5 ms at 10, no bound at 100."""
    if tenacity <= 10:
        return 50_000 * tenacity
    return NO_LIMIT if tenacity >= 100 else int(500_000 * 1.15 ** (tenacity - 10))


class MemoryLimiter:
    """One per node."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.read_resident_bytes: Callable[[], int] = read_resident_bytes
        """Bytes that the system says the process has; a test may say something else."""
        self.native: NativeEviction | None = None
        """Who evicts where that is quick."""
        self.is_full = False
        """The last request that asked for room got none."""
        self.next_check_at_bytes = NO_LIMIT
        """At how many bytes received (`Stats.net_input_bytes`) the process is to be looked at again."""
        self.reusable_bytes = 0
        """Bytes that were evicted and lie free in Python's heap."""
        self.uncounted_bytes = 0
        """What `maxmemory` does not limit: the stream that waits for the disk, and for replicas beyond the backlog. To evict
        more keys for it would make it longer still."""
        self._python_bytes = self._pending_free_bytes = self._peak = self.peak_ms = 0
        self._sampler = EvictionSampler(node)
        self._first_database = 0
        self._eviction_scheduled = self._is_defragmenting = False
        self._sole_database: Database | None = None
        """The only one with keys, where the native engine may evict."""
        self._tolerated_excess = 0
        """How much more than may be was still used when the last one had made room."""
        self._exceeded_since_ns = self._exceeded_ns = 0
        for name in (
            "maxmemory-policy", "maxmemory-samples", "maxmemory-eviction-tenacity", "lazyfree-lazy-eviction",
            "replica-ignore-maxmemory", "import-mode",
        ):  # fmt: skip
            node.config.on_change(name, self._on_setting_changed)
        node.config.on_change("maxmemory", self._on_maxmemory_changed)
        node.config.on_change("maxmemory-clients", lambda _: self.schedule_next_check())
        self.measure()
        self.schedule_next_check()

    # Counting -----------------------------------------------------------------------------------------------------

    @property
    def used(self) -> int:
        """Bytes that this process takes, without what lies free in it for what comes next."""
        live = heap_usage()[0] if NATIVE else 0
        return max(0, live + self._python_bytes - self.reusable_bytes - self._pending_free_bytes)

    @property
    def peak(self) -> int:
        """The most that was used."""
        return self._peak

    def measure(self) -> None:
        """Ask the system what the process takes."""
        if NATIVE:
            reset_external_usage()
        held = heap_usage()[1] if NATIVE else 0
        rest = max(0, self.read_resident_bytes() - held)
        grown, self._python_bytes = rest - self._python_bytes, rest
        self.reusable_bytes = max(0, self.reusable_bytes - (grown * _FRAGMENTATION_FACTOR if grown > 0 else -grown))
        if self._pending_free_bytes and not self._node.io.is_freeing():
            self._pending_free_bytes = 0
        if (used := self.used) > self._peak:
            self._peak, self.peak_ms = used, self._node.now_ms
        waiting = sum([client.output_bytes for client in self._node.clients.values() if client.is_replica])
        self.uncounted_bytes = max(0, waiting - self._node.config.repl_backlog_size) + self._node.aof.writer.queued

    def drop_database(self, database: Database) -> None:
        """Drop all keys of a database. They are freed little by little, and count as gone at once."""
        count = len(database)
        others = sum([len(other) for other in self._node.databases if other is not database])
        dropped = database.clear()
        if count:
            self._pending_free_bytes += heap_usage()[0] * count // (count + others) if NATIVE else 0
            self._node.io.free_later(dropped)
            self._node.stats.lazyfreed_objects += count

    def free_pending(self, remains: LazyFreeQueue, pieces: int) -> None:
        """Free about so many elements of what was dropped."""
        before = heap_usage()[0] if NATIVE else 0
        remains.free(pieces)
        if self._pending_free_bytes:
            self._pending_free_bytes = (
                max(0, self._pending_free_bytes - before + heap_usage()[0]) if NATIVE and remains else 0
            )
            self._sync_native_limit()

    # The limit ----------------------------------------------------------------------------------------------------

    @property
    def limit(self) -> int:
        """Bytes that may be used; `NO_LIMIT` without one, or where it is the primary's to keep."""
        config = self._node.config
        follows = self._node.slow_path_flags & SlowPathFlags.REPLICA and config.replica_ignore_maxmemory
        return config.maxmemory if config.maxmemory and not follows else NO_LIMIT

    @property
    def _policy(self) -> EvictionPolicy:
        """While keys come from another server none is evicted."""
        config = self._node.config
        return EvictionPolicy.from_name("noeviction" if config.import_mode else config.maxmemory_policy)

    def tick(self) -> None:
        """Ten times a second."""
        if not self._is_defragmenting:
            self._defragment()
        self.measure()
        self._sync_native_limit()
        self.schedule_next_check()
        if self._compute_excess() > 0:
            self.on_limit_exceeded()
            self._schedule_eviction()
        elif self._node.slow_path_flags & SlowPathFlags.OUT_OF_MEMORY:
            self._clear_out_of_memory()

    def _defragment(self) -> None:
        """Where many keys have gone, move the others together, little by little: so their memory returns to the system."""
        self._is_defragmenting = NATIVE and defrag_step(_DEFRAG_STEP_WORDS)
        if self._is_defragmenting:
            self._node.io.call_later(1, self._defragment)

    def schedule_next_check(self) -> None:
        """`look` comes before the next tick if much is received till then."""
        limits_clients, limited = get_client_memory_limit(self._node) > 0, self.limit != NO_LIMIT
        self.next_check_at_bytes = (
            self._node.stats.net_input_bytes + _CHECK_INTERVAL_BYTES if limited or limits_clients else NO_LIMIT
        )
        if self.native is not None:
            self.native.check_after_bytes = _CHECK_INTERVAL_BYTES if limits_clients else NO_LIMIT

    def check_limits(self) -> None:
        """Much was received since the last tick."""
        self.schedule_next_check()
        if get_client_memory_limit(self._node):
            self._node.io.enforce_client_limits()
        self.measure()
        if self._compute_excess() > 0:
            self.on_limit_exceeded()

    def on_limit_exceeded(self) -> None:
        """More is used than may be: whoever writes has to ask for room first, unless the native engine sees to that."""
        natively = self.native is not None and self._sole_database is not None and not self.is_full
        if self.limit != NO_LIMIT and not (natively and self.evict_if_needed()):
            self._node.set_slow_path_flag(SlowPathFlags.OUT_OF_MEMORY, True)

    def _compute_excess(self) -> int:
        limit = self.limit
        return 0 if limit == NO_LIMIT else self.used - self.uncounted_bytes - limit

    def _sync_native_limit(self) -> None:
        if self.native is None:
            return
        node, limit = self._node, self.limit
        config = node.config
        held = [database for database in node.databases if len(database.data)]
        self._sole_database = held[0] if len(held) == 1 and self._can_evict() else None
        self.native.set_memory_limit(
            NO_LIMIT
            if limit == NO_LIMIT
            else max(0, limit + self.uncounted_bytes - self._python_bytes + self.reusable_bytes + self._pending_free_bytes),
            self._policy.native_code,
            config.maxmemory_samples,
            min(compute_eviction_budget_ns(config.maxmemory_eviction_tenacity), 1 << 40),
            config.lazyfree_lazy_eviction,
            -1 if self._sole_database is None else self._sole_database.index,
        )

    def _on_setting_changed(self, _: object) -> None:
        self._tolerated_excess = 0
        self._sync_native_limit()

    def _on_maxmemory_changed(self, limit: int) -> None:
        self.measure()
        self._sync_native_limit()
        if self._compute_excess() > 0:
            log.warning(
                "maxmemory is %d bytes, and %d are in use already, %d of them by the program itself. Keys will be evicted, "
                "or writes refused, as maxmemory-policy says.",
                limit, self.used, min(self.used, self._python_bytes),
            )  # fmt: skip
            self.on_limit_exceeded()
            self._schedule_eviction()

    # Making room --------------------------------------------------------------------------------------------------

    def evict_if_needed(self) -> bool:
        """Evict until no more is used than may be, or than the one before has left: of many who ask in one turn only the
        first takes its time. False when there is nothing to evict: then only those may run who take no more memory."""
        node = self._node
        began_ns = node.io.ticks_ns()
        has_room = self._evict(compute_eviction_budget_ns(node.config.maxmemory_eviction_tenacity), self._tolerated_excess)
        node.latency.record("eviction-cycle", (node.io.ticks_ns() - began_ns) // 1_000_000)
        return has_room

    def _evict(self, ns_max: int, enough: int) -> bool:
        """enough: so many bytes beyond the limit may stay, for now."""
        node, count = self._node, 0
        if self._compute_excess() <= 0 or not self._can_evict():
            self._clear_out_of_memory()
            return True
        policy, began_ns = self._policy, node.io.ticks_ns()
        if self._compute_excess() > enough:
            self._sync_native_limit()
        while self._compute_excess() > enough:
            alone = self._sole_database
            natively = self.native is not None and alone is not None and self.native.evict(alone, ns_max, not enough)
            if not natively and not (policy.native_code and self._evict_one(policy)):
                self.is_full, self._tolerated_excess = True, 0
                self._start_exceeded_timer()
                return False
            count += 1
            if natively or (count % _KEYS_PER_CLOCK_CHECK == 0 and node.io.ticks_ns() - began_ns > ns_max):
                break
        self._tolerated_excess = max(0, self._compute_excess())
        if self._tolerated_excess:
            self.is_full = False
            self._start_exceeded_timer()
            self._schedule_eviction()
        else:
            self._clear_out_of_memory()
        return True

    def _can_evict(self) -> bool:
        """Not while writes stand still, a script runs, or keys are held for another node."""
        node = self._node
        return (
            not node.slow_path_flags & (SlowPathFlags.PAUSED | SlowPathFlags.BUSY | SlowPathFlags.LOADING)
            and not node.migrations.paused_slots
        )

    def _evict_one(self, policy: EvictionPolicy) -> bool:
        """Remove the key that goes first; of several databases with any, that of the one where it is most due."""
        best: tuple[int, bytes, Database] | None = None
        databases = self._node.databases
        self._first_database = (self._first_database + 1) % len(databases)
        for database in databases[self._first_database :] + databases[: self._first_database]:
            found = self._sampler.choose_victim(database, policy) if len(database.data) else None
            if found is not None and (best is None or found[0] > best[0]):
                best = *found, database
                if policy.is_random:
                    break
        if best is None:
            return False
        self._evict_key(best[2], best[1])
        return True

    def _evict_key(self, database: Database, key: bytes) -> None:
        node = self._node
        context, client = node.context, node.context.client
        context.client = node.internal_client
        context.select_slot(database, database.get_slot(key))
        size, value = estimate_key_size(database, key), context.keys.get(key)
        if is_slow_to_free(value):
            self._pending_free_bytes += size
        elif not NATIVE or not (type(value) is bytes or is_stored_natively(value)):
            self.reusable_bytes += size
        del value
        context.discard(key)
        node.stats.evicted_keys += 1
        if not node.slow_path_flags & SlowPathFlags.REPLICA:
            node.propagate(database, [b"UNLINK" if node.config.lazyfree_lazy_eviction else b"DEL", key])
        node.notify_observers(database, "evicted", key)
        context.client = client

    def _schedule_eviction(self) -> None:
        """Go on evicting when others have had their turn."""
        if not self._eviction_scheduled and self._policy.native_code:
            self._eviction_scheduled = True
            self._node.io.call_later(0, self._continue_eviction)

    def _continue_eviction(self) -> None:
        self._eviction_scheduled = False
        if self._compute_excess() > 0:
            self._evict(_BACKGROUND_NS, 0)

    # For how long -------------------------------------------------------------------------------------------------

    def _clear_out_of_memory(self) -> None:
        self.is_full, self._tolerated_excess = False, 0
        if self._node.slow_path_flags & SlowPathFlags.OUT_OF_MEMORY:
            self._node.set_slow_path_flag(SlowPathFlags.OUT_OF_MEMORY, False)
            self._sync_native_limit()
        if self._exceeded_since_ns:
            self._exceeded_ns += self._node.io.ticks_ns() - self._exceeded_since_ns
            self._exceeded_since_ns = 0

    def _start_exceeded_timer(self) -> None:
        if not self._exceeded_since_ns:
            self._exceeded_since_ns = self._node.io.ticks_ns()

    def get_exceeded_times_ms(self) -> tuple[int, int]:
        """For how long more was used than may be, in all and since it last began (INFO)."""
        current = self._node.io.ticks_ns() - self._exceeded_since_ns if self._exceeded_since_ns else 0
        return (self._exceeded_ns + current) // 1_000_000, current // 1_000_000

    def reset_stats(self) -> None:
        """CONFIG RESETSTAT."""
        self._exceeded_since_ns = self._exceeded_ns = 0
