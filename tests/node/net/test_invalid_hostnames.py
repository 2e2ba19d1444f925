"""Peers and administrators can supply host names that cannot even be encoded for DNS. Connecting must fail cleanly."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast

from hashslot.gossip.codec import decode, encode
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import BusHeader, MessageType, NodeFlag, Ping
from hashslot.node.net.bus import ClusterBus
from hashslot.node.net.replication_link import ReplicaLink

INVALID_HOSTNAME = "a..b"


def test_bus_codec_passes_an_invalid_hostname_through() -> None:
    meet = Ping(MessageType.MEET, BusHeader(NodeId("a" * 40), 7000, 17000, NodeFlag.PRIMARY, ip=INVALID_HOSTNAME))
    assert decode(encode(meet)) == meet


async def connect_plain(create_protocol: Any, host: str, port: int, *, encrypted: bool) -> Any:
    """Connect as `TransportFactory.connect` does without TLS."""
    assert not encrypted
    return await asyncio.get_running_loop().create_connection(create_protocol, host, port)


def test_bus_link_to_an_invalid_hostname_is_reported_lost() -> None:
    lost: list[Any] = []

    async def connect() -> None:
        bus = SimpleNamespace(
            _cluster=SimpleNamespace(settings=SimpleNamespace(node_timeout_ms=1000)),
            _node=SimpleNamespace(config=SimpleNamespace(tls_cluster=False)),
            _transports=SimpleNamespace(connect=connect_plain),
            _connecting={7: None},
            on_link_lost=lost.append,
        )
        await ClusterBus._open_link(cast(Any, bus), cast(Any, SimpleNamespace(id=7)), INVALID_HOSTNAME, 17000)
        assert not bus._connecting

    asyncio.run(connect())
    assert [link.id for link in lost] == [7]


def test_replica_link_to_an_invalid_hostname_is_retried() -> None:
    lost: list[str] = []

    async def connect() -> None:
        rehearsal = SimpleNamespace(is_partitioned_from=lambda host, port: False, is_lagging=False, stream_delay_ms=0)
        config = SimpleNamespace(repl_timeout=1, tls_replication=False, cluster_enabled=False)
        node = SimpleNamespace(config=config, fault_injection=rehearsal)
        link = SimpleNamespace(
            replica_side=SimpleNamespace(on_connecting=lambda: None),
            node=node,
            _transports=SimpleNamespace(connect=connect_plain),
            _host=INVALID_HOSTNAME,
            _port=1,
            on_disconnected=lambda: lost.append("again"),
        )
        await ReplicaLink._try_connect(cast(Any, link))

    asyncio.run(connect())
    assert lost == ["again"]
