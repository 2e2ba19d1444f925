"""Parse the replication stream into requests, together with the exact bytes of each.

A replica's offset counts the bytes of the complete commands that it has applied, and it forwards those same bytes to
its own replicas. The input is trusted as a replica trusts its primary: sizes are limited only by what a server may
send.
"""

from collections.abc import Callable, Iterator

from hashslot.node.native.choice import prefer_native
from hashslot.node.protocol.errors import ProtocolError
from hashslot.node.protocol.registry import Args

_LINE_MAX = 64 * 1024
_ARGS_MAX = 1 << 31
_BULK_MAX = 1 << 40
_split_natively: Callable[[bytes, int], tuple[Args | None, int]] | None = prefer_native("split_request", None)


class StreamParser:
    """An incremental parser that returns `(args, raw bytes)` for one request at a time.

    Empty lines, inline commands and `*0` are requests too, and their bytes count like any others. `args` is then empty
    or the line's tokens.
    """

    def __init__(self) -> None:
        """Create an empty parser that splits the replication stream into commands, keeping the exact bytes of each."""
        self._data = b""
        self._position = 0
        self._new_chunks: list[bytes] = []
        self._new_bytes = 0
        self._need = 1

    @property
    def buffered_bytes(self) -> int:
        """The number of bytes that were fed but not yet returned as part of a request."""
        return len(self._data) - self._position + self._new_bytes

    @property
    def missing_bytes(self) -> int:
        """The minimum number of bytes that must still arrive before another request is complete."""
        return max(0, self._need - self.buffered_bytes)

    def feed(self, chunk: bytes) -> None:
        """Add `chunk` to the input."""
        self._new_chunks.append(chunk)
        self._new_bytes += len(chunk)

    def next_request(self) -> tuple[Args, bytes] | None:
        """Consume the next complete request and return (arguments, raw bytes), or None if more bytes are needed.

        Raises: ProtocolError if the input is not a valid request.
        """
        if self._new_chunks and (self._position >= len(self._data) or self._need > len(self._data) - self._position):
            self._merge_chunks()
        if len(self._data) - self._position < self._need:
            return None
        request = self._parse_request()
        if request is None and self._new_chunks:
            self._merge_chunks()
            request = self._parse_request()
        return request

    def iter_requests(self) -> Iterator[tuple[Args, bytes]]:
        """Yield the results of `next_request` until more bytes are needed, in less time. Do not feed any meanwhile."""
        while (request := self.next_request()) is not None:
            yield request
            data, start = self._data, self._position
            while _split_natively is not None and start < len(data):
                args, end = _split_natively(data, start)
                if args is None:
                    break
                self._position = end
                yield args, data[start:end]
                start = end

    def consume_with(self, reader: Callable[[bytes, int], int]) -> bytes:
        """Let `reader` consume complete requests straight from the buffer, and return the bytes that it consumed.

        `reader` gets the buffer and a start index, and returns the index after the last request that it handled.
        """
        if self._new_chunks and (self._position >= len(self._data) or self._need > len(self._data) - self._position):
            self._merge_chunks()
        if len(self._data) - self._position < self._need:
            return b""
        end = reader(self._data, self._position)
        if end == self._position:
            return b""
        return self._consume([], end)[1]

    def _merge_chunks(self) -> None:
        """Append the chunks received by `feed` to the parse buffer, once they hold the bytes that the parser is waiting
        for.
        """
        if len(self._data) - self._position + self._new_bytes < self._need:
            return
        self._new_chunks.insert(0, self._data[self._position :] if self._position else self._data)
        self._data = b"".join(self._new_chunks)
        self._new_chunks.clear()
        self._new_bytes = self._position = 0

    def _parse_request(self) -> tuple[Args, bytes] | None:
        """Parse and consume one request from the buffer. Return (arguments, raw bytes), or None if it is incomplete.

        Raises: ProtocolError if it is malformed.
        """
        data = self._data
        start = self._position
        if _split_natively is not None:
            split, end = _split_natively(data, start)
            if end:
                return self._wait_for_more(end) if split is None else self._consume(split, end)
        end = data.find(b"\n", start)
        if end < 0:
            return self._wait_for_line_end(start)
        if data[start] != 0x2A:
            return self._consume(data[start:end].split(), end + 1)
        count = _parse_length(data[start + 1 : end], _ARGS_MAX)
        args: Args = []
        position = end + 1
        for _ in range(count):
            end = data.find(b"\n", position)
            if end < 0:
                return self._wait_for_line_end(position)
            if data[position] != 0x24:
                raise ProtocolError(f"expected '$', got '{chr(data[position])}'")
            size = _parse_length(data[position + 1 : end], _BULK_MAX)
            position = end + 1 + size + 2
            if position > len(data):
                return self._wait_for_more(position)
            args.append(data[end + 1 : position - 2])
        return self._consume(args, position)

    def _wait_for_line_end(self, line_start: int) -> tuple[Args, bytes] | None:
        """Note that the line at index `line_start` is incomplete, and return None.

        Raises: ProtocolError if it is too long.
        """
        if len(self._data) - line_start > _LINE_MAX:
            raise ProtocolError("a line in the replication stream is too long")
        return self._wait_for_more(len(self._data) + 1)

    def _wait_for_more(self, need_until: int) -> tuple[Args, bytes] | None:
        """Note that the request being parsed is incomplete until the buffer reaches index `need_until`, and return None."""
        self._need = need_until - self._position
        return None

    def _consume(self, args: Args, end: int) -> tuple[Args, bytes]:
        """Consume the buffer up to index `end`, and return (`args`, the consumed bytes)."""
        raw = self._data[self._position : end]
        self._position = end
        self._need = 1
        return args, raw


def _parse_length(text: bytes, limit: int) -> int:
    """Parse the number in a `*` or `$` header; `text` ends in CR. Raises ProtocolError if it is invalid or above `limit`."""
    digits = text[:-1]
    if text[-1:] != b"\r" or not digits.isdigit() or len(digits) > 13 or int(digits) > limit:
        raise ProtocolError("invalid length in the replication stream")
    return int(digits)
