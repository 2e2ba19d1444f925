"""Fakes for testing `Connection` without sockets: a transport, an event loop, a node, a server and a cluster."""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from types import SimpleNamespace
from typing import Any, cast

from hashslot.node.clients.offset_waits import ReplyGate
from hashslot.node.engine.executor import Executor, Postponed
from hashslot.node.keyspace.database import Database
from hashslot.node.net.clients.connection import Connection
from hashslot.node.net.clock import ticks_ns
from hashslot.node.net.server import NodeServer
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError, ProtocolError
from hashslot.node.protocol.resp import NO_REPLY, encode_request
from hashslot.node.replies.gate import FOREVER_NS, LeaseGuard
from hashslot.node.replies.held_replies import HeldReplies
from hashslot.node.state.adjustable_clock import ClockState
from hashslot.node.state.client import Client
from hashslot.node.state.node_flags import NodeFlags
from hashslot.node.state.stats import Stats
from hashslot.node.state.timeout_clock import TimeoutClock
from tests.support.harness import RecordingIO


class FakeTransport(asyncio.Transport):
    """Records what is written. `unread` is the simulated size of the write buffer."""

    def __init__(self) -> None:
        super().__init__()
        self.writes: list[bytes] = []
        self.unread = 0
        self.ended: str = ""
        self.reading = True

    def write(self, data: Any) -> None:
        assert not self.ended, "written after the end"
        self.writes.append(bytes(data))

    def close(self) -> None:
        self.ended = self.ended or "closed"

    def abort(self) -> None:
        self.ended = self.ended or "aborted"

    def is_closing(self) -> bool:
        return bool(self.ended)

    def pause_reading(self) -> None:
        self.reading = False

    def resume_reading(self) -> None:
        self.reading = True

    def get_write_buffer_size(self) -> int:
        return self.unread

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        return None

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return {"peername": ("127.0.0.1", 5), "sockname": ("127.0.0.1", 6)}.get(name, default)


class FakeLoop:
    """Collects scheduled callbacks, and runs them when the test calls `run_pending`."""

    def __init__(self) -> None:
        self.soon: list[Callable[[], None]] = []

    def call_soon(self, action: Callable[[], None]) -> None:
        self.soon.append(action)

    def run_pending(self) -> None:
        while self.soon:
            self.soon.pop(0)()


class FakeExecutor(Executor):
    """The real request loop with an empty command table, so that every request reaches the fake node's `execute`."""

    def __init__(self, node: Any) -> None:
        self._node, self._context, self._spellings = node, node.context, {}
        self._served, self._slot_mask = bytearray(1), 0
        self._replication, self._flags = node.replication, NodeFlags()
        self._ticks_ns, self._command_log = int, SimpleNamespace(timing_batch_size=1)
        self._time_valid_until_ns = 1
        self._noops = SimpleNamespace(is_open=False)

    def execute(self, client: Client, args: list[bytes]) -> Any:
        return cast(Any, self._node).execute(client, args)


class FakeNode:
    """A node with a few test commands. All of them are postponed while `paused` is set.

    ECHO returns its argument. LATER and BLOCK return a `Deferred` that the test resolves. FAIL returns an error, CRASH
    raises an exception, QUIET sends no reply, AUTH authenticates and QUIT closes.
    """

    def __init__(self) -> None:
        self.stats = Stats()
        self.census = SimpleNamespace(changed={})
        self.blocking = SimpleNamespace(ready_keys=deque())
        self.search = SimpleNamespace(indexer=None)
        self.expiry = SimpleNamespace(next_field_expiry_ms=1 << 62)
        self.context = SimpleNamespace(now_ms=0, dirty=0, discard_effects=lambda: self.ran.append("abandoned"))
        self.config = SimpleNamespace(
            proto_max_bulk_len=1 << 29,
            client_query_buffer_limit=1 << 20,
            maxmemory_clients=0,
            timeout=0,
            tcp_keepalive=0,
            unixsocket="/s",
            repl_disable_tcp_nodelay=False,
            tls_auth_clients_user="off",
        )
        self.timeout_clock = TimeoutClock(lambda: self.now_ms)
        self.reply_gate = ReplyGate(RecordingIO())
        self.fault_injection = SimpleNamespace(
            latency_ms=0, clock=SimpleNamespace(state=ClockState()), has_delayed_request=lambda client: False
        )
        self.pause = SimpleNamespace(admitted_client_id=0, until_ms=0, is_waiting_for_fsync=False)
        self.recent_requests = SimpleNamespace(is_enabled=False)
        self.replication = SimpleNamespace(
            is_feeding=False, has_unflushed_data=False, on_client_closed=self.gone, offset=1, held_replies=HeldReplies()
        )
        self.memory = SimpleNamespace(next_check_at_bytes=1 << 62)
        self.command_log = SimpleNamespace(request_bytes=1 << 62, reply_bytes=1 << 62)
        self.executor = FakeExecutor(self)
        self.ran: list[str] = []
        self.deferred: dict[str, Deferred] = {}
        self.paused = False
        self.forgotten: list[Client] = []
        self.password = False

    now_ms = property(lambda self: self.context.now_ms)

    def gone(self, client: Client) -> None:
        self.ran.append("gone")

    def set_time(self, now_ms: int) -> None:
        self.context.now_ms = now_ms

    def new_client(self) -> Client:
        client = Client(1, Database(0, False), self.now_ms)
        client.authenticated = not self.password
        return client

    def remove_client(self, client: Client) -> None:
        self.forgotten.append(client)

    def execute(self, client: Client, args: list[bytes]) -> Any:
        if self.paused:
            raise Postponed(args)
        name = args[0].decode().upper()
        self.ran.append(b" ".join(args).decode())
        if name in ("LATER", "BLOCK"):
            deferred = self.deferred[args[1].decode()] = Deferred(blocks_client=name == "BLOCK")
            return deferred
        if name == "READY":
            deferred = Deferred(blocks_client=True)
            deferred.resolve(args[1])
            return deferred
        return self._execute_simple(name, client, args)

    def _execute_simple(self, name: str, client: Client, args: list[bytes]) -> Any:
        if name == "FAIL":
            raise CommandError("WRONG something")
        if name == "CRASH":
            raise ZeroDivisionError
        if name == "STRANGE":
            return object()
        if name == "QUIET":
            return NO_REPLY
        if name == "AUTH":
            client.authenticated = True
        if name == "QUIT":
            client.closing = True
        if name == "RESP3":
            client.set_protocol(3)
        if name == "NOTHING":
            return None
        return args[1] if name == "ECHO" else "OK"


