"""Parse a client's bytes into requests. Hot path.

hiredis is a C parser for replies, and a request of the form `*N $len ...` is also a valid reply. A chunk that begins at
the start of a request therefore goes to hiredis whole. But hiredis knows neither our limits nor inline requests,
accepts input that is not a request, and never recovers from an error. Anything irregular or incomplete goes to
`_RequestScanner`, which follows Redis's rules (`processMultibulkBuffer` and `processInlineBuffer` in `networking.c`)
and buffers partial requests:

- If hiredis raises, or an element is not a bulk string, the scanner parses the chunk from its start.
- If the chunk ends inside a request, the scanner takes that last part, and sees the next chunk first.
"""

import re
from collections.abc import Callable
from typing import Any

import hiredis

from hashslot.node.native.boundary import shared_constant
from hashslot.node.protocol.errors import ProtocolError, UnexpectedTlsError
from hashslot.node.protocol.registry import Args
from hashslot.node.text.numbers import parse_int
from hashslot.node.text.quoting import split_arguments

ARGUMENTS_MAX = 1024 * 1024
INLINE_MAX = shared_constant("INLINE_REQUEST_MAX", 64 * 1024)
UNAUTHENTICATED_ARGUMENTS_MAX = 10
UNAUTHENTICATED_BULK_MAX = 16 * 1024
BULK_MAX = 512 * 1024 * 1024

_TLS_HANDSHAKE_PREFIX = b"\x16\x03"
"""The first bytes of a TLS handshake. Such a client would wait forever for an answer from a plain-text port."""
_STAR = ord("*")
_DOLLAR = ord("$")
_PLUS, _EQUALS, _BRACKET, _TILDE, _GREATER, _BAR = b"+=(~>|"

_join = b"".join

# hiredis preallocates as many elements as a header announces, so a few bytes could cost gigabytes and seconds. No chunk
# holds 100,000 arguments, so a request that announces more is incomplete anyway.
_find_huge_array = re.compile(rb"\*\d{6}").search
_find_huge_set = re.compile(rb"~\d{6}").search
_find_huge_push = re.compile(rb">\d{6}").search
_find_huge_attributes = re.compile(rb"\|\d{6}").search

# A lone "=", "~" or "+" is a common argument of stream commands. hiredis rejects "=" and "~" without a length, so they
# can be mistaken for a type marker only when more characters follow.
_find_verbatim = re.compile(rb"\r\n=[^\r]").search
_find_set = re.compile(rb"\r\n~[^\r]").search
_PLUS_ALONE = b"$1\r\n+\r\n"


def _new_reader() -> tuple[Callable[[bytes], None], Callable[[], Any]]:
    """Create a hiredis reader, and return its `feed` and `gets` methods."""
    reader = hiredis.Reader()
    return reader.feed, reader.gets


_feed, _gets = _new_reader()
"""All connections share one reader, which never retains data from one chunk to the next."""

_END_MARKER = b"+\r\n"
"""Fed after each chunk. It is parsed as an empty simple string only if the chunk ended on a request boundary."""


_SHORT = 256
_COUNTS = [b"", *(b"*%d" % count for count in range(1, _SHORT))]
_LENGTHS = [b"$%d" % length for length in range(_SHORT)]


def _parse_short_request(data: bytes) -> Args | None:
    """Return the request's arguments if `data` is exactly one RESP array of bulk strings, otherwise None.

    `data` must be at most 256 bytes long. For clients that do not pipeline, splitting at CRLF is faster than hiredis.
    The result is also None if an argument contains CRLF, because the parts then do not match their length headers.
    """
    parts = data.split(b"\r\n")
    last = parts.pop()
    args = parts[2::2]
    if not last and parts[0] == _COUNTS[len(args)] and parts[1::2] == [_LENGTHS[len(arg)] for arg in args]:
        return args
    return None


