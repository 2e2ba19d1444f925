"""What a test's helper says to the nodes: one connection to each, and the same question to many at the same time."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Sequence
from typing import Any

import hiredis

Request = Sequence[Any]

_SOCKET_TIMEOUT_S = 30.0


class BlockingConnection:
    """A connection to one node."""

    def __init__(self, host: str, port: int, password: str = "") -> None:
        self._socket = socket.create_connection((host, port), _SOCKET_TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._reader = hiredis.Reader()
        if password:
            self.send([["AUTH", password]])
            self.receive(1)

    def send(self, requests: Iterable[Request]) -> None:
        """Ask without waiting. OSError."""
        self._socket.sendall(b"".join(hiredis.pack_command(tuple(one)) for one in requests))

    def receive(self, count: int) -> list[Any]:
        """The next replies. OSError, also when one of them is an error."""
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
        """Let go of it."""
        self._socket.close()


class BlockingConnectionPool:
    """Connections to nodes by address, made when they are used."""

    def __init__(self, password: str) -> None:
        self._password = password
        self._connections: dict[tuple[str, int], BlockingConnection] = {}

    def execute(self, addresses: Iterable[tuple[str, int]], *requests: Request) -> list[list[Any]]:
        """The replies of each of these nodes, which work at the same time. OSError, and a new connection next time."""
        asked = list(addresses)
        for one in asked:
            if one not in self._connections:
                self._connections[one] = BlockingConnection(*one, self._password)
        try:
            for one in asked:
                self._connections[one].send(requests)
            return [self._connections[one].receive(len(requests)) for one in asked]
        except OSError:
            self.drop(asked)
            raise

    def drop(self, addresses: Iterable[tuple[str, int]]) -> None:
        """Let go of the connections to these nodes."""
        for one in addresses:
            if link := self._connections.pop(one, None):
                link.close()

    def close(self) -> None:
        """Let go of all."""
        self.drop(list(self._connections))
