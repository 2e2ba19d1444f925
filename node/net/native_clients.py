"""Clients of a node that runs the native engine: on Linux it has their sockets itself, else it stands in front of the loop's
transports. I/O."""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
import sys
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from hashslot.node.engine.choice import NATIVE
from hashslot.node.net.clock import CLOCK
from hashslot.node.net.connection import Connection

if TYPE_CHECKING:
    from hashslot.node.net.encryption import TlsSession
    from hashslot.node.net.server import NodeServer

if NATIVE:
    from hashslot.node.engine.native import core

log = logging.getLogger("hashslot")

_ACCEPTS_PER_ITERATION = 32
"""So many connections are accepted in one loop turn."""
_RESOURCE_ERRORS = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)
_ACCEPT_RETRY_S = 1.0

PROTECTED_MODE_ERROR = (
    "DENIED Redis is running in protected mode because protected mode is enabled and no password is set for the "
    "default user. In this mode connections are only accepted from the loopback interface. If you want to connect from "
    "external computers to Redis you may adopt one of the following solutions: 1) Just disable protected mode sending "
    "the command 'CONFIG SET protected-mode no' from the loopback interface by connecting to Redis from the same host "
    "the server is running, however MAKE SURE Redis is not publicly accessible from internet if you do so. Use CONFIG "
    "REWRITE to make this change permanent. 2) Alternatively you can just disable the protected mode by editing the "
    "Redis configuration file, and setting the protected mode option to 'no', and then restarting the server. 3) If "
    "you started the server manually just for testing, restart it with the '--protected-mode no' option. 4) Set up an "
    "authentication password for the default user. NOTE: You only need to do one of the above things in order for the "
    "server to start accepting connections from the outside."
)
"""What a client is told that protected mode keeps out."""


class NativeClients:
    """Gives a server's clients to the native engine. has_sockets: whether it can have their sockets."""

    def __init__(self, server: NodeServer) -> None:
        node, self._server = server.node, server
        cluster = node.cluster
        served, readable = (
            (bytearray(b"\1"), bytearray(1)) if cluster is None else (cluster.served_slots, cluster.readable_slots)
        )
        clock = time.CLOCK_MONOTONIC if CLOCK is None else CLOCK
        self._service = core.NativeService(node, server.loop, server.guard, server.send_stream, served, readable, clock)
        node.replication.native_apply = core.ReplicationApplier(self._service)
        self.owns_sockets = sys.platform == "linux"
        if self.owns_sockets:
            self._poller = core.SocketPoller(self._service)
            server.loop.add_reader(self._poller.fileno(), self._poller.poll)

    def listen(self, plain: socket.socket, backlog: int) -> SocketAcceptor:
        """Let clients in on a bound socket."""
        plain.listen(backlog)
        return SocketAcceptor(self._server.loop, plain, lambda client: self._poller.add(client, Connection(self._server)))

    def adopt_tls_client(self, plain: socket.socket, tls: TlsSession, come: bytes, owed: bytes) -> None:
        """Have a client that has shaken hands. come: what it has sent since; owed: what it is still to get."""
        self._poller.add_tls(plain, Connection(self._server), tls, come, owed)

    def create_protocol(self, *, unix: bool = False) -> asyncio.BaseProtocol:
        """For a client whose socket the event loop has."""
        return core.TransportAdapter(self._service, Connection(self._server, unix))


class SocketAcceptor:
    """Accepts connections on a listening socket until it is closed."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, plain: socket.socket, connected: Callable[[socket.socket], None]
    ) -> None:
        self._loop = loop
        self._socket = plain
        self._on_connected = connected
        self._open = True
        self._start_accepting()

    def _start_accepting(self) -> None:
        if self._open:
            self._loop.add_reader(self._socket.fileno(), self._accept)

    def _accept(self) -> None:
        for _ in range(_ACCEPTS_PER_ITERATION):
            try:
                client, _address = self._socket.accept()
            except (BlockingIOError, InterruptedError, ConnectionAbortedError):
                return
            except OSError as error:
                if error.errno not in _RESOURCE_ERRORS:
                    raise
                log.warning("Accepting client connection: %s", error.strerror)
                self._loop.remove_reader(self._socket.fileno())
                self._loop.call_later(_ACCEPT_RETRY_S, self._start_accepting)
                return
            client.setblocking(False)
            self._on_connected(client)

    def close(self) -> None:
        """Let nobody in any more."""
        if self._open:
            self._open = False
            self._loop.remove_reader(self._socket.fileno())
            self._socket.close()
