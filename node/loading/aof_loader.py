"""Load the AOF at startup. Performs I/O: reads files, truncates an incomplete tail, and reads a clock.

The base is loaded first. The requests after it are executed like those of a primary's stream: by the native engine
where possible, and without expiring keys. Loading runs in time slices of a few milliseconds, and clients get -LOADING
meanwhile.

Checksums are verified first, and `aof/repair.py` cuts what fails. Offsets count only content (`aof/verified_file.py`).

The last file may still be incomplete if the process or the machine stopped during a write. It is then truncated after the
last complete request or transaction (`aof-load-truncated`). Malformed bytes near its end are cut off in the same way if
`aof-load-corrupt-tail-max-size` allows it. Any other damage, and a command that fails, aborts startup and leaves the files
unchanged.
"""

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from hashslot.node.aof import length_record, repair
from hashslot.node.aof.directory import AofDirectory
from hashslot.node.aof.file_format import (
    HEADER_BYTES,
    POSITION_PREFIX,
    CorruptAofError,
    ReplicationPosition,
    encode_select,
    explain_converted_line_ends,
    find_first_position,
    has_later_requests,
    has_only_zeros_left,
    parse_position,
    read_base_fields,
    read_base_position,
)
from hashslot.node.aof.manifest import ManifestError
from hashslot.node.aof.verified_file import VerifiedFile, open_verified_files
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.binary.errors import LoadError, RdbError
from hashslot.node.clients.transactions import TransactionManager
from hashslot.node.dataset.contents import RecordLoader
from hashslot.node.loading.rdb_loader import CHUNK_BYTES, LoadProgressLogger, loading_info_fields
from hashslot.node.persistence.load_state import LoadState
from hashslot.node.persistence.rdb import RdbReader, make_native_key_loader
from hashslot.node.protocol.errors import MissingDatabaseError, ProtocolError
from hashslot.node.replication.history import (
    HISTORY_PREFIX,
    find_highest_marker,
    parse_annotation,
    parse_marker,
    read_aux_history,
)
from hashslot.node.replication.renames import restore_propagated_name
from hashslot.node.replication.replay import replay_command
from hashslot.node.replication.state import Replication
from hashslot.node.replication.stream_parser import StreamParser
from hashslot.node.state.client import Client
from hashslot.node.state.core import NodeCore
from hashslot.node.state.scheduler import BUDGET_NS
from hashslot.node.stats.meters import RequestMeters
from hashslot.node.text.terminal import format_command

_READ_BYTES = 256 * 1024
_NATIVE_BATCH_BYTES = 32 * 1024
"""Bytes that the native engine applies in one call. It may exceed this by one request."""
_INTERPRETED_COMMENTS = (POSITION_PREFIX, HISTORY_PREFIX)
"""The native engine skips all other comment lines."""
_RDB_MAGIC = (b"REDIS", b"VALKE")
_LOGGED_FAILURES_MAX = 10
_MESSAGES = (b"publish", b"spublish")


class _MalformedAofError(CorruptAofError):
    """The file has bytes that are not a request."""


class _UnknownCommandError(CorruptAofError):
    """The file has a well-formed request for a command that this node does not know."""


class _ArityError(CorruptAofError):
    """The file has a request with too few or too many arguments for its command."""


class _FailedCommandError(CorruptAofError):
    """A command of the file has failed, although it succeeded when it was written."""


def _estimate_history(path: Path) -> int:
    """Return the highest history number in the AOF file `path`, or more, without loading it. Raises: OSError."""
    with path.open("rb") as file:
        start = file.read(HEADER_BYTES)
        if start.startswith(_RDB_MAGIC):
            return read_aux_history(read_base_fields(start))
        file.seek(0)
        return find_highest_marker(iter(partial(file.read, _READ_BYTES), b""))


