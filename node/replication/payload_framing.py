"""Finds the end of the RDB that a primary sends for a full sync. No I/O.

The RDB follows either the line `$<length>`, or the line `$EOF:<mark>`. In the second case the primary does not know the
length in advance, and repeats the random mark after the RDB. Replicas, backups and `hashslot cli --rdb` all use this module.
"""

_EOF_PREFIX = "$EOF:"
MARK_SIZE = 40


class PayloadFraming:
    """Separates one RDB from the bytes that follow it.

    Attributes:
        length: The size of the RDB, or -1 if it ends with `mark`.
        read: The number of bytes that `feed` has returned.
        rest: The bytes that have followed the payload, once it `is_complete`.
    """

    def __init__(self, header: str) -> None:
        """Expect the RDB that the line `header` announces. Raises: ValueError if it announces none."""
        self.length, self.mark = -1, b""
        if header.startswith(_EOF_PREFIX) and len(header) == len(_EOF_PREFIX) + MARK_SIZE:
            self.mark = header.removeprefix(_EOF_PREFIX).encode()
        elif header.startswith("$") and header[1:].isdecimal():
            self.length = int(header[1:])
        else:
            raise ValueError(header)
        self.read = 0
        self.is_complete = False
        self.rest = b""
        self._held = b""
        """The last bytes received, which may be the start of the mark."""

    def feed(self, data: bytes) -> bytes:
        """Consume the next `data` from the primary, and return the bytes that are now known to belong to the RDB."""
        if self.mark:
            data, found, self.rest = (self._held + data).partition(self.mark)
            self.is_complete = bool(found)
            if not found:
                data, self._held = data[:-MARK_SIZE], data[-MARK_SIZE:]
        else:
            missing = self.length - self.read
            data, self.rest = data[:missing], data[missing:]
            self.is_complete = len(data) == missing
        self.read += len(data)
        return data
