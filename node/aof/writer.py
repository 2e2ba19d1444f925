"""Append to the AOF, and track what is queued, written and fsynced. Performs I/O: writes and fsyncs.

What an event-loop iteration appended is written at its end, on the loop, because a write only copies to the page cache.
Operations that may be slow run in a thread: fsync, and writes during an fsync. Replies that depend on data that is not
yet safe are held: `safe_offset` is the limit of the policy "on disk" (`replies/reply_tracker.py`).

With `appendfsync always`, data is safe once it is fsynced, so a power loss takes no acknowledged write. Otherwise it is
safe once it is written, so a process crash takes none. With `everysec` the disk is at most two seconds behind: while an
fsync is overdue, new writes wait before they run (`must_pause_writes`). Holding their replies instead would also hold every
read, which might reveal them. The writes since that fsync began get theirs at once, so the pause lasts for only one.

While nothing is queued or running, the native engine appends by itself (`DirectAppend`). With `always` it also fsyncs on the
loop, as Redis does, for as long as the disk is quick. In prepared space (`prepared_space.py`), one direct write does both.
A synchronous node stops waiting if the disk stalls (`brief_fsync.py`), and counts one that stays stalled as unwritable.
"""

import os
import time
from collections import deque
from collections.abc import Callable
from threading import Event

from hashslot.node.aof.brief_fsync import WAIT_MS, BriefFsync, FsyncUnfinished
from hashslot.node.aof.increment_file import IncrementFile, mark_failure, mark_on_failure
from hashslot.node.aof.length_record import record_length
from hashslot.node.base.files import HAS_PLAIN_FDATASYNC
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.native.shared_fields import AofWriterFields, DirectAppendFields
from hashslot.node.state.node_io import NodeIO

_FSYNC_INTERVAL_MS = 950
"""The fsync interval with `everysec`. Ticks are 100 ms apart, so it comes to a second."""
_FSYNC_GRACE_MS = 800
"""How long an fsync may take before writes wait for it. With the interval and two 100 ms ticks, this makes two seconds."""
_RETRY_MS = 1000
SLOW_FSYNC_MS = 25
"""After an fsync that took this long, the next ones run in a thread, so that the node keeps answering its peers."""
_SLOW_FOR_READS_MS = 5
"""The same on a synchronous node, whose reads need not wait for an fsync. A thread costs a small part of this time."""
_STALLED_MS = 4000
_TICK_MAX_MS = 1000
"""No more than this counts between two ticks, because a pause of the process also stops its fsyncs."""
STALLED_DISK = f"an fsync has not ended within {_STALLED_MS // 1000} s"


class DirectAppend(DirectAppendFields):
    """Permission for the native engine to append the next bytes of the stream by itself (`native/net/aof.pxi`).

    It then advances the file's size, and the positions and offsets of the `AofWriter`.
    """

    __slots__ = ()

    def __init__(
        self, file: IncrementFile, sync: Callable[[int], None] | None, replication_id: str, until_ms: int, report_ms: int
    ) -> None:
        """Store the terms on which the native engine may append to the AOF `file` without going through Python.

        It may do so until the Unix time `until_ms`, while the replication ID is `replication_id`. Each
        write is followed by `sync`, unless that is None. A write that takes `report_ms` or longer must be reported.
        """
        self.file, self.replication_id = file, replication_id
        self.sync = sync
        """The function that fsyncs the file's descriptor, or None if writes need no fsync."""
        self.until_ms = until_ms
        """The end of the second that has a timestamp. Another second needs an annotation, as does another stream ID."""
        self.report_ms = report_ms
        """An append that takes this long must be reported to `AofWriter.on_slow_direct_append`."""


