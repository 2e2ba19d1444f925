"""A node's append-only file: when it is written, begun anew, rewritten and left. I/O at the start and the end of the node.

What is appended is the replication stream (`Replication.recorder`): nothing is encoded for it, and replicas and file are
told the same. Into it come lines that real servers pass over:

    #AT:<replication id>:<offset>:<shard>    the place of what comes next, where a node that restarts goes on
    #TS:<unix time>                          aof-timestamp-enabled
"""

from __future__ import annotations

import logging
import os
from typing import TYPE_CHECKING

from hashslot.node.aof.directory import AofDirectory
from hashslot.node.aof.file_format import ReplicationPosition
from hashslot.node.aof.rewrite import AofRewrite, write_base_blocking
from hashslot.node.aof.writer import AofWriter, IncrementFile
from hashslot.node.engine import resp
from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.runtime.logs import NOTICE

if TYPE_CHECKING:
    from hashslot.node.aof.interfaces import Node

log = logging.getLogger("hashslot")

_TIMESTAMP_PREFIX = b"#TS:"
_RETRY_MS = 5000
"""After an attempt to write a new base that failed, the next one comes so much later. If there is no need for it, each time
twice as late."""
_RETRY_MAX_MS = 3_600_000
_QUEUED_MAX = 64 << 20
"""While the disk takes nothing, so much is kept for it. When more comes, which a replica can't refuse, a base is needed."""


