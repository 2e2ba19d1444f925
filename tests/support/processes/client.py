"""The blocking client of tests and benchmarks. It costs little CPU time, because hiredis parses the replies."""

import select
import socket
from collections.abc import Iterable, Sequence
from itertools import islice
from types import TracebackType
from typing import Any, Self

import hiredis

from tests.support.patience import scale_timeout

BATCH_SIZE = 500
_CHUNK = 1 << 16


class RequestFailed(Exception):
    """A server has answered with an error, or not at all."""


class ConnectionClosed(RequestFailed, ConnectionError):
    """A server has closed the connection before it answered."""


def encode(*args: str | bytes | int) -> bytes:
    """Encode one request in RESP."""
    packed: bytes = hiredis.pack_command(args)  # type: ignore[arg-type]  # the stubs mean a tuple of one
    return packed


class PipeliningClient:
    """One connection. Its methods raise RequestFailed on an error reply or a disconnect.

    `who` names the server in error messages. With `allow_errors`, error replies are returned instead of raised, and with
    `loading` only LOADING errors are.
    """

    def __init__(
        self, port: int, who: str = "server", timeout_s: float = 60.0, *, loading: bool = False, allow_errors: bool = False
    ) -> None:
        self._who = who
        self._loading = loading
        self._allows_errors = allow_errors
        self._socket = socket.create_connection(("127.0.0.1", port), scale_timeout(timeout_s))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._reader = hiredis.Reader()

    def execute(self, *args: str | bytes | int) -> Any:
        """Send one request and return its reply."""
        return self.execute_batch([encode(*args)])[0]

    def execute_pipeline(self, requests: Iterable[Iterable[str | bytes | int]]) -> list[Any]:
        """Encode `requests`, send them in one write, and return their replies."""
        return self.execute_batch([encode(*request) for request in requests])

    def read_info_number(self, name: str) -> int:
        """Return `evicted_keys`, or a numeric field of INFO memory."""
        section = "stats" if name == "evicted_keys" else "memory"
        return int(self.execute("INFO", section).partition(b"\n%b:" % name.encode())[2].split()[0])

    def send_without_waiting(self, requests: Sequence[bytes]) -> None:
        """Send encoded requests without waiting for replies."""
        self._socket.sendall(b"".join(requests))

    def execute_batch(self, requests: Sequence[bytes], *, allow_errors: bool = False) -> list[Any]:
        """Send encoded requests as one pipeline, and return their replies."""
        self.send_without_waiting(requests)
        return self.read_replies(len(requests), allow_errors=allow_errors)

    def is_readable(self) -> bool:
        """Return whether the server has begun to send a reply."""
        return bool(select.select([self._socket], [], [], 0)[0])

    def read_replies(self, count: int, *, allow_errors: bool = False) -> list[Any]:
        """Wait for the next `count` replies or messages, and return them."""
        replies: list[Any] = []
        while len(replies) < count:
            reply = self._reader.gets()
            if reply is False:
                chunk = self._socket.recv(_CHUNK)
                if not chunk:
                    raise ConnectionClosed(f"{self._who}: closed the connection")
                self._reader.feed(chunk)
            elif isinstance(reply, hiredis.ReplyError) and not (allow_errors or self._tolerates(reply)):
                raise RequestFailed(f"{self._who}: answered {reply}")
            else:
                replies.append(reply)
        return replies

    def _tolerates(self, error: Exception) -> bool:
        return self._allows_errors or (self._loading and str(error).startswith("LOADING"))

    def execute_all(self, requests: Iterable[bytes], batch_size: int = BATCH_SIZE) -> None:
        """Send any number of encoded requests in pipelines of `batch_size`, discarding the replies."""
        rest = iter(requests)
        while chunk := list(islice(rest, batch_size)):
            self.execute_batch(chunk)

    def close(self) -> None:
        self._socket.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.close()
