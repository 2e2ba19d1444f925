"""Builders for cluster state machines under test, and fake peers that send them messages.

A message from `header` has no NUMBERED flag, so its sender counts as a Redis node. `PeerNode` can be either kind.
"""

from collections.abc import Iterable
from random import Random

from msgspec.structs import replace

from hashslot.cluster.events import (
    Effect,
    LinkAccepted,
    LinkOpened,
    MessageReceived,
    Tick,
)
from hashslot.cluster.machine import ClusterMachine, MachineSettings
from hashslot.cluster.ownership.numbers import Handovers
from hashslot.cluster.slotmap import slots_to_bits
from hashslot.cluster.startup.nodes_conf import format_nodes_conf, parse_nodes_conf
from hashslot.cluster.startup.saved_state import SavedNode, SavedState
from hashslot.gossip.events import GossipEvent
from hashslot.gossip.handover_status import HandoverStatus, Record
from hashslot.gossip.ids import Address, NodeId, ShardId
from hashslot.gossip.messages import (
    NO_SLOTS,
    SLOT_BITMAP_BYTES,
    SLOT_COUNT,
    BusHeader,
    Extensions,
    GossipEntry,
    Message,
    MessageFlag,
    MessageType,
    NodeFlag,
    Ping,
    Update,
)

NOW = 1_700_000_000_000
SETTINGS = MachineSettings(port=7000, bus_port=17000, node_timeout_ms=2000)
ME, B, C, D, E = (NodeId(letter * 40) for letter in "5bcde")
STRANGER = NodeId("9" * 40)
THIRD = SLOT_COUNT // 3
SLOTS = {ME: range(THIRD), B: range(THIRD, 2 * THIRD), C: range(2 * THIRD, SLOT_COUNT)}
NUMBERED_FLAGS = MessageFlag.EXTENSIONS | MessageFlag.HASHSLOT | MessageFlag.NUMBERED


def slots_to_bitmap(slots: Iterable[int]) -> bytes:
    """Return the 2048-byte bitmap in which exactly `slots` are set."""
    bitmap = bytearray(SLOT_BITMAP_BYTES)
    for slot in slots:
        bitmap[slot >> 3] |= 1 << (slot & 7)
    return bytes(bitmap)


_BITMAPS = {node: slots_to_bitmap(slots) for node, slots in SLOTS.items()}


def address(node: NodeId) -> Address:
    """Return the fixed test address of `node`."""
    return Address(f"10.0.0.{int(node[0], 16)}", 7000, 17000)


def make_saved_state(*nodes: SavedNode, epoch: int = 3) -> SavedState:
    """Return a saved state with these `nodes` and the current `epoch`."""
    return SavedState(nodes, current_epoch=epoch)


def primary(node: NodeId, epoch: int, flags: NodeFlag = NodeFlag.NONE) -> SavedNode:
    """Return the saved entry of a primary with config `epoch` and its slots from `SLOTS`, if any."""
    return SavedNode(
        node,
        address(node),
        NodeFlag.PRIMARY | flags,
        config_epoch=epoch,
        shard_id=ShardId(node),
        slots=_BITMAPS.get(node, NO_SLOTS),
    )


def replica(node: NodeId, of: NodeId, flags: NodeFlag = NodeFlag.NONE) -> SavedNode:
    """Return the saved entry of `node` as a replica of the primary `of`."""
    return SavedNode(node, address(node), NodeFlag.REPLICA | flags, primary=of, shard_id=ShardId(of))


def three_shard_machine(**settings: object) -> ClusterMachine:
    """Return the machine of ME. ME, B and C own a third of the slots each, in epochs 1, 2 and 3, and D replicates ME."""
    state = make_saved_state(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), replica(D, ME))
    return ClusterMachine.from_saved(state, replace(SETTINGS, **settings), Random(1), now_ms=NOW)  # type: ignore[arg-type]


def effects_of_type(effects: list[Effect], kind: type) -> list[Effect]:
    """Return the `effects` that are instances of `kind`."""
    return [effect for effect in effects if isinstance(effect, kind)]


