"""The connections that MIGRATE uses, opened on demand and cached for ten seconds. Performs I/O: sockets.

A connection carries one `MigrateBatch` at a time. It writes no faster than the target reads, and yields to the event
loop while it writes a large value.
"""

import asyncio
import socket
from collections.abc import Iterator

from hashslot.node.memory.transfers import TransferMemory
from hashslot.node.migration.key_migration import KeyMigrator, MigrateBatch, MigrateFailure
from hashslot.node.net import clock
from hashslot.node.net.transport.transports import NodeConnection, TransportFactory
from hashslot.node.state.core import NodeCore
from hashslot.node.state.scheduler import BUDGET_NS

IDLE_TIMEOUT_S = 10.0
IDLE_CONNECTIONS_MAX = 64
_WRITE_BYTES = 256 * 1024
_LINE_MAX = 64 * 1024
_ATTEMPTS = 2

Target = tuple[str, int]
"""(host, port)"""


class MigrateConnectionPool:
    """A node's pool of connections to MIGRATE targets."""

    def __init__(self, core: NodeCore, transit: KeyMigrator, memory: TransferMemory, transports: TransportFactory) -> None:
        """Create an empty pool of the connections over which MIGRATE sends keys to other servers."""
        self._config, self.io, self.memory = core.config, core.io, memory
        self.loop = transports.loop
        self._transports = transports
        self._idle: dict[Target, list[_MigrateConnection]] = {}
        self._transit = transit

    def send_batch(self, batch: MigrateBatch) -> None:
        """Send `batch`, the keys of one MIGRATE command, to its target server over an idle connection or a new one."""
        target = (batch.request.host, batch.request.port)
        if idle := self._idle.get(target):
            link = idle.pop()
            self._transit.cached_sockets -= 1
            link.send_batch(batch)
        else:
            link, encrypted = _MigrateConnection(self, target, batch), self._config.tls_cluster  # as in Redis
            self._transports.connect(link, *target, encrypted=encrypted, timeout_s=batch.request.timeout_ms / 1000)

    def release(self, link: _MigrateConnection) -> None:
        """Return `link` to the pool for reuse, or close it if the pool is full."""
        if self._transit.cached_sockets >= IDLE_CONNECTIONS_MAX:
            link.abort()
            return
        self._transit.cached_sockets += 1
        self._idle.setdefault(link.target, []).append(link)

    def remove(self, link: _MigrateConnection) -> None:
        """Remove a closed connection from the pool."""
        idle = self._idle.get(link.target, [])
        if link in idle:
            idle.remove(link)
            self._transit.cached_sockets -= 1
        if not idle:
            self._idle.pop(link.target, None)


