"""Fill the space after the end of an AOF file with zeros before the writes arrive. Performs I/O: files.

An fsync after an append must also commit the file system's journal, because the file has grown. One after a write over
fsynced zeros need not, and such a write can bypass the page cache. PostgreSQL fills its log in the same way.

The zeros are appended with O_APPEND, so they cannot overwrite a batch even if the writes overtake them.
"""

import mmap
import os
import shutil
import sys
from contextlib import suppress
from pathlib import Path
from threading import Lock

from hashslot.node.base.files import open_descriptor, sync_file
from hashslot.node.text.numbers import LLONG_MAX

BLOCK_BYTES = 4096
"""The alignment of direct writes."""
_FIRST_CHECK_BYTES = 4096
"""A file gets prepared space after this much has been written to it."""
_STEP_MIN, _STEP_MAX = 1 << 18, 1 << 21
_PIECE_BYTES = 1 << 16
_BULK_BATCH_BYTES = 1 << 16
"""If batches are longer on average, writing everything twice costs more than the journal does."""
_FREE_BYTES_MIN = 1 << 26
_FILE_SYSTEMS = ("ext4", "xfs")
"""These overwrite in place, and append atomically. One that copies on write, such as Btrfs, ZFS or APFS, gains nothing."""
_GET_FLAGS, _BUFFERED_FLAGS = 0x80086601, 0x4800
"""FS_IOC_GETFLAGS, and the flags of an encrypted or journaled file. A direct write to that would block until it is done."""


class PreparedSpace:
    """The zeros at the end of the file at `path`, which had `size` bytes when it was opened.

    Attributes:
        end: The end of the last whole block of them that has been fsynced.
        direct_descriptor: The file with O_DIRECT and O_DSYNC, or -1.
    """

    def __init__(self, path: Path, size: int) -> None:
        self._path = path
        self.end = 0
        self.direct_descriptor = -1
        self.first_check_size = size + _FIRST_CHECK_BYTES
        self.has_been_extended = self._is_stopped = False
        self._checked_size, self._checked_batch_count = size, 0
        self._step = _STEP_MIN
        self._lock = Lock()
        """Held while zeros are appended or the descriptor is opened, and thus while `stop` must wait."""

    def choose_step(self, size: int, batch_count: int) -> int:
        """Return how many zeros to add to the file, which now has `size` bytes after `batch_count` writes. It may be 0."""
        is_bulk = size - self._checked_size > _BULK_BATCH_BYTES * (batch_count - self._checked_batch_count)
        self._checked_size, self._checked_batch_count = size, batch_count
        self._step = min(max(size, _STEP_MIN), _STEP_MAX)
        return 0 if is_bulk or self._is_stopped else self._step

    def get_next_check_size(self) -> int:
        """Return the size of the file at which to call `choose_step` again."""
        if self._is_stopped:
            return LLONG_MAX
        return max(self.end - self._step // 2, self._checked_size + self._step // 4)

    def extend(self, step: int) -> None:
        """Append `step` zeros and fsync them, unless the disk is nearly full or gains nothing. Runs in a thread.

        Errors are left to the writer: Linux reports a failed fsync to each descriptor of a file.
        """
        with suppress(OSError):
            if not self.has_been_extended and not gains_from_prepared_space(self._path):
                self.stop()
            elif shutil.disk_usage(self._path).free >= _FREE_BYTES_MIN:
                descriptor = open_descriptor(self._path, os.O_WRONLY | os.O_APPEND)
                try:
                    self._append_zeros(descriptor, step)
                finally:
                    os.close(descriptor)

    def _append_zeros(self, descriptor: int, step: int) -> None:
        """Do the work of `extend`. Raises: OSError."""
        for start in range(0, step, _PIECE_BYTES):
            with self._lock:
                if self._is_stopped:
                    return
                if not self.has_been_extended:
                    self.has_been_extended, self.direct_descriptor = True, open_for_direct_writes(self._path)
                os.write(descriptor, bytes(min(_PIECE_BYTES, step - start)))
        size = os.fstat(descriptor).st_size
        sync_file(descriptor, data_only=True)
        with self._lock:
            self.end = 0 if self._is_stopped else size - size % BLOCK_BYTES

    def stop(self) -> None:
        """Add no more zeros from now on."""
        with self._lock:
            self._is_stopped, self.end = True, 0

    def close(self) -> None:
        """Close `direct_descriptor`, after `stop`."""
        descriptor, self.direct_descriptor = self.direct_descriptor, -1
        if descriptor >= 0:
            with suppress(OSError):
                os.close(descriptor)


def gains_from_prepared_space(path: Path) -> bool:
    """Return whether the file at `path` is on a Linux file system that is known to gain from it. Raises: OSError."""
    if sys.platform != "linux":
        return False
    device = path.stat().st_dev
    with suppress(OSError):
        for line in Path("/proc/self/mountinfo").read_text(encoding="latin-1").splitlines():
            mount, _, file_system = line.partition(" - ")
            if mount.split()[2] == f"{os.major(device)}:{os.minor(device)}":
                return file_system.split()[0] in _FILE_SYSTEMS and "data=journal" not in file_system
    return False


def open_for_direct_writes(path: Path) -> int:
    """Return a descriptor of the file at `path` whose writes are durable and bypass the page cache, or -1."""
    import fcntl

    if mmap.PAGESIZE > BLOCK_BYTES:  # A direct write could share a cached page with zeros that are being appended.
        return -1
    descriptor = -1
    with suppress(OSError):
        descriptor = open_descriptor(path, os.O_RDWR | os.O_DIRECT | os.O_DSYNC)
        with mmap.mmap(-1, BLOCK_BYTES) as block:
            os.preadv(descriptor, [block], 0)  # Fails if the disk needs a larger alignment.
        if not int.from_bytes(fcntl.ioctl(descriptor, _GET_FLAGS, bytes(8))[:4], sys.byteorder) & _BUFFERED_FLAGS:
            return descriptor
    if descriptor >= 0:
        os.close(descriptor)
    return -1
