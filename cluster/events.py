"""All events and effects of a node's cluster machine: the bus's own and those that reach the data.

Effects are an ordered list. Persist stands before every message that rests on what it saves.
"""

from __future__ import annotations

from msgspec import Struct

from hashslot.gossip.events import (
    CloseLink,
    Connect,
    GossipEffect,
    GossipEvent,
    Level,
    LinkAccepted,
    LinkClosed,
    LinkId,
    LinkOpened,
    Log,
    MessageReceived,
    Persist,
    SendMessage,
    Tick,
)
from hashslot.gossip.ids import Address, NodeId

Event = GossipEvent


class RoleChanged(Struct, frozen=True):
    """This node replicates from another node from now on, or from none.

    primary None: it is a primary; keep the data. Otherwise follow `address` (ip "" while unknown: do nothing yet, another
    RoleChanged comes when it is known). Comes again when the same primary has another address, and on the first tick of a
    node that starts as a replica.
    """

    primary: NodeId | None
    address: Address | None = None


class SlotsLost(Struct, frozen=True):
    """Another node owns these slots now: their keys must go. Shard-channel subscribers of them too."""

    slots: tuple[int, ...]


class DataDropped(Struct, frozen=True):
    """CLUSTER RESET on a replica: all keys must go."""


class StateChanged(Struct, frozen=True):
    """`cluster_state` turned ok or fail."""

    ok: bool


class DeliverPublish(Struct, frozen=True):
    """A pub/sub message from a peer, for this node's subscribers. sharded: SPUBLISH."""

    channel: bytes
    message: bytes
    sharded: bool = False


class PauseWrites(Struct, frozen=True):
    """A manual failover: let no write in until then (unix ms), and call `Cluster.writes_paused` with the offset."""

    until_ms: int


class ResumeWrites(Struct, frozen=True):
    """The manual failover is over, won or not: let writes in again."""


class RequestReplicaAcks(Struct, frozen=True):
    """Ask all replicas how much of the stream they have (REPLCONF GETACK), then call `Cluster.replicas_asked`; tell
    `Cluster.acknowledged` what they say."""


Effect = (
    GossipEffect
    | RoleChanged
    | SlotsLost
    | DataDropped
    | StateChanged
    | DeliverPublish
    | PauseWrites
    | ResumeWrites
    | RequestReplicaAcks
)


class ClusterError(Exception):
    """A CLUSTER command can not be done. The text is Redis's error reply, with its code in front."""


__all__ = [
    "RequestReplicaAcks",
    "CloseLink",
    "ClusterError",
    "Connect",
    "DataDropped",
    "DeliverPublish",
    "Effect",
    "Event",
    "GossipEffect",
    "GossipEvent",
    "Level",
    "LinkAccepted",
    "LinkClosed",
    "LinkId",
    "LinkOpened",
    "Log",
    "PauseWrites",
    "Persist",
    "MessageReceived",
    "ResumeWrites",
    "RoleChanged",
    "SendMessage",
    "SlotsLost",
    "StateChanged",
    "Tick",
]
