"""A replica's connection to its primary: connect, read and reconnect. Performs I/O: sockets.

`node/replication/replica_side.py` interprets the data. On Linux, the native engine takes over the reading
after the sync (`native/net/primary_stream.pxi`), and passes on only the input that needs Python.

While a replica is stalled (suspended, swapped out or blocked), the stream piles up in the kernel of the primary's host. That
kernel goes on sending it even if the primary is killed, but it answers any data from the replica with a reset and discards
the rest. So after a stall, the replica reads what has piled up before it sends its next acknowledgement. A late timer
reveals a stall. The native reader needs none, because it can ask the kernel for the age of its input.
"""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from hashslot.node.assembly.node import Node
from hashslot.node.base.logs import log
from hashslot.node.net import clock
from hashslot.node.net.faults.delayed_input import DelayedInput
from hashslot.node.net.peers.unread import UnreadInput
from hashslot.node.net.transport.transports import NodeConnection, TransportFactory
from hashslot.node.replication.replica_side import ReplicaSide

if TYPE_CHECKING:
    from hashslot.node.native.core import PrimaryStream

_PAUSED_RETRY_S = 0.01
"""How often to check whether a paused replication stream may continue."""
_STALL_S = 0.25
"""The period of the timer that detects a stall, and how late it must be.

Twice this is `UNSENT_STREAM_WAIT_MAX_NS`: during a shorter stall, a cluster's primary acknowledges no unsent write.
"""
_ACK_GAP_MAX_S = 2.0
"""Without that timer, a longer gap between the periodic acknowledgements is a stall, even if no input has waited."""
_CATCH_UP_POLL_S = 0.02
"""After a stall, the replica has caught up when no input has arrived for this long."""
_CATCH_UP_POLLS_MAX = 10
"""Bounds the wait, because the stream of a live primary may never pause."""


