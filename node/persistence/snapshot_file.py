"""Write an RDB file atomically. Performs I/O: files, and a thread that writes them.

The data goes to a temporary file named after this process, which is fsynced and renamed; then the directory is fsynced.
After a crash at any moment, the file has either the old or the new content. A busy disk blocks writers, and fsyncing
hundreds of megabytes is slow, so a background save leaves all of this to a thread.
"""

import os
import re
import sys
import threading
from collections import deque
from contextlib import suppress
from itertools import count
from pathlib import Path
from queue import SimpleQueue

from hashslot.node.base.files import fsync_directory, remove_unneeded_file, sync_file

_TEMPORARY_NAME = re.compile(r"temp-(\d+)(?:-\d+)?\.rdb")
_FSYNC_EVERY_BYTES = 8 << 20
"""Fsync after this many bytes. One large fsync at the end would stall other users of the disk."""
_numbers = count()


class SnapshotFile:
    """One attempt to write an RDB file. Any method but `abort` may raise OSError.

    Use either the blocking `write` and `commit`, or `write_in_background` and `commit_in_background` followed by
    polling `is_committed`.
    """

    def __init__(self, path: Path) -> None:
        """Create and open a temporary file beside `path`, which `commit` will rename to `path`. Raises
        OSError on failure.
        """
        self._path = path
        self._temporary = path.with_name(f"temp-{os.getpid()}-{next(_numbers)}.rdb")
        self._file = open(self._temporary, "wb", buffering=0)  # noqa: SIM115 - stays open while saving
        self._started_ns = os.fstat(self._file.fileno()).st_mtime_ns
        """When the save began, by the clock of the file system."""
        self._unsynced = 0
        self._thread: threading.Thread | None = None
        self._queue: SimpleQueue[bytes | None] = SimpleQueue()
        self._queued = self._written = 0
        """The bytes handed to the thread, and the bytes that it has written."""
        self._chunks: deque[bytes] = deque()
        """The data handed to the thread. Only the event loop's thread may free it (`memory/transfers.py`)."""
        self._freed = 0
        self._error: BaseException | None = None
        self._lock = threading.Lock()
        """Guards aborting, renaming and cleaning up, which both threads may do."""
        self._aborted = self._thread_done = False

    def write(self, data: bytes) -> None:
        """Append `data` to the temporary file, blocking until it is written."""
        rest = memoryview(data)
        while rest:
            rest = rest[self._file.write(rest) or 0 :]
        self._unsynced += len(data)
        if self._unsynced >= _FSYNC_EVERY_BYTES:
            sync_file(self._file.fileno())
            self._unsynced = 0

    def commit(self) -> None:
        """Fsync the temporary file and rename it to the RDB file's path, blocking until the rename is durable.

        The rename is skipped if `abort` was called. The file gets the time at which the save began, because it has no later
        write. A restart compares that time with the AOF's.
        """
        with suppress(OSError):  # Some network file systems do not allow it.
            os.utime(self._temporary, ns=(self._started_ns, self._started_ns))
        sync_file(self._file.fileno())
        with self._lock:
            if self._aborted:
                return
            self._file.close()
            os.replace(self._temporary, self._path)
        fsync_directory(self._path.parent)

    # Writing in a thread ----------------------------------------------------------------------------------------------

    @property
    def unwritten_bytes(self) -> int:
        """The number of queued bytes that the writer thread has yet to write. Raises that thread's error, if it had one."""
        if self._error is not None:
            raise self._error
        return self._queued - self._written

    def write_in_background(self, data: bytes) -> None:
        """Queue `data` for the writer thread, starting the thread if necessary."""
        if self._thread is None:
            self._thread = threading.Thread(target=self._run_writer_thread, name="save", daemon=True)
            self._thread.start()
        self._free_written_chunks()
        self._queued += len(data)
        self._chunks.append(data)
        self._queue.put(data)

    def _free_written_chunks(self) -> None:
        """Drop the last reference to the data that the writer thread has written."""
        while self._chunks and self._freed + len(self._chunks[0]) <= self._written:
            self._freed += len(self._chunks.popleft())

    def commit_in_background(self) -> None:
        """Have the writer thread fsync the temporary file and rename it into place, once all queued data is written.

        Poll `is_committed` for the result.
        """
        self._queue.put(None)

    def is_committed(self) -> bool:
        """Return whether the writer thread has finished writing, fsyncing and renaming the file.

        Raises the thread's error, if it had one.
        """
        is_done = self._thread_done
        self._free_written_chunks()
        if is_done and self._error is not None:
            raise self._error
        return is_done

    def _run_writer_thread(self) -> None:
        """Write the queued data to the temporary file, then fsync and rename the file. Runs in the writer thread.

        After `abort`, delete the file instead. An error is stored, to be raised in the main thread.
        """
        try:
            while not self._aborted and (data := self._queue.get()) is not None:
                self.write(data)
                size = len(data)
                del data  # Before it counts as written, so that this is not the last reference.
                self._written += size
            if not self._aborted:
                self.commit()
        except BaseException as error:  # Raised in the main thread, which has no other way to learn of the failure.
            self._error = error
        with self._lock:
            self._thread_done = True
            if self._aborted:
                self._remove_temporary()

    def abort(self) -> None:
        """Cancel the save: the temporary file is deleted, and never replaces the RDB file.

        Does not wait for the writer thread, which deletes the file itself if it is still running.
        """
        with self._lock:
            self._aborted = True
            if self._thread is None or self._thread_done:
                self._remove_temporary()
        self._queue.put(None)

    def _remove_temporary(self) -> None:
        """Close the temporary file and delete it, if it still exists."""
        with suppress(OSError):  # It can only report the loss of data that is being discarded.
            self._file.close()
        remove_unneeded_file(self._temporary)


def remove_stale_temp_files(directory: Path) -> None:
    """Delete the temporary RDB files that dead processes left in `directory`."""
    with suppress(OSError):  # The directory may not be readable.
        for name in os.listdir(directory):
            match = _TEMPORARY_NAME.fullmatch(name)
            if match is not None and not _may_be_in_use(int(match.group(1))):
                with suppress(OSError):
                    (directory / name).unlink()


def _may_be_in_use(pid: int) -> bool:
    """Return whether the temporary file of the process `pid` must be spared, because that is another running process.

    On Windows, signal 0 is Ctrl-C and not a probe. None is needed there, because an open file cannot be deleted.
    """
    if pid == os.getpid() or sys.platform == "win32":
        return False
    try:
        os.kill(pid, 0)
    except ProcessLookupError, OverflowError:
        return False
    except OSError:
        return True
    return True
