"""One client's connection: a chunk of bytes in, one write out. I/O, and hot.

Requests run in the order in which they arrived. Their replies leave in that order too, also when one of them has to
wait (`gate.Deferred`) or must be run later (`Postponed`): what is behind it is kept until then.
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
from typing import TYPE_CHECKING, cast

from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.executor import Postponed
from hashslot.node.engine.gate import Deferred, GuardVerdict
from hashslot.node.engine.protocol import RequestParser
from hashslot.node.engine.registry import Args
from hashslot.node.net.certificate_login import authenticate_tls_client
from hashslot.node.net.clock import ticks_ns
from hashslot.node.net.sockets import get_native_input_bytes, init_client_socket, set_nagle, shut_down_socket

if TYPE_CHECKING:
    from hashslot.node.aof.writer import AofWriter
    from hashslot.node.net.server import NodeServer

log = logging.getLogger("hashslot")

_SUBSCRIBED = int(SlowPathFlags.SUBSCRIBED)
_READONLY = int(SlowPathFlags.READONLY)
_CONGESTED_BYTES = 64 * 1024
_REQUESTS_PER_ITERATION = 256
"""So many requests of one client are run in a loop turn: about a millisecond."""
_BATCH_SIZE = 32
_BATCH_REPLY_BYTES_MAX = 1 << 20
"""When so few requests have so much of a reply, those behind them wait for the next turn."""


class Connection(asyncio.Protocol):
    """Owned by the event loop; `client` is what the node knows of it."""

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
        node = server.node
        self._server = server
        self._node = node
        self._run = node.executor.run
        self._held_replies: deque[bytes | Deferred] = deque()
        """Replies behind one that is not there yet."""
        self._pending_requests: deque[Args] = deque()
        """Requests behind one that is paused or blocks."""
        self._pending_bytes = 0
        """About what they take."""
        self._blocked_on: Deferred | None = None
        self._guard = server.guard
        self._replies_withheld = False
        """Replies are held that must not leave until this node knows that it has not been replaced, nor is cut off."""
        self._delayed_output: list[bytes] | None = None
        """What leaves at the end of the loop turn; None when nothing has to wait for that."""
        self._delay_natively: Callable[[], None] | None = None
        """What the native engine has for that: there everything leaves at the end of the turn."""
        self._congested = False
        self.transport: asyncio.Transport
        """The connection itself, for who takes it over."""
        node.set_time(time_ns() // 1_000_000)
        self.client = node.new_client()
        self.client.unix = unix
        self.client.send = self._send
        self.client.disable_write_buffering = self._disable_write_buffering
        self.client.close = self.abort
        self._parser = RequestParser(node.config.proto_max_bulk_len, not self.client.authenticated)

    # From the event loop ------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport = cast(asyncio.Transport, transport)  # uvloop's does not inherit from it
        transport.set_write_buffer_limits(high=_CONGESTED_BYTES)
        self._delay_natively = getattr(transport, "follow_stream", None)
        self.client.recheck_fast_path = getattr(transport, "reconsider", self.client.recheck_fast_path)
        init_client_socket(self.client, transport, self._node.config)
        self._node.stats.connections_received += 1
        if refusal := self._server.find_rejection(self):
            self._node.stats.rejected_connections += 1
            self._node.remove_client(self.client)
            transport.write(b"-%b\r\n" % refusal.encode())
            transport.close()
            return
        self._server.connections[self.client.id] = self
        self._parser.limited = not authenticate_tls_client(self._node, self.client, transport)

    def connection_lost(self, exc: Exception | None) -> None:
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
        self._congested = True

    def resume_writing(self) -> None:
        self._congested = False
        self.client.output_limit_since_ms = 0
        self.client.output_bytes = self.transport.get_write_buffer_size()

    def data_received(self, data: bytes) -> None:
        began_ns = ticks_ns()
        node = self._node
        node.context.now_ms = self.client.last_seen_ms = time_ns() // 1_000_000
        if node.context.now_ms >= node.next_field_expiry_ms:
            node.expire_fields()
            if node.replication.has_unflushed_data:
                self._delay_until_stream_sent()  # What has come need not be a whole request.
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

    # From the native engine ---------------------------------------------------------------------------------------

    @property
    def can_use_fast_path(self) -> bool:
        """Whether what this client sends next may be served natively: nothing is held back, and nothing about it is odd."""
        client, parser = self.client, self._parser
        held_up = (
            self._held_replies
            or self._pending_requests
            or self._blocked_on
            or self._replies_withheld
            or self._delayed_output is not None
        )
        odd_bytes = parser.limited or parser.pending_bytes or parser.error is not None
        return not (
            client.slow_path_flags & ~client.native_safe_flags or client.closing or client.reply_skip or held_up or odd_bytes
        )

    def serve(self, requests: list[Args]) -> bool:
        """Run requests that were read natively, but are for Python. Returns `is_usual`."""
        self._serve(requests, ticks_ns())
        return self.can_use_fast_path

    def withhold_native_replies(self, data: bytes) -> bool:
        """Native replies are ready when the time to answer is past. Returns whether they must not leave: then they are kept
        here, or the connection has ended."""
        return self._withhold_replies(data, first=True)

    # Requests -----------------------------------------------------------------------------------------------------

    def _serve(self, requests: list[Args], began_ns: int) -> None:
        """Run requests and write their replies in one go. began_ns: since when they have been worked on."""
        client, guard = self.client, self._guard
        if guard is not None and began_ns > guard.lease_end_ns and self._hold_requests_for_lease(requests):
            return
        later = len(requests) > _REQUESTS_PER_ITERATION
        if later:
            self._pending_requests.extend(requests[_REQUESTS_PER_ITERATION:])
            requests = requests[:_REQUESTS_PER_ITERATION]
        out: list[bytes] = []
        waiting = iter(requests)
        try:
            while True:
                deferred = self._run(client, islice(waiting, _BATCH_SIZE), out)
                if deferred is not None:
                    self._defer(deferred, out)
                if client.closing or not length_hint(waiting):
                    break
                much = (
                    sum(map(len, out[-_BATCH_SIZE:])) > _BATCH_REPLY_BYTES_MAX
                )  # What is not read may cost this client its connection.
                if much or self._blocked_on is not None:
                    later |= much
                    requests = self._requeue(requests, list(waiting))
                    break
        except Postponed as postponed:
            requests = self._requeue(requests, [postponed.request, *waiting])
            client.postponed = True
            later = False  # Whoever lets the client wait goes on with it: to try again meanwhile would keep the loop busy.
        if later:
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
        """As `_serve`, for a client that is not authenticated, waits for something, or has sent what is no request."""
        parser = self._parser
        if self._has_unfinished_request():
            self._pending_requests.extend(requests)
            self._pending_bytes += sum(len(arg) for request in requests for arg in request)
            self._enforce_query_limit()
            return
        while requests:
            self._serve(requests, ticks_ns())
            if self.client.closing or self._has_unfinished_request():
                return  # `resume` comes back to what is behind.
            parser.limited = not self.client.authenticated
            requests = parser.feed(b"") if parser.has_more else []
        if parser.error is not None:
            self._server.log_protocol_error(self.client, parser.error)
            self._write_in_order(self.client.encode(CommandError(parser.error.text)))
            self._close_after_replies()

    # While this node may have been replaced -------------------------------------------------------------------------

    def _hold_requests_for_lease(self, requests: list[Args]) -> bool:
        """The lease is over: keep the requests, and read no more of them, if it is not known what that means."""
        guard = self._guard
        assert guard is not None
        if self.client.is_replica or guard.decide(self, executed=False) is not GuardVerdict.WAIT:
            return False
        self._pending_requests.extend(requests)
        self._pending_bytes += sum(len(arg) for request in requests for arg in request)
        self.transport.pause_reading()
        return True

    def _withhold_replies(self, data: bytes, *, first: bool = False) -> bool:
        """The lease ended while requests were run, or writes are not covered: keep their replies, or end the connection
        without them. first: they stand before all that is held."""
        guard = self._guard
        assert guard is not None
        verdict = GuardVerdict.PROCEED if self.client.is_replica else guard.decide(self, executed=True)
        if verdict is GuardVerdict.WAIT:
            if first:
                self._held_replies.appendleft(data)
            else:
                self._held_replies.append(data)
            self._replies_withheld = True
            self.client.send = self._held_replies.append  # Push messages, too, come in their order.
            self.transport.pause_reading()
        elif verdict is GuardVerdict.DROP:
            self.abort()
        return verdict is not GuardVerdict.PROCEED

    def on_released(self, kept: bool) -> None:
        """It is known whether this node has been replaced, or is cut off (`gate.Held`)."""
        stopped, self._replies_withheld = self._replies_withheld, False
        self.client.send = self._send
        if stopped and not kept:
            log.warning("Closing client %s: what it wrote may be lost", self.client.address)
            self.abort()
            return
        if stopped:
            self.flush_delayed_output()
            self._flush_ready_replies()
        if not self.client.closing and not self._replies_withheld:
            self.transport.resume_reading()
            self._server.loop.call_soon(self.resume)

    def withhold_until_fsync(self) -> None:
        """What would leave now waits for the disk, until `released`."""
        self._replies_withheld = True
        self.transport.pause_reading()

    def _requeue(self, requests: list[Args], left: list[Args]) -> list[Args]:
        """Keep the requests that can not be run yet. Returns those that were."""
        self._pending_requests.extendleft(reversed(left))
        return requests[: len(requests) - len(left)]

    def _yield_to_other_clients(self) -> None:
        """Let others have their turn before the end of a long pipeline."""
        self.transport.pause_reading()
        self._server.loop.call_soon(self._resume_after_yield)

    def _resume_after_yield(self) -> None:
        if not self.client.closing and not self._replies_withheld:
            self.transport.resume_reading()
            self.resume()

    def _has_unfinished_request(self) -> bool:
        """Whether an earlier request has to be finished before the next one may run."""
        return bool(self._pending_requests) or self._blocked_on is not None

    def _enforce_query_limit(self) -> None:
        """client-query-buffer-limit: cut the client that sends more than it may before it can be served."""
        if self._parser.pending_bytes + self._pending_bytes > self._node.config.client_query_buffer_limit:
            self._node.stats.query_buffer_limit_disconnections += 1
            log.warning("Closing client that reached max query buffer length: %s", self.client.address)
            self.abort()

    def resume(self) -> None:
        """What this connection's requests waited for has come (or CLIENT PAUSE is over): run those that were kept, then
        what is still in the parser."""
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
        if not data:
            return
        if self._held_replies:
            self._held_replies.append(data)
            return
        self._send(data)

    def _send(self, data: bytes) -> None:
        """Hand bytes to the transport, past any reply that waits: for streams and push messages, and for `_write`."""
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
        self.transport.set_write_buffer_limits(high=0)  # With room uvloop keeps what is written until the end of the turn.
        return self.transport

    def _delay_until_stream_sent(self) -> None:
        """Let what is sent from here on leave at the end of the loop turn, behind the stream that it acknowledges.

        A node that stops in between has then told nobody what it alone knows."""
        if self._delay_natively is not None:
            self._delay_natively()
        elif self._delayed_output is None:
            self._delayed_output = []
            self._server.flush_after_stream(self)

    def flush_delayed_output(self) -> None:
        """The stream has been sent."""
        late, self._delayed_output = self._delayed_output, None
        if late:
            data, guard, now_ns = b"".join(late), self._guard, ticks_ns()
            # The node may be cut off, or have slept since these replies were let go (SIGSTOP in the middle of a turn).
            doubtful = guard is not None and now_ns >= guard.reply_until_ns
            if doubtful and self._withhold_replies(data, first=True):
                return
            self._send(data)
        if self.client.closing and not self._held_replies:
            self.transport.close()

    def _defer(self, deferred: Deferred, out: list[bytes]) -> None:
        """Keep the place of a reply that comes later, behind those that are ready."""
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
        """Write what is ready, up to the next reply that is not."""
        held = self._held_replies
        if self._replies_withheld:
            return
        if self._node.replication.is_feeding and self._node.replication.has_unflushed_data:
            self._delay_until_stream_sent()  # A blocked client was served by what another has just written.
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
        """client-output-buffer-limit: cut the client whose unread output is above the hard limit, or long above the
        soft one."""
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
        """Ten times a second: sizes for CLIENT LIST, output limits, idle time."""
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

    # Ending -------------------------------------------------------------------------------------------------------

    def _close_after_replies(self) -> None:
        """Close when everything that was written is out; nothing more is read."""
        self.client.closing = True
        if self._held_replies or self._delayed_output is not None:
            self.transport.pause_reading()  # `_release` or `leave` closes, when the last reply is out.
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
        """The server ends: let what was written out first."""
        self.client.closing = True
        self.flush_delayed_output()
        self.transport.close()


def flush_delayed_replies(connections: list[Connection], tail: AofWriter) -> None:
    """The loop turn is over, and its stream sent: replies leave, when the disk has what they rest on."""
    held = tail.is_holding_replies()
    for connection in connections:
        if held and tail.must_hold_client(connection.client):
            connection.withhold_until_fsync()
            tail.call_when_safe(partial(connection.on_released, True))
        else:
            connection.flush_delayed_output()


def _discard_output(data: bytes) -> None:
    return None
