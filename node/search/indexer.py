"""Keep the indexes in line with the keys of database 0. No I/O.

A write only adds its key to `changed_keys`, so it stays on the fast path, and repeated writes cost one indexing. Those keys
are indexed before a query, on a timer, and by the writer itself once `BACKLOG_MAX` are waiting, so that writes cannot
outrun the index. Existing keys are scanned in slices, and a query on a new index waits for the scan.

FT.ALTER and FT.SYNUPDATE build a second index. The previous one follows all writes and serves queries until that is
complete. Queries still wait for a brief scan, so that a small index shows its new definition at once.
"""

import math
from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto

from hashslot.node.base.logs import log
from hashslot.node.keyspace.database import Database
from hashslot.node.native.boundary import shared_constant
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.steps import Steps
from hashslot.node.search.definitions import Definitions, IndexDefinition
from hashslot.node.search.documents import open_document
from hashslot.node.search.index import IndexIdentity, SearchIndex
from hashslot.node.search.kernels import Matches
from hashslot.node.state.context import Context
from hashslot.node.state.node_io import NodeIO
from hashslot.node.state.scheduler import STEP_NS
from hashslot.node.text.literal_index import LiteralIndex
from hashslot.node.types.documents.json import Json
from hashslot.node.types.hash import Hash

BACKLOG_MAX = shared_constant("INDEXING_BACKLOG_MAX", 32)
_DELAY_MS = 20
_KEYS_PER_STEP, _BATCH_NS, _DUE_WINDOW = 64, 300_000, 4096
_FREED_AT_ONCE_BYTES = 1 << 18
_BRIEF_SCAN_DOCUMENTS, _BRIEF_SCAN_NS = 5000, 2_000_000_000
_READERS_LEAVE_MS = 200
"""By then, suspended queries have usually let go of a replaced index. The last to hold it would free it in one step."""


class Accepts(Enum):
    """The least that a query can run on, instead of waiting for a long scan."""

    LATEST = auto()
    """Only the complete index of the latest definition."""
    PREVIOUS = auto()
    """Also the complete index of an earlier definition."""
    INCOMPLETE = auto()
    """Also a new index that lacks some keys."""


class _Scan:
    """The progress of a new index through the existing keys.

    Attributes:
        cursor: None once `keys` are the last.
        previous: The complete index that the new one will replace, if any.
        visited: How many keys of the database the cursor has passed.
    """

    def __init__(self) -> None:
        """Create the progress record of a new index's scan of the existing keys, positioned at the first key."""
        self.cursor: int | None = 0
        self.keys: deque[bytes] = deque()
        self.previous: SearchIndex | None = None
        self.visited = self.spent_ns = 0


