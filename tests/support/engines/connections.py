"""In-process clients of one node: on native sockets, behind the native transport adapter, or on the Python engine.

    native, plain = ServedNode(native=True), ServedNode(native=False)
    native.connect().execute("PING")

No event loop runs. `ServedNode.run_pending` takes its place, at a wall-clock time that the test sets.
"""

import socket
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from select import select
from typing import Any, cast
from unittest.mock import patch

import pytest

from hashslot.node.native.choice import NATIVE
from hashslot.node.net.clients.connection import Connection
from hashslot.node.net.clients.connection_checks import ConnectionChecker
from hashslot.node.net.clock import CLOCK
from hashslot.node.protocol.errors import ProtocolError
from hashslot.node.protocol.resp import encode_request
from hashslot.node.replication.connected_replica import ConnectedReplica, ReplicaCapabilities, ReplicaPhase
from hashslot.node.replies.gate import LeaseGuard
from hashslot.node.settings.compound_types import BufferLimit
from hashslot.node.state.client import Client
from tests.support.fakes.connection_fakes import FakeTransport
from tests.support.harness import START_MS, Harness

core = pytest.importorskip("hashslot.node.native.core", reason="the native engine is not compiled here")

_SILENCE_S = 5.0


class ManualLoop:
    """Collects scheduled callbacks for the test to run."""

    def __init__(self) -> None:
        self.soon: list[tuple[Callable[..., None], tuple[Any, ...]]] = []

    def call_soon(self, action: Callable[..., None], *args: Any) -> None:
        self.soon.append((action, args))

    def take(self) -> list[tuple[Callable[..., None], tuple[Any, ...]]]:
        soon, self.soon = self.soon, []
        return soon


class ServedNode:
    """A node, with the parts of a server that its client connections need."""

    def __init__(self, *, native: bool, front: bool = False, guard: LeaseGuard | None = None, **options: Any) -> None:
        if (native or front) and not NATIVE:
            pytest.skip("the native engine is not in use")
        self.harness = Harness(**options)
        self.node = self.harness.node
        self.now_ms = START_MS
        self.loop = ManualLoop()
        self.guard = self.node.replication.held_replies.guard = guard
        self.connections: dict[int, Connection] = {}
        self.checker = ConnectionChecker(self.node, self.connections)
        self.limit = BufferLimit(0, 0, 0)
        self.exporting_bitmap: list[Connection] = []
        self.before_stream: Callable[[], object] = lambda: None
        """Called just before the replication stream is sent."""
        self.poller: Any = None
        self.front = front
        self.service: Any = None
        if native or front:
            cluster = self.node.cluster
            tables = (
                (bytearray(b"\x01"), bytearray(1)) if cluster is None else (cluster.served_slots, cluster.readable_slots)
            )
            clock = time.CLOCK_MONOTONIC if CLOCK is None else CLOCK
            self.service = core.NativeService(self.node, cast(Any, self.loop), guard, self._send_stream, *tables, clock)
        if native:
            self.poller = core.SocketPoller(self.service)

    def _send_stream(self) -> None:
        self.before_stream()
        self.node.replication.flush()

    def add_postponed(self, connection: Connection) -> None:
        """Do nothing: the test resumes the connection."""

    def remove_connection(self, client_id: int) -> None:
        self.connections.pop(client_id, None)

    def find_rejection(self, connection: Connection) -> str:
        return ""

    def on_slow_path_request(self) -> None:
        """Do nothing: there are no periodic tasks."""

    def log_protocol_error(self, client: Client, error: ProtocolError) -> None:
        self.node.stats.record_error("ERR")

    def get_output_limit(self, client: Client) -> BufferLimit:
        return self.limit

    def flush_after_stream(self, connection: Connection) -> None:
        self.exporting_bitmap.append(connection)

    def run_pending(self) -> None:
        """Run event-loop iterations until there is nothing left to do."""
        with self.frozen_time():
            self._run_pending()

    def frozen_time(self) -> AbstractContextManager[object]:
        """Return a context in which connections read the test's wall-clock time."""
        if self.service is not None:
            self.service.fixed_time_ms = self.now_ms
        return patch("hashslot.node.net.clock.wall_ns", lambda: self.now_ms * 1_000_000)

    def _run_pending(self) -> None:
        while self.poller is not None and select([self.poller], [], [], 0)[0]:
            self.poller.poll()
        while soon := self.loop.take():
            for action, args in soon:
                action(*args)
        self.node.replication.flush()
        leaving, self.exporting_bitmap = self.exporting_bitmap, []
        for connection in leaving:
            connection.flush_delayed_output()

    def connect(self) -> ClientConnection:
        """Connect a new client."""
        return SocketClient(self) if self.poller is not None else TransportClient(self)

    def protocol(self, connection: Connection) -> Any:
        """Return the protocol object that a transport calls for `connection`."""
        return core.TransportAdapter(self.service, connection) if self.front else connection


