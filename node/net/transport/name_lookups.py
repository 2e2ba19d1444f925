"""Resolve host names so that a slow name delays no other. Performs I/O: DNS.

A lookup cannot be cancelled, and the event loops run theirs in a small pool of threads. The attempts to reconnect to one
dead node would fill that pool, and keep healthy nodes unreachable. So each name has at most one lookup, in its own thread.
"""

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from threading import Thread

LookupResult = list[str] | Exception
"""The IP addresses of a name, in the system's order of preference, or why it has none."""

_LOOKUPS_MAX = 1000
"""Bounds the threads, because MIGRATE lets clients choose names. It allows one for each node of the largest cluster."""


class NameLookups:
    """The running lookups of one event loop. Results are not cached."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._waiting: dict[str, list[asyncio.Future[LookupResult]]] = {}

    async def resolve(self, host: str) -> list[str]:
        """Return the IP addresses of `host`, joining its running lookup if there is one.

        Raises: OSError if it has none.
        """
        if _is_ip_address(host):
            return [host]
        if host not in self._waiting:
            if len(self._waiting) >= _LOOKUPS_MAX:
                raise socket.gaierror(socket.EAI_AGAIN, "Too many name lookups are running")
            start_lookup(self._loop, host, partial(self._finish, host))
            self._waiting[host] = []
        waiting = self._waiting[host]
        future: asyncio.Future[LookupResult] = self._loop.create_future()
        waiting.append(future)
        try:
            result = await future
        finally:
            waiting.remove(future)
        if isinstance(result, Exception):
            raise result
        return result

    def _finish(self, host: str, result: LookupResult) -> None:
        """Pass the `result` for `host` to the callers that still wait for it."""
        for future in self._waiting.pop(host):
            if not future.done():
                future.set_result(result)


def _is_ip_address(host: str) -> bool:
    """Return whether `host` is an IPv4 address, or an IPv6 address with or without a zone."""
    try:
        socket.inet_pton(socket.AF_INET6 if ":" in host else socket.AF_INET, host.partition("%")[0])
    except OSError, ValueError:
        return False
    return True


def start_lookup(loop: asyncio.AbstractEventLoop, host: str, on_result: Callable[[LookupResult], None]) -> None:
    """Look up `host` in a thread that does not delay the process's exit, and then call `on_result` in `loop`.

    Raises: OSError if the system refuses a thread.
    """

    def look_up() -> None:
        """Run the lookup, and hand its result to the loop."""
        result = _query_system(host)
        with suppress(RuntimeError):  # The loop has been closed.
            loop.call_soon_threadsafe(on_result, result)

    try:
        Thread(target=look_up, name="lookup", daemon=True).start()
    except RuntimeError as error:
        raise socket.gaierror(socket.EAI_AGAIN, str(error)) from None


def _query_system(host: str) -> LookupResult:
    """Ask the system's resolver for the addresses of `host`, and wait for its answer."""
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        # Unlike the address's first field, this text includes the zone of a link-local address.
        return [socket.getnameinfo(address, socket.NI_NUMERICHOST | socket.NI_NUMERICSERV)[0] for *_, address in found]
    except OSError as error:
        return error
    except ValueError as error:  # An invalid name, such as `a..b`.
        return socket.gaierror(socket.EAI_NONAME, str(error))