class Indexer:
    """The indexes of a node, and the work that they are waiting for. It is a `KeyspaceObserver`.

    Attributes:
        prefixes: Those of all indexes. They cover every key while `skip_key` waits for a definition.
        changed_keys: The keys whose documents may be out of date, in the order of their first change.
        is_scheduled: Whether the scheduler will do the pending work.
    """

    is_notified_natively = True

    def __init__(self, context: Context, database: Database, io: NodeIO) -> None:
        """Create an indexer for `database`, without any index."""
        self._context, self.database, self._io = context, database, io
        self.definitions = Definitions()
        self.indexes: dict[bytes, SearchIndex] = {}
        self.prefixes = LiteralIndex()
        """The names of the indexes under each of their key prefixes."""
        self._unlinked: dict[SearchIndex, None] = {}
        """The indexes that may have vectors to link into their graphs."""
        self._sizes: dict[SearchIndex, int] = {}
        self._total_bytes = 0
        """The sum of `_sizes`, which are outdated for the indexes in `_unmeasured`."""
        self._unmeasured: set[SearchIndex] = set()
        self.changed_keys: OrderedDict[bytes, None] = OrderedDict()
        self.is_scheduled = False
        self._scans: dict[SearchIndex, _Scan] = {}
        """Those of the indexes that have yet to see all keys."""
        self._replaced: list[SearchIndex] = []
        self._skipped: dict[IndexIdentity, set[bytes]] = {}
        """The keys that a running or future scan must leave out. See `skip_key`."""
        self._lapsed_keys: set[bytes] = set()
        """The keys that were left out as expired, and that the database still has. They return if the clock goes back."""
        self._latest_lapse_ms = -1
        self._on_dropped: Callable[[bytes], None] = lambda name: None

    def watch_drops(self, on_dropped: Callable[[bytes], None]) -> None:
        """Call `on_dropped` with the name of each index that is dropped."""
        self._on_dropped = on_dropped

    # Definitions ------------------------------------------------------------------------------------------------------

    def define(self, definitions: Definitions, skips_scan: bool) -> None:
        """Drop, extend and create search indexes so that they match `definitions`.

        New and changed indexes scan the existing keys, unless `skips_scan` is set (SKIPINITIALSCAN).
        """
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
                if index is not None and name in self.indexes:
                    self._hand_over(old.pop(name), self.indexes[name])
        self._discard(old.values())
        scanning = {index.identity for index in self._scans}
        self._skipped = {identity: keys for identity, keys in self._skipped.items() if identity in scanning}
        self.prefixes = LiteralIndex()
        for name, index in self.indexes.items():
            self._note_change(index)
            for prefix in index.schema.prefixes:
                self.prefixes.add(prefix, name)

    def _create(self, name: bytes, definition: IndexDefinition, scans: bool) -> None:
        """Create the empty search index `name`. If `scans` is true, start indexing the existing keys in the background."""
        try:
            index = self.indexes[name] = SearchIndex(name, definition)
        except CommandError as error:
            log.warning("Cannot build the index %r: %s. Drop it, and create it again", name, error.text)
            return
        self._note_change(index)
        if scans:
            self._scans[index] = _Scan()
            self.schedule()

    def _hand_over(self, old: SearchIndex, new: SearchIndex) -> None:
        """Let the index `old` keep answering queries while its replacement `new` is being built.

        If `old` is still being built too, it is discarded, and its own predecessor keeps answering.
        """
        new.inherit_fingerprints(old)
        scan = self._scans.pop(old, None)
        self._scans[new].previous = old if scan is None else scan.previous
        if scan is not None:
            self._discard([old])

    def list_maintained(self) -> list[SearchIndex]:
        """Return all indexes that must be updated when keys change, including old ones that serve during a rebuild."""
        return [*self.indexes.values(), *[scan.previous for scan in self._scans.values() if scan.previous is not None]]

    def _note_change(self, index: SearchIndex) -> None:
        """Record that `index` may have another size now, and new vectors."""
        self._unmeasured.add(index)
        if index.vectors:
            self._unlinked[index] = None

    def _forget(self, index: SearchIndex) -> None:
        """Stop counting the size of `index` and linking its vectors, because it is no longer maintained."""
        self._total_bytes -= self._sizes.pop(index, 0)
        self._unmeasured.discard(index)
        self._unlinked.pop(index, None)

    def count_bytes(self) -> int:
        """Return about how much memory the maintained indexes take."""
        while self._unmeasured:
            index = self._unmeasured.pop()
            size = index.count_bytes()
            self._total_bytes += size - self._sizes.get(index, 0)
            self._sizes[index] = size
        return self._total_bytes

    def release_previous(self) -> bool:
        """Free an old index that has been replaced or is being replaced. Return False if there is none.

        If the replacement is still being built, queries then have to wait for it.
        """
        for scan in self._scans.values():
            if scan.previous is not None:
                self._discard([scan.previous])
                scan.previous = None
                return True
        if not self._replaced:
            return False
        self._free_replaced()
        return True

    def _free_replaced(self) -> None:
        """Free the old versions of the search indexes whose replacements have been fully built."""
        self._discard(self._replaced)
        self._replaced.clear()

    def _discard(self, indexes: Iterable[SearchIndex]) -> None:
        """Free `indexes` incrementally."""
        dropped = list(indexes)
        scans = [self._scans.pop(index) for index in dropped if index in self._scans]
        dropped += [scan.previous for scan in scans if scan.previous is not None]
        for index in dropped:
            self._forget(index)
        if large := [vars(index) for index in dropped if index.count_bytes() > _FREED_AT_ONCE_BYTES]:
            self._io.free_later([list(tables.values()) for tables in large])

    def rebuild(self) -> None:
        """Replace each index with an empty one, which scans all keys."""
        old, self.indexes, self._latest_lapse_ms = self.indexes, {}, -1
        self.changed_keys.clear()
        self._lapsed_keys, self._skipped = set(), {}
        self._discard(old.values())
        self.define(self.definitions, skips_scan=False)

    def list_documents(self) -> dict[bytes, list[bytes]]:
        """Return the keys of each index, by index name, in the order in which they were last written.

        Only indexes that a new scan of the keys would not reproduce are included. On a standalone server, the write order
        breaks ties in results. An index with SKIPINITIALSCAN lacks the older keys.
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
        """Rebuild the indexes in `listed`, a result of `list_documents`, adding their keys in the listed order."""
        for name in listed.keys() & self.indexes.keys():
            old = self.indexes[name]
            self._create(name, old.definition, scans=True)
            scan = self._scans[self.indexes[name]]
            scan.keys, scan.cursor = deque(listed[name]), None if b"SKIPINITIALSCAN" in old.schema.flags else 0
            self._discard([old])

    def find(self, name: bytes) -> SearchIndex | None:
        """Return the index with the name or alias `name`, or None."""
        return self.indexes.get(name if name in self.indexes else self.definitions.aliases.get(name, name))

    # Migration --------------------------------------------------------------------------------------------------------

    def list_skipping_indexes(self, key: bytes) -> list[IndexIdentity]:
        """Return the indexes whose prefixes and type match `key`, but which have skipped it because of SKIPINITIALSCAN."""
        return [
            index.identity
            for index in self.indexes.values()
            if b"SKIPINITIALSCAN" in index.schema.flags
            and key.startswith(index.schema.prefixes)
            and key not in self.changed_keys
            and index.documents.find(key) < 0
            and type(self.database.data.peek(key)[0]) is (Json if index.schema.on_json else Hash)
            and (index not in self._scans or key in self._skipped.get(index.identity, ()))
        ]

    def skip_key(self, key: bytes, identities: Iterable[IndexIdentity]) -> None:
        """Keep the migrated `key` out of the search indexes named by `identities` until the key is next written.

        This also applies to an index whose definition has not reached this node yet.
        """
        if key in self.changed_keys:
            self._index_key(key, self.list_maintained(), self._context.expired_until_ms)
            del self.changed_keys[key]
        for identity in identities:
            if (index := self.indexes.get(identity[0])) is None or index in self._scans:
                self._skipped.setdefault(identity, set()).add(key)
            if index is None:
                self.prefixes.add(b"", identity[0])
            elif index.identity == identity:
                self._note_change(index)
                index.remove(key)

    # Changes ----------------------------------------------------------------------------------------------------------

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """Queue the changed `key` for reindexing, if it has the prefix of a search index.

        `native/net/dispatcher.pxi` does the same in the native engine.
        """
        if database is self.database and self.prefixes.list_prefixes(key):
            self.changed_keys[key] = None
            if not self.is_scheduled:
                self.schedule()

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        """Empty all indexes if `database` is the indexed one. They are rebuilt later, once it has its new keys."""
        if database is self.database:
            self.rebuild()

    def relieve_backlog(self) -> None:
        """Index some changed keys right now if at least `BACKLOG_MAX` are waiting, so that the backlog stays bounded.

        It indexes as many as a batch of requests has added, and the rest if that is quick.
        """
        if (surplus := len(self.changed_keys) - BACKLOG_MAX + 1) >= BACKLOG_MAX:
            self.index_changed(4 * BACKLOG_MAX)
        elif surplus > 0:  # Few keys in a batch may be large documents.
            until_ns = self._io.ticks_ns() + STEP_NS
            self.index_changed(surplus)
            for count in (4, BACKLOG_MAX):
                if self._io.ticks_ns() < until_ns:
                    self.index_changed(count)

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
        """Limit a loop over keys: yield up to `_KEYS_PER_STEP` times, and stop early once `_BATCH_NS` has passed."""
        until_ns = self._io.ticks_ns() + _BATCH_NS
        for _ in range(_KEYS_PER_STEP):
            yield None
            if self._io.ticks_ns() >= until_ns:
                return

    def index_changed(self, count: int) -> None:
        """Update the search indexes for up to `count` changed keys. If memory runs out, the keys are queued again."""
        changed, cutoff_ms = self.changed_keys, self._context.expired_until_ms
        maintained = self.list_maintained() if self._scans else None
        if len(changed) <= count:
            keys = list(changed)
            changed.clear()
        else:
            keys = [changed.popitem(last=False)[0] for _ in range(count)]
        for skipped in self._skipped.values():
            skipped.difference_update(keys)
        try:
            for key in keys:
                self._index_key(key, maintained or self._list_covering(key), cutoff_ms)
        except MemoryError:
            changed.update(dict.fromkeys(keys))
            self.schedule()

    def _list_covering(self, key: bytes) -> list[SearchIndex]:
        """Return the indexes that have a prefix of `key`."""
        names = {name: None for prefix in self.prefixes.list_prefixes(key) for name in self.prefixes.items[prefix]}
        return [self.indexes[name] for name in names if name in self.indexes]

    def _index_key(self, key: bytes, indexes: Iterable[SearchIndex], cutoff_ms: int) -> None:
        """Add, update or remove `key` in each of `indexes`, according to its current value.

        A key or hash field that has expired by `cutoff_ms` counts as absent.
        """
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
            self._note_change(index)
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
        began_ns = self._io.ticks_ns()
        if not scan.keys and scan.cursor is not None:
            only_slot = index.only_slot if database.clustered else None
            cursor, keys = database.data.scan(scan.cursor, _KEYS_PER_STEP, only_slot, ())
            scan.cursor, scan.keys = cursor or None, deque(key for key in keys if key.startswith(index.schema.prefixes))
            scan.visited += len(keys)
        skipped = self._skipped.get(index.identity, ())
        for _ in self._count_step() if scan.keys else ():
            if (key := scan.keys[0]) not in self.changed_keys and key not in skipped and index.documents.find(key) < 0:
                self._index_key(key, (index,), cutoff_ms)
            scan.keys.popleft()
            if not scan.keys:
                break
        scan.spent_ns += self._io.ticks_ns() - began_ns
        if scan.cursor is None and not scan.keys:
            del self._scans[index]
            self._skipped.pop(index.identity, None)
            if scan.previous is not None:
                self._forget(scan.previous)
                self._replaced.append(scan.previous)
                self._io.call_later(_READERS_LEAVE_MS, self._free_replaced)

    # Queries ----------------------------------------------------------------------------------------------------------

    def measure_progress(self, index: SearchIndex) -> float:
        """Return about what fraction of the keys `index` has scanned. It is 1 only if the index is complete."""
        scan = self._scans.get(index)
        return 1.0 if scan is None else min(0.99, max(0, scan.visited - len(scan.keys)) / (self._count_keys(index) or 1))

    def _count_keys(self, index: SearchIndex) -> int:
        """Return how many keys a scan for `index` visits."""
        database = self.database
        return len(database.slots[index.only_slot] if database.clustered and index.only_slot is not None else database.data)

    def has_long_scan(self, index: SearchIndex) -> bool:
        """Return whether `index` is still being built, and is too large or too slow for a query to wait for it."""
        if (scan := self._scans.get(index)) is None:
            return False
        size = self._count_keys(index) if scan.previous is None else len(scan.previous.documents)
        return size > _BRIEF_SCAN_DOCUMENTS or scan.spent_ns > _BRIEF_SCAN_NS

    def get_previous(self, index: SearchIndex) -> SearchIndex | None:
        """Return the index that `index` will replace, or None."""
        return None if (scan := self._scans.get(index)) is None else scan.previous

    def choose_served(self, latest: SearchIndex, accepts: Accepts) -> SearchIndex | None:
        """Return the version of an index that should answer a query, or None if the query must wait for a build.

        `latest` is the newest version, and is returned if it is fully built. During a long build, `accepts` decides whether
        the previous version, or else the incomplete `latest`, is returned.
        """
        if latest not in self._scans:
            return latest
        if accepts is Accepts.LATEST or not self.has_long_scan(latest):
            return None
        return self.get_previous(latest) or (latest if accepts is Accepts.INCOMPLETE else None)

    def find_current(self, name: bytes, accepts: Accepts) -> SearchIndex | None:
        """Return the index that answers queries for the name or alias `name` if it is up to date, and otherwise None."""
        index = self.find(name)
        if self._scans and index is not None:
            index = self.choose_served(index, accepts)
        return index if index is not None and self._is_current(index) else None

    def _is_current(self, index: SearchIndex) -> bool:
        """Return whether the documents of `index` agree with their keys as they are now."""
        if self.changed_keys:
            return False
        if not len(index.expiries) and self._latest_lapse_ms < 0:
            return True
        cutoff_ms = self._context.expired_until_ms
        return not index.expiries.estimate(-math.inf, cutoff_ms) and cutoff_ms >= self._latest_lapse_ms

    def catch_up(self, name: bytes, accepts: Accepts = Accepts.LATEST) -> Steps[SearchIndex | None]:
        """Bring the index with the name or alias `name` up to date with the keys, and return it, or None if it is missing.

        This generator yields between short steps. While the index is being built, `accepts` decides whether its previous
        version or the incomplete index may be returned.
        """
        due_from = 0
        while (current := self.find_current(name, accepts)) is None and (latest := self.find(name)) is not None:
            cutoff_ms = self._context.expired_until_ms
            if cutoff_ms < self._latest_lapse_ms:  # The clock has gone back.
                self.changed_keys.update(dict.fromkeys(self._lapsed_keys))
                self._latest_lapse_ms = -1
            elif (index := self.choose_served(latest, accepts)) is None:
                self._scan_step(latest)
            elif self.changed_keys:
                self.index_some()
            else:
                is_few = index.expiries.estimate(-math.inf, cutoff_ms) <= _DUE_WINDOW // 8
                window = range(index.documents.end) if is_few else range(due_from, due_from + _DUE_WINDOW)
                due: Matches = index.expiries.match(-math.inf, cutoff_ms, window)
                self.changed_keys.update(dict.fromkeys(index.documents.list_keys(due)))
                due_from = window.stop if window.stop < index.documents.end else 0
            if self.find_current(name, accepts) is None:
                yield None
        return current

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
        """Schedule the pending indexing work to run in the background after a short delay, if not yet scheduled."""
        if not self.is_scheduled:
            self.is_scheduled = True
            self._io.scheduler.start(self._run_slice, _DELAY_MS)

    def _run_slice(self) -> int | None:
        """Do one time slice of background indexing. Return the delay in ms until the next, or None if all is done."""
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
            return self._link_vector()
        return True

    def _link_vector(self) -> bool:
        """Link one vector of a current index into its graph. Return False if there is none."""
        while self._unlinked:
            index = next(iter(self._unlinked))
            if self.indexes.get(index.name) is index and any(table.link_next() for table in index.vectors.values()):
                self._unmeasured.add(index)
                return True
            del self._unlinked[index]
        return False
