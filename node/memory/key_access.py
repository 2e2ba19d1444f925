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
from hashslot.node.engine.client import Client, Unusual
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.registry import Args, Command
from hashslot.node.memory.sizes import tables_of
from hashslot.node.persistence.rdb import encode_note
from hashslot.node.persistence.records import Key

if TYPE_CHECKING:
    from hashslot.node.engine.interfaces import Node

_FIRST_FREQUENCY = 5
_FREQUENCY_MAX = 255
_MS_PER_MINUTE = 60_000
_UNTOUCHING = frozenset(("ttl", "pttl", "expiretime", "pexpiretime", "dump", "exists", "type", "memory|usage"))
_STALE_MIN = 1024


def _touches(command: Command) -> bool:
    """Whether the command uses the values of its keys, and not only looks at what is told about them."""
    if command.name in _UNTOUCHING or command.name.startswith("object|"):
        return False
    return any(spec.flags != "not_key" for spec in command.keys)


class _Notes:
    """Last use (unix ms) and frequency by key, one dict a database."""

    def __init__(self) -> None:
        self._by_database: dict[int, dict[bytes, tuple[int, int]]] = {}

    def get(self, number: int, data: Any, key: bytes) -> tuple[int, int] | None:
        """What was noted of a key of this database. data: what holds its keys."""
        return self._by_database.get(number, {}).get(key)

    def put(self, database: Database, key: bytes, last_ms: int, frequency: int) -> None:
        """Note it, also of a key that is about to be made."""
        notes = self._by_database.setdefault(database.index, {})
        if len(notes) > _STALE_MIN and len(notes) > 2 * len(database):
            notes = {name: note for name, note in notes.items() if name in database.keys_of(name)}
            self._by_database[database.index] = notes
        notes[key] = (last_ms, frequency)

    def swap(self, one: Database, other: Database) -> None:
        """SWAPDB: the notes go with the keys."""
        notes, first, second = self._by_database, one.index, other.index
        notes[first], notes[second] = notes.get(second, {}), notes.get(first, {})


