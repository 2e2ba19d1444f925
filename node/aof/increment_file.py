"""An incremental AOF file that is open for writing. Performs I/O: files.

Each write is a batch with a checksum (`batches.py`). A byte of the file only ever changes from zero to its final value, so
whichever sectors a power loss keeps, no mixture of two writes can pass for a batch.
"""

import errno
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from hashslot.node.aof.batches import OPENING_BYTES, format_batch_header, format_opening, parse_opening
from hashslot.node.aof.brief_fsync import BriefFsync
from hashslot.node.aof.prepared_space import BLOCK_BYTES, PreparedSpace
from hashslot.node.base.files import open_descriptor, sync_file
from hashslot.node.base.logs import log
from hashslot.node.native.shared_fields import IncrementFileFields
from hashslot.node.text.numbers import LLONG_MAX

_JOINED_BYTES_MAX = 1 << 16
"""A longer payload is not copied to save a system call."""


def get_failure_marker(path: Path) -> Path:
    """Return the path of the empty file whose existence shows that an fsync or close of the AOF file `path` failed.

    The kernel reports that only once, so the next process would trust the file. The marker need not be durable: after a
    reboot, nothing relies on data that was not fsynced.
    """
    return path.with_name(f"{path.name}.fsync-failed")


def mark_failure(path: Path) -> None:
    """Create a marker file that warns the next process of a failed fsync or close of the AOF file `path`. Ignore errors."""
    with suppress(OSError):
        get_failure_marker(path).touch()


@contextmanager
def mark_on_failure(path: Path) -> Iterator[None]:
    """Call `mark_failure` if the block raises OSError, which is then raised again."""
    try:
        yield
    except OSError:
        mark_failure(path)
        raise


