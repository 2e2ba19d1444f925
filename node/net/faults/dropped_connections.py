"""Drops clients' connections silently, as a firewall does that has forgotten them (REHEARSE DROP). Performs I/O: sockets.

Neither side notices: the node keeps each client, with its subscriptions and blocked requests, and its output is lost. A
duplicate of each socket stays open, so that the client does not even notice if the node closes the connection.
"""

import asyncio
import socket
import struct
import sys
from array import array
from collections.abc import Iterable
from contextlib import suppress

from hashslot.node.net.clients.connection import Connection
from hashslot.node.net.faults.interrupted_transport import TransportWrapper, insert_wrapper
from hashslot.node.state.client import Client

_SO_ATTACH_FILTER = 26
_ACCEPT_NOTHING = struct.pack("HBBI", 0x06, 0, 0, 0)
"""The classic BPF instruction `ret #0`."""
_NO_LINGER = struct.pack("HH" if sys.platform == "win32" else "ii", 1, 0)
_PEER_REQUESTS = (
    b"CLUSTER FAILOVER", b"CLUSTER MIGRATESLOTS", b"CLUSTER SETSLOT", b"CLUSTER SYNCSLOTS", b"FT._CATALOG", b"FT._FORWARD",
    b"FT._GATHER", b"FT._SETCATALOG", b"REPLCONF", b"RESTORE-ASKING",
)  # fmt: skip
"""How the requests begin that nodes send to each other's client ports."""


class DroppedConnections:
    """The connections that a test has dropped."""

    def __init__(self) -> None:
        """Start without dropped connections."""
        self._count = 0
        self._sockets: dict[Client, socket.socket] = {}
        """The duplicate of each dropped client's socket."""

    def update(self, count: int, connections: Iterable[Connection]) -> None:
        """Drop the applications' `connections` if the `count` of drops has changed. If it is 0, close the dropped ones."""
        if count == self._count:
            return
        self._count = count
        if not count:
            self._close_all()
            return
        for connection in connections:
            client = connection.client
            is_open = client.fd >= 0 and not connection.transport.is_closing()
            if is_open and client.is_application and not _is_peer(client):
                self._drop(connection)

    def _drop(self, connection: Connection) -> None:
        """Let nothing pass over `connection` from now on."""
        client = connection.client
        borrowed = socket.socket(fileno=client.fd)
        try:
            borrowed.setblocking(False)  # `dup` applies this object's mode to the socket that both descriptors share.
            self._sockets[client] = duplicate = borrowed.dup()
        finally:
            borrowed.detach()
        with suppress(OSError):  # It must end with a reset: a FIN could wait behind data that is never acknowledged.
            duplicate.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
        _discard_packets(duplicate)
        client.fd = -1  # Otherwise `Connection.abort` would shut the socket down.
        connection.transport = insert_wrapper(connection.transport, _SilentTransport)
        client.recheck_fast_path()

    def _close_all(self) -> None:
        """Close the dropped connections, so that their clients notice."""
        for client, duplicate in self._sockets.items():
            if not client.closing:
                client.close()
            duplicate.close()
        self._sockets.clear()


class _SilentTransport(TransportWrapper):
    """Reads nothing, and discards all output."""

    def __init__(self, inner: asyncio.Transport) -> None:
        """Wrap `inner`, and stop reading from it."""
        super().__init__(inner)
        inner.pause_reading()

    def write(self, data: bytes) -> None:
        """Discard `data`."""

    def resume_reading(self) -> None:
        """Do nothing, because the client's requests must never arrive."""

    def close(self) -> None:
        """Close the node's descriptor, without the alert that TLS would send."""
        if (tls := self.inner.get_extra_info("encryption")) is not None:
            tls.create_close_notify()  # A session creates it only once. The native engine sends it even in `abort`.
        self.inner.abort()

    abort = close


def _is_peer(client: Client) -> bool:
    """Return whether `client` is another node. Only its requests show that."""
    return b" ".join(client.last_request).upper().startswith(_PEER_REQUESTS)


def _discard_packets(sock: socket.socket) -> None:
    """Make Linux discard all packets for `sock`, so that the client's TCP keepalive gets no answer either.

    Unlike a firewall rule, a socket filter needs no privileges. Without one, the kernel still acknowledges what it receives.
    """
    if sys.platform == "linux":
        program = array("B", _ACCEPT_NOTHING)
        address, _ = program.buffer_info()
        with suppress(OSError):
            sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, struct.pack("HP", 1, address))
