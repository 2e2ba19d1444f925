"""The TLS layer between the event loop's transport and a plaintext protocol."""

import asyncio
import socket
import ssl
from random import Random
from unittest.mock import Mock

import pytest

from hashslot.node.net.transport.encryption import TlsSession, TlsTransport
from hashslot.node.net.transport.handshakes import HandshakeTracker
from tests.support.certificates import CertificateSet

pytestmark = pytest.mark.real

SIZE = 8 << 20


def test_protocol_is_told_when_the_write_buffer_fills_and_drains(good: CertificateSet) -> None:
    """Output limits and the flow control of MIGRATE depend on these calls."""
    calls: list[str] = []

    class Sender(asyncio.Protocol):
        def connection_made(self, transport) -> None:
            transport.write(bytes(SIZE))

        def pause_writing(self) -> None:
            calls.append("pause")

        def resume_writing(self) -> None:
            calls.append("resume")

    async def transfer() -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(good.directory / "node.crt", good.directory / "node.key")
        near, far = socket.socketpair()
        layer = TlsTransport(context, Sender, HandshakeTracker(lambda: 10))
        await asyncio.get_running_loop().connect_accepted_socket(lambda: layer, far)
        trusting = ssl.create_default_context(cafile=good.authority)
        reader, writer = await asyncio.open_connection(sock=near, ssl=trusting, server_hostname="localhost")
        await reader.readexactly(SIZE)
        writer.transport.abort()
        layer.abort()

    asyncio.run(transfer())
    assert calls == ["pause", "resume"]


def connect_sessions(certificates: CertificateSet) -> tuple[TlsSession, TlsSession]:
    """Return the server's and the client's session of a new connection, after their handshake."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificates.directory / "node.crt", certificates.directory / "node.key")
    trusting = ssl.create_default_context(cafile=certificates.authority)
    trusting.check_hostname = False
    server = TlsSession(context, server_side=True)
    client = TlsSession(trusting, server_side=False)
    for _ in range(3):
        client.decrypt(server.take_pending_output())
        server.decrypt(client.take_pending_output())
    return server, client


def test_sessions_share_their_buffers_without_mixing_their_bytes(good: CertificateSet) -> None:
    """Partial records alternate with those of another connection, and with connections that fail or end early."""
    random = Random(0)
    pairs = [connect_sessions(good) for _ in range(2)]
    values = [random.randbytes(50_000) for _ in pairs]
    streams = [client.encrypt(value) for (_, client), value in zip(pairs, values, strict=True)]
    received = [b"", b""]
    for start in range(0, len(streams[0]), 7001):
        for index, (server, _) in enumerate(pairs):
            received[index] += server.decrypt(streams[index][start : start + 7001])
            other, peer = connect_sessions(good)
            other.decrypt((peer.create_close_notify() if index else b"") + b"\x17\3\3\0\x20" + bytes(1000))
            assert other.ended if index else other.error and other.take_pending_output()
    assert received == values
    assert pairs[0][0].incoming is pairs[1][0].incoming and pairs[0][0].outgoing is pairs[1][0].outgoing


def test_large_write_arrives_intact_without_growing_the_buffer_of_openssl(good: CertificateSet) -> None:
    """That buffer never shrinks, so the node would keep the memory of the largest value."""
    sender, receiver = connect_sessions(good)
    outgoing = sender.outgoing
    sizes: list[int] = []

    def read_outgoing() -> bytes:
        sizes.append(outgoing.pending)
        return outgoing.read()

    sender.outgoing = Mock(read=read_outgoing)
    value = Random(0).randbytes(SIZE + 1)
    assert receiver.decrypt(sender.encrypt(value)) == value
    assert max(sizes) < 1 << 19
