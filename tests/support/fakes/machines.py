"""Builders for cluster state machines under test, and fake peers that send them messages."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random

from msgspec.structs import replace

from hashslot.cluster.events import (
    Effect,
    LinkAccepted,
    LinkOpened,
    MessageReceived,
)
from hashslot.cluster.machine import ClusterMachine, MachineSettings
from hashslot.cluster.saved_state import SavedNode, SavedState
from hashslot.gossip.events import GossipEvent
from hashslot.gossip.ids import Address, NodeId, ShardId
from hashslot.gossip.messages import (
    NO_SLOTS,
    SLOT_BITMAP_BYTES,
    SLOT_COUNT,
    BusHeader,
    Extensions,
    GossipEntry,
    Message,
    MessageType,
    NodeFlag,
    Ping,
)

NOW = 1_700_000_000_000
SETTINGS = MachineSettings(port=7000, bus_port=17000, node_timeout_ms=2000)
ME, B, C, D = (NodeId(letter * 40) for letter in "5bcd")
STRANGER = NodeId("9" * 40)
THIRD = SLOT_COUNT // 3
SLOTS = {ME: range(THIRD), B: range(THIRD, 2 * THIRD), C: range(2 * THIRD, SLOT_COUNT)}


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
