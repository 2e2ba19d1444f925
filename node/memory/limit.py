"""Enforce `maxmemory` on the node's data, client buffers and replication buffers (`accounting.py` counts them).

Before each write, the native engine compares its allocator's count with the limit and evicts keys itself. If it cannot,
`SlowPathFlags.OUT_OF_MEMORY` sends requests through the slow path, which calls `evict_if_needed`. The Python engine
sets that flag after every write, because it knows a value's new size only once it has measured it.
"""

from collections.abc import Callable, Collection
from operator import attrgetter
from typing import Protocol

from hashslot.node.base.logs import log
from hashslot.node.keyspace.database import Database, Walker
from hashslot.node.keyspace.lazy_free import LazyFreeQueue, is_slow_to_free
from hashslot.node.memory.accounting import Accounting, StreamBuffers
from hashslot.node.memory.client_census import ClientCensus
from hashslot.node.memory.clients import count_condemned_bytes, get_client_memory_limit
from hashslot.node.memory.eviction import EvictionPolicy, EvictionSampler
from hashslot.node.memory.key_access import KeyAccessTracker
from hashslot.node.memory.process import read_resident_bytes
from hashslot.node.memory.release import MemoryReleaser
from hashslot.node.memory.sizes import estimate_key_size
from hashslot.node.memory.transfers import TransferMemory
from hashslot.node.memory.working import WorkingMemory
from hashslot.node.protocol.registry import Args
from hashslot.node.search.state import SearchState
from hashslot.node.state.client import DELETIONS_BARRED, SlowPathFlags
from hashslot.node.state.core import NodeCore
from hashslot.node.stats.latency import LatencyMonitor
from hashslot.node.types.documents.json import OPEN_DOCUMENTS, OPEN_DOCUMENTS_KEPT

NO_LIMIT = (1 << 63) - 1
_NO_HEAP_LIMIT = 1 << 61
"""More than any heap, but less than the native engine counts once an allocation has failed (`HEAP_EXHAUSTED`)."""
_OUT_OF_MEMORY = int(SlowPathFlags.OUT_OF_MEMORY)
_REPLICA = int(SlowPathFlags.REPLICA)
_DATA = attrgetter("data")
_USED_MIN = 4096
"""Even an empty node exceeds `maxmemory 1`, which tests use to provoke OOM errors."""
_CHECK_INTERVAL_BYTES = 1 << 20
_KEYS_PER_CLOCK_CHECK = 16
_FREE_STEP_ELEMENTS = 500
_GROWTH_BYTES_PER_FREE_STEP = 128 * 1024
_BACKGROUND_NS = 500_000


class NativeEviction(Protocol):
    """The native engine's `NativeService`. It calls `check_limits` after `check_after_bytes` bytes of client traffic."""

    check_after_bytes: int
    client_bytes_max: int
    """Longer input of one client takes the slow path, which checks it against `maxmemory-clients`."""

    def set_memory_limit(self, heap_max: int, policy: int, samples: int, ns: int, lazily: bool, sole_database: int) -> None:
        """Configure the native engine to evict keys when its allocator counts more than `heap_max` bytes.

        `policy` is an `EvictionPolicy.native_code`, `samples` is `maxmemory-samples`, `ns` is the time that one write
        may spend evicting, and `lazily` is `lazyfree-lazy-eviction`. The engine may evict only from the database
        numbered `sole_database` (-1 for none).
        """

    def release_large_buffers(self) -> None:
        """Free the buffers that a large request has grown. No request may be running."""

    def evict(self, database: Database, ns: int, all: bool) -> bool:
        """Make the native engine evict keys from `database` for at most `ns` nanoseconds.

        With `all`, evict down to the memory limit; otherwise only down to the memory use that the previous call
        reached. Return False if the engine cannot continue until the caller has evicted a key in Python, and otherwise
        True.
        """