class _DiskJob:
    """One write or fsync, to be run in a thread. `error` is valid once `ended` is set."""

    def __init__(self, file: IncrementFile, data: bytes | None, finish_fsync: Callable[[], None] | None = None) -> None:
        """Prepare to write `data` to `file` or, if that is None, to fsync it or to call `finish_fsync`."""
        self.file = file
        self._finish_fsync = finish_fsync
        self.data = data
        self.bytes_written = 0
        self.error: OSError | None = None
        self.ended = Event()
        self.handled = False
        self.has_returned = False
        """Whether the event loop has learned that it has ended."""
        self.target = (0, 0)
        """For an fsync: the position and the replication offset that it makes durable."""
        self.file_size = file.size
        """For an fsync: the length of the file that it makes durable."""
        self.started_ms = self.waited_ms = 0

    def __call__(self) -> None:
        """Perform the write or fsync, and set `ended` when it is over. An OSError is stored in `error`, not raised."""
        try:
            if self._finish_fsync is not None:
                with mark_on_failure(self.file.path):
                    self._finish_fsync()
            elif self.data is None:
                self.file.sync()
            else:
                self.bytes_written, self.error = self.file.write(self.data)
        except OSError as error:
            self.error = error
        finally:
            self.ended.set()


def _ignore_latency(_event: str, _ms: int) -> None:
    """Do nothing. This is the default for `AofWriter`'s `record_latency` callback."""
    return None


