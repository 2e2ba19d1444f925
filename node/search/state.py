"""A node's catalog, and its indexes once it has any. No I/O."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import chain
from typing import TYPE_CHECKING

from hashslot.cluster.catalog import Catalog
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.keyspace.database import Database
from hashslot.node.keyspace.observers import KeyspaceObservers
from hashslot.node.protocol.resp import encode_request
from hashslot.node.state.context import Context
from hashslot.node.state.node_io import NodeIO

if TYPE_CHECKING:
    from hashslot.node.persistence.load_state import LoadState
    from hashslot.node.search.indexer import Indexer


class SearchState:
    """Holds the catalog, and keeps the indexes in line with it. `indexer` is None until the first index is created."""

    def __init__(
        self, context: Context, database: Database, observers: KeyspaceObservers, io: NodeIO, loading: LoadState
    ) -> None:
        """Create the holder of a node's search index definitions and indexes for `database`. At first, there are none."""
        self._context, self._database, self._observers, self._io = context, database, observers, io
        self._loading = loading
        self.catalog = Catalog()
        self.indexer: Indexer | None = None
        self._on_installed: Callable[[], None] | None = None

    def watch_catalog(self, on_installed: Callable[[], None]) -> None:
        """Register `on_installed` to be called whenever this node's search index definitions have been set."""
        self._on_installed = on_installed

    def install(self, catalog: Catalog, *, skips_scan: bool = False) -> None:
        """Replace this node's search index definitions with `catalog`, without propagating the change.

        New indexes scan the existing keys, unless `skips_scan` is set.

        Raises: ValueError if the data of `catalog` is malformed.
        """
        if catalog.data != self.catalog.data:
            from hashslot.node.search.definitions import decode_definitions, describe_dropped_indexes

            definitions = decode_definitions(catalog.data)
            indexer = self._require_indexer()
            if self._loading.progress is None:  # The drops in an AOF were logged when they happened.
                for command in describe_dropped_indexes(indexer.definitions, definitions):
                    log.log(NOTICE, "Dropping a search index, which this command would create again: %s", command)
            indexer.define(definitions, skips_scan)
        self.catalog = catalog
        self._observe()
        if self._on_installed is not None:
            self._on_installed()

    def _require_indexer(self) -> Indexer:
        """Return the `Indexer` that maintains this node's search indexes, creating it on first use."""
        from hashslot.node.search.indexer import Indexer

        self.indexer = self.indexer or Indexer(self._context, self._database, self._io)
        return self.indexer

    def encode_skip_request(self, key: bytes) -> bytes:
        """Return the request that makes a migration's target omit `key` from the same search indexes as this node does.

        The request is CLUSTER SYNCSLOTS UNINDEXED. Returns b"" if no index here has skipped the key.
        """
        if self.indexer is None or not (identities := self.indexer.list_skipping_indexes(key)):
            return b""
        return encode_request([b"CLUSTER", b"SYNCSLOTS", b"UNINDEXED", key, *chain.from_iterable(identities)])

    def skip_key(self, key: bytes, identities: Iterable[tuple[bytes, bytes]]) -> None:
        """Keep the migrated `key` out of the indexes `identities`, which had skipped it through SKIPINITIALSCAN."""
        self._require_indexer().skip_key(key, identities)
        self._observe()

    def rebuild(self) -> None:
        """Index all keys again. Call this after keys were stored without notifying the observers."""
        if self.indexer is not None:
            self.indexer.rebuild()
            self._observe()

    def list_documents(self) -> dict[bytes, list[bytes]]:
        """Return the keys of the indexes in write order, from which `restore_documents` can rebuild equivalent indexes."""
        return {} if self.indexer is None else self.indexer.list_documents()

    def restore_documents(self, listed: Mapping[bytes, Sequence[bytes]]) -> None:
        """Rebuild the indexes from `listed`, a result of `list_documents`, unless they have those keys in that order."""
        if self.indexer is not None and listed and listed != self.indexer.list_documents():
            self.indexer.restore_documents(listed)

    def _observe(self) -> None:
        """Subscribe the indexer to key changes if it has any key prefix to watch, and unsubscribe it otherwise."""
        if self.indexer is not None:
            self._observers.set_observing(self.indexer, bool(self.indexer.prefixes.items))

    def note_deleted(self, keys: list[bytes]) -> None:
        """Remove `keys`, which were deleted without notifying the observers, from the indexes."""
        if self.indexer is not None:
            for key in keys:
                self.indexer.on_key_changed(self._database, "del", key)

    def release_memory(self) -> bool:
        """Free some search index memory: the entries of deleted keys, or an old index that is being replaced.

        Returns False if there is nothing of either kind to process.
        """
        return self.indexer is not None and (self.indexer.index_some() or self.indexer.release_previous())

    def count_bytes(self) -> int:
        """Return about how much memory the indexes take."""
        return 0 if self.indexer is None else self.indexer.count_bytes()