class ClientConnection:
    """A client that sends bytes and collects the replies."""

    def __init__(self, served: ServedNode) -> None:
        self.served = served
        self.ended = False
        """Whether the node has closed the connection."""
        with served.frozen_time():
            self.connection = Connection(cast(Any, served))

    def send(self, data: bytes) -> None:
        """Send one chunk and let the node serve it."""
        raise NotImplementedError

    def take(self) -> bytes:
        """Return the bytes received since the last call."""
        raise NotImplementedError

    def close(self) -> None:
        """Close the connection."""

    def execute(self, *requests: str | list[str]) -> bytes:
        """Send `requests` in one chunk and return all replies. Pass a list if an argument is empty or contains a space."""
        arg_lists = [one.split() if isinstance(one, str) else one for one in requests]
        self.send(b"".join(encode_request([arg.encode() for arg in one]) for one in arg_lists))
        return self.take()


class TransportClient(ClientConnection):
    """A client on a fake asyncio transport."""

    def __init__(self, served: ServedNode) -> None:
        super().__init__(served)
        self.transport = FakeTransport()
        self.protocol = served.protocol(self.connection)
        with served.frozen_time():
            self.protocol.connection_made(self.transport)

    def send(self, data: bytes) -> None:
        if not self.transport.ended:
            with self.served.frozen_time():
                self.protocol.data_received(data)
            self.served.run_pending()

    def take(self) -> bytes:
        written = b"".join(self.transport.writes)
        self.transport.writes.clear()
        if self.transport.ended and not self.ended:
            self.ended = True
            self.protocol.connection_lost(None)
        return written


class SocketClient(ClientConnection):
    """A client on a loopback socket that the native engine polls."""

    def __init__(self, served: ServedNode) -> None:
        super().__init__(served)
        with socket.create_server(("127.0.0.1", 0)) as listener:
            self.socket = socket.socket()
            # The first tier forbids `connect`, but both ends of this connection are in this thread.
            assert self.socket.connect_ex(listener.getsockname()) == 0
            other, _ = listener.accept()
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.setblocking(False)
        other.setblocking(False)
        with served.frozen_time():
            served.poller.add(other, self.connection)

    def send(self, data: bytes) -> None:
        if not self.ended:
            with suppress(ConnectionError):  # The node has closed it, which `take` will notice.
                self.socket.sendall(data)
            self.served.run_pending()

    def take(self) -> bytes:
        found = bytearray()
        while not self.ended:
            try:
                data = self.socket.recv(1 << 20)
            except BlockingIOError:
                break
            except ConnectionError:
                data = b""
            self.ended = not data
            found += data
        return bytes(found)

    def read_at_least(self, size: int) -> bytes:
        """Run the node until at least `size` bytes have been received, and return them."""
        found, end = b"", time.monotonic() + _SILENCE_S
        while len(found) < size and not self.ended:
            assert time.monotonic() < end, f"{len(found)} bytes of {size}"
            self.served.run_pending()
            found += self.take()
        return found

    def close(self) -> None:
        self.ended = True
        self.socket.close()


def attach_replica(served: ServedNode) -> ClientConnection:
    """Return a client that receives the replication stream like an online replica."""
    wire, replication = served.connect(), served.node.replication
    client = wire.connection.client
    peer = ConnectedReplica(client, ReplicaCapabilities(), None, 0)
    peer.link, peer.phase, peer.streaming, client.is_replica = (
        client.disable_write_buffering(),
        ReplicaPhase.ONLINE,
        True,
        True,
    )
    replication.primary_side.replicas[client.id] = peer
    replication.primary_side.refresh()
    return wire
