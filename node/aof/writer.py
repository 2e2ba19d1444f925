"""The end of the append-only file: what was handed over, what the file has, and what the disk has. I/O: writes and syncs.

What a loop turn has added is written at its end, on the loop: that only copies it. What may take long is a thread's: to
sync, and to write while that goes on. Replies that rest on what is not kept yet wait for it (`holds`, `when_kept`).

What is kept: with `appendfsync always` what the disk has, so that a loss of power takes nothing that was acknowledged; else
what the file has, so that the end of the process takes nothing. With `everysec` the disk lacks two seconds at most: when a
sync takes longer, replies wait for it.
"""

from __future__ import annotations

import logging
import os
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from threading import Event
from typing import TYPE_CHECKING

from hashslot.node.runtime.logs import NOTICE

if TYPE_CHECKING:
    from hashslot.node.engine.client import Client
    from hashslot.node.engine.interfaces import NodeIO

log = logging.getLogger("hashslot")

_FSYNC_INTERVAL_MS = 1000
"""With `everysec`: how often the file is synced."""
_FSYNC_GRACE_MS = 800
"""How long that may take before replies wait for it. With a tenth of a second for each look: two seconds in all."""
_RETRY_MS = 1000


class IncrementFile:
    """A file that is appended to. Its end may be cut off, so that it has whole requests alone."""

    def __init__(self, path: Path) -> None:
        """OSError when it can not be opened."""
        self.path = path
        self.active_jobs = 0
        """How many threads work on it."""
        self._closing = False
        self._size = path.stat().st_size if path.exists() else 0
        self._fd = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | getattr(os, "O_CLOEXEC", 0), 0o644)

    def write(self, data: bytes) -> tuple[int, OSError | None]:
        """Append. Returns how much of it the file has now: all, or with the error that came as little as can be."""
        done, error = 0, None
        try:
            with memoryview(data) as view:
                while done < len(data):
                    done += os.write(self._fd, view[done:])
        except OSError as refused:
            error = refused
            with suppress(OSError):
                os.ftruncate(self._fd, self._size)
            done = os.fstat(self._fd).st_size - self._size
        self._size += done
        return done, error

    def sync(self) -> None:
        """Return when the disk has it. OSError."""
        if hasattr(os, "fdatasync"):
            os.fdatasync(self._fd)
        else:
            os.fsync(self._fd)

    def close(self) -> None:
        """Nothing more will come. What was written stays. While a thread uses it, `left` closes it."""
        self._closing = True
        if not self.active_jobs:
            os.close(self._fd)

    def on_job_done(self) -> None:
        """A thread has ended its work on it."""
        self.active_jobs -= 1
        if self._closing and not self.active_jobs:
            os.close(self._fd)


class _DiskJob:
    """Something that a thread does for the file. `error` when it has ended."""

    def __init__(self, file: IncrementFile, data: bytes | None) -> None:
        """data: to write; None to sync."""
        self.file = file
        self.data = data
        self.bytes_written = 0
        self.error: OSError | None = None
        self.ended = Event()
        self.handled = False

    def __call__(self) -> None:
        try:
            if self.data is None:
                self.file.sync()
            else:
                self.bytes_written, self.error = self.file.write(self.data)
        except OSError as error:
            self.error = error
        finally:
            self.ended.set()


def _ignore_latency(_what: str, _ms: int) -> None:
    return None


