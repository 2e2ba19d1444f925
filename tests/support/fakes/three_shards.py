"""One state machine in a cluster of three shards, whose other nodes are fake peers."""

from hashslot.cluster.events import Effect, Log, Tick
from hashslot.cluster.machine import ClusterMachine
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import MessageType, NodeFlag, Ping, Update
from tests.support.fakes.machines import (
    ME,
    NOW,
    SETTINGS,
    SLOTS,
    B,
    C,
    D,
    OutboundPeer,
    header,
    ping,
    slots_to_bitmap,
    three_shard_machine,
)

T = SETTINGS.node_timeout_ms
HEADERS = {
    B: header(B, 2),
    C: header(C, 3),
    D: header(D, 1, flags=NodeFlag.REPLICA, primary=ME, slots=slots_to_bitmap(SLOTS[ME])),
}


class ThreeShards:
    """A machine in a three-shard cluster, with peers that answer pings at once if they are in `answering`."""

    def __init__(self) -> None:
        self.cluster: ClusterMachine = three_shard_machine()
        self.logs: list[str] = []
        self.now_ms = NOW
        self.cluster.step(Tick(), NOW)
        self.peers = {node: OutboundPeer(self.cluster, node) for node in HEADERS}
        self.answering = set(HEADERS)
        self.tick()

    def tick(self, after_ms: int = 0) -> None:
        """Advance the clock by `after_ms`, run a tick and answer the pings."""
        self.now_ms += after_ms
        effects = self.cluster.step(Tick(), self.now_ms)
        self.logs += [effect.text for effect in effects if isinstance(effect, Log)]
        self.answer_pings()

    def answer_pings(self) -> list[Effect]:
        """Answer all pending pings to the peers in `answering`, and return the effects."""
        effects: list[Effect] = []
        for node in HEADERS:
            link = self.cluster.members[node].link
            while node in self.answering and link is not None and link.pending_pings:
                effects += self.send_from(node, ping(HEADERS[node], kind=MessageType.PONG))
        return effects

    def send_from(self, node: NodeId, message: Ping | Update) -> list[Effect]:
        """Deliver a verified `message` from `node`, and return the effects."""
        self.peers[node].now_ms = self.now_ms
        return self.peers[node].send(message)

    def until_ms(self) -> int:
        """Return the time until which the machine may serve clients."""
        until_ms = self.cluster.serves_until_ms
        assert until_ms is not None
        return until_ms
