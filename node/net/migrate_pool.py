"""The connections that MIGRATE uses, opened on demand and cached for ten seconds. Performs I/O: sockets.

A connection carries one `MigrateBatch` at a time. It writes no faster than the target reads, and yields to the event
loop while it writes a large value.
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
"""(host, port)"""


class MigrateConnectionPool:
    """A node's pool of connections to MIGRATE targets."""

    def __init__(self, node: Node, transports: TransportFactory) -> None:
        """Create an empty pool of the connections over which MIGRATE sends keys to other servers."""
        self.node = node
        self.loop = transports.loop
        self._transports = transports
        self._idle: dict[Target, list[_MigrateConnection]] = {}
        self._transit = node.key_transit
        self._busy: set[_MigrateConnection | asyncio.Task[None]] = set()

    def send_batch(self, batch: MigrateBatch) -> None:
        """Send `batch`, the keys of one MIGRATE command, to its target server over an idle connection or a new one."""
        target = (batch.request.host, batch.request.port)
        if idle := self._idle.get(target):
            link = idle.pop()
            self._transit.cached_sockets -= 1
            self._busy.add(link)
            link.send_batch(batch)
            return
        task = self.loop.create_task(self._connect_and_send(target, batch))
        self._busy.add(task)
        task.add_done_callback(self._busy.discard)

    def close(self) -> None:
        """Close all connections, and cancel connection attempts."""
        for link_or_task in list(self._busy):
            if isinstance(link_or_task, asyncio.Task):
                link_or_task.cancel()
            else:
                link_or_task.abort()
        for links in self._idle.values():
            for link in links:
                link.abort()

    async def _connect_and_send(self, target: Target, batch: MigrateBatch) -> None:
        """Open a connection to `target` and send `batch` over it. Fail the batch if connecting fails."""
        link = _MigrateConnection(self, target)
        try:
            await asyncio.wait_for(
                self._transports.connect(lambda: link, *target, encrypted=self.node.config.tls_cluster),  # as in Redis
                batch.request.timeout_ms / 1000,
            )
        except (TimeoutError, socket.gaierror, UnicodeError):
            self.refresh_time()
            batch.fail(MigrateFailure.CONNECTING)
        except OSError:
            self.refresh_time()
            batch.fail(MigrateFailure.WRITING)
        else:
            self._busy.add(link)
            link.send_batch(batch)

    def refresh_time(self) -> None:
        """Update the node's cached wall-clock time."""
        self.node.set_time(time.time_ns() // 1_000_000)

    def release(self, link: _MigrateConnection) -> None:
        """Return `link` to the pool for reuse, or close it if the pool is full."""
        self._busy.discard(link)
        if self._transit.cached_sockets >= IDLE_CONNECTIONS_MAX:
            link.abort()
            return
        self._transit.cached_sockets += 1
        self._idle.setdefault(link.target, []).append(link)

    def remove(self, link: _MigrateConnection) -> None:
        """Remove a closed connection from the pool."""
        self._busy.discard(link)
        idle = self._idle.get(link.target, [])
        if link in idle:
            idle.remove(link)
            self._transit.cached_sockets -= 1
        if not idle:
            self._idle.pop(link.target, None)


class _MigrateConnection(asyncio.Protocol):
    """One connection to a MIGRATE target. `selected` is its current database, or -1 if unknown."""

    def __init__(self, pool: MigrateConnectionPool, target: Target) -> None:
        """Create the protocol for one connection of `pool`, over which MIGRATE sends keys to the address `target`."""
        self.target = target
        self.selected = -1
        self._version: int | None = None
        """The RDB version that the target accepts, as learned from the previous batch."""
        self._pool = pool
        self._loop, self._memory = pool.loop, pool.node.memory.transfers
        self._transport: asyncio.Transport | None = None
        self._batch: MigrateBatch | None = None
        self._chunks: Iterator[bytes] = iter(())
        self._received = bytearray()
        self._congested = False
        self._write_scheduled = False
        self._progress_s = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Store the transport, set its write buffer limit, and enable TCP_NODELAY."""
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transport is not a subclass
        self._transport.set_write_buffer_limits(high=_WRITE_BYTES)
        sock = transport.get_extra_info("socket")
        if sock is not None:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    # Sending a batch --------------------------------------------------------------------------------------------------

    def send_batch(self, batch: MigrateBatch) -> None:
        """Start writing the RESTORE requests for `batch`, the keys of one MIGRATE command, and start its timeout."""
        self._stop_timer()
        self._batch = batch
        self._received.clear()
        self._chunks = self._memory.exempt_chunks(batch.encode_requests(self.selected, self._version))
        self._progress_s = self._loop.time()
        self._timer = self._loop.call_later(batch.request.timeout_ms / 1000, self._check_timeout)
        self._write_chunks()

    def _write_chunks(self) -> None:
        """Write the next part of the current MIGRATE's requests: about 256 KiB or 2 ms of work.

        If more is left, continue in the next event-loop iteration, so that other clients are served in between.
        """
        self._write_scheduled = False
        batch, transport = self._batch, self._transport
        if batch is None or self._congested:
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
            chunk = next(self._chunks, None)
            more = chunk is not None
            if chunk:
                parts.append(chunk)
                size += len(chunk)
        self._progress_s = began_s
        if parts:
            transport.write(self._memory.exempt_output(b"".join(parts)))
        if more and not self._congested:
            self._write_scheduled = True
            self._loop.call_soon(self._write_chunks)
        elif not more and batch.is_complete:
            self._complete_batch()  # All keys had expired, or all replies have already arrived.

    def pause_writing(self) -> None:
        """Stop writing MIGRATE data, because the transport's write buffer is full."""
        self._congested = True

    def resume_writing(self) -> None:
        """Continue writing MIGRATE data now that the write buffer has drained. This restarts the timeout."""
        self._congested = False
        self._progress_s = self._loop.time()
        if not self._write_scheduled:
            self._write_chunks()

    def data_received(self, data: bytes) -> None:
        """Process the target server's replies to the RESTORE requests of a MIGRATE, and finish the MIGRATE after the last.

        If the target rejects a key's payload, the key is sent again in another RDB version. Unexpected data closes the
        connection.
        """
        batch = self._batch
        if batch is None:
            self.abort()  # No request is outstanding.
            return
        self._pool.refresh_time()
        self._progress_s = self._loop.time()
        self._received += data
        *lines, rest = self._received.split(b"\r\n")
        self._received = bytearray(rest)
        for line in lines:
            if not batch.is_awaiting_replies:
                self.abort()
                return
            if batch.on_reply(bytes(line)):
                self._complete_batch()
                return
        if batch.has_retries:
            self._chunks = self._memory.exempt_chunks(batch.encode_retries())
            self._write_chunks()
        if len(rest) > _LINE_MAX:
            self.abort()

    def _complete_batch(self) -> None:
        """Finish the current MIGRATE after all its replies have arrived, and return this connection to the pool."""
        batch, self._batch = self._batch, None
        assert batch is not None
        self._stop_timer()
        self.selected = -1 if batch.first_error else batch.request.database
        self._version = batch.version
        self._timer = self._loop.call_later(IDLE_TIMEOUT_S, self.abort)
        self._pool.release(self)
        batch.finish()

    # Timeouts and closing ---------------------------------------------------------------------------------------------

    def _check_timeout(self) -> None:
        """Fail the current MIGRATE and close the connection if nothing was sent or received within its timeout.

        Otherwise check again later.
        """
        batch = self._batch
        if batch is None:
            return
        remaining_s = self._progress_s + batch.request.timeout_ms / 1000 - self._loop.time()
        if remaining_s > 0.0005:
            self._timer = self._loop.call_later(remaining_s, self._check_timeout)
            return
        self._batch = None
        self.abort()
        self._pool.refresh_time()
        batch.fail()

    def connection_lost(self, exc: Exception | None) -> None:
        """Remove this connection from the pool, and retry or fail the MIGRATE that it was carrying, if any."""
        self._transport, self._chunks = None, iter(())
        self._stop_timer()
        self._pool.remove(self)
        self._retry_or_fail_batch()

    def _retry_or_fail_batch(self) -> None:
        """After a lost connection, send the current MIGRATE's keys again over another connection, or fail the command.

        They are sent again only if the target had not replied at all and attempts are left.
        """
        batch, self._batch = self._batch, None
        if batch is None:
            return
        self._pool.refresh_time()
        if batch.replies_received == 0 and batch.attempts < _ATTEMPTS:
            self._pool.send_batch(batch)  # The target may have closed a cached connection before reading anything.
        else:
            batch.fail()

    def abort(self) -> None:
        """Close the connection immediately."""
        self._stop_timer()
        if self._transport is not None:
            self._transport.abort()

    def _stop_timer(self) -> None:
        """Cancel the pending timer, if any: the current MIGRATE's timeout, or the one that closes an idle connection."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
