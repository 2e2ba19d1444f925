"""Connections to servers to which MIGRATE sends keys: opened when needed, kept for ten seconds. I/O.

A connection carries one shipment (`transit.py`) at a time; it writes what the other side takes and no more, and gives
the loop back while a big value is being written.
"""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, cast

from hashslot.node.migration.key_migration import MigrateBatch, MigrateFailure
from hashslot.node.net.transports import TransportFactory

if TYPE_CHECKING:
    from hashslot.node.runtime.node import Node

IDLE_TIMEOUT_S = 10.0
IDLE_CONNECTIONS_MAX = 64
_WRITE_BYTES = 256 * 1024
_TIME_SLICE_S = 0.002
_LINE_MAX = 64 * 1024
_ATTEMPTS = 2

Target = tuple[str, int]
"""Host, port."""


class MigrateConnectionPool:
    """All connections of a node's MIGRATE."""

    def __init__(self, node: Node, wires: TransportFactory) -> None:
        self.node = node
        self.loop = wires.loop
        self._transports = wires
        self._idle: dict[Target, list[_MigrateConnection]] = {}
        self._transit = node.key_transit
        self._busy: set[_MigrateConnection | asyncio.Task[None]] = set()

    def send_batch(self, shipment: MigrateBatch) -> None:
        """Take a shipment to its target, on a connection that is there or a new one."""
        target = (shipment.request.host, shipment.request.port)
        if idle := self._idle.get(target):
            link = idle.pop()
            self._transit.cached_sockets -= 1
            self._busy.add(link)
            link.send_batch(shipment)
            return
        task = self.loop.create_task(self._connect_and_send(target, shipment))
        self._busy.add(task)
        task.add_done_callback(self._busy.discard)

    def close(self) -> None:
        """End all connections."""
        for one in list(self._busy):
            if isinstance(one, asyncio.Task):
                one.cancel()
            else:
                one.abort()
        for links in self._idle.values():
            for link in links:
                link.abort()

    async def _connect_and_send(self, target: Target, shipment: MigrateBatch) -> None:
        link = _MigrateConnection(self, target)
        try:
            await asyncio.wait_for(
                self._transports.connect(lambda: link, *target, encrypted=self.node.config.tls_cluster),  # as in Redis
                shipment.request.timeout_ms / 1000,
            )
        except (TimeoutError, socket.gaierror, UnicodeError):
            self.refresh_time()
            shipment.fail(MigrateFailure.CONNECTING)
        except OSError:
            self.refresh_time()
            shipment.fail(MigrateFailure.WRITING)
        else:
            self._busy.add(link)
            link.send_batch(shipment)

    def refresh_time(self) -> None:
        """A new loop turn of the node begins."""
        self.node.set_time(time.time_ns() // 1_000_000)

    def release(self, link: _MigrateConnection) -> None:
        """The link has nothing to do: another shipment may use it for a while."""
        self._busy.discard(link)
        if self._transit.cached_sockets >= IDLE_CONNECTIONS_MAX:
            link.abort()
            return
        self._transit.cached_sockets += 1
        self._idle.setdefault(link.target, []).append(link)

    def remove(self, link: _MigrateConnection) -> None:
        """The link is closed."""
        self._busy.discard(link)
        idle = self._idle.get(link.target, [])
        if link in idle:
            idle.remove(link)
            self._transit.cached_sockets -= 1
        if not idle:
            self._idle.pop(link.target, None)


class _MigrateConnection(asyncio.Protocol):
    """One connection. selected: its database, -1 while that is not known."""

    def __init__(self, links: MigrateConnectionPool, target: Target) -> None:
        self.target = target
        self.selected = -1
        self._version: int | None = None
        """The RDB version that the other side reads, as far as the last shipment has shown."""
        self._pool = links
        self._loop = links.loop
        self._transport: asyncio.Transport | None = None
        self._batch: MigrateBatch | None = None
        self._chunks: Iterator[bytes] = iter(())
        self._received = bytearray()
        self._congested = False
        self._write_scheduled = False
        self._progress_s = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's does not inherit from it
        self._transport.set_write_buffer_limits(high=_WRITE_BYTES)
        plain = transport.get_extra_info("socket")
        if plain is not None:
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    # A shipment ---------------------------------------------------------------------------------------------------

    def send_batch(self, shipment: MigrateBatch) -> None:
        """Begin to send it."""
        self._stop_timer()
        self._batch = shipment
        self._received.clear()
        self._chunks = shipment.encode_requests(self.selected, self._version)
        self._progress_s = self._loop.time()
        self._timer = self._loop.call_later(shipment.request.timeout_ms / 1000, self._check_timeout)
        self._write_chunks()

    def _write_chunks(self) -> None:
        """Write on, until the transport has enough, the turn has lasted long enough, or all is written."""
        self._write_scheduled = False
        shipment, transport = self._batch, self._transport
        if shipment is None or self._congested:
            return
        if transport is None or transport.is_closing():
            self._retry_or_fail_batch()
            return
        self._pool.refresh_time()
        began_s = self._loop.time()
        until_s = time.perf_counter() + _TIME_SLICE_S
        parts: list[bytes] = []
        size = 0
        more = True
        while more and size < _WRITE_BYTES and time.perf_counter() < until_s:
            piece = next(self._chunks, None)
            more = piece is not None
            if piece:
                parts.append(piece)
                size += len(piece)
        self._progress_s = began_s
        if parts:
            transport.write(b"".join(parts))
        if more and not self._congested:
            self._write_scheduled = True
            self._loop.call_soon(self._write_chunks)
        elif not more and shipment.is_complete:
            self._complete_batch()  # All keys had expired, or every answer came early.

    def pause_writing(self) -> None:
        self._congested = True

    def resume_writing(self) -> None:
        self._congested = False
        self._progress_s = self._loop.time()
        if not self._write_scheduled:
            self._write_chunks()

    def data_received(self, data: bytes) -> None:
        shipment = self._batch
        if shipment is None:
            self.abort()  # Nobody has asked anything.
            return
        self._pool.refresh_time()
        self._progress_s = self._loop.time()
        self._received += data
        *lines, rest = self._received.split(b"\r\n")
        self._received = bytearray(rest)
        for line in lines:
            if not shipment.is_awaiting_replies:
                self.abort()
                return
            if shipment.on_reply(bytes(line)):
                self._complete_batch()
                return
        if shipment.has_retries:
            self._chunks = shipment.encode_retries()
            self._write_chunks()
        if len(rest) > _LINE_MAX:
            self.abort()

    def _complete_batch(self) -> None:
        shipment, self._batch = self._batch, None
        assert shipment is not None
        self._stop_timer()
        self.selected = -1 if shipment.first_error else shipment.request.database
        self._version = shipment.version
        self._timer = self._loop.call_later(IDLE_TIMEOUT_S, self.abort)
        self._pool.release(self)
        shipment.finish()

    # The end ------------------------------------------------------------------------------------------------------

    def _check_timeout(self) -> None:
        """Has the other side been silent for too long?"""
        shipment = self._batch
        if shipment is None:
            return
        left_s = self._progress_s + shipment.request.timeout_ms / 1000 - self._loop.time()
        if left_s > 0.0005:
            self._timer = self._loop.call_later(left_s, self._check_timeout)
            return
        self._batch = None
        self.abort()
        self._pool.refresh_time()
        shipment.fail()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._stop_timer()
        self._pool.remove(self)
        self._retry_or_fail_batch()

    def _retry_or_fail_batch(self) -> None:
        shipment, self._batch = self._batch, None
        if shipment is None:
            return
        self._pool.refresh_time()
        if shipment.replies_received == 0 and shipment.attempts < _ATTEMPTS:
            self._pool.send_batch(shipment)  # Nothing was done there: a kept connection may have been closed meanwhile.
        else:
            shipment.fail()

    def abort(self) -> None:
        """Close at once."""
        self._stop_timer()
        if self._transport is not None:
            self._transport.abort()

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
