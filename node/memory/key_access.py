"""Record when and how often keys are used, for eviction, OBJECT IDLETIME and OBJECT FREQ.

In the Python engine, recording costs a dict store per request and about 100 bytes per key. It therefore starts only
when needed: with an LRU, LRM or LFU `maxmemory-policy`, the first OBJECT IDLETIME, or RESTORE with IDLETIME or FREQ.
From then on, `SlowPathFlags.RECORDING_ACCESS` sends requests through the executor's slow path, which calls
`record_access`. A key that has not been used since counts as used when recording started, so an idle time can be too
short but never too long.

In the native engine, every entry has a field for this data, in seconds or minutes as in Redis, and native handlers
always update it. Until recording starts, a Python handler updates it with every lookup, even for a command such as DUMP
that does not count as a use.

Under an LRM policy (Redis 8.8), a key counts as used only when it is modified.

The frequency is Redis's logarithmic counter (`evict.c`). It ranges from 0 to 255, starts at 5, grows with decreasing
probability, and drops by one every `lfu-decay-time` minutes.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from hashslot.node.engine.choice import NATIVE
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.registry import Args, Command
from hashslot.node.memory.sizes import get_native_keyspace
from hashslot.node.persistence.rdb import encode_eviction_info
from hashslot.node.persistence.records import KeyRecord

if TYPE_CHECKING:
    from hashslot.node.engine.interfaces import Node

_INITIAL_FREQUENCY = 5
_FREQUENCY_MAX = 255
_MS_PER_MINUTE = 60_000
_NO_TOUCH_COMMANDS = frozenset(("ttl", "pttl", "expiretime", "pexpiretime", "dump", "exists", "type", "memory|usage"))
_PRUNE_THRESHOLD = 1024


def _counts_as_access(command: Command) -> bool:
    """Return whether `command` updates its keys' LRU and LFU data. Commands such as TTL, TYPE and OBJECT do not."""
    if command.name in _NO_TOUCH_COMMANDS or command.name.startswith("object|"):
        return False
    return any(spec.flags != "not_key" for spec in command.keys)


class _DictAccessStore:
    """The Python engine's access data, in one dict per database: the last use as Unix ms, times 256, plus the frequency."""

    def __init__(self) -> None:
        """Create the Python engine's empty store of each key's last-use time and LFU counter."""
        self._by_database: dict[int, dict[bytes, int]] = {}

    def get(self, number: int, data: Any, key: bytes) -> tuple[int, int] | None:
        """Return (last use in Unix ms, LFU counter) for `key` in database `number`, or None if nothing is recorded.

        `data` is ignored; only the native engine's store needs it.
        """
        record = self._by_database.get(number, {}).get(key)
        return None if record is None else divmod(record, 256)

    def put(self, database: Database, key: bytes, last_ms: int, frequency: int) -> None:
        """Record `last_ms` (Unix time) as the last use of `key`, and `frequency` as its LFU counter.

        The key need not exist yet. Occasionally prunes the records of deleted keys.
        """
        records = self._by_database.setdefault(database.index, {})
        if key not in records and records and len(records) % _PRUNE_THRESHOLD == 0 and len(records) > 2 * len(database):
            records = {name: record for name, record in records.items() if name in database.get_mapping(name)}
            self._by_database[database.index] = records
        records[key] = last_ms * 256 + frequency

    def forget(self, database: Database, key: bytes) -> None:
        """Drop the record of `key`."""
        self._by_database.get(database.index, {}).pop(key, None)

    def swap(self, one: Database, other: Database) -> None:
        """Exchange the last-use times and LFU counters recorded for the keys of two databases (SWAPDB)."""
        records, first, second = self._by_database, one.index, other.index
        records[first], records[second] = records.get(second, {}), records.get(first, {})


