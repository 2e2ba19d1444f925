"""Accepts TCP connections for asyncio protocols. Performs I/O: sockets.

On Windows, asyncio's servers close their listening socket after any error from an accept, such as a client that has reset
its connection while it was waiting. The node would stay alive on the bus, so nothing would replace it, but no client
could reach it again. Windows therefore gets an accept loop that survives errors. asyncio's selector loop is no alternative
there, because it is limited to 512 sockets.
"""

import asyncio
import errno
import socket
import sys
from collections.abc import Callable
from typing import Any, Protocol

from hashslot.node.base.logs import log

ProtocolFactory = Callable[[], asyncio.BaseProtocol]

_WSAEMFILE = 10024
RESOURCE_ERRORS = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM, _WSAEMFILE)
"""The errors of an accept that mean that descriptors or memory have run out. The others concern one connection."""
ACCEPT_RETRY_S = 1.0
"""How long accepting pauses after one of `RESOURCE_ERRORS`."""


class Listener(Protocol):
    """Anything that accepts clients until it is closed."""

    def close(self) -> None: ...


async def start_accepting(
    loop: asyncio.AbstractEventLoop, sock: socket.socket, create_protocol: ProtocolFactory, backlog: int
) -> Listener:
    """Listen on the bound socket `sock`, and serve each connection with a new `create_protocol()`.

    Raises: OSError if the socket cannot listen.
    """
    if sys.platform == "win32":
        return AcceptLoop(loop, sock, create_protocol, backlog)
    return await loop.create_server(create_protocol, sock=sock, backlog=backlog)


class AcceptLoop:
    """A listener that goes on accepting after an error."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, sock: socket.socket, create_protocol: ProtocolFactory, backlog: int
    ) -> None:
        """Listen on the bound socket `sock`, and start serving each new connection with a `create_protocol()`."""
        self._loop, self._socket, self._create_protocol = loop, sock, create_protocol
        sock.setblocking(False)
        sock.listen(backlog)
        loop.set_exception_handler(_report_unless_failed_accept)
        self._task = loop.create_task(self._accept_forever())

    def close(self) -> None:
        """Stop accepting and close the listening socket. Existing connections stay open."""
        self._task.cancel()
        self._socket.close()

    async def _accept_forever(self) -> None:
        """Accept one connection after the other."""
        while True:
            try:
                await self._accept_one()
            except OSError as error:
                is_exhausted = error.errno in RESOURCE_ERRORS
                if is_exhausted:
                    log.warning("Accepting client connection: %s", error.strerror)
                await asyncio.sleep(ACCEPT_RETRY_S if is_exhausted else 0)
            except Exception:
                log.exception("Internal error while accepting a client")
                await asyncio.sleep(0)

    async def _accept_one(self) -> None:
        """Wait for a connection and give it to a new protocol. Close it if that fails."""
        connection, _address = await self._loop.sock_accept(self._socket)
        try:
            await self._loop.connect_accepted_socket(self._create_protocol, connection)
        except Exception:
            connection.close()
            raise


def _report_unless_failed_accept(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Report an error of the event loop as usual, unless `AcceptLoop` has already handled it.

    On Windows, asyncio also awaits each accept in a task of its own, and would print a traceback for each reset connection.
    """
    task = context.get("future")
    if not (isinstance(task, asyncio.Task) and getattr(task.get_coro(), "__name__", "") == "accept_coro"):
        loop.default_exception_handler(context)