def compute_eviction_budget_ns(tenacity: int) -> int:
    """Convert `maxmemory-eviction-tenacity` to the time one request may spend evicting: 0.5 ms at 10, unlimited at 100."""
    if tenacity <= 10:
        return 50_000 * tenacity
    return NO_LIMIT if tenacity >= 100 else int(500_000 * 1.15 ** (tenacity - 10))


class MemoryLimiter:
    """Tracks the node's memory use, and evicts keys to keep it below `maxmemory`."""

    def __init__(
        self,
        core: NodeCore,
        accounting: Accounting,
        sampler: EvictionSampler,
        key_access: KeyAccessTracker,
        search: SearchState,
        latency: LatencyMonitor,
        paused_slots: Collection[int],
        measure_stream: Callable[[], StreamBuffers],
        propagate: Callable[[Database, Args], None],
        census: ClientCensus,
    ) -> None:
        """Start measuring the node's memory use, and subscribe to `maxmemory` and the other eviction settings."""
        self._key_access, self._search, self._latency, self._paused_slots = key_access, search, latency, paused_slots
        self._measure_stream, self._propagate = measure_stream, propagate
        self._core, self.accounting, self._sampler = core, accounting, sampler
        self._releaser = MemoryReleaser(accounting, core.databases, core.io)
        self._census = census
        self.lazy_free = LazyFreeQueue()
        """The deleted values that have yet to be freed. The server works through them between requests."""
        self.native: NativeEviction | None = None
        """The native engine, which evicts faster where it can."""
        self.is_full = False
        """Whether the last attempt to free memory found nothing to evict."""
        self.next_check_at_bytes = NO_LIMIT
        """The value of `Stats.net_input_bytes` at which `check_limits` is due."""
        self.working = WorkingMemory(core.config, core.io, core.clients, census, self._on_accounts_changed)
        self.transfers = TransferMemory(self._on_accounts_changed)
        self._synced_uncounted_bytes = 0
        self._exempt_buffer_bytes = 0
        """The AOF buffer, replica output beyond the backlog size, unsent replies to queries, and `count_condemned_bytes`."""
        self._buffer_bytes = self._pending_free_bytes = self._peak = self.peak_ms = 0
        self._overhead_bytes = 0
        """What `_count_all_but_backlog` returned when the node last had no keys. A flush does not free that."""
        self._size_at_first_free: int | None = None
        """The memory, with garbage, when lazy freeing began. None while nothing waits to be freed."""
        self._readers_of_flushed: list[tuple[Database, Walker]] = []
        self._first_database = 0
        self._is_exhausted = False
        self._sole_database: Database | None = None
        """The database that the native engine may evict from: set only if it is the only one with keys."""
        self._tolerated_excess = 0
        """The bytes still over the limit after the last eviction. Later requests evict only down to this level."""
        self._exceeded_since_ns = self._exceeded_ns = 0
        for name in (
            "maxmemory-policy", "maxmemory-samples", "maxmemory-eviction-tenacity", "lazyfree-lazy-eviction",
            "replica-ignore-maxmemory", "import-mode",
        ):  # fmt: skip
            core.config.on_change(name, self._on_setting_changed)
        core.config.on_change("maxmemory", self._on_maxmemory_changed)
        core.config.on_change("maxmemory-clients", lambda _: self.schedule_next_check())

    def start(self) -> None:
        """Measure memory use for the first time, and schedule the next check. Call this once all subsystems exist."""
        self.measure()
        self.schedule_next_check()

    def attach_native(self, native: NativeEviction) -> None:
        """Let the native engine evict keys and count client traffic from now on."""
        self.native = native
        self.schedule_next_check()

    # Accounting -------------------------------------------------------------------------------------------------------

    @property
    def used(self) -> int:
        """The bytes of data and buffers (`used_memory`), excluding deleted values that are about to be freed."""
        estimated = 0 if self.accounting.counts_garbage else self.working.held_bytes
        return max(_USED_MIN, self.accounting.count_data() - self._pending_free_bytes) + self._buffer_bytes + estimated

    @property
    def uncounted_bytes(self) -> int:
        """The part of `used` that is exempt from `maxmemory`, because evicting keys would not reduce it."""
        return self._exempt_buffer_bytes + self.working.held_bytes + self.transfers.count_bytes()

    def _on_accounts_changed(self) -> None:
        """Update the native engine's memory limit if the memory that is exempt from `maxmemory` has changed.

        Otherwise the engine would evict keys to make room for queries and transfers.
        """
        if self._core.config.maxmemory and self.uncounted_bytes != self._synced_uncounted_bytes:
            self._sync_native_limit()

    @property
    def peak(self) -> int:
        """The highest value of `used` measured so far."""
        return self._peak

    def measure(self, *, with_buffers: bool = True) -> None:
        """Measure the node's memory use, and update its recorded peak.

        Client, replica and AOF buffers are counted only if `with_buffers` is true: that takes time for each active client.
        """
        core = self._core
        self._buffer_bytes = self._exempt_buffer_bytes = 0
        if with_buffers:
            self._buffer_bytes = self.accounting.count_buffers()
            waiting = sum([client.output_bytes for client in self._census.replicas])
            stream = self._measure_stream()
            self._exempt_buffer_bytes = max(stream.payloads, waiting - core.config.repl_backlog_size) + stream.aof
            # A last step may overshoot the limit. Far more than that is the output of other commands.
            self._exempt_buffer_bytes += min(self.working.count_output(), 2 * self.working.limit)
            if get_client_memory_limit(core):
                self._exempt_buffer_bytes += count_condemned_bytes(core, self._census.sending)
        if self._pending_free_bytes and not core.io.is_freeing() and not self._is_flushed_data_in_use():
            self._pending_free_bytes = 0
        self._measure_overhead()
        if (used := self.used) > self._peak:
            self._peak, self.peak_ms = used, core.now_ms

    def _count_all_but_backlog(self) -> int:
        """Return `used_memory` less the buffers, the memory of queries and transfers, and the replication backlog."""
        held = self.working.held_bytes + self.transfers.count_bytes()
        return self.used - self._buffer_bytes - held - self._measure_stream().backlog

    def _measure_overhead(self) -> None:
        """Record the memory that the node uses without any data, if it has none now."""
        is_freeing = self.lazy_free or self._pending_free_bytes
        if self.accounting.counts_garbage and not is_freeing and not any(map(_DATA, self._core.databases)):
            self._overhead_bytes = self._count_all_but_backlog()

    def on_data_changed(self) -> None:
        """Make the next request check `maxmemory`, if it applies, because a key has changed. Used by the Python engine."""
        if self.limit != NO_LIMIT:
            self._core.flags.set(SlowPathFlags.OUT_OF_MEMORY, True)

    def drop_database(self, database: Database) -> None:
        """Remove all keys of `database`. They are freed incrementally, but count as freed immediately."""
        count = len(database)
        others = sum([len(other) for other in self._core.databases if other is not database])
        dropped = database.clear()
        if count:
            self._core.io.free_later(dropped)
            self._core.stats.lazyfreed_objects += count
            if self.accounting.counts_garbage and self._core.io.is_freeing():
                self._readers_of_flushed += [(database, walker) for walker in database.walkers]
                data = self._count_all_but_backlog() - self._overhead_bytes
                self._pending_free_bytes += max(0, data) * count // (count + others)
                self._sync_native_limit()

    def _is_flushed_data_in_use(self) -> bool:
        """Return whether a snapshot still reads keys that have been flushed. They are freed when it ends."""
        self._readers_of_flushed = [pair for pair in self._readers_of_flushed if pair[1] in pair[0].walkers]
        return bool(self._readers_of_flushed)

    def free_pending(self, queue: LazyFreeQueue, budget: int) -> None:
        """Free about `budget` elements of the deleted values in `queue`, and repeat that if memory has grown meanwhile.

        Clients can create and delete values faster than a fixed rate frees them. The steps therefore multiply with the
        growth since freeing began, until they keep up.
        """
        size = self.accounting.count_data() if self.accounting.counts_garbage else read_resident_bytes()
        first_size = size if self._size_at_first_free is None else self._size_at_first_free
        for _ in range(1 + max(0, size - first_size) // _GROWTH_BYTES_PER_FREE_STEP):
            self._free_elements(queue, budget)
        self._size_at_first_free = first_size if queue else None

    def _free_elements(self, queue: LazyFreeQueue, budget: int) -> None:
        """Free about `budget` elements of `queue`. What was already subtracted from `used` is not subtracted again."""
        if not self._pending_free_bytes:
            queue.free(budget)
            return
        before = self.accounting.count_data()
        queue.free(budget)
        freed = before - self.accounting.count_data()
        self._pending_free_bytes = max(0, self._pending_free_bytes - freed) if queue or self._is_flushed_data_in_use() else 0
        self._measure_overhead()
        self._sync_native_limit()

    # The limit ----------------------------------------------------------------------------------------------------

    @property
    def limit(self) -> int:
        """`maxmemory` in bytes, or `NO_LIMIT` if it is unset or this is a replica that ignores it."""
        config = self._core.config
        is_ignored = self._core.flags.mask & _REPLICA and config.replica_ignore_maxmemory
        return config.maxmemory if config.maxmemory and not is_ignored else NO_LIMIT

    @property
    def _policy(self) -> EvictionPolicy:
        """The eviction policy in effect. In `import-mode` nothing is evicted."""
        config = self._core.config
        return EvictionPolicy.from_name("noeviction" if config.import_mode else config.maxmemory_policy)

    def tick(self) -> None:
        """Measure memory, release what is unused, and start or stop eviction. Called periodically."""
        self.working.forget_sent_replies()
        self.measure(with_buffers=self.limit != NO_LIMIT)
        if self.native is not None:
            self.native.release_large_buffers()
        self._releaser.tick(self.used, self._census.output_bytes)
        self.schedule_next_check()
        if self._compute_excess() > 0 or self._check_exhausted():
            self.on_limit_exceeded()
            self._schedule_eviction()
        elif self._core.flags.mask & _OUT_OF_MEMORY or self.is_full:
            self._clear_out_of_memory()

    def _check_exhausted(self) -> bool:
        """Return whether the operating system has refused memory and still has none to spare. Logs each change."""
        is_exhausted = self.accounting.is_exhausted()
        if is_exhausted != self._is_exhausted:
            self._is_exhausted = is_exhausted
            log.warning(
                "The operating system refused an allocation, so writes fail with OOM. Delete keys, and set maxmemory "
                "below the memory that this process may use."
                if is_exhausted
                else "The operating system provides memory again, so writes are accepted."
            )
        return is_exhausted

    def schedule_next_check(self) -> None:
        """Arrange for `check_limits` to run after another megabyte of client input, or never if no memory limit is set.

        Also passes the current limit to the native engine.
        """
        self._sync_native_limit()
        client_limit, limited = get_client_memory_limit(self._core), self.limit != NO_LIMIT
        self.next_check_at_bytes = (
            self._core.stats.net_input_bytes + _CHECK_INTERVAL_BYTES if limited or client_limit else NO_LIMIT
        )
        if self.native is not None:
            # The allocator counts the AOF buffer, so its exemption must keep up while the disk is slow.
            must_check = client_limit or (limited and self._core.config.appendonly)
            self.native.check_after_bytes = _CHECK_INTERVAL_BYTES if must_check else NO_LIMIT
            self.native.client_bytes_max = client_limit or NO_LIMIT

    def check_limits(self) -> None:
        """Measure memory now, and enforce `maxmemory` and `maxmemory-clients`.

        Called between the periodic checks, after a large amount of client traffic.
        """
        if get_client_memory_limit(self._core):
            self._core.io.enforce_client_limits()
        self.measure()
        self.schedule_next_check()
        if self._compute_excess() > 0:
            self.on_limit_exceeded()

    def on_limit_exceeded(self) -> None:
        """Handle memory use above `maxmemory`: evict keys now if the native engine can do so.

        Otherwise set the node's OUT_OF_MEMORY flag. Each request then evicts keys first, and a command that needs
        memory fails with OOM if none can be evicted. Nothing is evicted in the middle of a transaction.
        """
        natively = self._sole_database is not None and not self.is_full and self._core.context.may_block
        if self._check_exhausted() or (self.limit != NO_LIMIT and not (natively and self.evict_if_needed())):
            self._core.flags.set(SlowPathFlags.OUT_OF_MEMORY, True)

    @property
    def is_eviction_due(self) -> bool:
        """Whether the next request, even a read, should try to evict keys. Valid only while the node is out of memory.

        It is false once an attempt has found nothing to evict, or has left the rest to background eviction.
        """
        return not self.is_full and not self._tolerated_excess

    def _compute_excess(self) -> int:
        """Return by how many bytes memory use exceeds `maxmemory`; zero or negative if it does not."""
        limit = self.limit
        return 0 if limit == NO_LIMIT else self.used - self.uncounted_bytes - limit

    def _sync_native_limit(self) -> None:
        """Pass the eviction settings and a memory limit to the native engine, if it is in use.

        That limit is `maxmemory`, adjusted for the differences between its allocator's count and what `maxmemory` limits.
        """
        if self.native is None:
            return
        core, limit = self._core, self.limit
        config, self._synced_uncounted_bytes = core.config, self.uncounted_bytes
        non_empty = [database for database in core.databases if len(database.data)] if limit != NO_LIMIT else []
        self._sole_database = non_empty[0] if len(non_empty) == 1 and self._can_evict() else None
        data_max = limit + self.uncounted_bytes - self._buffer_bytes
        heap_max = data_max + self.accounting.baseline + self._pending_free_bytes if data_max >= _USED_MIN else 0
        self.native.set_memory_limit(
            min(heap_max, _NO_HEAP_LIMIT),
            self._policy.native_code,
            config.maxmemory_samples,
            min(compute_eviction_budget_ns(config.maxmemory_eviction_tenacity), 1 << 40),
            config.lazyfree_lazy_eviction,
            -1 if self._sole_database is None else self._sole_database.index,
        )

    def _on_setting_changed(self, _: object) -> None:
        """Pass the eviction settings to the native engine after CONFIG SET has changed one of them.

        Also makes the next eviction aim for `maxmemory` itself, rather than the level at which the previous one
        stopped.
        """
        self._tolerated_excess = 0
        self._sync_native_limit()

    def _on_maxmemory_changed(self, limit: int) -> None:
        """Apply a new `maxmemory`. If it is already exceeded, log a warning and start evicting."""
        self.measure()
        self._sync_native_limit()
        if self._compute_excess() > 0:
            log.warning(
                "maxmemory is %d bytes, but %d bytes are already in use. Keys will be evicted or writes refused, "
                "according to maxmemory-policy.",
                limit, self.used,
            )  # fmt: skip
            self.on_limit_exceeded()
            self._schedule_eviction()

    # Eviction ---------------------------------------------------------------------------------------------------------

    def evict_if_needed(self) -> bool:
        """Evict keys if memory use exceeds `maxmemory`. Return False if it is over the limit and no key can be evicted.

        After False, only commands that need no more memory may run. Called before a request runs, and limited in time
        by `maxmemory-eviction-tenacity`. If the previous call ran out of time, this one evicts only down to the level
        that it reached, so that only the first of many requests in an event-loop iteration pays.
        """
        core = self._core
        began_ns = core.io.ticks_ns()
        if len(OPEN_DOCUMENTS) > OPEN_DOCUMENTS_KEPT and self.accounting.has_too_many_documents(self.limit):
            self._release_without_evicting(OPEN_DOCUMENTS_KEPT)
        succeeded = self._evict(compute_eviction_budget_ns(core.config.maxmemory_eviction_tenacity), self._tolerated_excess)
        self._latency.record("eviction-cycle", (core.io.ticks_ns() - began_ns) // 1_000_000)
        return succeeded

    def _evict(self, ns_max: int, allowed_excess: int) -> bool:
        """Evict keys until memory use is at most `allowed_excess` bytes above `maxmemory`, or `ns_max` ns have passed.

        Any remaining excess is evicted in the background. Return False if more must be freed but no key can be evicted.
        """
        core, count = self._core, 0
        if self._check_exhausted():
            self.is_full = True
            return False
        excess = self._compute_excess()
        if excess <= 0 or not self._can_evict():
            self._clear_out_of_memory()
            return True
        policy, until_ns = self._policy, core.io.ticks_ns() + ns_max
        if OPEN_DOCUMENTS and not self.lazy_free and not self._has_evictable_keys(policy):
            # A write that is admitted now could never be evicted, so closing documents must finish first. Every request
            # does this, so it takes about as long as the previous request took to open them.
            until_ns, allowed_excess = NO_LIMIT, 0
        if excess > allowed_excess:
            self._sync_native_limit()
        while excess > allowed_excess:
            is_slow_step = self._release_without_evicting(OPEN_DOCUMENTS_KEPT)
            if not is_slow_step:
                sole = self._sole_database
                if self.native is not None and sole is not None and self.native.evict(sole, ns_max, not allowed_excess):
                    break
                if not (policy.native_code and self._evict_one(policy)) and not self._try_before_refusing():
                    self.is_full, self._tolerated_excess = True, 0
                    self._start_exceeded_timer()
                    return False
            count += 1
            if (is_slow_step or count % _KEYS_PER_CLOCK_CHECK == 0) and core.io.ticks_ns() > until_ns:
                break
            excess = self._compute_excess()
        self._tolerated_excess = max(0, self._compute_excess())
        if self._tolerated_excess:
            self.is_full = False
            self._start_exceeded_timer()
            self._schedule_eviction()
        else:
            self._clear_out_of_memory()
        return True

    def _has_evictable_keys(self, policy: EvictionPolicy) -> bool:
        """Return whether `policy` allows any existing key to be evicted."""
        databases = self._core.databases
        return bool(policy.native_code) and (not policy.volatile_only or any(database.expires for database in databases))

    def _release_without_evicting(self, documents_kept: int) -> bool:
        """Free a little memory without evicting a key, and return False if there was nothing to free.

        This frees part of a deleted value, or else converts a parsed JSON document to text if more than `documents_kept`
        are parsed, or else asks the search indexes to release memory.
        """
        if self.accounting.counts_garbage and self.lazy_free:
            self.free_pending(self.lazy_free, _FREE_STEP_ELEMENTS)
        elif len(OPEN_DOCUMENTS) > documents_kept:
            OPEN_DOCUMENTS.close_oldest()
            self.accounting.recheck_documents()
        else:
            return self._search.release_memory()
        return True

    def _try_before_refusing(self) -> bool:
        """Try to avoid an OOM error after no key was found to evict, by freeing other memory and measuring again.

        Returns True if something was freed, if memory use is now within the limit, or if further sampling may find a key.
        """
        if self._release_without_evicting(0):
            return True
        if self._buffer_bytes >= self._compute_excess():
            self.measure()  # The buffers may have drained since they were last counted.
        return self._compute_excess() <= 0 or (self._policy.native_code != 0 and self._sampler.is_still_searching)

    def _can_evict(self) -> bool:
        """Return whether keys may be evicted now.

        They may not while writes are paused, a long script runs, data is loading, a restarted primary waits for its
        replicas, or a migration is handing over slots that have keys.
        """
        core = self._core
        return not core.flags.mask & DELETIONS_BARRED and not core.databases[0].has_keys_in(self._paused_slots)

    def _evict_one(self, policy: EvictionPolicy) -> bool:
        """Evict the one key that `policy` ranks first among all databases. Return False if none was found."""
        best: tuple[int, bytes, Database] | None = None
        databases = self._core.databases
        self._first_database = (self._first_database + 1) % len(databases)
        self._sampler.begin_round()
        for database in databases[self._first_database :] + databases[: self._first_database]:
            has_candidates = database.expires if policy.volatile_only else database.data
            candidate = self._sampler.choose_victim(database, policy) if has_candidates else None
            if candidate is not None and (best is None or candidate[0] > best[0]):
                best = *candidate, database
                if policy.is_random:
                    break
        if best is None:
            return False
        self._evict_key(best[2], best[1])
        return True

    def _evict_key(self, database: Database, key: bytes) -> None:
        """Delete `key` as evicted: propagate the deletion and notify observers."""
        core = self._core
        context, slot = core.context, database.get_slot(key)
        is_lazy = self.accounting.counts_garbage and is_slow_to_free(database.data.get_object(slot, key))
        size = estimate_key_size(database, key) if is_lazy else 0
        with context.save_selection():
            context.select_for_server(database, slot)
            context.discard(key)
            if size and core.io.is_freeing():
                self._pending_free_bytes += size
            self._key_access.forget(database, key)
            core.stats.evicted_keys += 1
            if not core.flags.mask & _REPLICA:
                self._propagate(database, [b"UNLINK" if core.config.lazyfree_lazy_eviction else b"DEL", key])
            core.observers.notify(database, "evicted", key)
        if size:
            self._sync_native_limit()

    def _schedule_eviction(self) -> None:
        """Evict keys in the background, unless the policy is `noeviction`."""
        if self._policy.native_code:
            self._core.io.scheduler.start(self._continue_eviction)

    def _continue_eviction(self) -> None:
        """Evict keys for half a millisecond if `maxmemory` is still exceeded, and schedule more if that is not enough."""
        if self._compute_excess() > 0:
            self._evict(_BACKGROUND_NS, 0)

    # Time spent over the limit ----------------------------------------------------------------------------------------

    def _clear_out_of_memory(self) -> None:
        """Mark the node as no longer out of memory, so that requests stop evicting keys or failing with OOM.

        Also stops counting the time spent above `maxmemory`, which INFO reports.
        """
        self.is_full, self._tolerated_excess = False, 0
        if self._core.flags.mask & _OUT_OF_MEMORY:
            self._core.flags.set(SlowPathFlags.OUT_OF_MEMORY, False)
            self._sync_native_limit()
        if self._exceeded_since_ns:
            self._exceeded_ns += self._core.io.ticks_ns() - self._exceeded_since_ns
            self._exceeded_since_ns = 0

    def _start_exceeded_timer(self) -> None:
        """Note the time at which memory use began to exceed `maxmemory`, for INFO, unless it is already noted."""
        if not self._exceeded_since_ns:
            self._exceeded_since_ns = self._core.io.ticks_ns()

    def get_exceeded_times_ms(self) -> tuple[int, int]:
        """Return the ms spent above `maxmemory` in total and in the current period (0 if not above it now), for INFO."""
        current = self._core.io.ticks_ns() - self._exceeded_since_ns if self._exceeded_since_ns else 0
        return (self._exceeded_ns + current) // 1_000_000, current // 1_000_000

    def reset_stats(self) -> None:
        """Reset the recorded time spent above `maxmemory` (CONFIG RESETSTAT)."""
        self._exceeded_since_ns = self._exceeded_ns = 0
