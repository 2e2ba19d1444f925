"""Keep the indexes in line with the keys of database 0. No I/O.

A write only adds its key to `changed_keys`, so it stays on the fast path, and repeated writes cost one indexing. Those keys
are indexed before a query, on a timer, and by the writer itself once `BACKLOG_MAX` are waiting, so that writes cannot
outrun the index. Existing keys are scanned in slices, and a query waits for the scan.
"""

from __future__ import annotations

import math
from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from hashslot.node.base.logs import log
from hashslot.node.keyspace.database import Database
from hashslot.node.native.boundary import shared_constant
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.steps import Steps
from hashslot.node.search.definitions import Definitions, IndexDefinition
from hashslot.node.search.documents import open_document
from hashslot.node.search.index import SearchIndex
from hashslot.node.search.kernels import Matches
from hashslot.node.state.context import Context
from hashslot.node.state.node_io import NodeIO
from hashslot.node.state.scheduler import STEP_NS

BACKLOG_MAX = shared_constant("INDEXING_BACKLOG_MAX", 32)
_DELAY_MS = 20
_KEYS_PER_STEP, _BATCH_NS, _DUE_WINDOW = 64, 300_000, 4096
_FREED_AT_ONCE_BYTES = 1 << 18


class _Scan:
    """The progress of a new index through the existing keys. `cursor` is None once `keys` are the last."""

    def __init__(self) -> None:
        """Start at the first key."""
        self.cursor: int | None = 0
        self.keys: deque[bytes] = deque()


