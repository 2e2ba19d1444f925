"""The source's connection to the target of an atomic slot migration."""

import asyncio
import socket
import ssl
from contextlib import suppress
from types import SimpleNamespace

import pytest

from hashslot.node.net.peers.migration_link import _ExportLink
from hashslot.node.net.server import new_event_loop
from hashslot.node.net.transport.encryption import TlsTransport
from hashslot.node.net.transport.handshakes import HandshakeTracker
from hashslot.node.settings.config import Config
from tests.support.harness import Harness

pytestmark = pytest.mark.real

SNAPSHOT_BYTES = 8 << 20
"""More than the sockets hold."""


def create_link(lost):
    """Return a link that writes a snapshot as soon as it connects, and sets the event `lost` when it fails the job."""
    migrations = SimpleNamespace(
        on_export_connected=lambda job, write, get_buffered, close, target: write(bytes(SNAPSHOT_BYTES)),
        step=lambda job, event: "Connection lost" in getattr(event, "reason", "") and lost.set(),
        get_sender=lambda job: None,
        export_clients={},
    )
    core = SimpleNamespace(config=Config(), io=SimpleNamespace(clock_ms=int), now_ms=0)
    job = SimpleNamespace(in_progress=True, ranges=[], source="source", name="job")
    return _ExportLink(core, migrations, job, Harness().connect())


def end_stream(target):
    socket.socket.shutdown(target, socket.SHUT_WR)


def send_close_notify(target):
    target.setblocking(False)
    with suppress(ssl.SSLError):  # The source's own alert has not arrived.
        target.unwrap()


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, new_event_loop], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize(("encrypted", "leave"), [(False, end_stream), (True, end_stream), (True, send_close_notify)])
def test_job_fails_when_the_target_leaves_without_reading_the_rest(good, new_loop, encrypted, leave):
    """A closed socket whose receive window is full sends no reset, so the source's output never drains."""

    async def scenario(listener, target):
        lost = asyncio.Event()
        protocol = link = create_link(lost)
        if encrypted:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(good.directory / "node.crt", good.directory / "node.key")
            protocol = TlsTransport(context, lambda: link, HandshakeTracker(lambda: 10))
        await asyncio.get_running_loop().connect_accepted_socket(lambda: protocol, listener.accept()[0])
        if encrypted:
            trusting = ssl.create_default_context(cafile=good.authority)
            target = await asyncio.to_thread(trusting.wrap_socket, target, server_hostname="localhost")
        with target:
            await asyncio.to_thread(target.recv, 1)
            leave(target)
            await lost.wait()

    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as target,
        asyncio.Runner(loop_factory=new_loop) as runner,
    ):
        runner.run(asyncio.wait_for(scenario(listener, target), 20))
