"""Parse RESP2 and RESP3 replies, keeping their types. No I/O.

hiredis cannot be used here: it returns the same value for a simple and a bulk string, which are printed differently.
"""

from collections import deque
from collections.abc import Sequence

STATUS, ERROR, INTEGER, BULK, NULL, DOUBLE, BOOLEAN, BIG_NUMBER, VERBATIM = "+-:$_,#(="
ARRAY, SET, MAP, PUSH = AGGREGATES = ("*", "~", "%", ">")
_BULK_ERROR, _ATTRIBUTES = "!|"
_MAX_DEPTH = 200
"""Replies are formatted recursively."""


class TypedReply:
    """A reply whose `kind` is its RESP type byte. It has either `text` or, with a map's keys and values in turn, `items`."""

    __slots__ = ("items", "kind", "text")

    def __init__(self, kind: str, text: bytes = b"") -> None:
        """Create a reply of the RESP type `kind` with the value `text`. An aggregate's `items` are added later."""
        self.kind, self.text = kind, text
        self.items: list[TypedReply] = []

    def __str__(self) -> str:
        """Return the reply's text decoded as UTF-8, for use in a message to the user."""
        return self.text.decode(errors="replace")

    def to_dict(self) -> dict[str, TypedReply]:
        """Return the entries of a map, or of the array that stands for one in RESP2."""
        return dict(zip(map(str, self.items[::2]), self.items[1::2], strict=False))


def encode_command(arguments: Sequence[bytes]) -> bytes:
    """Encode the command `arguments` as a RESP array of bulk strings."""
    return b"*%d\r\n%b" % (len(arguments), b"".join([b"$%d\r\n%b\r\n" % (len(each), each) for each in arguments]))


class TypedReplyParser:
    """Collects the complete replies of one connection in `replies`. Attributes are dropped."""

    def __init__(self) -> None:
        """Create a RESP parser that keeps the type of each reply, with an empty buffer."""
        self.replies: deque[TypedReply] = deque()
        self._buffer = bytearray()
        self._open: list[tuple[TypedReply, int]] = []
        """The incomplete aggregates, outermost first, each with its final number of items."""

    def take_replies(self) -> list[TypedReply]:
        """Remove and return all complete replies."""
        replies = list(self.replies)
        self.replies.clear()
        return replies

    def feed(self, data: bytes) -> None:
        """Parse `data`. Raises: ConnectionError if it is not RESP."""
        self._buffer += data
        position = 0
        try:
            while (following := self._parse_element(position)) != position:
                position = following
        except ValueError:
            raise ConnectionError(f"Protocol error, got {bytes(self._buffer[position : position + 20])!r}") from None
        del self._buffer[:position]

    def _parse_element(self, start: int) -> int:
        """Parse the string or header at `start`, and return the position after it, or `start` if it is incomplete.

        Raises: ValueError if it is invalid.
        """
        buffer = self._buffer
        if (end := buffer.find(b"\r\n", start)) < 0:
            return start
        kind, line, end = chr(buffer[start]), bytes(buffer[start + 1 : end]), end + 2
        if kind in "+-:,(_" or (kind == BOOLEAN and line in (b"t", b"f")):
            self._add(TypedReply(kind, line))
        elif kind not in "$=!*~%>|":
            raise ValueError(kind)
        elif (length := int(line)) < 0:
            self._add(TypedReply(NULL))
        elif kind in "$=!":
            if len(buffer) < end + length + 2:
                return start
            prefix_length = len(b"txt:") if kind == VERBATIM else 0
            text = bytes(buffer[end + prefix_length : end + length])
            self._add(TypedReply(ERROR if kind == _BULK_ERROR else kind, text))
            end += length + 2
        elif not length:
            self._add(TypedReply(kind))
        elif len(self._open) < _MAX_DEPTH:
            self._open.append((TypedReply(kind), length * 2 if kind in (MAP, _ATTRIBUTES) else length))
        else:
            raise ConnectionError(f"The reply is nested more than {_MAX_DEPTH} levels deep")
        return end

    def _add(self, reply: TypedReply) -> None:
        """Append the fully parsed `reply` to the aggregate being parsed, or to `self.replies` if there is none.

        If that completes the aggregate, the aggregate is added in the same way.
        """
        while reply.kind != _ATTRIBUTES:
            if not self._open:
                self.replies.append(reply)
                return
            parent, length = self._open[-1]
            parent.items.append(reply)
            if len(parent.items) < length:
                return
            reply = self._open.pop()[0]
