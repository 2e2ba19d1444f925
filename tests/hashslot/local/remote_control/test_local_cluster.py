"""The asyncio handle of a local cluster, against a server that stands in for a node."""

import asyncio

import pytest

from hashslot.client.asynchronous import NoReplyError
from hashslot.local.remote_control.local_cluster import LocalCluster

pytestmark = pytest.mark.real


async def send_setting(closed_connections):
    """Send a setting to a server that closes its first connections without a reply. Return the replies."""
    remaining = iter(range(closed_connections))

    async def serve(reader, writer):
        while data := await reader.read(1000):
            if b"CONFIG" in data and next(remaining, None) is not None:
                break
            writer.write(b"+OK\r\n")
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        return await LocalCluster()._send("other", server.sockets[0].getsockname(), [("CONFIG", "SET", "hz", "5")])


def test_setting_is_sent_once_more_if_the_node_closes_the_connection():
    assert asyncio.run(send_setting(1)) == [b"OK"]
    with pytest.raises(NoReplyError, match="closed the connection"):
        asyncio.run(send_setting(2))
