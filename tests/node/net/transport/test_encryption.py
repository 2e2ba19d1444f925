"""The TLS layer between the event loop's transport and a plaintext protocol."""

from __future__ import annotations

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


def test_large_write_arrives_intact_without_growing_the_buffer_of_openssl(good: CertificateSet) -> None:
    """That buffer never shrinks, so each replication link would keep the memory of the largest value."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(good.directory / "node.crt", good.directory / "node.key")
    trusting = ssl.create_default_context(cafile=good.authority)
    trusting.check_hostname = False
    sender = TlsSession(context, server_side=True)
    receiver = TlsSession(trusting, server_side=False)
    for _ in range(3):
        receiver.decrypt(sender.take_pending_output())
        sender.decrypt(receiver.take_pending_output())
    outgoing = sender.outgoing
    sizes: list[int] = []

    def read_outgoing() -> bytes:
        sizes.append(outgoing.pending)
        return outgoing.read()

    sender.outgoing = Mock(read=read_outgoing)
    value = Random(0).randbytes(SIZE + 1)
    assert receiver.decrypt(sender.encrypt(value)) == value
    assert max(sizes) < 1 << 19
