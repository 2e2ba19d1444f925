"""One client connection: a chunk of bytes in, one write out. Performs I/O: sockets. Hot path.

Requests run in the order of arrival, and replies are sent in the same order. If a reply is deferred (`Deferred`) or a
request is postponed (`Postponed`), everything after it is queued until then.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from itertools import islice
from operator import length_hint
from typing import TYPE_CHECKING, cast

from hashslot.node.base.logs import log
from hashslot.node.clients.idle_timer import IdleTimer
from hashslot.node.engine.executor import Postponed
from hashslot.node.memory.clients import CLIENT_LIMIT_MIN, evict_if_request_too_large
from hashslot.node.net import clock
from hashslot.node.net.clients.certificate_login import authenticate_tls_client
from hashslot.node.net.clients.joined_replies import join_replies
from hashslot.node.net.faults.delayed_input import DelayedInput
from hashslot.node.net.faults.interrupted_transport import OrphanedTransport, PartitionedTransport
from hashslot.node.net.transport.sockets import get_native_input_bytes, init_client_socket, set_nagle, shut_down_socket
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.output_labels import Reveals, add_label, get_label, replace_uncommitted
from hashslot.node.protocol.parser import RequestParser
from hashslot.node.protocol.registry import Args
from hashslot.node.replies.gate import GuardVerdict
from hashslot.node.state.client import SlowPathFlags

if TYPE_CHECKING:
    from hashslot.node.net.server import NodeServer


_SUBSCRIBED = int(SlowPathFlags.SUBSCRIBED)
_CONGESTED_BYTES = 64 * 1024
_REQUESTS_PER_ITERATION = 256
"""The most requests of one client that run in one event-loop iteration: about a millisecond of work."""
_BATCH_SIZE = 32
_BATCH_REPLY_BYTES_MAX = 1 << 20
"""If the replies of one batch exceed this size, the remaining requests wait for the next iteration."""


class Connection(asyncio.Protocol):
    """The asyncio protocol for one client. `client` is the state that the node and its commands see."""

    __slots__ = (
        "_changed",
        "_congested",
        "_delay_natively",
        "_delayed_input",
        "_delayed_output",
        "_guard",
        "_held_output",
        "_held_replies",
        "_idle_timer",
        "_node",
        "_ordered_replies",
        "_parser",
        "_partition",
        "_pending_bytes",
        "_pending_requests",
        "_reveals_writes",
        "_run",
        "_server",
        "_was_interrupted",
        "carries_removed_data",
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
        self._changed = node.census.changed
        """The client enters this after all input and output, and whenever the size of a buffer changes."""
        self._ordered_replies: deque[bytes | Deferred] = deque()
        """Deferred replies, and all replies after them, in order."""
        self._pending_requests: deque[Args] = deque()
        """Requests queued after one that is postponed or blocked."""
        self._pending_bytes = 0
        """The approximate size of the queued requests."""
        self._guard = server.guard
        self._held_replies = node.replication.held_replies
        self._held_output: list[bytes] | None = None
        """The output with which this connection waits in `_held_replies`. None if it does not wait."""
        self.carries_removed_data = False
        """Whether that output has the only copy of data that its requests have removed."""
        self._reveals_writes = False
        """Whether `_delayed_output` may depend on writes that are not safe yet."""
        self._delayed_output: list[bytes] | None = None
        """Output to send at the end of this event-loop iteration, after the replication stream.

        None if output is not delayed.
        """
        self._delay_natively: Callable[[bool], None] | None = None
        """The native transport's replacement for delaying output.

        The native engine sends everything at the end of the iteration.
        """
        self._delayed_input: DelayedInput | None = None
        """Set once a test has made this node slow."""
        self._partition: PartitionedTransport | None = None
        """Set, and used as `transport`, while a test has partitioned the client from this node."""
        self._was_interrupted = False
        """Whether a test's partition or latency has held back requests of this client, which has yet to catch up."""
        self._congested = False
        self._idle_timer = IdleTimer()
        self.transport: asyncio.Transport
        """Public, for code that takes over the connection."""
        self.client = client = node.new_client()
        client.unix = unix
        client.send = self._send
        client.disable_write_buffering = self._disable_write_buffering
        client.close = self.abort
        self._parser = RequestParser(node.config.proto_max_bulk_len, not client.authenticated)

    # Event-loop callbacks ---------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Set up the new client's socket, record its addresses, and register its connection."""
        transport = cast(asyncio.Transport, transport)  # uvloop's transport is not a subclass
        transport.set_write_buffer_limits(high=_CONGESTED_BYTES)
        self._node.set_time(clock.wall_ns() // 1_000_000)
        self.client.created_ms = self.client.last_seen_ms = self._node.now_ms
        init_client_socket(self.client, transport, self._node.config)
        if self.register(transport):
            self._parser.limited = not authenticate_tls_client(self._node, self.client, transport)

    def register(self, transport: asyncio.Transport) -> bool:
        """Register the connection, whose socket is set up, with the server. Return whether it was accepted.

        If `maxclients` or protected mode rejects the client, send it an error and close the connection instead.
        """
        self.transport = transport
        self._delay_natively = getattr(transport, "follow_stream", None)
        self._node.stats.connections_received += 1
        if rejection := self._server.find_rejection(self):
            self._node.stats.rejected_connections += 1
            self._node.remove_client(self.client)
            transport.write(b"-%b\r\n" % rejection.encode())
            transport.close()
            return False
        self._server.connections[self.client.id] = self
        if self._node.pause.admitted_client_id:
            self.apply_network_faults()
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        """Remove the client from the node, once the requests that an injected fault holds back have run."""
        is_catching_up = self._was_interrupted and not self.client.postponed  # A long pipeline takes several iterations.
        is_held = self._delayed_input or (
            self._pending_requests
            and (self._partition or is_catching_up or self._node.fault_injection.has_delayed_request(self.client))
        )
        self._partition = None
        if is_held and not (self.client.closing or self.client.is_replica):
            self._keep_as_orphan()
        else:
            self._remove_client()

    def _remove_client(self) -> None:
        """Remove the client from the node, and drop its queued requests and replies."""
        client, node = self.client, self._node
        self._server.remove_connection(client.id)
        if client.blocked_on is not None:
            node.reply_gate.cancel(client.blocked_on)
        if self._guard is not None:
            self._guard.remove_waiter(self)
        self._held_replies.remove(self)
        node.replication.on_client_closed(client)
        node.remove_client(client)
        client.detach()
        self._pending_requests.clear()
        self._ordered_replies.clear()
        self._delayed_output = self._delayed_output and []
        if self._delayed_input is not None:
            self._delayed_input.take()
            self._delayed_input = None

    def pause_writing(self) -> None:
        """Start checking the output buffer limit, because the client is not reading its replies fast enough."""
        self._congested = True

    def resume_writing(self) -> None:
        """Note that the client's output buffer has drained: stop checking its limit, and reset the soft limit's timer."""
        self._congested = False
        self.client.output_limit_since_ms = 0
        self._record_sizes(self.client.query_bytes, self.transport.get_write_buffer_size())

    def data_received(self, data: bytes) -> None:
        """Handle a chunk of input now or, if a test has made this node slow, after its latency."""
        injector = self._node.fault_injection
        if (injector.latency_ms and injector.get_input_delay_ms(self.client)) or self._delayed_input:
            self._delayed_input = self._delayed_input or DelayedInput(self._server.loop, self._on_delayed_input)
            self._delayed_input.add(data, injector.get_input_delay_ms(self.client))
        else:
            self._on_input(data)

    def _on_input(self, data: bytes) -> None:
        """Parse a chunk of input, and run the requests that it completes."""
        began_ns = clock.ticks_ns()
        node = self._node
        node.context.now_ms = self.client.last_seen_ms = node.fault_injection.clock.state.read(clock.wall_ns() // 1_000_000)
        if node.context.now_ms >= node.expiry.next_field_expiry_ms:
            node.expiry.expire_fields()
            if node.replication.has_unflushed_data:
                self._delay_until_stream_sent(reveals_writes=False)  # `_serve` does not flush without a whole request.
        stats = node.stats
        stats.net_input_bytes += len(data)
        self.client.received += len(data)
        stats.total_reads_processed += 1
        if stats.net_input_bytes > node.memory.next_check_at_bytes:
            node.memory.check_limits()
        parser = self._parser
        if parser.limited:  # The native engine may have run its AUTH.
            parser.limited = not self.client.authenticated
        size = len(data) + parser.pending_bytes
        requests = parser.feed(data)
        if size > CLIENT_LIMIT_MIN and node.config.maxmemory_clients:
            largest = max([parser.pending_bytes, *(sum(map(len, request)) for request in requests)])
            if evict_if_request_too_large(node.core, self.client, largest):
                return
        self._changed[self.client] = None
        if size >= node.command_log.request_bytes:
            node.command_log.record_large_requests(self.client, requests)
        if parser.error is not None or parser.limited or self._pending_requests or self.client.blocked_on is not None:
            self._serve_slow_path(requests)
        elif requests:
            self._serve(requests, began_ns)
        else:
            self._enforce_query_limit()

    # Injected network faults ------------------------------------------------------------------------------------------

    def apply_network_faults(self) -> None:
        """Hold back or deliver this client's input and output, after a test has changed the latency or the partition."""
        injector, loop = self._node.fault_injection, self._server.loop
        self._was_interrupted |= bool(self._partition or self._delayed_input)
        if self._delayed_input and not injector.get_input_delay_ms(self.client):
            loop.call_soon(self._release_delayed_input)
        if self._partition is not None:
            loop.call_soon(self._reconnect_if_healed)  # After `resume`, so that a disconnect cannot drop its requests.
        elif injector.is_partitioned_from_client(self.client) and not isinstance(self.transport, OrphanedTransport):
            self._partition = PartitionedTransport(self.transport)
            self.transport = cast(asyncio.Transport, self._partition)
            self.client.recheck_fast_path()

    def bypass_native_engine(self, is_bypassed: bool) -> None:
        """Make Python run this client's requests and hold its output until it is safe, or leave both to the engine again."""
        self._delay_natively = None if is_bypassed else getattr(self.transport, "follow_stream", None)
        self.client.set_slow_path_flag(SlowPathFlags.FAULT_INJECTION, is_bypassed)
        self.client.recheck_fast_path()

    @property
    def is_holding_output(self) -> bool:
        """Whether output waits here, and not in the native engine, until the writes that it reveals are safe."""
        return self._delayed_output is not None

    def _release_delayed_input(self) -> None:
        """Immediately process all of this client's input that a test's injected latency is still delaying."""
        if self._delayed_input:
            self._on_delayed_input(self._delayed_input.take())

    def _on_delayed_input(self, data: bytes) -> None:
        """Handle a chunk of input whose delay has passed, unless the connection is closing."""
        if not self.client.closing:
            self._on_input(data)
            self._close_orphan_if_done()

    def _reconnect_if_healed(self) -> None:
        """If the simulated partition from this client has ended, restore its real transport and send the held output."""
        partition = self._partition
        if partition is not None and not self._node.fault_injection.is_partitioned_from_client(self.client):
            self.transport, self._partition = partition.inner, None
            self._delay_output_if_needed()
            partition.reconnect()

    def _keep_as_orphan(self) -> None:
        """Keep the client after its socket has closed, until the requests that an injected fault holds back have run."""
        self.transport = OrphanedTransport(lambda: self._server.loop.call_soon(self._remove_orphan))
        self._node.fault_injection.add_orphan(self.client)
        self.client.fd, self.client.native_transport, self._delay_natively = -1, None, None
        self._close_orphan_if_done()

    def _remove_orphan(self) -> None:
        """Remove the disconnected client that was kept only to run the requests that an injected fault had delayed."""
        self._node.fault_injection.remove_orphan(self.client)
        self._remove_client()

    def _close_orphan_if_done(self) -> None:
        """Remove a disconnected client that was kept only to run the requests that an injected fault has delayed.

        Does nothing until those requests have run, or one of them has blocked.
        """
        if isinstance(self.transport, OrphanedTransport):
            blocking = self._node.blocking
            if blocking.is_blocked(self.client) or not (self._delayed_input or self._pending_requests):
                blocking.remove_client(self.client)
                self.abort()

    # Native engine callbacks ------------------------------------------------------------------------------------------

    @property
    def can_use_fast_path(self) -> bool:
        """Whether the native engine may serve this client's next request without going through Python.

        It may if no request or reply is queued or partly parsed, and the client is in no state, such as MULTI, that
        needs Python.
        """
        client = self.client
        is_special = client.slow_path_flags & ~client.native_safe_flags or client.reply_skip
        return not is_special and self._delayed_output is None and self.is_between_requests

    @property
    def is_between_requests(self) -> bool:
        """Whether all input so far has been run and answered, and the connection is neither closing nor partitioned."""
        parser = self._parser
        has_backlog = self._ordered_replies or self._pending_requests or self.client.blocked_on
        parser_is_busy = parser.pending_bytes or parser.error is not None or self._delayed_input
        return not (self.client.closing or has_backlog or parser_is_busy or self._partition)

    @property
    def is_inside_inline_request(self) -> bool:
        """Whether Python holds the start of an inline request, so that it needs the input only up to the next LF."""
        return self._parser.is_inside_inline_request

    def serve(self, requests: list[Args]) -> bool:
        """Run `requests`, which the native engine parsed but cannot handle, in Python, and send their replies.

        Return whether the native engine may serve the client's next request itself.
        """
        self._serve(requests, clock.ticks_ns())
        return self.can_use_fast_path

    def finish_direct_call(self) -> bool:
        """Note that the native engine has called a Python handler that may have changed the client's or the node's state.

        Returns whether the native engine may serve the client's next request itself.
        """
        self._server.on_slow_path_request()
        return self.can_use_fast_path

    def wait_for(self, deferred: Deferred) -> None:
        """Queue `deferred` as the next reply, and send it as soon as it is ready."""
        self._ordered_replies.append(deferred)
        if deferred.blocks_client:
            self.client.blocked_on = deferred
        deferred.when_ready(self._flush_ready_replies)

    def replace_dropped_output(self, output: list[bytes]) -> bytes:
        """Return the bytes to send in place of the held replies in `output`, whose writes may have been lost.

        In synchronous mode, each reply that reveals data becomes an error. In other modes, or if a push message would have
        to be dropped, the connection is closed and b"" is returned.
        """
        client = self.client
        if self._held_replies.is_synchronous:
            is_listener = client.is_monitor or bool(client.slow_path_flags & _SUBSCRIBED and client.resp == 2)
            if (replacement := replace_uncommitted(output, has_untyped_pushes=is_listener)) is not None:
                if self._partition is None:
                    return replacement
                self._partition.write(add_label(replacement, Reveals.NOTHING), is_first=True)
                return b""
        log.warning("Closing client %s without replying: its writes may have been lost in a failover", client.address)
        self.abort()
        return b""

    # Requests -----------------------------------------------------------------------------------------------------

    def _serve(self, requests: list[Args], began_ns: int) -> None:
        """Run the client's `requests` and send their replies in one write.

        Requests that cannot run yet, and all beyond the first 256, are queued for later. `began_ns` is the time at
        which work on the requests began; if the lease had expired by then, they may have to wait for its renewal.
        """
        client, guard = self.client, self._guard
        if not client.is_replica:
            self._server.on_slow_path_request()
        if guard is not None and began_ns > guard.lease_end_ns and self._hold_requests_for_lease(requests):
            return
        should_yield = len(requests) > _REQUESTS_PER_ITERATION
        if should_yield:
            self._pending_requests.extend(requests[_REQUESTS_PER_ITERATION:])
            requests = requests[:_REQUESTS_PER_ITERATION]
        out: list[bytes] = []
        remaining = iter(requests)
        first = 0  # `out` has the replies to the requests from index `first` on.
        try:
            while True:
                deferred = self._run(client, islice(remaining, _BATCH_SIZE), out)
                if deferred is not None:
                    end = len(requests) - length_hint(remaining)
                    if self._held_replies.is_synchronous:
                        deferred.reveals = min(deferred.reveals, self._node.commands.get_label(requests[end - 1]))
                    self._record_requests(requests[first:end], out)
                    self._defer(deferred, join_replies(self._node, requests[first : end - 1], out))
                    first = end
                    out = []
                if client.closing or not length_hint(remaining):
                    break
                # Unread output counts against the client's output limit.
                is_large = sum(map(len, out[-_BATCH_SIZE:])) > _BATCH_REPLY_BYTES_MAX
                if is_large or self.client.blocked_on is not None:
                    should_yield |= is_large
                    requests = self._requeue(requests, list(remaining))
                    break
        except Postponed as postponed:
            requests = self._requeue(requests, [postponed.request, *remaining])
            client.postponed = True
            self._server.add_postponed(self)
            if self._node.pause.is_waiting_for_fsync:
                self.transport.pause_reading()  # A bulk load would otherwise pile up in memory until the disk catches up.
            should_yield = False  # Whatever postponed the client will resume it. Retrying earlier would spin the loop.
        if should_yield:
            self._yield_to_other_clients()
        # This runs for every read from a socket, where a further call is measurable, so the bookkeeping stays inline.
        self._changed[client] = None
        if requests or client.postponed:
            client.last_request = (self._pending_requests[0] if client.postponed else requests[-1])[:2]
            client.commands += len(requests)
        if self._node.recent_requests.is_enabled:
            recorded = requests[first:]
            if client.postponed:
                recorded.append(self._pending_requests[0])
            self._record_requests(recorded, out)
        if self._was_interrupted and not (self._pending_requests or self._delayed_input):
            self._was_interrupted = False
        if self._partition is not None and client.is_controller:  # It has just logged in.
            self._reconnect_if_healed()
        self._send_replies(requests[first:] if first else requests, out)
        if client.closing:
            self._close_after_replies()

    def _record_requests(self, requests: list[Args], replies: list[bytes]) -> None:
        """Add `requests` and their encoded `replies` to a test server's recent requests."""
        if self._node.recent_requests.is_enabled:
            self._node.recent_requests.add(self.client, clock.ticks_ns(), requests, replies)

    def _send_replies(self, requests: list[Args], replies: list[bytes]) -> None:
        """Send the client the encoded `replies` for its `requests`, after any wait for the AOF or for replicas."""
        node = self._node
        data = replies[0] if len(replies) == 1 else b"".join(replies)
        if len(data) >= node.command_log.reply_bytes:
            node.command_log.record_large_replies(self.client, requests, replies)
        if data and self._held_replies.is_synchronous:
            parts = join_replies(self._node, requests, replies)
            if len(parts) > 1:  # All are sent in one write.
                self._delay_until_stream_sent(reveals_writes=False)
            for part in parts:
                self._write_in_order(part)
        else:
            self._delay_output_if_needed()
            self._write_in_order(data)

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
            self._serve(requests, clock.ticks_ns())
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

    def on_released(self, kept: bool) -> None:
        """Resume serving this client after its requests or replies were held back. Implements `HeldOutput`.

        If `kept` is true, the held replies are sent. Otherwise they may reveal lost writes, and `replace_dropped_output`
        decides what the client gets instead.
        """
        output, self._held_output = self._held_output, None
        self._changed[self.client] = None
        if output is not None:
            self._write(b"".join(output) if kept else self.replace_dropped_output(output))
            if self._delayed_output:
                self._server.flush_after_stream(self)
            else:
                self._delayed_output = None
                self.flush_delayed_output()
        if not self.client.closing:
            self.transport.resume_reading()
            self._server.loop.call_soon(self.resume)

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
        if not self.client.closing and self._held_output is None:
            self.transport.resume_reading()
            self.resume()

    def _has_unfinished_request(self) -> bool:
        """Return whether an earlier request is queued or blocked, so that new requests must wait."""
        return bool(self._pending_requests) or self.client.blocked_on is not None

    def _enforce_query_limit(self) -> None:
        """Close the connection if its unprocessed input exceeds `client-query-buffer-limit`."""
        if self._parser.pending_bytes + self._pending_bytes > self._node.config.client_query_buffer_limit:
            self._node.stats.query_buffer_limit_disconnections += 1
            log.warning("Closing client that reached max query buffer length: %s", self.client.address)
            self.abort()

    def resume(self) -> None:
        """Run the requests that this client sent while it had to wait, for example in BLPOP or during CLIENT PAUSE.

        Does nothing if the client is still blocked, is closing, has replies held back, or is held by CLIENT PAUSE.
        """
        if self.client.blocked_on is not None or self.client.closing or self._held_output is not None:
            return
        if self.client.postponed and self._node.executor.awaits_client_pause(self.client, self._pending_requests):
            return
        if self.client.postponed:
            self.client.postponed = False
            self.transport.resume_reading()
        self._changed[self.client] = None
        requests = list(self._pending_requests)
        self._pending_requests.clear()
        self._pending_bytes = 0
        parser = self._parser
        self._serve_slow_path(requests or (parser.feed(b"") if parser.has_more else []))
        self._close_orphan_if_done()

    # Replies ------------------------------------------------------------------------------------------------------

    def _write_in_order(self, data: bytes) -> None:
        """Send a reply, or queue it if earlier replies are still held."""
        if not data:
            return
        if self._ordered_replies:
            self._ordered_replies.append(data)
            return
        self._send(data)

    def _send(self, data: bytes) -> None:
        """Write `data` to the client's socket, ahead of any replies that are queued behind a blocked command.

        If it may depend on writes that are not safe yet, `data` is buffered until they are. Push messages and the
        replication stream call this directly.
        """
        self._changed[self.client] = None
        if self._held_replies.is_synchronous and not self.client.is_replica and (label := get_label(data)):
            self._delay_until_stream_sent(reveals_writes=label is not Reveals.COMMITTED)
        if self._delayed_output is not None:
            self._delayed_output.append(data)
        else:
            self._write(data)

    def _write(self, data: bytes) -> None:
        """Write `data` to the client's transport, and count it in the statistics.

        The native transport may still hold it back, if it is labelled as revealing data that is not yet committed.
        """
        if not data:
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
        return self._partition.inner if self._partition else self.transport  # A held PSYNC runs just before the reconnect.

    def _delay_output_if_needed(self) -> None:
        """Hold this client's replies until the end of the event-loop iteration, if they may not be sent yet.

        That is so if writes have yet to be sent to the replicas or the AOF, or this primary's lease has expired.
        """
        replication, guard = self._node.replication, self._guard
        if replication.is_feeding and replication.has_unflushed_data:  # In synchronous mode, the labels decide.
            self._delay_until_stream_sent(reveals_writes=not self._held_replies.is_synchronous)
        elif guard is not None and clock.ticks_ns() >= guard.lease_end_ns:
            self._delay_until_stream_sent(reveals_writes=False)

    def _delay_until_stream_sent(self, *, reveals_writes: bool = True) -> None:
        """Buffer this client's output until the replicas have been sent the writes of this event-loop iteration.

        That way, a crash cannot leave a write acknowledged to the client but never sent to a replica.
        """
        if self._delay_natively is not None:
            self._delay_natively(reveals_writes)
            return
        self._reveals_writes |= reveals_writes
        if self._delayed_output is None:
            self._delayed_output = []
            self._server.flush_after_stream(self)

    def flush_delayed_output(self) -> None:
        """Send the output that was buffered during this event-loop iteration, unless it must be held for longer.

        Call this after the iteration's writes have been sent to the replicas.
        """
        if self._held_output is not None:
            return
        delayed, self._delayed_output = self._delayed_output, None
        reveals_writes, self._reveals_writes = self._reveals_writes, False
        if delayed:
            held, client = self._held_replies, self.client
            offset = held.get_revealed_offset(self._node.replication.offset, client.write_offset) if reveals_writes else 0
            self.carries_removed_data = client.take_removal_mark(delayed)
            verdict = GuardVerdict.PROCEED if client.is_replica else held.decide(self, offset)
            if verdict is GuardVerdict.WAIT:
                self._held_output, self._delayed_output = delayed, []
                self.transport.pause_reading()
                return
            self._write(b"".join(delayed) if verdict is GuardVerdict.PROCEED else self.replace_dropped_output(delayed))
        if self.client.closing and not self._ordered_replies and not self.transport.is_closing():
            self.transport.close()

    def _defer(self, deferred: Deferred, out: list[bytes]) -> None:
        """Queue `deferred`, a reply that is not ready yet (as for BLPOP or WAIT), to be sent when it is ready.

        `out` holds the encoded replies to earlier requests; they are sent first. Later replies wait for `deferred`, so
        that the order is kept.
        """
        for data in out:
            self._delay_output_if_needed()
            self._write_in_order(data)
        self.wait_for(deferred)

    def _flush_ready_replies(self) -> None:
        """Send this client's queued replies in order, stopping at the first that is not ready yet, such as a BLPOP's.

        Once all are sent, schedule the client's queued requests to run, or close the connection if it is closing.
        """
        held = self._ordered_replies
        self._changed[self.client] = None
        self._delay_output_if_needed()  # A blocked client may have been served by another client's write.
        while held:
            first = held[0]
            if isinstance(first, Deferred):
                if not first.ready or first.is_withheld:
                    return
                if self.client.blocked_on is first:
                    self.client.blocked_on = None
                data = self.client.encode(first.value)
                first = add_label(data, first.reveals) if self._held_replies.is_synchronous else data
            held.popleft()
            if first:
                self._send(first)
        if self.client.closing:
            self._close_after_replies()
        elif self._pending_requests or self._parser.has_more or self._parser.error is not None:
            self._server.loop.call_soon(self.resume)

    def _count_unsent_bytes(self) -> int:
        """Return the size of the output that is in the transport's buffer or is being held."""
        held_bytes = 0 if self._held_output is None else sum(map(len, self._held_output + (self._delayed_output or [])))
        return self.transport.get_write_buffer_size() + held_bytes + self._count_waiting_bytes()

    def _count_waiting_bytes(self) -> int:
        """Return the size of the finished replies that wait behind an unfinished or withheld one."""
        replies, encode = self._ordered_replies, self.client.encode_reply
        if len(replies) < 2 or not isinstance(first := replies[0], Deferred) or (first.ready and not first.is_withheld):
            return 0
        return sum(each.count_bytes(encode) if isinstance(each, Deferred) else len(each) for each in replies)

    def enforce_output_limit(self) -> None:
        """Close the connection if its unsent output exceeds the hard limit, or the soft limit for too long."""
        client = self.client
        size = self._count_unsent_bytes()
        self._record_sizes(client.query_bytes, size)
        limit = self._server.get_output_limit(client)
        over_soft = bool(limit.soft) and size > limit.soft
        if not over_soft:
            client.output_limit_since_ms = 0
        elif not client.output_limit_since_ms:
            client.output_limit_since_ms = self._node.timeout_clock.read_ms()
        too_long = (
            over_soft and self._node.timeout_clock.read_ms() - client.output_limit_since_ms > limit.soft_seconds * 1000
        )
        if (limit.hard and size > limit.hard) or too_long:
            self._node.stats.output_buffer_limit_disconnections += 1
            log.warning("Client %s scheduled to be closed ASAP for overcoming of output buffer limits.", client.address)
            self.abort()

    def _record_sizes(self, query_bytes: int, output_bytes: int) -> None:
        """Store the sizes of the client's buffers, for CLIENT LIST and the census."""
        client = self.client
        if query_bytes != client.query_bytes or output_bytes != client.output_bytes:
            client.query_bytes, client.output_bytes = query_bytes, output_bytes
            self._changed[client] = None

    def tick(self) -> int | None:
        """Update the buffer sizes, and enforce the output limit and `timeout`. `connection_checks.py` calls this.

        Returns the time of the client's last activity on the `TimeoutClock`, or None if it cannot time out now.
        """
        client = self.client
        query_bytes = self._parser.pending_bytes + self._pending_bytes + get_native_input_bytes(self.transport)
        self._record_sizes(query_bytes, self._count_unsent_bytes())
        if self._congested or self._held_output is not None or self._partition or len(self._ordered_replies) > 1:
            self.enforce_output_limit()
        if client.is_replica and not client.unix:
            set_nagle(self.transport.get_extra_info("socket"), self._node.config.repl_disable_tcp_nodelay)
        return self._enforce_idle_timeout()

    def _enforce_idle_timeout(self) -> int | None:
        """Close the connection if it has had no traffic for `timeout` seconds. Return the result for `tick`."""
        client = self.client
        received, sent, _ = client.get_native_totals()
        traffic_bytes = received + sent or client.received + client.sent - self.transport.get_write_buffer_size()
        is_waiting = self._has_unfinished_request() or self._held_output is not None or bool(self._ordered_replies)
        now_ms = self._node.timeout_clock.read_ms()
        idle_ms = self._idle_timer.measure_idle_ms(now_ms, traffic_bytes, is_waiting=is_waiting)
        if is_waiting or client.is_replica or client.is_controller or client.slow_path_flags & _SUBSCRIBED:
            return None
        if 0 < self._node.config.timeout * 1000 < idle_ms:
            log.info("Closing idle client")
            self.abort()
        return now_ms - idle_ms

    # Closing ----------------------------------------------------------------------------------------------------------

    def _close_after_replies(self) -> None:
        """Stop reading, and close the connection once all pending replies are sent."""
        self.client.closing = True
        if self._ordered_replies or self._delayed_output is not None:
            self.transport.pause_reading()  # `_flush_ready_replies` or `flush_delayed_output` closes it later.
        else:
            self.transport.close()

    def abort(self) -> None:
        """Close at once; unsent output is dropped."""
        self.client.closing = True
        self._changed[self.client] = None
        if not (self.transport.is_closing() or self._partition):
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
