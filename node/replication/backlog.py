"""The last bytes of the replication stream, so that a replica whose link broke gets only what it missed."""

from __future__ import annotations


class Backlog:
    """A ring of the newest `size` bytes of the stream.

    Offsets count the stream's bytes from 1, as PSYNC does: a replica that has processed `n` bytes asks for `n + 1`.
    """

    __slots__ = (
        "_ring",
        "_write_index",
        "end_offset",
        "length",
        "size",
    )  # The native engine appends, too: `backlog_add` in counted.h.

    def __init__(self, size: int, offset: int) -> None:
        """size: bytes kept, at least 1. offset: how many bytes the stream has had before the first one kept."""
        self.size = size
        """How many bytes it can keep."""
        self._ring = bytearray()
        """Grows with the stream until it has this size: most streams are short."""
        self._write_index = 0
        self.end_offset = offset
        """Offset of the newest byte."""
        self.length = 0
        """How many bytes are there to give."""

    @property
    def first_offset(self) -> int:
        """Offset of the oldest byte kept; one more than `end` when there is none."""
        return self.end_offset - self.length + 1

    def append(self, data: bytes) -> None:
        """The stream went on with these bytes."""
        ring = self._ring
        size = self.size
        self.end_offset += len(data)
        self.length = min(size, self.length + len(data))
        if len(data) >= size:
            ring[:] = data[-size:]
            self._write_index = 0
            return
        room = size - self._write_index
        if len(data) <= room:
            ring[self._write_index : self._write_index + len(data)] = data
            self._write_index = (self._write_index + len(data)) % size
        else:
            ring[self._write_index :] = data[:room]
            self._write_index = len(data) - room
            ring[: self._write_index] = data[room:]

    def has_offset(self, offset: int) -> bool:
        """Whether everything from byte `offset` on is here. The byte that comes next counts as held."""
        return self.first_offset <= offset <= self.end_offset + 1

    def read_from(self, offset: int) -> bytes:
        """All bytes from byte `offset` on. `holds(offset)` must be true."""
        count = self.end_offset + 1 - offset
        if not 0 <= count <= self.length:
            raise ValueError(f"bytes from {offset} on are not in the backlog")
        start = self._write_index - count
        if start >= 0:
            return bytes(self._ring[start : self._write_index])
        return bytes(self._ring[start:] + self._ring[: self._write_index])

    def resize(self, size: int) -> None:
        """Keep another number of bytes from now on (CONFIG SET repl-backlog-size); the newest stay."""
        if size == self.size:
            return
        kept = min(self.length, size)
        self._ring = bytearray(self.read_from(self.end_offset + 1 - kept))
        self.size = size
        self._write_index = kept % size
        self.length = kept
