"""Web pages that try to reach this node through the browser of somebody who reads them."""

from __future__ import annotations

import logging

from hashslot.node.engine.client import Client
from hashslot.node.engine.resp import SILENCE, Reply

log = logging.getLogger("hashslot")

OF_BROWSERS = frozenset((b"post", b"host:"))
"""With what the first lines of an HTTP request begin, if they are read as commands."""
_WARNS_EVERY_MS = 60_000


class Browsers:
    """Ends their connections, and says so now and then."""

    def __init__(self) -> None:
        self._warns_ms = 0
        """When the next one may be logged."""

    def end(self, client: Client, now_ms: int) -> Reply:
        """Close this connection before what a web page has posted is run."""
        if now_ms >= self._warns_ms:
            self._warns_ms = now_ms + _WARNS_EVERY_MS
            log.warning(
                "Possible SECURITY ATTACK detected: %s sends POST or Host:, as a browser does for a web page that wants "
                "to reach this node. The connection is closed.",
                client.address,
            )
        client.closing = True
        return SILENCE
