"""A node's RDB file, read when it starts. I/O: reads the file, and a clock for how long a turn lasts.

The node listens from the start and answers -LOADING; loading takes its turns of a few milliseconds between requests. A
file that can not be read to its end stops the start: the log says where it is damaged, and nothing is written over it.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.persistence.errors import RdbError
from hashslot.node.persistence.rdb import RdbReader, make_native_key_loader
from hashslot.node.persistence.rdb_saver import SHARD_AUX_FIELD
from hashslot.node.persistence.records import (
    AuxField,
    FunctionRecord,
    KeyRecord,
    RdbHeader,
    RdbRecord,
    ResizeDb,
    SelectDb,
    SlotImport,
    SlotInfo,
)
from hashslot.node.runtime.logs import NOTICE

if TYPE_CHECKING:
    from hashslot.node.persistence.interfaces import Node

log = logging.getLogger("hashslot")

_FIRST_BYTES = 1024
"""What is read before the node serves: keys of it are read in Python."""
USED_MEMORY = b"used-mem"
CHUNK_BYTES = 16 * 1024
TIME_SLICE_NS = 2_000_000
_PROGRESS_INTERVAL_MS = 2000
_METADATA_RECORDS = (RdbHeader, AuxField, FunctionRecord, ResizeDb, SelectDb, SlotImport, SlotInfo)


class LoadError(Exception):
    """The data can not be loaded; the text names file, offset and reason."""


def loading_info_fields(began_ms: int, now_ms: int, size: int, read: int, used_memory: bytes) -> dict[str, object]:
    """What INFO persistence tells of a load of so many bytes. used_memory: what the data took, as the file says."""
    elapsed_s = max(0, now_ms - began_ms) / 1000
    share = read / size if size else 0.0
    return {
        "loading_start_time": began_ms // 1000,
        "loading_total_bytes": size,
        "loading_rdb_used_mem": int(used_memory) if used_memory.isdigit() else 0,
        "loading_loaded_bytes": read,
        "loading_loaded_perc": f"{100 * share:.2f}",
        "loading_eta_seconds": int(elapsed_s * (1 - share) / share) if share else 1,
    }


class LoadProgressLogger:
    """Says in the log how far a load is, when it takes long."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._last_logged_ms = node.now_ms

    def log_progress(self, read: int, size: int) -> None:
        """So many bytes were read."""
        now_ms = self._node.io.clock_ms()
        if now_ms - self._last_logged_ms >= _PROGRESS_INTERVAL_MS:
            self._last_logged_ms = now_ms
            share, keys = 100 * read / max(size, 1), sum(map(len, self._node.databases))
            log.log(NOTICE, "Loading: %.0f %% of %d MB, %d keys", share, size >> 20, keys)


def load_rdb_blocking(node: Node, path: Path, *, merge: bool = False) -> None:
    """Put a file's keys beside those that are there, while everybody waits. merge: a key that is there gives way. LoadError
    when the file can not be read to its end, or has a key that is there."""
    reader, databases = RdbReader(), node.databases
    try:
        with path.open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                for record in reader.feed(chunk):
                    if type(record) is not KeyRecord or (record.expire_ms is not None and record.expire_ms <= node.now_ms):
                        continue
                    if record.db >= len(databases):
                        raise LoadError(f"{path} has a database {record.db}, this node has {len(databases)}")
                    database = databases[record.db]
                    if record.key in database.get_mapping(record.key) and not merge:
                        raise LoadError(f"{path} has the key {record.key[:128]!r}, which is there already")
                    node.key_access.store_loaded_key(database, record)
        reader.close()
    except (OSError, RdbError) as error:
        raise LoadError(f"{path} can not be loaded: {error}") from error
    finally:
        node.update_next_field_expiry()


