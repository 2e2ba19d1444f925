"""Load a full sync through a temporary file, so that a replica never holds two datasets in memory.

As with Redis's `repl-diskless-load disabled`, the payload is written to an unnamed file as it arrives. Once it is
complete, the old data is dropped and the new data is loaded in time slices of a few milliseconds; clients get -LOADING
meanwhile. From then on, loading does not depend on the connection.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

from hashslot.node.binary.errors import RdbError
from hashslot.node.dataset.contents import RecordLoader
from hashslot.node.persistence.rdb import RdbReader, make_native_key_loader
from hashslot.node.replication.spool import Spool
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.core import NodeCore

if TYPE_CHECKING:
    from hashslot.node.replication.state import Replication

BYTES_PER_SLICE = 32 * 1024


class SyncProgress(NamedTuple):
    """How far the loading of a full sync has come. `total_bytes` is 0 if it is unknown."""

    started_ms: int
    total_bytes: int
    loaded_bytes: int
    aux_fields: dict[bytes, bytes]


class DiskLoad:
    """One full sync payload that is stored in a temporary file and then loaded."""

    def __init__(self, core: NodeCore, replication: Replication) -> None:
        """Create a temporary file that receives a full sync's RDB from the primary."""
        self._core = core
        self._replication = replication
        self._spool: Spool | None = Spool(core.config.dir)
        self._reader = RdbReader(relaxed=core.config.rdb_version_check == "relaxed")
        self._position = self._size = self._started_ms = 0
        self._on_done: Callable[[str, RecordLoader], None] | None = None
        self._records = RecordLoader(replication.dataset)

    @property
    def is_loading(self) -> bool:
        """Whether the received RDB is being loaded from the temporary file. The node's old data is gone by then."""
        return self._on_done is not None

    @property
    def progress(self) -> SyncProgress:
        """How much of the temporary file has been loaded."""
        return SyncProgress(self._started_ms, self._size, self._position, self._records.aux_fields)

    def write(self, data: bytes) -> str:
        """Append payload bytes to the temporary file. Return the error message, or "" on success."""
        try:
            if self._spool is not None:
                self._spool.write(data)
                self._size += len(data)
        except OSError as error:
            return error.strerror or str(error)
        return ""

    def start_loading(self, on_done: Callable[[str, RecordLoader], None]) -> None:
        """Drop the node's data, and start loading the received RDB from the temporary file in time slices.

        At the end, `on_done` is called with the error message ("" on success) and the payload's other records.
        """
        self._on_done = on_done
        core = self._core
        self._started_ms = core.now_ms
        self._replication.discard_data()
        self._reader.bulk_loader = make_native_key_loader(core.databases)
        core.flags.set(SlowPathFlags.LOADING, True)
        core.io.scheduler.start(self._load_slice, is_urgent=True)

    def abort(self) -> None:
        """Delete the temporary file. If loading has started, also drop the partly loaded data."""
        if self._spool is None:
            return
        self._spool.close()
        self._spool = None
        if self._on_done is not None:
            self._on_done = None
            self._replication.discard_data()
            self._core.flags.set(SlowPathFlags.LOADING, False)

    def _load_slice(self) -> int | None:
        """Load the next 32 KiB of the RDB's temporary file into the node.

        At the end of the file or on an error, call the `on_done` callback given to `start_loading` instead. An error
        also drops the partly loaded data.

        Returns the ms until the scheduler should call this again, or None to stop.
        """
        spool, on_done = self._spool, self._on_done
        if spool is None or on_done is None:
            return None
        error = ""
        try:
            data = spool.read(self._position, BYTES_PER_SLICE)
            self._position += len(data)
            if data:
                for record in self._reader.feed(data):
                    self._records.add(record)
                return 0
            self._reader.close()
            self._records.install_libraries()
        except (RdbError, OSError) as exception:
            error = str(exception)
        except MemoryError:
            error = "out of memory"
        core = self._core
        if error:
            self.abort()
        else:
            spool.close()
            self._spool = None
            core.flags.set(SlowPathFlags.LOADING, False)
            self._records.install_catalog()
            self._replication.dataset.expiry.update_next_field_expiry()
            self._replication.rdb_saver.count_changes(sum(map(len, core.databases)))
        on_done(error, self._records)
        return None
