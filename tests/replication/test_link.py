"""The replica's socket when its primary dies: everything that had arrived is applied before the connection is dropped."""

from __future__ import annotations

import asyncio
import socket
import struct
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from hashslot.node.net.replication_link import ReplicaLink
from hashslot.node.net.server import new_event_loop
from hashslot.node.net.tls import create_tls_contexts
from hashslot.node.net.transports import TransportFactory
from hashslot.node.net.unread import UnreadInput
from hashslot.node.settings.config import Config
from tests.tls.certificates import CertificateSet, create_certificates

RESET = struct.pack("ii", 1, 0)
"""SO_LINGER value that closes with a reset, as the kernel does for a killed process with unread input."""
STREAM = bytes(range(256)) * 200


@pytest.fixture(scope="module")
def good(tmp_path_factory: pytest.TempPathFactory) -> CertificateSet:
    """Return TLS certificates for both sides."""
    return create_certificates(tmp_path_factory.mktemp("papers"))


class FakeReplicaSide:
    """Stands in for `ReplicaSide`, and applies a little data at a time."""

    retry_ms = 60_000
    is_paused = may_read_ahead = False

    def __init__(self) -> None:
        self.waiting = self.applied = b""
        self.send: Callable[[bytes], None]
        self.linked, self.over = asyncio.Event(), asyncio.Event()
        self.applied_at_disconnect = -1
        """The number of bytes applied when the connection was reported lost."""

    def on_connecting(self) -> None:
        pass

    def on_connected(self, send: Callable[[bytes], None], close: object, read_rest: Callable[[], bytes]) -> None:
        self.send, self.read_rest = send, read_rest
        self.linked.set()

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


async def _connect(certificates: CertificateSet | None = None) -> tuple[ReplicaLink, FakeReplicaSide, socket.socket]:
    """Connect a replica link to a local socket, over TLS if `certificates` are given."""
    replica_side, config = FakeReplicaSide(), Config()
    if certificates is not None:
        args = certificates.build_server_options(cluster=True)
        for name, value in zip(args[::2], args[1::2], strict=True):
            config.load(name.removeprefix("--"), [value])
    node: Any = SimpleNamespace(
        replication=SimpleNamespace(replica_side=replica_side),
        fault_injection=SimpleNamespace(is_partitioned_from=lambda host, port: False),
        config=config,
        set_time=lambda now_ms: None,
    )
    wires = TransportFactory(config, asyncio.get_running_loop(), lambda: 1)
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


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, new_event_loop], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("end", ["reset", "closed"])
@pytest.mark.parametrize("encrypted", [False, True])
def test_data_from_a_killed_primary_is_applied_even_if_an_ack_fails(
    new_loop: Callable[[], asyncio.AbstractEventLoop], end: str, encrypted: bool, good: CertificateSet
) -> None:
    async def scenario() -> None:
        link, replica_side, primary = await _connect(good if encrypted else None)
        primary.sendall(STREAM)
        if end == "reset":
            primary.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
        primary.close()
        for _ in range(3):  # The first may still succeed; it provokes the reset.
            replica_side.send(b"REPLCONF ACK")
            await asyncio.sleep(0)
        await replica_side.over.wait()
        assert (replica_side.applied_at_disconnect, replica_side.applied) == (len(STREAM), STREAM)
        link.close()

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(asyncio.wait_for(scenario(), 20))


@pytest.mark.parametrize("encrypted", [False, True])
def test_replica_being_promoted_can_read_what_has_arrived(encrypted: bool, good: CertificateSet) -> None:
    async def scenario() -> None:
        link, replica_side, primary = await _connect(good if encrypted else None)
        primary.sendall(b"the last write")
        assert replica_side.read_rest() == b"the last write" and replica_side.read_rest() == b""
        primary.close()
        await replica_side.over.wait()
        link.close()

    asyncio.run(asyncio.wait_for(scenario(), 20))


def test_peer_sees_eof_once_the_last_socket_handle_is_closed() -> None:
    one, other = socket.socketpair()
    unread = UnreadInput(SimpleNamespace(get_extra_info={"socket": one}.get))  # type: ignore[arg-type]
    other.sendall(b"x")
    one.close()
    assert unread.read() == b"x"
    unread.close()
    unread.close()
    assert other.recv(1) == b"" and unread.read() == b""
    other.close()
