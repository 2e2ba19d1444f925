"""Connections between nodes, on real sockets."""

import asyncio
import socket
import time

import pytest

from hashslot.node.net.transport.transports import NodeConnection, TransportFactory
from hashslot.node.settings.config import Config

pytestmark = pytest.mark.real

uvloop = pytest.importorskip("uvloop")
TIMEOUT_S = 0.05


class RecordedConnection(NodeConnection):
    """Queues what happens to it, and stalls in `on_open` as if the process were descheduled."""

    def __init__(self):
        self.events = asyncio.Queue()

    def on_open(self):
        time.sleep(TIMEOUT_S * 2)
        self.events.put_nowait("open")

    def on_connect_failed(self, error):
        self.events.put_nowait(type(error))

    def on_lost(self, error):
        self.write(b"ignored")
        self.events.put_nowait("lost")

    def data_received(self, data):
        self.events.put_nowait(data)

    async def get_event(self):
        return await asyncio.wait_for(self.events.get(), 30)


async def connect_with_stall(iterations):
    """Connect, and let the timeout pass after `iterations` of the event loop. Return whether the connection has opened."""
    connection = RecordedConnection()
    factory = TransportFactory(Config(), asyncio.get_running_loop(), lambda: 1, lambda host, port: False)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        factory.connect(connection, *listener.getsockname(), encrypted=False, timeout_s=TIMEOUT_S)
        for _ in range(iterations):
            await asyncio.sleep(0)
        time.sleep(TIMEOUT_S * 2)
        if (event := await connection.get_event()) == "open":
            with listener.accept()[0] as peer:
                peer.sendall(b"ping")
                assert await connection.get_event() == b"ping"
                connection.write(b"pong")
            assert await connection.get_event() == "lost"
    assert event in ("open", TimeoutError) and connection.events.empty() and not connection.is_open
    return event == "open"


@pytest.mark.parametrize("run", [uvloop.run, asyncio.run], ids=["uvloop", "asyncio"])
def test_connection_that_opens_just_as_it_times_out_either_works_or_fails_to_connect(run):
    """If the timeout cancelled an attempt that has succeeded, uvloop would close it silently, and each write would raise."""
    opened = []
    while opened.count(True) < 2:
        opened.append(run(connect_with_stall(iterations=len(opened) + 1)))
    assert not opened[0]
