"""The replica's connection to its primary: connect, read, reconnect. I/O; `following.py` understands what is read."""

from __future__ import annotations

import asyncio
import logging
import socket
import time
from typing import TYPE_CHECKING, cast

from hashslot.node.net.sockets import enable_keepalive
from hashslot.node.net.transports import TransportFactory
from hashslot.node.net.unread import UnreadInput

if TYPE_CHECKING:
    from hashslot.node.replication.replica_side import ReplicaSide
    from hashslot.node.runtime.node import Node

log = logging.getLogger("hashslot")

_PAUSED_RETRY_S = 0.01
"""How soon to look again whether the stream may go on, when something holds it."""


class ReplicaLink:
    """Keeps one primary connected until `close`. The node must already follow it (`Replication.follow`)."""

    def __init__(self, node: Node, wires: TransportFactory, host: str, port: int) -> None:
        assert node.replication.replica_side is not None
        self.node = node
        self.loop = wires.loop
        self._transports = wires
        self.replica_side: ReplicaSide = node.replication.replica_side
        self._host = host
        self._port = port
        self._task: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._closed = False
        self.transport: asyncio.Transport | None = None
        """The connection, while there is one."""

    def start(self) -> None:
        """Begin to connect."""
        self._timer = self.loop.call_later(0, self._connect)

    def close(self) -> None:
        """End the connection and any attempt to make one."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
        if self._task is not None:
            self._task.cancel()
        self.replica_side.stop()

    def _connect(self) -> None:
        self._task = self.loop.create_task(self._try_connect())

    async def _try_connect(self) -> None:
        following = self.replica_side
        following.on_connecting()
        if self.node.fault_injection.is_partitioned_from(self._host, self._port):
            self.on_disconnected()
            return
        try:
            await asyncio.wait_for(
                self._transports.connect(
                    lambda: _PrimaryConnection(self), self._host, self._port, encrypted=self.node.config.tls_replication
                ),
                self.node.config.repl_timeout,
            )
        except (TimeoutError, OSError, UnicodeError) as error:  # UnicodeError: a name that none can be (`a..b`).
            log.info("Error condition on socket for SYNC: %s", error or "timeout")
            self.on_disconnected()

    def apply_partition(self) -> None:
        """The primary may be out of reach from now on, or back (`clients/rehearsal.py`)."""
        if self.transport is not None:
            if self.node.fault_injection.is_partitioned_from(self._host, self._port):
                self.transport.abort()
        elif self._timer is not None and self._timer.when() > self.loop.time():
            self._timer.cancel()
            self._connect()

    def on_disconnected(self, reason: str = "") -> None:
        """The connection is down, or was never up: try again after a while."""
        self.transport = None
        if self._closed:
            return
        self.node.set_time(time.time_ns() // 1_000_000)
        self.replica_side.on_disconnected(reason)
        self._timer = self.loop.call_later(self.replica_side.retry_ms / 1000, self._connect)


class _PrimaryConnection(asyncio.Protocol):
    """One connection. The node hears of its end when all that had arrived by then is applied; after that, of nothing."""

    def __init__(self, link: ReplicaLink) -> None:
        self._link = link
        self._ended = False
        self._applying = False
        self._disconnect_reason: str | None = None
        """Why the connection is down, while something of it is still to be applied."""
        self._transport: asyncio.Transport
        self._unread: UnreadInput

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's are not derived from it
        self._link.transport = self._transport
        plain = self._transport.get_extra_info("socket")
        if plain is not None:
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            enable_keepalive(plain, self._link.node.config.tcp_keepalive)
        self._unread = UnreadInput(transport)
        self._refresh_time()
        self._link.replica_side.on_connected(self._send, self._close, self._unread.read)

    def _refresh_time(self) -> None:
        self._link.node.set_time(time.time_ns() // 1_000_000)

    def _send(self, data: bytes) -> None:
        if self._disconnect_reason is None:
            self._transport.write(data)

    def _close(self) -> None:
        """The node ends the connection: `Following` has noted it already."""
        if not self._ended:
            self._mark_ended()
            self._transport.abort()
            self._link.on_disconnected()

    def _mark_ended(self) -> None:
        self._ended = True
        self._unread.close()

    def data_received(self, data: bytes) -> None:
        if self._ended:
            return
        self._refresh_time()
        more = self._link.replica_side.on_data(data)
        if more and not self._applying:
            self._applying = True
            if not self._transport.is_closing():
                self._transport.pause_reading()
            self._link.loop.call_soon(self._apply_next_slice)

    def _apply_next_slice(self) -> None:
        """Apply the next slice of what has been read; read on when nothing is left."""
        if self._ended:
            return
        self._refresh_time()
        if self._link.replica_side.process_slice():
            if self._link.replica_side.is_paused:
                self._link.loop.call_later(_PAUSED_RETRY_S, self._apply_next_slice)
            else:
                self._link.loop.call_soon(self._apply_next_slice)
            return
        self._applying = False
        if self._ended:
            return
        if self._disconnect_reason is not None:
            self._report_disconnect()
        elif not self._transport.is_closing():
            self._transport.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._ended:
            return
        self._disconnect_reason = str(exc) if exc else "the primary closed it"
        if rest := self._unread.read():
            self.data_received(rest)
        if not self._applying and not self._ended:
            self._report_disconnect()

    def _report_disconnect(self) -> None:
        self._mark_ended()
        self._link.on_disconnected(self._disconnect_reason or "")
