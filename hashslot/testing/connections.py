"""Minimal blocking connections that the test API uses to control nodes, without a client library."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Sequence
from typing import Any

import hiredis

Request = Sequence[Any]

_SOCKET_TIMEOUT_S = 30.0


class BlockingConnection:
    """A blocking RESP connection to one node, authenticated with `password` if one is given."""

    def __init__(self, host: str, port: int, password: str = "") -> None:
        """Connect to the node at `host`:`port`, and send AUTH if there is a `password`.

        Raises: OSError if connecting or authenticating fails.
        """
        self._socket = socket.create_connection((host, port), _SOCKET_TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._reader = hiredis.Reader()
        if password:
            self.send([["AUTH", password]])
            self.receive(1)

    def send(self, requests: Iterable[Request]) -> None:
        """Send `requests` as a pipeline without waiting for replies.

        Raises: OSError if the connection fails.
        """
        self._socket.sendall(b"".join(hiredis.pack_command(tuple(request)) for request in requests))

    def receive(self, count: int) -> list[Any]:
        """Read and return the next `count` replies.

        Raises: OSError if the connection fails or a reply is an error.
        """
        replies: list[Any] = []
        while len(replies) < count:
            reply = self._reader.gets()
            if reply is not False:
                if isinstance(reply, Exception):
                    raise OSError(str(reply))
                replies.append(reply)
                continue
            data = self._socket.recv(65536)
            if not data:
                raise ConnectionResetError("the node has closed the connection")
            self._reader.feed(data)
        return replies

    def close(self) -> None:
        self._socket.close()


class BlockingConnectionPool:
    """One connection per node address, opened on first use."""

    def __init__(self, password: str) -> None:
        """Create an empty pool that connects to each node on first use, and sends AUTH if there is a `password`."""
        self._password = password
        self._connections: dict[tuple[str, int], BlockingConnection] = {}

    def execute(self, addresses: Iterable[tuple[str, int]], *requests: Request) -> list[list[Any]]:
        """Send `requests` to all `addresses`, so that the nodes work in parallel, and return one list of replies per node.

        Raises: OSError if a connection fails or a reply is an error. The next call reconnects.
        """
        targets = list(addresses)
        for address in targets:
            if address not in self._connections:
                self._connections[address] = BlockingConnection(*address, self._password)
        try:
            for address in targets:
                self._connections[address].send(requests)
            return [self._connections[address].receive(len(requests)) for address in targets]
        except OSError:
            self.drop(targets)
            raise

    def drop(self, addresses: Iterable[tuple[str, int]]) -> None:
        """Close and forget the connections to `addresses`."""
        for address in addresses:
            if connection := self._connections.pop(address, None):
                connection.close()

    def close(self) -> None:
        """Close all connections."""
        self.drop(list(self._connections))
