"""Read and write the standard streams completely, or raise OSError. Performs I/O.

Python's own streams do neither. On a non-blocking descriptor, they take a pause of the input for its end. With
PYTHONUNBUFFERED, they may write only a part of the data. A closed stream is None. Making the descriptor blocking is no
remedy, because other processes share that flag.
"""

import errno
import io
import os
import select
import sys
from functools import lru_cache
from typing import TYPE_CHECKING, TextIO

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer


class StandardInputError(OSError):
    """Standard input cannot be read."""


class _WaitingInput(io.RawIOBase):
    """Reads `source`, and waits whenever that has no data yet."""

    def __init__(self, source: io.BufferedIOBase) -> None:
        self._source = source

    def readable(self) -> bool:
        """Return True."""
        return True

    def readinto(self, buffer: WriteableBuffer) -> int:
        """Read into `buffer`, and return the size, which is 0 only at the end. Raises: StandardInputError."""
        try:
            while True:
                size: int | None = self._source.readinto1(buffer)
                if size is not None:
                    return size
                select.select([self._source], [], [])
        except OSError as error:
            raise StandardInputError(*error.args) from None


def get_standard_input() -> io.BufferedReader:
    """Return the reader of standard input. Raises: StandardInputError if it is closed, as does a read that fails."""
    if not sys.stdin:
        raise StandardInputError(errno.EBADF, "Standard input is closed")
    return _wrap_input(sys.stdin.buffer)


@lru_cache(maxsize=1)
def _wrap_input(source: io.BufferedIOBase) -> io.BufferedReader:
    """Return the one buffered reader for `source`. A second reader would miss the data that the first has buffered."""
    return io.BufferedReader(_WaitingInput(source))


def write_fully(stream: TextIO | None, data: bytes | bytearray) -> None:
    """Write all of `data` to the standard `stream`, without buffering. Raises: OSError if it is closed or fails."""
    if stream is None:
        raise OSError(errno.EBADF, "The stream is closed")
    stream.flush()
    file, unwritten = getattr(stream.buffer, "raw", stream.buffer), memoryview(data)
    while unwritten:
        size: int | None = file.write(unwritten)
        if size is None:
            select.select([], [file], [])
        else:
            unwritten = unwritten[size:]


def reserve_standard_descriptors() -> None:
    """Open the null device in place of each closed standard stream, so that no socket or lock gets its number."""
    while (descriptor := os.open(os.devnull, os.O_RDWR)) in (0, 1, 2):
        os.set_inheritable(descriptor, True)
    os.close(descriptor)
    sys.stdout = sys.stdout or os.fdopen(1, "w", errors="replace", closefd=False)
    sys.stderr = sys.stderr or os.fdopen(2, "w", errors="replace", closefd=False)


def is_terminal(stream: TextIO | None) -> bool:
    """Return whether the standard `stream` is open and a terminal."""
    return stream is not None and stream.isatty()
