"""An RDB file on its way to disk: whole under its name, or not there at all. I/O: files, and a thread that waits for them.

Written beside its place under a name of this process, forced to disk, renamed, and the folder forced too: after a crash
at any moment the name holds the old content or the new. A disk that is busy keeps whoever writes waiting, and forcing
hundreds of megabytes takes a while: so a save in the background leaves all that to a thread.
"""

from __future__ import annotations

import os
import re
import threading
from contextlib import suppress
from itertools import count
from pathlib import Path
from queue import SimpleQueue

from hashslot.node.persistence.files import fsync_directory

_TEMPORARY_NAME = re.compile(r"temp-(\d+)(?:-\d+)?\.rdb")
_FSYNC_EVERY_BYTES = 8 << 20
"""So many bytes are forced at a time: all at once, they would hold up whoever else waits for the disk."""
_numbers = count()


class SnapshotFile:
    """One attempt to write a file. Every method: OSError when the system refuses.

    `write` and `finish` keep the caller waiting. Or else: `write_soon` and `finish_soon`, until `finished`.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._temporary = path.with_name(f"temp-{os.getpid()}-{next(_numbers)}.rdb")
        self._file = open(self._temporary, "wb", buffering=0)  # noqa: SIM115 - open for as long as the save lasts
        self._unsynced = 0
        self._thread: threading.Thread | None = None
        self._queue: SimpleQueue[bytes | None] = SimpleQueue()
        self._queued = self._written = 0
        """Bytes that the thread was given, and those that it has written."""
        self._error: BaseException | None = None
        self._lock = threading.Lock()
        """For what both may do: give up, rename, and clean up behind that."""
        self._aborted = self._thread_done = False

    def write(self, data: bytes) -> None:
        """Append."""
        rest = memoryview(data)
        while rest:
            rest = rest[self._file.write(rest) or 0 :]
        self._unsynced += len(data)
        if self._unsynced >= _FSYNC_EVERY_BYTES:
            os.fsync(self._file.fileno())
            self._unsynced = 0

    def commit(self) -> None:
        """Force it to disk and give it its name. Returns when that has happened."""
        os.fsync(self._file.fileno())
        with self._lock:
            if self._aborted:
                return
            self._file.close()
            os.replace(self._temporary, self._path)
        fsync_directory(self._path.parent)

    # By a thread --------------------------------------------------------------------------------------------------

    @property
    def unwritten_bytes(self) -> int:
        """How many bytes the thread has still to write. What went wrong there is raised here."""
        if self._error is not None:
            raise self._error
        return self._queued - self._written

    def write_in_background(self, data: bytes) -> None:
        """Let the thread append this."""
        if self._thread is None:
            self._thread = threading.Thread(target=self._run_writer_thread, name="save", daemon=True)
            self._thread.start()
        self._queued += len(data)
        self._queue.put(data)

    def commit_in_background(self) -> None:
        """`finish`, behind all that `write_soon` was given: `finished` tells how far it is."""
        self._queue.put(None)

    def is_committed(self) -> bool:
        """Whether what `finish_soon` asked for is done. What went wrong is raised here."""
        if not self._thread_done:
            return False
        if self._error is not None:
            raise self._error
        return True

    def _run_writer_thread(self) -> None:
        try:
            while not self._aborted and (data := self._queue.get()) is not None:
                self.write(data)
                self._written += len(data)
            if not self._aborted:
                self.commit()
        except BaseException as error:  # for the one who waits: nothing else says that the file is not there
            self._error = error
        with self._lock:
            self._thread_done = True
            if self._aborted:
                self._remove_temporary()

    def abort(self) -> None:
        """Give up: from here on the file does not get its name. What a thread is just doing is not waited for."""
        with self._lock:
            self._aborted = True
            if self._thread is None or self._thread_done:
                self._remove_temporary()
        self._queue.put(None)

    def _remove_temporary(self) -> None:
        self._file.close()
        self._temporary.unlink(missing_ok=True)


def remove_stale_temp_files(folder: Path) -> None:
    """Remove what processes that are no more have left half written in this folder."""
    with suppress(OSError):  # It may not be ours to look into.
        for name in os.listdir(folder):
            found = _TEMPORARY_NAME.fullmatch(name)
            if found is not None and not _is_other_process_alive(int(found.group(1))):
                (folder / name).unlink(missing_ok=True)


def _is_other_process_alive(pid: int) -> bool:
    """Whether a process other than this one has that id."""
    if pid == os.getpid():
        return False
    try:
        os.kill(pid, 0)
    except (ProcessLookupError, OverflowError):
        return False
    except OSError:
        return True
    return True