def _parse_with_hiredis(data: bytes) -> list[Args] | None:
    """Parse `data` with hiredis and return its requests, or None if any part is incomplete or not a plain request.

    Known leniency: as in Redis, any two bytes may follow a value in place of CRLF. After such a value, a simple string
    ("+x") can be mistaken for an argument. So can an empty simple string after a value that ends with "$1".
    """
    global _feed, _gets
    # This runs for every read from a socket, so the checks stay inline.
    if (
        _find_huge_array(data)
        # hiredis would return simple strings, verbatim strings and big numbers as bytes, like arguments, and a set as a
        # list, like a request. (Searching for an int is much faster than searching for a one-byte string.)
        or (_PLUS in data and data.count(b"\r\n+") != data.count(_PLUS_ALONE))
        or (_EQUALS in data and _find_verbatim(data))
        or (_BRACKET in data and b"\r\n(" in data)
        or (_TILDE in data and (_find_set(data) or _find_huge_set(data)))
        or (_GREATER in data and _find_huge_push(data))
        or (_BAR in data and _find_huge_attributes(data))
    ):
        return None
    feed, gets = _feed, _gets
    feed(data)
    feed(_END_MARKER)
    requests: list[Args] = []
    append = requests.append
    try:
        while (request := gets()).__class__ is list:
            if not request:
                break
            _join(request)  # Raises TypeError if an argument is not a bulk string.
            append(request)
        if request == b"" and gets() is False:
            # An empty bulk string looks like the marker, and a partial request after it would consume a second one.
            feed(_END_MARKER)
            if gets() == b"":
                return requests
    except hiredis.ProtocolError, TypeError:
        pass
    _feed, _gets = _new_reader()
    return None


class RequestParser:
    """Incremental request parser for one client.

    Attributes:
        bulk_max: `proto-max-bulk-len`, in bytes.
        limited: The client has not authenticated. Only small requests are accepted, and only one per call, because the
            first may be AUTH.
        has_more: `feed(b"")` may return more requests.
        error: Set when the input is invalid. Nothing after that point is parsed.
    """

    __slots__ = ("_scanner", "bulk_max", "error", "has_more", "limited")

    def __init__(self, bulk_max: int = BULK_MAX, limited: bool = False) -> None:
        """Create an incremental parser for one client's requests. `bulk_max` is the size limit of an argument, in bytes.

        `limited` is for an unauthenticated client: only small requests are accepted, and only one per call of `feed`.
        """
        self.bulk_max = bulk_max
        self.limited = limited
        self.has_more = False
        self.error: ProtocolError | None = None
        self._scanner: _RequestScanner | None = None

    @property
    def pending_bytes(self) -> int:
        """The number of buffered bytes of an incomplete request."""
        return 0 if self._scanner is None else self._scanner.pending_bytes

    @property
    def is_inside_inline_request(self) -> bool:
        """Whether the buffered bytes start with an inline request."""
        return self._scanner is not None and self._scanner.is_at_inline_request

    def feed(self, data: bytes) -> list[Args]:
        """Parse `data`, the next bytes from the client, and return the requests that are now complete.

        Empty requests are skipped, and a partial request is buffered. On invalid input, returns the requests before it
        and sets `error`.
        """
        if self._scanner is not None or self.limited or data[0] != _STAR:
            return self._feed_scanner(data)
        if len(data) <= _SHORT and (request := _parse_short_request(data)) is not None:
            return [request]
        requests = _parse_with_hiredis(data)
        return self._parse_partial_chunk(data) if requests is None else requests

    def _parse_partial_chunk(self, data: bytes) -> list[Args]:
        """Return the complete requests in `data`, which hiredis could not parse whole, and buffer any partial request.

        Usually `data` just ends inside a request. That request starts at the last "*" after a CRLF, provided that
        everything before it parses. Otherwise the slower `_RequestScanner` parses all of `data`.
        """
        start = data.rfind(b"\r\n*") + 2
        requests = _parse_with_hiredis(data[:start]) if start > 1 else None
        if requests is None:
            return self._scan_all(_RequestScanner(data))
        return requests + self._scan_all(_RequestScanner(data[start:]))

    def _feed_scanner(self, data: bytes) -> list[Args]:
        """Parse `data` with the pure-Python `_RequestScanner`, and return the complete requests.

        `data` continues any buffered partial request. Once that request is complete, the rest of `data` goes back to
        `feed`, which is faster.
        """
        self.has_more = False
        if self.error is not None:
            return []
        scanner, self._scanner = self._scanner, None
        if scanner is None:
            return self._scan_all(_RequestScanner(data)) if data else []
        scanner.feed(data)
        if self.limited:
            return self._scan_all(scanner)
        first = self._scan_one(scanner)
        if first is None:
            self._retain_scanner(scanner)
            return []
        requests = [first] if first else []
        rest = scanner.get_remainder()
        return requests + self.feed(rest) if rest else requests

    def _scan_all(self, scanner: _RequestScanner) -> list[Args]:
        """Return all complete requests buffered in `scanner`, and keep its remaining bytes for the next `feed`.

        For an unauthenticated client (`limited`), return at most one.
        """
        requests: list[Args] = []
        self.has_more = False
        while (request := self._scan_one(scanner)) is not None:
            if request:
                requests.append(request)
                if self.limited:
                    self.has_more = bool(scanner.pending_bytes)
                    break
        self._retain_scanner(scanner)
        return requests

    def _scan_one(self, scanner: _RequestScanner) -> Args | None:
        """Return the scanner's next request, or None if it is incomplete or invalid.

        A protocol error is stored in `error`.
        """
        if self.error is not None:
            return None
        try:
            return scanner.read_request(self.limited, self.bulk_max)
        except ProtocolError as error:
            self.error = error
            return None

    def _retain_scanner(self, scanner: _RequestScanner) -> None:
        """Keep `scanner` for the next `feed` if it holds part of a request, and otherwise drop it.

        After a protocol error an empty scanner is kept, so that `feed` parses nothing more.
        """
        if self.error is not None:
            self._scanner = _RequestScanner(b"")  # Any scanner makes `feed` call `_feed_scanner`, which stops at the error.
        else:
            self._scanner = scanner if scanner.pending_bytes else None


