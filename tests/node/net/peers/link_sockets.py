"""Loopback sockets for the tests of the replication link."""

import asyncio
import socket
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from hashslot.node.net.peers.replication_link import ReplicaLink
from hashslot.node.net.transport.tls import create_tls_contexts
from hashslot.node.net.transport.transports import TransportFactory
from hashslot.node.settings.config import Config
from tests.support.certificates import CertificateSet


class FakeReplicaSide:
    """Stands in for `ReplicaSide`, and applies a little data at a time."""

    retry_ms = 60_000
    is_syncing = False
    is_paused = may_read_ahead = False
    is_connected = True

    def __init__(self) -> None:
        self.waiting = self.applied = b""
        self.send: Callable[[bytes], None]
        self.linked, self.over = asyncio.Event(), asyncio.Event()
        self.applied_at_disconnect = -1
        """The number of bytes applied when the connection was reported lost."""

    def on_connecting(self) -> None:
        pass

    def on_connected(self, send: Callable[[bytes], None], close: object, read_rest: Callable[[], bytes], _: object) -> None:
        self.send, self.read_rest = send, read_rest
        self.linked.set()

    def on_stalled(self, duration_ms: int) -> None:
        pass

    def on_fresh_input(self) -> None:
        pass

    def on_data(self, data: bytes) -> bool:
        self.waiting += data
        return self.process_slice()

    def process_slice(self) -> bool:
        self.applied += self.waiting[:7000]
        self.waiting = self.waiting[7000:]
        return bool(self.waiting)

    def on_disconnected(self, reason: str) -> None:
        self.applied_at_disconnect = len(self.applied)
        self.over.set()

    def stop(self) -> None:
        pass


async def connect_pair(certificates: CertificateSet | None = None) -> tuple[ReplicaLink, FakeReplicaSide, socket.socket]:
    """Connect a replica link to a local socket, over TLS if `certificates` are given."""
    replica_side, config = FakeReplicaSide(), Config()
    if certificates is not None:
        args = certificates.build_server_options(cluster=True)
        for name, value in zip(args[::2], args[1::2], strict=True):
            config.load(name.removeprefix("--"), [value])
    node: Any = SimpleNamespace(
        replication=SimpleNamespace(replica_side=replica_side),
        fault_injection=SimpleNamespace(lag_ms=0, stream_delay_ms=0),
        config=config,
        set_time=lambda now_ms: None,
    )
    wires = TransportFactory(config, asyncio.get_running_loop(), lambda: 1, lambda host, port: False)
    wires.start()

    def accept(listener: socket.socket) -> socket.socket:
        plain = listener.accept()[0]
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # Sent data must arrive at once.
        return plain if certificates is None else create_tls_contexts(config).nodes.wrap_socket(plain, server_side=True)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        link = ReplicaLink(node, wires, *listener.getsockname())
        link.start()
        primary = await asyncio.to_thread(accept, listener)
        await replica_side.linked.wait()
        return link, replica_side, primary
