"""Look up the hostnames of unreachable cluster members, for `gossip/hostnames.py`. Performs I/O: DNS."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Sequence

from hashslot.node.base.logs import log

_INTERVAL_S = 1.0
"""The pause between two rounds of lookups."""


class HostnameResolver:
    """Resolves hostnames in the background. One lookup runs at a time, so that a slow name server occupies one thread."""

    def __init__(self, loop: asyncio.AbstractEventLoop, on_resolved: Callable[[str, list[str]], None]) -> None:
        """Create an idle resolver that calls `on_resolved(hostname, ips)` after each successful lookup."""
        self._loop = loop
        self._on_resolved = on_resolved
        self._task: asyncio.Task[None] | None = None

    @property
    def is_idle(self) -> bool:
        """Whether new DNS lookups may start: the previous ones, and the pause that follows them, have ended."""
        return self._task is None or self._task.done()

    def start_round(self, hostnames: Sequence[str]) -> None:
        """Start looking up `hostnames`, if there are any. The resolver must be idle."""
        if hostnames:
            self._task = self._loop.create_task(self._resolve_all(hostnames))

    def close(self) -> None:
        """Cancel the DNS lookups in progress, if any."""
        if self._task is not None:
            self._task.cancel()

    async def _resolve_all(self, hostnames: Sequence[str]) -> None:
        """Look up each of `hostnames` and report its addresses, then pause."""
        for hostname in hostnames:
            try:
                results = await self._loop.getaddrinfo(hostname, None, type=socket.SOCK_STREAM)
            except (OSError, UnicodeError) as error:  # UnicodeError: an invalid host name, such as `a..b`.
                log.info("Cannot resolve the hostname %s of an unreachable node: %s", hostname, error)
            else:
                self._on_resolved(hostname, [str(address[0]) for *_, address in results])
        await asyncio.sleep(_INTERVAL_S)
