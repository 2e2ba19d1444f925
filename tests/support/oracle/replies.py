"""A raw connection, and a parser of replies into trees that keep their RESP types, so that `:1` does not equal `$1`."""

import socket
from typing import Any, NamedTuple

from hashslot.node.protocol import resp
from tests.support.patience import scale_timeout


class ReplyTree(NamedTuple):
    """One parsed reply. `kind` is its RESP type character, which is "_" for every RESP3 null.

    `value` is a list of trees for arrays, sets and pushes, a list of pairs of trees for maps, None for null bulk
    strings and null arrays, and otherwise bytes.
    """

    kind: str
    value: Any

    def __repr__(self) -> str:
        if self.kind in "*~>":
            return f"{self.kind}{self.value!r}"
        return f"{self.kind}{self.value!r}" if self.kind != "%" else f"%{dict(self.value)!r}"


_AGGREGATES = "*~>"


def parse_reply(data: bytes, offset: int = 0) -> tuple[ReplyTree, int] | None:
    """Parse the reply at `offset` in `data`. Return it with the offset after it, or None if it is incomplete."""
    end = data.find(b"\r\n", offset)
    if end < 0:
        return None
    kind, line, offset = chr(data[offset]), data[offset + 1 : end], end + 2
    if kind in "+-(,:#_":
        return ReplyTree(kind, line), offset
    size = int(line)
    if size < 0:
        return ReplyTree(kind, None), offset
    if kind in "$=":
        return (ReplyTree(kind, data[offset : offset + size]), offset + size + 2) if len(data) >= offset + size + 2 else None
    if kind not in "*~>%|":
        raise ValueError(f"no RESP: {data[offset - 20 : offset + 20]!r}")
    items: list[ReplyTree] = []
    for _ in range(size * 2 if kind in "%|" else size):
        parsed = parse_reply(data, offset)
        if parsed is None:
            return None
        item, offset = parsed
        items.append(item)
    if kind in _AGGREGATES:
        return ReplyTree(kind, items), offset
    return ReplyTree(kind, list(zip(items[::2], items[1::2], strict=True))), offset


def parse_single_reply(data: bytes) -> ReplyTree:
    """Parse `data`, asserting that it holds exactly one reply."""
    parsed = parse_reply(data)
    assert parsed is not None and parsed[1] == len(data), f"not exactly one complete reply: {data!r}"
    return parsed[0]


def sort_reply(tree: ReplyTree) -> ReplyTree:
    """Return the reply with its outermost array or set sorted, or its outermost map sorted by key."""
    if tree.value is None or tree.kind not in "*~%":
        return tree
    return ReplyTree(tree.kind, sorted(tree.value, key=repr))


def sort_reply_pairs(tree: ReplyTree) -> ReplyTree:
    """Like `sort_reply`, but keep adjacent elements together as pairs, as in a hash reply over RESP2."""
    if tree.kind != "*" or not tree.value or any(item.kind == "*" for item in tree.value):
        return sort_reply(tree)
    pairs = sorted(zip(tree.value[::2], tree.value[1::2], strict=True), key=repr)
    return ReplyTree("*", [item for pair in pairs for item in pair])


class RawConnection:
    """A blocking connection to a local server that sends bytes and parses replies into `ReplyTree` values."""

    def __init__(self, port: int, protocol: int = 2) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=scale_timeout(20))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._data = b""
        if protocol == 3:
            self.call(b"HELLO", b"3")

    def call(self, *args: bytes) -> ReplyTree:
        """Send a request and return its reply."""
        self.socket.sendall(resp.encode_request(args))
        return self.read()

    def read(self) -> ReplyTree:
        """Read and return the next reply."""
        while (parsed := parse_reply(self._data)) is None:
            self._receive_more()
        self._data = self._data[parsed[1] :]
        return parsed[0]

    def read_line(self) -> bytes:
        """Read the next line and return it without its CRLF."""
        while (end := self._data.find(b"\r\n")) < 0:
            self._receive_more()
        line, self._data = self._data[:end], self._data[end + 2 :]
        return line

    def read_bytes(self, size: int) -> bytes:
        """Read exactly `size` bytes."""
        while len(self._data) < size:
            self._receive_more()
        data, self._data = self._data[:size], self._data[size:]
        return data

    def _receive_more(self) -> None:
        data = self.socket.recv(1 << 20)
        if not data:
            raise ConnectionError("the server closed the connection")
        self._data += data

    def close(self) -> None:
        self.socket.close()
