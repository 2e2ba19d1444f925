"""The lifecycle of a node's AOF: enabling, appending, rewriting and disabling. Performs I/O at startup and shutdown.

The AOF records the replication stream (`Replication.recorder`), so commands are encoded once, and the replicas and the
file get the same bytes. These annotations are added, which Redis and Valkey skip:

    #AT:<replication id>:<offset>:<shard>    replication position of the next command; a restarted node resumes there
    #TS:<unix time>                          written for aof-timestamp-enabled or aof-retention
    #HISTORY:<number>                        in place of the command that begins a history (`replication/history.py`)
    #CHECKSUMS:... and #CRC:...              the checksums of each write (`batches.py`)

The other exception is a transaction in which a script has used `redis.set_repl`. The file then gets its own version of it,
with an `#AT` line before the EXEC, so that the commands and the position are either both loaded or both truncated.
"""

import errno

from hashslot.cluster.synchronous.sync_state import INCOMPLETE_STORAGE, NO_STORAGE
from hashslot.node.aof.directory import AofDirectory
from hashslot.node.aof.file_format import TIMESTAMP_PREFIX, ReplicationPosition, encode_select
from hashslot.node.aof.increment_file import IncrementFile
from hashslot.node.aof.retention import AofRetention
from hashslot.node.aof.rewrite import AofRewrite, write_base_blocking
from hashslot.node.aof.role_log import RoleLog
from hashslot.node.aof.writer import STALLED_DISK, AofWriter
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.binary.errors import LoadError
from hashslot.node.clients.offset_waits import ReplyGate
from hashslot.node.dataset.rdb_saver import RdbSaver
from hashslot.node.persistence.storage import FSYNCED_AOF, get_written_aof_storage
from hashslot.node.protocol import resp
from hashslot.node.protocol.errors import AOF_DISABLED, CommandError
from hashslot.node.replication.compatibility import CommandGroup
from hashslot.node.replication.discarded import keep_files
from hashslot.node.replication.history import convert_to_annotation
from hashslot.node.replication.state import Replication
from hashslot.node.replies.reply_tracker import UNLIMITED
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.core import NodeCore
from hashslot.node.stats.latency import LatencyMonitor
from hashslot.node.text.numbers import LLONG_MAX

_MULTI, _EXEC = resp.encode_request([b"MULTI"]), resp.encode_request([b"EXEC"])
_NOTHING_FSYNCED = -1
"""Below every offset. A write has the offset 0 if it was made while nothing recorded the replication stream."""
_FSYNC_SETTINGS = (
    "appendfsync", "no-appendfsync-on-rewrite", "sync-eligible", "aof-timestamp-enabled", "aof-retention",
    "latency-monitor-threshold",
)  # fmt: skip
_RETRY_MS = 5000
"""Delay before a failed rewrite is retried. It doubles after each failure, unless the AOF is unusable without a new base."""
_RETRY_MAX_MS = 3_600_000
_QUEUED_MAX = 64 << 20
"""Bytes queued for a failing disk.

Beyond this (a replica cannot refuse writes), the queue is dropped and a new base is needed.
"""


