"""Pooled connections to the client ports of other nodes, for queries over the whole cluster. Performs I/O.

They are authenticated and encrypted like the links of slot migrations. A connection carries one request at a time, so a long
query delays no other, and closing the connection cancels the request.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import nullcontext
from typing import TYPE_CHECKING, cast

import hiredis

from hashslot.gossip.ids import NodeId
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.memory_accounts import MemoryAccount
from hashslot.node.engine.node_io import PeerFailure, PeerReply
from hashslot.node.engine.resp import encode_request
from hashslot.node.net.sockets import enable_keepalive
from hashslot.node.net.transports import TransportFactory, get_replication_port

if TYPE_CHECKING:
    from hashslot.node.runtime.node import Node

_CONNECT_TIMEOUT_S = 2.0
_IDLE_TIMEOUT_S = 10.0
_KEPT_BUFFER_BYTES = 16 << 10

_Destination = tuple[str, int, bool, tuple[bytes, ...]]
"""The host, the port, whether to use TLS, and the AUTH request if any."""


class PeerPool:
    """The connections to other nodes. There are as many to a node as there were recently concurrent requests to it."""

    def __init__(self, node: Node, transports: TransportFactory, build_auth_request: Callable[[], list[bytes]]) -> None:
        """Create an empty pool."""
        self._node, self._transports, self._build_auth_request = node, transports, build_auth_request
        self._connections: dict[_PeerConnection, None] = {}
        self._idle: dict[_Destination, dict[_PeerConnection, float]] = {}
        """The idle connections, with the loop's time at which each became idle. The most recent one is last."""
        self._sweep: asyncio.TimerHandle | None = None

    def send(
        self, node_id: NodeId, args: list[bytes], done: Callable[[PeerReply], None], timeout_s: float = 0
    ) -> Callable[[], None]:
        """Implement `NodeIO.send_to_peer`."""
        node, config = self._node, self._node.config
        member = None if node.cluster is None else node.cluster.members.get(node_id)
        if member is None or not member.address.ip or node_id in node.fault_injection.unreachable:
            return self._transports.loop.call_soon(done, PeerFailure.NOT_SENT).cancel
        port = get_replication_port(config, member.address)
        destination = member.address.ip, port, config.tls_replication, tuple(self._build_auth_request())
        if idle := self._idle.get(destination):
            connection, _ = idle.popitem()
        else:
            connection = _PeerConnection(self, destination, config.tcp_keepalive)
            self._connections[connection] = None
            connection.start_connecting(self._transports)
        if timeout_s:
            connection.timer = self._transports.loop.call_later(timeout_s, connection.connection_lost, None)
        return connection.send(encode_request(args), done, node.memory.working.active)

    def on_idle(self, connection: _PeerConnection) -> None:
        """Keep `connection` for the next request."""
        loop = self._transports.loop
        self._idle.setdefault(connection.destination, {})[connection] = loop.time()
        if self._sweep is None:
            self._sweep = loop.call_later(_IDLE_TIMEOUT_S, self._close_unused)

    def on_closed(self, connection: _PeerConnection) -> None:
        """Forget `connection`."""
        self._connections.pop(connection, None)
        self._idle.get(connection.destination, {}).pop(connection, None)

    def _close_unused(self) -> None:
        """Close the connections that have been idle for `_IDLE_TIMEOUT_S`."""
        loop = self._transports.loop
        for idle in self._idle.values():
            for connection in [each for each, since_s in idle.items() if loop.time() - since_s >= _IDLE_TIMEOUT_S]:
                connection.close()
        self._idle = {destination: idle for destination, idle in self._idle.items() if idle}
        self._sweep = loop.call_later(_IDLE_TIMEOUT_S, self._close_unused) if self._idle else None

    def close(self) -> None:
        """Close all connections, without reporting the requests in progress."""
        for connection in list(self._connections):
            connection.close()
        if self._sweep is not None:
            self._sweep.cancel()


def _create_parser() -> hiredis.Reader:
    """Return a parser of replies, with an empty buffer."""
    return hiredis.Reader(replyError=CommandError, notEnoughData=...)


