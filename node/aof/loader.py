"""An append-only file, loaded when a node starts. I/O: reads files, cuts off what is no whole request, and a clock.

The base first, then the requests behind it, which run as a primary's do: natively where that goes, and whatever the time is.
Loading takes its turns of a few milliseconds; clients are answered -LOADING.

The end of the last file may be missing, where a process or a machine stopped while it was written: it is cut off behind the
last whole request or transaction (`aof-load-truncated`). Any other damage stops the start, and nothing is changed.
"""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from hashslot.node.aof.directory import AofDirectory
from hashslot.node.aof.file_format import (
    CorruptAofError,
    ReplicationPosition,
    find_first_position,
    has_later_requests,
    has_only_zeros_left,
    parse_position,
)
from hashslot.node.aof.manifest import ManifestError
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.errors import CommandError, ProtocolError
from hashslot.node.persistence.errors import RdbError
from hashslot.node.persistence.rdb import RdbReader, make_native_key_loader
from hashslot.node.persistence.rdb_loader import (
    CHUNK_BYTES,
    TIME_SLICE_NS,
    USED_MEMORY,
    LoadError,
    LoadProgressLogger,
    loading_info_fields,
)
from hashslot.node.persistence.records import AuxField, FunctionRecord, KeyRecord
from hashslot.node.replication.stream_parser import StreamParser
from hashslot.node.runtime.logs import NOTICE

if TYPE_CHECKING:
    from hashslot.node.aof.interfaces import Node

log = logging.getLogger("hashslot")

_READ_BYTES = 256 * 1024
_NATIVE_BATCH_BYTES = 32 * 1024
"""What the native engine applies at a time, or a request more."""
_RDB_MAGIC = (b"REDIS", b"VALKE")


