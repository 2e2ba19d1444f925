"""Reject HTTP requests, which a web page can make a browser send to this node (cross-protocol scripting)."""

from hashslot.node.base.logs import log
from hashslot.node.protocol.resp import NO_REPLY, Reply
from hashslot.node.state.client import Client

HTTP_COMMANDS = frozenset((b"post", b"host:"))
"""The command names that the first lines of an HTTP request are parsed as."""
_WARNING_INTERVAL_MS = 60_000


class CrossProtocolGuard:
    """Closes connections that send HTTP, and logs a warning at most once a minute."""

    def __init__(self) -> None:
        """Create a guard that disconnects clients that send HTTP requests, and logs a warning at most once a minute."""
        self._next_warning_ms = 0
        """The earliest time for the next warning."""

    def reject(self, client: Client, now_ms: int) -> Reply:
        """Mark a client that sent an HTTP request for closing, before the HTTP body can run as commands.

        Logs a warning at most once a minute, and returns `NO_REPLY`.
        """
        if now_ms >= self._next_warning_ms:
            self._next_warning_ms = now_ms + _WARNING_INTERVAL_MS
            log.warning(
                "Possible SECURITY ATTACK detected: %s sent POST or Host:, which suggests that a web page is trying "
                "to reach this node through a browser. Closing the connection.",
                client.address,
            )
        client.closing = True
        return NO_REPLY
