"""A replica's connection to its primary: connect, read and reconnect. Performs I/O: sockets.

`node/replication/replica_side.py` interprets the data.

While a replica is stalled (suspended, swapped out or blocked), the stream piles up in the kernel of the primary's host. That
kernel goes on sending it even if the primary is killed, but it answers any data from the replica with a reset and discards
the rest. So after a stall, the replica reads what has piled up before it sends its next acknowledgement.
"""

from __future__ import annotations

import asyncio

from hashslot.node.assembly.node import Node
from hashslot.node.base.logs import log
from hashslot.node.net import clock
from hashslot.node.net.delayed_input import DelayedInput
from hashslot.node.net.transports import NodeConnection, TransportFactory
from hashslot.node.net.unread import UnreadInput
from hashslot.node.replication.replica_side import ReplicaSide

_PAUSED_RETRY_S = 0.01
"""How often to check whether a paused replication stream may continue."""
_STALL_S = 0.25
"""The period of the timer that detects a stall, and how late it must be.

Twice this is `UNSENT_STREAM_WAIT_MAX_NS`: during a shorter stall, a cluster's primary acknowledges no unsent write.
"""
_CATCH_UP_POLL_S = 0.02
"""After a stall, the replica has caught up when no input has arrived for this long."""
_CATCH_UP_POLLS_MAX = 10
"""Bounds the wait, because the stream of a live primary may never pause."""


class ReplicaLink:
    """Keeps a connection to one primary open until `close`. The node must already be configured as its replica."""

    def __init__(self, node: Node, transports: TransportFactory, host: str, port: int) -> None:
        """Prepare a replica's self-reconnecting link to its primary at `host` and `port`. `start` begins connecting."""
        assert node.replication.replica_side is not None
        self.node = node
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
            is_up = self.connection.is_open and not self.connection.transport.is_closing()
            if is_up and self.connection.delayed_input and not self.node.fault_injection.is_lagging:
                self.connection.delayed_input.release()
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
        self._timer: asyncio.TimerHandle
        """The next check for a stall, or for the end of catching up."""
        self._unread: UnreadInput

    def on_connect_failed(self, error: Exception) -> None:
        """Schedule another attempt."""
        log.info("Error condition on socket for SYNC: %s", str(error) or "timeout")
        self._link.on_disconnected()

    def on_open(self) -> None:
        """Start the replication handshake with the primary."""
        self._unread = UnreadInput(self.transport)
        self._schedule_stall_check()
        self._refresh_time()
        self._link.replica_side.on_connected(self._send, self._close, self._read_rest)

    def _read_rest(self) -> bytes:
        """Return the input that has arrived but has not been handled. While a test makes this replica lag, none has."""
        return b"" if self._link.node.fault_injection.is_lagging else self.delayed_input.take() + self._unread.read()

    def _refresh_time(self) -> None:
        """Update the node's cached wall-clock time."""
        self._link.node.set_time(clock.wall_ns() // 1_000_000)

    def _send(self, data: bytes) -> None:
        """Write `data` to the primary, unless the connection has been lost. After a stall, catch up first."""
        if self._ended or self.transport.is_closing():
            return
        self._catch_up_if_stalled()
        if self._held_output is None:
            self.transport.write(data)
        else:
            self._held_output.append(data)

    def _schedule_stall_check(self) -> None:
        """Start the timer whose lateness reveals that this process has stalled."""
        self._stall_check_due_s = clock.awake_s() + _STALL_S
        self._timer = self._link.loop.call_later(_STALL_S, self._on_stall_check)

    def _on_stall_check(self) -> None:
        """Start catching up if this call is late, and otherwise schedule the next one."""
        self._catch_up_if_stalled()
        if self._held_output is None:
            self._schedule_stall_check()

    def _catch_up_if_stalled(self) -> None:
        """If this process has just not run for a while, send the primary nothing until the piled-up stream has been read.

        The host of a killed primary would answer an acknowledgement with a reset, and discard that stream.
        """
        if self._held_output is None and clock.awake_s() > self._stall_check_due_s + _STALL_S:
            self._link.replica_side.on_stalled(round((clock.awake_s() - self._stall_check_due_s) * 1000))
            self._held_output, self._has_new_input = [], True
            if self._applying and not self.transport.is_closing():
                self.transport.resume_reading()
            self._timer.cancel()
            self._poll_catch_up(_CATCH_UP_POLLS_MAX)

    def _poll_catch_up(self, polls_left: int) -> None:
        """Send the held output if the input has paused or `polls_left` is 0, and otherwise check again later."""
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
        self._timer.cancel()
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
        self._catch_up_if_stalled()
        if self._held_output is None and self._disconnect_reason is None and self._link.replica_side.is_connected:
            self._link.replica_side.on_fresh_input()
        self._has_new_input = True
        if not self._link.replica_side.on_data(data):
            return
        if self._held_output is None and not self.transport.is_closing() and not self._link.replica_side.may_read_ahead:
            self.transport.pause_reading()
        if not self._applying:
            self._applying = True
            self._schedule_next_slice()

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
            self.transport.resume_reading()

    def on_lost(self, error: Exception | None) -> None:
        """Apply the replication data that the primary sent before the connection broke, then schedule a reconnect."""
        if self._ended:
            return
        self._catch_up_if_stalled()
        self._disconnect_reason = str(error) if error else "closed by the primary"
        if rest := self._read_rest():
            self._on_input(rest)
        if not self._applying and not self._ended:
            self._report_disconnect()

    def _report_disconnect(self) -> None:
        """Mark this lost connection to the primary as finished, and have the `ReplicaLink` schedule a reconnect."""
        self._mark_ended()
        self._link.on_disconnected(self._disconnect_reason or "")