class _TableNotes:
    """The same in the entries of the native engine, 24 bits each: `native/table.h` says what they mean."""

    def __init__(self, node: Node) -> None:
        self._node = node

    @property
    def _by_frequency(self) -> bool:
        return self._node.config.maxmemory_policy.endswith("lfu")

    def get(self, number: int, data: Any, key: bytes) -> tuple[int, int] | None:
        """What was noted of a key of this database. data: what holds its keys."""
        clock = data.clock_of(key)
        if not clock:
            return None
        unit_ms, mask = (_MS_PER_MINUTE, 0xFFFF) if self._by_frequency else (1000, 0xFFFFFF)
        now = self._node.now_ms // unit_ms
        ago = (now - (clock >> 8 if self._by_frequency else clock)) & mask
        return (now - ago) * unit_ms, clock & 255 if self._by_frequency else _FIRST_FREQUENCY

    def put(self, database: Database, key: bytes, last_ms: int, frequency: int) -> None:
        """Note it, also of a key that is about to be made."""
        tables_of(database).set_clock(key, self._clock(last_ms, frequency))
        self.tick([database])

    def _clock(self, last_ms: int, frequency: int) -> int:
        if self._by_frequency:
            return (last_ms // _MS_PER_MINUTE & 0xFFFF) << 8 | frequency
        return last_ms // 1000 & 0xFFFFFF or 1

    def tick(self, databases: Sequence[Database]) -> None:
        """Time goes on: tell the tables, for keys that are made or used without `put`."""
        config = self._node.config
        growth = config.lfu_log_factor + 1 if self._by_frequency else 0
        for database in databases:
            clock = self._clock(self._node.now_ms, _FIRST_FREQUENCY)
            tables_of(database).set_time(clock, growth, config.lfu_decay_time, is_by_change(config.maxmemory_policy))


def is_by_change(policy: str) -> bool:
    """Whether keys count as used when they change."""
    return policy.endswith("lrm")


class AccessNotes:
    """One per node. Times are unix ms."""

    awaited: ClassVar[dict[tuple[int, bytes], object]] = {}
    """As an `Observer` it need not hear of what the native engine changes, which notes that itself."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.began_ms = 0
        """Since when accesses are noted; 0: they are not."""
        self._notes = _TableNotes(node) if NATIVE else _Notes()
        node.config.on_change("maxmemory-policy", self._policy_changed)
        self._policy_changed(node.config.maxmemory_policy)

    @property
    def by_frequency(self) -> bool:
        """Whether the policy is an LFU one, under which frequencies are counted and idle times are not told."""
        return self._node.config.maxmemory_policy.endswith("lfu")

    def begin(self) -> None:
        """Note accesses from now on."""
        if not self.began_ms:
            self.began_ms = self._node.now_ms
            self._node.mark(Unusual.NOTED, True)
            self.tick()

    def note(self, client: Client, command: Command, args: Args) -> None:
        """A request is about to run: its keys count as used, where Redis has it so."""
        if not self.began_ms or is_by_change(self._node.config.maxmemory_policy):
            return
        if command.name != "touch" and (client.no_touch or not _touches(command)):
            return
        database, now_ms = client.database, self._node.now_ms
        for key in command.keys_of(args):
            there = key in database.keys_of(key)
            frequency = self._grown(self.frequency(database, key)) if there else _FIRST_FREQUENCY
            self._notes.put(database, key, now_ms, frequency)

    def changed(self, database: Database, event: str, key: bytes) -> None:
        """Under an LRM policy: a key was changed."""
        self._notes.put(database, key, self._node.now_ms, _FIRST_FREQUENCY)

    def replaced(self, database: Database, by: Database | None) -> None:
        """Tell the tables that come the time, too."""
        self.tick()

    def tick(self) -> None:
        """Time goes on: for keys that are used without `note`."""
        if self.began_ms and isinstance(self._notes, _TableNotes):
            self._notes.tick(self._node.databases)

    def idle_ms(self, database: Database, key: bytes) -> int:
        """For how long `key` was not used. Begins noting."""
        self.begin()
        return self._idle_ms(self._notes.get(database.index, database.data, key))

    def _idle_ms(self, found: tuple[int, int] | None) -> int:
        last_ms, _ = found or (self.began_ms, 0)
        return max(0, self._node.now_ms - last_ms)

    def frequency(self, database: Database, key: bytes) -> int:
        """The logarithmic frequency of `key` after its decay, 0 to 255."""
        return self._frequency(self._notes.get(database.index, database.data, key))

    def _frequency(self, found: tuple[int, int] | None) -> int:
        node = self._node
        last_ms, frequency = found or (self.began_ms, _FIRST_FREQUENCY)
        decay_minutes = node.config.lfu_decay_time
        if decay_minutes:
            frequency -= (node.now_ms - last_ms) // _MS_PER_MINUTE // decay_minutes
        return max(0, frequency)

    # In RDB files, as far as the policy goes by it --------------------------------------------------------------

    @property
    def note_of_key(self) -> Callable[[int, Any, bytes], bytes] | None:
        """What gives the bytes that stand before a key in a file: of the number of its database, what holds the keys, and
        its name. None where nothing does."""
        return self._note_of_key if self._node.config.maxmemory_policy.endswith(("lru", "lfu")) else None

    def _note_of_key(self, number: int, data: Any, key: bytes) -> bytes:
        found = self._notes.get(number, data, key)
        if self.by_frequency:
            return encode_note(None, self._frequency(found))
        return encode_note(self._idle_ms(found) // 1000, None)

    def store(self, database: Database, record: Key) -> None:
        """Put a key as it was in a file."""
        database.store(record.key, record.value, record.expire_ms)
        now_ms = self._node.now_ms
        if self.by_frequency and record.freq is not None:
            self._notes.put(database, record.key, now_ms, record.freq)
        elif self.began_ms and not self.by_frequency and record.idle_s is not None:
            self._notes.put(database, record.key, now_ms - record.idle_s * 1000, _FIRST_FREQUENCY)

    def restore(self, database: Database, key: bytes, idle_ms: int | None, frequency: int | None) -> None:
        """RESTORE with IDLETIME or FREQ: whichever of the two the policy uses is noted."""
        self.begin()
        if self.by_frequency and frequency is not None:
            self._notes.put(database, key, self._node.now_ms, frequency)
        elif not self.by_frequency and idle_ms is not None:
            self._notes.put(database, key, self._node.now_ms - idle_ms, _FIRST_FREQUENCY)

    def swap(self, one: Database, other: Database) -> None:
        """SWAPDB: the notes go with the keys."""
        if isinstance(self._notes, _Notes):
            self._notes.swap(one, other)

    def _grown(self, frequency: int) -> int:
        if frequency >= _FREQUENCY_MAX:
            return frequency
        base = max(0, frequency - _FIRST_FREQUENCY)
        odds = base * self._node.config.lfu_log_factor + 1
        return frequency + (self._node.random.randrange(odds) == 0)

    def _policy_changed(self, policy: str) -> None:
        observers = self._node.observers
        if self in observers:
            observers.remove(self)
        if is_by_change(policy):
            observers.append(self)
        if policy.endswith(("lru", "lrm", "lfu")):
            self.begin()
            self.tick()