class _PeerConnection(asyncio.Protocol):
    """One connection to another node."""

    def __init__(self, pool: PeerPool, destination: _Destination, keepalive_s: int) -> None:
        """Prepare a connection to `destination`."""
        self.destination = destination
        self._pool, self._keepalive_s = pool, keepalive_s
        self._parser = _create_parser()
        self._account: MemoryAccount | None = None
        """That of the query that waits for the reply."""
        self._transport: asyncio.Transport | None = None
        self._connecting: asyncio.Task[None] | None = None
        self._unsent = b""
        """The first request, until the connection is open and authenticated."""
        self._done: Callable[[PeerReply], None] | None = None
        self.timer: asyncio.TimerHandle | None = None
        """The timeout of the request in progress."""
        self._request_count = 0
        self._is_closed = False

    def start_connecting(self, transports: TransportFactory) -> None:
        """Connect in the background."""
        self._connecting = transports.loop.create_task(self._connect(transports))

    async def _connect(self, transports: TransportFactory) -> None:
        """Connect, or fail the request."""
        host, port, encrypted, _ = self.destination
        try:
            async with asyncio.timeout(_CONNECT_TIMEOUT_S):
                await transports.connect(lambda: self, host, port, encrypted=encrypted)
        except (OSError, TimeoutError, UnicodeError):
            self._fail(PeerFailure.NOT_SENT if self._unsent else PeerFailure.NO_REPLY)

    def send(self, request: bytes, done: Callable[[PeerReply], None], account: MemoryAccount | None) -> Callable[[], None]:
        """Send the encoded `request` when possible, and pass its reply to `done`. Return a function that cancels it."""
        self._done, self._account = done, account
        self._request_count = number = self._request_count + 1
        if self._transport is None:
            self._unsent = request
        else:
            self._transport.write(request)
        return lambda: self.close() if self._done is not None and self._request_count == number else None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send AUTH, or the first request."""
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transport is not a subclass
        if self._is_closed:
            self._transport.abort()
            return
        if (sock := transport.get_extra_info("socket")) is not None:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            enable_keepalive(sock, self._keepalive_s)
        if auth := self.destination[3]:
            self._transport.write(encode_request(auth))
        else:
            self._send_first_request()

    def _send_first_request(self) -> None:
        """Send the request that has waited for the connection."""
        assert self._transport is not None
        request, self._unsent = self._unsent, b""
        self._transport.write(request)

    def data_received(self, data: bytes) -> None:
        """Handle the reply to AUTH or to the request, once it is complete."""
        with self._account or nullcontext():
            self._parser.feed(data)
            try:
                reply = self._parser.gets()
            except hiredis.ProtocolError:
                reply = None
            if isinstance(reply, bytes) and len(reply) > _KEPT_BUFFER_BYTES:
                self._parser = _create_parser()
        if reply is ... or self._is_closed:
            return
        if isinstance(reply, CommandError):
            self._fail(reply)  # It may concern the connection, such as a missing login.
        elif not isinstance(reply, bytes) or self._done is None:
            self._fail(CommandError("ERR unexpected reply"))
        elif self._unsent:
            self._send_first_request()
        else:
            done, self._done = self._done, None
            if self.timer is not None:
                self.timer.cancel()
            self._pool.on_idle(self)
            done(reply)

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail the request in progress, if there is one."""
        self._fail(PeerFailure.NOT_SENT if self._unsent else PeerFailure.NO_REPLY)

    def _fail(self, failure: PeerFailure | CommandError) -> None:
        """Close the connection, and end the request in progress with `failure`."""
        done = self._done
        self.close()
        if done is not None:
            done(failure)

    def close(self) -> None:
        """Close the connection without reporting the request in progress."""
        if self._is_closed:
            return
        self._is_closed, self._done, self._parser = True, None, _create_parser()
        self._pool.on_closed(self)
        if self._transport is not None:
            self._transport.abort()
        elif self._connecting is not None:
            self._connecting.cancel()
