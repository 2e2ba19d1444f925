"""Load a full sync through a temporary file, so that a replica never holds two datasets in memory.

As with Redis's `repl-diskless-load disabled`, the payload is written to an unnamed file as it arrives. Once it is
complete, the old data is dropped and the new data is loaded in time slices of a few milliseconds; clients get -LOADING
meanwhile. From then on, loading does not depend on the connection.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from hashslot.cluster.catalog import Catalog
from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.persistence.errors import RdbError
from hashslot.node.persistence.rdb import RdbReader, make_native_key_loader
from hashslot.node.persistence.records import AuxField, FunctionRecord, KeyRecord, SlotImport
from hashslot.node.replication.spool import Spool

if TYPE_CHECKING:
    from hashslot.node.replication.state import Replication
    from hashslot.node.runtime.node import Node

BYTES_PER_SLICE = 32 * 1024


class DiskLoad:
    """One full sync payload that is stored in a temporary file and then loaded."""

    def __init__(self, node: Node, replication: Replication) -> None:
        """Create a temporary file that receives a full sync's RDB from the primary, to be loaded into
        `node` once complete.
        """
        self._node = node
        self._replication = replication
        self._spool: Spool | None = Spool(node.config.dir)
        self._reader = RdbReader(relaxed=node.config.rdb_version_check == "relaxed")
        self._position = 0
        self._database = 0
        self._on_done: Callable[[str, int], None] | None = None
        self._library_sources: list[bytes] = []
        self._catalog = Catalog()
        self.imports: list[SlotImport] = []
        """Slots that the primary was importing. Their keys are in the payload, but must stay hidden."""

    @property
    def is_loading(self) -> bool:
        """Whether the received RDB is being loaded from the temporary file. The node's old data is gone by then."""
        return self._on_done is not None

    def write(self, data: bytes) -> str:
        """Append payload bytes to the temporary file. Return the error message, or "" on success."""
        try:
            if self._spool is not None:
                self._spool.write(data)
        except OSError as error:
            return error.strerror or str(error)
        return ""

    def start_loading(self, on_done: Callable[[str, int], None]) -> None:
        """Drop the node's data, and start loading the received RDB from the temporary file in time slices.

        At the end, `on_done` is called with the error message ("" on success) and the database that the replication
        stream has selected.
        """
        self._on_done = on_done
        node = self._node
        self._replication.discard_data()
        self._reader.bulk_loader = make_native_key_loader(node.databases)
        node.flags.set(SlowPathFlags.LOADING, True)
        node.io.scheduler.start(self._load_slice, is_urgent=True)

    def abort(self) -> None:
        """Delete the temporary file. If loading has started, also drop the partly loaded data."""
        if self._spool is None:
            return
        self._spool.close()
        self._spool = None
        if self._on_done is not None:
            self._on_done = None
            self._replication.discard_data()
            self._node.flags.set(SlowPathFlags.LOADING, False)

    def _load_slice(self) -> int | None:
        """Load the next 32 KiB of the RDB's temporary file into the node. A `Job`.

        At the end of the file or on an error, call the `on_done` callback given to `start_loading` instead. An error
        also drops the partly loaded data.
        """
        spool, on_done = self._spool, self._on_done
        if spool is None or on_done is None:
            return None
        error = ""
        try:
            data = spool.read(self._position, BYTES_PER_SLICE)
            self._position += len(data)
            if data:
                self._load_chunk(data)
                return 0
            self._reader.close()
            self._node.libraries.replace_all(self._node.libraries.compile_all(self._library_sources))
        except (RdbError, OSError, CommandError) as exception:
            error = str(exception)
        node = self._node
        if error:
            self.abort()
        else:
            spool.close()
            self._spool = None
            node.flags.set(SlowPathFlags.LOADING, False)
            node.catalog_loader.restore(self._catalog)
            node.expiry.update_next_field_expiry()
            node.rdb_saver.count_changes(sum(map(len, node.databases)))
        on_done(error, self._database)
        return None

    def _load_chunk(self, data: bytes) -> None:
        """Parse a chunk of the payload and store its records. Raises RdbError if it is invalid."""
        databases = self._node.databases
        for record in self._reader.feed(data):
            if type(record) is KeyRecord:
                if record.db >= len(databases):
                    raise RdbError(f"it uses database {record.db}, but `databases` is {len(databases)}")
                self._node.key_access.store_loaded_key(databases[record.db], record)
            elif type(record) is FunctionRecord:
                self._library_sources.append(record.code)
            elif type(record) is SlotImport:
                self.imports.append(record)
            elif type(record) is AuxField and record.name == b"repl-stream-db" and record.value.isdigit():
                self._database = int(record.value)
            else:
                self._catalog = self._node.catalog_loader.read(record) or self._catalog