class RdbLoader:
    """Puts a file's keys into a node's databases, turn by turn.

    done: called once, with the error or None, when there is nothing more to do.
    """

    def __init__(self, node: Node, path: Path, done: Callable[[LoadError | None], None]) -> None:
        self._node = node
        self._path = path
        self._on_done = done
        self._file: BinaryIO | None = None
        self._error: LoadError | None = None
        self._reader = RdbReader(relaxed=node.config.rdb_version_check == "relaxed")
        self._keys_started = False
        self._aux_fields: dict[bytes, bytes] = {}
        self._library_sources: list[bytes] = []
        self._is_replica = False
        self.started_ms = node.now_ms
        self._progress_logger = LoadProgressLogger(node)
        self.size = 0
        """Of the file, in bytes."""
        self.bytes_read = 0
        self.keys = 0
        self.expired = 0

    def prepare(self) -> None:
        """Open the file, and read of it how far the data is: a cluster must know that before it is asked."""
        try:
            self._file = open(self._path, "rb")  # noqa: SIM115 - open for as long as loading lasts
            self.size = self._path.stat().st_size
        except FileNotFoundError:
            return
        except OSError as error:
            self._error = LoadError(f"Fatal error: can't open the RDB file {self._path} for reading: {error.strerror}")
            return
        node = self._node
        node.load_progress = self
        node.set_slow_path_flag(SlowPathFlags.LOADING, True)
        self._is_replica = node.replication.is_replica or (node.cluster is not None and node.cluster.myself.is_replica)
        log.log(NOTICE, "Loading RDB from %s, %d bytes", self._path, self.size)
        try:
            size = _FIRST_BYTES
            while self._read_chunk(size) and not self._keys_started:
                size = CHUNK_BYTES
        except (RdbError, OSError, LoadError) as error:
            self._error = self._make_load_error(error)

    def start(self) -> None:
        """Load the rest. When there is nothing to load, `done` is called before this returns. To be called after `look`."""
        if self._error is not None or self._file is None:
            self._clean_up_and_report(self._error)
        else:
            self._node.io.call_later(0, self._load_slice)

    def info(self, now_ms: int) -> dict[str, object]:
        """The fields of INFO persistence that there are only while loading."""
        return loading_info_fields(
            self.started_ms, now_ms, self.size, self.bytes_read, self._aux_fields.get(USED_MEMORY, b"")
        )

    def _load_slice(self) -> None:
        """Load for a few milliseconds."""
        if self._file is None:
            return
        began_ns = time.perf_counter_ns()
        try:
            while time.perf_counter_ns() - began_ns < TIME_SLICE_NS:
                if not self._read_chunk():
                    self._reader.close()
                    self._complete_load()
                    return
        except (RdbError, OSError, LoadError) as error:
            self._clean_up_and_report(self._make_load_error(error))
            return
        self._progress_logger.log_progress(self.bytes_read, self.size)
        self._node.io.call_later(0, self._load_slice)

    def _read_chunk(self, size: int = CHUNK_BYTES) -> bool:
        """Take in a piece of the file; False at its end."""
        assert self._file is not None
        chunk = self._file.read(size)
        self.bytes_read += len(chunk)
        self._store_records(self._reader.feed(chunk))
        return bool(chunk)

    def _store_records(self, records: list[RdbRecord]) -> None:
        databases = self._node.databases
        for record in records:
            if type(record) is not KeyRecord:
                if type(record) is AuxField:
                    self._aux_fields[record.name] = record.value
                elif type(record) is FunctionRecord:
                    self._library_sources.append(record.code)
                elif not self._keys_started and type(record) not in _METADATA_RECORDS:
                    self._before_first_key()
                continue
            if not self._keys_started:
                self._before_first_key()
            if record.db >= len(databases):
                raise LoadError(f"it has a database {record.db}, this node has {len(databases)} (databases)")
            database = databases[record.db]
            if record.expire_ms is not None and record.expire_ms <= self._node.now_ms and not self._is_replica:
                self.expired += 1
                if self._node.replication.is_feeding:
                    self._node.replication.feed(record.db, [b"DEL", record.key])
                continue
            keys = database.get_mapping(record.key)
            if record.key in keys:
                raise LoadError(f"it has the key {record.key[:128]!r} twice")
            self._node.key_access.store_loaded_key(database, record)
            self.keys += 1

    def _count_native_keys(self, keys: int) -> None:
        self.keys += keys

    def _before_first_key(self) -> None:
        """Before the first key: which point of which replication history this is."""
        self._keys_started = True
        now_ms = None if self._is_replica else self._node.now_ms
        self._reader.bulk_loader = make_native_key_loader(self._node.databases, self._count_native_keys, now_ms)
        self._load_functions()
        replid = self._aux_fields.get(b"repl-id", b"")
        offset = self._aux_fields.get(b"repl-offset", b"")
        database = self._aux_fields.get(b"repl-stream-db", b"0")
        node = self._node
        replication = node.replication
        if len(replid) == 40 and replid.isalnum() and offset.isdigit():
            number = int(database) if database.isdigit() else 0
            written = self._aux_fields.get(b"ctime", b"")
            age_ms = max(0, node.now_ms - int(written) * 1000) if written.isdigit() else 0
            replication.restore_position(replid.decode(), int(offset), number, age_ms, as_replica=self._is_replica)
            if node.cluster is not None and SHARD_AUX_FIELD in self._aux_fields:
                node.cluster.on_data_loaded(self._aux_fields[SHARD_AUX_FIELD].decode("latin-1"), int(offset))
        elif offset.isdigit():
            replication.offset = int(offset)

    def _load_functions(self) -> None:
        """Libraries stand before the keys, and are loaded as one: they may not fit to each other."""
        libraries = self._node.libraries
        try:
            libraries.replace_all(libraries.compile_all(self._library_sources))
        except CommandError as error:
            raise LoadError(f"a library of functions can not be loaded ({error.text})") from None

    def _complete_load(self) -> None:
        if self._reader.empty_keys:
            log.log(NOTICE, "%d empty keys of the RDB file were passed over", self._reader.empty_keys)
        node = self._node
        node.update_next_field_expiry()
        node.rdb_saver.loaded_keys, node.rdb_saver.loaded_expired = self.keys, self.expired
        node.replication.offset_is_meaningful = not self.keys or self._aux_fields.get(b"repl-offset", b"").isdigit()
        node.replication.flush()
        elapsed_s = (node.io.clock_ms() - self.started_ms) / 1000
        log.log(NOTICE, "Done loading RDB, keys loaded: %d, keys expired: %d.", self.keys, self.expired)
        log.log(NOTICE, "DB loaded from disk: %.3f seconds", elapsed_s)
        self._clean_up_and_report(None)

    def _make_load_error(self, error: Exception) -> LoadError:
        if isinstance(error, RdbError):
            where = f"at offset {error.offset}: " if error.offset is not None else ""
            reason = error.reason
        else:
            where = f"at offset {self._reader.offset}: "
            reason = str(error)
        text = f"The RDB file {self._path} can not be loaded, {where}{reason}. It is left as it is; move it away to start"
        return LoadError(text + " without it.")

    def _clean_up_and_report(self, error: LoadError | None) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None
        if error is None:
            self._node.set_slow_path_flag(SlowPathFlags.LOADING, False)
            self._node.load_progress = None
        self._on_done(error)