def header(node: NodeId, epoch: int, **fields: object) -> BusHeader:
    """Return the header that the primary `node` sends in config `epoch`, with `fields` overridden."""
    base_header = BusHeader(
        node, 7000, 17000, NodeFlag.PRIMARY, current_epoch=3, config_epoch=epoch, slots=_BITMAPS.get(node, NO_SLOTS)
    )
    return replace(base_header, **fields)  # type: ignore[arg-type]


class InboundPeer:
    """The remote end of an inbound link that claims to be `node`. Its messages are unverified."""

    def __init__(self, cluster: ClusterMachine, node: NodeId, ip: str = "") -> None:
        self.cluster = cluster
        self.link = cluster.new_link_id()
        self.now_ms = NOW
        self.step(LinkAccepted(self.link, ip or address(node).ip, address(ME).ip))

    def step(self, event: GossipEvent) -> list[Effect]:
        """Pass `event` to the machine at this peer's current time, and return the effects."""
        return self.cluster.step(event, self.now_ms)

    def send(self, message: Message) -> list[Effect]:
        """Deliver `message` on this link, and return the effects."""
        return self.step(MessageReceived(self.link, message))


class OutboundPeer(InboundPeer):
    """A member at the remote end of the machine's outbound link. Its messages are verified."""

    def __init__(self, cluster: ClusterMachine, node: NodeId) -> None:
        self.cluster = cluster
        self.now_ms = NOW
        member = cluster.members[node]
        if member.link is None:
            cluster.gossip.connect(member, NOW)
            cluster.outbox.finish()
        assert member.link is not None
        self.link = member.link.id
        if not member.link.opened:
            self.step(LinkOpened(self.link, address(ME).ip))


def ping(
    head: BusHeader, *gossip: GossipEntry, kind: MessageType = MessageType.PING, extensions: Extensions | None = None
) -> Ping:
    """Return a PING, or a message of type `kind`, with the header `head` and these gossip entries."""
    return Ping(kind, head, gossip, extensions or Extensions())


class PeerNode:
    """A fake member that has its own epoch, slots and records. Unless `is_numbered`, it acts as a Redis node."""

    def __init__(self, owner: FakeCluster, node: NodeId, *, is_numbered: bool) -> None:
        cluster = owner.cluster
        member = cluster.members[node]
        self._owner, self.id, self.is_numbered, self.shard = owner, node, is_numbered, member.shard_id
        self.primary = member.primary and member.primary.id
        self.epoch = cluster.shard_primary(member).config_epoch
        self.bits = cluster.slotmap.bits(cluster.shard_primary(member).id)
        self.numbers = Handovers()
        self.pending: tuple[Record, ...] = ()
        self.requests: tuple[Record, ...] = ()
        self.offers: tuple[Record, ...] = ()
        self.offset = 0

    def learn(self, *records: Record) -> PeerNode:
        """Store `records`, and gain or lose their slots. Return this peer."""
        for record in records:
            self.numbers.store(record)
            self.bits = self.bits | record.bits if record.shard == self.shard else self.bits & ~record.bits
        return self

    def build_header(self) -> BusHeader:
        """Return the header of this peer's messages."""
        return header(
            self.id,
            self.epoch,
            current_epoch=max(self.epoch, self._owner.cluster.current_epoch),
            flags=NodeFlag.REPLICA if self.primary else NodeFlag.PRIMARY,
            primary=self.primary,
            offset=self.offset,
            slots=self.bits.to_bytes(SLOT_BITMAP_BYTES, "little"),
            message_flags=NUMBERED_FLAGS if self.is_numbered else MessageFlag.EXTENSIONS,
        )

    def build_ping(self, kind: MessageType = MessageType.PONG, *, with_records: bool = True) -> Ping:
        """Return a message of type `kind` with this peer's state."""
        records = tuple(self.numbers.table.records) if with_records else ()
        status = HandoverStatus(self.numbers.digest, records, self.pending, self.requests, self.offers)
        extensions = Extensions(shard_id=self.shard, handovers=status if self.is_numbered else HandoverStatus())
        return ping(self.build_header(), kind=kind, extensions=extensions)

    def send(self, message: Message) -> list[Effect]:
        """Deliver `message` on the link that the machine has opened, and return the effects."""
        link = OutboundPeer(self._owner.cluster, self.id)
        link.now_ms = self._owner.now_ms
        return link.send(message)

    def answer(self, *, with_records: bool = True) -> list[Effect]:
        """Answer the machine's pings, or send one PONG if there are none. Return the effects."""
        effects = self.send(self.build_ping(with_records=with_records))
        link = self._owner.cluster.members[self.id].link
        for _ in range(len(link.pending_pings) if link else 0):
            effects += self.send(self.build_ping(with_records=with_records))
        return effects

    def claim(self, epoch: int, *, gets: Iterable[int] = (), gives: Iterable[int] = ()) -> list[Effect]:
        """Answer as a primary in the config `epoch` that has gained `gets` and lost `gives`. Return the effects."""
        self.primary, self.epoch, self.bits = None, epoch, (self.bits | slots_to_bits(gets)) & ~slots_to_bits(gives)
        return self.answer()

    def send_update(self, node: NodeId, epoch: int, slots: Iterable[int]) -> list[Effect]:
        """Send an UPDATE that says that `node` owns `slots` in `epoch`. Return the effects."""
        return self.send(Update(replace(self.build_header(), current_epoch=epoch), epoch, node, slots_to_bitmap(slots)))


