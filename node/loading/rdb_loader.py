"""Load a node's RDB file at startup. Performs I/O: reads the file, and a clock to limit time slices.

The node listens from the start and replies -LOADING; loading runs in slices of a few milliseconds between requests. A
file that cannot be read to its end aborts startup: the log says where it is damaged, and it is not overwritten.
"""

from collections.abc import Callable
from pathlib import Path
from typing import BinaryIO

from hashslot.node.base.logs import NOTICE, log
from hashslot.node.binary.errors import LoadError, RdbError
from hashslot.node.dataset.contents import Dataset, RecordLoader
from hashslot.node.dataset.rdb_saver import SHARD_AUX_FIELD
from hashslot.node.persistence.load_state import LoadState
from hashslot.node.persistence.rdb import RdbReader, make_native_key_loader
from hashslot.node.persistence.records import (
    AuxField,
    FunctionRecord,
    KeyRecord,
    ModuleAux,
    RdbHeader,
    RdbRecord,
    ResizeDb,
    SelectDb,
    SlotImport,
    SlotInfo,
)
from hashslot.node.replication.history import read_aux_history
from hashslot.node.replication.state import Replication
from hashslot.node.state.core import NodeCore
from hashslot.node.state.scheduler import BUDGET_NS
from hashslot.node.text.numbers import is_replication_offset

_FIRST_BYTES = 1024
"""Bytes read before the node starts serving. Any keys in them are parsed in Python."""
CHUNK_BYTES = 16 * 1024
_BULK_CHUNK_BYTES = 64 * 1024
"""The size of the chunks while the native engine loads all of their keys."""
_PROGRESS_INTERVAL_MS = 2000
_METADATA_RECORDS = (RdbHeader, AuxField, FunctionRecord, ModuleAux, ResizeDb, SelectDb, SlotImport, SlotInfo)


def loading_info_fields(
    started_ms: int, now_ms: int, total_bytes: int, bytes_read: int, aux_fields: dict[bytes, bytes]
) -> dict[str, object]:
    """Return the `loading_*` fields of INFO persistence. `aux_fields` are those of the file's header."""
    elapsed_s, used_memory = max(0, now_ms - started_ms) / 1000, aux_fields.get(b"used-mem", b"")
    fraction = bytes_read / total_bytes if total_bytes else 0.0
    return {
        "loading_start_time": started_ms // 1000,
        "loading_total_bytes": total_bytes,
        "loading_rdb_used_mem": int(used_memory) if used_memory.isdigit() else 0,
        "loading_loaded_bytes": bytes_read,
        "loading_loaded_perc": f"{100 * fraction:.2f}",
        "loading_eta_seconds": int(elapsed_s * (1 - fraction) / fraction) if fraction else 1,
    }


class LoadProgressLogger:
    """Logs the progress of a long load."""

    def __init__(self, core: NodeCore) -> None:
        """Create a logger that reports the progress of loading a node's data, at most every two seconds."""
        self._core = core
        self._last_logged_ms = core.now_ms

    def log_progress(self, bytes_read: int, total_bytes: int) -> None:
        """Log the progress if two seconds have passed since the last message."""
        now_ms = self._core.io.clock_ms()
        if now_ms - self._last_logged_ms >= _PROGRESS_INTERVAL_MS:
            self._last_logged_ms = now_ms
            percent, keys = 100 * bytes_read / max(total_bytes, 1), sum(map(len, self._core.databases))
            log.log(NOTICE, "Loading: %.0f %% of %d MB, %d keys", percent, total_bytes >> 20, keys)


def load_rdb_blocking(dataset: Dataset, path: Path, *, merge: bool = False, verify: bool = True) -> RecordLoader:
    """Add the keys of the RDB file at `path` to the existing data, blocking until done. `merge` overwrites existing keys.

    Unless `verify` is set, the checksum is ignored. The caller installs the libraries and the catalog of the result.

    Raises: LoadError if the file cannot be read to its end, or has an existing key and `merge` is off.
    """
    reader, records, now_ms = RdbReader(), RecordLoader(dataset), dataset.core.now_ms
    reader.verifies_checksum = verify
    try:
        with path.open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                for record in reader.feed(chunk):
                    if type(record) is KeyRecord:
                        if record.expire_ms is not None and record.expire_ms <= now_ms:
                            continue
                        if record.key in records.get_database(record).get_mapping(record.key) and not merge:
                            raise LoadError(f"{path} has the key {record.key[:128]!r}, which already exists")
                    records.add(record)
        reader.close()
    except (OSError, RdbError) as error:
        raise LoadError(f"{path} cannot be loaded: {error}") from error
    finally:
        dataset.expiry.update_next_field_expiry()
        dataset.search.rebuild()
    return records


