"""Connect clients to the native engine. Performs I/O: sockets.

On Linux the engine owns the client sockets. Elsewhere it sits between the event loop's transport and the `Connection`.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
import sys
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from hashslot.node.engine.native import core
from hashslot.node.net.clock import CLOCK
from hashslot.node.net.connection import Connection

if TYPE_CHECKING:
    from hashslot.node.net.encryption import TlsSession
    from hashslot.node.net.server import NodeServer


log = logging.getLogger("hashslot")

_ACCEPTS_PER_ITERATION = 32
"""The maximum number of connections accepted per event-loop iteration."""
_RESOURCE_ERRORS = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)
_ACCEPT_RETRY_S = 1.0
_COUNTERS_LAG_MS = 20
"""Flushing statistics after every request would be a noticeable part of its cost when requests come one at a time."""


class NativeClients:
    """Hands a server's clients to the native engine. `owns_sockets` says whether the engine can take over their sockets."""

    def __init__(self, server: NodeServer) -> None:
        """Set up the native engine to serve the clients of `server`, and to apply the replication stream on a replica.

        On Linux, also create the epoll in which the engine owns the client sockets, and add it to the event loop.
        """
        node, self._server = server.node, server
        cluster = node.cluster
        served, readable = (
            (bytearray(b"\1"), bytearray(1)) if cluster is None else (cluster.served_slots, cluster.readable_slots)
        )
        clock = time.CLOCK_MONOTONIC if CLOCK is None else CLOCK
        self._service = core.NativeService(node, server.loop, server.guard, server.send_stream, served, readable, clock)
        node.replication.attach_native(core.ReplicationApplier(self._service))
        self.owns_sockets = sys.platform == "linux"
        if self.owns_sockets:
            self._poller = core.SocketPoller(self._service, True)
            server.loop.add_reader(self._poller.fileno(), self._poller.poll)

    def listen(self, sock: socket.socket, backlog: int) -> SocketAcceptor:
        """Start accepting clients for the native engine on the bound socket `sock`."""
        sock.listen(backlog)
        self._service.counters_lag_ms = _COUNTERS_LAG_MS
        return SocketAcceptor(self._server.loop, sock, lambda client: self._poller.add(client, Connection(self._server)))

    def call_after_next_write(self, callback: Callable[[], None]) -> None:
        """Call `callback` once, after the next write on the fast path."""
        self._service.call_after_next_write(callback)

    def adopt_tls_client(self, sock: socket.socket, tls: TlsSession, received: bytes, unsent: bytes) -> None:
        """Hand a client's socket to the native engine after its TLS handshake.

        `received` is plaintext that has already arrived, and `unsent` is TLS output that has not been written yet.
        """
        self._poller.add_tls(sock, Connection(self._server), tls, received, unsent)

    def create_protocol(self, *, unix: bool = False) -> asyncio.BaseProtocol:
        """Return an asyncio protocol that passes a new client's input to the native engine.

        Used when the event loop, and not the engine, reads the client's socket. `unix` is True for a client of the Unix
        socket.
        """
        return core.TransportAdapter(self._service, Connection(self._server, unix))


class SocketAcceptor:
    """Accepts connections on a listening socket, and passes each to a callback."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, sock: socket.socket, on_connected: Callable[[socket.SocketType], None]
    ) -> None:
        """Start accepting connections on the listening socket `sock`, passing each new socket to `on_connected`."""
        self._loop = loop
        self._socket, self._family = sock, sock.family
        self._on_connected = on_connected
        self._open = True
        self._start_accepting()

    def _start_accepting(self) -> None:
        """Register the listening socket with the event loop, unless it has been closed."""
        if self._open:
            self._loop.add_reader(self._socket.fileno(), self._accept)

    def _accept(self) -> None:
        """Accept pending connections. If file descriptors or memory run out, pause accepting for a second."""
        for _ in range(_ACCEPTS_PER_ITERATION):
            try:
                descriptor, _address = self._socket._accept()  # type: ignore[attr-defined]
            except (BlockingIOError, InterruptedError, ConnectionAbortedError):
                return
            except OSError as error:
                if error.errno not in _RESOURCE_ERRORS:
                    raise
                log.warning("Accepting client connection: %s", error.strerror)
                self._loop.remove_reader(self._socket.fileno())
                self._loop.call_later(_ACCEPT_RETRY_S, self._start_accepting)
                return
            # `socket.socket` and its `accept` would spend more time in Python than the system call takes.
            client = socket.SocketType(self._family, socket.SOCK_STREAM, 0, descriptor)
            client.setblocking(False)
            self._on_connected(client)

    def close(self) -> None:
        """Stop accepting and close the listening socket."""
        if self._open:
            self._open = False
            self._loop.remove_reader(self._socket.fileno())
            self._socket.close()