class AofLoader:
    """Loads an AOF into a node's databases. `on_done` is called once, with the error or None."""

    def __init__(
        self,
        core: NodeCore,
        directory: AofDirectory,
        on_done: Callable[[LoadError | None], None],
        replication: Replication,
        loading: LoadState,
        meters: RequestMeters,
        watches: TransactionManager,
    ) -> None:
        """Set up the loading of the AOF in `directory` into a node; `prepare` and `start` run it.

        `on_done` is called once, with the error or None.
        """
        self._core, self._replication, self._loading, self._meters = core, replication, loading, meters
        self._watches = watches
        self._directory = directory
        self._on_done = on_done
        self._error: LoadError | None = None
        self._paths: list[Path] = []
        """Files that are not fully read yet. The first is the current one."""
        self._file: VerifiedFile | None = None
        self._files: dict[Path, VerifiedFile] = {}
        self._open_files = ExitStack()
        self._rdb: RdbReader | None = None
        self._records = RecordLoader(replication.dataset)
        self._parser = StreamParser()
        self._file_offset = self._valid_offset = 0
        """Offsets in the current file: after the last request, and after the last request outside a transaction."""
        self._client: Client | None = None
        self._position: ReplicationPosition | None = None
        self._bytes_since_position = 0
        """Bytes of the replication stream applied since the last `#AT` annotation."""
        self._valid_position: tuple[ReplicationPosition | None, int] = None, 0
        """Those two values at `_valid_offset`."""
        self._requests_offset = 0
        """Where the requests of the current file begin."""
        self._end_position: ReplicationPosition | None = None
        """The position after the RDB data and the files that are fully read. None if it is unknown."""
        self._end_database = 0
        """The database that the stream has selected at `_end_position`."""
        self._history = 0
        """The number in the last history marker so far, or 0."""
        self._is_foreign = True
        """Whether the current file has had no `#AT` annotation so far, which means that Redis or Valkey has written it."""
        self._is_replay = False
        """Whether the node is already running, so that its replication state and its subscribers must be left alone."""
        self._failed_commands = 0
        self.started_ms = core.now_ms
        self._progress_logger = LoadProgressLogger(core)
        self.size = self.bytes_read = 0

    # The same interface as `RdbLoader` --------------------------------------------------------------------------------

    def prepare(self) -> bool:
        """Enter the loading state if there is an AOF, and return whether there is one.

        Also estimates the AOF's replication offset, which a cluster node must know before other nodes ask for it.
        Errors are reported by `start`.
        """
        try:
            manifest = self._directory.open_for_loading()
            if manifest is None or not manifest.data_files:
                return False
            files = self._verify_files([self._directory.file_path(entry) for entry in manifest.data_files])
            repair.repair_for_loading(files, self._core.config, has_other_copy=self._has_other_copy)
            self._directory.set_last_file_appendable(files[-1].is_all_batches)
            self.size = sum(file.size for file in files)
            self._estimate_offset()
        except LoadError as error:
            self._error = error
        except ManifestError as error:
            self._error = LoadError(f"The manifest {self._directory.manifest_path} cannot be parsed, {error}")
        except OSError as error:
            self._error = LoadError(f"The append-only file cannot be read: {error.filename}: {error.strerror}")
        self._loading.begin(self)
        log.log(NOTICE, "Loading the append-only file from %s, %d bytes", self._directory.path, self.size)
        return True

    def _verify_files(self, paths: list[Path]) -> list[VerifiedFile]:
        """Open and return the files at `paths`, which are to be loaded. Raises: OSError."""
        self._paths = paths
        self._files = {file.path: file for file in self._open_files.enter_context(open_verified_files(paths))}
        return list(self._files.values())

    @property
    def _has_other_copy(self) -> bool:
        """Whether this is a cluster node whose shard has another node."""
        cluster = self._core.cluster
        return cluster is not None and (cluster.myself.is_replica or bool(cluster.myself.replicas))

    def start(self) -> None:
        """Start loading the AOF on the event loop, a few milliseconds at a time. Call `prepare` first.

        Returns at once. The result, or an error that `prepare` met, goes to the `on_done` callback.
        """
        if self._error is not None:
            self._clean_up_and_report(self._error)
            return
        client = self._client = self._replication.hooks.new_client()
        client.mark_as_primary()
        self._meters.set_suspended(True)
        self._core.io.scheduler.start(self._load_slice, is_urgent=True)

    def info(self, now_ms: int) -> dict[str, object]:
        """Return the fields of INFO persistence that exist only while loading."""
        return loading_info_fields(self.started_ms, now_ms, self.size, self.bytes_read, self._records.aux_fields)

    # Loading into a running node --------------------------------------------------------------------------------------

    def replay_blocking(self, paths: list[Path]) -> None:
        """Load the AOF files at `paths`, blocking until done. Use this instead of `prepare` and `start`.

        Raises: LoadError if they cannot be read to their end.
        """
        self._is_replay = True
        client = self._client = self._replication.hooks.new_client()
        client.mark_as_primary()
        try:
            for file in self._verify_files(paths):
                if file.damage:
                    raise repair.make_damage_error(file, file.damage)
            while self._load_next():
                pass
        except (CorruptAofError, LoadError, RdbError, OSError) as error:
            raise self._make_load_error(error) from None
        finally:
            self._release_resources()
            self._replication.dataset.expiry.update_next_field_expiry()

    # Replication position ---------------------------------------------------------------------------------------------

    def _estimate_offset(self) -> None:
        """Set the node's replication offset and history to an estimate of where the AOF ends, before it is loaded.

        The estimate is the offset in the `#AT` comment line at the start of the newest file that has one, plus the
        bytes after it, or else the base's offset. `_restore_replication_state` sets the exact value after loading.
        """
        for file in reversed(self._files.values()):
            start, size = file.read(HEADER_BYTES), file.size
            position, annotation_end = find_first_position(start) or (read_base_position(start), size)
            if position is not None:
                offset = position.offset + size - annotation_end
                self._replication.restore_offset(offset)
                if self._core.cluster is not None:
                    self._core.cluster.on_data_loaded(position.shard, offset)
                    if self._core.cluster.myself.is_replica:  # A primary compares its copy only when it has loaded it.
                        self._replication.restore_history(max(map(_estimate_history, self._paths)), position.shard)
                return

    def _update_end_position(self) -> None:
        """Record the replication position at the end of the AOF file that has just been read.

        A file without an `#AT` annotation leaves the position unchanged if it holds at most its opening SELECT, as after a
        power loss. If it holds more, another server wrote it, and the position becomes unknown.
        """
        assert self._file is not None and self._client is not None
        (position, later_bytes), database = self._valid_position, self._client.database.index
        if self._is_foreign or position is None:
            self._file.seek(self._requests_offset)
            if self._file.read(HEADER_BYTES) not in (b"", encode_select(database)):
                self._end_position = None
        else:
            self._end_position, self._end_database = replace(position, offset=position.offset + later_bytes), database

    def _restore_replication_state(self) -> None:
        """Resume replication at the position where the AOF ends, so that a partial resync is possible."""
        core = self._core
        position = None if self._failed_commands else self._end_position  # Its offset stands for other data.
        self._replication.set_offset_meaningful(position is not None or not any(map(len, core.databases)))
        if position is None:
            self._replication.restore_offset(0)
            self._replication.restore_history(0, "")
            return
        offset = position.offset
        is_replica = self._replication.is_replica or (core.cluster is not None and core.cluster.myself.is_replica)
        written_ms = int(self._paths[-1].stat().st_mtime * 1000)
        age_ms = max(0, core.now_ms - written_ms)
        self._replication.restore_position(position.replid, offset, self._end_database, age_ms, as_replica=is_replica)
        self._replication.restore_history(self._history or read_aux_history(self.aux_fields), position.shard)
        if core.cluster is not None:
            core.cluster.on_data_loaded(position.shard, offset)

    # Time slices ------------------------------------------------------------------------------------------------------

    def _load_slice(self) -> int | None:
        """Load the AOF for one turn of the scheduler.

        At the end of the AOF, or on an error, the result is reported to the `on_done` callback.

        Returns the ms until the scheduler should call this again, or None to stop.
        """
        started_ns = self._core.io.ticks_ns()
        try:
            while self._core.io.ticks_ns() - started_ns < BUDGET_NS:
                if not self._load_next():
                    self._complete_load()
                    return None
        except (CorruptAofError, LoadError, RdbError, OSError, MemoryError) as error:
            self._clean_up_and_report(self._make_load_error(error))
            return None
        self._progress_logger.log_progress(self.bytes_read, self.size)
        return 0

    def _load_next(self) -> bool:
        """Do one small step of loading the AOF, and return whether there is more to load.

        A step loads a chunk of RDB data, executes some buffered commands, reads more of the file, or closes a finished
        file.
        """
        if self._file is None:
            self._open_next_file()
        if self._rdb is not None:
            self._load_rdb_chunk(self._rdb)
            return True
        try:
            if self._apply_requests():
                return True
            if self._parser.missing_bytes <= self.unread_bytes and (chunk := self._read_chunk(_READ_BYTES)):
                self._parser.feed(chunk)
                return True
            self._truncate_incomplete_tail()
        except (ProtocolError, _MalformedAofError) as error:
            if self._is_rest_zeros():
                self._truncate_incomplete_tail()
            else:
                self._truncate_corrupt_tail(str(error))
        self._finish_file()
        return bool(self._paths)

    def _open_next_file(self) -> None:
        """Open the next AOF file to load. If it starts with RDB data, as a base file may, also create a reader for that."""
        self._file = self._files[self._paths[0]]
        self._file.seek(0)
        self._parser = StreamParser()
        self._file_offset = self._valid_offset = self._requests_offset = 0
        self._is_foreign = True
        if (start := self._file.read(HEADER_BYTES)).startswith(_RDB_MAGIC):
            self._end_position = read_base_position(start)
            self._rdb = RdbReader(relaxed=self._core.config.rdb_version_check == "relaxed")
            self._rdb.bulk_loader = make_native_key_loader(self._core.databases)
        self._file.seek(0)

    @property
    def unread_bytes(self) -> int:
        """The number of bytes of the current file that have not been read."""
        assert self._file is not None
        return self._file.size - self._file.tell()

    @property
    def has_skipped_commands(self) -> bool:
        """Whether `aof-load-failed-commands` has let a command fail, so that the files do not lead to the loaded data."""
        return self._failed_commands > 0

    @property
    def aux_fields(self) -> dict[bytes, bytes]:
        """The aux fields, by name, from the RDB header of the AOF's base file."""
        return self._records.aux_fields

    def _read_chunk(self, size: int) -> bytes:
        """Read and return up to `size` bytes of the current AOF file, and add them to the loading progress."""
        assert self._file is not None
        chunk = self._file.read(size)
        self.bytes_read += len(chunk)
        return chunk

    def _load_rdb_chunk(self, reader: RdbReader) -> None:
        """Read the next chunk of the AOF's RDB-format base, parse it with `reader`, and store its keys in the databases.

        Expired keys are kept, because a later command may remove their expiry time.
        """
        chunk = self._read_chunk(CHUNK_BYTES)
        for record in reader.feed(chunk):
            self._records.add(record)
        if not chunk:
            reader.close()
        if reader.finished:
            self._records.install_libraries()
            self._records.install_catalog()
            self._rdb = None
            self._file_offset = self._valid_offset = self._requests_offset = reader.offset
            self._end_database = self._records.stream_database
            if reader.leftover:
                self._parser.feed(reader.leftover)

    # Requests -----------------------------------------------------------------------------------------------------

    def _apply_requests(self) -> bool:
        """Execute the next buffered AOF commands: a batch in the native engine, or one command or comment in Python.

        Returns False if the buffer holds no complete command, so that more of the file must be read.
        """
        client, parser, native_apply = self._client, self._parser, self._replication.native_apply
        assert client is not None
        if native_apply is not None and client.transaction is None and not self._is_replay:
            raw = parser.consume_with(partial(native_apply.apply_file, client, _INTERPRETED_COMMENTS))
            self._check_success(client)
            comment_bytes = native_apply.comment_bytes if raw else 0
            self._file_offset += comment_bytes
            self._count_applied_bytes(len(raw) - comment_bytes)
            if len(raw) >= _NATIVE_BATCH_BYTES:
                return True
        if (found := parser.next_request()) is None:
            return False
        args, raw = found
        if raw[:1] == b"#":
            self._file_offset += len(raw)
            if (position := parse_position(raw)) is not None:
                self._position, self._bytes_since_position, self._is_foreign = position, 0, False
            self._history = parse_annotation(raw) or self._history
            self._count_applied_bytes(0)
            return True
        if raw[:1] != b"*" or not args:
            raise _MalformedAofError("expected the start of a request")
        self._history = parse_marker(args) or self._history
        self._execute(client, args)
        self._check_success(client)
        self._count_applied_bytes(len(raw))
        return True

    def _count_applied_bytes(self, size: int) -> None:
        """Record that `size` more bytes of AOF commands have been executed, advancing the file and replication offsets.

        Unless a MULTI is open, this also becomes the point at which the file is truncated if the rest of it is
        incomplete.
        """
        self._file_offset += size
        self._bytes_since_position += size
        if self._client is not None and self._client.transaction is None:
            self._valid_offset = self._file_offset
            self._valid_position = self._position, self._bytes_since_position

    def _execute(self, client: Client, args: list[bytes]) -> None:
        """Execute the command `args`, read from the AOF, as `client`. A failure is left for `_check_success`.

        Raises: CorruptAofError for an unknown command, a wrong arity, a failed SELECT or a database that this node lacks.
        """
        core = self._core
        name = args[0].decode("utf-8", "backslashreplace")
        if core.commands.has_renames:
            args = restore_propagated_name(core.commands, args, is_foreign=self._is_foreign)
        if (command := core.commands.find(args[0])) is None:
            raise _UnknownCommandError(f"the command {name[:64]!r} is unknown")
        if command.subcommands and len(args) > 1:
            command = command.subcommands.get(args[1].lower(), command)
        if not command.min_args <= len(args) <= command.max_args:
            raise _ArityError(f"the command {name[:64]!r} has the wrong number of arguments")
        if self._is_replay and args[0].lower() in _MESSAGES:
            return
        if args[0].lower() == b"cluster" and len(args) > 1 and args[1].lower() == b"setslot":
            return  # nodes.conf has the slots' current state. An old SETSLOT would take back a slot that has moved on.
        try:
            replay_command(self._replication.hooks, client, args)
            if client.replay_error is not None and args[0].lower() == b"select":
                raise CorruptAofError(client.replay_error)
        except MissingDatabaseError as error:
            raise CorruptAofError(f"{b' '.join(args).decode('utf-8', 'backslashreplace')[:128]}: {error.text}") from None

    def _check_success(self, client: Client) -> None:
        """Check that the commands of `client` have succeeded, because the data would otherwise be wrong.

        Raises: _FailedCommandError if one has failed, unless `aof-load-failed-commands` allows that.
        """
        error, client.replay_error = client.replay_error, None
        if error is None:
            return
        if not self._core.config.aof_load_failed_commands:
            raise _FailedCommandError(error)
        self._failed_commands += 1
        if self._failed_commands <= _LOGGED_FAILURES_MAX:
            log.warning("%s at offset %d: %s", self._paths[0], self._file_offset, error)

    # End of a file ----------------------------------------------------------------------------------------------------

    def _finish_file(self) -> None:
        """Close the AOF file that has just been loaded.

        After the last file, also sets the node's replication ID and offset to those at the end of the AOF.
        """
        assert self._file is not None
        self._update_end_position()
        self._file = None
        if len(self._paths) == 1 and not self._is_replay:
            self._restore_replication_state()
        del self._paths[0]

    def _is_rest_zeros(self) -> bool:
        """Return whether the current file has only zero bytes after the last parsed request."""
        assert self._file is not None
        self._file.seek(self._file_offset)
        return has_only_zeros_left(self._file)

    @property
    def _is_last_file(self) -> bool:
        """Whether no data follows the current file."""
        return not any(self._files[other].size for other in self._paths[1:])

    def _truncate_incomplete_tail(self) -> None:
        """Truncate the current file after its last complete request or transaction, if anything follows that.

        Raises: CorruptAofError if more data follows the incomplete request, or `aof-load-truncated` is no.
        """
        assert self._file is not None and self._client is not None
        path, size, commands = self._paths[0], self._file.size, self._core.commands
        if self._valid_offset >= size:
            return
        self._file_offset = self._valid_offset
        if not self._is_last_file:
            raise CorruptAofError("the file ends in the middle of a request, but is not the last file")
        self._file.seek(self._valid_offset)
        if not has_only_zeros_left(self._file):
            self._file.seek(self._valid_offset)
            if self._client.transaction is None and has_later_requests(
                self._file, lambda name: commands.find(name) or commands.find_by_full_name(name)
            ):
                raise _MalformedAofError("this request is corrupt, and more requests follow it")
            if not self._core.config.aof_load_truncated:
                raise CorruptAofError("the file ends in the middle of a request (aof-load-truncated is no)")
        if self._client.transaction is not None and not length_record.is_shortened(path):
            length_record.remove_record(path)  # The beginning of an unacknowledged transaction may have been fsynced.
        self._watches.end(self._client)
        repair.truncate_content(self._file, self._valid_offset)
        log.warning(
            "%s ended in the middle of a request; truncated its last %d bytes, from offset %d", path,
            size - self._valid_offset, self._file.end,
        )  # fmt: skip

    def _truncate_corrupt_tail(self, reason: str) -> None:
        """Move the rest of the current file, which is malformed because of `reason`, to a backup file.

        Raises: CorruptAofError unless this is the last file, and the rest is below `aof-load-corrupt-tail-max-size`.
        """
        assert self._file is not None and self._client is not None
        path, tail_bytes = self._paths[0], self._file.size - self._valid_offset
        size_limit = self._core.config.aof_load_corrupt_tail_max_size
        if conversion := explain_converted_line_ends(path, self._requests_offset):
            raise LoadError(f"The append-only file {path} cannot be loaded: {conversion}")
        if not size_limit or not self._is_last_file:
            raise CorruptAofError(reason)
        if tail_bytes >= size_limit:
            raise CorruptAofError(f"{reason} (its last {tail_bytes} bytes are not below aof-load-corrupt-tail-max-size)")
        self._watches.end(self._client)
        offset = self._file.locate(self._file_offset)[0]
        backup = repair.set_rest_aside(self._file, self._valid_offset)
        log.warning(
            "%s is corrupt at offset %d: %s. Moved its last %d bytes to %s (aof-load-corrupt-tail-max-size)", path,
            offset, reason, tail_bytes, backup,
        )  # fmt: skip

    def _make_load_error(self, error: Exception) -> LoadError:
        """Convert `error` into a LoadError that names the file, the offset and the remedy."""
        path = self._paths[0]
        if isinstance(error, LoadError):
            return error
        if isinstance(error, MemoryError):
            return LoadError(f"The append-only file {path} cannot be loaded: out of memory. Give this node more memory")
        if isinstance(error, OSError):
            return LoadError(f"The append-only file {path} cannot be read or synced: {error.strerror}")
        offset = error.offset if isinstance(error, RdbError) and error.offset is not None else self._file_offset
        offset = self._files[path].locate(offset)[0]
        reason = error.reason if isinstance(error, RdbError) else str(error)
        if isinstance(error, _UnknownCommandError):
            remedy = "if the server that wrote it had rename-command lines, add the same lines here"
        elif isinstance(error, _FailedCommandError):
            remedy = (
                "give this node the memory and the settings of the server that wrote it. To load the data without the "
                "commands that fail, make a copy and start once with `--aof-load-failed-commands yes`"
            )
        elif isinstance(error, _ArityError):
            remedy = "make a copy, correct or remove that request, and delete any first line #CHECKSUMS"
        else:
            fix = format_command("hashslot", "aof", "check", "--fix", self._directory.manifest_path)
            remedy = f"to keep the data before that offset, make a copy and run `{fix}`"
        return LoadError(
            f"The append-only file {path} cannot be loaded, at offset {offset}: {reason}. It was not changed; {remedy}"
        )

    def _complete_load(self) -> None:
        """Finish a successful AOF load: log it, zero the count of unsaved changes, leave the loading state and call
        `on_done`.
        """
        core = self._core
        self._replication.dataset.expiry.update_next_field_expiry()
        self._replication.rdb_saver.reset_changes()
        elapsed_s = (core.io.clock_ms() - self.started_ms) / 1000
        if self._failed_commands:
            log.warning("%d commands of the append-only file have failed, and were skipped", self._failed_commands)
        log.log(NOTICE, "DB loaded from append only file: %.3f seconds", elapsed_s)
        self._clean_up_and_report(None)

    def _clean_up_and_report(self, error: LoadError | None) -> None:
        """Finish loading: close the file, remove the client that replayed the commands, and call `on_done(error)`.

        If `error` is None, the node also leaves the loading state and resets its command statistics.
        """
        core = self._core
        self._release_resources()
        self._meters.set_suspended(False)
        if error is None:
            self._loading.end()
            core.stats.keyspace_hits = core.stats.keyspace_misses = 0
            core.commands.reset_stats()
        self._on_done(error)

    def _release_resources(self) -> None:
        """Close the files, and remove the client that has replayed the commands."""
        self._open_files.close()
        self._file = None
        if self._client is not None:
            self._replication.hooks.remove_client(self._client)