class RdbLoader:
    """Loads an RDB file into a node's databases in time slices. `on_done` is called once, with the error or None."""

    def __init__(
        self,
        core: NodeCore,
        replication: Replication,
        loading: LoadState,
        path: Path,
        on_done: Callable[[LoadError | None], None],
    ) -> None:
        """Create a loader that reads the RDB file at `path` into a node in time slices; call `prepare`, then `start`.

        `on_done` is called once, with the error or with None on success.
        """
        self._core, self._replication, self._loading = core, replication, loading
        self._path = path
        self._on_done = on_done
        self._file: BinaryIO | None = None
        self._error: LoadError | None = None
        self._reader = RdbReader(relaxed=core.config.rdb_version_check == "relaxed")
        self._keys_started = False
        self._chunk_bytes = CHUNK_BYTES
        self._records = RecordLoader(replication.dataset)
        self.aux_fields = self._records.aux_fields
        self._is_replica = self._began_unconfirmed = False
        self.started_ms = core.now_ms
        self._progress_logger = LoadProgressLogger(core)
        self.size = 0
        """The size of the file in bytes."""
        self.bytes_read = 0
        self.keys = 0
        self.expired = 0
        self.saved_offset = 0
        """The replication offset in the file. The node's is higher once it has propagated the DELs of expired keys."""

    def prepare(self) -> None:
        """Open the RDB file, put the node in the loading state, and read the file's metadata, up to its first key.

        The metadata has the replication offset, which a cluster node must know before other nodes ask for it. Does
        nothing if the file does not exist. An error is not raised here; `start` passes it to `on_done`.
        """
        try:
            self._file = open(self._path, "rb")  # noqa: SIM115 - stays open while loading
            self.size = self._path.stat().st_size
        except FileNotFoundError:
            return
        except OSError as error:
            self._error = LoadError(f"Fatal error: can't open the RDB file {self._path} for reading: {error.strerror}")
            return
        core = self._core
        self._loading.begin(self)
        self._is_replica = self._replication.is_replica or (core.cluster is not None and core.cluster.myself.is_replica)
        self._began_unconfirmed = self._replication.is_unconfirmed
        log.log(NOTICE, "Loading RDB from %s, %d bytes", self._path, self.size)
        try:
            size = _FIRST_BYTES
            while self._read_chunk(size) and not self._keys_started:
                size = CHUNK_BYTES
        except (RdbError, OSError, LoadError) as error:
            self._error = self._make_load_error(error)

    def start(self) -> None:
        """Start loading the rest of the RDB file in the background; call `prepare` first.

        The constructor's `on_done` callback is called at the end, or at once if there is no file or `prepare` failed.
        """
        if self._error is not None or self._file is None:
            self._clean_up_and_report(self._error)
        else:
            self._core.io.scheduler.start(self._load_slice, is_urgent=True)

    def info(self, now_ms: int) -> dict[str, object]:
        """Return the fields of INFO persistence that exist only while loading."""
        return loading_info_fields(self.started_ms, now_ms, self.size, self.bytes_read, self.aux_fields)

    def _load_slice(self) -> int | None:
        """Load keys from the RDB file for one turn of the scheduler.

        At the end of the file or on an error, finish loading and call `on_done` instead.

        Returns the ms until the scheduler should call this again, or None to stop.
        """
        if self._file is None:
            return None
        started_ns = self._core.io.ticks_ns()
        try:
            while self._core.io.ticks_ns() - started_ns < BUDGET_NS:
                if not self._read_chunk(self._chunk_bytes):
                    self._reader.close()
                    self._complete_load()
                    return None
        except (RdbError, OSError, LoadError, MemoryError) as error:
            self._clean_up_and_report(self._make_load_error(error))
            return None
        self._progress_logger.log_progress(self.bytes_read, self.size)
        return 0

    def _read_chunk(self, size: int) -> bool:
        """Read up to `size` more bytes of the RDB file, and store the keys that they complete in the node.

        Return True if any bytes were read, or False at the end of the file.
        """
        assert self._file is not None
        chunk = self._file.read(size)
        self.bytes_read += len(chunk)
        keys_before = self.keys
        records = self._reader.feed(chunk)
        self._chunk_bytes = _BULK_CHUNK_BYTES if self.keys > keys_before and not records else CHUNK_BYTES
        self._store_records(records)
        return bool(chunk)

    def _store_records(self, records: list[RdbRecord]) -> None:
        """Store keys in the databases, and collect aux fields and function libraries. A primary skips expired keys.

        Raises: LoadError for a duplicate key, or RdbError for an invalid database, catalog or function library.
        """
        for record in records:
            if type(record) is not KeyRecord:
                self._records.add(record)
                if not self._keys_started and type(record) not in _METADATA_RECORDS:
                    self._before_first_key()
                continue
            if not self._keys_started:
                self._before_first_key()
            database = self._records.get_database(record)
            if record.expire_ms is not None and record.expire_ms <= self._core.now_ms and self._drops_expired:
                self.expired += 1
                if self._replication.is_feeding:
                    self._replication.feed(record.db, [b"DEL", record.key])
                continue
            keys = database.get_mapping(record.key)
            if record.key in keys:
                raise LoadError(f"it has the key {record.key[:128]!r} twice")
            self._records.add(record)
            self.keys += 1

    @property
    def _drops_expired(self) -> bool:
        """Whether keys that have already expired are skipped while the RDB file is loaded.

        They are kept on a replica or an unconfirmed primary, which may not delete keys, and under a mocked clock, which may
        go back. They are also kept with `appendonly`: this file becomes the base of an AOF, which must record their DELs
        before any later write.
        """
        if self._core.config.appendonly:
            return False
        is_unconfirmed = self._began_unconfirmed or self._replication.is_unconfirmed
        return not (self._is_replica or is_unconfirmed or self._replication.dataset.expiry.is_lazy)

    def _count_native_keys(self, keys: int) -> None:
        """Add `keys`, the number of keys that the native engine has just loaded, to the total of loaded keys."""
        self.keys += keys

    def _before_first_key(self) -> None:
        """Apply the RDB file's metadata to the node: install the function libraries, and restore the replication position.

        Called after the metadata has been read and before any key is stored. From here on, the native engine may load
        the keys.
        """
        self._keys_started = True
        now_ms = self._core.now_ms if self._drops_expired else None
        self._reader.bulk_loader = make_native_key_loader(self._core.databases, self._count_native_keys, now_ms)
        self._records.install_libraries()
        replid = self.aux_fields.get(b"repl-id", b"")
        offset = self.aux_fields.get(b"repl-offset", b"")
        shard = self.aux_fields.get(SHARD_AUX_FIELD, b"")
        core = self._core
        replication = self._replication
        if len(replid) == 40 and replid.isalnum() and is_replication_offset(offset) and self._records.has_stream_database:
            db_index = self._records.stream_database
            ctime = self.aux_fields.get(b"ctime", b"")
            age_ms = max(0, core.now_ms - int(ctime) * 1000) if ctime.isdigit() else 0
            replication.restore_position(replid.decode(), int(offset), db_index, age_ms, as_replica=self._is_replica)
        elif is_replication_offset(offset):
            replication.restore_offset(int(offset))
        if core.cluster is not None and SHARD_AUX_FIELD in self.aux_fields and is_replication_offset(offset):
            core.cluster.on_data_loaded(shard.decode("latin-1"), int(offset))
        replication.restore_history(read_aux_history(self.aux_fields), shard.decode("latin-1"))
        self.saved_offset = replication.offset

    def _complete_load(self) -> None:
        """Update the node's state and log the totals after the whole file has been loaded, and report success."""
        if self._reader.empty_keys:
            log.log(NOTICE, "%d empty keys in the RDB file were skipped", self._reader.empty_keys)
        core = self._core
        self._replication.dataset.expiry.update_next_field_expiry()
        self._records.install_catalog()
        self._replication.rdb_saver.record_load(self.keys, self.expired)
        self._replication.set_offset_meaningful(
            not self.keys or is_replication_offset(self.aux_fields.get(b"repl-offset", b""))
        )
        self._replication.flush()
        elapsed_s = (core.io.clock_ms() - self.started_ms) / 1000
        log.log(NOTICE, "Done loading RDB, keys loaded: %d, keys expired: %d.", self.keys, self.expired)
        log.log(NOTICE, "DB loaded from disk: %.3f seconds", elapsed_s)
        self._clean_up_and_report(None)

    def _make_load_error(self, error: Exception) -> LoadError:
        """Convert `error` into a LoadError that names the file, the offset and the remedy."""
        if isinstance(error, MemoryError):
            return LoadError(f"The RDB file {self._path} cannot be loaded: out of memory. Give this node more memory.")
        offset = error.offset if isinstance(error, RdbError) and error.offset is not None else self._reader.offset
        reason = error.reason if isinstance(error, RdbError) else str(error)
        text = f"The RDB file {self._path} cannot be loaded, at offset {offset}: {reason}. It was not changed; move it away"
        return LoadError(text + " to start without it.")

    def _clean_up_and_report(self, error: LoadError | None) -> None:
        """End loading: close the RDB file, and call the `on_done` callback with `error`, which is None on success.

        Only on success does the node stop replying -LOADING.
        """
        if self._file is not None:
            self._file.close()
            self._file = None
        if error is None:
            self._loading.end()
        self._on_done(error)
