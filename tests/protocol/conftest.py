"""Fixtures that run hashslot and redis-server as processes, and exchange raw bytes with them."""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from tests.servers import start

TIMEOUT_S = 10
PASSWORD = "secret"


@dataclass
class RawServer:
    """A running server."""

    name: str
    port: int

    def connect(self) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self.port), timeout=TIMEOUT_S)

    def exchange(self, *chunks: bytes) -> bytes:
        """Send `chunks` on a new connection, and return everything received until the server closes it.

        Raises: TimeoutError if the connection stays open.
        """
        with self.connect() as sock:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # A server that closes with unread input resets the connection, possibly while we are still sending.
            with contextlib.suppress(ConnectionError):
                for number, chunk in enumerate(chunks):
                    if number:
                        time.sleep(0.01)
                    sock.sendall(chunk)
            return self.read_until_closed(sock)

    @staticmethod
    def read_until_closed(sock: socket.socket) -> bytes:
        answer = bytearray()
        with contextlib.suppress(ConnectionError):
            while chunk := sock.recv(65_536):
                answer += chunk
        return bytes(answer)


@contextlib.contextmanager
def run_server(kind: str, password: str = "") -> Iterator[RawServer]:
    """Run a server for the duration of the block."""
    with start(kind, password=password) as server:
        yield RawServer(kind, server.port)


@pytest.fixture(scope="module")
def redis70() -> Iterator[RawServer]:
    with run_server("redis") as peer:
        yield peer


@pytest.fixture(scope="module")
def ours() -> Iterator[RawServer]:
    with run_server("hashslot") as peer:
        yield peer


@pytest.fixture(scope="module")
def locked_redis70() -> Iterator[RawServer]:
    with run_server("redis", PASSWORD) as peer:
        yield peer


@pytest.fixture(scope="module")
def locked_ours() -> Iterator[RawServer]:
    with run_server("hashslot", PASSWORD) as peer:
        yield peer
