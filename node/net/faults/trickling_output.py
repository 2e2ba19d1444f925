"""Sends a client's reply in small pieces, as a congested network does (REHEARSE ANSWER ... TRICKLE). I/O: timers."""

import asyncio
from collections import deque
from functools import partial

from hashslot.node.net.clients.connection import Connection
from hashslot.node.net.faults.interrupted_transport import TransportWrapper, insert_wrapper
from hashslot.node.protocol.output_labels import Reveals, add_label

_STEP_MS = 10


def trickle_next_output(connection: Connection, duration_ms: int) -> None:
    """Spread the next write to `connection` evenly over `duration_ms`. Later output waits for it."""
    if not hasattr(connection.transport, "spread_next_write"):
        connection.transport = insert_wrapper(connection.transport, partial(_TricklingTransport, connection))
    connection.transport.spread_next_write(duration_ms)  # type: ignore[attr-defined]


class _TricklingTransport(TransportWrapper):
    """Stands in for a client's transport until its output has trickled out."""

    def __init__(self, connection: Connection, inner: asyncio.Transport) -> None:
        """Wrap `inner`, the transport of `connection`, and start the timer."""
        super().__init__(inner)
        self._connection = connection
        self._loop = asyncio.get_running_loop()
        self._writes: deque[tuple[bytes, int]] = deque()
        """The data of each unfinished write, and the number of steps that it takes."""
        self._steps_done = 0
        """How many steps of the first write are over."""
        self._next_steps = 0
        self._unsent_bytes = 0
        self._is_closing = False
        # In synchronous mode, the native engine could not replace a part of a reply with an error.
        connection.bypass_native_engine(True)
        self._schedule_step(self._loop.time())

    def spread_next_write(self, duration_ms: int) -> None:
        """Make the next write take `duration_ms`."""
        self._next_steps = 1 + -(-duration_ms // _STEP_MS)  # Its first step may come at once.

    def write(self, data: bytes) -> None:
        """Queue `data`, which must not have to wait for replicas or for the disk any more."""
        if not self._is_closing:
            self._writes.append((data, self._next_steps or 1))
            self._unsent_bytes += len(data)
            self._next_steps = 0

    def get_write_buffer_size(self) -> int:
        """Return the number of bytes that have not been sent."""
        return self._unsent_bytes + self.inner.get_write_buffer_size()

    def is_closing(self) -> bool:
        """Return whether either side has closed the connection."""
        return self._is_closing or self.inner.is_closing()

    def close(self) -> None:
        """Stop reading, and close the connection after the queued output."""
        if not self.is_closing():
            self.inner.pause_reading()
        self._is_closing = True

    def _schedule_step(self, last_due_s: float) -> None:
        """Set the timer for the step after the one that was due at `last_due_s`. Steps do not catch up after a stall."""
        due_s = max(last_due_s + _STEP_MS / 1000, self._loop.time())
        self._loop.call_at(due_s, self._step, due_s)

    def _step(self, due_s: float) -> None:
        """Send the next piece. If nothing is left, close the connection or give it its own transport back."""
        if self.inner.is_closing():
            return
        if piece := self._take_piece():
            self.inner.write(add_label(piece, Reveals.NOTHING))
        connection = self._connection
        is_outermost = getattr(connection.transport, "inner", None) is self.inner
        if self._is_closing and not self._writes:
            self.inner.close()
        elif self._writes or self._next_steps or connection.is_holding_output or not is_outermost:
            self._schedule_step(due_s)
        else:
            connection.transport = self.inner
            connection.bypass_native_engine(False)

    def _take_piece(self) -> bytes:
        """Remove and return the output of one step."""
        parts = []
        while self._writes:
            data, steps = self._writes[0]
            start = len(data) * self._steps_done // steps
            self._steps_done += 1
            parts.append(data[start : len(data) * self._steps_done // steps])
            if self._steps_done < steps:
                break
            self._writes.popleft()
            self._steps_done = 0
        self._unsent_bytes -= sum(map(len, parts))
        return b"".join(parts)
