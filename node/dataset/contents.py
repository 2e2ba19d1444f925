"""Everything that RDB data holds: keys, function libraries and the catalog of search indexes. No I/O."""

from collections.abc import Callable, Iterable, Sequence

from msgspec import Struct

from hashslot.cluster.catalog import Catalog
from hashslot.cluster.events import Persist
from hashslot.node.binary.errors import RdbError
from hashslot.node.keyspace.database import Database
from hashslot.node.memory.key_access import KeyAccessTracker
from hashslot.node.memory.limit import MemoryLimiter
from hashslot.node.memory.transfers import ExemptSnapshot
from hashslot.node.persistence.catalog import build_catalog_fields
from hashslot.node.persistence.options import RDB_VERSION_FIELD_EXPIRY, EncodingLimits, SaveOptions
from hashslot.node.persistence.records import AuxField, FunctionRecord, KeyRecord, RdbRecord, SlotImport
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from hashslot.node.protocol.errors import CommandError
from hashslot.node.search.loading import read_catalog
from hashslot.node.search.state import SearchState
from hashslot.node.state.core import NodeCore
from hashslot.node.state.expiry import ActiveExpiry

AuxFields = list[tuple[bytes, bytes | int]]
"""The (name, value) pairs of an RDB header."""


class Dataset(Struct, frozen=True, eq=False):
    """The data of a node, as RDB files, AOF bases and full syncs see it.

    Attributes:
        list_libraries: Returns the source of each function library.
        load_libraries: Replaces the libraries with those of the given sources, or raises CommandError.
    """

    core: NodeCore
    key_access: KeyAccessTracker
    memory: MemoryLimiter
    expiry: ActiveExpiry
    search: SearchState
    list_libraries: Callable[[], Sequence[bytes]]
    load_libraries: Callable[[Iterable[bytes]], None]

    def create_snapshot(self, options: SaveOptions, aux: AuxFields, *, keys: bool = True) -> IncrementalSnapshot:
        """Start and return an incremental snapshot, whose buffers are exempt from `maxmemory`."""
        return ExemptSnapshot(
            self.memory.transfers, self.core.databases, options, aux + build_catalog_fields(self.search.catalog), keys=keys,
            functions=self.list_libraries(), free=self.core.io.free_later, eviction_info=self.key_access.rdb_access_encoder,
        )  # fmt: skip

    def create_file_snapshot(self, aux: AuxFields, version: int) -> IncrementalSnapshot:
        """Start and return an incremental snapshot of the dataset for a file, with the header fields `aux`.

        It uses the RDB `version`, or a newer one if hash fields have expiry times. Unsaved slot changes are first written
        to nodes.conf, so that it matches the keys.

        Raises: OSError if nodes.conf cannot be written.
        """
        config, cluster = self.core.config, self.core.cluster
        if cluster is not None and cluster.slotmap.news.unsaved_since_ms:
            self.core.io.run_cluster(lambda _: [Persist()])
        self.core.io.require_saved_cluster()
        if any(database.next_field_expiry_ms is not None for database in self.core.databases):
            version = RDB_VERSION_FIELD_EXPIRY
        limits = EncodingLimits(config.hash_max_listpack_entries, config.hash_max_listpack_value)
        return self.create_snapshot(SaveOptions(limits=limits, compress=config.rdbcompression, version=version), aux)


class RecordLoader:
    """Stores the keys of RDB data as they are read, and keeps its other records until the caller installs them."""

    def __init__(self, dataset: Dataset, databases: Sequence[Database] | None = None) -> None:
        """Create a loader that stores parsed RDB keys in `databases`, which are those of `dataset` by default."""
        self._dataset, self.databases = dataset, databases or dataset.core.databases
        self.aux_fields: dict[bytes, bytes] = {}
        self.imports: list[SlotImport] = []
        self.catalog: Catalog | None = None
        self.has_missing_database = False
        """Whether loading has failed at a key of a database that this node lacks."""
        self.library_sources: list[bytes] = []

    def add(self, record: RdbRecord) -> None:
        """Handle one RDB `record`: store a key in its database, or collect functions, indexes and metadata for later.

        Raises: RdbError if its database does not exist, or it is a malformed catalog.
        """
        if type(record) is KeyRecord:
            self._dataset.key_access.store_loaded_key(self.get_database(record), record)
        elif type(record) is FunctionRecord:
            self.library_sources.append(record.code)
        elif type(record) is SlotImport:
            self.imports.append(record)
        elif (catalog := read_catalog(record)) is not None:
            self.catalog = catalog
        elif type(record) is AuxField:
            self.aux_fields[record.name] = record.value

    def get_database(self, record: KeyRecord) -> Database:
        """Return the database of `record`. Raises: RdbError if it does not exist."""
        if record.db >= len(self.databases):
            self.has_missing_database = True
            raise RdbError(f"it uses database {record.db}, but `databases` is {len(self.databases)}")
        return self.databases[record.db]

    @property
    def has_stream_database(self) -> bool:
        """Whether this node has the database that the replication stream had selected, and so can continue that stream."""
        number = self.aux_fields.get(b"repl-stream-db", b"")
        return not number.isdigit() or int(number) < len(self.databases)

    @property
    def stream_database(self) -> int:
        """The number of the database that the replication stream had selected, or 0 if this node has no such database."""
        number = self.aux_fields.get(b"repl-stream-db", b"")
        return int(number) if number.isdigit() and self.has_stream_database else 0

    def install_libraries(self) -> None:
        """Replace the node's function libraries. Raises: RdbError, without changing any, if one is invalid."""
        try:
            self._dataset.load_libraries(self.library_sources)
        except CommandError as error:
            raise RdbError(f"a function library cannot be loaded ({error.text})") from None
        self.library_sources = []  # Another RDB preamble of the same AOF has its own.

    def install_catalog(self) -> None:
        """Install the loaded search index definitions, and rebuild the indexes, which have not seen the loaded keys."""
        self._dataset.search.install(self.catalog or Catalog())
        self._dataset.search.rebuild()
