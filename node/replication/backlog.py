"""The replication backlog: the newest bytes of the stream, so that a reconnecting replica gets only what it missed."""

from hashslot.node.native.shared_fields import BacklogFields


class Backlog(BacklogFields):
    """A ring buffer with the newest `size` bytes of the stream.

    Offsets count the stream's bytes from 1, as PSYNC does: a replica that has processed `n` bytes asks for `n + 1`.
    """

    __slots__ = ()  # The native engine appends too: see `append_to_backlog`.

    def __init__(self, size: int, offset: int) -> None:
        """Create an empty backlog with a capacity of `size` bytes (at least 1) for a stream that is at `offset`."""
        self.size = size
        """The capacity in bytes."""
        self.ring = bytearray()
        """Grows with the stream up to `size`, because most streams are short."""
        self.write_index = 0
        self.end_offset = offset
        """The offset of the newest byte."""
        self.length = 0
        """The number of bytes stored."""

    @property
    def first_offset(self) -> int:
        """The offset of the oldest stored byte, or `end_offset + 1` if the backlog is empty."""
        return self.end_offset - self.length + 1

    def append(self, data: bytes) -> None:
        """Add `data` to the end, overwriting the oldest bytes if the backlog is full."""
        ring = self.ring
        size = self.size
        self.end_offset += len(data)
        self.length = min(size, self.length + len(data))
        if len(data) >= size:
            ring[:] = data[-size:]
            self.write_index = 0
            return
        until_wrap = size - self.write_index
        if len(data) <= until_wrap:
            ring[self.write_index : self.write_index + len(data)] = data
            self.write_index = (self.write_index + len(data)) % size
        else:
            ring[self.write_index :] = data[:until_wrap]
            self.write_index = len(data) - until_wrap
            ring[: self.write_index] = data[until_wrap:]

    def has_offset(self, offset: int) -> bool:
        """Return whether the backlog holds all bytes from `offset` on, so that a partial resync can start there.

        This is also true for the offset of the next byte to arrive.
        """
        return self.first_offset <= offset <= self.end_offset + 1

    def read_from(self, offset: int) -> bytes:
        """Return all bytes from `offset` on. Raises ValueError unless `has_offset(offset)`."""
        count = self.end_offset + 1 - offset
        if not 0 <= count <= self.length:
            raise ValueError(f"bytes from {offset} on are not in the backlog")
        start = self.write_index - count
        if start >= 0:
            return bytes(self.ring[start : self.write_index])
        return bytes(self.ring[start:] + self.ring[: self.write_index])

    def resize(self, size: int) -> None:
        """Change the capacity (CONFIG SET repl-backlog-size), keeping the newest bytes."""
        if size == self.size:
            return
        retained = min(self.length, size)
        self.ring = bytearray(self.read_from(self.end_offset + 1 - retained))
        self.size = size
        self.write_index = retained % size
        self.length = retained
