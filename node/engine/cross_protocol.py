"""Web pages that try to reach this node through the browser of somebody who reads them."""

from __future__ import annotations

import logging

from hashslot.node.engine.client import Client
from hashslot.node.engine.resp import NO_REPLY, Reply

log = logging.getLogger("hashslot")

HTTP_COMMANDS = frozenset((b"post", b"host:"))
"""With what the first lines of an HTTP request begin, if they are read as commands."""
_WARNING_INTERVAL_MS = 60_000


class CrossProtocolGuard:
    """Ends their connections, and says so now and then."""

    def __init__(self) -> None:
        self._next_warning_ms = 0
        """When the next one may be logged."""

    def reject(self, client: Client, now_ms: int) -> Reply:
        """Close this connection before what a web page has posted is run."""
        if now_ms >= self._next_warning_ms:
            self._next_warning_ms = now_ms + _WARNING_INTERVAL_MS
            log.warning(
                "Possible SECURITY ATTACK detected: %s sends POST or Host:, as a browser does for a web page that wants "
                "to reach this node. The connection is closed.",
                client.address,
            )
        client.closing = True
        return NO_REPLY
