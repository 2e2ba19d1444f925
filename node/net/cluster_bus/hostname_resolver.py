"""Look up the hostnames of unreachable cluster members, for `gossip/hostnames.py`. Performs I/O: DNS."""

import asyncio
from collections.abc import Callable, Sequence

from hashslot.node.base.logs import log
from hashslot.node.net.transport.name_lookups import NameLookups

_INTERVAL_S = 1.0
"""The pause between two rounds of lookups."""


class HostnameResolver:
    """Resolves hostnames in the background. A slow lookup delays neither other names nor the next round."""

    def __init__(self, loop: asyncio.AbstractEventLoop, on_resolved: Callable[[str, list[str]], None]) -> None:
        """Create an idle resolver that calls `on_resolved(hostname, ips)` after each successful lookup."""
        self._loop = loop
        self._on_resolved = on_resolved
        self._lookups = NameLookups(loop)
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self.is_idle = True
        """Whether the pause after the start of the last round has ended."""

    def start_round(self, hostnames: Sequence[str]) -> None:
        """Start looking up those of `hostnames` that have no running lookup. The resolver must be idle."""
        for hostname in hostnames:
            if hostname not in self._tasks:
                self._tasks[hostname] = self._loop.create_task(self._resolve(hostname))
        if hostnames:
            self.is_idle = False
            self._loop.call_later(_INTERVAL_S, self._end_pause)

    def _end_pause(self) -> None:
        """Allow the next round."""
        self.is_idle = True

    def close(self) -> None:
        """Ignore the results of the lookups in progress."""
        for task in self._tasks.values():
            task.cancel()

    async def _resolve(self, hostname: str) -> None:
        """Look up `hostname`, and report its addresses."""
        try:
            ips = await self._lookups.resolve(hostname)
        except OSError as error:
            log.info("Cannot resolve the hostname %s of an unreachable node: %s", hostname, error)
        else:
            self._on_resolved(hostname, ips)
        finally:
            del self._tasks[hostname]