class FakeServer:
    """The parts of `NodeServer` that a `Connection` uses. `refuses` is the error for new connections, if any."""

    def __init__(self, guard: LeaseGuard | None = None) -> None:
        self.node = FakeNode()
        self.loop = FakeLoop()
        self.connections: dict[int, Connection] = {}
        self.refuses = ""
        self.limit = SimpleNamespace(hard=0, soft=0, soft_seconds=0)
        self.held_replies = self.node.replication.held_replies
        self.guard = self.held_replies.guard = guard
        self.delayed: list[Connection] = []

    def flush_after_stream(self, connection: Connection) -> None:
        self.delayed.append(connection)

    def end_iteration(self) -> None:
        while self.delayed:
            self.delayed.pop().flush_delayed_output()

    def add_postponed(self, connection: Connection) -> None:
        """Do nothing: the test resumes the connection."""

    def remove_connection(self, client_id: int) -> None:
        self.connections.pop(client_id, None)

    def find_rejection(self, connection: Connection) -> str:
        return self.refuses

    def get_output_limit(self, client: Client) -> Any:
        return self.limit

    def on_slow_path_request(self) -> None:
        """Do nothing: there are no periodic tasks."""

    def log_protocol_error(self, client: Client, error: ProtocolError) -> None:
        NodeServer.log_protocol_error(cast(Any, self), client, error)


class ClientHarness:
    """A client connected to a fake server."""

    def __init__(self, server: FakeServer | None = None) -> None:
        self.server = server or FakeServer()
        self.node = self.server.node
        self.transport = FakeTransport()
        self.connection = Connection(cast(Any, self.server))
        self.connection.connection_made(self.transport)

    def send(self, *requests: str | bytes) -> None:
        """Feed `requests` as one chunk. A str is split into arguments and encoded; bytes are sent unchanged."""
        chunks = [
            item if isinstance(item, bytes) else encode_request([arg.encode() for arg in item.split()]) for item in requests
        ]
        self.connection.data_received(b"".join(chunks))

    def take_output(self) -> bytes:
        """Return and clear everything written so far."""
        written = b"".join(self.transport.writes)
        self.transport.writes.clear()
        return written

    def ended(self) -> str:
        """Return "closed", "aborted", or "" if the connection is open."""
        return self.transport.ended

    def resolve(self, name: str, value: object = "OK") -> None:
        self.node.deferred[name].resolve(value)
        self.server.loop.run_pending()


def encode_bulks(words: Iterable[str]) -> bytes:
    return b"".join(b"$%d\r\n%b\r\n" % (len(word), word.encode()) for word in words)


class FakeLeaseCluster:
    """A cluster state machine whose lease the test controls, with a real `LeaseGuard`."""

    def __init__(self) -> None:
        self.serves_until_ms: int | None = None
        self.reply_deadline_ms: int | None = None
        self.next_confirmation_request_ms: int | None = None
        self.ok = True
        self.owned = 1
        self.slotmap = SimpleNamespace(bits=lambda node: self.owned)
        self.myself = SimpleNamespace(id="me", is_primary=True)
        self.again: list[Callable[[], None]] = []
        self.guard = LeaseGuard(
            cast(Any, self), ticks_ns, lambda: self.guard.refresh(), lambda seconds, action: self.again.append(action)
        )
        self.guard.refresh()

    def expire_lease(self) -> None:
        """Simulate a node that was suspended past the end of its lease."""
        self.serves_until_ms = 0
        self.guard.lease_end_ns = self.guard.reply_until_ns = 0

    def renew_lease(self, owned: int) -> None:
        """Renew the lease, with `owned` as the node's slot bitmap."""
        self.serves_until_ms, self.owned = None, owned
        self.guard.refresh()
        assert self.guard.lease_end_ns == FOREVER_NS

    def lose_confirmation(self) -> None:
        """Make write confirmation overdue."""
        self.reply_deadline_ms = 0
        self.guard.refresh()
