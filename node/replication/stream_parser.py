"""The replication stream as a replica reads it: requests, and exactly which bytes each one took.

The offset that a replica reports counts the bytes of whole commands it has applied, so the parser gives out the bytes
of each, which also go to the replica's own replicas. It trusts its peer as far as a replica trusts its primary: sizes
are bounded only by what a server may send.
"""

from __future__ import annotations

from collections.abc import Callable

from hashslot.node.engine.errors import ProtocolError
from hashslot.node.engine.registry import Args

_LINE_MAX = 64 * 1024
_ARGS_MAX = 1 << 31
_BULK_MAX = 1 << 40


class StreamParser:
    """Bytes in, `(args, those bytes)` out, one command at a time.

    Empty lines, inline commands and `*0` are requests too: `args` is then empty or what the line says; their bytes
    count like any other.
    """

    def __init__(self) -> None:
        self._data = b""
        self._position = 0
        self._new_chunks: list[bytes] = []
        self._new_bytes = 0
        self._need = 1

    @property
    def buffered_bytes(self) -> int:
        """Bytes that were fed and are not yet given out as part of a request."""
        return len(self._data) - self._position + self._new_bytes

    @property
    def missing_bytes(self) -> int:
        """So many bytes have to come at least before there is another request."""
        return max(0, self._need - self.buffered_bytes)

    def feed(self, chunk: bytes) -> None:
        """Bytes have come."""
        self._new_chunks.append(chunk)
        self._new_bytes += len(chunk)

    def next_request(self) -> tuple[Args, bytes] | None:
        """The next whole request, None when more bytes are needed. ProtocolError when the bytes are no request."""
        if self._new_chunks and (self._position >= len(self._data) or self._need > len(self._data) - self._position):
            self._merge_chunks()
        if len(self._data) - self._position < self._need:
            return None
        found = self._parse_request()
        if found is None and self._new_chunks:
            self._merge_chunks()
            found = self._parse_request()
        return found

    def consume_with(self, reader: Callable[[bytes, int], int]) -> bytes:
        """Let `reader` go on: it gets the bytes and where to begin, and tells behind which request it has stopped. Returns
        what it has read."""
        if self._new_chunks and (self._position >= len(self._data) or self._need > len(self._data) - self._position):
            self._merge_chunks()
        if len(self._data) - self._position < self._need:
            return b""
        end = reader(self._data, self._position)
        if end == self._position:
            return b""
        return self._consume([], end)[1]

    def _merge_chunks(self) -> None:
        if len(self._data) - self._position + self._new_bytes < self._need:
            return
        self._new_chunks.insert(0, self._data[self._position :] if self._position else self._data)
        self._data = b"".join(self._new_chunks)
        self._new_chunks.clear()
        self._new_bytes = self._position = 0

    def _parse_request(self) -> tuple[Args, bytes] | None:
        data = self._data
        start = self._position
        end = data.find(b"\n", start)
        if end < 0:
            return self._wait_for_more(start, len(data) + 1)
        if data[start] != 0x2A:
            return self._consume(data[start:end].split(), end + 1)
        count = _parse_length(data[start + 1 : end], _ARGS_MAX)
        args: Args = []
        at = end + 1
        for _ in range(count):
            end = data.find(b"\n", at)
            if end < 0:
                return self._wait_for_more(at, len(data) + 1)
            if data[at] != 0x24:
                raise ProtocolError(f"expected '$', got '{chr(data[at])}'")
            size = _parse_length(data[at + 1 : end], _BULK_MAX)
            at = end + 1 + size + 2
            if at > len(data):
                return self._wait_for_more(end, at)
            args.append(data[end + 1 : at - 2])
        return self._consume(args, at)

    def _wait_for_more(self, line: int, need_until: int) -> tuple[Args, bytes] | None:
        """More bytes are needed, up to this position; a line that goes on for ever is no request."""
        if len(self._data) - line > _LINE_MAX and need_until == len(self._data) + 1:
            raise ProtocolError("too big count or line in the replication stream")
        self._need = need_until - self._position
        return None

    def _consume(self, args: Args, end: int) -> tuple[Args, bytes]:
        raw = self._data[self._position : end]
        self._position = end
        self._need = 1
        return args, raw


def _parse_length(text: bytes, limit: int) -> int:
    """The decimal number of a header line, which ends in CR."""
    digits = text[:-1]
    if text[-1:] != b"\r" or not digits.isdigit() or len(digits) > 13 or int(digits) > limit:
        raise ProtocolError("invalid length in the replication stream")
    return int(digits)
