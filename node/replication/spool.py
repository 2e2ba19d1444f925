"""Temporary storage for a full sync's payload. Performs I/O: a temporary file."""

from contextlib import suppress
from tempfile import SpooledTemporaryFile

_IN_MEMORY_MAX = 1 << 20


class Spool:
    """An append-only byte buffer: in memory while it is small, otherwise in an unnamed file."""

    def __init__(self, directory: str | None = None) -> None:
        """Create an empty append-only buffer that moves from memory to a temporary file when it exceeds 1 MiB.

        The file goes in `directory`. None means the system's temporary directory, which may be in RAM.
        """
        self._file = SpooledTemporaryFile(max_size=_IN_MEMORY_MAX, dir=directory)  # noqa: SIM115 - see close
        self.size = 0

    def write(self, data: bytes) -> None:
        """Append `data`. Raises OSError if the disk is full."""
        self._file.seek(self.size)
        self._file.write(data)
        self._file.flush()
        self.size += len(data)

    def read(self, position: int, count: int) -> bytes:
        """Return up to `count` bytes from `position` on, or b"" at the end."""
        self._file.seek(position)
        return self._file.read(count)

    def close(self) -> None:
        """Discard the contents. An error from flushing the last bytes is ignored."""
        with suppress(OSError):
            self._file.close()