class _MigrateConnection(NodeConnection):
    """One connection to a MIGRATE target. `selected` is its current database, or -1 if unknown."""

    def __init__(self, pool: MigrateConnectionPool, target: Target, batch: MigrateBatch) -> None:
        """Create the protocol for one connection of `pool` to the address `target`. It sends `batch` first."""
        self.target = target
        self.selected = -1
        self._version: int | None = None
        """The RDB version that the target accepts, as learned from the previous batch."""
        self._pool = pool
        self._loop, self._memory = pool.loop, pool.memory
        self._batch: MigrateBatch | None = batch
        self._chunks: Iterator[bytes] = iter(())
        self._received = bytearray()
        self._congested = False
        self._progress_s = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def on_open(self) -> None:
        """Start sending the keys of the MIGRATE command for which this connection was opened."""
        assert self._batch is not None
        self.transport.set_write_buffer_limits(high=_WRITE_BYTES)
        self.send_batch(self._batch)

    def on_connect_failed(self, error: Exception) -> None:
        """Fail the MIGRATE for which this connection was being opened.

        As in Redis, a refused connection is reported as a write error, and a timeout or failed lookup as a connect error.
        """
        assert self._batch is not None
        self._pool.io.clock_ms()
        is_unanswered = isinstance(error, TimeoutError | socket.gaierror | UnicodeError)
        self._batch.fail(MigrateFailure.CONNECTING if is_unanswered else MigrateFailure.WRITING)

    # Sending a batch --------------------------------------------------------------------------------------------------

    def send_batch(self, batch: MigrateBatch) -> None:
        """Start writing the RESTORE requests for `batch`, the keys of one MIGRATE command, and start its timeout."""
        self._stop_timer()
        self._batch = batch
        self._received.clear()
        self._chunks = self._memory.exempt_chunks(batch.encode_requests(self.selected, self._version))
        self._progress_s = self._loop.time()
        self._timer = self._loop.call_later(batch.request.timeout_ms / 1000, self._check_timeout)
        self._pool.io.scheduler.start_now(self._write_chunks)

    def _write_chunks(self) -> int | None:
        """Write the next part of the current MIGRATE's requests: about 256 KiB or 2 ms of work.

        Returns the ms until the scheduler should call this again, or None to stop.
        """
        batch, transport = self._batch, self.transport
        if batch is None or self._congested:
            return None
        if transport.is_closing():
            self._retry_or_fail_batch()
            return None
        self._pool.io.clock_ms()
        began_s = self._loop.time()
        until_ns = clock.work_ns() + BUDGET_NS
        parts: list[bytes] = []
        size = 0
        more = True
        while more and size < _WRITE_BYTES and clock.work_ns() < until_ns:
            chunk = next(self._chunks, None)
            more = chunk is not None
            if chunk:
                parts.append(chunk)
                size += len(chunk)
        self._progress_s = began_s
        if parts:
            transport.write(self._memory.exempt_output(b"".join(parts)))
        if not more and batch.has_retries:  # The last reply has arrived before this slice.
            self._chunks = self._memory.exempt_chunks(batch.encode_retries())
            return 0
        if not more and batch.is_complete:
            self._complete_batch()  # All keys had expired, or all replies have already arrived.
        return 0 if more else None

    def pause_writing(self) -> None:
        """Stop writing MIGRATE data, because the transport's write buffer is full."""
        self._congested = True

    def resume_writing(self) -> None:
        """Continue writing MIGRATE data now that the write buffer has drained. This restarts the timeout."""
        self._congested = False
        self._progress_s = self._loop.time()
        self._pool.io.scheduler.start_now(self._write_chunks)

    def data_received(self, data: bytes) -> None:
        """Process the target server's replies to the RESTORE requests of a MIGRATE, and finish the MIGRATE after the last.

        If the target rejects a key's payload, the key is sent again in another RDB version. Unexpected data closes the
        connection.
        """
        batch = self._batch
        if batch is None:
            self.abort()  # No request is outstanding.
            return
        self._pool.io.clock_ms()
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
            self._pool.io.scheduler.start_now(self._write_chunks)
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
        if self._pool.io.scheduler.is_running(self._write_chunks):
            self._progress_s = self._loop.time()  # The delay is this node's own, as during a busy script.
        remaining_s = self._progress_s + batch.request.timeout_ms / 1000 - self._loop.time()
        if remaining_s > 0.0005:
            self._timer = self._loop.call_later(remaining_s, self._check_timeout)
            return
        self._batch = None
        self.abort()
        self._pool.io.clock_ms()
        batch.fail()

    def on_lost(self, error: Exception | None) -> None:
        """Remove this connection from the pool, and retry or fail the MIGRATE that it was carrying, if any."""
        self._chunks = iter(())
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
        self._pool.io.clock_ms()
        if batch.replies_received == 0 and batch.attempts < _ATTEMPTS:
            self._pool.send_batch(batch)  # The target may have closed a cached connection before reading anything.
        else:
            batch.fail()

    def _stop_timer(self) -> None:
        """Cancel the pending timer, if any: the current MIGRATE's timeout, or the one that closes an idle connection."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