class AofWriter:
    """Appends to one increment after the other. Positions count all bytes that were ever handed over.

    changed: called when the disk has more, or `error` is another. took: told of what everybody has waited for, and how many
    milliseconds.
    """

    def __init__(self, io: NodeIO, changed: Callable[[], None], took: Callable[[str, int], None] = _ignore_latency) -> None:
        self._record_latency = took
        self.policy = "everysec"
        """As `appendfsync` says, or "no" while nothing is synced."""
        self.gates_replies = False
        """Whether replies wait."""
        self.appended = self.written = self.synced = 0
        self.synced_offset = 0
        """Up to which byte of the replication stream the disk has everything."""
        self.error = ""
        """Why nothing can be written; "" when all is well."""
        self.needs_new_base = False
        """A sync has failed. What the system had taken may be gone, and it will not say what: only a new base helps."""
        self.delayed_fsyncs = 0
        """How often a sync has taken too long."""
        self._io = io
        self._on_change = changed
        self._file: IncrementFile | None = None
        self._queue: deque[bytes | tuple[IncrementFile | None, int]] = deque()
        """What is to be written. A file: what follows goes there; what is before ends at that byte of the stream."""
        self._appended_offset = self._dequeued_offset = self._written_offset = 0
        self._write_job: _DiskJob | None = None
        self._sync_job: _DiskJob | None = None
        self._sync_target = (0, 0)
        """What the sync under way will have kept: position, and byte of the stream."""
        self._sync_started_ms = 0
        self._sync_is_late = False
        """A sync has taken too long. Replies wait for the disk, until that has all that was handed over by then."""
        self._late_until = self._late_offset = 0
        self._last_retry_ms = 0
        self._sync_requested_until = 0
        """Up to where somebody wants it to be synced."""
        self._shutting_down = False
        self._base_is_missing = False
        self._safe_before_reset = 0, 0
        self._waiters: deque[tuple[int, Callable[[], None]]] = deque()

    # What is kept -------------------------------------------------------------------------------------------------

    def _safe_point(self) -> tuple[int, int]:
        """Up to where everything may be acknowledged, and up to which byte of the stream writes are or may be."""
        if self._base_is_missing:
            return self._safe_before_reset
        if self.policy == "always":
            return self.synced, self.synced_offset
        if self._sync_is_late:
            return self.synced, max(self.synced_offset, self._late_offset)
        return self.written, self._written_offset

    @property
    def safe_position(self) -> int:
        """Up to where everything may be acknowledged."""
        return self._safe_point()[0]

    def is_holding_replies(self) -> bool:
        """Whether replies have to wait, of clients that this `concerns`."""
        return self.gates_replies and self.safe_position < self.appended

    def must_hold_client(self, client: Client) -> bool:
        """Whether a client waits while others do. All do, so that nobody sees what may be gone. But while nothing can be
        written that may take long, and no write is let in: then only those wait who have written what is not kept."""
        return not self.error or client.write_offset > self._safe_point()[1]

    def call_when_safe(self, action: Callable[[], None]) -> None:
        """Call `action` when all that was handed over so far may be acknowledged."""
        self._waiters.append((self.appended, action))

    def release_waiters(self) -> None:
        """Let those go whose time has come."""
        while self._waiters and (not self.gates_replies or self._waiters[0][0] <= self.safe_position):
            self._waiters.popleft()[1]()

    @property
    def queued(self) -> int:
        """Bytes that are not in the file."""
        return self.appended - self.written

    @property
    def is_syncing(self) -> bool:
        """Whether a sync is under way."""
        return self._sync_job is not None

    # Files --------------------------------------------------------------------------------------------------------

    def start(self, file: IncrementFile, offset: int) -> None:
        """Append to this file. The disk has all that there is, up to this byte of the replication stream."""
        self._file = file
        self.written = self.synced = self.appended
        self._appended_offset = self._written_offset = self.synced_offset = offset
        self._sync_is_late = False

    def switch_file(self, file: IncrementFile | None) -> None:
        """What is handed over from now on goes into this file (None: nowhere), when the disk has all of the one before."""
        self._queue.append((file, self._appended_offset))
        self.flush()

    def start_without_base(self, file: IncrementFile, offset: int) -> None:
        """Append to this file. All that was before will be in a base that is still to be written (`complete`)."""
        kept = self._safe_point()
        self._close_files()
        self._safe_before_reset, self._base_is_missing = kept, True
        self.start(file, offset)

    def on_base_written(self) -> None:
        """The base is there: with it the files have everything."""
        self._base_is_missing = self.needs_new_base = False
        self._clear_error()
        self.flush()
        self.release_waiters()

    def discard(self) -> None:
        """The data has changed by other ways than this file's: what is handed over concerns nobody until `begin_anew`."""
        self._safe_before_reset = self._safe_point()
        self._close_files()
        self._base_is_missing = True

    def discard_and_require_base(self) -> None:
        """Too much waits for the disk. What waits is dropped, and the file needs a new base."""
        self.discard()
        self.needs_new_base = True

    def _close_files(self) -> None:
        """Of all that are open, and of what threads still do with them."""
        files = [self._file, *(one[0] for one in self._queue if isinstance(one, tuple))]
        for work in (self._write_job, self._sync_job):
            if work is not None:
                work.handled = True
        self._write_job = self._sync_job = self._file = None
        self._queue.clear()
        for file in files:
            if file is not None:
                file.close()
        self.written = self.synced = self.appended

    # Appending ----------------------------------------------------------------------------------------------------

    def append(self, data: bytes, offset: int) -> None:
        """Hand over whole requests, which end at this byte of the replication stream."""
        self.appended += len(data)
        self._queue.append(data)
        self._appended_offset = offset

    def flush(self) -> None:
        """Write what was handed over, and sync it if that is wanted at once."""
        if self._shutting_down:
            return
        while self._queue and self._write_job is None and not self.error and self._file is not None:
            if isinstance(self._queue[0], tuple):
                self.start_sync()  # Its end goes on with the next file.
                return
            if self._sync_job is not None:
                if self.policy != "always":  # Else one sync is for all that comes meanwhile.
                    self._write_job = self._start_job(self._dequeue_data(), self._on_write_done)
                return
            data, began_ms = self._dequeue_data(), self._io.monotonic_ms()
            self._record_write(data, *self._file.write(data))
            self._record_latency("aof-write", self._io.monotonic_ms() - began_ms)
        if (
            (self.policy == "always" or self.synced < self._sync_requested_until)
            and self.synced < self.written
            and not self.error
        ):
            self.start_sync()

    def _dequeue_data(self) -> bytes:
        """All that is for the file of now."""
        parts: list[bytes] = []
        while self._queue and isinstance(data := self._queue[0], bytes):
            parts.append(data)
            self._queue.popleft()
        following = self._queue[0] if self._queue else None
        self._dequeued_offset = following[1] if isinstance(following, tuple) else self._appended_offset
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def _start_job(self, data: bytes | None, then: Callable[[_DiskJob], None]) -> _DiskJob:
        assert self._file is not None
        work = _DiskJob(self._file, data)
        work.file.active_jobs += 1

        def ended() -> None:
            work.file.on_job_done()
            if not work.handled:
                then(work)

        self._io.run_in_thread(work, ended)
        return work

    def _on_write_done(self, work: _DiskJob) -> None:
        work.handled = True
        self._write_job = None
        self._record_write(work.data or b"", work.bytes_written, work.error)
        self.flush()
        self.release_waiters()

    def _record_write(self, data: bytes, done: int, error: OSError | None) -> None:
        self.written += done
        if error is not None:
            self._queue.appendleft(data[done:])
            self._record_error(error, "written")
            return
        self._written_offset = self._dequeued_offset
        if self.error and not self._base_is_missing:
            self._clear_error()

    # Syncing ------------------------------------------------------------------------------------------------------

    def request_sync(self) -> None:
        """Sync all that was handed over so far, whatever the policy."""
        self._sync_requested_until = self.appended
        self.flush()

    def start_sync(self) -> None:
        """Begin to sync what the file has, unless that goes on already."""
        if self._sync_job is None and self._file is not None and not self.needs_new_base:
            self._sync_started_ms = self._io.monotonic_ms()
            self._sync_target = self.written, self._written_offset
            self._sync_job = self._start_job(None, self._on_sync_done)

    def _on_sync_done(self, work: _DiskJob) -> None:
        work.handled = True
        self._sync_job = None
        if self.policy == "always":
            self._record_latency("aof-fsync-always", self._io.monotonic_ms() - self._sync_started_ms)
        if work.error is not None:
            self.needs_new_base = True
            self._record_error(work.error, "synced")
            return
        self.synced, self.synced_offset = self._sync_target
        self._sync_is_late = self._sync_is_late and self.synced < self._late_until
        if self._write_job is None and self.synced == self.written and self._queue and isinstance(self._queue[0], tuple):
            work.file.close()
            self._file = self._queue[0][0]
            self._queue.popleft()
        self.flush()
        if self._sync_is_late:
            self.start_sync()
        if not self._base_is_missing:
            self._on_change()
        self.release_waiters()

    def tick(self, now_ms: int) -> None:
        """Ten times a second: sync what is due, and try again what has failed."""
        if (
            self.error
            and not self.needs_new_base
            and not self._base_is_missing
            and now_ms - self._last_retry_ms >= _RETRY_MS
        ):
            self._last_retry_ms = now_ms
            self._retry_write()
        if self._sync_job is None:
            if (
                self.synced < self.written
                and self.policy == "everysec"
                and now_ms - self._sync_started_ms >= _FSYNC_INTERVAL_MS
            ):
                self.start_sync()
        elif not self._sync_is_late and self.policy == "everysec" and now_ms - self._sync_started_ms > _FSYNC_GRACE_MS:
            self._sync_is_late, self._late_until, self._late_offset = True, self.appended, self._written_offset
            self.delayed_fsyncs += 1
            log.log(NOTICE, "Syncing the append-only file takes too long (is the disk busy?): replies of writes wait.")
        self.release_waiters()

    def flush_blocking(self) -> None:
        """Write and sync all there is while everybody waits, since the node ends. OSError."""
        self._shutting_down = True
        try:
            self._write_and_sync_all()
        finally:
            self._shutting_down = False
        self.release_waiters()

    def _write_and_sync_all(self) -> None:
        for work, then in ((self._write_job, self._on_write_done), (self._sync_job, self._on_sync_done)):
            if work is not None:
                work.ended.wait()
                then(work)
        while self._file is not None:
            data = self._dequeue_data()
            done, error = self._file.write(data)
            self._record_write(data, done, error)
            if error is not None:
                raise error
            self._file.sync()
            self.synced, self.synced_offset = self.written, self._written_offset
            if not self._queue:
                break
            following = self._queue.popleft()
            assert isinstance(following, tuple)
            self._file.close()
            self._file = following[0]

    # Errors -------------------------------------------------------------------------------------------------------

    def _record_error(self, error: OSError, what: str) -> None:
        """Nothing that comes is acknowledged until it is kept, and no write is let in."""
        if not self.error:
            log.critical("The append-only file can't be %s: %s. Writes are refused until it can.", what, error.strerror)
        self.error = error.strerror or str(error)
        self._on_change()

    def _retry_write(self) -> None:
        if self._write_job is None and self._sync_job is None and self._file is not None and self._queue:
            data = self._dequeue_data()
            self._record_write(data, *self._file.write(data))
            self.flush()

    def _clear_error(self) -> None:
        if self.error:
            log.warning("The append-only file can be written again: writes are let in.")
        self.error = ""
        self._on_change()
