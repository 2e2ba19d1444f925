"""Connections between nodes, on real sockets."""

import asyncio
import socket
import time

import pytest

from hashslot.node.net.transports import NodeConnection, TransportFactory
from hashslot.node.settings.config import Config

uvloop = pytest.importorskip("uvloop")
TIMEOUT_S = 0.2


def test_connection_that_times_out_just_as_it_opens_is_reported():
    """uvloop then closes the transport silently. The link would seem open for good, and each write would raise."""

    async def connect(port):
        loop, connection = asyncio.get_running_loop(), NodeConnection()
        ended = loop.create_future()
        connection.on_open = lambda: time.sleep(TIMEOUT_S)  # As if the process were descheduled.
        connection.on_lost = ended.set_result
        factory = TransportFactory(Config(), loop, lambda: 1, lambda host, port: False)
        factory.connect(connection, "127.0.0.1", port, encrypted=False, timeout_s=TIMEOUT_S)
        assert isinstance(await asyncio.wait_for(ended, 5), TimeoutError) and not connection.is_open

    with socket.create_server(("127.0.0.1", 0)) as listener:
        uvloop.run(connect(listener.getsockname()[1]))
