"""Record when and how often keys are used, for eviction, OBJECT IDLETIME and OBJECT FREQ.

In the Python engine, recording costs a dict store per request and about 100 bytes per key. It therefore starts only
when needed: with an LRU, LRM or LFU `maxmemory-policy`, the first OBJECT IDLETIME, or RESTORE with IDLETIME or FREQ.
From then on, `SlowPathFlags.RECORDING_ACCESS` sends requests through the executor's slow path, which calls
`record_access`. A key that has not been used since counts as used when recording started, so an idle time can be too
short but never too long.

In the native engine, every entry has a field for this data, in seconds or minutes as in Redis, and every lookup
updates it until recording starts, even for a command such as DUMP
that does not count as a use.

Under an LRM policy (Redis 8.8), a key counts as used only when it is modified.

The frequency is Redis's logarithmic counter (`evict.c`). It ranges from 0 to 255, starts at 5, grows with decreasing
probability, and drops by one every `lfu-decay-time` minutes.
"""

from collections.abc import Callable, Sequence
from typing import Any, Protocol

from hashslot.gossip.ids import RandomSource
from hashslot.node.keyspace.database import Database
from hashslot.node.keyspace.observers import KeyspaceObservers
from hashslot.node.persistence.rdb import encode_eviction_info
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.protocol.registry import Args, Command
from hashslot.node.settings.config import Config
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.context import Context
from hashslot.node.state.node_flags import NodeFlags

INITIAL_FREQUENCY = 5
_FREQUENCY_MAX = 255
MS_PER_MINUTE = 60_000
_NO_TOUCH_COMMANDS = frozenset(("ttl", "pttl", "expiretime", "pexpiretime", "dump", "exists", "type", "memory|usage"))
_PRUNE_THRESHOLD = 1024


def counts_as_access(command: Command) -> bool:
    """Return whether `command` updates its keys' LRU and LFU data. Commands such as TTL, TYPE and OBJECT do not."""
    if command.name in _NO_TOUCH_COMMANDS or command.name.startswith("object|"):
        return False
    return any(spec.flags != "not_key" for spec in command.keys)


class AccessStore(Protocol):
    """Where an engine keeps the last use and the LFU counter of each key. See also `native_memory.py`."""

    def get(self, number: int, data: Any, key: bytes) -> tuple[int, int] | None:
        """Return (last use in Unix ms, LFU counter) for `key` in the keyspace `data` of database `number`, or None."""

    def put(self, database: Database, key: bytes, last_ms: int, frequency: int) -> None:
        """Record the last use and the LFU counter of `key`, which need not exist yet."""

    def tick(self, databases: Sequence[Database], *, is_recording: bool) -> None:
        """Refresh the time and settings with which key accesses in `databases` are recorded for LRU and LFU eviction.

        `is_recording` says whether accesses are being recorded at all.
        """

    def forget(self, database: Database, key: bytes) -> None:
        """Drop the last-use time and LFU counter recorded for `key`, which has been evicted."""

    def swap(self, one: Database, other: Database) -> None:
        """Exchange the last-use times and LFU counters recorded for the keys of two databases (SWAPDB)."""


class DictAccessStore:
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

    def tick(self, databases: Sequence[Database], *, is_recording: bool) -> None:
        """Do nothing: this store keeps no clock, because `put` is given the time of each access."""

    def forget(self, database: Database, key: bytes) -> None:
        """Drop the last-use time and LFU counter recorded for `key`."""
        self._by_database.get(database.index, {}).pop(key, None)

    def swap(self, one: Database, other: Database) -> None:
        """Exchange the last-use times and LFU counters recorded for the keys of two databases (SWAPDB)."""
        records, first, second = self._by_database, one.index, other.index
        records[first], records[second] = records.get(second, {}), records.get(first, {})


def is_lrm_policy(policy: str) -> bool:
    """Return whether `policy` evicts the least recently modified keys."""
    return policy.endswith("lrm")