class InlineRequest(Args):
    """A request in the inline format: one line of space-separated arguments."""

    __slots__ = ()


class _RequestScanner:
    """A port of Redis's request parser. It accepts input in chunks of any size and yields one request at a time."""

    __slots__ = ("_args", "_args_bytes", "_buffer", "_bulk_length", "_missing_args", "_position")

    def __init__(self, data: bytes) -> None:
        """Create a pure-Python parser of requests, which follows Redis's rules, with `data` as its first input."""
        self._buffer = bytearray(data)
        self._position = 0
        self._args: Args = []
        self._args_bytes = 0
        self._missing_args = 0
        """The number of arguments of the current request that have not been read yet."""
        self._bulk_length = -1
        """The length of the current argument, or -1 until its header has been read."""

    @property
    def pending_bytes(self) -> int:
        """The approximate bytes buffered: unparsed input plus the arguments read so far of a partial request.

        It is 0 only between requests.
        """
        return len(self._buffer) - self._position + self._args_bytes + self._missing_args

    @property
    def is_at_inline_request(self) -> bool:
        """Whether the unparsed input starts with an inline request."""
        return not self._missing_args and self._position < len(self._buffer) and self._buffer[self._position] != _STAR

    def feed(self, data: bytes) -> None:
        """Append `data` to the input buffer."""
        if self._position > INLINE_MAX:
            del self._buffer[: self._position]
            self._position = 0
        self._buffer += data

    def get_remainder(self) -> bytes:
        """Return the input after the last request that was read."""
        return bytes(self._buffer[self._position :])

    def read_request(self, limited: bool, bulk_max: int) -> Args | None:
        """Return the next request, [] for an empty request, or None if more input is needed.

        `bulk_max` is the size limit of one argument, in bytes. `limited` applies the stricter limits for
        unauthenticated clients.

        Raises: ProtocolError, with Redis's text, if the input is invalid.
        """
        if not self._missing_args:
            if self._position == len(self._buffer):
                self._buffer.clear()
                self._position = 0
                return None
            if self._buffer[self._position] != _STAR:
                return self._read_inline_request()
            count = self._read_argument_count(limited)
            if count is None or count <= 0:
                return None if count is None else []
            self._missing_args = count
        while self._missing_args:
            if not self._read_argument(limited, bulk_max):
                return None
        args, self._args, self._args_bytes = self._args, [], 0
        return args

    def _read_line(self, too_long: str) -> bytes | None:
        """Consume a header line and return it without its type byte, or return None if it is incomplete.

        Raises: ProtocolError with the message `too_long` if the line exceeds `INLINE_MAX`.
        """
        end = self._buffer.find(b"\r", self._position)
        if end < 0 or end + 1 >= len(self._buffer):
            if len(self._buffer) - self._position > INLINE_MAX:
                raise ProtocolError(too_long)
            return None
        line = bytes(self._buffer[self._position + 1 : end])
        self._position = end + 2
        return line

    def _read_argument_count(self, limited: bool) -> int | None:
        """Consume a request's `*N` header and return N, the number of arguments, or None if more input is needed.

        Raises: ProtocolError if N is invalid or too large. `limited` applies the lower limit for unauthenticated
            clients.
        """
        line = self._read_line("too big mbulk count string")
        if line is None:
            return None
        count = parse_int(line)
        if count is None or count > ARGUMENTS_MAX:
            raise ProtocolError("invalid multibulk length")
        if limited and count > UNAUTHENTICATED_ARGUMENTS_MAX:
            raise ProtocolError("unauthenticated multibulk length")
        return count

    def _read_argument(self, limited: bool, bulk_max: int) -> bool:
        """Append the next bulk string to the request being parsed and return True, or return False if it is incomplete.

        Raises: ProtocolError if it is malformed, longer than `bulk_max`, or too long for an unauthenticated client
            (`limited`).
        """
        if self._bulk_length < 0:
            if self._position >= len(self._buffer):
                return False
            if self._buffer[self._position] != _DOLLAR:
                found = bytes(self._buffer[self._position : self._position + 1]).decode("utf-8", "surrogateescape")
                raise ProtocolError(f"expected '$', got '{found}'")
            line = self._read_line("too big bulk count string")
            if line is None:
                return False
            length = parse_int(line)
            if length is None or length < 0 or length > bulk_max:
                raise ProtocolError("invalid bulk length")
            if limited and length > UNAUTHENTICATED_BULK_MAX:
                raise ProtocolError("unauthenticated bulk length")
            self._bulk_length = length
        end = self._position + self._bulk_length
        if len(self._buffer) < end + 2:
            return False
        self._args.append(bytes(memoryview(self._buffer)[self._position : end]))
        self._args_bytes += self._bulk_length + 1
        self._position = end + 2
        self._bulk_length = -1
        self._missing_args -= 1
        return True

    def _read_inline_request(self) -> Args | None:
        """Read one inline request, or return None if its line is incomplete.

        Raises: ProtocolError if the line is too long, has unbalanced quotes, or starts a TLS handshake.
        """
        if self._buffer.startswith(_TLS_HANDSHAKE_PREFIX, self._position):
            raise UnexpectedTlsError
        end = self._buffer.find(b"\n", self._position)
        if end < 0:
            if len(self._buffer) - self._position > INLINE_MAX:
                raise ProtocolError("too big inline request")
            return None
        line = bytes(self._buffer[self._position : end]).removesuffix(b"\r")
        self._position = end + 1
        args = split_arguments(line)
        if args is None:
            raise ProtocolError("unbalanced quotes in request")
        return InlineRequest(args)
