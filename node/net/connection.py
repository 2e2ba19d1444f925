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

from hashslot.node.engine.client import Unusual
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.executor import Postponed
from hashslot.node.engine.gate import Deferred, Verdict
from hashslot.node.engine.protocol import RequestParser
from hashslot.node.engine.registry import Args
from hashslot.node.net.certificate_login import log_in
from hashslot.node.net.clock import ticks_ns
from hashslot.node.net.sockets import hang_up, let_kernel_wait, note_addresses, unserved_bytes

if TYPE_CHECKING:
    from hashslot.node.aof.writer import Tail
    from hashslot.node.net.server import Server

log = logging.getLogger("hashslot")

_SUBSCRIBED = int(Unusual.SUBSCRIBED)
_READONLY = int(Unusual.READONLY)
_CONGESTED_BYTES = 64 * 1024
_AT_A_TIME = 256
"""So many requests of one client are run in a loop turn: about a millisecond."""
_FEW = 32
_MUCH_BYTES = 1 << 20
"""When so few requests have so much of a reply, those behind them wait for the next turn."""


class Connection(asyncio.Protocol):
    """Owned by the event loop; `client` is what the node knows of it."""

    __slots__ = (
        "_congested",
        "_follow_stream",
        "_guard",
        "_held",
        "_kept_bytes",
        "_kept_requests",
        "_late",
        "_node",
        "_parser",
        "_run",
        "_server",
        "_stopped",
        "_waits_for",
        "client",
        "transport",
    )

    def __init__(self, server: Server, unix: bool = False) -> None:
        node = server.node
        self._server = server
        self._node = node
        self._run = node.executor.run
        self._held: deque[bytes | Deferred] = deque()
        """Replies behind one that is not there yet."""
        self._kept_requests: deque[Args] = deque()
        """Requests behind one that is paused or blocks."""
        self._kept_bytes = 0
        """About what they take."""
        self._waits_for: Deferred | None = None
        self._guard = server.guard
        self._stopped = False
        """Replies are held that must not leave until this node knows that it has not been replaced, nor is cut off."""
        self._late: list[bytes] | None = None
        """What leaves at the end of the loop turn; None when nothing has to wait for that."""
        self._follow_stream: Callable[[], None] | None = None
        """What the native engine has for that: there everything leaves at the end of the turn."""
        self._congested = False
        self.transport: asyncio.Transport
        """The connection itself, for who takes it over."""
        node.set_time(time_ns() // 1_000_000)
        self.client = node.new_client()
        self.client.unix = unix
        self.client.send = self._send
        self.client.send_at_once = self._send_at_once
        self.client.close = self.abort
        self._parser = RequestParser(node.config.proto_max_bulk_len, not self.client.authenticated)

    # From the event loop ------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport = cast(asyncio.Transport, transport)  # uvloop's does not inherit from it
        transport.set_write_buffer_limits(high=_CONGESTED_BYTES)
        self._follow_stream = getattr(transport, "follow_stream", None)
        self.client.reconsider = getattr(transport, "reconsider", self.client.reconsider)
        note_addresses(self.client, transport, self._node.config)
        self._node.stats.connections_received += 1
        if refusal := self._server.refusal(self):
            self._node.stats.rejected_connections += 1
            self._node.forget_client(self.client)
            transport.write(b"-%b\r\n" % refusal.encode())
            transport.close()
            return
        self._server.connections[self.client.id] = self
        self._parser.limited = not log_in(self._node, self.client, transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._server.connections.pop(self.client.id, None)
        if self._waits_for is not None:
            self._node.gate.abandon(self._waits_for)
        if self._guard is not None:
            self._guard.forget(self)
        self._node.replication.client_gone(self.client)
        self._node.forget_client(self.client)
        self.client.send = _dropped
        self._kept_requests.clear()
        self._held.clear()
        self._late = self._late and []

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
        if node.context.now_ms >= node.fields_due_ms:
            node.expire_fields()
            if node.replication.is_behind:
                self._wait_for_stream()  # What has come need not be a whole request.
        stats = node.stats
        stats.net_input_bytes += len(data)
        self.client.received += len(data)
        stats.total_reads_processed += 1
        if stats.net_input_bytes > node.memory.looks_at:
            node.memory.look()
        parser = self._parser
        size = len(data) + parser.pending_bytes
        requests = parser.feed(data)
        if size >= node.command_log.request_bytes:
            node.command_log.note_requests(self.client, requests)
        if parser.error is not None or parser.limited or self._kept_requests or self._waits_for is not None:
            self._serve_carefully(requests)
        elif requests:
            self._serve(requests, began_ns)
        else:
            self._check_query()

    # From the native engine ---------------------------------------------------------------------------------------

    @property
    def is_usual(self) -> bool:
        """Whether what this client sends next may be served natively: nothing is held back, and nothing about it is odd."""
        client, parser = self.client, self._parser
        held_up = self._held or self._kept_requests or self._waits_for or self._stopped or self._late is not None
        odd_bytes = parser.limited or parser.pending_bytes or parser.error is not None
        return not (client.unusual & ~client.harmless or client.closing or client.reply_skip or held_up or odd_bytes)

    def serve(self, requests: list[Args]) -> bool:
        """Run requests that were read natively, but are for Python. Returns `is_usual`."""
        self._serve(requests, ticks_ns())
        return self.is_usual

    def hold_back(self, data: bytes) -> bool:
        """Native replies are ready when the time to answer is past. Returns whether they must not leave: then they are kept
        here, or the connection has ended."""
        return self._must_not_leave(data, first=True)

    # Requests -----------------------------------------------------------------------------------------------------

    def _serve(self, requests: list[Args], began_ns: int) -> None:
        """Run requests and write their replies in one go. began_ns: since when they have been worked on."""
        client, guard = self.client, self._guard
        if guard is not None and began_ns > guard.until_ns and self._must_wait(requests):
            return
        later = len(requests) > _AT_A_TIME
        if later:
            self._kept_requests.extend(requests[_AT_A_TIME:])
            requests = requests[:_AT_A_TIME]
        out: list[bytes] = []
        waiting = iter(requests)
        try:
            while True:
                deferred = self._run(client, islice(waiting, _FEW), out)
                if deferred is not None:
                    self._defer(deferred, out)
                if client.closing or not length_hint(waiting):
                    break
                much = sum(map(len, out[-_FEW:])) > _MUCH_BYTES  # What is not read may cost this client its connection.
                if much or self._waits_for is not None:
                    later |= much
                    requests = self._keep(requests, list(waiting))
                    break
        except Postponed as postponed:
            requests = self._keep(requests, [postponed.request, *waiting])
            client.postponed = True
            later = False  # Whoever lets the client wait goes on with it: to try again meanwhile would keep the loop busy.
        if later:
            self._go_on_later()
        if requests or client.postponed:
            client.last_request = (self._kept_requests[0] if client.postponed else requests[-1])[:2]
            client.commands += len(requests)
        node = self._node
        ended_ns = ticks_ns()
        if node.replication.feeding and node.replication.is_behind:
            self._wait_for_stream()
        if out:
            data = out[0] if len(out) == 1 else b"".join(out)
            if len(data) >= node.command_log.reply_bytes:
                node.command_log.note_replies(client, requests, out)
            if guard is not None and ended_ns >= guard.until_ns and self._must_not_leave(data):
                pass
            elif self._held:
                self._held.append(data)
            elif data:
                self._send(data)
        if client.closing:
            self._finish()

    def _serve_carefully(self, requests: list[Args]) -> None:
        """As `_serve`, for a client that is not authenticated, waits for something, or has sent what is no request."""
        parser = self._parser
        if self._is_held_up():
            self._kept_requests.extend(requests)
            self._kept_bytes += sum(len(arg) for request in requests for arg in request)
            self._check_query()
            return
        while requests:
            self._serve(requests, ticks_ns())
            if self.client.closing or self._is_held_up():
                return  # `resume` comes back to what is behind.
            parser.limited = not self.client.authenticated
            requests = parser.feed(b"") if parser.more else []
        if parser.error is not None:
            self._server.note_bad_request(self.client, parser.error)
            self._write(self.client.encode(CommandError(parser.error.text)))
            self._finish()

    # While this node may have been replaced -------------------------------------------------------------------------

    def _must_wait(self, requests: list[Args]) -> bool:
        """The lease is over: keep the requests, and read no more of them, if it is not known what that means."""
        guard = self._guard
        assert guard is not None
        if self.client.is_replica or guard.ask(self, done=False) is not Verdict.WAIT:
            return False
        self._kept_requests.extend(requests)
        self._kept_bytes += sum(len(arg) for request in requests for arg in request)
        self.transport.pause_reading()
        return True

    def _must_not_leave(self, data: bytes, *, first: bool = False) -> bool:
        """The lease ended while requests were run, or writes are not covered: keep their replies, or end the connection
        without them. first: they stand before all that is held."""
        guard = self._guard
        assert guard is not None
        verdict = Verdict.GO_ON if self.client.is_replica else guard.ask(self, done=True)
        if verdict is Verdict.WAIT:
            if first:
                self._held.appendleft(data)
            else:
                self._held.append(data)
            self._stopped = True
            self.client.send = self._held.append  # Push messages, too, come in their order.
            self.transport.pause_reading()
        elif verdict is Verdict.DROP:
            self.abort()
        return verdict is not Verdict.GO_ON

    def released(self, kept: bool) -> None:
        """It is known whether this node has been replaced, or is cut off (`gate.Held`)."""
        stopped, self._stopped = self._stopped, False
        self.client.send = self._send
        if stopped and not kept:
            log.warning("Closing client %s: what it wrote may be lost", self.client.address)
            self.abort()
            return
        if stopped:
            self.leave()
            self._release()
        if not self.client.closing and not self._stopped:
            self.transport.resume_reading()
            self._server.loop.call_soon(self.resume)

    def stop(self) -> None:
        """What would leave now waits for the disk, until `released`."""
        self._stopped = True
        self.transport.pause_reading()

    def _keep(self, requests: list[Args], left: list[Args]) -> list[Args]:
        """Keep the requests that can not be run yet. Returns those that were."""
        self._kept_requests.extendleft(reversed(left))
        return requests[: len(requests) - len(left)]

    def _go_on_later(self) -> None:
        """Let others have their turn before the end of a long pipeline."""
        self.transport.pause_reading()
        self._server.loop.call_soon(self._go_on)

    def _go_on(self) -> None:
        if not self.client.closing and not self._stopped:
            self.transport.resume_reading()
            self.resume()

    def _is_held_up(self) -> bool:
        """Whether an earlier request has to be finished before the next one may run."""
        return bool(self._kept_requests) or self._waits_for is not None

    def _check_query(self) -> None:
        """client-query-buffer-limit: cut the client that sends more than it may before it can be served."""
        if self._parser.pending_bytes + self._kept_bytes > self._node.config.client_query_buffer_limit:
            self._node.stats.query_buffer_limit_disconnections += 1
            log.warning("Closing client that reached max query buffer length: %s", self.client.address)
            self.abort()

    def resume(self) -> None:
        """What this connection's requests waited for has come (or CLIENT PAUSE is over): run those that were kept, then
        what is still in the parser."""
        if self._waits_for is not None or self.client.closing or self._stopped:
            return
        self.client.postponed = False
        requests = list(self._kept_requests)
        self._kept_requests.clear()
        self._kept_bytes = 0
        parser = self._parser
        self._serve_carefully(requests or (parser.feed(b"") if parser.more else []))

    # Replies ------------------------------------------------------------------------------------------------------

    def _write(self, data: bytes) -> None:
        if not data:
            return
        if self._held:
            self._held.append(data)
            return
        self._send(data)

    def _send(self, data: bytes) -> None:
        """Hand bytes to the transport, past any reply that waits: for streams and push messages, and for `_write`."""
        if self._late is not None:
            self._late.append(data)
            return
        stats = self._node.stats
        stats.net_output_bytes += len(data)
        self.client.sent += len(data)
        stats.total_writes_processed += 1
        self.transport.write(data)
        if self._congested:
            self.check_output()

    def _send_at_once(self) -> object:
        self.transport.set_write_buffer_limits(high=0)  # With room uvloop keeps what is written until the end of the turn.
        return self.transport

    def _wait_for_stream(self) -> None:
        """Let what is sent from here on leave at the end of the loop turn, behind the stream that it acknowledges.

        A node that stops in between has then told nobody what it alone knows."""
        if self._follow_stream is not None:
            self._follow_stream()
        elif self._late is None:
            self._late = []
            self._server.leave_after_stream(self)

    def leave(self) -> None:
        """The stream has been sent."""
        late, self._late = self._late, None
        if late:
            data, guard, now_ns = b"".join(late), self._guard, ticks_ns()
            # The node may be cut off, or have slept since these replies were let go (SIGSTOP in the middle of a turn).
            doubtful = guard is not None and now_ns >= guard.answers_ns
            if doubtful and self._must_not_leave(data, first=True):
                return
            self._send(data)
        if self.client.closing and not self._held:
            self.transport.close()

    def _defer(self, deferred: Deferred, out: list[bytes]) -> None:
        """Keep the place of a reply that comes later, behind those that are ready."""
        if out:
            if self._node.replication.feeding and self._node.replication.is_behind:
                self._wait_for_stream()
            data, guard, now_ns = b"".join(out), self._guard, ticks_ns()
            if guard is None or now_ns < guard.until_ns or not self._must_not_leave(data):
                self._write(data)
            out.clear()
        self._held.append(deferred)
        if deferred.pauses:
            self._waits_for = self.client.waits_for = deferred
        deferred.when_ready(self._release)

    def _release(self) -> None:
        """Write what is ready, up to the next reply that is not."""
        held = self._held
        if self._stopped:
            return
        if self._node.replication.feeding and self._node.replication.is_behind:
            self._wait_for_stream()  # A blocked client was served by what another has just written.
        while held:
            first = held[0]
            if isinstance(first, Deferred):
                if not first.ready:
                    return
                if self._waits_for is first:
                    self._waits_for = self.client.waits_for = None
                first = self.client.encode_late(first.value)
            held.popleft()
            if first:
                self._send(first)
        if self.client.closing:
            self._finish()
        elif self._kept_requests or self._parser.more or self._parser.error is not None:
            self._server.loop.call_soon(self.resume)

    def check_output(self) -> None:
        """client-output-buffer-limit: cut the client whose unread output is above the hard limit, or long above the
        soft one."""
        client = self.client
        size = self.transport.get_write_buffer_size()
        client.output_bytes = size
        limit = self._server.output_limit(client)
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

    def check(self, now_ms: int) -> None:
        """Ten times a second: sizes for CLIENT LIST, output limits, idle time."""
        client = self.client
        client.query_bytes = self._parser.pending_bytes + self._kept_bytes + unserved_bytes(self.transport)
        client.output_bytes = self.transport.get_write_buffer_size()
        if self._congested:
            self.check_output()
        if client.is_replica and not client.unix:
            let_kernel_wait(self.transport.get_extra_info("socket"), self._node.config.repl_disable_tcp_nodelay)
        timeout_s = self._node.config.timeout
        idle_ms = now_ms - client.last_seen_ms
        may_be_idle = client.is_replica or client.unusual & _SUBSCRIBED or self._waits_for is not None
        if timeout_s and idle_ms > timeout_s * 1000 and not may_be_idle:
            log.info("Closing idle client")
            self.abort()

    # Ending -------------------------------------------------------------------------------------------------------

    def _finish(self) -> None:
        """Close when everything that was written is out; nothing more is read."""
        self.client.closing = True
        if self._held or self._late is not None:
            self.transport.pause_reading()  # `_release` or `leave` closes, when the last reply is out.
        else:
            self.transport.close()

    def abort(self) -> None:
        """Close at once; unsent output is dropped."""
        self.client.closing = True
        if not self.transport.is_closing():
            hang_up(self.client.fd)
        if self._late:
            self._late.clear()
        self._congested = False
        self.transport.abort()

    def close_in_order(self) -> None:
        """The server ends: let what was written out first."""
        self.client.closing = True
        self.leave()
        self.transport.close()


def leave_together(connections: list[Connection], tail: Tail) -> None:
    """The loop turn is over, and its stream sent: replies leave, when the disk has what they rest on."""
    held = tail.holds()
    for connection in connections:
        if held and tail.concerns(connection.client):
            connection.stop()
            tail.when_kept(partial(connection.released, True))
        else:
            connection.leave()


def _dropped(data: bytes) -> None:
    return None
