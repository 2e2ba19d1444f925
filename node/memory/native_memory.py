"""The native engine's memory accounting, access records and choice of keys to evict. Only that engine imports this."""

import _tracemalloc
from collections.abc import Sequence
from typing import Any, cast

from hashslot.node.keyspace.database import Database
from hashslot.node.memory.client_census import ClientCensus
from hashslot.node.memory.eviction import EvictionPolicy
from hashslot.node.memory.key_access import INITIAL_FREQUENCY, MS_PER_MINUTE, is_lrm_policy
from hashslot.node.native import core
from hashslot.node.settings.config import Config
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LLONG_MAX

_INPUT_MAX = 1 << 19
"""The engine keeps longer input in a Python object, which its allocator has already counted."""
_DEFRAG_STEP_BUCKETS = 1000
_BUCKETS_PER_SEARCH = 1 << 15
"""`SCAN_BUCKETS_MAX` of `eviction.c`."""
_BUCKETS_PER_KEY_MAX, _BUCKETS_PER_SLOT_MAX = 4, 16


class AllocatorAccounting:
    """Counts at the allocator. Implements `Accounting`."""

    allocator_name, counts_garbage = "hashslot", True

    def __init__(self, census: ClientCensus, config: Config) -> None:
        """Create the native engine's counter of `used_memory`, and start counting Python's allocations too."""
        self._census, self._config = census, config
        core.count_python_allocations(_tracemalloc.is_tracing())
        self.baseline = LLONG_MAX  # The first count lowers it.

    def count_data(self) -> int:
        """Return the bytes of the keys and values, and of everything else that Python holds for the node."""
        allocated = core.allocated_bytes()
        if allocated < self.baseline:
            self.baseline = allocated
        return allocated - self.baseline

    def count_buffers(self) -> int:
        """Return the bytes of the buffers that `count_data` leaves out: those of the native engine's sockets."""
        census = self._census
        census.update()
        inputs = [min(size, _INPUT_MAX) * count for size, count in census.query_sizes.items()]
        inputs += [min(replica.query_bytes, _INPUT_MAX) for replica in census.replicas]
        return census.output_bytes + sum(inputs)

    def count_idle(self) -> int:
        """Return the bytes lost to fragmentation: those that the native heap holds but does not use."""
        return core.count_heap_gaps()

    def recheck_documents(self) -> None:
        """Do nothing: the allocator's count already reflects any change in the size of JSON documents."""

    def has_too_many_documents(self, limit: int) -> bool:
        """Return False: the native engine need not limit the number of parsed JSON documents, as it reuses their memory."""
        return False

    def is_exhausted(self) -> bool:
        """Return whether the operating system has refused an allocation, and still has no memory to spare."""
        return core.is_heap_exhausted()

    def release_step(self) -> bool:
        """Compact a part of the heap, and return free pages to the operating system. Return whether there is more to do."""
        return core.release_step() | (self._config.activedefrag and core.defrag_step(_DEFRAG_STEP_BUCKETS))


