"""Bus messages that reach a Valkey server in a different order than they were sent.

Two nodes have two connections, one opened by each, so a message sent first on one may be read last. Here hashslot's
side is only the state machine, and the test decides when its messages are sent.
"""

import socket
import time
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import Connect, Effect, LinkAccepted, LinkOpened, MessageReceived, SendMessage, Tick
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.slots import ranges_to_bitmap
from hashslot.cluster.startup.nodes_conf import format_nodes_conf
from hashslot.cluster.startup.saved_state import SavedNode, SavedState
from hashslot.gossip.codec import decode, encode, frame_length
from hashslot.gossip.events import GossipEvent
from hashslot.gossip.ids import Address, NodeId, ShardId
from hashslot.gossip.messages import MessageType, NodeFlag, Ping
from tests.support.processes.ports import free_port
from tests.support.processes.servers import ServerProcess, start

pytestmark = pytest.mark.real

OURS, THEIRS = NodeId("a" * 40), NodeId("b" * 40)


class ScriptedBusPeer:
    """A cluster state machine connected to one real node. Its messages stay in `unsent` until the test sends them."""

    def __init__(self, state: SavedState, port: int) -> None:
        settings = MachineSettings(port=port, bus_port=port + 10000)
        self.later_ms = 0
        self.machine = ClusterMachine.from_saved(state, settings, Random(1), now_ms=self.now_ms)
        self.unsent: list[SendMessage] = []
        self._listener = socket.create_server(("127.0.0.1", port + 10000))
        self._sockets: dict[int, socket.socket] = {}

    def close(self) -> None:
        for item in (self._listener, *self._sockets.values()):
            item.close()

    @property
    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000 + self.later_ms

    def step(self, event: GossipEvent) -> None:
        self.apply_effects(self.machine.step(event, self.now_ms))

    def apply_effects(self, effects: list[Effect]) -> None:
        """Open the connections that `effects` request, and queue their messages in `unsent`."""
        for effect in effects:
            if isinstance(effect, SendMessage):
                self.unsent.append(effect)
            elif isinstance(effect, Connect):
                self._sockets[effect.link] = socket.create_connection((effect.ip, effect.bus_port), 10)
                self.step(LinkOpened(effect.link, "127.0.0.1"))

    def accept(self) -> int:
        """Accept the other node's connection, and return its link ID."""
        self._listener.settimeout(10)
        link = self.machine.new_link_id()
        self._sockets[link], _ = self._listener.accept()
        self._sockets[link].settimeout(10)
        self.step(LinkAccepted(link, "127.0.0.1", "127.0.0.1"))
        return link

    def receive(self, link: int) -> None:
        """Read the next message on `link` and pass it to the machine."""
        frame = b""
        while (length := frame_length(frame)) is None or len(frame) < length:
            chunk = self._sockets[link].recv(14 - len(frame) if len(frame) < 14 else length - len(frame))
            assert chunk, "the other node has closed the link"
            frame += chunk
        self.step(MessageReceived(link, decode(frame)))

    def send(self, messages: list[SendMessage]) -> None:
        """Send `messages`, and process the answer to each PING."""
        for item in messages:
            self._sockets[item.link].sendall(encode(item.message))
            if isinstance(item.message, Ping) and item.message.type is MessageType.PING:
                self.receive(item.link)

    def send_all(self) -> None:
        """Send all queued messages."""
        messages, self.unsent = self.unsent, []
        self.send(messages)


@pytest.mark.parametrize("late", [MessageType.PONG, MessageType.PING], ids=["pong", "ping"])
def test_delayed_ping_does_not_make_valkey_see_a_new_replica_as_primary(late: MessageType, tmp_path: Path) -> None:
    """Valkey first reads that a node has become a replica, then an older message in which it is a primary.

    Valkey would keep that view, because a primary of the same shard with a higher epoch cannot have become a replica.
    So the delayed message must carry its shard ID.
    """
    port, their_port = free_port(), free_port()
    state = SavedState(
        (
            SavedNode(
                OURS, Address("127.0.0.1", port, port + 10000), NodeFlag.PRIMARY, shard_id=ShardId(OURS), config_epoch=5
            ),
            SavedNode(
                THEIRS,
                Address("127.0.0.1", their_port, their_port + 10000),
                NodeFlag.PRIMARY,
                shard_id=ShardId(THEIRS),
                config_epoch=2,
                slots=ranges_to_bitmap([(0, 16383)]),
            ),
        ),
        current_epoch=5,
    )
    (tmp_path / "nodes.conf").write_bytes(format_nodes_conf(as_seen_by(THEIRS, state)))
    peer = ScriptedBusPeer(as_seen_by(OURS, state), port)
    try:
        with start("valkey", tmp_path, "--cluster-enabled", "yes", in_place=True, port=their_port) as valkey:
            their_link = peer.accept()
            peer.receive(their_link)
            if late is MessageType.PING:
                peer.send_all()
                peer.step(Tick())
            overtaken, peer.unsent = peer.unsent, []
            assert {item.message.type for item in overtaken if isinstance(item.message, Ping)} == {late}
            peer.apply_effects(peer.machine.operations.replicate(THEIRS, False, peer.now_ms))
            if late is MessageType.PING:
                peer.receive(their_link)
            else:
                peer.step(Tick())
            peer.send_all()
            valkey.until(lambda: role_of_ours(valkey) == ["slave", THEIRS], "told the new role")
            received_before = count_pings_received(valkey)
            peer.send(overtaken)
            valkey.until(lambda: count_pings_received(valkey) >= received_before + len(overtaken), "told the old role")
            peer.later_ms += peer.machine.settings.node_timeout_ms // 2
            peer.step(Tick())
            peer.send_all()
            assert role_of_ours(valkey) == ["slave", THEIRS]
    finally:
        peer.close()


def as_seen_by(node: NodeId, state: SavedState) -> SavedState:
    """Return `state` with the MYSELF flag set on `node`."""
    nodes = []
    for item in state.nodes:
        flags = item.flags | NodeFlag.MYSELF if item.id == node else item.flags
        nodes.append(replace(item, flags=flags))
    return replace(state, nodes=tuple(nodes))


def count_pings_received(valkey: ServerProcess) -> int:
    """Return how many PINGs and PONGs `valkey` has received."""
    lines = valkey.client.execute_command("CLUSTER", "INFO").decode().splitlines()
    counts = dict(line.split(":") for line in lines)
    return sum(int(counts.get(f"cluster_stats_messages_{kind}_received", 0)) for kind in ("ping", "pong"))


def role_of_ours(valkey: ServerProcess) -> list[str]:
    """Return the flags and the primary of the hashslot node, as Valkey reports them."""
    lines = [line.split() for line in valkey.client.execute_command("CLUSTER", "NODES").decode().splitlines()]
    (own,) = [fields for fields in lines if fields[0] == OURS]
    return own[2:4]