class AppendOnlyFile:
    """The AOF of one node. `write_error` is the error reply for writes while the AOF cannot be written, otherwise ""."""

    def __init__(
        self, core: NodeCore, latency: LatencyMonitor, replication: Replication, rdb_saver: RdbSaver, reply_gate: ReplyGate
    ) -> None:
        """Set up the AOF of a node, disabled and with no file open, and watch `appendonly` and the fsync settings.

        `start` or CONFIG SET appendonly enables it.
        """
        self._core, self._replication, self._rdb_saver, self._reply_gate = core, replication, rdb_saver, reply_gate
        self.directory = AofDirectory(core.config)
        self._open_file = ""
        self.roles = RoleLog(core, self.directory, replication, lambda: self._open_file if self.is_loadable else "")
        self.retention = AofRetention(core, self.directory, self.roles)
        self.writer = AofWriter(core.io, self._on_writer_changed, latency.record)
        self.writer.on_progress = self._report_progress
        self.retention.count_unwritten = lambda: self.writer.queued
        self.is_enabled = False
        """Whether the stream is being appended, or will be as soon as an incremental file exists."""
        self._is_recording = False
        self._is_complete = False
        """Whether the files on disk hold the whole dataset. False until the first base has been written."""
        self.lacks_synced_data = False
        """Whether that is because a full sync has replaced the dataset. Invariant: false if `_is_complete`."""
        self._last_lazy_position = 0
        """The end of what was appended under a policy other than `always`."""
        self.write_error = ""
        self.current_rewrite: AofRewrite | None = None
        self.rewrite_scheduled = False
        """Whether a rewrite was requested but could not start yet."""
        self._script_calls = 0
        """How many times an old primary has sent a script's call, instead of its writes, since the base was taken."""
        self._script_calls_in_rewrite = 0
        """How many of those the base of the current rewrite covers."""
        self.last_rewrite_ok = True
        self.last_rewrite_duration_s = -1
        self.rewrites = 0
        self.consecutive_failures = 0
        """Failed rewrites since the last successful one."""
        self._last_attempt_ms = 0
        """When the last rewrite ended, on the monotonic clock."""
        self._was_repair = False
        """Whether the last rewrite was started because a disk error had made the AOF unusable."""
        self.base_size = 0
        """Total size of the files after the last rewrite, or at startup (aof_base_size)."""
        self._measured_size = 0
        """Total size of the files when `writer.stored` was `_stored_at_measurement`."""
        self._stored_at_measurement = 0
        self._noop_bytes_at_measurement = 0
        self._recorded_id = ""
        """The replication ID that a reader of the file expects next. The offset is `writer.appended_offset`."""
        self._last_timestamp_s = 0
        self._disabled_ms = 0
        for name in _FSYNC_SETTINGS:
            core.config.on_change(name, self._update_fsync_policy)
        core.config.on_change("appendonly", self._on_appendonly_changed)
        core.config.after_change(("dir",), self._on_directory_changed)
        rdb_saver.watch_saved_changes(self._on_changes_saved)

    # Recording the replication stream (`StreamRecorder`) --------------------------------------------------------------

    def record(self, data: bytes) -> None:
        """Append `data`, the newest commands of the replication stream, to the AOF. Does nothing while appending is off.

        An `#AT` (replication position) or `#TS` (timestamp) comment line goes first when one is needed. If over 64 MB
        are queued for a failing disk, they are dropped, and appending stays off until a rewrite starts a new AOF.
        """
        if self._can_record():
            replication = self._replication
            if annotation := convert_to_annotation(data):
                self._append(annotation + self._position_annotation(replication.offset))
                return
            start_offset = replication.offset - len(data)
            if (self._recorded_id, self.writer.appended_offset) != (replication.id, start_offset):
                self.writer.append(self._position_annotation(start_offset), replication.offset)
            self._append(data)

    def record_instead(self, group: CommandGroup) -> None:
        """Append the commands of `group` to the AOF as a transaction, where the replicas were sent other commands.

        `group` replaces the stream's unrecorded bytes. The two differ when a script has used `redis.set_repl`.
        """
        if not self._can_record():
            return
        replication, parts, selected = self._replication, [_MULTI], -1
        for database, args in group:
            if database != selected:
                selected = database
                parts.append(encode_select(database))
            parts.append(resp.encode_request(args))
        parts += encode_select(replication.stream_database), self._position_annotation(replication.offset - len(_EXEC))
        self._append(b"".join([*parts, _EXEC]))

    def on_script_recorded(self) -> None:
        """Arrange to rewrite the AOF, because it gets the call of a script, which may do something else at each load."""
        self._script_calls += 1
        self.schedule_rewrite()

    def _can_record(self) -> bool:
        """Return whether writes are being appended to the AOF.

        If the disk is failing and too much is queued, this first drops the queue and stops appending until a rewrite.
        """
        if self._is_recording and self.writer.error and self.writer.queued > _QUEUED_MAX:
            self._is_recording = False
            self.writer.discard_and_require_base()
        return self._is_recording

    def _append(self, data: bytes) -> None:
        """Write `data`, which brings the file up to the current replication offset, after a timestamp if one is due."""
        replication, tail = self._replication, self.writer
        offset = replication.offset
        if self._writes_timestamps and self._core.now_ms // 1000 != self._last_timestamp_s:
            self._last_timestamp_s = self._core.now_ms // 1000
            self.roles.record_time(max(0, offset - tail.appended_offset))
            tail.append(b"%b%d\r\n" % (TIMESTAMP_PREFIX, self._last_timestamp_s), offset)
        self._recorded_id = replication.id
        tail.append(data, offset)
        tail.flush()
        self._report_progress()

    @property
    def _writes_timestamps(self) -> bool:
        """Whether the file gets an `#TS` line for each second that has writes."""
        return self._core.config.aof_timestamp_enabled or self._core.config.retains_aof

    def _report_progress(self) -> None:
        """Hold the replies that reveal data which is not safely in the AOF, and release the others.

        After a disk error, or while a promoted replica's files lack its data, the wait may be long. Clients then wait only
        for their own writes. Also pause or resume a primary's writes, which wait while an fsync is overdue.
        """
        replication, offset = self._replication, self.safe_offset
        if self.lacks_synced_data and not replication.is_replica:
            offset = 0
        if self._is_recording and self._is_complete and self.writer.direct is None:
            config = self._core.config
            until_ms = (self._last_timestamp_s + 1) * 1000 if self._writes_timestamps else LLONG_MAX
            self.writer.allow_direct_appends(self._recorded_id, until_ms, config.latency_monitor_threshold)
        may_wait_long = bool(self.writer.error) or self.lacks_synced_data
        replication.held_replies.set_on_disk(UNLIMITED if offset is None else offset, spares_readers=may_wait_long)
        if replication.replica_side is not None:
            replication.replica_side.acknowledge_progress()
        must_pause = self.writer.must_pause_writes and self.is_enabled and not replication.is_replica
        if must_pause != self._core.pause.is_waiting_for_fsync:
            self._core.pause.pause_for_fsync(must_pause)

    @property
    def safe_offset(self) -> int | None:
        """The replication offset up to which the data is as durable as `appendfsync` requires. None if all of it is."""
        return self.writer.safe_offset

    def request_fsync(self) -> int:
        """Start a background fsync of the AOF, regardless of `appendfsync`.

        Returns the number of bytes appended so far, to be passed to `is_awaiting_fsync`.
        """
        if self.is_enabled:
            self.writer.request_sync()
        return self.writer.appended

    def is_awaiting_fsync(self, position: int) -> bool:
        """Return whether the AOF is enabled, and a power loss could still lose data that was appended before `position`."""
        return self.is_enabled and (not self._is_complete or bool(self.writer.error) or self.writer.synced < position)

    @property
    def is_loadable(self) -> bool:
        """Whether the AOF will hold the whole dataset once its queued writes are on disk. If not, it needs a rewrite."""
        return self._is_complete and self.writer.has_base

    @property
    def storage(self) -> str:
        """The kind of storage (`persistence/storage.py`) that the AOF provides now, which says what survives a restart."""
        if not self._is_complete:
            return INCOMPLETE_STORAGE if self.lacks_synced_data else NO_STORAGE
        is_always = self._core.config.appendfsync == "always" and not self._may_suspend_fsync
        return FSYNCED_AOF if is_always and self.writer.synced >= self._last_lazy_position else get_written_aof_storage()

    @property
    def _may_suspend_fsync(self) -> bool:
        """Whether `no-appendfsync-on-rewrite` applies. A synchronous node needs `always` to outlast a reboot."""
        config = self._core.config
        return config.no_appendfsync_on_rewrite and not (config.sync_eligible and config.appendfsync == "always")

    def _report_storage(self) -> None:
        """Report the AOF's current durability to the cluster. If it falls, call this before acknowledging more writes."""
        if self._replication.synchronous is not None and not self._core.flags.is_exiting:
            self._replication.synchronous.set_storage(self.storage)

    def on_promoted(self) -> None:
        """Handle this node's promotion to primary: if the AOF lacks the dataset, hold replies to writes until it has it."""
        self._on_writer_changed()

    @property
    def has_unflushed_data(self) -> bool:
        """Whether appended commands are not yet as durable as `appendfsync` requires, so that replies must wait."""
        return self.lacks_synced_data or self.writer.is_holding_replies()

    def on_data_discarded(self) -> None:
        """Stop appending to the AOF and abort any rewrite, because a full sync is about to replace this replica's dataset.

        The old files stay on disk until the rewrite that `on_full_sync_loaded` starts has replaced them.
        """
        if self.is_enabled:
            self._abort_rewrite()
            self._is_recording = self._is_complete = False
            self.lacks_synced_data = True
            self._abandon_writer()
            self._report_storage()
            self._reply_gate.on_fsync(_NOTHING_FSYNCED)

    def on_full_sync_loaded(self) -> None:
        """Start rewriting the AOF from scratch, if it is enabled, because a full sync has replaced the dataset."""
        if self.is_enabled:
            self.on_data_discarded()
            self._start_rewrite()

    def _abandon_writer(self) -> None:
        """Close the open AOF files, drop the data not yet written, and stop making client replies wait for the disk."""
        self.writer.gates_replies = False
        self.writer.discard()
        self._report_progress()

    @property
    def is_full(self) -> bool:
        """Whether over 64 MB are queued for a slow but working disk, so that a replica should stop reading its primary."""
        return not self.writer.error and self.writer.queued > _QUEUED_MAX

    def _position_annotation(self, offset: int) -> bytes:
        """Return the AOF comment line `#AT:<replication id>:<offset>:<shard>` for the replication offset `offset`.

        A restarted node reads these lines to find where to resume replication.
        """
        cluster = self._core.cluster
        return ReplicationPosition(
            self._replication.id, offset, cluster.data_shard_name if cluster is not None else ""
        ).format_annotation()

    # Enabling and disabling -------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Open the AOF for appending at startup, once the data is loaded. Creates the files if there are none.

        Raises: OSError if they cannot be created or opened.
        """
        directory = self.directory
        is_new = not directory.manifest.data_files
        if is_new:
            self._create_first_base()
        else:
            self._keep_shortened_files()
            directory.sync_found_files()
            directory.accept_shortened_files()
        increment = directory.open_increment()
        directory.remove_history(directory.manifest)
        directory.manifest = directory.manifest.without_history()
        self._enable()
        self.writer.start(increment, self._replication.offset)
        if not is_new:
            self._detect_earlier_failure(increment)
        self._append_preamble(increment)
        self._is_complete = self.writer.gates_replies = True
        self._measure_size()
        self.retention.start(is_new_aof=is_new)

    def _keep_shortened_files(self) -> None:
        """Set an AOF aside that has been shortened, perhaps on purpose, if another node's copy may come to replace it.

        The kept files are hard links, so later writes go to a new file. A resync would otherwise append what was cut off.

        Raises: OSError if that file cannot be created.
        """
        if (self._core.clustered or self._replication.is_replica) and self.directory.has_shortened_file():
            keep_files(self._core.config, "Another node's data may replace this node's shortened append-only file.")
            self.directory.add_increment().close()
            self.directory.set_last_file_appendable(True)

    def _detect_earlier_failure(self, increment: IncrementFile) -> None:
        """Check whether an AOF fsync failed before this process started, and if so, require an AOF rewrite.

        The earlier process left a marker file if it saw the error. Otherwise Linux reports the error when this method
        fsyncs `increment`, the current incremental file.
        """
        try:
            increment.sync()
        except OSError as error:
            self.writer.record_failed_fsync(error)
        else:
            if self.directory.has_failure_marker():
                self.writer.record_failed_fsync(OSError(errno.EIO, "an earlier fsync failed; rewriting the file"))
            else:
                increment.synced_size = increment.size

    def _create_first_base(self) -> None:
        """Create the base file of a new AOF at startup, from the data in memory.

        If data was loaded from an RDB file, hard-link that file instead where possible, and schedule a rewrite.
        """
        core, directory = self._core, self.directory
        if not any(map(len, core.databases)) and not self._replication.dataset.list_libraries():
            write_base_blocking(self._replication, directory)
            return
        try:
            base = directory.link_base(self._rdb_saver.path)
        except OSError:  # Not every file system supports hard links.
            write_base_blocking(self._replication, directory)
            return
        directory.replace_with_base(base)
        self.rewrite_scheduled = True
        log.log(NOTICE, "Using %s as the base of the append-only file", self._rdb_saver.path)

    def _enable(self) -> None:
        """Mark the AOF as enabled, and register it to receive every write from the replication stream."""
        self.is_enabled = self._is_recording = True
        self._update_fsync_policy()
        self._replication.set_recorder(self)

    def _append_preamble(self, increment: IncrementFile) -> None:
        """Write the replication position, as an `#AT` comment line, to the newly opened incremental AOF file.

        An empty file gets a SELECT first. Other files do not: that SELECT is not part of the replication stream, and a
        loader would wrongly add it to the offset if a power loss dropped the `#AT` line after it.
        """
        replication = self._replication
        offset = replication.offset
        self._recorded_id = replication.id
        select = encode_select(replication.stream_database) if increment.is_empty else b""
        self.writer.append(select + self._position_annotation(offset), offset)
        self.writer.flush()
        self._open_file = increment.path.name
        self.roles.record_role()

    def _on_appendonly_changed(self, enable: bool) -> str | None:
        """Switch the AOF on (which starts a rewrite) or off, for CONFIG SET appendonly.

        Returns None, or an error message if the change is refused because the dataset is still loading.
        """
        if self._core.flags.mask & SlowPathFlags.LOADING:
            return "the dataset is still being loaded"
        if enable and not self.is_enabled:
            self._abort_rewrite()
            self._replication.flush()
            self._enable()
            self._is_recording = False
            self.retention.start(is_new_aof=True)
            self._reply_gate.on_fsync(_NOTHING_FSYNCED)
            if self._rdb_saver.can_save:
                self._start_rewrite()
        elif not enable and self.is_enabled:
            self._replication.flush()
            if self._replication.synchronous is not None:  # Before any reply stops waiting for the file.
                self._replication.synchronous.set_storage(NO_STORAGE)
            self._abort_rewrite()
            self.is_enabled = self._is_recording = False
            self._disabled_ms = self._core.now_ms
            self._replication.set_recorder(None)
            if self._is_complete and not self.writer.error:
                self.writer.switch_file(None)
            else:
                self._abandon_writer()
            self._is_complete = self.lacks_synced_data = False
            self._on_writer_changed()
            self._reply_gate.fail_fsync_waits(CommandError(AOF_DISABLED))
            log.log(NOTICE, "Append-only file disabled; its files are kept on disk")
        return None

    def _on_directory_changed(self) -> None:
        """Write the AOF again in the new `dir`, where the next start will look for it."""
        if self.is_enabled:
            self.schedule_rewrite()

    def _on_changes_saved(self, started_ms: int) -> None:
        """Make a later start prefer the snapshot that was begun at `started_ms`, if the AOF was off by then."""
        if not self.is_enabled and started_ms >= self._disabled_ms:
            self.directory.mark_as_outdated()

    def flush_on_shutdown(self) -> None:
        """Write and fsync all pending AOF data before the node exits, blocking until done.

        If the files do not hold the whole dataset, or call scripts, a new base file is written instead.

        Raises: OSError if the disk fails.
        """
        if not self.is_enabled or not self._rdb_saver.can_save:
            return
        self._replication.flush()
        self.roles.record_time()
        rewrite, self.current_rewrite = self.current_rewrite, None
        if rewrite is not None:
            rewrite.abort()
        if self.is_loadable and not self._script_calls:
            self.writer.flush_blocking(is_final=True)
            self.writer.record_synced_length()
        else:
            write_base_blocking(self._replication, self.directory)
            self.writer.gates_replies = self.lacks_synced_data = False
            self._report_progress()

    def flush_for_reading(self) -> None:
        """Bring the files and `directory.manifest` up to date, blocking until done, so that the AOF can be loaded again.

        Raises: LoadError if the files lack part of the dataset; OSError if the disk fails.
        """
        if not self.is_enabled:
            self.directory.ensure_manifest_read()
            return
        if not self.is_loadable:
            raise LoadError("The append-only file is incomplete until its rewrite has finished")
        self._replication.flush()
        self.writer.flush_blocking()
        self._on_writer_changed()

    # Settings and writer status ---------------------------------------------------------------------------------------

    def _update_fsync_policy(self, _value: object = None) -> str | None:
        """Set the AOF writer's fsync policy from `appendfsync` and `no-appendfsync-on-rewrite`.

        Also serves as a CONFIG SET listener, and always returns None, which accepts the change.
        """
        config = self._core.config
        busy = self.current_rewrite is not None or self._rdb_saver.in_progress
        if self.writer.policy != "always":
            self._last_lazy_position = self.writer.appended
        self._report_storage()
        policy = "no" if self._may_suspend_fsync and busy else config.appendfsync
        self.writer.set_policy(policy, is_synchronous=config.sync_eligible)
        # After a change to `always`, replies wait for data that the previous policy left unsynced: sync it now.
        self.writer.flush()
        self._report_progress()
        return None

    def _on_writer_changed(self) -> None:
        """Update the MISCONF error and the fsynced offset (WAITAOF) after the writer has synced, failed or recovered.

        That offset counts only what a restart would load. So it stays where it is while the files are being repaired, and
        covers nothing while they lack the dataset.
        """
        core, error = self._core, self.writer.error if self.is_enabled else ""
        if self.is_enabled and self.writer.is_stalled:
            error = error or STALLED_DISK
        if self.lacks_synced_data and self.consecutive_failures:
            error = error or "the rewrite after a full sync has failed"
        self.write_error = f"MISCONF Errors writing to the AOF file: {error}" if error else ""
        core.flags.set(SlowPathFlags.AOF_FAILED, bool(error))
        self.roles.record_role()
        if not self._is_complete:
            self._reply_gate.on_fsync(_NOTHING_FSYNCED)
        elif self.writer.has_base:
            self._reply_gate.on_fsync(self.writer.synced_offset)
        self._report_progress()

    # Rewriting ----------------------------------------------------------------------------------------------------

    def request_rewrite(self) -> str:
        """Start or schedule a rewrite for BGREWRITEAOF, and return the status reply.

        Raises: CommandError if a rewrite is already in progress.
        """
        if self.current_rewrite is not None:
            raise CommandError("ERR Background append only file rewriting already in progress")
        if self.is_enabled and not self._rdb_saver.can_save:
            self.rewrite_scheduled = True
            return "Background append only file rewriting scheduled"
        self._start_rewrite()
        return "Background append only file rewriting started"

    def schedule_rewrite(self) -> None:
        """Make the periodic work start a rewrite, after the one that may be in progress."""
        self.rewrite_scheduled = True

    def _start_rewrite(self) -> None:
        """Start a background AOF rewrite, which replaces the AOF's files with a snapshot of the data, and return at once."""
        self.rewrite_scheduled = False
        self.rewrites += 1
        self._script_calls_in_rewrite = self._script_calls
        self._was_repair = self.writer.needs_new_base
        from_scratch = not self._is_complete or bool(self.writer.error)
        self.directory.ensure_manifest_read()
        self.current_rewrite = AofRewrite(
            self._core,
            self.directory,
            replication=self._replication,
            from_scratch=from_scratch,
            needs_increment=self.is_enabled,
            on_increment_ready=self._switch_increment,
            on_done=self._on_rewrite_done,
        )
        self._update_fsync_policy()
        log.log(NOTICE, "Background append only file rewriting started")
        self.current_rewrite.start()

    def _switch_increment(self, increment: IncrementFile, offset: int) -> None:
        """Direct all further appends to `increment`, the new incremental AOF file that the running rewrite has created.

        `offset` is the replication offset at which that file begins.
        """
        assert self.current_rewrite is not None
        if self.current_rewrite.from_scratch:
            # Replies wait for the new base only if a disabled AOF had yet to store their writes, or one is being repaired.
            self.writer.gates_replies = self._is_complete or self.writer.is_holding_replies()
            self.writer.start_without_base(increment, offset)
            self._is_recording = True
        else:
            self.writer.switch_file(increment)
        self._append_preamble(increment)

    def _on_rewrite_done(self, error: str) -> None:
        """Record the result of a rewrite (`error` is "" on success) and, on success, delete the old files in a thread."""
        rewrite, self.current_rewrite = self.current_rewrite, None
        assert rewrite is not None
        self.last_rewrite_ok = not error
        self.last_rewrite_duration_s = (self._core.now_ms - rewrite.started_ms) // 1000
        self._last_attempt_ms = self._core.io.monotonic_ms()
        self._update_fsync_policy()
        if error:
            self.consecutive_failures += 1
            log.warning("Background AOF rewrite failed: %s. The existing files remain in use.", error)
            self._on_writer_changed()
            return
        self.consecutive_failures = 0
        self._script_calls -= self._script_calls_in_rewrite
        if self.is_enabled and rewrite.from_scratch and not self.writer.has_fsync_failed:
            self._is_complete = self.writer.gates_replies = True
            self.lacks_synced_data = False
            self._report_storage()  # Before any reply, or a restart would not trust the files that have its write.
            self.writer.on_base_written()
            self.roles.record_role()
        manifest, directory = self.directory.manifest, self.directory
        self._measure_size()
        directory.manifest = manifest.without_history()
        self._core.io.run_in_thread(lambda: directory.remove_history(manifest), lambda: None)
        log.log(NOTICE, "Background AOF rewrite finished successfully")

    def _abort_rewrite(self) -> None:
        """Cancel the background AOF rewrite and log that, if one is running. It does not count as a failure."""
        rewrite, self.current_rewrite = self.current_rewrite, None
        if rewrite is not None:
            rewrite.abort()
            log.log(NOTICE, "Background AOF rewrite aborted")

    def _measure_size(self) -> None:
        """Measure the AOF's files on disk, and store the total as `base_size`, against which growth triggers a rewrite."""
        self._measured_size, self._stored_at_measurement = self.directory.total_size(self.writer.file), self.writer.stored
        self.base_size, self._noop_bytes_at_measurement = self.size, self.roles.noops.written

    @property
    def size(self) -> int:
        """The total size of the AOF's files in bytes."""
        return self._measured_size + self.writer.stored - self._stored_at_measurement

    def reset_stats(self) -> None:
        """Zero the counts of AOF rewrites, consecutive rewrite failures and delayed fsyncs (CONFIG RESETSTAT)."""
        self.rewrites = self.consecutive_failures = self.writer.delayed_fsyncs = 0

    # Periodic work ----------------------------------------------------------------------------------------------------

    def tick(self, now_ms: int, monotonic_ms: int) -> None:
        """Do the AOF's periodic work: fsync, retry a failed write, and start an automatic rewrite, each when it is due.

        Called at least once a second, and when `AofWriter.get_idle_ms` asks for it.
        """
        if not self.is_enabled:
            if self.writer.gates_replies and self.writer.error:
                self._abandon_writer()  # The final write or fsync failed, and with the AOF disabled it is not retried.
            self._report_progress()
            return
        self._update_fsync_policy()
        self.writer.tick(monotonic_ms)
        self.writer.record_synced_length()
        if (
            self.current_rewrite is None
            and not self._core.flags.mask & (SlowPathFlags.LOADING | SlowPathFlags.BUSY)
            and self._is_rewrite_due(monotonic_ms)
        ):
            self._start_rewrite()

    def _is_rewrite_due(self, monotonic_ms: int) -> bool:
        """Return whether to start an automatic AOF rewrite at `monotonic_ms`.

        True if the files lack part of the dataset or call scripts, a rewrite is scheduled, or the AOF has outgrown
        `auto-aof-rewrite-percentage` and `auto-aof-rewrite-min-size`. False while the data cannot be saved, or during
        the delay after a rewrite that has failed, or whose repair has not lasted because the disk still fails.
        """
        needs_base = not self.is_loadable
        if not self._rdb_saver.can_save:
            return False
        backoff_ms = _RETRY_MS if needs_base else min(_RETRY_MS << min(self.consecutive_failures, 20), _RETRY_MAX_MS)
        was_in_vain = self.consecutive_failures > 0 or (self._was_repair and self.writer.needs_new_base)
        if was_in_vain and monotonic_ms - self._last_attempt_ms < backoff_ms:
            return False
        if self._script_calls and not needs_base:  # The calls may keep coming.
            return monotonic_ms - self._last_attempt_ms >= _RETRY_MS
        if self.rewrite_scheduled or needs_base:
            return True
        config = self._core.config
        percentage, min_size = config.auto_aof_rewrite_percentage, config.auto_aof_rewrite_min_size
        noop_bytes = self.roles.noops.written - self._noop_bytes_at_measurement  # Only a rewrite lets those be deleted.
        size, base_size = self.size + noop_bytes, self.base_size or 1
        if not percentage or size <= min_size or (size - base_size) * 100 < base_size * percentage:
            return False
        log.log(NOTICE, "Starting automatic rewriting of AOF on %d%% growth", (size - base_size) * 100 // base_size)
        return True
