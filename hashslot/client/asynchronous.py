"""asyncio connections to nodes, which never retry a request. Performs I/O: sockets."""

import asyncio
import random
from collections.abc import Collection, Sequence
from typing import Any

from hashslot.client.options import ConnectOptions, explain_tls_error
from hashslot.client.replies import (
    Address,
    NodeReplyError,
    ReplyReader,
    Request,
    build_login,
    encode_requests,
    explain_password_error,
    is_connection_refusal,
)
from hashslot.node.base.tool_connections import SET_ADMIN_NAME


class NoReplyError(Exception):
    """The node did not reply: it is unreachable, or the request timed out."""


class NotConnectedError(NoReplyError):
    """The connection could not be opened, so the request was never sent."""


class ConnectionClosedError(NoReplyError):
    """The node has closed the connection instead of replying, as a primary does that has lost its majority."""


class AsyncConnection:
    """A connection to one node, opened on first use. Concurrent callers take turns.

    It is reopened after a failure, and if the node has closed it between two requests, as in a restart.
    """

    def __init__(self, address: Address, access: ConnectOptions, *, is_admin: bool = False) -> None:
        """Set up a connection to the node at `address`, with the login and TLS options in `access`. Opens on first use.

        With `is_admin`, it takes the name that exempts it from the restrictions of a target.
        """
        self.address = address
        self._access, self._is_admin = access, is_admin
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self._reader = ReplyReader()
        self._lock = asyncio.Lock()

    @property
    def is_busy(self) -> bool:
        """Whether a request is in progress, so that a new caller would have to wait."""
        return self._lock.locked()

    @property
    def is_open(self) -> bool:
        """Whether the next request would use the same socket as the last."""
        return self._streams is not None and not (self._streams[0].at_eof() or self._streams[1].is_closing())

    async def execute(self, requests: Sequence[Request], timeout_s: float) -> Any:
        """Send `requests` as a pipeline and return the reply to the last one.

        Raises: NodeReplyError if that reply is an error; NoReplyError if the connection fails or `timeout_s` passes.
        """
        reply = (await self.execute_all(requests, timeout_s))[-1]
        if isinstance(reply, NodeReplyError):
            raise reply
        return reply

    async def execute_all(self, requests: Sequence[Request], timeout_s: float) -> list[Any]:
        """Send `requests` as a pipeline and return all replies. Error replies are returned as `NodeReplyError` objects.

        Raises: NoReplyError if the connection fails or `timeout_s` passes.
        """
        async with self._lock:
            error_class: type[NoReplyError] = NotConnectedError
            try:
                async with asyncio.timeout(timeout_s):
                    if not self.is_open:
                        self.close()
                        await self._connect()
                    error_class = NoReplyError
                    return await self._exchange(requests)
            except OSError as error:
                self.close()
                if error_class is NoReplyError and isinstance(error, ConnectionError):
                    error_class = ConnectionClosedError
                cause = explain_password_error(str(error)) or explain_tls_error(error) or str(error) or "no reply"
                raise error_class(f"{self.address[0]}:{self.address[1]}: {cause}") from None
            except BaseException:
                self.close()  # Otherwise the next caller would read the outstanding replies.
                raise

    async def _connect(self) -> None:
        """Open the connection, with TLS and AUTH if they are configured.

        Raises: OSError if connecting or authenticating fails.
        """
        access = self._access
        self._reader = ReplyReader()
        self._streams = await self._open_streams()
        if access.credentials:
            (reply,) = await self._exchange([build_login(access.credentials)])
            if isinstance(reply, NodeReplyError):
                raise reply
        if self._is_admin:
            (reply,) = await self._exchange([SET_ADMIN_NAME])
            if is_connection_refusal(reply):
                raise reply

    async def _open_streams(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Open the socket, and verify the node's certificate if TLS is configured. Raises: OSError."""
        if (tls := self._access.tls) is None:
            return await asyncio.open_connection(*self.address)
        first, *others = tls.list_server_names(self.address)
        try:
            return await asyncio.open_connection(*self.address, ssl=tls.context, server_hostname=first)
        except OSError as error:
            if not others or not tls.demote_server_name(self.address, first, error):
                raise
        return await asyncio.open_connection(*self.address, ssl=tls.context, server_hostname=others[0])

    async def _exchange(self, requests: Sequence[Request]) -> list[Any]:
        """Write `requests` to the open connection and read one reply for each."""
        assert self._streams is not None
        reader, writer = self._streams
        writer.write(encode_requests(requests))
        while (replies := self._reader.take(len(requests))) is None:
            self._reader.feed(await reader.read(65_536))
        return replies

    def close(self) -> None:
        """Abort the connection if it is open. The next request reconnects."""
        streams, self._streams = self._streams, None
        if streams is not None:
            streams[1].transport.abort()


class AsyncConnectionPool:
    """Up to `connections_per_node` connections to each node. A socket is opened only when concurrent use requires it."""

    def __init__(self, access: ConnectOptions, connections_per_node: int = 1, *, is_admin: bool = False) -> None:
        """Create an empty pool that opens up to `connections_per_node` connections to each node, as they are needed.

        `access` holds the login and TLS options. `is_admin` is as for `AsyncConnection`.
        """
        self.access, self._is_admin = access, is_admin
        self._connections_per_node = connections_per_node
        self._connections: dict[Address, list[AsyncConnection]] = {}
        self._next = 0

    def get_connection(self, address: Address) -> AsyncConnection:
        """Return an idle connection to `address`, or the next one in round-robin order if all are busy."""
        connections = self._connections.get(address)
        if connections is None:
            connections = self._connections[address] = [
                AsyncConnection(address, self.access, is_admin=self._is_admin) for _ in range(self._connections_per_node)
            ]
        self._next += 1
        return next(
            (connection for connection in connections if not connection.is_busy),
            connections[self._next % self._connections_per_node],
        )

    def set_addresses(self, addresses: Collection[Address]) -> None:
        """Make `addresses` the pool's set of nodes, closing the connections to all others."""
        for address in [known for known in self._connections if known not in addresses]:
            for connection in self._connections.pop(address):
                connection.close()
        for address in addresses:
            self.get_connection(address)

    def get_random_connection(self) -> AsyncConnection:
        """Return a connection to a random node in the pool."""
        return random.choice(random.choice(list(self._connections.values())))

    def close(self) -> None:
        """Close all connections."""
        for connections in self._connections.values():
            for connection in connections:
                connection.close()