class NativeAccessStore:
    """The native engine's access data: a 24-bit clock in each table entry, whose format is defined in `table.h`."""

    def __init__(self, config: Config, context: Context) -> None:
        """Create an accessor for the last-use times and LFU counters that the native engine stores with each key."""
        self._config, self._context = config, context
        self._is_recording = False

    @property
    def _is_lfu(self) -> bool:
        """Whether `maxmemory-policy` is allkeys-lfu or volatile-lfu."""
        return self._config.maxmemory_policy.endswith("lfu")

    def get(self, number: int, data: Any, key: bytes) -> tuple[int, int] | None:
        """Return (last use as Unix time in ms, LFU counter) for `key` in the native keyspace `data`.

        Return None if nothing is recorded. The database `number` is ignored.
        """
        clock = data.get_access_clock(key)
        if not clock:
            return None
        unit_ms, mask = (MS_PER_MINUTE, 0xFFFF) if self._is_lfu else (1000, 0xFFFFFF)
        now = self._context.now_ms // unit_ms
        ago = (now - (clock >> 8 if self._is_lfu else clock)) & mask
        return (now - ago) * unit_ms, clock & 255 if self._is_lfu else INITIAL_FREQUENCY

    def put(self, database: Database, key: bytes, last_ms: int, frequency: int) -> None:
        """Record `last_ms` (Unix time) as the last use of `key`, and `frequency` as its LFU counter.

        The key need not exist yet.
        """
        _get_keyspace(database).set_access_clock(key, self._encode_clock(last_ms, frequency))
        self.tick([database], is_recording=self._is_recording)

    def _encode_clock(self, last_ms: int, frequency: int) -> int:
        """Return the 24-bit value that the native engine stores with a key for eviction, like Redis's `lru` field.

        Under LFU it is `last_ms` in minutes (16 bits) followed by `frequency` (8 bits). Otherwise it is `last_ms` in
        seconds.
        """
        if self._is_lfu:
            return (last_ms // MS_PER_MINUTE & 0xFFFF) << 8 | frequency
        return last_ms // 1000 & 0xFFFFFF or 1

    def tick(self, databases: Sequence[Database], *, is_recording: bool) -> None:
        """Pass the current time and the LFU settings to the native keyspace of each of `databases`.

        If `is_recording`, Python records key accesses itself. Otherwise the keyspace records one on every lookup.
        """
        config, self._is_recording = self._config, is_recording
        growth = config.lfu_log_factor + 1 if self._is_lfu else 0
        clock, is_lrm = self._encode_clock(self._context.now_ms, INITIAL_FREQUENCY), is_lrm_policy(config.maxmemory_policy)
        for keyspace in map(_get_keyspace, databases):
            keyspace.configure_access_clock(clock, growth, config.lfu_decay_time, is_lrm)
            keyspace.touch_on_lookup = not is_recording

    def forget(self, database: Database, key: bytes) -> None:
        """Do nothing: the native engine stores the LRU and LFU data in the key's entry, so both are deleted together."""

    def swap(self, one: Database, other: Database) -> None:
        """Do nothing for SWAPDB: the native engine stores the LRU and LFU data with each key, so it moves with the keys."""


class NativeSampler:
    """Samples keys in C (`store/eviction.h`), in only a part of a large database per call. Implements `EvictionSampler`."""

    def __init__(self, config: Config) -> None:
        """Create the native engine's picker of keys to evict, whose sample size is `maxmemory-samples`."""
        self._config = config
        self._misses: dict[int, int] = {}
        """For each database, how many searches in a row have found no key."""
        self.is_still_searching = False

    def begin_round(self) -> None:
        """Begin a new search for a key to evict, by resetting `is_still_searching`."""
        self.is_still_searching = False

    def choose_victim(self, database: Database, policy: EvictionPolicy) -> tuple[int, bytes] | None:
        """Sample the next part of `database`, and return (score, key) for the best key to evict, or None if it has none."""
        served = _build_visible_slot_map(database) if database.hidden else None
        victim = _get_keyspace(database).choose_eviction_candidate(
            policy.native_code, self._config.maxmemory_samples, served
        )
        misses = self._misses[database.index] = 0 if victim else self._misses.get(database.index, 0) + 1
        if misses:
            buckets_max = _BUCKETS_PER_KEY_MAX * len(database.data) + _BUCKETS_PER_SLOT_MAX * len(database.slots)
            self.is_still_searching |= misses * _BUCKETS_PER_SEARCH <= buckets_max
        return victim


def _get_keyspace(database: Database) -> core.Keyspace:
    """Return the key store of `database`, with its native type."""
    return cast(core.Keyspace, database.data)


def _build_visible_slot_map(database: Database) -> bytes:
    """Return one byte per slot: 0 if a slot migration hides the slot's keys from clients, otherwise 1."""
    slots = bytearray(b"\x01" * len(database.slots))
    for slot in database.hidden:
        slots[slot] = 0
    return bytes(slots)
