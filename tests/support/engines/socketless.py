"""A node without sockets, and fake connections to it from clients and from a replica."""

import asyncio
from functools import partial
from random import Random
from typing import Any, cast

from hashslot.cluster.driver import Transition
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.slots import ranges_to_bitmap
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import NodeFlag
from hashslot.node.assembly.node import Node
from hashslot.node.net.peers.replication_link import ReplicaLink, _PrimaryConnection
from hashslot.node.net.server import NodeServer
from hashslot.node.replication.state import _GETACK
from hashslot.node.settings.config import Config
from tests.support.engines.fake_time import CLOCK, FakeClockLoop
from tests.support.fakes.cluster_members import make_saved_node, restore_machine

ME, OTHER = NodeId("a" * 40), NodeId("b" * 40)
_MIRRORED_SETTINGS = ("zset-max-listpack-entries", "zset-max-listpack-value")
"""As in Redis, what ZREMRANGEBYLEX removes from members with different scores depends on the encoding."""


def two_node_cluster() -> ClusterMachine:
    """Return the cluster state of a node that owns most slots, with one peer that owns the rest."""
    mine, theirs = ranges_to_bitmap([(0, 11_000), (15_001, 16_383)]), ranges_to_bitmap([(11_001, 15_000)])
    return restore_machine(
        [
            make_saved_node(ME, 7000, NodeFlag.MYSELF | NodeFlag.PRIMARY, mine, epoch=1),
            make_saved_node(OTHER, 7001, NodeFlag.PRIMARY, theirs, epoch=2),
        ]
    )


class SocketlessServer(NodeServer):
    """A node server without sockets or a cluster bus. Without a `config`, it has the defaults and no save points."""

    def __init__(
        self,
        cluster: ClusterMachine | None,
        time_slice_factor: int,
        fake_loop: FakeClockLoop | None = None,
        config: Config | None = None,
    ) -> None:
        if config is None:
            config = Config()
            config.load("save", [""])
        config.load("cluster-enabled", ["no" if cluster is None else "yes"])
        self.fake_loop = fake_loop or FakeClockLoop()
        super().__init__(config, cast(asyncio.AbstractEventLoop, self.fake_loop), Random(1), cluster=cluster)
        self.bus = None
        self.node.replication.on_replica_ack = lambda peer: None
        self.node.replication.on_link_up = lambda: None
        self.node.replication.request_acks = self._request_acks_immediately  # type: ignore[method-assign]
        if self._native is not None:
            self._native._service.time_slice_factor = time_slice_factor
        self.advance_clock(0)

    def advance_clock(self, ms: int) -> None:
        """Advance the clock by `ms`."""
        CLOCK.now_ms += ms
        if self._native is not None:
            self._native._service.fixed_time_ms = CLOCK.now_ms

    def _request_acks_immediately(self) -> None:
        """Send REPLCONF GETACK for each request instead of once per event-loop iteration.

        The engines end iterations at different points, so batching would make their streams differ.
        """
        stream = self.node.replication
        if stream.is_feeding and stream.primary_side.replicas:
            stream._append(_GETACK)

    def run_cluster(self, transition: Transition, *, is_batched: bool = False) -> None:
        """Run `transition`, and drop its effects: there is no bus."""
        transition(self.monotonic_ms())

    def require_saved_cluster(self) -> None:
        """Do nothing: there is no file."""

    def release_unused_memory(self) -> None:
        """Do nothing. Returning memory to the system after each FLUSHALL would take a fifth of the test's time."""

    def connect_to_primary(self, host: str, port: int) -> None:
        """Do nothing. `ReplicaTransport` makes the connection."""


class ClientTransport(asyncio.Transport):
    """A client connection that records the replies."""

    def __init__(self, stage: SocketlessServer) -> None:
        super().__init__()
        self.received = bytearray()
        self.ended = False
        self._stage = stage
        self.protocol: Any = stage._create_protocol()
        self.protocol.connection_made(self)

    def write(self, data: Any) -> None:
        self.received += data

    def close(self) -> None:
        if not self.ended:
            self.ended = True
            self._stage.fake_loop.call_soon(self.protocol.connection_lost, None)

    abort = close

    def is_closing(self) -> bool:
        return self.ended

    def pause_reading(self) -> None:
        return None

    def resume_reading(self) -> None:
        return None

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        return None

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return {"peername": ("127.0.0.1", 5), "sockname": ("127.0.0.1", 6)}.get(name, default)

    def take(self) -> bytes:
        got = bytes(self.received)
        self.received.clear()
        return got


def _propagate_setting(node: Node, name: str, value: int) -> None:
    """Make the replicas of `node` change a setting at the same point of the stream as `node` does."""
    node.propagator.propagate(node.context.client.database, [b"CONFIG", b"SET", name.encode(), b"%d" % value])


class ReplicaTransport(ClientTransport):
    """The primary's end of a connection to a replica. `received` holds what the replica is sent."""

    def __init__(self, stage: SocketlessServer) -> None:
        super().__init__(stage)
        self.stage = SocketlessServer(None, 1, stage.fake_loop)
        self.stage.node.replication.follow("127.0.0.1", 1)
        link = ReplicaLink(self.stage.node, self.stage.transports, "127.0.0.1", 1)
        self.other = _ReplicaSideTransport(self, link)
        for name in _MIRRORED_SETTINGS:
            stage.config.on_change(name, partial(_propagate_setting, stage.node, name))

    def write(self, data: Any) -> None:
        super().write(data)
        self.other.on_data(bytes(data))

    def close(self) -> None:
        self.other.close()

    abort = close


class _ReplicaSideTransport(asyncio.Transport):
    """The replica's end of a `ReplicaTransport`."""

    def __init__(self, primary_side: ReplicaTransport, link: ReplicaLink) -> None:
        super().__init__()
        self._primary_side, self._fake_loop = primary_side, primary_side.stage.fake_loop
        self._waiting: list[bytes] = []
        self._reads, self._ended = True, False
        link._connect = lambda: None  # type: ignore[method-assign]
        self.protocol = _PrimaryConnection(link)
        # A jump of the fake clock is no stall. Catching up would delay ACKs by a time that depends on the engine.
        self.protocol._catch_up_if_stalled = lambda: None  # type: ignore[method-assign]
        link.replica_side.on_connecting()
        self.protocol.connection_made(self)

    def on_data(self, data: bytes) -> None:
        self._waiting.append(data)
        self._fake_loop.call_soon(self._deliver)

    def _deliver(self) -> None:
        while self._reads and self._waiting and not self._ended:
            self.protocol.data_received(self._waiting.pop(0))

    def write(self, data: Any) -> None:
        self._fake_loop.call_soon(self._primary_side.protocol.data_received, bytes(data))

    def pause_reading(self) -> None:
        self._reads = False

    def resume_reading(self) -> None:
        self._reads = True
        self._fake_loop.call_soon(self._deliver)

    def close(self) -> None:
        if not self._ended:
            self._ended = self._primary_side.ended = True
            self._fake_loop.call_soon(self._primary_side.protocol.connection_lost, None)
            self._fake_loop.call_soon(self.protocol.connection_lost, None)

    abort = close

    def is_closing(self) -> bool:
        return self._ended

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return default
