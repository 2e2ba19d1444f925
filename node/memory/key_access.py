"""When keys were last used and how often: what OBJECT IDLETIME and FREQ tell.

Noting every access would cost each request a dict store and each key some 100 bytes, so nothing is noted until
somebody wants to know: an LRU, LRM or LFU `maxmemory-policy`, the first OBJECT IDLETIME, or RESTORE with IDLETIME or FREQ.
From then on the reason `Unusual.NOTED` sends requests through the executor's slow way, which calls `note`. Keys that
were not used since then count as used when the noting began: an idle time may be told too short, never too long.

In the native engine each key has room for its note, in seconds or minutes as in Redis, and native handlers note the keys
that they use.

Under an LRM policy (Redis 8.8) a key counts as used when it changes, and never else.

The frequency is Redis's logarithmic counter (`evict.c`: 0 to 255, starting at 5, growing with a probability that
shrinks, losing one each `lfu-decay-time` minutes).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, ClassVar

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
    """Whether the command uses the values of its keys, and not only looks at what is told about them."""
    if command.name in _NO_TOUCH_COMMANDS or command.name.startswith("object|"):
        return False
    return any(spec.flags != "not_key" for spec in command.keys)


class _DictAccessStore:
    """Last use (unix ms) and frequency by key, one dict a database."""

    def __init__(self) -> None:
        self._by_database: dict[int, dict[bytes, tuple[int, int]]] = {}

    def get(self, number: int, data: Any, key: bytes) -> tuple[int, int] | None:
        """What was noted of a key of this database. data: what holds its keys."""
        return self._by_database.get(number, {}).get(key)

    def put(self, database: Database, key: bytes, last_ms: int, frequency: int) -> None:
        """Note it, also of a key that is about to be made."""
        notes = self._by_database.setdefault(database.index, {})
        if len(notes) > _PRUNE_THRESHOLD and len(notes) > 2 * len(database):
            notes = {name: note for name, note in notes.items() if name in database.get_mapping(name)}
            self._by_database[database.index] = notes
        notes[key] = (last_ms, frequency)

    def swap(self, one: Database, other: Database) -> None:
        """SWAPDB: the notes go with the keys."""
        notes, first, second = self._by_database, one.index, other.index
        notes[first], notes[second] = notes.get(second, {}), notes.get(first, {})


class _NativeAccessStore:
    """The same in the entries of the native engine, 24 bits each: `native/table.h` says what they mean."""

    def __init__(self, node: Node) -> None:
        self._node = node

    @property
    def _is_lfu(self) -> bool:
        return self._node.config.maxmemory_policy.endswith("lfu")

    def get(self, number: int, data: Any, key: bytes) -> tuple[int, int] | None:
        """What was noted of a key of this database. data: what holds its keys."""
        clock = data.get_access_clock(key)
        if not clock:
            return None
        unit_ms, mask = (_MS_PER_MINUTE, 0xFFFF) if self._is_lfu else (1000, 0xFFFFFF)
        now = self._node.now_ms // unit_ms
        ago = (now - (clock >> 8 if self._is_lfu else clock)) & mask
        return (now - ago) * unit_ms, clock & 255 if self._is_lfu else _INITIAL_FREQUENCY

    def put(self, database: Database, key: bytes, last_ms: int, frequency: int) -> None:
        """Note it, also of a key that is about to be made."""
        get_native_keyspace(database).set_access_clock(key, self._encode_clock(last_ms, frequency))
        self.tick([database])

    def _encode_clock(self, last_ms: int, frequency: int) -> int:
        if self._is_lfu:
            return (last_ms // _MS_PER_MINUTE & 0xFFFF) << 8 | frequency
        return last_ms // 1000 & 0xFFFFFF or 1

    def tick(self, databases: Sequence[Database]) -> None:
        """Time goes on: tell the tables, for keys that are made or used without `put`."""
        config = self._node.config
        growth = config.lfu_log_factor + 1 if self._is_lfu else 0
        for database in databases:
            clock = self._encode_clock(self._node.now_ms, _INITIAL_FREQUENCY)
            get_native_keyspace(database).configure_access_clock(
                clock, growth, config.lfu_decay_time, is_lrm_policy(config.maxmemory_policy)
            )


def is_lrm_policy(policy: str) -> bool:
    """Whether keys count as used when they change."""
    return policy.endswith("lrm")


class KeyAccessTracker:
    """One per node. Times are unix ms."""

    observed_keys: ClassVar[dict[tuple[int, bytes], object]] = {}
    """As an `Observer` it need not hear of what the native engine changes, which notes that itself."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.started_ms = 0
        """Since when accesses are noted; 0: they are not."""
        self._store = _NativeAccessStore(node) if NATIVE else _DictAccessStore()
        node.config.on_change("maxmemory-policy", self._on_policy_changed)
        self._on_policy_changed(node.config.maxmemory_policy)

    @property
    def is_lfu(self) -> bool:
        """Whether the policy is an LFU one, under which frequencies are counted and idle times are not told."""
        return self._node.config.maxmemory_policy.endswith("lfu")

    def start_recording(self) -> None:
        """Note accesses from now on."""
        if not self.started_ms:
            self.started_ms = self._node.now_ms
            self._node.set_slow_path_flag(SlowPathFlags.RECORDING_ACCESS, True)
            self.tick()

    def record_access(self, client: Client, command: Command, args: Args) -> None:
        """A request is about to run: its keys count as used, where Redis has it so."""
        if not self.started_ms or is_lrm_policy(self._node.config.maxmemory_policy):
            return
        if command.name != "touch" and (client.no_touch or not _counts_as_access(command)):
            return
        database, now_ms = client.database, self._node.now_ms
        for key in command.get_keys(args):
            there = key in database.get_mapping(key)
            frequency = self._increment_frequency(self.get_frequency(database, key)) if there else _INITIAL_FREQUENCY
            self._store.put(database, key, now_ms, frequency)

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """Under an LRM policy: a key was changed."""
        self._store.put(database, key, self._node.now_ms, _INITIAL_FREQUENCY)

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        """Tell the tables that come the time, too."""
        self.tick()

    def tick(self) -> None:
        """Time goes on: for keys that are used without `note`."""
        if self.started_ms and isinstance(self._store, _NativeAccessStore):
            self._store.tick(self._node.databases)

    def get_idle_ms(self, database: Database, key: bytes) -> int:
        """For how long `key` was not used. Begins noting."""
        self.start_recording()
        return self._compute_idle_ms(self._store.get(database.index, database.data, key))

    def _compute_idle_ms(self, found: tuple[int, int] | None) -> int:
        last_ms, _ = found or (self.started_ms, 0)
        return max(0, self._node.now_ms - last_ms)

    def get_frequency(self, database: Database, key: bytes) -> int:
        """The logarithmic frequency of `key` after its decay, 0 to 255."""
        return self._compute_decayed_frequency(self._store.get(database.index, database.data, key))

    def _compute_decayed_frequency(self, found: tuple[int, int] | None) -> int:
        node = self._node
        last_ms, frequency = found or (self.started_ms, _INITIAL_FREQUENCY)
        decay_minutes = node.config.lfu_decay_time
        if decay_minutes:
            frequency -= (node.now_ms - last_ms) // _MS_PER_MINUTE // decay_minutes
        return max(0, frequency)

    # In RDB files, as far as the policy goes by it --------------------------------------------------------------

    @property
    def rdb_access_encoder(self) -> Callable[[int, Any, bytes], bytes] | None:
        """What gives the bytes that stand before a key in a file: of the number of its database, what holds the keys, and
        its name. None where nothing does."""
        return self._encode_rdb_access if self._node.config.maxmemory_policy.endswith(("lru", "lfu")) else None

    def _encode_rdb_access(self, number: int, data: Any, key: bytes) -> bytes:
        found = self._store.get(number, data, key)
        if self.is_lfu:
            return encode_eviction_info(None, self._compute_decayed_frequency(found))
        return encode_eviction_info(self._compute_idle_ms(found) // 1000, None)

    def store_loaded_key(self, database: Database, record: KeyRecord) -> None:
        """Put a key as it was in a file."""
        database.store(record.key, record.value, record.expire_ms)
        now_ms = self._node.now_ms
        if self.is_lfu and record.freq is not None:
            self._store.put(database, record.key, now_ms, record.freq)
        elif self.started_ms and not self.is_lfu and record.idle_s is not None:
            self._store.put(database, record.key, now_ms - record.idle_s * 1000, _INITIAL_FREQUENCY)

    def restore_access(self, database: Database, key: bytes, idle_ms: int | None, frequency: int | None) -> None:
        """RESTORE with IDLETIME or FREQ: whichever of the two the policy uses is noted."""
        self.start_recording()
        if self.is_lfu and frequency is not None:
            self._store.put(database, key, self._node.now_ms, frequency)
        elif not self.is_lfu and idle_ms is not None:
            self._store.put(database, key, self._node.now_ms - idle_ms, _INITIAL_FREQUENCY)

    def swap(self, one: Database, other: Database) -> None:
        """SWAPDB: the notes go with the keys."""
        if isinstance(self._store, _DictAccessStore):
            self._store.swap(one, other)

    def _increment_frequency(self, frequency: int) -> int:
        if frequency >= _FREQUENCY_MAX:
            return frequency
        base = max(0, frequency - _INITIAL_FREQUENCY)
        odds = base * self._node.config.lfu_log_factor + 1
        return frequency + (self._node.random.randrange(odds) == 0)

    def _on_policy_changed(self, policy: str) -> None:
        observers = self._node.observers
        if self in observers:
            observers.remove(self)
        if is_lrm_policy(policy):
            observers.append(self)
        if policy.endswith(("lru", "lrm", "lfu")):
            self.start_recording()
            self.tick()
