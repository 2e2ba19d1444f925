"""Connect clients to the native engine. Performs I/O: sockets.

On Linux the engine owns the client sockets. Elsewhere it sits between the event loop's transport and the `Connection`.
"""

import asyncio
import os
import socket
import sys
import time
from collections.abc import Callable
from functools import partial
from importlib import import_module

from hashslot.node.base.logs import log
from hashslot.node.native import core
from hashslot.node.net import clock
from hashslot.node.net.clients.connection import Connection
from hashslot.node.net.server import NodeServer
from hashslot.node.net.transport.accepting import ACCEPT_RETRY_S, RESOURCE_ERRORS
from hashslot.node.net.transport.encryption import TlsSession
from hashslot.node.net.transport.sockets import set_client_options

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
        clock_id = time.CLOCK_MONOTONIC if clock.CLOCK is None else clock.CLOCK
        self._service = core.NativeService(node, server.loop, server.guard, server.send_stream, served, readable, clock_id)
        self._service.epoch_ns = clock.EPOCH_NS
        self.applier = core.ReplicationApplier(self._service)
        node.replication.attach_native(self.applier)
        if server.bus is not None:
            server.bus.attach_native(core.NativeBus(self._service, server.bus.find_publish_transports), self._service.probe)
        self.owns_sockets = sys.platform == "linux"
        self._acceptors: list[SocketAcceptor] = []
        if self.owns_sockets:
            self._poller = core.SocketPoller(self._service)
            server.loop.add_reader(self._poller.fileno(), self._poller.poll)
            self._embed_loop(server.loop)
            node.config.on_change("tcp-keepalive", self._apply_keepalive)

    def _embed_loop(self, loop: asyncio.AbstractEventLoop) -> None:
        """If `loop` is a uvloop, let the native engine poll for that loop's events itself while clients are active."""
        if type(loop).__module__ != "uvloop":
            return
        module = import_module("uvloop.loop")
        if hasattr(module, "libuv_get_loop_t_ptr"):  # uvloop does not document it. Without it, the loop waits for itself.
            self._poller.embed_loop(os.fsencode(module.__file__ or ""), module.libuv_get_loop_t_ptr(loop))

    def close(self) -> None:
        """Stop the native engine from polling for events in place of the event loop, which is about to stop."""
        if self.owns_sockets:
            self._poller.release_loop()

    def _apply_keepalive(self, _interval_s: int) -> None:
        """Apply a new `tcp-keepalive` to the listening sockets, from which new clients inherit it."""
        for acceptor in self._acceptors:
            if acceptor.is_open:
                set_client_options(acceptor.socket, self._server.config)

    def listen(self, sock: socket.socket, backlog: int) -> SocketAcceptor:
        """Start accepting clients for the native engine on the bound socket `sock`."""
        sock.listen(backlog)
        self._service.counters_lag_ms = _COUNTERS_LAG_MS
        acceptor = SocketAcceptor(self._server.loop, self._poller, sock, partial(Connection, self._server))
        self._acceptors = [*(other for other in self._acceptors if other.is_open), acceptor]
        return acceptor

    def call_after_next_write(self, callback: Callable[[], None]) -> None:
        """Call `callback` once, after the next write on the fast path."""
        self._service.call_after_next_write(callback)

    def create_primary_stream(self, connection: object, fd: int) -> core.PrimaryStream:
        """Return a native reader for the socket `fd` of this replica's `connection` to its primary."""
        return core.PrimaryStream(self._poller, self.applier, connection, fd)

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
    """Has the native engine accept the connections of a listening socket."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        poller: core.SocketPoller,
        sock: socket.socket,
        create_connection: Callable[[], Connection],
    ) -> None:
        """Start accepting connections on the listening socket `sock`, with a `create_connection()` for each."""
        self._loop, self._poller, self._create_connection = loop, poller, create_connection
        self.socket = sock
        self.is_open = True
        self._start_accepting()

    def _start_accepting(self) -> None:
        """Register the listening socket with the engine, unless it has been closed."""
        if self.is_open:
            self._poller.add_listener(self.socket.fileno(), self._create_connection, self._on_error)

    def _on_error(self, number: int) -> None:
        """Pause accepting for a second if file descriptors or memory have run out. Other errors concern one connection."""
        if number in RESOURCE_ERRORS:
            log.warning("Accepting client connection: %s", os.strerror(number))
            self._poller.remove_listener(self.socket.fileno())
            self._loop.call_later(ACCEPT_RETRY_S, self._start_accepting)

    def close(self) -> None:
        """Stop accepting and close the listening socket."""
        if self.is_open:
            self.is_open = False
            self._poller.remove_listener(self.socket.fileno())
            self.socket.close()
