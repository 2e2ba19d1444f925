"""One client connection: a chunk of bytes in, one write out. Performs I/O: sockets. Hot path.

Requests run in the order of arrival, and replies are sent in the same order. If a reply is deferred (`Deferred`) or a
request is postponed (`Postponed`), everything after it is queued until then.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from functools import partial
from itertools import islice
from operator import length_hint
from time import time_ns
from typing import TYPE_CHECKING, Any, cast

from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.executor import Postponed
from hashslot.node.engine.gate import Deferred, GuardVerdict
from hashslot.node.engine.protocol import RequestParser
from hashslot.node.engine.registry import Args
from hashslot.node.net.clock import ticks_ns
from hashslot.node.net.sockets import get_native_input_bytes, init_client_socket, set_nagle, shut_down_socket

if TYPE_CHECKING:
    from hashslot.node.aof.writer import AofWriter
    from hashslot.node.net.server import NodeServer
    from hashslot.node.runtime.node import Node

log = logging.getLogger("hashslot")

_SUBSCRIBED = int(SlowPathFlags.SUBSCRIBED)
_READONLY = int(SlowPathFlags.READONLY)
_CONGESTED_BYTES = 64 * 1024
_REQUESTS_PER_ITERATION = 256
"""The most requests of one client that run in one event-loop iteration: about a millisecond of work."""
_BATCH_SIZE = 32
_BATCH_REPLY_BYTES_MAX = 1 << 20
"""If the replies of one batch exceed this size, the remaining requests wait for the next iteration."""


class Connection(asyncio.Protocol):
    """The asyncio protocol for one client. `client` is the state that the node and its commands see."""

    __slots__ = (
        "_blocked_on",
        "_congested",
        "_delay_natively",
        "_delayed_output",
        "_guard",
        "_held_replies",
        "_node",
        "_parser",
        "_pending_bytes",
        "_pending_requests",
        "_replies_withheld",
        "_run",
        "_server",
        "client",
        "transport",
    )

    def __init__(self, server: NodeServer, unix: bool = False) -> None:
        """Create the protocol for a new client of `server`, and register its `Client` with the node.

        `unix` is True if it connected through the Unix socket.
        """
        node = server.node
        self._server = server
        self._node = node
        self._run = node.executor.run
        self._held_replies: deque[bytes | Deferred] = deque()
        """Replies that cannot be sent yet, in order: deferred or withheld replies, and everything after them."""
        self._pending_requests: deque[Args] = deque()
        """Requests queued after one that is postponed or blocked."""
        self._pending_bytes = 0
        """The approximate size of the queued requests."""
        self._blocked_on: Deferred | None = None
        self._guard = server.guard
        self._replies_withheld = False
        """Whether replies are withheld until the lease is renewed, the writes are confirmed, or the AOF is fsynced."""
        self._delayed_output: list[bytes] | None = None
        """Output to send at the end of this event-loop iteration, after the replication stream.

        None if output is not delayed.
        """
        self._delay_natively: Callable[[], None] | None = None
        """The native transport's replacement for delaying output.

        The native engine sends everything at the end of the iteration.
        """
        self._congested = False
        self.transport: asyncio.Transport
        """Public, for code that takes over the connection."""
        node.set_time(time_ns() // 1_000_000)
        self.client = node.new_client()
        self.client.unix = unix
        self.client.send = self._send
        self.client.disable_write_buffering = self._disable_write_buffering
        self.client.close = self.abort
        self._parser = RequestParser(node.config.proto_max_bulk_len, not self.client.authenticated)

    # Event-loop callbacks ---------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Record the new client's addresses and register its connection with the server.

        If `maxclients` or protected mode rejects the client, send it an error and close the connection instead.
        """
        self.transport = transport = cast(asyncio.Transport, transport)  # uvloop's transport is not a subclass
        transport.set_write_buffer_limits(high=_CONGESTED_BYTES)
        self._delay_natively = getattr(transport, "follow_stream", None)
        self.client.recheck_fast_path = getattr(transport, "reconsider", self.client.recheck_fast_path)
        init_client_socket(self.client, transport, self._node.config)
        self._node.stats.connections_received += 1
        if rejection := self._server.find_rejection(self):
            self._node.stats.rejected_connections += 1
            self._node.remove_client(self.client)
            transport.write(b"-%b\r\n" % rejection.encode())
            transport.close()
            return
        self._server.connections[self.client.id] = self
        self._parser.limited = not _authenticate_tls_client(self._node, self.client, transport)

    def connection_lost(self, exc: Exception | None) -> None:
        """Remove the client from the node, and drop its queued requests and replies."""
        self._server.connections.pop(self.client.id, None)
        if self._blocked_on is not None:
            self._node.reply_gate.cancel(self._blocked_on)
        if self._guard is not None:
            self._guard.remove_waiter(self)
        self._node.replication.on_client_closed(self.client)
        self._node.remove_client(self.client)
        self.client.send = _discard_output
        self._pending_requests.clear()
        self._held_replies.clear()
        self._delayed_output = self._delayed_output and []

    def pause_writing(self) -> None:
        """Start checking the output buffer limit, because the client is not reading its replies fast enough."""
        self._congested = True

    def resume_writing(self) -> None:
        """Note that the client's output buffer has drained: stop checking its limit, and reset the soft limit's timer."""
        self._congested = False
        self.client.output_limit_since_ms = 0
        self.client.output_bytes = self.transport.get_write_buffer_size()

    def data_received(self, data: bytes) -> None:
        """Parse a chunk of input, and run the requests that it completes."""
        began_ns = ticks_ns()
        node = self._node
        node.context.now_ms = self.client.last_seen_ms = node.fault_injection.clock.state.read(time_ns() // 1_000_000)
        if node.context.now_ms >= node.next_field_expiry_ms:
            node.expire_fields()
            if node.replication.has_unflushed_data:
                self._delay_until_stream_sent()  # The chunk may hold no complete request, so `_serve` may not do this.
        stats = node.stats
        stats.net_input_bytes += len(data)
        self.client.received += len(data)
        stats.total_reads_processed += 1
        if stats.net_input_bytes > node.memory.next_check_at_bytes:
            node.memory.check_limits()
        parser = self._parser
        size = len(data) + parser.pending_bytes
        requests = parser.feed(data)
        if size >= node.command_log.request_bytes:
            node.command_log.record_large_requests(self.client, requests)
        if parser.error is not None or parser.limited or self._pending_requests or self._blocked_on is not None:
            self._serve_slow_path(requests)
        elif requests:
            self._serve(requests, began_ns)
        else:
            self._enforce_query_limit()

    # Native engine callbacks ------------------------------------------------------------------------------------------

    @property
    def can_use_fast_path(self) -> bool:
        """Whether the native engine may serve this client's next request without going through Python.

        It may if no request or reply is queued or partly parsed, and the client is in no state, such as MULTI, that
        needs Python.
        """
        client, parser = self.client, self._parser
        has_backlog = (
            self._held_replies
            or self._pending_requests
            or self._blocked_on
            or self._replies_withheld
            or self._delayed_output is not None
        )
        parser_is_busy = parser.limited or parser.pending_bytes or parser.error is not None
        return not (
            client.slow_path_flags & ~client.native_safe_flags
            or client.closing
            or client.reply_skip
            or has_backlog
            or parser_is_busy
        )

    def serve(self, requests: list[Args]) -> bool:
        """Run `requests`, which the native engine parsed but cannot handle, in Python, and send their replies.

        Return whether the native engine may serve the client's next request itself.
        """
        self._serve(requests, ticks_ns())
        return self.can_use_fast_path

    def withhold_native_replies(self, data: bytes) -> bool:
        """Hold back `data`, replies from the native engine, if an expired lease or unconfirmed writes forbid sending them.

        Return False if the engine may send them. Return True if this connection now holds them for later, or was closed
        because the writes may be lost.
        """
        return self._withhold_replies(data, first=True)

    # Requests -----------------------------------------------------------------------------------------------------

    def _serve(self, requests: list[Args], began_ns: int) -> None:
        """Run the client's `requests` and send their replies in one write.

        Requests that cannot run yet, and all beyond the first 256, are queued for later. `began_ns` is the time at
        which work on the requests began; if the lease had expired by then, they may have to wait for its renewal.
        """
        client, guard = self.client, self._guard
        if guard is not None and began_ns > guard.lease_end_ns and self._hold_requests_for_lease(requests):
            return
        should_yield = len(requests) > _REQUESTS_PER_ITERATION
        if should_yield:
            self._pending_requests.extend(requests[_REQUESTS_PER_ITERATION:])
            requests = requests[:_REQUESTS_PER_ITERATION]
        out: list[bytes] = []
        remaining = iter(requests)
        try:
            while True:
                deferred = self._run(client, islice(remaining, _BATCH_SIZE), out)
                if deferred is not None:
                    self._defer(deferred, out)
                if client.closing or not length_hint(remaining):
                    break
                is_large = (
                    sum(map(len, out[-_BATCH_SIZE:])) > _BATCH_REPLY_BYTES_MAX
                )  # Unread output counts against the client's output limit.
                if is_large or self._blocked_on is not None:
                    should_yield |= is_large
                    requests = self._requeue(requests, list(remaining))
                    break
        except Postponed as postponed:
            requests = self._requeue(requests, [postponed.request, *remaining])
            client.postponed = True
            should_yield = False  # Whatever postponed the client will resume it. Retrying earlier would spin the loop.
        if should_yield:
            self._yield_to_other_clients()
        if requests or client.postponed:
            client.last_request = (self._pending_requests[0] if client.postponed else requests[-1])[:2]
            client.commands += len(requests)
        node = self._node
        ended_ns = ticks_ns()
        if node.replication.is_feeding and node.replication.has_unflushed_data:
            self._delay_until_stream_sent()
        if out:
            data = out[0] if len(out) == 1 else b"".join(out)
            if len(data) >= node.command_log.reply_bytes:
                node.command_log.record_large_replies(client, requests, out)
            if guard is not None and ended_ns >= guard.lease_end_ns and self._withhold_replies(data):
                pass
            elif self._held_replies:
                self._held_replies.append(data)
            elif data:
                self._send(data)
        if client.closing:
            self._close_after_replies()

    def _serve_slow_path(self, requests: list[Args]) -> None:
        """Run `requests`, or queue them if an earlier request of this client is still waiting.

        Used when the client is unauthenticated, has had to wait, or has sent invalid input. After invalid input, send
        the protocol error and close the connection.
        """
        parser = self._parser
        if self._has_unfinished_request():
            self._pending_requests.extend(requests)
            self._pending_bytes += sum(len(arg) for request in requests for arg in request)
            self._enforce_query_limit()
            return
        while requests:
            self._serve(requests, ticks_ns())
            if self.client.closing or self._has_unfinished_request():
                return  # `resume` continues with the rest.
            parser.limited = not self.client.authenticated
            requests = parser.feed(b"") if parser.has_more else []
        if parser.error is not None:
            self._server.log_protocol_error(self.client, parser.error)
            self._write_in_order(self.client.encode(CommandError(parser.error.text)))
            self._close_after_replies()

    # Waiting on the lease guard ---------------------------------------------------------------------------------------

    def _hold_requests_for_lease(self, requests: list[Args]) -> bool:
        """Queue `requests` and pause reading if they must wait for this node's expired lease to be renewed.

        Return True if they were queued, and False if they may run now.
        """
        guard = self._guard
        assert guard is not None
        if self.client.is_replica or guard.decide(self, executed=False) is not GuardVerdict.WAIT:
            return False
        self._pending_requests.extend(requests)
        self._pending_bytes += sum(len(arg) for request in requests for arg in request)
        self.transport.pause_reading()
        return True

    def _withhold_replies(self, data: bytes, *, first: bool = False) -> bool:
        """Hold back the encoded replies `data` if an expired lease or unconfirmed writes forbid sending them.

        Return False if the caller may send them. Return True if they are now held, or if the connection was closed
        because the writes may be lost. With `first`, they go before all replies already held.
        """
        guard = self._guard
        assert guard is not None
        verdict = GuardVerdict.PROCEED if self.client.is_replica else guard.decide(self, executed=True)
        if verdict is GuardVerdict.WAIT:
            if first:
                self._held_replies.appendleft(data)
            else:
                self._held_replies.append(data)
            self._replies_withheld = True
            self.client.send = self._held_replies.append  # Hold push messages too, to keep their order.
            self.transport.pause_reading()
        elif verdict is GuardVerdict.DROP:
            self.abort()
        return verdict is not GuardVerdict.PROCEED

    def on_released(self, kept: bool) -> None:
        """Send the held replies and resume reading, after a wait for the lease, write confirmation or an AOF fsync.

        `kept` is False if this node stopped serving or lost slots during the wait. If replies were held, the writes
        that they acknowledge may then be lost, so the connection is closed instead. Implements `HeldConnection`.
        """
        was_withholding, self._replies_withheld = self._replies_withheld, False
        self.client.send = self._send
        if was_withholding and not kept:
            log.warning(
                "Closing client %s without replying: its writes may have been lost in a failover", self.client.address
            )
            self.abort()
            return
        if was_withholding:
            self.flush_delayed_output()
            self._flush_ready_replies()
        if not self.client.closing and not self._replies_withheld:
            self.transport.resume_reading()
            self._server.loop.call_soon(self.resume)

    def withhold_until_fsync(self) -> None:
        """Hold this client's replies and stop reading its requests, because its writes are not safely in the AOF yet.

        The caller must call `on_released` once they are.
        """
        self._replies_withheld = True
        self.transport.pause_reading()

    def _requeue(self, requests: list[Args], not_run: list[Args]) -> list[Args]:
        """Put `not_run`, the unexecuted tail of `requests`, at the front of this client's request queue.

        Return the rest of `requests`: those that did run.
        """
        self._pending_requests.extendleft(reversed(not_run))
        return requests[: len(requests) - len(not_run)]

    def _yield_to_other_clients(self) -> None:
        """Pause a long pipeline until the next event-loop iteration, so that other clients are served."""
        self.transport.pause_reading()
        self._server.loop.call_soon(self._resume_after_yield)

    def _resume_after_yield(self) -> None:
        """Continue a long pipeline that was paused for one event-loop iteration so that other clients could be served.

        Does nothing if the connection is closing or its replies are being held back.
        """
        if not self.client.closing and not self._replies_withheld:
            self.transport.resume_reading()
            self.resume()

    def _has_unfinished_request(self) -> bool:
        """Return whether an earlier request is queued or blocked, so that new requests must wait."""
        return bool(self._pending_requests) or self._blocked_on is not None

    def _enforce_query_limit(self) -> None:
        """Close the connection if its unprocessed input exceeds `client-query-buffer-limit`."""
        if self._parser.pending_bytes + self._pending_bytes > self._node.config.client_query_buffer_limit:
            self._node.stats.query_buffer_limit_disconnections += 1
            log.warning("Closing client that reached max query buffer length: %s", self.client.address)
            self.abort()

    def resume(self) -> None:
        """Run the requests that this client sent while it had to wait, for example in BLPOP or during CLIENT PAUSE.

        Does nothing if the client is still blocked, is closing, or has replies held back.
        """
        if self._blocked_on is not None or self.client.closing or self._replies_withheld:
            return
        self.client.postponed = False
        requests = list(self._pending_requests)
        self._pending_requests.clear()
        self._pending_bytes = 0
        parser = self._parser
        self._serve_slow_path(requests or (parser.feed(b"") if parser.has_more else []))

    # Replies ------------------------------------------------------------------------------------------------------

    def _write_in_order(self, data: bytes) -> None:
        """Send a reply, or queue it if earlier replies are still held."""
        if not data:
            return
        if self._held_replies:
            self._held_replies.append(data)
            return
        self._send(data)

    def _send(self, data: bytes) -> None:
        """Write `data` to the client's socket, ahead of any replies that are queued behind a blocked command.

        If this event-loop iteration's writes must be sent to the replicas first, `data` is buffered until then. Push
        messages and the replication stream call this directly.
        """
        if self._delayed_output is not None:
            self._delayed_output.append(data)
            return
        stats = self._node.stats
        stats.net_output_bytes += len(data)
        self.client.sent += len(data)
        stats.total_writes_processed += 1
        self.transport.write(data)
        if self._congested:
            self.enforce_output_limit()

    def _disable_write_buffering(self) -> object:
        """Make writes go to the socket immediately, and return the transport."""
        self.transport.set_write_buffer_limits(high=0)  # Otherwise uvloop buffers writes until the end of the iteration.
        return self.transport

    def _delay_until_stream_sent(self) -> None:
        """Buffer this client's output until the replicas have been sent the writes of this event-loop iteration.

        That way, a crash cannot leave a write acknowledged to the client but never sent to a replica.
        """
        if self._delay_natively is not None:
            self._delay_natively()
        elif self._delayed_output is None:
            self._delayed_output = []
            self._server.flush_after_stream(self)

    def flush_delayed_output(self) -> None:
        """Send this client's replies that were buffered so that the writes would be sent to the replicas first.

        If the lease has expired or write confirmation is overdue, the replies are held for longer, or the connection is
        closed.
        """
        delayed, self._delayed_output = self._delayed_output, None
        if delayed:
            data, guard, now_ns = b"".join(delayed), self._guard, ticks_ns()
            # Since these replies were produced, the node may have been partitioned or suspended (SIGSTOP).
            is_past_limit = guard is not None and now_ns >= guard.reply_until_ns
            if is_past_limit and self._withhold_replies(data, first=True):
                return
            self._send(data)
        if self.client.closing and not self._held_replies:
            self.transport.close()

    def _defer(self, deferred: Deferred, out: list[bytes]) -> None:
        """Queue `deferred`, a reply that is not ready yet (as for BLPOP or WAIT), to be sent when it is ready.

        `out` holds the encoded replies to earlier requests; they are sent first, and `out` is emptied. Later replies
        wait for `deferred`, so that the order is kept.
        """
        if out:
            if self._node.replication.is_feeding and self._node.replication.has_unflushed_data:
                self._delay_until_stream_sent()
            data, guard, now_ns = b"".join(out), self._guard, ticks_ns()
            if guard is None or now_ns < guard.lease_end_ns or not self._withhold_replies(data):
                self._write_in_order(data)
            out.clear()
        self._held_replies.append(deferred)
        if deferred.blocks_client:
            self._blocked_on = self.client.blocked_on = deferred
        deferred.when_ready(self._flush_ready_replies)

    def _flush_ready_replies(self) -> None:
        """Send this client's queued replies in order, stopping at the first that is not ready yet, such as a BLPOP's.

        Once all are sent, schedule the client's queued requests to run, or close the connection if it is closing.
        """
        held = self._held_replies
        if self._replies_withheld:
            return
        if self._node.replication.is_feeding and self._node.replication.has_unflushed_data:
            self._delay_until_stream_sent()  # A blocked client was served by another client's write.
        while held:
            first = held[0]
            if isinstance(first, Deferred):
                if not first.ready:
                    return
                if self._blocked_on is first:
                    self._blocked_on = self.client.blocked_on = None
                first = self.client.encode_deferred(first.value)
            held.popleft()
            if first:
                self._send(first)
        if self.client.closing:
            self._close_after_replies()
        elif self._pending_requests or self._parser.has_more or self._parser.error is not None:
            self._server.loop.call_soon(self.resume)

    def enforce_output_limit(self) -> None:
        """Close the connection if its unsent output exceeds the hard limit, or the soft limit for too long."""
        client = self.client
        size = self.transport.get_write_buffer_size()
        client.output_bytes = size
        limit = self._server.get_output_limit(client)
        over_soft = bool(limit.soft) and size > limit.soft
        if not over_soft:
            client.output_limit_since_ms = 0
        elif not client.output_limit_since_ms:
            client.output_limit_since_ms = self._node.now_ms
        too_long = over_soft and self._node.now_ms - client.output_limit_since_ms > limit.soft_seconds * 1000
        if (limit.hard and size > limit.hard) or too_long:
            self._node.stats.output_buffer_limit_disconnections += 1
            log.warning("Client %s scheduled to be closed ASAP for overcoming of output buffer limits.", client.address)
            self.abort()

    def tick(self, now_ms: int) -> None:
        """Update buffer sizes for CLIENT LIST, and enforce the output limit and idle timeout.

        Called ten times per second.
        """
        client = self.client
        client.query_bytes = self._parser.pending_bytes + self._pending_bytes + get_native_input_bytes(self.transport)
        client.output_bytes = self.transport.get_write_buffer_size()
        if self._congested:
            self.enforce_output_limit()
        if client.is_replica and not client.unix:
            set_nagle(self.transport.get_extra_info("socket"), self._node.config.repl_disable_tcp_nodelay)
        timeout_s = self._node.config.timeout
        idle_ms = now_ms - client.last_seen_ms
        may_be_idle = client.is_replica or client.slow_path_flags & _SUBSCRIBED or self._blocked_on is not None
        if timeout_s and idle_ms > timeout_s * 1000 and not may_be_idle:
            log.info("Closing idle client")
            self.abort()

    # Closing ----------------------------------------------------------------------------------------------------------

    def _close_after_replies(self) -> None:
        """Stop reading, and close the connection once all pending replies are sent."""
        self.client.closing = True
        if self._held_replies or self._delayed_output is not None:
            self.transport.pause_reading()  # `_flush_ready_replies` or `flush_delayed_output` closes it later.
        else:
            self.transport.close()

    def abort(self) -> None:
        """Close at once; unsent output is dropped."""
        self.client.closing = True
        if not self.transport.is_closing():
            shut_down_socket(self.client.fd)
        if self._delayed_output:
            self._delayed_output.clear()
        self._congested = False
        self.transport.abort()

    def close_gracefully(self) -> None:
        """Send the client's buffered replies, then close the connection. Used at server shutdown."""
        self.client.closing = True
        self.flush_delayed_output()
        self.transport.close()


def flush_delayed_replies(connections: list[Connection], aof_writer: AofWriter) -> None:
    """Send the replies that `connections` buffered during this event-loop iteration.

    Call this after the iteration's writes have been sent to the replicas. If `aof_writer` has yet to persist a client's
    writes, that client's replies are held until it has.
    """
    is_holding = aof_writer.is_holding_replies()
    for connection in connections:
        if is_holding and aof_writer.must_hold_client(connection.client):
            connection.withhold_until_fsync()
            aof_writer.call_when_safe(partial(connection.on_released, True))
        else:
            connection.flush_delayed_output()


def _authenticate_tls_client(node: Node, client: Client, transport: Any) -> bool:
    """Authenticate a TLS client as the first enabled user named in its certificate, if `tls-auth-clients-user` is set.

    Returns whether the client is authenticated, by this or any other means.
    """
    if client.tls and (field := node.config.tls_auth_clients_user) != "off":
        names = transport.get_extra_info("encryption").get_peer_names(field)
        if names and not any(node.users.authenticate_by_certificate(client, name) for name in names):
            node.users.log_certificate_failure(client, names[-1])
    return client.authenticated


def _discard_output(data: bytes) -> None:
    """Discard `data`. Replaces `Client.send` once the connection is closed."""
    return None
