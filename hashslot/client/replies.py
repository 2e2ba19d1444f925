"""Encode requests, parse replies, redirects and INFO, and explain a refused login. No I/O."""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple, TypeGuard

import hiredis

from hashslot.formats.host_port import split_host_port

Address = tuple[str, int]
Request = Sequence[Any]
RequestEncoder = Callable[[Sequence[Request]], bytes]

AUTH_HINT = "give the cluster's password with -a, or in HASHSLOT_AUTH or REDISCLI_AUTH"
MISSING_PASSWORD = f"it requires a password: {AUTH_HINT}"
WRONG_PASSWORD = f"it rejected the password: {AUTH_HINT}"
UNEXPECTED_PASSWORD = "it has no password set, but one was given (-a, HASHSLOT_AUTH or REDISCLI_AUTH): omit it"


class NodeReplyError(OSError):
    """A node has replied with an error, whose text is the message. The connection is still usable."""


def is_connection_refusal(reply: object) -> TypeGuard[NodeReplyError]:
    """Return whether `reply` is an error that concerns the whole connection, and not the request that it answers."""
    return isinstance(reply, NodeReplyError) and str(reply).startswith(("NOAUTH", "DENIED", "ERR max number of clients"))


def find_login_refusal(replies: Iterable[object]) -> str:
    """Return the text of the first of `replies` that refuses a request because of the login, or "" if there is none."""
    errors = (str(reply) for reply in replies if isinstance(reply, NodeReplyError))
    return next((text for text in errors if text.startswith(("NOAUTH", "NOPERM"))), "")


def explain_password_error(text: str) -> str:
    """Return the cause of the error reply `text` with a remedy, or "" if it does not concern the password."""
    if "without any password" in text:
        return UNEXPECTED_PASSWORD
    if text.startswith("NOAUTH"):
        return MISSING_PASSWORD
    return WRONG_PASSWORD if text.startswith("WRONGPASS") else ""


def encode_requests(requests: Iterable[Request]) -> bytes:
    """Return `requests` as one pipeline. Their arguments are bytes, text or numbers."""
    return b"".join(map(hiredis.pack_command, map(tuple, requests)))


def build_login(credentials: Sequence[str]) -> Request:
    """Return the AUTH request for `credentials`: a password, or a user and a password. They need not be valid UTF-8."""
    return ["AUTH", *[credential.encode("utf-8", "surrogateescape") for credential in credentials]]


class ReplyReader:
    """Collects the RESP2 replies of one connection. An error reply becomes a `NodeReplyError` object."""

    def __init__(self) -> None:
        """Create a RESP parser for one connection's replies, with an empty buffer."""
        self._parser = hiredis.Reader(replyError=NodeReplyError)
        self._replies: list[Any] = []

    def feed(self, data: bytes) -> None:
        """Parse `data`, the result of reading from the socket.

        Raises: ConnectionError if `data` is empty, because the node has closed the connection, or is not RESP.
        """
        if not data:
            raise ConnectionResetError("the node has closed the connection")
        self._parser.feed(data)
        try:
            while (reply := self._parser.gets()) is not False:
                self._replies.append(reply)
        except hiredis.ProtocolError as error:
            raise ConnectionError(f"it does not answer as a Redis server: {error}") from None

    def take(self, count: int) -> list[Any] | None:
        """Remove and return the next `count` replies, or return None if they have not all arrived."""
        if len(self._replies) < count:
            return None
        replies, self._replies = self._replies[:count], self._replies[count:]
        return replies

    def take_all(self) -> list[Any]:
        """Remove and return all replies that have arrived."""
        replies, self._replies = self._replies, []
        return replies


class Redirection(NamedTuple):
    """A MOVED or ASK error. After ASK, the request must follow ASKING, and the slot's owner has not changed."""

    target: Address
    is_ask: bool


def parse_redirection(error: NodeReplyError, sender: Address) -> Redirection | None:
    """Return where `error` redirects to, or None if it is no redirect. An unknown host means the host of `sender`."""
    text = str(error)
    if not text.startswith(("MOVED ", "ASK ")):
        return None
    host, port = split_host_port(text.split()[-1])
    return Redirection((sender[0] if host in ("", "?") else host, port), text.startswith("ASK "))


def reply_to_text(reply: Any) -> str:
    """Convert a reply to a string, decoding bytes as UTF-8 with replacement characters."""
    return reply.decode("utf-8", "replace") if isinstance(reply, bytes) else str(reply)


def parse_info_fields(reply: Any) -> dict[str, str]:
    """Parse the `name:value` lines of an INFO or CLUSTER INFO reply into a dict."""
    pairs = [line.partition(":") for line in reply_to_text(reply).splitlines()]
    return {name: value for name, colon, value in pairs if colon}