class AofWriter(AofWriterFields):
    """Appends to a sequence of incremental files. A position counts all bytes ever passed to `append`.

    `on_change` is called when more data has been fsynced or `error` has changed. `record_latency` is called with a
    latency event's name and its duration in milliseconds.
    """

    def __init__(
        self, io: NodeIO, on_change: Callable[[], None], record_latency: Callable[[str, int], None] = _ignore_latency
    ) -> None:
        """Create an AOF writer with the `everysec` policy. It writes nothing until `start` gives it a file.

        `io` provides the clock and the threads. `on_change` is called when more data has been fsynced or `error` has
        changed. `record_latency` is called with a latency event's name and its duration in milliseconds.
        """
        self._record_latency = record_latency
        self.policy = "everysec"
        """The value of `appendfsync`, or "no" while fsync is suspended."""
        self.has_fsync_failed = False
        """An fsync of the open file failed, so the disk may lack any data since `start`, even after a later one succeeds."""
        self.gates_replies = False
        """Whether replies are held until the data that they depend on is safe."""
        self.appended = self.written = self.synced = 0
        self.synced_offset = 0
        """The replication offset up to which everything is fsynced."""
        self.error = ""
        """Why the AOF cannot be written; empty if it can."""
        self.needs_new_base = False
        """Set after a failed fsync, because the kernel may have dropped unknown data, and after the queue was discarded."""
        self.delayed_fsyncs = 0
        """The number of fsyncs that took too long (aof_delayed_fsync)."""
        self.direct: DirectAppend | None = None
        """Invariant: None unless all that was appended is safe, and no job, error or change of files is pending."""
        self._expects_direct_appends = self._is_synchronous = False
        self.brief_fsync = BriefFsync()
        self._stored_before_file = 0
        self._ticked_ms = 0
        self.slow_fsync_ms = self._longest_on_loop_ms = SLOW_FSYNC_MS
        self._last_fsync_ms = 0
        """How long the last fsync took."""
        self._flush_sleep_us = 0
        """Microseconds to block before a write, to simulate a slow disk (DEBUG AOF-FLUSH-SLEEP)."""
        self._io = io
        self._on_change = on_change
        self._file: IncrementFile | None = None
        self._queue: deque[bytes | tuple[IncrementFile | None, int]] = deque()
        """Data to write. A tuple marks a file switch: the next file, and the replication offset at which the previous
        one ends.
        """
        self.appended_offset = self._dequeued_offset = self.written_offset = 0
        self._write_job: _DiskJob | None = None
        self._sync_jobs: list[_DiskJob] = []
        """The running fsyncs, oldest first. There are two only if writes would otherwise wait for both in turn."""
        self._sync_started_ms = 0
        self._overdue_until = 0
        """The end of what had been appended when an fsync last took too long."""
        self._last_retry_ms = 0
        self._sync_requested_until = 0
        """The position up to which `request_sync` asked for an fsync."""
        self._is_flushing_blocking = False
        self._base_is_missing = False
        self._safe_before_reset = 0, 0
        self.on_progress: Callable[[], None] = lambda: None
        """Called when `safe_offset` or `must_pause_writes` may have changed."""

    def delay_writes(self, duration_us: int) -> None:
        """Block for `duration_us` before each write from now on (DEBUG AOF-FLUSH-SLEEP)."""
        self._flush_sleep_us, self.direct = duration_us, None

    def set_policy(self, policy: str, *, is_synchronous: bool = False) -> None:
        """Fsync according to `policy` from now on, on a node that `is_synchronous` or not."""
        self.policy, self.direct, self._is_synchronous = policy, None, is_synchronous
        self._longest_on_loop_ms = _SLOW_FOR_READS_MS if is_synchronous and policy == "always" else SLOW_FSYNC_MS

    # Appends by the native engine -------------------------------------------------------------------------------------

    def expect_direct_appends(self) -> None:
        """Record that the native engine serves this node, and will append by itself whenever `direct` allows it."""
        self._expects_direct_appends = True

    @property
    def _is_fsync_quick(self) -> bool:
        """Whether an fsync may run on the event loop."""
        is_quick = self._last_fsync_ms < min(self.slow_fsync_ms, self._longest_on_loop_ms)
        return HAS_PLAIN_FDATASYNC and is_quick and not self.brief_fsync.is_running

    def _choose_loop_fsync(self) -> Callable[[int], None]:
        """Return the function with which the event loop fsyncs a descriptor. Its errors go to `on_loop_fsync_error`."""
        return self.brief_fsync.sync if self._is_synchronous else os.fdatasync

    def allow_direct_appends(self, replication_id: str, until_ms: int, latency_threshold_ms: int) -> None:
        """Let the native engine append to the AOF itself until `until_ms`, if this writer is idle and has no error.

        This sets `direct`, if its invariant holds: with `appendfsync always`, fsyncs must also be quick. Anything that
        makes the writer busy clears it again.
        """
        file, must_sync = self._file, self.policy == "always"
        is_busy = self._queue or self._write_job or self._sync_jobs or self._is_overdue or self._is_flushing_blocking
        if file is None or is_busy or self.error or self._base_is_missing or self._flush_sleep_us or not self.gates_replies:
            return
        if not must_sync or (self._is_fsync_quick and self.synced == self.written):
            report_ms = min(self._longest_on_loop_ms, latency_threshold_ms or SLOW_FSYNC_MS)
            sync = self._choose_loop_fsync() if must_sync else None
            self.direct = DirectAppend(file, sync, replication_id, until_ms, report_ms)

    def retry_direct_append(self, data: bytes, offset: int) -> None:
        """Write `data`, which ends at the replication offset `offset`, again, because the native engine has failed to."""
        self.append(data, offset)
        self.flush()
        self.on_progress()

    def prepare_space(self) -> None:
        """Extend the prepared space of the open file, if each write is fsynced and that is due."""
        if self._file is not None and self.policy == "always" and self._file.size >= self._file.prepare_at:
            self._file.prepare_space(self._io.run_in_thread)

    def on_loop_fsync_error(self, error: OSError) -> None:
        """Wait in a thread for the event loop's fsync if `error` says that it is unfinished. Else require a rewrite."""
        assert self._file is not None
        if isinstance(error, FsyncUnfinished):
            self._add_sync_job(self._start_job(None, self._on_sync_done, self.brief_fsync.finish))
            self._sync_jobs[-1].started_ms -= WAIT_MS
            self.on_progress()
        else:
            mark_failure(self._file.path)
            self.record_failed_fsync(error)

    def on_slow_direct_append(self, write_ms: int, fsync_ms: int) -> None:
        """Record the latency of a slow AOF write and fsync by the native engine, and hand appending back to Python."""
        self.direct, self._last_fsync_ms = None, fsync_ms
        self._record_latency("aof-write", write_ms)
        self._record_latency("aof-fsync-always", fsync_ms)
        self.on_progress()

    # Holding replies --------------------------------------------------------------------------------------------------

    def _safe_point(self) -> tuple[int, int]:
        """Return the point in the AOF up to which writes are durable enough to be acknowledged to clients.

        The point is given both as a count of appended bytes and as a replication offset. With `appendfsync always`,
        data must be fsynced; otherwise it only has to be written to the file.
        """
        if self._base_is_missing:
            return self._safe_before_reset
        if self.policy == "always":
            return self.synced, self.synced_offset
        return self.written, self.written_offset

    @property
    def safe_position(self) -> int:
        """The number of appended bytes that are as durable as `appendfsync` requires.

        A write may be acknowledged once this position has reached the end of its command.
        """
        return self._safe_point()[0]

    def is_holding_replies(self) -> bool:
        """Return whether replies must wait until appended data is written or fsynced, as `appendfsync` requires."""
        return self.gates_replies and self.safe_position < self.appended

    @property
    def safe_offset(self) -> int | None:
        """The replication offset up to which the data is as durable as `appendfsync` requires. None if all of it is."""
        return self._safe_point()[1] if self.is_holding_replies() else None

    @property
    def _is_overdue(self) -> bool:
        """Whether an `everysec` fsync has taken too long, and not all that was appended until then is fsynced yet."""
        return self.synced < self._overdue_until

    @property
    def must_pause_writes(self) -> bool:
        """Whether new writes must wait for an overdue fsync. After an error they are refused instead."""
        return self._is_overdue and self.gates_replies and self.has_base and not self.error and not self.is_stalled

    @property
    def is_stalled(self) -> bool:
        """Whether an fsync of this synchronous node is taking so long that the AOF counts as unwritable."""
        return self._is_synchronous and bool(self._sync_jobs) and self._sync_jobs[0].waited_ms >= _STALLED_MS

    @property
    def queued(self) -> int:
        """The number of bytes appended but not yet written."""
        return self.appended - self.written

    @property
    def has_base(self) -> bool:
        """Whether the AOF's base and earlier files are complete, so that a restart would load all that has been fsynced."""
        return not (self._base_is_missing or self.needs_new_base)

    @property
    def is_syncing(self) -> bool:
        """Whether an fsync is in progress."""
        return bool(self._sync_jobs)

    # Files --------------------------------------------------------------------------------------------------------

    @property
    def file(self) -> IncrementFile | None:
        """The file that is being written."""
        return self._file

    @property
    def stored(self) -> int:
        """A count that grows by the bytes that the files get, checksums included."""
        return self._stored_before_file + (0 if self._file is None else self._file.size)

    def _set_file(self, file: IncrementFile | None) -> None:
        """Write to `file` from now on."""
        self._stored_before_file = self.stored - (0 if file is None else file.size)
        self._file, self.direct = file, None

    def start(self, file: IncrementFile, offset: int) -> None:
        """Start appending to `file`. Everything up to replication offset `offset` is taken to be on disk."""
        self._set_file(file)
        self.written = self.synced = self.appended
        self.appended_offset = self.written_offset = self.synced_offset = offset
        self.has_fsync_failed = False

    def switch_file(self, file: IncrementFile | None) -> None:
        """Write data appended from now on to `file`, after the current file has been fully written, fsynced and closed.

        With None, the current file is finished in the same way, and nothing more is written.
        """
        self.direct = None
        self._queue.append((file, self.appended_offset))
        self.flush()

    def start_without_base(self, file: IncrementFile, offset: int) -> None:
        """Close the old files, drop queued data, and start appending to `file`, which belongs to an AOF being rebuilt.

        `offset` is the replication offset at which `file` starts. A rewrite is still writing that AOF's base file, so
        no new write may be acknowledged until `on_base_written` is called.
        """
        safe_point = self._safe_point()
        self._close_files()
        self._safe_before_reset, self._base_is_missing = safe_point, True
        self.start(file, offset)

    def on_base_written(self) -> None:
        """Clear any error and release held replies, because a rewrite has written the base file that the AOF was missing."""
        self._base_is_missing = self.needs_new_base = False
        self._clear_error()
        self.flush()
        self.on_progress()

    def discard(self) -> None:
        """Close the files and drop queued data. Nothing more is written until `start_without_base`."""
        self._safe_before_reset = self._safe_point()
        self._close_files()
        self._base_is_missing = True

    def discard_and_require_base(self) -> None:
        """Close the AOF files, drop the queued data, and set `needs_new_base` so that an AOF rewrite is started.

        Used when too much data is queued for a failing disk.
        """
        self.discard()
        self.needs_new_base = True

    def _close_files(self) -> None:
        """Close all files, drop the queue, and ignore the results of running thread jobs."""
        files = [self._file, *(item[0] for item in self._queue if isinstance(item, tuple))]
        for job in (self._write_job, *self._sync_jobs):
            if job is not None:
                job.handled = True
        self._write_job = None
        self._set_file(None)
        self._sync_jobs.clear()
        self._queue.clear()
        for file in files:
            if file is not None:
                file.close()
        self.written = self.synced = self.appended

    # Appending ----------------------------------------------------------------------------------------------------

    def append(self, data: bytes, offset: int) -> None:
        """Queue `data`, which holds complete requests and ends at replication offset `offset`."""
        self.appended += len(data)
        self._queue.append(data)
        self.appended_offset, self.direct = offset, None

    def flush(self, *, syncs_on_loop: bool = False) -> None:
        """Write the queued data to the AOF, and start an fsync if `appendfsync` or `request_sync` calls for one."""
        if self._is_flushing_blocking:
            return
        while self._queue and self._write_job is None and not self.error and self._file is not None:
            if isinstance(self._queue[0], tuple):
                self.start_sync(may_overlap=True)  # A file switch is next. It happens when this fsync completes.
                return
            if self._sync_jobs:
                self._detect_overdue_fsync(self._io.monotonic_ms())
                # With `always`, the next write and fsync cover all that arrives meanwhile. And a direct write that is still
                # running could undo a later write to its last block.
                if self.policy != "always" and not self.brief_fsync.is_running:
                    self._write_job = self._start_job(self._dequeue_data(), self._on_write_done)
                return
            data, started_ms = self._dequeue_data(), self._io.monotonic_ms()
            if self._flush_sleep_us:
                time.sleep(self._flush_sleep_us / 1e6)
            self._record_write(data, *self._file.write(data))
            self._record_latency("aof-write", self._io.monotonic_ms() - started_ms)
            self.prepare_space()
        is_wanted = self.policy == "always" or self.synced < self._sync_requested_until
        if is_wanted and self.synced < self.written and not self.error:
            self.start_sync(on_loop=syncs_on_loop, may_overlap=self.synced < self._overdue_until <= self.written)

    def _dequeue_data(self) -> bytes:
        """Remove and return the queued data that belongs in the current AOF file. Data for a later file stays queued."""
        parts: list[bytes] = []
        while self._queue and isinstance(data := self._queue[0], bytes):
            parts.append(data)
            self._queue.popleft()
        following = self._queue[0] if self._queue else None
        self._dequeued_offset = following[1] if isinstance(following, tuple) else self.appended_offset
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def _start_job(
        self, data: bytes | None, on_done: Callable[[_DiskJob], None], finish_fsync: Callable[[], None] | None = None
    ) -> _DiskJob:
        """Start a `_DiskJob` for the current AOF file in a thread, and return it.

        When the job ends, `on_done(job)` is called on the event loop, unless its result was already processed or
        discarded (`job.handled`).
        """
        assert self._file is not None
        job, self.direct = _DiskJob(self._file, data, finish_fsync), None
        job.file.active_jobs += 1

        def on_thread_done() -> None:
            """Finish a background AOF write or fsync on the event loop: allow its file to be closed, and call
            `on_done(job)`.

            `on_done` is skipped if the job's result was already processed or discarded (`job.handled`).
            """
            job.file.on_job_done()
            if not job.handled:
                on_done(job)

        self._io.run_in_thread(job, on_thread_done)
        return job

    def _on_write_done(self, job: _DiskJob) -> None:
        """Record the result of a write that ran in a thread, write what was queued meanwhile, and release held replies."""
        job.handled = True
        self._write_job = None
        self._record_write(job.data or b"", job.bytes_written, job.error)
        self.flush()
        self.on_progress()

    def _record_write(self, data: bytes, written: int, error: OSError | None) -> None:
        """Record the result of writing `data` to the AOF: `written` bytes reached the file, and `error` is None on success.

        On an error, the unwritten rest is queued again and the node refuses write commands. A success clears an earlier
        error, unless that requires a rewrite.
        """
        self.written += written
        if error is not None:
            self._queue.appendleft(data[written:])
            self._record_error(error, "written")
            return
        self.written_offset = self._dequeued_offset
        if self.error and self.has_base:
            self._clear_error()

    # Fsync ------------------------------------------------------------------------------------------------------------

    def request_sync(self) -> None:
        """Have everything appended so far fsynced in the background, regardless of `appendfsync`."""
        self._sync_requested_until = self.appended
        self.flush()

    def start_sync(self, *, on_loop: bool = False, may_overlap: bool = False) -> None:
        """Fsync in a thread or `on_loop`, unless an fsync is running or the AOF must be rewritten (`needs_new_base`).

        With `may_overlap`, it starts beside a single running fsync that does not cover all written data.
        """
        jobs = self._sync_jobs
        if jobs and not (may_overlap and len(jobs) == 1 and jobs[0].target[0] < self.written):
            return
        if self._file is None or self.needs_new_base or self._is_flushing_blocking:
            return
        if jobs or not on_loop:
            self._add_sync_job(self._start_job(None, self._on_sync_done))
            return
        job = _DiskJob(self._file, None)
        self._add_sync_job(job)
        try:
            self._choose_loop_fsync()(self._file.descriptor)
        except OSError as error:
            jobs.remove(job)
            self.on_loop_fsync_error(error)
        else:
            self._on_sync_done(job)

    def _add_sync_job(self, job: _DiskJob) -> None:
        """Record that the fsync `job` has begun, and covers all that is written."""
        job.target = self.written, self.written_offset
        job.started_ms = self._sync_started_ms = self._io.monotonic_ms()
        self._sync_jobs.append(job)

    def _on_sync_done(self, job: _DiskJob) -> None:
        """Handle the end of the fsync `job`, once any earlier one has ended too. The kernel reports an error to only one."""
        job.has_returned = True
        while self._sync_jobs and self._sync_jobs[0].has_returned:
            self._record_sync(self._sync_jobs.pop(0))

    def _record_sync(self, job: _DiskJob) -> None:
        """Mark the data of the ended fsync `job` as durable, and release the replies that waited for it.

        Also completes a pending `switch_file`. If the fsync failed, the node refuses write commands until the AOF is
        rewritten.
        """
        job.handled = True
        self._last_fsync_ms = self._io.monotonic_ms() - job.started_ms
        if self.policy == "always":
            self._record_latency("aof-fsync-always", self._last_fsync_ms)
        if job.error is not None:
            self.record_failed_fsync(job.error)
        if self.has_fsync_failed:
            return
        self.synced, self.synced_offset = job.target
        job.file.synced_size = job.file_size
        if self._write_job is None and self.synced == self.written and self._queue and isinstance(self._queue[0], tuple):
            job.file.close()
            self._set_file(self._queue[0][0])
            self._queue.popleft()
        # With several writers, more data arrives during each fsync in a thread. Only one on the loop leaves this writer
        # idle, so that the native engine can take over again.
        self.flush(syncs_on_loop=self._expects_direct_appends and self.policy == "always" and self._is_fsync_quick)
        if not self._base_is_missing:
            self._on_change()
        self.on_progress()

    def is_fsync_due(self, now_ms: int) -> bool:
        """Return whether it is time to start the once-a-second fsync of `everysec`."""
        if self.policy != "everysec" or self._sync_jobs or self.needs_new_base:
            return False
        return self.synced < self.written and now_ms - self._sync_started_ms >= _FSYNC_INTERVAL_MS

    def get_idle_ms(self, now_ms: int) -> int:
        """Return the ms until `tick` must start or check an fsync, or retry a write. New writes do not shorten that."""
        if self.error or self._queue or self._is_overdue:
            return 0
        if self._sync_jobs and self.policy == "everysec":
            return max(0, self._sync_started_ms + _FSYNC_GRACE_MS - now_ms)
        due_in_ms = self._sync_started_ms + _FSYNC_INTERVAL_MS - now_ms
        has_unsynced = self.policy == "everysec" and self.synced < self.written
        return max(0, due_in_ms) if has_unsynced or due_in_ms > 0 else _FSYNC_INTERVAL_MS

    def tick(self, now_ms: int) -> None:
        """Start the once-a-second fsync if it is due, and retry a failed AOF write. `get_idle_ms` says when to call it."""
        if self.error and self.has_base and now_ms - self._last_retry_ms >= _RETRY_MS:
            self._last_retry_ms = now_ms
            self._retry_write()
        if self.is_fsync_due(now_ms):
            self.start_sync()
        elif self._sync_jobs:
            self._detect_overdue_fsync(now_ms)
            self._detect_stalled_fsync(now_ms)
            self.flush()
        self._ticked_ms = now_ms
        self.on_progress()

    def _detect_stalled_fsync(self, now_ms: int) -> None:
        """Add the time since the last tick to that of the oldest running fsync, and report it if that `is_stalled` now."""
        job, was_stalled = self._sync_jobs[0], self.is_stalled
        job.waited_ms += min(now_ms - max(job.started_ms, self._ticked_ms), _TICK_MAX_MS)
        if self.is_stalled and not was_stalled:
            log.warning("The append-only file cannot be synced: %s. Writes are refused until it ends.", STALLED_DISK)
            self._on_change()

    def record_synced_length(self) -> None:
        """Record how much of the open file is fsynced, if that has grown (`length_record.py`)."""
        file = self._file
        if file is not None and not self.error and not self.has_fsync_failed and file.synced_size > file.recorded_length:
            file.recorded_length = file.synced_size
            record_length(file.path, file.synced_size)

    def _detect_overdue_fsync(self, now_ms: int) -> None:
        """If the running `everysec` fsync has taken over 800 ms, make writes wait until all earlier ones are fsynced."""
        if self.policy != "everysec" or now_ms - self._sync_started_ms <= _FSYNC_GRACE_MS:
            return
        if not self._is_overdue and self.synced < self.appended:
            self._overdue_until = self._sync_requested_until = self.appended
            self.delayed_fsyncs += 1
            log.log(NOTICE, "AOF fsync is taking too long (disk is busy?); new writes wait until it completes.")

    def flush_blocking(self, *, is_final: bool = False) -> None:
        """Write and fsync everything, blocking until done. If that `is_final`, also remove the prepared space.

        Raises: OSError if the disk fails.
        """
        self._is_flushing_blocking, self.direct = True, None
        try:
            self._write_and_sync_all(is_final)
        finally:
            self._is_flushing_blocking = False
        self.on_progress()

    def _write_and_sync_all(self, is_final: bool) -> None:
        """Block until all buffered commands are written to the AOF and fsynced.

        First waits for any write or fsync that a background thread has started. If a rewrite has begun a new
        incremental file, the old file is completed and closed before the new one is written.
        """
        jobs = [(self._write_job, self._on_write_done), *((each, self._on_sync_done) for each in self._sync_jobs)]
        for job, on_done in jobs:
            if job is not None:
                job.ended.wait()
                if is_final:  # The job may complete a switch, but its file is only closed on the event loop.
                    job.file.trim()
                on_done(job)
                if job.error is not None and self.has_fsync_failed:
                    raise job.error
        while self._file is not None:
            data = self._dequeue_data()
            written, error = self._file.write(data)
            self._record_write(data, written, error)
            if error is not None:
                raise error
            if is_final:
                self._file.trim()
            try:
                self._file.sync()
            except OSError as failure:
                self.record_failed_fsync(failure)
                raise
            self.synced, self.synced_offset, self._file.synced_size = self.written, self.written_offset, self._file.size
            if not self._queue:
                break
            switch = self._queue.popleft()
            assert isinstance(switch, tuple)
            self._file.close()
            self._set_file(switch[0])

    # Errors -------------------------------------------------------------------------------------------------------

    def _record_error(self, error: OSError, action: str) -> None:
        """Put the AOF in the error state because of the disk `error`, so that the node refuses write commands, and log it.

        `action` is "written" or "synced", and completes the log message "The append-only file cannot be ...".
        """
        if not self.error:
            log.critical(
                "The append-only file cannot be %s: %s. Writes are refused until this is resolved.", action, error.strerror
            )
        self.error, self.direct = error.strerror or str(error), None
        self._on_change()

    def record_failed_fsync(self, error: OSError) -> None:
        """Mark the AOF as failed and in need of a rewrite, because an fsync has failed with `error`.

        Another fsync is not enough: the kernel may have dropped data, and a later fsync would not report that.
        """
        self.needs_new_base = self.has_fsync_failed = True
        self._record_error(error, "synced")

    def _retry_write(self) -> None:
        """Write the queued data again after an error, if no thread job is running."""
        if self._write_job is None and not self._sync_jobs and self._file is not None and self._queue:
            data = self._dequeue_data()
            self._record_write(data, *self._file.write(data))
            self.flush()

    def _clear_error(self) -> None:
        """Clear the AOF's disk error, so that the node accepts write commands again."""
        if self.error:
            log.warning("The append-only file can be written again; accepting writes.")
        self.error = ""
        self._on_change()