class AppendOnlyFile:
    """That of one node. `refusal`: the error for whoever wants to write while the disk does not take it."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.directory = AofDirectory(node.config)
        self.writer = AofWriter(node.io, self._on_writer_changed, lambda what, ms: node.latency.record(what, ms))
        self.is_enabled = False
        """Whether the stream is appended, or will be as soon as there is a file for it."""
        self._is_recording = False
        self._is_complete = False
        """Whether what is on disk is the data: not before the first base is there."""
        self.write_error = ""
        self.current_rewrite: AofRewrite | None = None
        self.rewrite_scheduled = False
        """BGREWRITEAOF was asked for and has to wait."""
        self.last_rewrite_ok = True
        self.last_rewrite_duration_s = -1
        self.rewrites = 0
        self.consecutive_failures = 0
        """Rewrites that failed since one succeeded."""
        self._last_attempt_ms = 0
        self.base_size = 0
        """Of all files when the last rewrite had ended, or at the start."""
        self._measured_size = 0
        """Of all files but what was appended since `_size_from`."""
        self._written_at_measurement = 0
        self._next_position = ("", 0)
        """The place in the replication stream that the file knows to come next."""
        self._last_timestamp_s = 0
        for name in ("appendfsync", "no-appendfsync-on-rewrite"):
            node.config.on_change(name, self._update_fsync_policy)
        node.config.on_change("appendonly", self._on_appendonly_changed)

    # The stream: `replication.state.Recorder` -----------------------------------------------------------------------

    def record(self, data: bytes) -> None:
        """The replication stream went on with these requests."""
        if not self._is_recording:
            return
        if self.writer.error and self.writer.queued > _QUEUED_MAX:
            self._is_recording = False
            self.writer.discard_and_require_base()
            return
        replication, tail = self._node.replication, self.writer
        offset = replication.offset
        if self._next_position != (replication.id, offset - len(data)):
            tail.append(self._position_annotation(offset - len(data)), offset)
        if self._node.config.aof_timestamp_enabled and self._node.now_ms // 1000 != self._last_timestamp_s:
            self._last_timestamp_s = self._node.now_ms // 1000
            tail.append(b"%b%d\r\n" % (_TIMESTAMP_PREFIX, self._last_timestamp_s), offset)
        self._next_position = replication.id, offset
        tail.append(data, offset)
        tail.flush()

    @property
    def has_unflushed_data(self) -> bool:
        """Whether replies that are made now will have to wait for the disk."""
        return self.writer.is_holding_replies()

    def on_data_discarded(self) -> None:
        """All data is dropped, to be replaced by another node's: what is on disk stays as it was, until `data_came`."""
        if self.is_enabled:
            self._abort_rewrite()
            self._is_recording = self._is_complete = False
            self._abandon_writer()

    def on_full_sync_loaded(self) -> None:
        """The data is another node's now (a full sync): a new base has to be written."""
        if self.is_enabled:
            self.on_data_discarded()
            self._start_rewrite()

    def _abandon_writer(self) -> None:
        """Nobody waits for what is not in the file, and nothing more comes there."""
        self.writer.gates_replies = False
        self.writer.discard()

    @property
    def is_full(self) -> bool:
        """Whether so much waits for a slow disk that whoever can should send no more."""
        return not self.writer.error and self.writer.queued > _QUEUED_MAX

    def _position_annotation(self, offset: int) -> bytes:
        cluster = self._node.cluster
        return ReplicationPosition(
            self._node.replication.id, offset, cluster.shard_name if cluster is not None else ""
        ).format_annotation()

    # On and off ---------------------------------------------------------------------------------------------------

    def start(self) -> None:
        """The data was loaded, from here or from an RDB file, and `appendonly` is set: go on from there. OSError."""
        folder, node = self.directory, self._node
        if folder.manifest.base is None and not folder.manifest.increments:
            self._create_first_base()
        parts = folder.manifest.increments
        increment = IncrementFile(folder.file_path(parts[-1])) if parts else folder.add_increment()
        folder.remove_history(folder.manifest)
        folder.manifest = folder.manifest.without_history()
        self._enable()
        self.writer.start(increment, node.replication.offset)
        self._append_preamble()
        self._is_complete = self.writer.gates_replies = True
        self._measure_size()

    def _create_first_base(self) -> None:
        """There is no append-only file: the RDB file that was loaded is its base, until a better one is written."""
        node, folder = self._node, self.directory
        base = folder.allocate_base()
        if not any(map(len, node.databases)) and not node.libraries.list_sources():
            write_base_blocking(node, folder)
            return
        try:
            folder.ensure_exists()
            folder.file_path(base).unlink(missing_ok=True)
            os.link(node.rdb_saver.path, folder.file_path(base))
        except OSError:  # Not every file system has links.
            write_base_blocking(node, folder)
            return
        folder.replace_with_base(base)
        self.rewrite_scheduled = True
        log.log(NOTICE, "The append-only file begins with %s", node.rdb_saver.path)

    def _enable(self) -> None:
        self.is_enabled = self._is_recording = True
        self._update_fsync_policy()
        self._node.replication.set_recorder(self)

    def _append_preamble(self) -> None:
        """At the start of a file, and of this process: the database and the place that the stream goes on with."""
        replication = self._node.replication
        offset = replication.offset
        self._next_position = replication.id, offset
        select = resp.encode_request([b"SELECT", b"%d" % replication.stream_database])
        self.writer.append(select + self._position_annotation(offset), offset)
        self.writer.flush()

    def _on_appendonly_changed(self, wanted: bool) -> str | None:
        """CONFIG SET appendonly."""
        if self._node.slow_path_flags & SlowPathFlags.LOADING:
            return "the data is still being loaded"
        if wanted and not self.is_enabled:
            self._abort_rewrite()
            self._node.replication.flush()
            self._enable()
            self._is_recording = False
            if self._node.rdb_saver.can_save:
                self._start_rewrite()
        elif not wanted and self.is_enabled:
            self._node.replication.flush()
            self._abort_rewrite()
            self.is_enabled = self._is_recording = False
            self._node.replication.set_recorder(None)
            if self._is_complete and not self.writer.error:
                self.writer.switch_file(None)
            else:
                self._abandon_writer()
            self._is_complete = False
            self._on_writer_changed()
            log.log(NOTICE, "The append-only file is left as it is")
        return None

    def flush_on_shutdown(self) -> None:
        """The node ends: the disk gets what it lacks, while everybody waits. OSError."""
        if not self.is_enabled or not self._node.rdb_saver.can_save:
            return
        self._node.replication.flush()
        rewriting, self.current_rewrite = self.current_rewrite, None
        if rewriting is not None:
            rewriting.abort()
        if self._is_complete and not self.writer.needs_new_base:
            self.writer.flush_blocking()
        else:
            write_base_blocking(self._node, self.directory)
            self.writer.gates_replies = False
            self.writer.release_waiters()

    # Settings, and what the disk says -------------------------------------------------------------------------------

    def _update_fsync_policy(self, _value: object = None) -> str | None:
        config = self._node.config
        busy = self.current_rewrite is not None or self._node.rdb_saver.in_progress
        self.writer.policy = "no" if config.no_appendfsync_on_rewrite and busy else config.appendfsync
        self.writer.flush()  # With `always` replies wait from now on for what another policy has left to be synced later.
        self.writer.release_waiters()
        return None

    def _on_writer_changed(self) -> None:
        """More is on disk, or it has refused something, or takes it again."""
        node, error = self._node, self.writer.error if self.is_enabled else ""
        self.write_error = f"MISCONF Errors writing to the AOF file: {error}" if error else ""
        node.set_slow_path_flag(SlowPathFlags.AOF_FAILED, bool(error))
        if self._is_complete:
            node.reply_gate.on_fsync(self.writer.synced_offset)

    # Rewriting ----------------------------------------------------------------------------------------------------

    def request_rewrite(self) -> str:
        """BGREWRITEAOF. Returns what to reply; CommandError."""
        if self.current_rewrite is not None:
            raise CommandError("ERR Background append only file rewriting already in progress")
        if self.is_enabled and not self._node.rdb_saver.can_save:
            self.rewrite_scheduled = True
            return "Background append only file rewriting scheduled"
        self._start_rewrite()
        return "Background append only file rewriting started"

    def _start_rewrite(self) -> None:
        self.rewrite_scheduled = False
        self.rewrites += 1
        self._last_attempt_ms = self._node.now_ms
        anew = not self._is_complete or bool(self.writer.error)
        self.directory.ensure_manifest_read()
        self.current_rewrite = AofRewrite(
            self._node,
            self.directory,
            from_scratch=anew,
            needs_increment=self.is_enabled,
            on_increment_ready=self._switch_increment,
            on_done=self._on_rewrite_done,
        )
        self._update_fsync_policy()
        log.log(NOTICE, "Background append only file rewriting started")
        self.current_rewrite.start()

    def _switch_increment(self, increment: IncrementFile, offset: int) -> None:
        assert self.current_rewrite is not None
        if self.current_rewrite.from_scratch:
            self.writer.start_without_base(increment, offset)
            self._is_recording = True
        else:
            self.writer.switch_file(increment)
        self._append_preamble()

    def _on_rewrite_done(self, error: str) -> None:
        """A rewrite has ended."""
        rewriting, self.current_rewrite = self.current_rewrite, None
        assert rewriting is not None
        self.last_rewrite_ok = not error
        self.last_rewrite_duration_s = (self._node.now_ms - rewriting.started_ms) // 1000
        self._last_attempt_ms = self._node.now_ms
        self._update_fsync_policy()
        if error:
            self.consecutive_failures += 1
            log.warning("The append-only file could not be rewritten: %s. What there was goes on.", error)
            return
        self.consecutive_failures = 0
        if self.is_enabled and rewriting.from_scratch:
            self._is_complete = self.writer.gates_replies = True
            self.writer.on_base_written()
        manifest, folder = self.directory.manifest, self.directory
        self._measure_size()
        folder.manifest = manifest.without_history()
        self._node.io.run_in_thread(lambda: folder.remove_history(manifest), lambda: None)
        log.log(NOTICE, "Background AOF rewrite finished successfully")

    def _abort_rewrite(self) -> None:
        rewriting, self.current_rewrite = self.current_rewrite, None
        if rewriting is not None:
            rewriting.abort()
            log.log(NOTICE, "Background append only file rewriting given up")

    def _measure_size(self) -> None:
        self._measured_size, self._written_at_measurement = self.directory.total_size(), self.writer.written
        self.base_size = self.size

    @property
    def size(self) -> int:
        """Of all files, in bytes."""
        return self._measured_size + self.writer.written - self._written_at_measurement

    def reset_stats(self) -> None:
        """CONFIG RESETSTAT."""
        self.rewrites = self.consecutive_failures = self.writer.delayed_fsyncs = 0

    # Time ---------------------------------------------------------------------------------------------------------

    def tick(self, now_ms: int, steady_ms: int) -> None:
        """Ten times a second."""
        if not self.is_enabled:
            if self.writer.gates_replies and self.writer.error:
                self._abandon_writer()  # The last of it could not be synced, and nobody asks for that any more.
            self.writer.release_waiters()
            return
        self._update_fsync_policy()
        self.writer.tick(steady_ms)
        if (
            self.current_rewrite is None
            and not self._node.slow_path_flags & (SlowPathFlags.LOADING | SlowPathFlags.BUSY)
            and self._is_rewrite_due(now_ms)
        ):
            self._start_rewrite()

    def _is_rewrite_due(self, now_ms: int) -> bool:
        """Whether to rewrite now: because the file has grown, or lacks a base."""
        needed = not self._is_complete or self.writer.needs_new_base
        if not self._node.rdb_saver.can_save:
            return False
        patience_ms = _RETRY_MS if needed else min(_RETRY_MS << min(self.consecutive_failures, 20), _RETRY_MAX_MS)
        if self.consecutive_failures and now_ms - self._last_attempt_ms < patience_ms:
            return False
        if self.rewrite_scheduled or needed:
            return True
        config = self._node.config
        percentage, least = config.auto_aof_rewrite_percentage, config.auto_aof_rewrite_min_size
        size, before = self.size, self.base_size or 1
        if not percentage or size <= least or (size - before) * 100 < before * percentage:
            return False
        log.log(NOTICE, "Starting automatic rewriting of AOF on %d%% growth", (size - before) * 100 // before)
        return True
