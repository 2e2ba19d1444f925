"""Pipelined requests, recorded as a history for the checker of `hashslot verify`.

That command's own clients send one request at a time, to keys and nodes of their choice. Tests of faults must choose both,
and must see the replies that arrived before a connection broke in the middle of a pipeline.
"""

import socket
import time
from collections.abc import Iterator, Sequence
from typing import Any

from hashslot.client.asynchronous import NoReplyError
from hashslot.client.replies import Address, ReplyReader, Request, encode_requests
from hashslot.verify.history import Action, Operation
from hashslot.verify.workload import classify_reply
from tests.support.closing import ClosedOnExit


class RecordingConnection(ClosedOnExit):
    """A blocking connection that never repeats a request. The constructor raises OSError if it cannot connect."""

    def __init__(self, address: Address, timeout_s: float, history: list[Operation]) -> None:
        self.error: NoReplyError | None = None
        """Why the connection has become unusable."""
        self._socket = socket.create_connection(address, timeout_s)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._node = f"{address[0]}:{address[1]}"
        self._history = history
        self._reader = ReplyReader()
        self._sent_s = 0.0

    def send(self, requests: Sequence[Request]) -> Iterator[Any]:
        """Send `requests` now, and return an iterator that waits for their replies. A missing reply is a NoReplyError."""
        self._sent_s = time.monotonic()
        try:
            self._socket.sendall(encode_requests(requests))
        except OSError as error:
            self._fail(error)
        return self._receive(len(requests))

    def record(self, action: Action, key: str, reply: Any, value: int, elements: Sequence[int] = ()) -> Operation:
        """Add a request of the latest pipeline to the history, and return it. Its `reply` has just arrived."""
        outcome = classify_reply(reply)
        operation = Operation(action, key, outcome, self._sent_s, time.monotonic(), value, elements, self._node)
        self._history.append(operation)
        return operation

    def close(self) -> None:
        self._socket.close()

    def _receive(self, count: int) -> Iterator[Any]:
        while count and not self.error:
            try:
                self._reader.feed(self._socket.recv(1 << 16))
            except OSError as error:
                self._fail(error)
            replies = self._reader.take_all()
            count -= len(replies)
            yield from replies
        yield from [self.error] * count

    def _fail(self, error: OSError) -> None:
        self.error = NoReplyError(f"{self._node}: {error}")
        self.close()
