"""A world with cluster nodes that send each other requests, with delays and losses that a seed chooses."""

import asyncio
import shlex
from collections.abc import Callable
from typing import Any

import hiredis
from msgspec.structs import replace

from hashslot.cluster.startup.nodes_conf import format_nodes_conf
from hashslot.gossip.ids import BUS_PORT_OFFSET, Address, NodeId
from hashslot.gossip.messages import NodeFlag
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.resp import encode_request
from hashslot.node.state.client import SlowPathFlags
from tests.support.fakes.machines import ME, B, C, D, make_saved_state, primary, replica
from tests.support.simulated.network import NetworkLoop
from tests.support.simulated.world import IP, World, WorldNode

E = NodeId("e" * 40)
PORTS = {node_id: 7000 + index for index, node_id in enumerate((ME, B, C, D, E))}


class WireClient(asyncio.Protocol):
    """A client on the simulated network, whose requests pass through the node's `Connection`."""

    def __init__(self) -> None:
        self.replies: list[Any] = []
        """The replies so far. An error is its text, after a minus sign."""
        self._reader = hiredis.Reader(replyError=lambda text: f"-{text}")

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not False:
            self.replies.append(reply)

    def send(self, *requests: str) -> None:
        """Send `requests`, whose arguments are separated as in a shell, in one write."""
        self.transport.write(b"".join(encode_request([arg.encode() for arg in shlex.split(each)]) for each in requests))


def connect_wire_client(world: World, port: int) -> WireClient:
    """Return a new client of the node on `port`."""
    loop = NetworkLoop(world.network, IP, "client", lambda context: world.on_error(context["exception"]))
    connecting = loop.create_task(loop.create_connection(WireClient, IP, port))
    world.until(connecting.done)
    return connecting.result()[1]


class Shards(World):
    """ME, B and C own a third of the slots each, D replicates ME, and the primary E has no slots."""

    def __init__(self, seed: float = 1, **settings: str) -> None:
        super().__init__(seed)
        self.network.latency_ms = 4
        self.nodes: dict[NodeId, WorldNode] = {}
        saved = [primary(ME, 1), primary(B, 2), primary(C, 3), replica(D, ME), primary(E, 0)]
        saved = [replace(each, address=Address(IP, PORTS[each.id], PORTS[each.id] + BUS_PORT_OFFSET)) for each in saved]
        settings = {"cluster_enabled": "yes", "cluster_node_timeout": "2000", **settings}
        for own in saved:
            state = make_saved_state(*(replace(n, flags=n.flags | NodeFlag.MYSELF) if n is own else n for n in saved))
            directory = self.create_directory()
            (directory / "nodes.conf").write_bytes(format_nodes_conf(state))
            self.nodes[own.id] = self.node(PORTS[own.id], dir=str(directory), **settings)

    def kill(self, *node_ids: NodeId) -> None:
        for node_id in node_ids:
            self.nodes[node_id].loop.close()

    def start_again(self, *node_ids: NodeId) -> None:
        """Start each node with its `settings`, after killing it if it runs, and wait until it has loaded its files."""
        for node_id in node_ids:
            self.nodes[node_id] = self.node(PORTS[node_id], **self.nodes[node_id].settings)

    def make_unreachable(self, node_id: NodeId) -> None:
        """Break the connections to the node's client port, and refuse new ones until `network.unreachable` is cleared."""
        self.network.unreachable.add(PORTS[node_id])
        for link in self.links:
            if link.up.remote[1] == PORTS[node_id]:
                link.cut()

    def send(self, node_id: NodeId, *requests: str) -> WireClient:
        """Connect a new client to a node, and send `requests` in one pipeline."""
        client = connect_wire_client(self, PORTS[node_id])
        client.send(*requests)
        return client

    def pipeline(self, node_id: NodeId, *requests: str) -> list[Any]:
        """Like `send`, but wait for the replies and return them."""
        client = self.send(node_id, *requests)
        self.until(lambda: len(client.replies) == len(requests), 20_000)
        return client.replies

    def start(self, node_id: NodeId, *args: object) -> Deferred:
        """Send a request to a node from a new client."""
        member = self.nodes[node_id]
        try:
            reply = member.run(*args, client=member.connect())
        except CommandError as error:
            reply = error
        if not isinstance(reply, Deferred):
            value, reply = reply, Deferred()
            reply.resolve(value)
        return reply

    def finish(self, reply: Any, between: Callable[[], object] = bool) -> Any:
        """Run the nodes, and `between` after each callback, until `reply` is ready. Return it. Raises: CommandError."""
        end_ms = self.now_ms + 60_000

        def is_ready() -> bool:
            assert self.now_ms < end_ms
            between()
            return not isinstance(reply, Deferred) or reply.ready

        self.scheduler.run_until(is_ready)
        return self.nodes[ME].finish(reply)

    def query(self, node_id: NodeId, *args: object) -> Any:
        return self.finish(self.start(node_id, *args))


class ShardsWithoutBus(Shards):
    """The cluster bus and replication are off, so that a test decides what each node believes about the slots."""

    def __init__(self, seed: float = 1) -> None:
        self.sent: list[tuple[NodeId, bytes]] = []
        """The receiver and the command of each request between nodes."""
        super().__init__(seed)
        for node_id, member in self.nodes.items():
            member.node.cluster.ok = True
            member.node.flags.set(SlowPathFlags.REPLICA, node_id == D)

    def create_node(self, port: int, settings: dict[str, str]) -> WorldNode:
        member = super().create_node(port, settings)
        member.io.bus, send = None, member.io.send_to_peer
        member.io.run_cluster = lambda transition, **_: transition(member.io.monotonic_ms())

        def record_and_send(node_id: NodeId, args: list[bytes], *rest: Any) -> Callable[[], None]:
            self.sent.append((node_id, args[0]))
            return send(node_id, args, *rest)

        member.io.send_to_peer = record_and_send
        return member

    def assign(self, bits: int, owner: NodeId | None, *viewers: NodeId) -> None:
        """Make `owner` the owner of the slots `bits` in the maps of `viewers`, by default of all nodes."""
        for viewer in viewers or self.nodes:
            node = self.nodes[viewer].node
            node.cluster.assign_slots(bits, node.cluster.members.get(owner))
            node.cluster.refresh_slot_tables()
            node.catalog_keeper.on_slots_changed()
