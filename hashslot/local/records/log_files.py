"""Reads the ends of several log files as one log, and follows them. Performs I/O: files."""

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from heapq import merge
from typing import BinaryIO

_BLOCK_BYTES = 65_536
_TIME = re.compile(r"\d{2} \w{3} \d{4} \d\d:\d\d:\d\d\.\d{3}")


class LogReader:
    """Reads a log file that may grow, be rotated or disappear."""

    def __init__(self, name: str, path: str, tail: int) -> None:
        """Create a reader that follows the log file at `path`, starting with its last `tail` lines.

        The lines are labelled with `name`.
        """
        self.name, self._path, self._tail = name, path, tail
        self._inode: int | None = None
        self._offset = 0
        self._time = datetime.min

    def read_lines(self) -> Iterator[tuple[datetime, str, str]]:
        """Yield each new, complete line as (time, name, text). A line without a time has that of the line before it."""
        if not os.path.isfile(self._path):  # Opening a pipe would block.
            return
        with suppress(FileNotFoundError), open(self._path, "rb") as file:
            status = os.fstat(file.fileno())
            if self._inode is None:
                self._offset = _find_tail(file, self._tail)
            elif self._inode != status.st_ino or status.st_size < self._offset:
                self._offset = 0
            self._inode = status.st_ino
            file.seek(self._offset)
            while (line := file.readline()).endswith(b"\n"):
                self._offset += len(line)
                text = line.decode(errors="replace").rstrip()
                if match := _TIME.search(text):
                    with suppress(ValueError):
                        self._time = datetime.strptime(match[0], "%d %b %Y %H:%M:%S.%f")
                yield self._time, self.name, text


def _find_tail(file: BinaryIO, count: int) -> int:
    """Return the offset of the last `count` complete lines of `file`, reading it from its end."""
    for end in range(file.seek(0, os.SEEK_END), 0, -_BLOCK_BYTES):
        start = file.seek(max(0, end - _BLOCK_BYTES))
        block = file.read(end - start)
        if block.count(b"\n") > count:
            return start + len(block.rsplit(b"\n", count + 1)[0]) + 1
        count -= block.count(b"\n")
    return 0


def merge_new_lines(readers: Sequence[LogReader]) -> Iterator[str]:
    """Yield the new lines of `readers` in order of time. If there are several, each line starts with its reader's name."""
    width = max(len(reader.name) for reader in readers)
    for _, name, text in merge(*(reader.read_lines() for reader in readers)):
        yield f"{name:{width}} | {text}" if len(readers) > 1 else text
