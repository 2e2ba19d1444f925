"""Stands in for a client's transport while an injected fault separates the client from this node. Performs I/O.

A real network neither delivers output across a partition, nor lets a disconnect overtake the requests that were sent before
it. The sockets of a test server do both, because its faults are only simulated.
"""

import asyncio
from collections.abc import Callable
from typing import Any, cast


class TransportWrapper:
    """A stand-in for the transport `inner`, to which it passes all that a subclass does not define."""

    def __init__(self, inner: asyncio.Transport) -> None:
        """Wrap a client's transport `inner`."""
        self.inner = inner

    def __getattr__(self, name: str) -> Any:
        """Return the attribute of `inner`."""
        return getattr(self.inner, name)


def insert_wrapper(transport: asyncio.Transport, wrap: Callable[[asyncio.Transport], TransportWrapper]) -> asyncio.Transport:
    """Apply `wrap` to the real transport beneath any wrappers in `transport`, and return the outermost transport.

    The new wrapper therefore stays when a partition ends.
    """
    if isinstance(transport, TransportWrapper):
        transport.inner = insert_wrapper(transport.inner, wrap)
        return transport
    return cast(asyncio.Transport, wrap(transport))


class PartitionedTransport(TransportWrapper):
    """Holds back all output, and the closing of the connection, until `reconnect`."""

    def __init__(self, inner: asyncio.Transport) -> None:
        """Wrap a client's transport `inner`, to hold back its output during a simulated network partition."""
        super().__init__(inner)
        self._output: list[bytes] = []
        self._output_bytes = 0
        self._is_closing = False

    def write(self, data: bytes, *, is_first: bool = False) -> None:
        """Hold `data` until the simulated partition ends, or drop it if the connection is closing.

        With `is_first`, it is held in either case, ahead of the other output.
        """
        if is_first or not self._is_closing:
            self._output.insert(0 if is_first else len(self._output), data)
            self._output_bytes += len(data)

    def get_write_buffer_size(self) -> int:
        """Return the number of bytes that have not been sent."""
        return self._output_bytes + self.inner.get_write_buffer_size()

    def is_closing(self) -> bool:
        """Return whether either side has closed the connection."""
        return self._is_closing or self.inner.is_closing()

    def close(self) -> None:
        """Stop reading from the client, and close the connection once the simulated partition ends."""
        if not self.is_closing():
            self.inner.pause_reading()
        self._is_closing = True

    def abort(self) -> None:
        """Drop the output held for the client, and close the connection once the simulated partition ends."""
        self._output, self._output_bytes = [], 0
        self.close()

    def reconnect(self) -> None:
        """End the simulated partition: send the client the held output, then close the connection if that was requested."""
        for data in self._output:
            if not self.inner.is_closing():
                self.inner.write(data)
        if self._is_closing:
            self.inner.close()


class OrphanedTransport(asyncio.Transport):
    """Discards the replies to a client that has disconnected before its requests could run."""

    def __init__(self, on_closed: Callable[[], object]) -> None:
        """Create a stand-in transport for a client that has disconnected while an injected fault delays its requests.

        `on_closed` is called once, when the node closes the connection too.
        """
        super().__init__()
        self._on_closed: Callable[[], object] | None = on_closed

    def write(self, data: bytes | bytearray | memoryview[Any]) -> None:
        """Discard `data`, because the client has already disconnected."""

    def get_write_buffer_size(self) -> int:
        """Return 0: the client has disconnected, so its output is discarded instead of buffered."""
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Ignore the limits: the client has disconnected, so no output is buffered."""

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """Ignore `protocol`, because there will be no more input."""

    def pause_reading(self) -> None:
        """Do nothing, because all input has been read."""

    resume_reading = pause_reading

    def is_closing(self) -> bool:
        """Return whether the node has closed the connection."""
        return self._on_closed is None

    def close(self) -> None:
        """Close this stand-in for a disconnected client's transport, by calling `on_closed` unless that has been done."""
        on_closed, self._on_closed = self._on_closed, None
        if on_closed is not None:
            on_closed()

    abort = close
