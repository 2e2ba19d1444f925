"""Minimal blocking connections that the test API uses to control nodes, without a client library."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import hiredis

if TYPE_CHECKING:
    import ssl

Request = Sequence[Any]
HostPort = tuple[str, int]

_SOCKET_TIMEOUT_S = 30.0


class RefusedRequest(OSError):
    """A node has replied with an error. The connection is still usable."""


class BlockingConnection:
    """A blocking RESP connection to one node, authenticated with `password` if one is given."""

    def __init__(self, host: str, port: int, password: str = "", tls: ssl.SSLContext | None = None) -> None:
        """Connect to the node at `host`:`port`, with TLS if `tls` is given, and send AUTH if there is a `password`.

        Raises: OSError if connecting or authenticating fails.
        """
        self._socket = socket.create_connection((host, port), _SOCKET_TIMEOUT_S)
        self._reader = hiredis.Reader()
        try:
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls is not None:
                self._socket = tls.wrap_socket(self._socket)
            if password:
                self.send([["AUTH", password]])
                self.receive(1)
        except OSError:
            self.close()
            raise

    def send(self, requests: Iterable[Request]) -> None:
        """Send `requests` as a pipeline without waiting for replies.

        Raises: OSError if the connection fails.
        """
        self._socket.sendall(b"".join(hiredis.pack_command(tuple(request)) for request in requests))

    def receive(self, count: int) -> list[Any]:
        """Read and return the next `count` replies.

        Raises: RefusedRequest, after reading them all, if one is an error; any other OSError if the connection fails.
        """
        replies: list[Any] = []
        while len(replies) < count:
            reply = self._reader.gets()
            if reply is not False:
                replies.append(reply)
                continue
            data = self._socket.recv(65536)
            if not data:
                raise ConnectionResetError("the node has closed the connection")
            self._reader.feed(data)
        for reply in replies:
            if isinstance(reply, Exception):
                raise RefusedRequest(str(reply))
        return replies

    def close(self) -> None:
        self._socket.close()


class BlockingConnectionPool:
    """One connection per node address, opened on first use. Threads take turns."""

    def __init__(self, password: str, client_name: bytes = b"") -> None:
        """Create an empty pool whose connections send AUTH if there is a `password`, and take any `client_name`."""
        self._password = password
        self._client_name = client_name
        self.passwords: dict[HostPort, str] = {}
        """The passwords of the nodes that have one of their own."""
        self.tls: ssl.SSLContext | None = None
        self._connections: dict[HostPort, BlockingConnection] = {}
        self._lock = threading.RLock()

    def execute(self, addresses: Iterable[HostPort], *requests: Request) -> list[list[Any]]:
        """Send `requests` to all `addresses`, so that the nodes work in parallel, and return one list of replies per node.

        Raises: OSError if a connection fails or a reply is an error. The next call reconnects.
        """
        return self.execute_each(dict.fromkeys(addresses, requests))

    def execute_each(self, requests: Mapping[HostPort, Sequence[Request]]) -> list[list[Any]]:
        """Like `execute`, but with separate requests for each address."""
        with self._lock:
            reused = requests.keys() & self._connections.keys()
            try:
                connections = [self._connect(address) for address in requests]
                for connection, pipeline in zip(connections, requests.values(), strict=True):
                    with suppress(ConnectionError):  # Reading the replies fails too.
                        connection.send(pipeline)
                results = [self._receive(address, pipeline, address in reused) for address, pipeline in requests.items()]
            except BaseException:  # Unread replies would be taken for those of later requests.
                self.drop(requests)
                raise
        for result in results:
            if isinstance(result, RefusedRequest):
                raise result
        return [result for result in results if isinstance(result, list)]

    def _connect(self, address: HostPort) -> BlockingConnection:
        """Return the connection to `address`, opening it if necessary."""
        if address not in self._connections:
            connection = BlockingConnection(*address, self.passwords.get(address, self._password), self.tls)
            self._connections[address] = connection
            if self._client_name:
                connection.send([["CLIENT", "SETNAME", self._client_name]])
                with suppress(RefusedRequest):  # An ACL may forbid it.
                    connection.receive(1)
        return self._connections[address]

    def _receive(self, address: HostPort, requests: Sequence[Request], may_retry: bool) -> list[Any] | RefusedRequest:
        """Return the replies to `requests`, or the first error among them.

        With `may_retry`, they are sent again if the node had closed the connection, as after CLIENT KILL.
        """
        try:
            return self._connections[address].receive(len(requests))
        except RefusedRequest as error:
            return error
        except ConnectionError:
            if not may_retry:
                raise
        self.drop([address])
        self._connect(address).send(requests)
        return self._receive(address, requests, may_retry=False)

    def drop(self, addresses: Iterable[HostPort]) -> None:
        """Close and forget the connections to `addresses`."""
        for address in addresses:
            if connection := self._connections.pop(address, None):
                connection.close()

    def close(self) -> None:
        """Close all connections."""
        self.drop(list(self._connections))