class FakeCluster:
    """The machine of ME, and a `PeerNode` for each other node. All have answered once, and those in `redis` lack numbers.

    By default, ME, B and C own a third of the slots each, in epochs 1, 2 and 3. D replicates ME, and E replicates B.
    """

    def __init__(self, *nodes: SavedNode, redis: Iterable[NodeId] = (), **settings: object) -> None:
        nodes = nodes or (primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), replica(D, ME), replica(E, B))
        self.now_ms = NOW
        self.cluster = ClusterMachine.from_saved(
            make_saved_state(*nodes), replace(SETTINGS, **settings), Random(1), now_ms=NOW
        )
        self.peers = {each.id: PeerNode(self, each.id, is_numbered=each.id not in redis) for each in nodes if each.id != ME}
        self.run(0)

    @classmethod
    def of_replica(cls, *, redis: Iterable[NodeId] = ()) -> FakeCluster:
        """Return a cluster in which ME replicates B, and D owns the first third of the slots."""
        first = replace(primary(D, 1), slots=_BITMAPS[ME])
        return cls(replica(ME, B, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), first, redis=redis)

    def __getitem__(self, node: NodeId) -> PeerNode:
        return self.peers[node]

    def run(self, duration_ms: int, *, silent: Iterable[NodeId] = ()) -> list[Effect]:
        """Tick now and for `duration_ms`. Each time, all peers but those in `silent` answer. Return the effects."""
        effects: list[Effect] = []
        for self.now_ms in range(self.now_ms, self.now_ms + duration_ms + 1, 100):  # noqa: B020
            effects += self.cluster.step(Tick(), self.now_ms)
            for node, peer in self.peers.items():
                effects += peer.answer() if node in self.cluster.members and node not in silent else []
        return effects

    def spread(self, *records: Record) -> None:
        """Give `records` to all peers that have numbers, and let them tell the machine."""
        for peer in self.peers.values():
            peer.learn(*records)
        self.run(0)

    def restart(self) -> None:
        """Replace the machine by one that has loaded its nodes.conf, and has not heard from any peer."""
        saved = parse_nodes_conf(format_nodes_conf(self.cluster.saved_state()))
        self.cluster = ClusterMachine.from_saved(saved, self.cluster.settings, Random(2), now_ms=self.now_ms)

    def owner(self, slot: int) -> NodeId | None:
        """Return the owner of `slot` in the machine's slot map."""
        return self.cluster.slotmap.owner_of(slot)


def bump_epoch(cluster: ClusterMachine, now_ms: int = NOW) -> tuple[bool, int, list[Effect]]:
    """Run CLUSTER BUMPEPOCH, and return whether the config epoch has changed, that epoch, and the effects."""
    previous_epoch = cluster.myself.config_epoch
    effects = cluster.operations.bump_epoch(now_ms)
    return cluster.myself.config_epoch != previous_epoch, cluster.myself.config_epoch, effects