class _NativeAccessStore:
    """The native engine's access data: a 24-bit clock in each table entry, whose format is defined in `table.h`."""

    def __init__(self, node: Node) -> None:
        """Create an accessor for the last-use times and LFU counters that the native engine stores with each key."""
        self._node = node
        self.touch_on_lookup = True

    @property
    def _is_lfu(self) -> bool:
        """Whether `maxmemory-policy` is allkeys-lfu or volatile-lfu."""
        return self._node.config.maxmemory_policy.endswith("lfu")

    def get(self, number: int, data: Any, key: bytes) -> tuple[int, int] | None:
        """Return (last use as Unix time in ms, LFU counter) for `key` in the native keyspace `data`.

        Return None if nothing is recorded. The database `number` is ignored.
        """
        clock = data.get_access_clock(key)
        if not clock:
            return None
        unit_ms, mask = (_MS_PER_MINUTE, 0xFFFF) if self._is_lfu else (1000, 0xFFFFFF)
        now = self._node.now_ms // unit_ms
        ago = (now - (clock >> 8 if self._is_lfu else clock)) & mask
        return (now - ago) * unit_ms, clock & 255 if self._is_lfu else _INITIAL_FREQUENCY

    def put(self, database: Database, key: bytes, last_ms: int, frequency: int) -> None:
        """Record `last_ms` (Unix time) as the last use of `key`, and `frequency` as its LFU counter.

        The key need not exist yet.
        """
        get_native_keyspace(database).set_access_clock(key, self._encode_clock(last_ms, frequency))
        self.tick([database])

    def _encode_clock(self, last_ms: int, frequency: int) -> int:
        """Return the 24-bit value that the native engine stores with a key for eviction, like Redis's `lru` field.

        Under LFU it is `last_ms` in minutes (16 bits) followed by `frequency` (8 bits). Otherwise it is `last_ms` in
        seconds.
        """
        if self._is_lfu:
            return (last_ms // _MS_PER_MINUTE & 0xFFFF) << 8 | frequency
        return last_ms // 1000 & 0xFFFFFF or 1

    def tick(self, databases: Sequence[Database]) -> None:
        """Give each native keyspace the current time and LFU settings, with which it records key accesses."""
        config = self._node.config
        growth = config.lfu_log_factor + 1 if self._is_lfu else 0
        clock, is_lrm = self._encode_clock(self._node.now_ms, _INITIAL_FREQUENCY), is_lrm_policy(config.maxmemory_policy)
        for keyspace in map(get_native_keyspace, databases):
            keyspace.configure_access_clock(clock, growth, config.lfu_decay_time, is_lrm)
            keyspace.touch_on_lookup = self.touch_on_lookup


def is_lrm_policy(policy: str) -> bool:
    """Return whether `policy` evicts the least recently modified keys."""
    return policy.endswith("lrm")


class KeyAccessTracker:
    """Records the last use and access frequency of the node's keys. Times are Unix time in ms."""

    is_notified_natively = True

    def __init__(self, node: Node) -> None:
        """Create the tracker of when and how often the node's keys are used, for eviction and OBJECT IDLETIME and FREQ.

        Recording starts at once only if `maxmemory-policy` needs it.
        """
        self._node = node
        self.started_ms = 0
        """When recording started; 0 while it is off."""
        self._store = _NativeAccessStore(node) if NATIVE else _DictAccessStore()
        node.config.on_change("maxmemory-policy", self._on_policy_changed)
        self._on_policy_changed(node.config.maxmemory_policy)
        self.tick()

    @property
    def is_lfu(self) -> bool:
        """Whether an LFU policy is active, under which frequencies are counted and idle times are not reported."""
        return self._node.config.maxmemory_policy.endswith("lfu")

    def start_recording(self) -> None:
        """Start recording when and how often each key is used, for LRU and LFU. Does nothing if already recording."""
        if not self.started_ms:
            self.started_ms = self._node.now_ms
            self._node.set_slow_path_flag(SlowPathFlags.RECORDING_ACCESS, True)
            if isinstance(self._store, _NativeAccessStore):
                self._store.touch_on_lookup = False
            self.tick()

    def record_access(self, client: Client, command: Command, args: Args) -> None:
        """Update the last-use time and LFU counter of the keys of a request that is about to run.

        As in Redis, commands such as TTL and TYPE do not count, nor do clients with CLIENT NO-TOUCH except for TOUCH.
        Does nothing while recording is off, or under a least-recently-modified policy.
        """
        if not self.started_ms or is_lrm_policy(self._node.config.maxmemory_policy):
            return
        if command.name != "touch" and (client.no_touch or not _counts_as_access(command)):
            return
        database, now_ms = client.database, self._node.now_ms
        for key in command.get_keys(args):
            exists = key in database.get_mapping(key)
            frequency = self._increment_frequency(self.get_frequency(database, key)) if exists else _INITIAL_FREQUENCY
            self._store.put(database, key, now_ms, frequency)

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """Set the last-use time of a modified key to now. Called only under a least-recently-modified eviction policy."""
        self._store.put(database, key, self._node.now_ms, _INITIAL_FREQUENCY)

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        """Give the native engine the current time and LFU settings again, when a database is flushed or replaced.

        The engine needs them to record when and how often keys are used. Both arguments are ignored.
        """
        self.tick()

    def tick(self) -> None:
        """Pass the current time to the native engine, which uses it as the last-use time of the keys that it accesses.

        Does nothing with the Python engine.
        """
        if isinstance(self._store, _NativeAccessStore):
            self._store.tick(self._node.databases)

    def get_idle_ms(self, database: Database, key: bytes) -> int:
        """Return the time in ms since `key` was last used. Starts recording key accesses if that is off.

        A key without a recorded use counts as used when recording started.
        """
        self.start_recording()
        return self._compute_idle_ms(self._store.get(database.index, database.data, key))

    def _compute_idle_ms(self, record: tuple[int, int] | None) -> int:
        """Return the ms since a key was last used, given its `record` of (last use in Unix ms, LFU counter).

        If `record` is None, return the ms since this tracker began to record key accesses.
        """
        last_ms, _ = record or (self.started_ms, 0)
        return max(0, self._node.now_ms - last_ms)

    def get_frequency(self, database: Database, key: bytes) -> int:
        """Return the LFU counter of `key` after decay, from 0 to 255."""
        return self._compute_decayed_frequency(self._store.get(database.index, database.data, key))

    def _compute_decayed_frequency(self, record: tuple[int, int] | None) -> int:
        """Return a key's LFU counter, reduced by 1 for every `lfu-decay-time` minutes since the key was last used.

        `record` is (last use in Unix ms, LFU counter). None stands for the initial counter, last used when recording
        started.
        """
        node = self._node
        last_ms, frequency = record or (self.started_ms, _INITIAL_FREQUENCY)
        decay_minutes = node.config.lfu_decay_time
        if decay_minutes:
            frequency -= (node.now_ms - last_ms) // _MS_PER_MINUTE // decay_minutes
        return max(0, frequency)

    # Access data in RDB files, if the eviction policy uses it ---------------------------------------------------------

    @property
    def rdb_access_encoder(self) -> Callable[[int, Any, bytes], bytes] | None:
        """The function that encodes a key's LRU or LFU opcode for an RDB file, or None if the policy uses neither.

        It takes the database number, the keyspace and the key.
        """
        return self._encode_rdb_access if self._node.config.maxmemory_policy.endswith(("lru", "lfu")) else None

    def _encode_rdb_access(self, number: int, data: Any, key: bytes) -> bytes:
        """Return the RDB bytes that record the LFU counter (under an LFU policy) or else the idle time of `key`.

        `number` is the key's database number, and `data` is that database's key store.
        """
        record = self._store.get(number, data, key)
        if self.is_lfu:
            return encode_eviction_info(None, self._compute_decayed_frequency(record))
        return encode_eviction_info(self._compute_idle_ms(record) // 1000, None)

    def store_loaded_key(self, database: Database, record: KeyRecord) -> None:
        """Store a key loaded from an RDB file, with its idle time or frequency if that is being recorded."""
        database.store(record.key, record.value, record.expire_ms)
        now_ms = self._node.now_ms
        if self.is_lfu and record.freq is not None:
            self._store.put(database, record.key, now_ms, record.freq)
        elif self.started_ms and not self.is_lfu and record.idle_s is not None:
            self._store.put(database, record.key, now_ms - record.idle_s * 1000, _INITIAL_FREQUENCY)

    def restore_access(self, database: Database, key: bytes, idle_ms: int | None, frequency: int | None) -> None:
        """Set the idle time or the LFU counter of `key`, for RESTORE's IDLETIME and FREQ options.

        `frequency` applies under an LFU policy, and `idle_ms` under any other. None means that the option was not
        given.
        """
        self.start_recording()
        if self.is_lfu and frequency is not None:
            self._store.put(database, key, self._node.now_ms, frequency)
        elif not self.is_lfu and idle_ms is not None:
            self._store.put(database, key, self._node.now_ms - idle_ms, _INITIAL_FREQUENCY)

    def forget(self, database: Database, key: bytes) -> None:
        """Drop what is recorded for `key`, which was evicted. The native engine's record is part of the key."""
        if isinstance(self._store, _DictAccessStore):
            self._store.forget(database, key)

    def swap(self, one: Database, other: Database) -> None:
        """Exchange the recorded last-use times and LFU counters of two databases (SWAPDB)."""
        if isinstance(self._store, _DictAccessStore):
            self._store.swap(one, other)

    def _increment_frequency(self, frequency: int) -> int:
        """Return the LFU counter `frequency` after one more access: either unchanged or increased by 1, at random.

        The higher the counter and `lfu-log-factor` are, the less likely the increase.
        """
        if frequency >= _FREQUENCY_MAX:
            return frequency
        base = max(0, frequency - _INITIAL_FREQUENCY)
        odds = base * self._node.config.lfu_log_factor + 1
        return frequency + (self._node.random.randrange(odds) == 0)

    def _on_policy_changed(self, policy: str) -> None:
        """Start recording key accesses if the new `maxmemory-policy` is LRU, LFU or LRM (least recently modified).

        Under LRM, also subscribe to key changes; under any other policy, unsubscribe.
        """
        observers = self._node.observers
        if self in observers:
            observers.remove(self)
        if is_lrm_policy(policy):
            observers.append(self)
        if policy.endswith(("lru", "lrm", "lfu")):
            self.start_recording()
            self.tick()