class IncrementFile(IncrementFileFields):
    """An incremental AOF file. A failed write is rolled back so that only whole batches remain."""

    def __init__(self, path: Path) -> None:
        """Create the file at `path`, or open it if it ends with an intact batch. Raises OSError if that fails."""
        self.path = path
        self.active_jobs = 0
        """The number of thread jobs that are using the file."""
        self._closing = False
        self.recorded_length = self.batch_count = 0
        self.synced_size = 0
        """How much of the file this process has fsynced."""
        self.prepared_size = 0
        """Where the fsynced zeros end. Only speed depends on that."""
        self._failed_batch: tuple[int, int] | None = None
        """The payload's length and the field `unsynced` of a batch that must be written again as it was."""
        self._last_block: tuple[int, bytes] = 0, b""
        """A value of `size`, and the bytes before it in its block."""
        self.descriptor = open_descriptor(path, os.O_RDWR | os.O_CREAT)
        try:
            self.size = os.fstat(self.descriptor).st_size
            self.salt = self._read_salt() if self.size else self._write_opening()
        except OSError:
            with suppress(OSError):
                os.close(self.descriptor)
            raise
        self._space = PreparedSpace(path, self.size)
        self.prepare_at = self._space.first_check_size
        """The size from which `prepare_space` has something to decide."""

    def _read_salt(self) -> int:
        """Return the salt from the file's first line. Raises: OSError."""
        salt = parse_opening(os.read(self.descriptor, OPENING_BYTES))
        if salt is None:
            raise OSError(errno.EINVAL, "its first line is damaged", str(self.path))
        return salt

    def _write_opening(self) -> int:
        """Write and fsync the first line, which is thus never torn, and return its salt. Raises: OSError."""
        salt = int.from_bytes(os.urandom(8))
        self._write_at(0, format_opening(salt))
        sync_file(self.descriptor, data_only=True)
        self.size = self.synced_size = OPENING_BYTES
        return salt

    @property
    def is_empty(self) -> bool:
        """Whether the file has no batch."""
        return self.size == OPENING_BYTES

    # Writing ----------------------------------------------------------------------------------------------------------

    def write(self, data: bytes) -> tuple[int, OSError | None]:
        """Append the requests in `data`, and return the number of their bytes that were written and the error, if any.

        After an error, the next call must begin with the rest of `data`.
        """
        written = 0
        while written < len(data):
            length, unsynced = self._failed_batch or (len(data) - written, self.size - self.synced_size)
            try:
                self._write_batch(data[written : written + length], unsynced)
            except OSError as error:
                self._failed_batch, self.prepared_size = (length, unsynced), 0
                self._space.stop()  # The truncation removes it, and a direct write must never extend the file.
                with suppress(OSError):
                    os.ftruncate(self.descriptor, self.size)
                return written, error
            self._failed_batch = None
            written += length
        return written, None

    def start_durable_write(self, payload: bytes, fsync: BriefFsync) -> bool:
        """Begin to append `payload` and make it durable in one step, which `fsync` waits for. All else must be fsynced.

        Returns False, and does nothing, unless the prepared space and the system allow that. Raises: OSError.
        """
        descriptor = self._space.direct_descriptor
        if descriptor < 0:
            return False
        batch = format_batch_header(payload, self.salt, self.size, self.size - self.synced_size) + payload
        if self.size + len(batch) > self.prepared_size:
            return False
        blocks = self._fill_blocks(batch)
        if not fsync.start_write(descriptor, blocks, self.size - self.size % BLOCK_BYTES):
            return False
        self._count_blocks(blocks, len(batch))
        return True

    def _write_batch(self, payload: bytes, unsynced: int) -> None:
        """Append one batch through the page cache. Raises: OSError."""
        header = format_batch_header(payload, self.salt, self.size, unsynced)
        if len(payload) > _JOINED_BYTES_MAX and self.size >= self.prepared_size:
            self._write_at(self.size, header)
            self._write_at(self.size + len(header), payload)
        elif self.size >= self.prepared_size:
            self._write_at(self.size, header + payload)
        else:  # The kernel would first read a block that is written in part, and a stalled disk would block that.
            blocks = self._fill_blocks(header + payload)
            self._write_at(self.size - self.size % BLOCK_BYTES, blocks)
            self._count_blocks(blocks, len(header) + len(payload))
            return
        self.size += len(header) + len(payload)
        self.batch_count += 1

    def _fill_blocks(self, batch: bytes) -> bytes:
        """Return the whole blocks that appending `batch` changes, as they are afterwards. Raises: OSError."""
        known_size, start = self._last_block
        if known_size != self.size:
            start = os.pread(self.descriptor, self.size % BLOCK_BYTES, self.size - self.size % BLOCK_BYTES)
            if len(start) < self.size % BLOCK_BYTES:
                raise OSError(errno.EIO, "another program has truncated the file")
        return b"".join((start, batch, bytes(-(self.size + len(batch)) % BLOCK_BYTES)))

    def _count_blocks(self, blocks: bytes, batch_bytes: int) -> None:
        """Record that the result `blocks` of `_fill_blocks` has been written, for a batch of `batch_bytes`."""
        end = self.size % BLOCK_BYTES + batch_bytes
        self.size += batch_bytes
        self.batch_count += 1
        self._last_block = self.size, blocks[end - end % BLOCK_BYTES : end]

    def _write_at(self, offset: int, data: bytes) -> None:
        """Write all of `data` at `offset`. Raises: OSError."""
        os.lseek(self.descriptor, offset, os.SEEK_SET)
        written = os.write(self.descriptor, data)
        while written < len(data):
            written += os.write(self.descriptor, memoryview(data)[written:])

    def sync(self) -> None:
        """Fsync the file's data. Raises OSError if that fails."""
        with mark_on_failure(self.path):
            sync_file(self.descriptor, data_only=True)

    # Prepared space ---------------------------------------------------------------------------------------------------

    def prepare_space(self, run_in_thread: Callable[[Callable[[], None], Callable[[], None]], None]) -> None:
        """Extend the prepared space in a thread if that pays, now that the file's size has reached `prepare_at`."""
        space = self._space
        step = space.choose_step(self.size, self.batch_count)
        self.prepare_at = LLONG_MAX if step else space.get_next_check_size()

        def on_extended() -> None:
            """Use the new space."""
            self.prepared_size, self.prepare_at = space.end, space.get_next_check_size()

        if step:
            run_in_thread(lambda: space.extend(step), on_extended)

    def trim(self) -> None:
        """Remove the prepared space for good, which leaves an AOF that Redis can load. Raises: OSError."""
        self._space.stop()
        self.prepared_size = 0
        if self._space.has_been_extended and os.fstat(self.descriptor).st_size > self.size:
            os.ftruncate(self.descriptor, self.size)

    # Closing ----------------------------------------------------------------------------------------------------------

    def close(self) -> None:
        """Close the file, or have `on_job_done` close it if a thread is still using it.

        A failure, which NFS and quotas use to report lost writes, is logged and marked but not raised. This process
        closes a file only after it has fsynced it or stopped relying on it, so only the next process needs to know.
        """
        self._closing = True
        if self.active_jobs or self.descriptor < 0:
            return
        with suppress(OSError):  # Readers skip the prepared space.
            self.trim()
        self._space.close()
        # A failed close releases the descriptor too, so it must not be repeated.
        descriptor, self.descriptor = self.descriptor, -1
        try:
            with mark_on_failure(self.path):
                os.close(descriptor)
        except OSError as error:
            log.warning("Error closing the append-only file %s: %s", self.path, error.strerror)

    def on_job_done(self) -> None:
        """Record that a background write or fsync on this file has ended. Close the file if `close` was waiting for that."""
        self.active_jobs -= 1
        if self._closing:
            self.close()
