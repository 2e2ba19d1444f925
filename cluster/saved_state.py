"""The state of the cluster that a node keeps across restarts: the content of nodes.conf, without its text.

The machine gives and takes these; `nodes_conf.py` writes and reads them.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field

from hashslot.cluster.slotmap import SlotGrant
from hashslot.gossip.ids import NO_CLIENT_ADDRESS, Address, ClientAddress, NodeId, ShardId
from hashslot.gossip.messages import NO_SLOTS, NodeFlag


class SavedNode(Struct, frozen=True):
    """One node of the file.

    primary: None for a primary. ping_sent_ms: when the ping was sent that is still unanswered, 0 for none.
    pong_received_ms: unix ms, 0 for never. connected: whether the link to it was up. slots: bitmap of 2048 bytes, slot
    n is bit n % 8 of byte n // 8.
    """

    id: NodeId
    address: Address
    flags: NodeFlag
    primary: NodeId | None = None
    config_epoch: int = 0
    shard_id: ShardId | None = None
    slots: bytes = NO_SLOTS
    hostname: str | None = None
    human_nodename: str | None = None
    client_address: ClientAddress = NO_CLIENT_ADDRESS
    ping_sent_ms: int = 0
    pong_received_ms: int = 0
    connected: bool = False


class SavedVote(Struct, frozen=True):
    """The replica for which this node has voted, and in which epoch."""

    candidate: NodeId
    epoch: int


class SavedState(Struct, frozen=True):
    """The whole file. Exactly one node has the flag MYSELF.

    migrating, importing: this node's open slots and the node at the other end. grants: slots that this node has permitted
    others to take. accepted: slots that this node has taken so, not surely noticed by who had them. unclaimed: slots that
    their owner has ceased to claim, as the bus writes slots. taken: slots that came by SETSLOT of late, by the node
    from which they came. votes: those whose outcome is not known, by the primary that was to be replaced.
    """

    nodes: tuple[SavedNode, ...]
    current_epoch: int = 0
    last_vote_epoch: int = 0
    migrating: Mapping[int, NodeId] = field(default_factory=dict)
    importing: Mapping[int, NodeId] = field(default_factory=dict)
    grants: tuple[SlotGrant, ...] = ()
    accepted_grants: tuple[SlotGrant, ...] = ()
    unclaimed: bytes = NO_SLOTS
    recent_imports: Mapping[NodeId, bytes] = field(default_factory=dict)
    votes: Mapping[NodeId, SavedVote] = field(default_factory=dict)