class Indexer:
    """The indexes of a node, and the work that they are waiting for. It is a `KeyspaceObserver`.

    Attributes:
        prefixes: Those of all indexes.
        changed_keys: The keys whose documents may be out of date, in the order of their first change.
        is_scheduled: Whether the scheduler will do the pending work.
    """

    is_notified_natively = True

    def __init__(self, context: Context, database: Database, io: NodeIO) -> None:
        """Create an indexer for `database`, without any index."""
        self._context, self.database, self._io = context, database, io
        self.definitions = Definitions()
        self.indexes: dict[bytes, SearchIndex] = {}
        self.prefixes: tuple[bytes, ...] = ()
        self.changed_keys: OrderedDict[bytes, None] = OrderedDict()
        self.is_scheduled = False
        self._scans: dict[SearchIndex, _Scan] = {}
        """Those of the indexes that have yet to see all keys."""
        self._lapsed_keys: set[bytes] = set()
        """The keys that were left out as expired, and that the database still has. They return if the clock goes back."""
        self._latest_lapse_ms = -1
        self._on_dropped: Callable[[bytes], None] = lambda name: None

    def watch_drops(self, on_dropped: Callable[[bytes], None]) -> None:
        """Call `on_dropped` with the name of each index that is dropped."""
        self._on_dropped = on_dropped

    # Definitions ------------------------------------------------------------------------------------------------------

    def define(self, definitions: Definitions, skips_scan: bool) -> None:
        """Drop, extend and create indexes to match `definitions`. Unless `skips_scan`, they get the existing keys."""
        if skips_scan:  # Earlier writes must not get the new definitions either.
            self.index_changed(len(self.changed_keys))
        old, self.indexes, self.definitions = self.indexes, {}, definitions
        for name in [
            name for name, each in old.items() if not each.definition.is_continued_by(definitions.indexes.get(name))
        ]:
            self._discard([old.pop(name)])
            self._on_dropped(name)
        for name, definition in definitions.indexes.items():
            index = old.get(name)
            if index is not None and index.definition == definition:
                self.indexes[name] = old.pop(name)
            elif index is not None and skips_scan:
                index.redefine(definition)
                self.indexes[name] = old.pop(name)
            else:
                self._create(name, definition, scans=not skips_scan)
        self._discard(old.values())
        self.prefixes = tuple({prefix: None for index in self.indexes.values() for prefix in index.schema.prefixes})

    def _create(self, name: bytes, definition: IndexDefinition, scans: bool) -> None:
        """Add an empty index, and start to scan the existing keys for it if it `scans`."""
        try:
            index = self.indexes[name] = SearchIndex(name, definition)
        except CommandError as error:
            log.warning("Cannot build the index %r: %s. Drop it, and create it again", name, error.text)
            return
        if scans:
            self._scans[index] = _Scan()
            self.schedule()

    def _discard(self, indexes: Iterable[SearchIndex]) -> None:
        """Free `indexes` incrementally."""
        dropped = list(indexes)
        for index in dropped:
            self._scans.pop(index, None)
        if large := [vars(index) for index in dropped if index.count_bytes() > _FREED_AT_ONCE_BYTES]:
            self._io.free_later([list(tables.values()) for tables in large])

    def rebuild(self) -> None:
        """Replace each index with an empty one, which scans all keys."""
        old, self.indexes, self._latest_lapse_ms = self.indexes, {}, -1
        self.changed_keys.clear()
        self._lapsed_keys = set()
        self._discard(old.values())
        self.define(self.definitions, skips_scan=False)

    def list_documents(self) -> dict[bytes, list[bytes]]:
        """Return the keys of each index in the order of their last write, if a scan would not give the same results.

        That order breaks ties on a standalone server, and an index with SKIPINITIALSCAN lacks the older keys.
        """
        self.index_changed(len(self.changed_keys))
        listed = {}
        for name, index in self.indexes.items():
            scan, documents = self._scans.get(index), index.documents
            is_complete = scan is None or scan.cursor is None
            if is_complete if b"SKIPINITIALSCAN" in index.schema.flags else not self.database.clustered:
                matches = documents.match_all(range(documents.end), None)
                written = sorted(zip(documents.list_sequences(matches), documents.list_keys(matches), strict=True))
                listed[name] = [*(key for _, key in written), *(scan.keys if scan else ())]
        return listed

    def restore_documents(self, listed: Mapping[bytes, Sequence[bytes]]) -> None:
        """Build the indexes that `list_documents` has `listed` again, from those keys in that order."""
        for name in listed.keys() & self.indexes.keys():
            old = self.indexes[name]
            self._create(name, old.definition, scans=True)
            scan = self._scans[self.indexes[name]]
            scan.keys, scan.cursor = deque(listed[name]), None if b"SKIPINITIALSCAN" in old.schema.flags else 0
            self._discard([old])

    def find(self, name: bytes) -> SearchIndex | None:
        """Return the index with the name or alias `name`, or None."""
        return self.indexes.get(name if name in self.indexes else self.definitions.aliases.get(name, name))

    # Changes ----------------------------------------------------------------------------------------------------------

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """Have `key` indexed again, if an index covers it. `native/net/dispatcher.pxi` does the same."""
        if database is self.database and key.startswith(self.prefixes):
            self.changed_keys[key] = None
            if not self.is_scheduled:
                self.schedule()

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        """Start again with empty indexes. They are filled later, when the database has its new keys."""
        if database is self.database:
            self.rebuild()

    def relieve_backlog(self) -> None:
        """If too many keys are waiting, index as many as a client can have changed with one batch of requests."""
        if len(self.changed_keys) >= BACKLOG_MAX:
            self.index_changed(4 * BACKLOG_MAX)

    def index_some(self) -> bool:
        """Index changed keys for a fraction of a millisecond. Return False if there were none."""
        if not self.changed_keys:
            return False
        for _ in self._count_step():
            self.index_changed(1)
            if not self.changed_keys:
                break
        return True

    def _count_step(self) -> Iterator[None]:
        """Yield once for each key that one step has time for."""
        until_ns = self._io.ticks_ns() + _BATCH_NS
        for _ in range(_KEYS_PER_STEP):
            yield None
            if self._io.ticks_ns() >= until_ns:
                return

    def index_changed(self, count: int) -> None:
        """Index up to `count` of the changed keys. A key stays among them if there is no memory for it."""
        changed, indexes, cutoff_ms = self.changed_keys, self.indexes.values(), self._context.expired_until_ms
        if len(changed) <= count:
            keys = list(changed)
            changed.clear()
        else:
            keys = [changed.popitem(last=False)[0] for _ in range(count)]
        try:
            for key in keys:
                self._index_key(key, indexes, cutoff_ms)
        except MemoryError:
            changed.update(dict.fromkeys(keys))
            self.schedule()

    def _index_key(self, key: bytes, indexes: Iterable[SearchIndex], cutoff_ms: int) -> None:
        """Make `indexes` agree with the value of `key`, without what has expired by `cutoff_ms`."""
        value, expiry_ms, slot = self.database.data.peek(key)
        if expiry_ms is not None and expiry_ms <= cutoff_ms:
            value, self._latest_lapse_ms = None, max(self._latest_lapse_ms, expiry_ms)
            self._lapsed_keys.add(key)
        elif self._lapsed_keys:
            self._lapsed_keys.discard(key)
        for index in indexes:
            schema = index.schema
            if not key.startswith(schema.prefixes):
                continue
            document = open_document(value, schema.on_json, cutoff_ms)
            if document is None:
                index.remove(key)
            elif schema.on_json or value.expiries is None:
                index.put(key, slot, document, expiry_ms)
            elif document.is_empty:
                index.remove(key)
            elif (field_expiry_ms := document.find_next_expiry_ms()) is None:
                index.put(key, slot, document, expiry_ms)
            else:
                index.put(key, slot, document, min(field_expiry_ms, expiry_ms or field_expiry_ms))

    def _scan_step(self, index: SearchIndex) -> None:
        """Add the next few keys of the database to `index`."""
        scan, database, cutoff_ms = self._scans[index], self.database, self._context.expired_until_ms
        if not scan.keys and scan.cursor is not None:
            only_slot = index.only_slot if database.clustered else None
            cursor, keys = database.data.scan(scan.cursor, _KEYS_PER_STEP, only_slot, ())
            scan.cursor, scan.keys = cursor or None, deque(key for key in keys if key.startswith(index.schema.prefixes))
        for _ in self._count_step() if scan.keys else ():
            if scan.keys[0] not in self.changed_keys and index.documents.find(scan.keys[0]) < 0:
                self._index_key(scan.keys[0], (index,), cutoff_ms)
            scan.keys.popleft()
            if not scan.keys:
                break
        if scan.cursor is None and not scan.keys:
            del self._scans[index]

    def is_current(self, index: SearchIndex) -> bool:
        """Return whether `index` agrees with the keys as they are now."""
        if self.changed_keys or index in self._scans:
            return False
        if not len(index.expiries) and self._latest_lapse_ms < 0:
            return True
        cutoff_ms = self._context.expired_until_ms
        return not index.expiries.estimate(-math.inf, cutoff_ms) and cutoff_ms >= self._latest_lapse_ms

    def catch_up(self, name: bytes) -> Steps[SearchIndex | None]:
        """Return the index with the name or alias `name` once it is current, or None if there is none."""
        due_from = 0
        while (index := self.find(name)) is not None and not self.is_current(index):
            cutoff_ms = self._context.expired_until_ms
            if cutoff_ms < self._latest_lapse_ms:  # The clock has gone back.
                self.changed_keys.update(dict.fromkeys(self._lapsed_keys))
                self._latest_lapse_ms = -1
            elif index in self._scans:
                self._scan_step(index)
            elif self.changed_keys:
                self.index_some()
            else:
                is_few = index.expiries.estimate(-math.inf, cutoff_ms) <= _DUE_WINDOW // 8
                window = range(index.documents.end) if is_few else range(due_from, due_from + _DUE_WINDOW)
                due: Matches = index.expiries.match(-math.inf, cutoff_ms, window)
                self.changed_keys.update(dict.fromkeys(index.documents.list_keys(due)))
                due_from = window.stop if window.stop < index.documents.end else 0
            if not self.is_current(index):
                yield None
        return index

    def list_keys_now(self, name: bytes) -> list[bytes]:
        """Bring the index with the name or alias `name` up to date without pausing, and return its keys."""
        for _ in self.catch_up(name):
            continue
        index = self.find(name)
        return (
            [] if index is None else index.documents.list_keys(index.documents.match_all(range(index.documents.end), None))
        )

    # Background work --------------------------------------------------------------------------------------------------

    def schedule(self) -> None:
        """Do the pending work in the background, after a short delay."""
        if not self.is_scheduled:
            self.is_scheduled = True
            self._io.scheduler.start(self._run_slice, _DELAY_MS)

    def _run_slice(self) -> int | None:
        """Work for a millisecond. A `Job`."""
        self.is_scheduled = False
        delay_ms, until_ns = 0, self._io.ticks_ns() + STEP_NS
        try:
            for _ in range(1000):
                if not self._work():
                    return None
                if self._io.ticks_ns() >= until_ns:
                    break
        except MemoryError:
            delay_ms = _DELAY_MS
        self.is_scheduled = True
        return delay_ms

    def _work(self) -> bool:
        """Do the most urgent piece of work: scan, index changed keys, or link a vector. Return False if there is none."""
        if self._scans:
            self._scan_step(next(iter(self._scans)))
        elif self.changed_keys:
            self.index_some()
        else:
            return any(table.link_next() for index in self.indexes.values() for table in index.vectors.values())
        return True
