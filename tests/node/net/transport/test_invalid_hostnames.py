"""Peers and administrators can supply host names that cannot even be encoded for DNS. Connecting must fail cleanly."""

import asyncio
from types import SimpleNamespace

from hashslot.gossip.codec import decode, encode
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import BusHeader, MessageType, NodeFlag, Ping
from hashslot.node.net.cluster_bus.bus_connection import BusConnection
from hashslot.node.net.peers.replication_link import ReplicaLink
from hashslot.node.net.transport.transports import TransportFactory
from hashslot.node.settings.config import Config
from tests.support.harness import Harness

INVALID_HOSTNAME = "a..b"


def test_bus_codec_passes_an_invalid_hostname_through() -> None:
    meet = Ping(MessageType.MEET, BusHeader(NodeId("a" * 40), 7000, 17000, NodeFlag.PRIMARY, ip=INVALID_HOSTNAME))
    assert decode(encode(meet)) == meet


def create_transports() -> TransportFactory:
    return TransportFactory(Config(), asyncio.get_running_loop(), lambda: 1, lambda host, port: False)


def test_bus_link_to_an_invalid_hostname_is_reported_lost() -> None:
    async def connect() -> None:
        transports, lost = create_transports(), asyncio.Queue()
        link = BusConnection(SimpleNamespace(on_link_lost=lost.put_nowait, native=None), 7, outgoing=True)
        transports.connect(link, INVALID_HOSTNAME, 17000, encrypted=False, timeout_s=60)
        assert await lost.get() is link
        assert lost.empty() and not transports._outbound

    asyncio.run(asyncio.wait_for(connect(), 20))


def test_replica_link_to_an_invalid_hostname_is_retried() -> None:
    async def connect() -> None:
        redis, lost = Harness(), asyncio.Queue()
        redis.run("REPLICAOF", INVALID_HOSTNAME, 1)
        link = ReplicaLink(redis.node, create_transports(), INVALID_HOSTNAME, 1)
        link.on_disconnected = lambda: lost.put_nowait("again")
        link.start()
        assert await lost.get() == "again" and lost.empty()

    asyncio.run(asyncio.wait_for(connect(), 20))