class ReplicaLink:
    """Keeps a connection to one primary open until `close`. The node must already be configured as its replica."""

    def __init__(
        self,
        node: Node,
        transports: TransportFactory,
        host: str,
        port: int,
        create_stream: Callable[[object, int], PrimaryStream] | None = None,
    ) -> None:
        """Prepare a replica's self-reconnecting link to its primary at `host` and `port`. `start` begins connecting."""
        assert node.replication.replica_side is not None
        self.node = node
        self.create_stream = create_stream
        """Returns the native reader for a connection and its descriptor. None if the event loop must read."""
        self.loop = transports.loop
        self._transports = transports
        self.replica_side: ReplicaSide = node.replication.replica_side
        self._host = host
        self._port = port
        self._timer: asyncio.TimerHandle | None = None
        self._closed = False
        self.connection: _PrimaryConnection | None = None

    def start(self) -> None:
        """Schedule the first connection attempt."""
        self._timer = self.loop.call_later(0, self._connect)

    def close(self) -> None:
        """Close the connection, and stop reconnecting."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
        self.replica_side.stop()
        if self.connection is not None:
            self.connection.abandon()

    def _connect(self) -> None:
        """Start a connection attempt in the background."""
        self._timer = None
        self.replica_side.on_connecting()
        config = self.node.config
        timeout_s: float = config.repl_timeout
        if config.cluster_enabled:  # TCP's retries grow so far apart that the end of a partition would be noticed late.
            timeout_s = min(timeout_s, max(1.0, config.cluster_node_timeout / 1000))
        self.connection = connection = _PrimaryConnection(self)
        self._transports.connect(connection, self._host, self._port, encrypted=config.tls_replication, timeout_s=timeout_s)

    def apply_network_faults(self) -> None:
        """Release delayed input, or reconnect at once, after a test has changed the partition, the latency or the lag."""
        if self.connection is not None:
            self.connection.leave_fast_path()
            is_up = self.connection.is_open and not self.connection.transport.is_closing()
            if is_up and self.connection.delayed_input:
                self.connection.delayed_input.release(self.node.fault_injection.lag_ms)
        elif self._timer is not None:
            self._timer.cancel()
            self._connect()

    def on_disconnected(self, reason: str = "") -> None:
        """Mark this replica's link to its primary as down, and schedule a reconnect.

        Called when the connection is lost or cannot be opened; `reason` says why. Does nothing after `close`.
        """
        self.connection = None
        if self._closed:
            return
        self.node.set_time(clock.wall_ns() // 1_000_000)
        self.replica_side.on_disconnected(reason)
        self._timer = self.loop.call_later(self.replica_side.retry_ms / 1000, self._connect)


class _PrimaryConnection(NodeConnection):
    """One connection to the primary.

    Its loss is reported only after all received data is applied, and nothing is reported after that.
    """

    def __init__(self, link: ReplicaLink) -> None:
        """Create the protocol for one connection from this replica to its primary. `link` reconnects when it is lost."""
        self._link = link
        self._ended = False
        self._applying = False
        self._disconnect_reason: str | None = None
        """Why the connection was lost, stored until the remaining data is applied."""
        self._held_output: list[bytes] | None = None
        """What will be sent once this replica has caught up after a stall. None at all other times."""
        self.delayed_input = DelayedInput(link.loop, self._on_input)
        self._has_new_input = False
        self._stall_check_due_s = 0.0
        self._timer: asyncio.TimerHandle | None = None
        """The next check for a stall, or for the end of catching up. None while `_stream` detects stalls."""
        self._stream: PrimaryStream | None = None
        """The native reader, which replaces the transport's reading."""
        self._unread: UnreadInput

    def on_connect_failed(self, error: Exception) -> None:
        """Log the failure to connect to the primary, and schedule another attempt."""
        log.info("Error condition on socket for SYNC: %s", str(error) or "timeout")
        self._link.on_disconnected()

    def on_open(self) -> None:
        """Start the replication handshake with the primary."""
        self._unread = UnreadInput(self.transport)
        self._schedule_stall_check()
        self._refresh_time()
        self._link.replica_side.on_connected(self._send, self._close, self._read_rest, self._count_kept)

    def _count_kept(self) -> int:
        """Return the number of bytes that the native reader is keeping for its next read."""
        return 0 if self._stream is None else len(self._stream.rest)

    def _read_rest(self) -> bytes:
        """Return the input from the primary that has not been handled yet, or b"" while a test makes this replica lag."""
        self.leave_fast_path()
        if self._link.node.fault_injection.lag_ms:
            return b""
        return self.delayed_input.take() + (b"" if self._stream is None else self._stream.take_rest()) + self._unread.read()

    def _refresh_time(self) -> None:
        """Update the node's cached wall-clock time."""
        self._link.node.set_time(clock.wall_ns() // 1_000_000)

    def _send(self, data: bytes) -> None:
        """Write `data` to the primary, unless the connection has been lost.

        If this process has just stalled, `data` is held until the primary's pending input has been read.
        """
        if self._ended or self.transport.is_closing():
            return
        self.catch_up_if_stalled()
        if self._held_output is None:
            self.transport.write(data)
        else:
            self._held_output.append(data)

    def _schedule_stall_check(self) -> None:
        """Start the timer whose lateness reveals that this process has stalled."""
        self._stall_check_due_s = clock.awake_s() + _STALL_S
        self._timer = self._link.loop.call_later(_STALL_S, self._on_stall_check)

    def _on_stall_check(self) -> None:
        """Check from this timer's lateness whether the process has stalled, and if so, read the primary's pending input.

        Otherwise restart the timer, unless the native engine can detect stalls itself.
        """
        self.catch_up_if_stalled()
        if self._held_output is not None:
            return
        if self._stream is not None and not self._applying and self._stream.can_measure_stalls():
            self._timer, self._stall_check_due_s = None, clock.awake_s() + _ACK_GAP_MAX_S
        else:
            self._schedule_stall_check()

    def catch_up_if_stalled(self) -> None:
        """If this replica's process has just stalled, hold its output to the primary until the pending input is read.

        The primary may have been killed meanwhile. Its host would then answer an ACK with a TCP reset, and the rest of the
        replication stream would be lost.
        """
        if self._held_output is not None:
            return
        late_s = clock.awake_s() - self._stall_check_due_s
        stall_ms = round(late_s * 1000) if late_s > _STALL_S else 0
        if self._timer is None and self._stream is not None:
            stall_ms = max(stall_ms, self._stream.measure_stall_ms())
            self._stall_check_due_s = clock.awake_s() + _ACK_GAP_MAX_S
        if stall_ms:
            self._link.replica_side.on_stalled(stall_ms)
            self._held_output, self._has_new_input = [], True
            self.leave_fast_path()
            if self._applying and not self.transport.is_closing():
                (self._stream or self.transport).resume_reading()
            if self._timer is not None:
                self._timer.cancel()
            self._poll_catch_up(_CATCH_UP_POLLS_MAX)

    def _poll_catch_up(self, polls_left: int) -> None:
        """After a stall of this replica, send the output held for the primary once all pending input has been read.

        While input keeps arriving, check again on a timer, up to `polls_left` times, and then send the output anyway.
        """
        if polls_left and (self._has_new_input or self._unread.has_input()):
            self._has_new_input = False
            self._timer = self._link.loop.call_later(_CATCH_UP_POLL_S, self._poll_catch_up, polls_left - 1)
            return
        output, self._held_output = self._held_output, None
        self._schedule_stall_check()
        if output:
            self._send(b"".join(output))

    def _close(self) -> None:
        """Abort the connection to the primary and schedule a reconnect.

        Called when the replication logic (`ReplicaSide`) gives up on this connection; it has already updated its own
        state.
        """
        if not self._ended:
            self._mark_ended()
            self.transport.abort()
            self._link.on_disconnected()

    def _mark_ended(self) -> None:
        """Mark this connection to the primary as finished, so that later event-loop callbacks are ignored.

        Also close the duplicate of its socket, which is kept for reading the data that arrived before a disconnect.
        """
        self._ended = True
        if self._timer is not None:
            self._timer.cancel()
        if self._stream is not None:
            self._stream.close()
        self._unread.close()
        self.delayed_input.take()

    def data_received(self, data: bytes) -> None:
        """Apply `data` now or, if a test has made this replica slow or lagging, later."""
        if (delay_ms := self._link.node.fault_injection.stream_delay_ms) or self.delayed_input:
            self.delayed_input.add(data, delay_ms)
        else:
            self._on_input(data)

    def _on_input(self, data: bytes) -> None:
        """Apply `data`, the next bytes of the handshake, full sync or replication stream from the primary.

        If that would block clients for too long, pause reading and apply the rest in later event-loop iterations.
        """
        if self._ended:
            return
        self._refresh_time()
        self.catch_up_if_stalled()
        if self._held_output is None and self._disconnect_reason is None and self._link.replica_side.is_connected:
            self._link.replica_side.on_fresh_input()
        self._has_new_input = True
        self.leave_fast_path()
        if not self._link.replica_side.on_data(data):
            self._enter_fast_path()
            return
        if self._timer is None and not self._ended:  # Input that waits for a paused reader is no sign of a stall.
            self.catch_up_if_stalled()
            if self._held_output is None:
                self._schedule_stall_check()
        if self._held_output is None and not self.transport.is_closing() and not self._link.replica_side.may_read_ahead:
            (self._stream or self.transport).pause_reading()
        if not self._applying:
            self._applying = True
            self._schedule_next_slice()

    def _enter_fast_path(self) -> None:
        """Let the native engine read and apply the next input, if nothing else has to happen before that."""
        link = self._link
        if link.create_stream is None or not link.replica_side.is_steady or self._held_output is not None:
            return
        if self._ended or self._applying or self.transport.is_closing():
            return
        if self._stream is None and (fd := self._unread.descriptor) is not None:
            self.transport.pause_reading()
            self._stream = link.create_stream(self, fd)
            self._stream.resume_reading()
        if self._stream is not None and not (link.node.fault_injection.stream_delay_ms or self.delayed_input):
            self._stream.client = link.replica_side.client

    def leave_fast_path(self) -> None:
        """Make the native engine pass the primary's next input to `data_received`, instead of applying it natively."""
        if self._stream is not None:
            self._stream.client = None

    def on_read_failed(self, error: OSError | None) -> None:
        """Close the connection to the primary, because the native engine could not read from it.

        `error` is the socket or TLS error, or None at EOF.
        """
        self.abandon()
        self.on_lost(error)

    def _schedule_next_slice(self) -> None:
        """Arrange for the next call of `_apply_next_slice`. The payload of a full sync takes precedence over clients."""
        replica_side = self._link.replica_side
        if replica_side.is_paused:
            self._link.loop.call_later(_PAUSED_RETRY_S, self._apply_next_slice)
        elif replica_side.is_syncing and not replica_side.is_loading:
            self._link.node.io.scheduler.start(self._apply_next_slice, is_urgent=True)
        else:
            self._link.loop.call_soon(self._apply_next_slice)

    def _apply_next_slice(self) -> None:
        """Apply the next part of the data buffered from the primary, and schedule another call if more is left.

        When none is left, resume reading, or report the disconnect if the connection was lost meanwhile.
        """
        if self._ended:
            return
        self._refresh_time()
        if self._link.replica_side.process_slice():
            self._schedule_next_slice()
            return
        self._applying = False
        if self._ended:
            return
        if self._disconnect_reason is not None:
            self._report_disconnect()
        elif not self.transport.is_closing():
            (self._stream or self.transport).resume_reading()
            self._enter_fast_path()

    def on_lost(self, error: Exception | None) -> None:
        """Apply the replication data that the primary sent before the connection broke, then schedule a reconnect."""
        if self._ended:
            return
        self.catch_up_if_stalled()
        if self._stream is not None:
            self._stream.close()
        self._disconnect_reason = str(error) if error else "closed by the primary"
        if rest := self._read_rest():
            self._on_input(rest)
        if not self._applying and not self._ended:
            self._report_disconnect()

    def _report_disconnect(self) -> None:
        """Mark this lost connection to the primary as finished, and have the `ReplicaLink` schedule a reconnect."""
        self._mark_ended()
        self._link.on_disconnected(self._disconnect_reason or "")
