"""An actor's connection to one node, on a simulated or a real event loop."""

import asyncio
import ssl
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

import hiredis

from hashslot.node.net.transport.encryption import TlsSession
from tests.support.simulated.actors import Actors, Finding

Request = Sequence[bytes | str | int]
PATIENCE_S = 90.0
"""Longer than any operation or fault keeps a client waiting."""


class ErrorReply(Exception):
    """An error from a node, which is returned like any other reply."""

    @property
    def code(self) -> str:
        return str(self).partition(" ")[0]


class ConnectionLost(Exception):
    """The node has closed the connection, or refuses to accept one."""


class Connection(asyncio.Protocol):
    """A RESP connection. Pushes go to `on_push`, and all other replies wait for `read`.

    After waiting for `timeout_s`, it counts as lost. Without a timeout, a node that does not answer is a finding.
    """

    def __init__(self, actors: Actors, name: str, tls: ssl.SSLContext | None, timeout_s: float | None = None) -> None:
        self.name = name
        self.is_closed = False
        self.on_push: Callable[[list[Any]], None] = lambda push: None
        self.replies: deque[Any] = deque()
        self.transport: Any = None
        self._actors, self._timeout_s = actors, timeout_s
        self._tls = None if tls is None else TlsSession(tls, server_side=False)
        self._reader = hiredis.Reader(replyError=ErrorReply, notEnoughData=...)
        self._news: asyncio.Future[None] | None = None

    def open(self, host: str, port: int) -> None:
        """Connect, and complete the TLS handshake. Raises: ConnectionLost."""
        try:
            connecting = self._actors.loop.create_connection(lambda: self, host, port)
            self._actors.run_coroutine(asyncio.wait_for(connecting, self._timeout_s))
        except OSError as error:
            raise ConnectionLost(f"{self.name}: {error}") from None
        if (tls := self._tls) is not None:
            self.data_received(b"")
            self._wait_until(lambda: tls.ready, "the TLS handshake")

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport

    def connection_lost(self, exc: Exception | None) -> None:
        self.is_closed = True
        self._wake()

    def data_received(self, data: bytes) -> None:
        if self._tls is not None:
            data = self._tls.decrypt(data)
            if output := self._tls.take_pending_output():
                self.transport.write(output)
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not ...:
            (self.on_push if isinstance(reply, hiredis.PushNotification) else self.replies.append)(reply)
        self._wake()

    def _wake(self) -> None:
        if self._news is not None and not self._news.done():
            self._news.set_result(None)

    def _wait_until(self, holds: Callable[[], object], what: str) -> None:
        while not holds():
            if self.is_closed:
                raise ConnectionLost(f"{self.name} has closed the connection")
            self._news = self._actors.loop.create_future()
            self._actors.wait(self._news, self._timeout_s or PATIENCE_S)
            if not self._news.done() and self._timeout_s:
                self.close()
                raise ConnectionLost(f"{self.name} does not answer")
            if not self._news.done():
                raise Finding("no reply", f"waited {PATIENCE_S:g} s for {what} from {self.name}")

    def send(self, requests: Sequence[Request]) -> None:
        """Send `requests` as a pipeline."""
        data = b"".join(hiredis.pack_command(tuple(request)) for request in requests)
        if not self.transport.is_closing():
            self.transport.write(data if self._tls is None else self._tls.encrypt(data))

    def read(self) -> Any:
        """Return the next reply. Raises: ConnectionLost."""
        self._wait_until(self.replies.__len__, "a reply")
        return self.replies.popleft()

    def call_many(self, requests: Sequence[Request]) -> list[Any]:
        """Send `requests` as a pipeline, and return their replies."""
        self.send(requests)
        return [self.read() for _ in requests]

    def call(self, *request: bytes | str | int) -> Any:
        """Return the reply to a request that must succeed."""
        (reply,) = self.call_many([request])
        if isinstance(reply, ErrorReply):
            raise Finding("refused request", f"{self.name} answered {str(request)[:200]} with {reply}")
        return reply

    def close(self) -> None:
        self.is_closed = True
        self.transport.abort()