class KeyAccessTracker:
    """Records the last use and access frequency of the node's keys. Times are Unix time in ms."""

    is_notified_natively = True

    def __init__(
        self,
        store: AccessStore,
        config: Config,
        context: Context,
        databases: Sequence[Database],
        flags: NodeFlags,
        observers: KeyspaceObservers,
        random: RandomSource,
    ) -> None:
        """Create the tracker of each key's last-use time and LFU counter, which it keeps in `store`.

        Recording starts at once only if `maxmemory-policy` needs it.
        """
        self._store, self._config, self._context, self._databases = store, config, context, databases
        self._flags, self._observers, self._random = flags, observers, random
        self.started_ms = 0
        """When recording started; 0 while it is off."""
        self._config.on_change("maxmemory-policy", self._on_policy_changed)
        self._config.on_change("lfu-decay-time", lambda _: self.tick())
        self._on_policy_changed(self._config.maxmemory_policy)

    @property
    def is_lfu(self) -> bool:
        """Whether an LFU policy is active, under which frequencies are counted and idle times are not reported."""
        return self._config.maxmemory_policy.endswith("lfu")

    def start_recording(self) -> None:
        """Start recording when and how often each key is used, for LRU and LFU. Does nothing if already recording."""
        if not self.started_ms:
            self.started_ms = self._context.now_ms
            self._flags.set(SlowPathFlags.RECORDING_ACCESS, True)
            self.tick()

    def record_access(self, client: Client, command: Command, args: Args) -> None:
        """Update the last-use time and LFU counter of the keys of a request that is about to run.

        As in Redis, commands such as TTL and TYPE do not count, nor do clients with CLIENT NO-TOUCH except for TOUCH.
        Does nothing while recording is off, or under a least-recently-modified policy.
        """
        if not self.started_ms or is_lrm_policy(self._config.maxmemory_policy):
            return
        if command.name != "touch" and (client.no_touch or not counts_as_access(command)):
            return
        database, now_ms = client.database, self._context.now_ms
        for key in command.get_keys(args):
            exists = key in database.get_mapping(key)
            frequency = self._increment_frequency(self.get_frequency(database, key)) if exists else INITIAL_FREQUENCY
            self._store.put(database, key, now_ms, frequency)

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """Set the last-use time of a modified key to now. Called only under a least-recently-modified eviction policy."""
        self._store.put(database, key, self._context.now_ms, INITIAL_FREQUENCY)

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        """Give the native engine the current time and LFU settings again, when a database is flushed or replaced.

        The engine needs them to record when and how often keys are used. Both arguments are ignored.
        """
        self.tick()

    def tick(self) -> None:
        """Pass the current time to the native engine, which uses it as the last-use time of the keys that it accesses.

        Does nothing with the Python engine.
        """
        self._store.tick(self._databases, is_recording=bool(self.started_ms))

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
        return max(0, self._context.now_ms - last_ms)

    def get_frequency(self, database: Database, key: bytes) -> int:
        """Return the LFU counter of `key` after decay, from 0 to 255."""
        return self._compute_decayed_frequency(self._store.get(database.index, database.data, key))

    def _compute_decayed_frequency(self, record: tuple[int, int] | None) -> int:
        """Return a key's LFU counter, reduced by 1 for every `lfu-decay-time` minutes since the key was last used.

        `record` is (last use in Unix ms, LFU counter). None stands for the initial counter, last used when recording
        started.
        """
        last_ms, frequency = record or (self.started_ms, INITIAL_FREQUENCY)
        decay_minutes = self._config.lfu_decay_time
        if decay_minutes:
            frequency -= (self._context.now_ms - last_ms) // MS_PER_MINUTE // decay_minutes
        return max(0, frequency)

    # Access data in RDB files, if the eviction policy uses it ---------------------------------------------------------

    @property
    def rdb_access_encoder(self) -> Callable[[int, Any, bytes], bytes] | None:
        """The function that encodes a key's LRU or LFU opcode for an RDB file, or None if the policy uses neither.

        It takes the database number, the keyspace and the key.
        """
        return self._encode_rdb_access if self._config.maxmemory_policy.endswith(("lru", "lfu")) else None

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
        now_ms = self._context.now_ms
        if self.is_lfu and record.freq is not None:
            self._store.put(database, record.key, now_ms, record.freq)
        elif self.started_ms and not self.is_lfu and record.idle_s is not None:
            self._store.put(database, record.key, now_ms - record.idle_s * 1000, INITIAL_FREQUENCY)

    def restore_access(self, database: Database, key: bytes, idle_ms: int | None, frequency: int | None) -> None:
        """Set the idle time or the LFU counter of `key`, for RESTORE's IDLETIME and FREQ options.

        `frequency` applies under an LFU policy, and `idle_ms` under any other. None means that the option was not
        given.
        """
        self.start_recording()
        if self.is_lfu and frequency is not None:
            self._store.put(database, key, self._context.now_ms, frequency)
        elif not self.is_lfu and idle_ms is not None:
            self._store.put(database, key, self._context.now_ms - idle_ms, INITIAL_FREQUENCY)

    def forget(self, database: Database, key: bytes) -> None:
        """Drop the last-use time and LFU counter recorded for `key`, which has been evicted."""
        self._store.forget(database, key)

    def swap(self, one: Database, other: Database) -> None:
        """Exchange the recorded last-use times and LFU counters of two databases (SWAPDB)."""
        self._store.swap(one, other)

    def _increment_frequency(self, frequency: int) -> int:
        """Return the LFU counter `frequency` after one more access: either unchanged or increased by 1, at random.

        The higher the counter and `lfu-log-factor` are, the less likely the increase.
        """
        if frequency >= _FREQUENCY_MAX:
            return frequency
        base = max(0, frequency - INITIAL_FREQUENCY)
        odds = base * self._config.lfu_log_factor + 1
        return frequency + (self._random.randrange(odds) == 0)

    def _on_policy_changed(self, policy: str) -> None:
        """Start recording key accesses if the new `maxmemory-policy` is LRU, LFU or LRM (least recently modified).

        Under LRM, also subscribe to key changes; under any other policy, unsubscribe.
        """
        self._observers.set_observing(self, is_lrm_policy(policy))
        if policy.endswith(("lru", "lrm", "lfu")):
            self.start_recording()
        self.tick()