class AofLoader:
    """Puts an append-only file into a node's databases. done: called once, with the error or None."""

    def __init__(self, node: Node, folder: AofDirectory, done: Callable[[LoadError | None], None]) -> None:
        self._node = node
        self._directory = folder
        self._on_done = done
        self._error: LoadError | None = None
        self._paths: list[Path] = []
        """Files that are still to be read, the one that is being read first."""
        self._file: BinaryIO | None = None
        self._rdb: RdbReader | None = None
        self._library_sources: list[bytes] = []
        self._parser = StreamParser()
        self._file_offset = self._valid_offset = 0
        """In the file: behind the last request, and behind the last one outside of a transaction."""
        self._client: Client | None = None
        self._position: ReplicationPosition | None = None
        self._bytes_since_position = 0
        """Bytes of the replication stream since that place was told."""
        self._failed_commands = 0
        self.started_ms = node.now_ms
        self._progress_logger = LoadProgressLogger(node)
        self.size = self.bytes_read = 0
        self._used_memory = b""
        """What the data of the base took, as that says."""

    # As `persistence.loading.Loading` -------------------------------------------------------------------------------

    def prepare(self) -> bool:
        """Whether there is an append-only file, and how far its data is: a cluster must know that before it is asked."""
        node = self._node
        try:
            manifest = self._directory.open_for_loading()
            if manifest is None or not manifest.data_files:
                return False
            self._paths = [self._directory.file_path(part) for part in manifest.data_files]
            self.size = sum(path.stat().st_size for path in self._paths)
            self._estimate_offset()
        except ManifestError as error:
            self._error = LoadError(f"The manifest {self._directory.manifest_path} can not be read, {error}")
        except OSError as error:
            self._error = LoadError(f"The append-only file can not be read: {error.filename}: {error.strerror}")
        node.load_progress = self
        node.set_slow_path_flag(SlowPathFlags.LOADING, True)
        log.log(NOTICE, "Loading the append-only file from %s, %d bytes", self._directory.path, self.size)
        return True

    def start(self) -> None:
        """Load. To be called after `look`."""
        if self._error is not None:
            self._clean_up_and_report(self._error)
            return
        client = self._client = self._node.new_client()
        client.mark_as_primary()
        self._node.io.call_later(0, self._load_slice)

    def info(self, now_ms: int) -> dict[str, object]:
        """The fields of INFO persistence that there are only while loading."""
        return loading_info_fields(self.started_ms, now_ms, self.size, self.bytes_read, self._used_memory)

    # Which history it is --------------------------------------------------------------------------------------------

    def _estimate_offset(self) -> None:
        """Where in which history the file probably ends: `_restore_history` knows at the end."""
        for path in reversed(self._paths):
            with path.open("rb") as file:
                found = find_first_position(file.read(4096))
            if found is not None:
                place, behind = found
                offset = place.offset + path.stat().st_size - behind
                self._node.replication.offset = offset
                if self._node.cluster is not None:
                    self._node.cluster.on_data_loaded(place.shard, offset)
                return

    def _restore_replication_state(self) -> None:
        node, place, client = self._node, self._position, self._client
        assert client is not None
        node.replication.offset_is_meaningful = place is not None or not any(map(len, node.databases))
        if place is None:
            node.replication.offset = 0
            return
        offset = place.offset + self._bytes_since_position
        is_replica = node.replication.is_replica or (node.cluster is not None and node.cluster.myself.is_replica)
        written_ms = int(self._paths[-1].stat().st_mtime * 1000)
        age_ms = max(0, node.now_ms - written_ms)
        node.replication.restore_position(place.replid, offset, client.database.index, age_ms, as_replica=is_replica)
        if node.cluster is not None:
            node.cluster.on_data_loaded(place.shard, offset)

    # Turns --------------------------------------------------------------------------------------------------------

    def _load_slice(self) -> None:
        """Load for a few milliseconds."""
        began_ns = time.perf_counter_ns()
        try:
            while time.perf_counter_ns() - began_ns < TIME_SLICE_NS:
                if not self._load_next():
                    self._complete_load()
                    return
        except (CorruptAofError, RdbError, ProtocolError, OSError) as error:
            self._clean_up_and_report(self._make_load_error(error))
            return
        self._progress_logger.log_progress(self.bytes_read, self.size)
        self._node.io.call_later(0, self._load_slice)

    def _load_next(self) -> bool:
        """A slice of the work. False when all is loaded."""
        if self._file is None:
            self._open_next_file()
        if self._rdb is not None:
            self._load_rdb_chunk(self._rdb)
            return True
        try:
            if self._apply_requests():
                return True
        except ProtocolError:
            if not self._is_rest_zeros():
                raise
            self._finish_file()
            return bool(self._paths)
        if self._parser.missing_bytes <= self.unread_bytes and (chunk := self._read_chunk(_READ_BYTES)):
            self._parser.feed(chunk)
            return True
        self._finish_file()
        return bool(self._paths)

    def _open_next_file(self) -> None:
        self._file = self._paths[0].open("rb")
        self._parser = StreamParser()
        self._file_offset = self._valid_offset = 0
        if self._file.read(5) in _RDB_MAGIC:
            self._rdb = RdbReader(relaxed=self._node.config.rdb_version_check == "relaxed")
            self._rdb.bulk_loader = make_native_key_loader(self._node.databases)
            self._library_sources = []
        self._file.seek(0)

    @property
    def unread_bytes(self) -> int:
        """Bytes of this file that were not read yet."""
        assert self._file is not None
        return os.fstat(self._file.fileno()).st_size - self._file.tell()

    def _read_chunk(self, size: int) -> bytes:
        assert self._file is not None
        chunk = self._file.read(size)
        self.bytes_read += len(chunk)
        return chunk

    def _load_rdb_chunk(self, reader: RdbReader) -> None:
        """Keys whose time has come stay: what follows may say that they do not expire."""
        chunk = self._read_chunk(CHUNK_BYTES)
        databases = self._node.databases
        for record in reader.feed(chunk):
            if type(record) is KeyRecord:
                if record.db >= len(databases):
                    raise CorruptAofError(f"it has a database {record.db}, this node has {len(databases)} (databases)")
                self._node.key_access.store_loaded_key(databases[record.db], record)
            elif type(record) is FunctionRecord:
                self._library_sources.append(record.code)
            elif type(record) is AuxField and record.name == USED_MEMORY:
                self._used_memory = record.value
        if not chunk:
            reader.close()
        if reader.finished:
            self._load_functions()
            self._rdb = None
            self._file_offset = self._valid_offset = reader.offset
            if reader.leftover:
                self._parser.feed(reader.leftover)

    def _load_functions(self) -> None:
        libraries = self._node.libraries
        try:
            libraries.replace_all(libraries.compile_all(self._library_sources))
        except CommandError as error:
            raise CorruptAofError(f"a library of functions can not be loaded ({error.text})") from None

    # Requests -----------------------------------------------------------------------------------------------------

    def _apply_requests(self) -> bool:
        """Run some requests. False when more has to be read first."""
        client, parser, applies = self._client, self._parser, self._node.replication.native_apply
        assert client is not None
        if applies is not None and client.transaction is None:
            raw = parser.consume_with(partial(applies, client))
            self._count_applied_bytes(len(raw))
            if len(raw) >= _NATIVE_BATCH_BYTES:
                return True
        if (found := parser.next_request()) is None:
            return False
        args, raw = found
        if raw[:1] == b"#":
            self._file_offset += len(raw)
            if client.transaction is None:
                self._valid_offset = self._file_offset
            if (place := parse_position(raw)) is not None:
                self._position, self._bytes_since_position = place, 0
            return True
        if raw[:1] != b"*" or not args:
            raise CorruptAofError("no request begins here")
        self._execute(client, args)
        self._count_applied_bytes(len(raw))
        return True

    def _count_applied_bytes(self, size: int) -> None:
        self._file_offset += size
        self._bytes_since_position += size
        if self._client is not None and self._client.transaction is None:
            self._valid_offset = self._file_offset

    def _execute(self, client: Client, args: list[bytes]) -> None:
        node = self._node
        name = args[0].decode("utf-8", "backslashreplace")
        if node.commands.find_by_full_name(args[0]) is None:
            raise CorruptAofError(f"the command {name[:64]!r} is not known")
        try:
            node.executor.execute(client, args)
        except CommandError as error:
            if args[0].lower() == b"select":
                raise CorruptAofError(f"{b' '.join(args).decode()}: {error.text}") from None
            self._failed_commands += 1
            if self._failed_commands == 1:
                log.warning(
                    "%s at offset %d: %s was answered with an error: %s", self._paths[0], self._file_offset, name, error.text
                )

    # The end of a file ----------------------------------------------------------------------------------------------

    def _finish_file(self) -> None:
        assert self._file is not None and self._client is not None
        path = self._paths[0]
        size = os.fstat(self._file.fileno()).st_size
        if self._valid_offset < size:
            self._truncate_incomplete_tail(path, size)
        self._file.close()
        self._file = None
        if len(self._paths) == 1:
            self._restore_replication_state()
        del self._paths[0]

    def _is_rest_zeros(self) -> bool:
        assert self._file is not None
        self._file.seek(self._file_offset)
        return has_only_zeros_left(self._file)

    def _truncate_incomplete_tail(self, path: Path, size: int) -> None:
        """The file ends in the middle of a request or transaction: what is whole is the data, if no other file follows."""
        assert self._file is not None and self._client is not None
        self._file_offset = self._valid_offset
        if any(other.stat().st_size for other in self._paths[1:]):
            raise CorruptAofError("it ends in the middle of a request, and others follow it")
        self._file.seek(self._valid_offset)
        if not has_only_zeros_left(self._file):
            self._file.seek(self._valid_offset)
            if self._client.transaction is None and has_later_requests(self._file, self._node.commands.find_by_full_name):
                raise CorruptAofError("this request is damaged, and others follow it")
            if not self._node.config.aof_load_truncated:
                raise CorruptAofError("it ends in the middle of a request (aof-load-truncated is no)")
        self._node.watches.end(self._client)
        os.truncate(path, self._valid_offset)
        log.warning(
            "%s ended in the middle of a request: its last %d bytes, from offset %d on, were cut off", path,
            size - self._valid_offset, self._valid_offset,
        )  # fmt: skip

    def _make_load_error(self, error: Exception) -> LoadError:
        path = self._paths[0]
        if isinstance(error, OSError):
            return LoadError(f"The append-only file {path} can not be read: {error.strerror}")
        at = error.offset if isinstance(error, RdbError) and error.offset is not None else self._file_offset
        reason = error.reason if isinstance(error, RdbError) else str(error)
        return LoadError(
            f"The append-only file {path} can not be loaded, at offset {at}: {reason}. It is left as it is; to keep what is "
            f"before that, make a copy and run `hashslot aof check --fix {self._directory.manifest_path}`"
        )

    def _complete_load(self) -> None:
        node = self._node
        node.update_next_field_expiry()
        node.dirty = 0
        elapsed_s = (node.io.clock_ms() - self.started_ms) / 1000
        log.log(NOTICE, "DB loaded from append only file: %.3f seconds", elapsed_s)
        self._clean_up_and_report(None)

    def _clean_up_and_report(self, error: LoadError | None) -> None:
        node = self._node
        if self._file is not None:
            self._file.close()
            self._file = None
        if self._client is not None:
            node.remove_client(self._client)
        if error is None:
            node.set_slow_path_flag(SlowPathFlags.LOADING, False)
            node.load_progress = None
            node.stats.keyspace_hits = node.stats.keyspace_misses = 0
            node.commands.reset_stats()
        self._on_done(error)
